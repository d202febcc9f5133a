/** The progress that operations report, and the helpers that report it. */
import { Interrupt, type AdminPorts } from './cluster.js';
import { bytesText, count, durationText, keysText, rateText } from './text.js';

/** Rate limits for backups and restores, in bytes per second. */
export const RATE_MIN = 1024;
export const BACKUP_RATE = 32 * 1024 * 1024;
/**
 * An archive's default times between cuts and between full backups. A cut is a consistent point across all shards, to
 * which the cluster can be restored.
 */
export const ARCHIVE_DEFAULTS_MS = { interval: 10_000, every: 6 * 3_600_000 } as const;
/** By default, a cut pauses writes for less than this, even if the node that is taking it crashes. */
export const CUT_PAUSE_MS = 200;
/** After an idle period, work may briefly exceed its rate limit, by this many milliseconds' worth of bytes. */
const BURST_MS = 100;
const REPORT_MS = 500;
const YIELD_MS = 10;

interface Copied {
  readonly keys: number;
  readonly bytes: number;
}

/** The state of a running step. Each status replaces the previous one. */
export type Status =
  | { readonly kind: 'transfer'; readonly step: Step; readonly bytes: number; readonly elapsedMs: number }
  | { readonly kind: 'splitting'; readonly done: number; readonly total: number }
  | { readonly kind: 'checking'; readonly source: string }
  | ({ readonly kind: 'read' | 'exported' } & Copied)
  | ({ readonly kind: 'imported'; readonly elapsedMs: number } & Copied)
  | ({
      readonly kind: 'copying' | 'copying again' | 'following';
      readonly deleted: number;
      readonly lagMs: number;
    } & Copied)
  | { readonly kind: 'waiting' };

interface Step {
  readonly verb: string;
  readonly unit: 'shard' | 'file';
  readonly done: number;
  readonly total: number;
}

/** A `note` should be kept, like a log line. `idle` means that the last status no longer applies. */
export type Progress = Status | { readonly kind: 'note'; readonly text: string } | { readonly kind: 'idle' };
export type OnProgress = (progress: Progress) => void;

export function describeProgress(status: Status): string {
  switch (status.kind) {
    case 'transfer': {
      const {
        step: { verb, unit, done, total },
        bytes,
        elapsedMs,
      } = status;
      const left = done === 0 ? '' : `, ${durationText(elapsedMs * (total / done - 1))} left`;
      return `${verb} ${unit} ${done + 1} of ${total}: ${bytesText(Math.round(bytes))} at ${rateText(bytes, elapsedMs)}${left}`;
    }
    case 'splitting':
      return `adding shard ${status.done + 1} of ${status.total}`;
    case 'checking':
      return `checking ${status.source}`;
    case 'read':
    case 'exported':
      return `${status.kind} ${keysText(status)}`;
    case 'imported':
      return `imported ${keysText(status)}, ${Math.round((1000 * status.keys) / Math.max(1, status.elapsedMs))} keys/s`;
    case 'waiting':
      return 'waiting for the follower to catch up';
    default: {
      const lag = status.kind === 'copying' ? '' : `lag under ${durationText(status.lagMs)}, `;
      return `${status.kind}: ${lag}${keysText(status)} written, ${count(status.deleted, 'deletion')}`;
    }
  }
}

export function notesTo(onProgress: OnProgress): (text: string) => void {
  return (text) => onProgress({ kind: 'note', text });
}

/**
 * Reports the status periodically until the work is done. Returns false after an interrupt such as Ctrl-C, which also
 * aborts the signal passed to `work`.
 */
export async function reporting(
  ports: AdminPorts,
  onProgress: OnProgress,
  status: () => Status,
  work: (signal: AbortSignal) => Promise<void>,
): Promise<boolean> {
  const interrupt = new Interrupt(ports);
  const ended = new AbortController();
  const report = async (): Promise<void> => {
    for (; !ended.signal.aborted; await ports.sleep(REPORT_MS)) onProgress(status());
  };
  void report();
  try {
    await Promise.race([interrupt.fired, work(ended.signal)]);
    return !interrupt.hasFired;
  } finally {
    ended.abort();
    interrupt.dispose();
    onProgress({ kind: 'idle' });
  }
}

/** Counts the bytes of a backup or a restore, reports them, and limits their rate. */
export class Pace {
  bytes = 0;
  private current: Step | null = null;
  private readonly beganMs: number;
  private allowedAtMs = 0;
  private yieldedAtMs = 0;

  constructor(
    private readonly clock: Pick<AdminPorts, 'monoMs' | 'sleep'>,
    readonly onProgress: OnProgress,
    private readonly bytesPerSecondMax = Infinity,
  ) {
    this.beganMs = clock.monoMs();
  }

  get elapsedMs(): number {
    return this.clock.monoMs() - this.beganMs;
  }

  /** `done` of `total` steps are finished, and the next one is starting. */
  step(verb: string, unit: Step['unit'], done: number, total: number): void {
    this.current = { verb, unit, done, total };
    this.add(0);
  }

  add(bytes: number): void {
    this.bytes += bytes;
    this.allowedAtMs =
      Math.max(this.allowedAtMs, this.clock.monoMs() - BURST_MS) + (bytes * 1000) / this.bytesPerSecondMax;
    if (this.current !== null)
      this.onProgress({ kind: 'transfer', step: this.current, bytes: this.bytes, elapsedMs: this.elapsedMs });
  }

  /** Waits until the bytes counted so far are within the rate limit. */
  async throttle(): Promise<void> {
    const aheadMs = this.allowedAtMs - this.clock.monoMs();
    if (aheadMs >= 1) await this.clock.sleep(aheadMs);
  }

  /** Lets CPU-bound work yield to the event loop periodically, because it may be running inside a node's process. */
  async yieldIfDue(): Promise<void> {
    if (this.clock.monoMs() - this.yieldedAtMs < YIELD_MS) return;
    await this.clock.sleep(0);
    this.yieldedAtMs = this.clock.monoMs();
  }

  during<T>(work: () => Promise<T>): Promise<T> {
    return work().finally(() => this.onProgress({ kind: 'idle' }));
  }
}
