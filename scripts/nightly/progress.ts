/** The saved progress of a nightly run, and its summary. */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';

export const PART_MINUTES_MAX = 40;

const OUTCOMES = {
  passed: 'passed',
  failed: 'FAILED',
  skipped: 'SKIPPED: this machine lacks something, which the output of the part names',
  slow: `TOO SLOW: it passed, but a part may take only ${PART_MINUTES_MAX} minutes; split it`,
  started: 'started, but has not finished',
};

export interface Result {
  readonly outcome: keyof typeof OUTCOMES;
  /** Ends in `-dirty` if the files differed from the commit. */
  readonly commit: string;
  readonly seconds: number;
}

export interface Progress {
  readonly seed: number;
  /** Null in a run of all parts. */
  readonly turn: number | null;
  readonly results: Record<string, Result>;
}

export function readProgress(file: string): Progress | null {
  return existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as Progress) : null;
}

/** Replaces the file atomically, so that the run can be killed at any moment. */
export function writeProgress(file: string, progress: Progress): void {
  mkdirSync(path.dirname(file), { recursive: true });
  const temporary = `${file}.${process.pid}`;
  writeFileSync(temporary, `${JSON.stringify(progress, null, 2)}\n`, { flush: true });
  renameSync(temporary, file);
}

export function hasPassed({ results }: Progress, part: string): boolean {
  return results[part]?.outcome === 'passed';
}

function duration(seconds: number): string {
  return `${Math.floor(seconds / 60)} min ${String(seconds % 60).padStart(2, '0')} s`;
}

export function describePart({ results }: Progress, part: string): string {
  const result = results[part];
  if (result === undefined) return `${part.padEnd(19)} not run`;
  const time = result.outcome === 'started' ? '' : duration(result.seconds);
  return `${part.padEnd(19)} ${result.commit.padEnd(15)} ${time.padStart(11)}  ${OUTCOMES[result.outcome]}`;
}

/** Says how many parts have passed, and whether that amounts to a pass of one commit. */
export function describeTotal(progress: Progress, parts: readonly string[]): string {
  const passed = parts.flatMap((part) => (hasPassed(progress, part) ? (progress.results[part] ?? []) : []));
  const count = `${passed.length} of ${parts.length} parts have passed`;
  if (passed.length === 0) return count;
  const total = `${count} in ${duration(passed.reduce((sum, { seconds }) => sum + seconds, 0))}`;
  const commits = [...new Set(passed.map(({ commit }) => commit))];
  return commits.length === 1 && !commits[0]?.endsWith('-dirty')
    ? `${total}, on commit ${commits[0]}`
    : `${total}, but NOT ON ONE CLEAN COMMIT: ${commits.join(', ')}`;
}
