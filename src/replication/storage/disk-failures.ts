/**
 * Records when this node's disk failed, meaning that data was corrupt or missing when it was read back. A disk that
 * fails twice within a week must not hold replicas (docs/design/cluster.md#moves).
 *
 * Stored as a node value (a named record that belongs to the node, not to a Raft group). The failures are wall clock
 * times in ascending order:
 *
 *   u8 1 | u64 last acknowledged failure | u64 failure…
 */
import { ByteReader, ByteWriter, type WallMs } from '../../foundation/base/index.js';

export const VALUE_DISK = 'disk';
const VERSION = 1;

/**
 * Failures within this time count as one, because a single incident can corrupt many records, which are found at
 * different times.
 */
const ONE_FAILURE_MS = 600_000;
/** A failure stops counting against the disk after a week. */
const REMEMBERED_MS = 7 * 86_400_000;
const FAILURES_MAX = 8;

export class DiskFailures {
  private constructor(
    private times: readonly WallMs[],
    private acknowledgedMs: WallMs,
  ) {}

  /** Decodes the stored value, which is undefined if the disk has never failed. */
  static from(value: Uint8Array | undefined): DiskFailures {
    if (value === undefined) return new DiskFailures([], 0);
    const r = new ByteReader(value);
    const version = r.u8();
    if (version !== VERSION)
      throw new RangeError(
        `the disk failure record has version ${version}, but this build reads version ${VERSION}`,
      );
    const acknowledgedMs = r.u64();
    const times: WallMs[] = [];
    while (r.remaining > 0) times.push(r.u64());
    return new DiskFailures(times, acknowledgedMs);
  }

  /** Records a failure. Returns false if it counts as part of the previous failure. */
  record(nowMs: WallMs): boolean {
    // Discard times in the future, which were recorded while the clock was wrong.
    const before = this.times.filter((time) => time <= nowMs);
    if (nowMs - (before.at(-1) ?? -Infinity) < ONE_FAILURE_MS) return false;
    this.times = [...before, nowMs].slice(-FAILURES_MAX);
    return true;
  }

  /** Returns the failures from the last week. If there are two or more, the disk must not hold replicas. */
  recent(nowMs: WallMs): readonly WallMs[] {
    return this.times.filter((time) => nowMs - time < REMEMBERED_MS);
  }

  /** Whether the disk must not hold replicas and no operator has acknowledged its latest failure. */
  isUnacknowledged(nowMs: WallMs): boolean {
    return this.recent(nowMs).length > 1 && (this.times.at(-1) ?? 0) > this.acknowledgedMs;
  }

  acknowledge(): void {
    this.acknowledgedMs = this.times.at(-1) ?? 0;
  }

  encode(): Uint8Array {
    const w = new ByteWriter(128);
    w.u8(VERSION);
    w.u64(this.acknowledgedMs);
    for (const time of this.times) w.u64(time);
    return w.take();
  }
}
