/** Runs workloads side by side, and reports the first wrong result of any of them. */
import assert from 'node:assert/strict';

import { until } from '../../../chaos/processes/process-cluster.js';
import { pace } from '../../support/real-time.mjs';

const PAUSE_MS = 50;

/** A failure that a restarting node may cause. */
export class Interrupted extends Error {
  /** `mayHaveRun` is false if the error promises that the request had no effect. */
  constructor(
    readonly reason: string,
    readonly mayHaveRun: boolean,
  ) {
    super(reason);
  }
}

export interface Workload {
  readonly name: string;
  /** Makes a few requests and checks their results. Any error but `Interrupted` fails the run. */
  round(): Promise<void>;
}

/** What one writer knows about keys that it always increments together. */
export class Counter {
  private lastSeen = 0;
  private mayHaveRun = 0;

  constructor(readonly keys: readonly string[]) {}

  /** `increment` returns the keys' new values. */
  async advance(increment: () => Promise<readonly unknown[]>): Promise<void> {
    this.mayHaveRun++;
    const values = await increment().catch((error: unknown) => {
      if (error instanceof Interrupted && !error.mayHaveRun) this.mayHaveRun--;
      throw error;
    });
    const [value] = values;
    const seen = `${this.keys.join(', ')} became ${JSON.stringify(values)}`;
    assert.ok(typeof value === 'number' && values.length === this.keys.length, seen);
    assert.ok(
      values.every((other) => other === value),
      `a write was not atomic: ${seen}`,
    );
    assert.ok(value > this.lastSeen, `a write was lost: ${seen} after ${this.lastSeen}`);
    assert.ok(value <= this.mayHaveRun, `a write ran twice: ${seen} after ${this.mayHaveRun} writes`);
    this.lastSeen = value;
  }
}

export class Load {
  readonly interruptions = new Map<string, number>();
  private readonly rounds: number[];
  private readonly running: Promise<void>[];
  private failure: Error | null = null;
  private isStopped = false;

  constructor(private readonly workloads: readonly Workload[]) {
    this.rounds = workloads.map(() => 0);
    this.running = workloads.map((workload, i) => this.repeat(workload, i));
  }

  get roundCount(): number {
    return this.rounds.reduce((sum, count) => sum + count);
  }

  /** Waits until every workload has completed this many more rounds, which also checks all of its earlier writes. */
  async advance(count: number): Promise<void> {
    const goals = this.rounds.map((done) => done + count);
    const late = (): string[] =>
      this.workloads.filter((_, i) => (this.rounds[i] ?? 0) < (goals[i] ?? 0)).map(({ name }) => name);
    await until(() => this.failure !== null || late().length === 0, 'the workloads advance').catch(
      (cause: unknown) => {
        const errors = JSON.stringify([...this.interruptions]);
        throw new Error(`these workloads are stuck: ${late().join(', ')}; all errors: ${errors}`, { cause });
      },
    );
    if (this.failure !== null) throw this.failure;
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await Promise.all(this.running);
    if (this.failure !== null) throw this.failure;
  }

  private async repeat(workload: Workload, i: number): Promise<void> {
    while (!this.isStopped && this.failure === null) {
      try {
        await workload.round();
        this.rounds[i] = (this.rounds[i] ?? 0) + 1;
      } catch (cause) {
        if (cause instanceof Interrupted)
          this.interruptions.set(cause.reason, (this.interruptions.get(cause.reason) ?? 0) + 1);
        else this.failure ??= new Error(`${workload.name}: ${String(cause)}`, { cause });
      }
      await pace(PAUSE_MS);
    }
  }
}

/** Returns keys whose slots are far apart, so that each is in another one of four equal shards. */
export function keysAcrossShards(name: string): string[] {
  return ['b', 'c', 'd', 'a'].map((tag) => `{${tag}}:${name}`);
}

export const INCREMENT_ALL = `
local values = {}
for i, key in ipairs(KEYS) do values[i] = redis.call('INCR', key) end
return values`;
