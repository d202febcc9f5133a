/**
 * Measures replication lag in seconds. The leader records its last log index on every tick. If a follower's match index
 * is m, its lag is the time since the first tick at which the last index was above m.
 *
 * Samples are kept for every recent tick, and for every tenth tick before that. A lag of up to a minute can therefore
 * be measured to within half a second.
 */
import type { LogIndex, MonoMs } from '../../foundation/base/index.js';

/**
 * The number of samples in each of the two lists, `recent` and `older`. The reported lag is capped at the age of the
 * oldest sample.
 */
const TICKS_KEPT = 128;
/** The `older` list gets one sample per this many ticks. */
const OLDER_TICKS_STEP = 10;

export class ReplicationLag {
  private readonly recent = new LogEnds();
  private readonly older = new LogEnds();
  private ticks = 0;

  /** Called on every tick of a leader. */
  note(lastIndex: LogIndex, nowMs: MonoMs): void {
    this.recent.add(lastIndex, nowMs);
    if (this.ticks++ % OLDER_TICKS_STEP === 0) this.older.add(lastIndex, nowMs);
  }

  clear(): void {
    this.recent.clear();
    this.older.clear();
    this.ticks = 0;
  }

  /** Returns a follower's lag in seconds, or 0 if it has all entries as of the last tick. */
  of(match: LogIndex, nowMs: MonoMs): number {
    const sinceMs = Math.min(this.recent.firstBeyond(match), this.older.firstBeyond(match));
    return Math.max(0, nowMs - sinceMs) / 1000;
  }
}

/** Samples of the last log index over time, oldest first. */
class LogEnds {
  private readonly ends: LogIndex[] = [];
  private readonly timesMs: MonoMs[] = [];

  add(lastIndex: LogIndex, nowMs: MonoMs): void {
    this.ends.push(lastIndex);
    this.timesMs.push(nowMs);
    if (this.ends.length <= TICKS_KEPT) return;
    this.ends.shift();
    this.timesMs.shift();
  }

  clear(): void {
    this.ends.length = 0;
    this.timesMs.length = 0;
  }

  /** Returns the earliest sample time at which the last index was above `match`, or Infinity if there is none. */
  firstBeyond(match: LogIndex): MonoMs {
    const at = this.ends.findIndex((end) => end > match);
    return at < 0 ? Infinity : (this.timesMs[at] as number);
  }
}
