/**
 * A steady SDK load that verifies its replies. It uses counters, each with one operation in flight; half of the
 * operations are INCRs and half are reads. A value below the last acknowledged one means a lost write or a stale read.
 * A skipped number without an unknown outcome means that a write was applied twice. Latency is measured from when an
 * operation was due.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { LatencyHistogram } from '../results/latency-histogram.js';

/** The part of the SDK that is used here. */
export interface CounterClient {
  increment(key: string): Promise<number | bigint>;
  get(key: string, options: { as: 'string' }): Promise<string | null>;
  close(): unknown;
}

const TICK_MS = 5;

interface Counter {
  readonly key: string;
  /** The highest value returned so far. */
  highest: number;
  /** INCRs with an unknown outcome. */
  unknown: number;
  isOpen: boolean;
  isReadNext: boolean;
}

export class CheckedLoad {
  readonly latencies = new LatencyHistogram();
  /** Latencies of the writes only. */
  readonly writeLatencies = new LatencyHistogram();
  operations = 0;
  errors = 0;
  /** The longest gap between acknowledged writes. */
  pauseMs = 0;
  readonly violations: string[] = [];
  private readonly counters: Counter[];
  private lastWriteMs = performance.now();
  private isRunning = true;
  private readonly finished: Promise<void>;

  constructor(
    private readonly client: CounterClient,
    private readonly perSecond: number,
    counters: number,
  ) {
    this.counters = Array.from({ length: counters }, (_, i) => ({
      key: `counter:${i}`,
      highest: 0,
      unknown: 0,
      isOpen: false,
      // Half of the counters start with a read. Otherwise there would be whole rounds without writes.
      isReadNext: i % 2 === 1,
    }));
    this.finished = this.run();
  }

  /** Resets the statistics for the next measurement interval. */
  clear(): void {
    this.latencies.clear();
    this.writeLatencies.clear();
    this.operations = 0;
    this.errors = 0;
    this.pauseMs = 0;
  }

  async stop(): Promise<void> {
    this.isRunning = false;
    await this.finished;
    while (this.counters.some(({ isOpen }) => isOpen)) await sleep(TICK_MS);
    for (const counter of this.counters) await this.ask(counter, performance.now(), true);
  }

  private async run(): Promise<void> {
    const beganMs = performance.now();
    let due = 0;
    let at = 0;
    while (this.isRunning) {
      await sleep(TICK_MS);
      const nowMs = performance.now();
      const wanted = ((nowMs - beganMs) / 1000) * this.perSecond;
      // A stall counts toward the latency of every waiting operation, but isn't followed by a burst to catch up.
      for (let tries = this.counters.length; due < wanted && tries > 0; tries--) {
        const counter = this.counters[at++ % this.counters.length] as Counter;
        if (counter.isOpen) continue;
        due++;
        void this.ask(counter, beganMs + (due / this.perSecond) * 1000, counter.isReadNext);
        counter.isReadNext = !counter.isReadNext;
      }
      if (due < wanted - this.perSecond) due = Math.floor(wanted);
    }
  }

  private async ask(counter: Counter, dueMs: number, isRead: boolean): Promise<void> {
    counter.isOpen = true;
    try {
      const reply = isRead
        ? Number((await this.client.get(counter.key, { as: 'string' })) ?? 0)
        : Number(await this.client.increment(counter.key));
      this.check(counter, reply, isRead);
      const nowMs = performance.now();
      this.latencies.add(nowMs - dueMs);
      this.operations++;
      if (!isRead) {
        this.writeLatencies.add(nowMs - dueMs);
        this.pauseMs = Math.max(this.pauseMs, nowMs - this.lastWriteMs);
        this.lastWriteMs = nowMs;
      }
    } catch {
      this.errors++;
      if (!isRead) counter.unknown++;
    }
    counter.isOpen = false;
  }

  private check(counter: Counter, reply: number, isRead: boolean): void {
    const least = counter.highest + (isRead ? 0 : 1);
    const most = least + counter.unknown;
    if (reply < least || reply > most)
      this.violations.push(
        `${counter.key}: ${isRead ? 'read' : 'INCR returned'} ${reply}, expected ${least} to ${most}`,
      );
    counter.unknown -= Math.min(counter.unknown, Math.max(0, reply - least));
    counter.highest = Math.max(counter.highest, reply);
  }
}
