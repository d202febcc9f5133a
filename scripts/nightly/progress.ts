/** The results of a nightly run. They are all that is needed to continue it, even in a new clone. */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';

export const PART_MINUTES_MAX = 40;
/** A part that takes this long is stopped, and has failed. */
export const HUNG_PART_MINUTES = 60;

/** A request that can't be carried out. Nothing has been run. */
export class UsageError extends Error {}

/** `skipped` and `unmeasurable` are neither a pass nor a failure. */
export type Outcome = 'passed' | 'failed' | 'slow' | 'skipped' | 'unmeasurable';

export interface Result {
  readonly outcome: Outcome;
  readonly commit: string;
  /** The version of Node.js on PATH. */
  readonly node: string;
  readonly seconds: number;
  /** The options that `--with` added to the part's commands. */
  readonly options?: string;
  /** The commit of each earlier attempt that failed. */
  readonly failedOn?: readonly string[];
}

export interface Progress {
  readonly seed: number;
  /** Null in a run of all parts. */
  readonly turn: number | null;
  /** The commit that the run tests. */
  readonly candidate: string;
  /** The time of the last change, in ISO format. */
  updatedAt: string;
  /** The run's parts, in order. A part that hasn't finished yet is null. */
  readonly results: Record<string, Result | null>;
}

export function readProgress(file: string): Progress | null {
  if (!existsSync(file)) return null;
  const text = readFileSync(file, 'utf8');
  try {
    return JSON.parse(text) as Progress | null;
  } catch (error) {
    throw new UsageError(`${file} isn't valid JSON (${(error as Error).message}); repair or delete it`);
  }
}

/** Replaces the file atomically, so that the run can be killed at any moment. */
export function writeProgress(file: string, progress: Progress): void {
  mkdirSync(path.dirname(file), { recursive: true });
  const temporary = `${file}.${process.pid}`;
  writeFileSync(temporary, `${JSON.stringify(progress, null, 2)}\n`, { flush: true });
  renameSync(temporary, file);
}

export function hasFailed(result: Result | null | undefined): result is Result {
  return result?.outcome === 'failed' || result?.outcome === 'slow';
}

/** Replaces a part's result, but remembers its failures, so that repeating a part until it passes hides nothing. */
export function setResult({ results }: Progress, part: string, result: Result): void {
  const earlier = results[part];
  const failedOn = [...(earlier?.failedOn ?? []), ...(hasFailed(earlier) ? [earlier.commit] : [])];
  results[part] = failedOn.length === 0 ? result : { ...result, failedOn };
}

export function failedParts({ results }: Progress): string[] {
  return Object.keys(results).filter((part) => hasFailed(results[part]));
}

export function unfinishedParts({ results }: Progress): string[] {
  return Object.keys(results).filter((part) => results[part] === null);
}
