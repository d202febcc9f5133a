/** Starts or continues a nightly run. Everything that touches the machine is in `Host`, so tests can use fake parts. */
import path from 'node:path';

import { SKIPPED_EXIT_CODE } from '../run-child.mjs';
import { partsOf, type Schedule, type Step } from './parts.js';
import {
  describePart,
  describeTotal,
  hasPassed,
  PART_MINUTES_MAX,
  readProgress,
  writeProgress,
  type Progress,
  type Result,
} from './progress.js';
import type { StepOutcome } from './shell.js';

export interface Host {
  /** Where each tier's progress is saved. */
  readonly directory: string;
  nowMs(): number;
  /** The checked-out commit, followed by `-dirty` if any file differs from it. */
  commit(): string;
  /** Installs the tools. Returns whether it succeeded. */
  install(): boolean;
  /** Runs all steps, even after a failure. */
  run(steps: readonly Step[], seed: number): Promise<StepOutcome>;
  print(line: string): void;
}

export interface Request {
  /** If this is empty, the parts that haven't passed yet are run. */
  readonly parts: readonly string[];
  readonly all?: boolean;
  readonly fresh?: boolean;
  readonly list?: boolean;
  readonly status?: boolean;
  readonly turn?: number | undefined;
  readonly seed?: number | undefined;
}

const DAY_MS = 86_400_000;
const SEED_LIMIT = 1_000_000_000;
const USAGE_ERROR = 2;

/** Returns the exit code. */
export async function nightly(schedule: Schedule, request: Request, host: Host): Promise<number> {
  const say = (line: string): void => host.print(`nightly: ${line}`);
  const command = request.all ? '.ci/nightly --all' : '.ci/nightly';
  const file = path.join(host.directory, request.all ? 'all.json' : 'default.json');
  const steps = partsOf(schedule, null);
  const unknown = request.parts.find((part) => !Object.hasOwn(steps, part));
  if (unknown !== undefined) {
    say(`there is no part "${unknown}"; .ci/nightly --all --list prints the parts`);
    return USAGE_ERROR;
  }

  const saved = readProgress(file);
  if (request.status) {
    if (saved === null) say(`no run is recorded; ${command} starts one`);
    else for (const line of summary(schedule, saved)) say(line);
    return saved === null ? 1 : exitCodeOf(saved, partsIn(schedule, saved));
  }

  const next = newRun(schedule, request, saved, host.nowMs());
  const isNamed = request.parts.length > 0;
  const open = saved !== null && !request.fresh && (isNamed || !isFinished(schedule, saved)) ? saved : null;
  const isOtherRun =
    open !== null &&
    ((request.seed !== undefined && next.seed !== open.seed) ||
      (request.turn !== undefined && next.turn !== open.turn));
  const progress = open === null || isOtherRun ? next : open;
  if (request.list) {
    for (const part of partsIn(schedule, progress)) host.print(part);
    return 0;
  }
  if (isOtherRun && !isNamed) {
    say(`the unfinished run has ${describeRun(schedule, open)}`);
    say('continue it without QUORATE_TEST_SEED and --turn, or discard it with --fresh');
    return USAGE_ERROR;
  }

  /** Another command may have recorded results in the meantime, or have replaced the run. */
  const record = (part: string, result: Result): void => {
    const recorded = readProgress(file);
    const isRecorded = recorded?.seed === progress.seed && recorded.turn === progress.turn;
    Object.assign(progress.results, isRecorded ? recorded.results : {}, { [part]: result });
    if (isRecorded) writeProgress(file, progress);
  };
  say(`${progress === open ? 'continuing the' : 'starting a'} run with ${describeRun(schedule, progress)}`);
  if (isOtherRun) say(`it won't be recorded, because the recorded run has ${describeRun(schedule, open)}`);
  else if (progress !== open) writeProgress(file, progress);
  if (!host.install()) return 1;

  const parts = isNamed
    ? request.parts
    : partsIn(schedule, progress).filter((part) => !hasPassed(progress, part));
  for (const part of parts) {
    const commit = host.commit();
    record(part, { outcome: 'started', commit, seconds: 0 });
    say(`starting ${part}`);
    const startedMs = host.nowMs();
    const outcome = await host.run(steps[part] ?? [], progress.seed);
    const seconds = Math.round((host.nowMs() - startedMs) / 1000);
    record(part, {
      outcome: outcome === 'passed' && seconds > PART_MINUTES_MAX * 60 ? 'slow' : outcome,
      // If the checkout changed in the meantime, the part has tested neither commit.
      commit: host.commit() === commit ? commit : `${commit.replace(/-dirty$/, '')}-dirty`,
      seconds,
    });
    say(describePart(progress, part));
  }

  for (const line of summary(schedule, progress, isNamed ? parts : undefined)) say(line);
  const exitCode = exitCodeOf(progress, isNamed ? parts : partsIn(schedule, progress));
  if (exitCode !== 1) return exitCode;
  if (!isOtherRun) say(`after a fix, ${command} runs only the parts that haven't passed`);
  say(`to repeat a part in any checkout, run: QUORATE_TEST_SEED=${progress.seed} .ci/nightly PART`);
  return 1;
}

/** A skipped part is neither a pass nor a failure: the run can end without it, but it doesn't count for a release. */
function exitCodeOf(progress: Progress, parts: readonly string[]): number {
  const others = parts.filter((part) => !hasPassed(progress, part));
  if (others.length === 0) return 0;
  return others.every((part) => progress.results[part]?.outcome === 'skipped') ? SKIPPED_EXIT_CODE : 1;
}

/**
 * The rotation moves on only after a run has passed, so that discarding a run skips no long run. A new checkout takes its
 * turn from the date, so that checkouts which are used only once don't all take the first turn.
 */
function newRun(schedule: Schedule, request: Request, saved: Progress | null, nowMs: number): Progress {
  const seed = request.seed ?? Math.floor(nowMs / 1000) % SEED_LIMIT;
  if (request.all) return { seed, turn: null, results: {} };
  let turn = Math.floor(nowMs / DAY_MS) + 1;
  if (saved !== null && saved.turn !== null) turn = saved.turn + (isFinished(schedule, saved) ? 1 : 0);
  return { seed, turn: (((request.turn ?? turn) - 1) % schedule.turns.length) + 1, results: {} };
}

/** A run has the parts of its turn, and any others that were run by name. */
function partsIn(schedule: Schedule, { turn, results }: Progress): string[] {
  const own = partsOf(schedule, turn);
  return Object.keys(partsOf(schedule, null)).filter((part) => part in own || part in results);
}

function isFinished(schedule: Schedule, progress: Progress): boolean {
  return exitCodeOf(progress, partsIn(schedule, progress)) !== 1;
}

function describeRun({ turns }: Schedule, { seed, turn }: Progress): string {
  return `seed ${seed} and ${turn === null ? 'all long runs' : `turn ${turn} of ${turns.length}`}`;
}

function summary(schedule: Schedule, progress: Progress, shown?: readonly string[]): string[] {
  const parts = partsIn(schedule, progress);
  return [
    `summary of the run with ${describeRun(schedule, progress)}:`,
    ...(shown ?? parts).map((part) => describePart(progress, part)),
    describeTotal(progress, parts),
  ];
}
