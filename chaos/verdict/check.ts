/** The result of one checker. A run passes if no checker reports a problem. */
export interface Check {
  readonly name: string;
  /** The property that holds if there are no problems, with supporting numbers. */
  readonly holds: string;
  readonly problems: readonly string[];
}

/** Shortens a long list of similar problems to the first few and a count of the rest. */
export function firstFew(problems: readonly string[], countMax = 5): string[] {
  if (problems.length <= countMax) return [...problems];
  return [...problems.slice(0, countMax), `and ${problems.length - countMax} more`];
}

/** One line if the check passed, and otherwise one for each problem. */
export function describeCheck({ name, holds, problems }: Check): string[] {
  if (problems.length === 0) return [`  ok    ${name}: ${holds}`];
  return problems.map((problem) => `  FAIL  ${name}: ${problem.split('\n')[0]}`);
}
