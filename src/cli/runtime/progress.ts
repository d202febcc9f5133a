/** Progress of a command that waits long for answers, on standard error. */
import { durationText } from '../../operations/text.js';
import type { ClusterRun } from './command-run.js';

/** A command that is done sooner prints no progress. */
const QUIET_MS = 1_000;
const REDRAW_MS = 1_000;

/**
 * Returns the answer. On a terminal, `line` is drawn again and again until the answer comes, and then removed.
 * Elsewhere it is printed once, but not with `--json`.
 */
export async function showProgress<T>(
  run: ClusterRun,
  answer: Promise<T>,
  beganMs: number,
  line: () => string,
): Promise<T> {
  const { tty } = run.deps;
  const hasCome = answer.then(
    () => true,
    () => true,
  );
  const comesWithin = (ms: number): Promise<boolean> =>
    Promise.race([hasCome, tty.sleep(ms).then(() => false)]);
  const quietMs = beganMs + QUIET_MS - tty.monoMs();
  if (quietMs > 0 && (await comesWithin(quietMs))) return answer;
  if (tty.columns > 0) {
    do tty.showProgress(line().slice(0, tty.columns - 1));
    while (!(await comesWithin(REDRAW_MS)));
    tty.showProgress('');
  } else if (run.options.json !== true) run.printNote(line());
  return answer;
}

/** Progress of a command that handles one shard after the other. */
export class ShardProgress {
  private done = 0;
  private readonly beganMs: number;

  constructor(
    private readonly run: ClusterRun,
    private readonly total: number,
  ) {
    this.beganMs = run.deps.tty.monoMs();
  }

  /** Returns the answer for the next shard. */
  async next<T>(answer: Promise<T>): Promise<T> {
    const { tty } = this.run.deps;
    const eachMs = this.done === 0 ? 0 : (tty.monoMs() - this.beganMs) / this.done;
    const endMs = this.beganMs + eachMs * this.total;
    const line = (): string => {
      if (this.total === 1)
        return `the replicas have been at work for ${durationText(tty.monoMs() - this.beganMs)}`;
      const leftMs = endMs - tty.monoMs();
      return `shard ${this.done + 1} of ${this.total}${leftMs > 0 ? `, ${durationText(leftMs)} left` : ''}`;
    };
    const result = await showProgress(this.run, answer, this.beganMs, line);
    this.done++;
    return result;
  }
}
