/** The table of a nightly run's parts and verdicts, for the terminal. */
import { table } from '../docs/table.js';
import { PART_MINUTES_MAX, type Outcome, type Progress, type Result } from './progress.js';

const HEAD = ['Part', 'Verdict', 'Commit', 'Node.js', 'Duration', 'Notes'];
const NOT_RUN = 'not run yet';
const VERDICTS: Readonly<Record<Outcome, string>> = {
  passed: 'passed',
  failed: 'FAILED',
  slow: `TOO SLOW (over ${PART_MINUTES_MAX} min)`,
  skipped: 'skipped',
  unmeasurable: 'safe, but speed not measurable',
};

export function verdictOf(result: Result | null): string {
  return result === null ? NOT_RUN : VERDICTS[result.outcome];
}

export function duration(seconds: number): string {
  return `${Math.floor(seconds / 60)} min ${String(seconds % 60).padStart(2, '0')} s`;
}

export function describeRun({ seed, turn, candidate }: Progress): string {
  return `commit ${candidate}, with seed ${seed} and ${turn === null ? 'all long runs' : `turn ${turn} of the long runs`}`;
}

function rowOf([part, result]: [string, Result | null]): string[] {
  if (result === null) return [`\`${part}\``, NOT_RUN, '', '', '', ''];
  const { commit, node, seconds, options, failedOn } = result;
  const notes = [
    ...(options === undefined ? [] : [`Reduced with \`${options}\`.`]),
    ...(failedOn === undefined ? [] : [`Failed earlier on ${failedOn.join(', ')}.`]),
  ];
  return [`\`${part}\``, verdictOf(result), commit, node, duration(seconds), notes.join(' ')];
}

/** Counts the verdicts, and says how far they are from a full run of one commit. */
function totalOf(progress: Progress): string {
  const all = Object.values(progress.results);
  const finished = all.filter((result) => result !== null);
  const counts = [...Object.values(VERDICTS), NOT_RUN].flatMap((verdict) => {
    const count = all.filter((result) => verdictOf(result) === verdict).length;
    return count === 0 ? [] : [`${count} ${verdict}`];
  });
  const elsewhere = finished.filter(({ commit }) => commit !== progress.candidate).length;
  const reduced = finished.filter(({ options }) => options !== undefined).length;
  return [
    `Of ${all.length} parts: ${counts.join('; ')}.`,
    ...(elsewhere === 0 ? [] : [`${elsewhere} ran on another commit.`]),
    ...(reduced === 0 ? [] : [`${reduced} ran with reduced settings.`]),
    `Total time: ${duration(finished.reduce((sum, { seconds }) => sum + seconds, 0))}.`,
  ].join(' ');
}

/** Returns Markdown with aligned columns. */
export function report(progress: Progress): string {
  const rows = [HEAD, ...Object.entries(progress.results).map(rowOf)];
  const widths = HEAD.map((_, i) => Math.max(...rows.map((row) => row[i]?.length ?? 0)));
  const [head = [], ...body] = rows.map((row) => row.map((cell, i) => cell.padEnd(widths[i] ?? 0)));
  const title = `The run of ${describeRun(progress)}, as of ${progress.updatedAt.slice(0, 10)}:`;
  return `${title}\n\n${table(head, body)}\n${totalOf(progress)}\n`;
}
