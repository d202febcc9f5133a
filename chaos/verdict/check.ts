/** The result of one checker. verdict.ts combines these into a run's verdicts. */
export interface Check {
  readonly name: string;
  /** The property that holds if there are no problems, with supporting numbers. */
  readonly holds: string;
  readonly problems: readonly string[];
  /** Set if the result depends on the machine's speed. All other checks are safety checks. */
  readonly kind?: 'speed';
  /** What a speed check found while the machine was starved. */
  readonly unmeasurable?: readonly string[];
}

/** Shortens a long list of similar problems to the first few and a count of the rest. */
export function firstFew(problems: readonly string[], countMax = 5): string[] {
  if (problems.length <= countMax) return [...problems];
  return [...problems.slice(0, countMax), `and ${problems.length - countMax} more`];
}

/** One line if the check found nothing, and otherwise one for each finding. */
export function describeCheck({ name, holds, problems, unmeasurable = [] }: Check): string[] {
  const lines = [
    ...problems.map((problem) => `  FAIL  ${name}: ${problem.split('\n')[0]}`),
    ...unmeasurable.map((text) => `  ?     ${name}: not measurable: ${text.split('\n')[0]}`),
  ];
  return lines.length === 0 ? [`  ok    ${name}: ${holds}`] : lines;
}
