/** The verdict covers the calls of SDK and gRPC clients, which set their own deadlines. */
import { afterEach, expect, test, vi } from 'vitest';

import { QuorateError } from '../../../src/foundation/base/index.js';
import { CommandRouter } from '../../../src/server/gateway/routing/command-router.js';
import { examineCluster, type FactSources } from '../../../src/operations/doctor.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

afterEach(() => void vi.restoreAllMocks());

async function problemsOf({ cluster }: CacheWorld): Promise<string[]> {
  const callAt =
    (grpc?: string): FactSources['call'] =>
    (method, request) =>
      new Promise((resolve, reject) => {
        for (const machine of cluster.machines.filter(({ settings }) => settings.grpc === grpc))
          cluster.call(machine, method, request, (failure, response) =>
            response === null
              ? reject(new QuorateError('UNAVAILABLE', String(failure?.message)))
              : resolve(response),
          );
      });
  const { findings } = await examineCluster({
    call: callAt(cluster.machines[0]?.settings.grpc),
    statusOf: ({ grpc }) => callAt(grpc)('status', {}),
    metricsPageOf: async ({ grpc }) =>
      (await callAt(grpc)('nodeLoad', { samples: 0, withMetricsPage: true })).metricsPage,
  });
  return findings.filter(({ severity }) => severity !== 'notice').map(({ kind }) => kind);
}

test.for([
  ['get', 100],
  ['get', 1_000],
  ['get', 60_000],
  ['set', 100],
  ['set', 1_000],
  ['set', 60_000],
] as const)('calls of %s that hang until their deadline of %i ms are a problem', ([method, deadline]) =>
  playing(async (cache, world) => {
    await cache.set('key', 'value');
    // A request that is lost between the gateway and the shard stands for any bug that makes calls hang.
    vi.spyOn(CommandRouter.prototype, 'submit').mockImplementation(() => undefined);
    let succeeded = 0;
    for (let i = 0; i < 30; i++) {
      const call = method === 'get' ? cache.get('key', { deadline }) : cache.set('key', i, { deadline });
      call.then(
        () => succeeded++,
        () => undefined,
      );
      await world.sleep(200);
    }
    expect(succeeded).toBe(0);
    expect((await problemsOf(world)).join()).toMatch(/^commands_(failing|hanging)/);
  })(),
);

test(
  "calls that wait for an element, a lock or a change don't hang",
  playing(async (cache, world) => {
    await cache.lock('lock');
    const other = await world.connect();
    for (const call of [
      other.call('BLPOP', 'a', 0),
      other.call('BLPOP', 'b', 'c', 'd', 0),
      other.call('XREAD', 'BLOCK', 0, 'STREAMS', 's', '$'),
      other.lock('lock'),
      other.watch()[Symbol.asyncIterator]().next(),
    ])
      call.catch(() => undefined);
    for (let i = 0; i < 3; i++) {
      await world.sleep(4_000);
      expect(await problemsOf(world)).toEqual([]);
    }
  }),
);

test(
  'results are reported as full just before an idempotent call is rejected',
  playing(async (cache, world) => {
    await world.set('memory.max', '1mb');
    await world.set('eviction.policy', 'lru');
    await world.sleep(5_000);
    let calls = 0;
    const pay = (): Promise<string> => cache.idempotent(`pay:${calls++}`, () => 'x'.repeat(8000));
    while (!(await problemsOf(world)).includes('results_full')) await pay();
    await expect(Promise.all(Array.from({ length: 30 }, pay))).rejects.toMatchObject({
      code: 'OUT_OF_MEMORY',
    });
  }),
);
