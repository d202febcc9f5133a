/**
 * Node-wide limits on snapshot streams, which keep them from slowing down clients: bytes sent per second, bytes
 * received per second, and the number of concurrent outgoing snapshots. Streams that had to wait are served first.
 *
 * Invariants: in any period, the traffic in each direction is at most `bytesPerSecond` times the period's length, plus
 * one burst and one chunk. Only `tick` wakes a waiting stream.
 */
import { assert, type MonoMs } from '../../../foundation/base/index.js';

/**
 * The burst size, in seconds at the configured rate. A larger burst would slow down clients, and a smaller burst would
 * keep streams from reaching the full rate.
 */
const BURST_SECONDS = 0.1;
/** The maximum number of concurrent outgoing snapshots. Each holds an open file and one chunk in memory. */
const SENDERS_MAX = 8;

/** A token bucket for bytes. It can be overdrawn by one chunk, so that a chunk larger than the burst can still pass. */
export class ByteRate {
  private tokens: number;
  private filledAtMs: MonoMs | null = null;
  /** The callbacks of waiting streams, in FIFO order. There is at most one per stream. */
  private waiting = new Set<() => void>();
  private serving = false;

  constructor(private bytesPerSecond: number) {
    assert(bytesPerSecond > 0, `the rate must be positive, got ${bytesPerSecond}`);
    this.tokens = this.burst;
  }

  changeRate(bytesPerSecond: number): void {
    assert(bytesPerSecond > 0, `the rate must be positive, got ${bytesPerSecond}`);
    this.bytesPerSecond = bytesPerSecond;
  }

  /** Takes tokens for this many bytes. Returns false if the bucket is empty or other streams are already waiting. */
  take(bytes: number, nowMs: MonoMs): boolean {
    if (this.waiting.size > 0 && !this.serving) return false;
    this.fill(nowMs);
    if (this.tokens <= 0) return false;
    this.tokens -= bytes;
    return true;
  }

  /** Call this after `take` returns false. `run` is called once, when it is worth trying again. */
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
    for (const run of due) run(); // a stream that gets no tokens calls `wait` again, which preserves the order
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

/** A semaphore that limits the number of concurrent streams. */
export class StreamSlots {
  private readonly holders = new Set<object>();
  private readonly waiting = new Map<object, () => void>();

  constructor(private readonly countMax: number) {}

  get inUse(): number {
    return this.holders.size;
  }

  /**
   * Calls `start` as soon as a slot is free, unless `release` is called first. Does nothing if the holder already has a
   * slot or is waiting for one.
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

  /** The limit applies in each direction. */
  constructor(public bytesPerSecond: number) {
    this.out = new ByteRate(bytesPerSecond);
    this.in = new ByteRate(bytesPerSecond);
  }

  limit(bytesPerSecond: number): void {
    this.bytesPerSecond = bytesPerSecond;
    this.out.changeRate(bytesPerSecond);
    this.in.changeRate(bytesPerSecond);
  }

  tick(nowMs: MonoMs): void {
    this.out.tick(nowMs);
    this.in.tick(nowMs);
  }
}
