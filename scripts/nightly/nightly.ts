/** Starts or continues a nightly run. The frozen copy and the parts' commands are behind `Host`, so tests can use fake ones. */
import path from 'node:path';

import { SKIPPED_EXIT_CODE } from '../run-child.mjs';
import { partsOf, type Schedule, type Step } from './parts.js';
import {
  failedParts,
  hasFailed,
  PART_MINUTES_MAX,
  readProgress,
  setResult,
  unfinishedParts,
  UsageError,
  writeProgress,
  type Progress,
  type Result,
} from './progress.js';
import { describeRun, duration, report, verdictOf } from './report.js';
import type { StepOutcome } from './shell.js';

export interface Host {
  /** Where each tier's results are saved, outside the checkout. */
  readonly directory: string;
  /** The checkout's copy of a run's results. */
  readonly recordFile: string;
  readonly nodeVersion: string;
  nowMs(): number;
  /** Returns the short hash of one of the checkout's commits, or null if there is no such commit. */
  resolve(revision: string): string | null;
  /** Puts a commit in the frozen copy, and returns that commit's schedule. */
  freeze(commit: string): Promise<Schedule>;
  /** Installs the tools for the frozen copy. Returns whether it succeeded. */
  install(): boolean;
  /** Runs all of a part's steps in the frozen copy, even after a failure. */
  run(part: string, steps: readonly Step[], seed: number): Promise<StepOutcome>;
  print(text: string): void;
}

export interface Request {
  /** If this is empty, the unfinished parts are run, or with `retry` the failed ones. */
  readonly parts: readonly string[];
  readonly all?: boolean;
  readonly fresh?: boolean;
  readonly retry?: boolean;
  readonly list?: boolean;
  readonly status?: boolean;
  readonly record?: boolean;
  readonly commit?: string;
  /** Options for each command of the named parts. */
  readonly with?: string;
  readonly turn?: number | undefined;
  readonly seed?: number | undefined;
}

const DAY_MS = 86_400_000;
const SEED_LIMIT = 1_000_000_000;

/** Returns the exit code. `schedule` is the checkout's, and decides only the turn and what `list` prints. */
export async function nightly(schedule: Schedule, request: Request, host: Host): Promise<number> {
  const local = readProgress(fileOf(request, host));
  const saved = latestProgress(local, request, host);
  const isRepeat = request.parts.length > 0 || request.retry === true;
  const open = saved !== null && !request.fresh && (isRepeat || !isOver(saved)) ? saved : null;
  const turn = turnOf(schedule, request, saved, host.nowMs());
  if (request.list) {
    const listed = open === null || request.turn !== undefined ? turn : open.turn;
    host.print(Object.keys(partsOf(schedule, listed)).join('\n'));
    return 0;
  }
  if (saved === null && (request.status || request.record || request.retry))
    throw new UsageError(`there is no run; ${commandOf(request)} starts one`);
  if (saved !== null && (request.status || request.record)) {
    host.print(report(saved));
    if (!request.record) return exitCodeOf(Object.values(saved.results));
    writeProgress(host.recordFile, saved);
    return 0;
  }
  if (request.with !== undefined && request.parts.length === 0)
    throw new UsageError('--with needs the names of the parts');

  const revision = request.commit ?? (open === null || isRepeat ? 'HEAD' : open.candidate);
  const commit = host.resolve(revision);
  if (commit === null) throw new UsageError(`this checkout has no commit ${revision}`);
  const isOtherRun =
    open !== null &&
    ((request.seed ?? open.seed) !== open.seed ||
      (request.turn !== undefined && turn !== open.turn) ||
      (!isRepeat && commit !== host.resolve(open.candidate)));
  if (isOtherRun && request.parts.length === 0) {
    throw new UsageError(
      `the unfinished run tests ${describeRun(open)}; continue it without another commit, seed or turn, or discard it with --fresh`,
    );
  }

  const frozen = await host.freeze(commit);
  const progress: Progress = (isOtherRun ? null : open) ?? {
    seed: request.seed ?? Math.floor(host.nowMs() / 1000) % SEED_LIMIT,
    turn,
    candidate: commit,
    updatedAt: new Date(host.nowMs()).toISOString(),
    results: Object.fromEntries(Object.keys(partsOf(frozen, turn)).map((part) => [part, null])),
  };
  const parts = chosenParts(progress, request).map((part) => [part, stepsOf(frozen, part, request)] as const);
  const say = (line: string): void => host.print(`nightly: ${line}`);
  say(`${progress === open ? 'continuing the' : 'starting a'} run of ${describeRun(progress)}`);
  if (isOtherRun) say(`it won't be saved, because the saved run tests ${describeRun(open)}`);
  else if (progress !== local) {
    if (local !== null) {
      const previous = `${fileOf(request, host)}.previous`;
      writeProgress(previous, local);
      say(`this machine's earlier results are in ${previous}`);
    }
    writeProgress(fileOf(request, host), progress);
  }
  if (parts.length > 0 && !host.install()) return 1;

  for (const [part, steps] of parts) {
    say(`starting ${part} on ${commit}`);
    const startedMs = host.nowMs();
    const outcome = await host.run(part, steps, progress.seed);
    const seconds = Math.round((host.nowMs() - startedMs) / 1000);
    const result: Result = {
      outcome: outcome === 'passed' && seconds > PART_MINUTES_MAX * 60 ? 'slow' : outcome,
      commit,
      node: host.nodeVersion,
      seconds,
      ...(request.with === undefined ? {} : { options: request.with }),
    };
    setResult(progress, part, result);
    progress.updatedAt = new Date(host.nowMs()).toISOString();
    if (!isOtherRun) writeProgress(fileOf(request, host), progress);
    say(`${part}: ${verdictOf(result)}, in ${duration(seconds)}`);
  }

  if (!isOtherRun) host.print(`\n${report(progress)}`);
  if (failedParts(progress).length > 0) {
    if (!isOtherRun) say(`commit a fix, and then ${commandOf(request)} --retry runs only the failed parts`);
    say(`to repeat a part in any checkout, run: QUORATE_TEST_SEED=${progress.seed} .ci/nightly PART`);
  }
  const judged = request.parts.length > 0 ? request.parts : Object.keys(progress.results);
  return exitCodeOf(judged.map((part) => progress.results[part] ?? null));
}

function commandOf({ all }: Request): string {
  return all ? '.ci/nightly --all' : '.ci/nightly';
}

function fileOf({ all }: Request, host: Host): string {
  return path.join(host.directory, all ? 'all.json' : 'default.json');
}

/** The tier's results on this machine, or those in the checkout if they are newer. */
function latestProgress(local: Progress | null, request: Request, host: Host): Progress | null {
  const recorded = readProgress(host.recordFile);
  if (recorded === null || (recorded.turn === null) !== (request.all === true)) return local;
  return local !== null && local.updatedAt >= recorded.updatedAt ? local : recorded;
}

function chosenParts(progress: Progress, request: Request): readonly string[] {
  if (request.parts.length > 0) return request.parts;
  return request.retry ? failedParts(progress) : unfinishedParts(progress);
}

function stepsOf(schedule: Schedule, part: string, request: Request): readonly Step[] {
  const parts = { ...partsOf(schedule, null), ...schedule.byName };
  const steps = Object.hasOwn(parts, part) ? parts[part] : undefined;
  if (steps === undefined)
    throw new UsageError(`there is no part "${part}"; .ci/nightly --all --list prints the parts`);
  const add = (command: string): string => [command, request.with ?? []].flat().join(' ');
  return steps.map((step) => (typeof step === 'string' ? add(step) : [add(step[0]), add(step[1])]));
}

/** A run can end with parts that were reduced, or have neither passed nor failed, but then it doesn't count for a release. */
function exitCodeOf(results: readonly (Result | null)[]): number {
  if (results.some((result) => result === null || hasFailed(result))) return 1;
  const isFullPass = results.every((result) => result?.outcome === 'passed' && result.options === undefined);
  return isFullPass ? 0 : SKIPPED_EXIT_CODE;
}

function isOver({ results }: Progress): boolean {
  return exitCodeOf(Object.values(results)) !== 1;
}

/**
 * The turn of a new run. The rotation moves on only after a run is over, so that discarding a run skips no long run. The first
 * run takes its turn from the date.
 */
function turnOf(schedule: Schedule, request: Request, saved: Progress | null, nowMs: number): number | null {
  if (request.all) return null;
  let turn = Math.floor(nowMs / DAY_MS) + 1;
  if (saved !== null && saved.turn !== null) turn = saved.turn + (isOver(saved) ? 1 : 0);
  return (((request.turn ?? turn) - 1) % schedule.turns.length) + 1;
}
