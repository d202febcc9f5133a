/** Shows the progress and the rate of a backup or a restore, and holds it to a rate. */
import { bytesText, durationText } from '../text.js';
import type { CliDeps } from '../../cli/runtime/cli-deps.js';

const REDRAW_MS = 250;
/** Where standard error is no terminal, each line stays. */
const LINE_MS = 10_000;
/** After a pause, work may go on without a limit for this long. */
const BURST_MS = 100;

export class Pace {
  bytes = 0;
  private doing = '';
  private share = 0;
  private readonly beganMs: number;
  private shownMs: number;
  private allowedAtMs = 0;
  private isDrawn = false;

  constructor(
    private readonly deps: Pick<CliDeps, 'tty' | 'printError'>,
    private readonly bytesPerSecondMax = Infinity,
  ) {
    this.beganMs = this.shownMs = deps.tty.monoMs();
  }

  get elapsedMs(): number {
    return this.deps.tty.monoMs() - this.beganMs;
  }

  get rateText(): string {
    return `${bytesText(Math.round((this.bytes * 1000) / Math.max(1, this.elapsedMs)))}/s`;
  }

  /** `done` of `total` steps are behind, and the next one begins. */
  step(verb: string, unit: string, done: number, total: number): void {
    this.doing = `${verb} ${unit} ${done + 1} of ${total}`;
    this.share = done / total;
    this.add(0);
  }

  add(bytes: number): void {
    const { tty, printError } = this.deps;
    const nowMs = tty.monoMs();
    this.bytes += bytes;
    this.allowedAtMs = Math.max(this.allowedAtMs, nowMs - BURST_MS) + (bytes * 1000) / this.bytesPerSecondMax;
    if (nowMs - this.shownMs < (tty.columns > 0 ? REDRAW_MS : LINE_MS)) return;
    this.shownMs = nowMs;
    const left = this.share === 0 ? '' : `, ${durationText(this.elapsedMs * (1 / this.share - 1))} left`;
    const line = `${this.doing}: ${bytesText(Math.round(this.bytes))} at ${this.rateText}${left}`;
    this.isDrawn = tty.columns > 0;
    if (this.isDrawn) tty.showProgress(line.slice(0, tty.columns - 1));
    else printError(line);
  }

  /** Waits until the bytes so far are within the rate. */
  async throttle(): Promise<void> {
    const { tty } = this.deps;
    const aheadMs = this.allowedAtMs - tty.monoMs();
    if (aheadMs >= 1) await tty.sleep(aheadMs);
  }

  /** Runs the work, and removes the line of progress after it. */
  async during<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } finally {
      if (this.isDrawn) this.deps.tty.showProgress('');
    }
  }
}
