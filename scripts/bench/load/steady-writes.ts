/**
 * Writes at a fixed rate over one connection, without waiting for replies (an open loop). Latency is measured from a
 * write's scheduled time, so a stall shows up in every write that it delays.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { ReplyError, type RespClient } from '../../../chaos/clients/resp-client.js';
import { LatencyHistogram } from '../results/latency-histogram.js';

export interface WriteFigures {
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly slowestMs: number;
  /** The longest time between two replies. */
  readonly pauseMs: number;
}

export class SteadyWrites {
  acknowledged = 0;
  readonly errors: string[] = [];
  private readonly latencies = new LatencyHistogram();
  private pauseMs = 0;
  private lastReplyMs = performance.now();
  private isRunning = true;
  private readonly finished: Promise<void>;

  constructor(
    private readonly client: RespClient,
    private readonly perSecond: number,
    /** Returns the nth command, counting from 0. */
    private readonly commandOf: (n: number) => readonly (string | number)[],
  ) {
    this.finished = this.run();
  }

  /** Returns the statistics since the last call. A pause that is still in progress counts too. */
  takeFigures(): WriteFigures {
    const { latencies } = this;
    const figures = {
      p50Ms: latencies.quantileMs(0.5),
      p99Ms: latencies.quantileMs(0.99),
      slowestMs: latencies.maxMs,
      pauseMs: Math.max(this.pauseMs, performance.now() - this.lastReplyMs),
    };
    latencies.clear();
    this.pauseMs = 0;
    return figures;
  }

  /** Resolves when every write has its reply. */
  async stop(): Promise<void> {
    this.isRunning = false;
    await this.finished;
    this.client.close();
  }

  private async run(): Promise<void> {
    const beganMs = performance.now();
    const dueMsOf = (n: number): number => beganMs + (n * 1000) / this.perSecond;
    let last = Promise.resolve();
    for (let n = 0; this.isRunning; await sleep(1))
      for (const nowMs = performance.now(); dueMsOf(n) <= nowMs; n++) last = this.write(n, dueMsOf(n));
    await last;
  }

  private async write(n: number, dueMs: number): Promise<void> {
    const reply = await this.client
      .call(...this.commandOf(n))
      .catch((error: unknown) => new ReplyError(String(error)));
    if (reply instanceof ReplyError) return void this.errors.push(reply.text);
    const nowMs = performance.now();
    this.acknowledged++;
    this.latencies.add(nowMs - dueMs);
    this.pauseMs = Math.max(this.pauseMs, nowMs - this.lastReplyMs);
    this.lastReplyMs = nowMs;
  }
}
