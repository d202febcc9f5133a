/** The workloads of an SDK client. The clients of both builds contend for one lock. */
import assert from 'node:assert/strict';

import type { CacheClient, Lock } from '../../../src/roots/sdk.js';
import { Counter, INCREMENT_ALL, Interrupted, keysAcrossShards, type Workload } from './load.js';

/** The lock's latest holder, in any client. */
let holder: Lock | null = null;

/** The SDK retries through a restart, so this is the only error that one may cause. */
function interrupted(error: unknown): never {
  // Each build has its own error class.
  const { code } = error as { code?: string };
  throw code === 'OUTCOME_UNKNOWN' ? new Interrupted(`SDK: ${code}`, true) : error;
}

function increment(cache: CacheClient, name: string): Workload['round'] {
  const counter = new Counter([name]);
  return () => counter.advance(async () => [await cache.increment(name).catch(interrupted)]);
}

function transaction(cache: CacheClient, name: string): Workload['round'] {
  const counter = new Counter(keysAcrossShards(name));
  return () =>
    counter.advance(() =>
      cache
        .transaction((tx) =>
          Promise.all(
            counter.keys.map(async (key) => {
              const value = ((await tx.get<number>(key)) ?? 0) + 1;
              tx.set(key, value);
              return value;
            }),
          ),
        )
        .catch(interrupted),
    );
}

function script(cache: CacheClient, name: string): Workload['round'] {
  const counter = new Counter(keysAcrossShards(name));
  return () =>
    counter.advance(() => cache.eval<number[]>(INCREMENT_ALL, { keys: counter.keys }).catch(interrupted));
}

function lock(cache: CacheClient, name: string): Workload['round'] {
  const work = increment(cache, name);
  return async () => {
    const taken = await cache.lock('lock', { wait: '60s' }).catch(interrupted);
    assert.ok(holder?.isHeld !== true, 'the lock has two holders');
    assert.ok(taken.token > (holder?.token ?? 0), `the token ${taken.token} follows ${holder?.token}`);
    holder = taken;
    try {
      await work();
    } finally {
      await taken.release().catch(interrupted);
    }
  };
}

function idempotent(cache: CacheClient, name: string): Workload['round'] {
  let round = 0;
  return async () => {
    const key = `${name}:${round++}`;
    let runs = 0;
    const call = (): Promise<number> =>
      cache.idempotent(key, () => ++runs, { lease: '60s' }).catch(interrupted);
    assert.deepEqual([await call(), await call()], [1, 1]);
  };
}

export function sdkWorkloads(cache: CacheClient, version: string): Workload[] {
  return [increment, transaction, script, lock, idempotent].map((create) => ({
    name: `${create.name} with SDK ${version}`,
    round: create(cache, `${create.name}:${version}`),
  }));
}
