/**
 * Measures by how many seconds followers are behind. The leader records at each tick where its log ends. A
 * follower whose log matches up to index m is behind by the age of the first tick at which the log was longer
 * than m.
 *
 * Of recent ticks all are kept, of older ones every tenth. So a lag of a minute is measured too, to within
 * half a second.
 */
import type { LogIndex, MonoMs } from '../base/index.js';

/** How many recent ticks are kept, and how many older ones. A longer lag is reported as the span of them all. */
const TICKS_KEPT = 128;
/** Of older ticks, one in this many is kept. */
const OLDER_TICKS_STEP = 10;

export class ReplicationLag {
  private readonly recent = new LogEnds();
  private readonly older = new LogEnds();
  private ticks = 0;

  /** Once a tick, on the leader. */
  note(lastIndex: LogIndex, nowMs: MonoMs): void {
    this.recent.add(lastIndex, nowMs);
    if (this.ticks++ % OLDER_TICKS_STEP === 0) this.older.add(lastIndex, nowMs);
  }

  clear(): void {
    this.recent.clear();
    this.older.clear();
    this.ticks = 0;
  }

  /** Returns by how many seconds a follower is behind; 0 when it has all entries of the last tick. */
  of(match: LogIndex, nowMs: MonoMs): number {
    const sinceMs = Math.min(this.recent.firstBeyond(match), this.older.firstBeyond(match));
    return Math.max(0, nowMs - sinceMs) / 1000;
  }
}

/** The ends of the log at some ticks, the oldest first. */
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

  /** The first time at which the log was longer than `match`; Infinity when it never was. */
  firstBeyond(match: LogIndex): MonoMs {
    const at = this.ends.findIndex((end) => end > match);
    return at < 0 ? Infinity : (this.timesMs[at] as number);
  }
}
