/**
 * The limits that all snapshot streams of a node share, so that clients don't feel them: bytes per second
 * sent, bytes per second received, and the number of snapshots sent at once. Streams that had to wait are
 * served first.
 *
 * Invariants: in any period no more than `bytesPerSecond` times its length passes in a direction, plus one
 * burst and one chunk; a waiting stream is woken by `tick` alone.
 */
import { assert, type MonoMs } from '../../base/index.js';

/**
 * Bytes that may pass at once after a pause, in seconds of the rate. Clients would feel more; streams could
 * not use up the rate with less.
 */
const BURST_SECONDS = 0.1;
/** Snapshots sent at once: each holds an open file and a chunk in memory. */
const SENDERS_MAX = 8;

/** A token bucket of bytes. It may be overdrawn by one chunk, so that a chunk larger than the burst passes too. */
export class ByteRate {
  private tokens: number;
  private filledAtMs: MonoMs | null = null;
  /** Callbacks of waiting streams, in their order; bounded by the number of streams. */
  private waiting = new Set<() => void>();
  private serving = false;

  constructor(private bytesPerSecond: number) {
    assert(bytesPerSecond > 0, `a rate of ${bytesPerSecond} lets nothing through`);
    this.tokens = this.burst;
  }

  changeRate(bytesPerSecond: number): void {
    assert(bytesPerSecond > 0, `a rate of ${bytesPerSecond} lets nothing through`);
    this.bytesPerSecond = bytesPerSecond;
  }

  /** Whether this many bytes may pass now. False also while other streams wait, which come first. */
  take(bytes: number, nowMs: MonoMs): boolean {
    if (this.waiting.size > 0 && !this.serving) return false;
    this.fill(nowMs);
    if (this.tokens <= 0) return false;
    this.tokens -= bytes;
    return true;
  }

  /** After a `take` that returned false: `run` is called once, when it is worth trying again. */
  wait(run: () => void): void {
    this.waiting.add(run);
  }

  tick(nowMs: MonoMs): void {
    if (this.waiting.size === 0) return;
    this.fill(nowMs);
    if (this.tokens <= 0) return;
    const due = this.waiting;
    this.waiting = new Set();
    this.serving = true;
    for (const run of due) run(); // a stream that gets nothing calls `wait` again, which keeps the order
    this.serving = false;
  }

  private get burst(): number {
    return this.bytesPerSecond * BURST_SECONDS;
  }

  private fill(nowMs: MonoMs): void {
    const sinceMs = nowMs - (this.filledAtMs ?? nowMs);
    this.filledAtMs = nowMs;
    this.tokens = Math.min(this.burst, this.tokens + (sinceMs / 1000) * this.bytesPerSecond);
  }
}

/** Bounds the number of streams that run at once; the others wait for their turn. */
export class StreamSlots {
  private readonly holders = new Set<object>();
  private readonly waiting = new Map<object, () => void>();

  constructor(private readonly countMax: number) {}

  get inUse(): number {
    return this.holders.size;
  }

  /**
   * Calls `start` now or when a slot is free, but not after `release`. Has no effect for a holder that has a
   * slot or waits for one.
   */
  acquire(holder: object, start: () => void): void {
    if (this.holders.has(holder) || this.waiting.has(holder)) return;
    if (this.holders.size >= this.countMax) {
      this.waiting.set(holder, start);
      return;
    }
    this.holders.add(holder);
    start();
  }

  /** Frees the holder's slot, or takes it off the waiting list. */
  release(holder: object): void {
    this.waiting.delete(holder);
    if (!this.holders.delete(holder)) return;
    for (const [next, start] of this.waiting) {
      this.waiting.delete(next);
      this.holders.add(next);
      start();
      return;
    }
  }
}

export class SnapshotTraffic {
  readonly out: ByteRate;
  readonly in: ByteRate;
  readonly slots = new StreamSlots(SENDERS_MAX);
  private limitInForce: number;

  /** `nodeLimit`: bytes per second in each direction, from this node's settings. */
  constructor(private readonly nodeLimit: number) {
    this.limitInForce = nodeLimit;
    this.out = new ByteRate(nodeLimit);
    this.in = new ByteRate(nodeLimit);
  }

  /** The limit in force, for each direction. */
  get bytesPerSecond(): number {
    return this.limitInForce;
  }

  /** Sets the cluster's limit; 0: none. The lower one of it and the node's own limit is in force. */
  limit(bytesPerSecond: number): void {
    this.limitInForce = bytesPerSecond === 0 ? this.nodeLimit : Math.min(this.nodeLimit, bytesPerSecond);
    this.out.changeRate(this.limitInForce);
    this.in.changeRate(this.limitInForce);
  }

  tick(nowMs: MonoMs): void {
    this.out.tick(nowMs);
    this.in.tick(nowMs);
  }
}
