/** Shows the progress of long-running commands on standard error. */
import { describeProgress, type OnProgress } from '../../operations/progress.js';
import { durationText } from '../../operations/text.js';
import type { CliDeps } from './cli-deps.js';
import type { CommandRun } from './command-run.js';

/** A command that finishes sooner than this prints no progress. */
const QUIET_MS = 1_000;
const REDRAW_MS = 1_000;

/** How often progress is redrawn on a terminal, and how often it is printed without one. */
const DRAW_MS = 250;
const PRINT_MS = { transfer: 10_000, other: 30_000 };

/** Shows the progress of an operation: on a terminal as one line that is redrawn, and elsewhere as an occasional line. */
export function progressPrinter({ tty, printError }: CliDeps, isJson = false): OnProgress {
  /** When to show the progress next. Null between the operation's steps. */
  let dueMs: number | null = null;
  let isDrawn = false;
  return (progress) => {
    if (progress.kind === 'note' || progress.kind === 'idle') {
      if (isDrawn) tty.showProgress('');
      isDrawn = false;
      if (progress.kind === 'note') printError(progress.text);
      else dueMs = null;
      return;
    }
    const isWaiting = progress.kind === 'waiting';
    const everyMs =
      tty.columns > 0 ? DRAW_MS : progress.kind === 'transfer' ? PRINT_MS.transfer : PRINT_MS.other;
    const nowMs = tty.monoMs();
    dueMs ??= nowMs + (isWaiting ? QUIET_MS : everyMs);
    if (nowMs < dueMs) return;
    isDrawn = tty.columns > 0;
    // A waiting message never changes, so print it only once if there is no terminal.
    dueMs = isWaiting && !isDrawn ? Infinity : nowMs + everyMs;
    if (isDrawn) tty.showProgress(describeProgress(progress).slice(0, tty.columns - 1));
    else if (!isWaiting || !isJson) printError(describeProgress(progress));
  };
}

/**
 * Waits for `reply` and returns it. On a terminal, `line` is redrawn until then, and is cleared afterward. Without a
 * terminal, the line is printed once, except with `--json`.
 */
export async function showProgress<T>(
  run: CommandRun,
  reply: Promise<T>,
  beganMs: number,
  line: () => string,
): Promise<T> {
  const { tty } = run.deps;
  const isSettled = reply.then(
    () => true,
    () => true,
  );
  const settlesWithin = (ms: number): Promise<boolean> =>
    Promise.race([isSettled, tty.sleep(ms).then(() => false)]);
  const quietMs = beganMs + QUIET_MS - tty.monoMs();
  if (quietMs > 0 && (await settlesWithin(quietMs))) return reply;
  if (tty.columns > 0) {
    do tty.showProgress(line().slice(0, tty.columns - 1));
    while (!(await settlesWithin(REDRAW_MS)));
    tty.showProgress('');
  } else if (run.options.json !== true) run.printNote(line());
  return reply;
}

/** Shows the progress of a command that handles one shard at a time. */
export class ShardProgress {
  private done = 0;
  private readonly beganMs: number;

  constructor(
    private readonly run: CommandRun,
    private readonly total: number,
  ) {
    this.beganMs = run.deps.tty.monoMs();
  }

  /** Waits for the next shard's response and returns it. */
  async next<T>(reply: Promise<T>): Promise<T> {
    const { tty } = this.run.deps;
    const eachMs = this.done === 0 ? 0 : (tty.monoMs() - this.beganMs) / this.done;
    const endMs = this.beganMs + eachMs * this.total;
    const line = (): string => {
      if (this.total === 1)
        return `waiting for the replicas (${durationText(tty.monoMs() - this.beganMs)} so far)`;
      const leftMs = endMs - tty.monoMs();
      return `shard ${this.done + 1} of ${this.total}${leftMs > 0 ? `, ${durationText(leftMs)} left` : ''}`;
    };
    const result = await showProgress(this.run, reply, this.beganMs, line);
    this.done++;
    return result;
  }
}
