/** What one checker found. A run passed when no checker has a problem. */
export interface Check {
  readonly name: string;
  /** What holds when there are no problems, with the figures that it was seen by. */
  readonly holds: string;
  readonly problems: readonly string[];
}

/** Of many problems alike, the first few and how many more there are. */
export function firstFew(problems: readonly string[], countMax = 5): string[] {
  if (problems.length <= countMax) return [...problems];
  return [...problems.slice(0, countMax), `and ${problems.length - countMax} more`];
}
