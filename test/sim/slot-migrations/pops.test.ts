/** Popped elements are requeued even if their key has moved to another shard (docs/design/guarantees.md, Z6). */
import { expect, test } from 'vitest';

import { must } from '../../../src/foundation/base/index.js';
import { REDELIVER_AFTER_MS } from '../../../src/replication/shard-replica/background/redelivery.js';
import { askRedis } from '../clients/resp-call.js';
import { encodeRequest } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { merging } from './requests.js';

/** The shard that has the key `q`. It is merged into the other shard. */
const SOURCE = 2;
const TARGET = 1;
/** Too large for the socket buffer of a client that doesn't read, so the pop's reply is never fully written. */
const LARGE = 'x'.repeat(400_000);

/** A long pop has `largeCount` large elements. */
function setUp(seed: number, redelivers: boolean, largeCount = 1) {
  const world = new PlainWorld(2, seed, { nodes: 5, replicas: 5, network: { idleMs: 1000 } });
  world.run(2000);
  world.set('internal.retireAfterMs', '0');
  if (redelivers) world.set('rule:q*', 'redeliver=true');
  world.run(2000);
  const leaders = [0, SOURCE, TARGET].map((group) => world.leaderOf(group));
  const [via, observer] = world.cluster.machines.filter((each) => !leaders.includes(each)) as [
    Machine,
    Machine,
  ];
  askRedis(world, via, [
    'RPUSH',
    'q',
    ...Array.from({ length: largeCount }, (_, i) => LARGE + (i || '')),
    'b',
    'c',
  ]);
  const client = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
    onData: () => undefined,
    onDrain: () => undefined,
    onClose: () => undefined,
  });
  client.pause();
  client.write(encodeRequest(largeCount === 1 ? ['LPOP', 'q'] : ['LPOP', 'q', `${largeCount}`]));
  client.write(encodeRequest(['LPOP', 'q']));
  world.run(500);
  const list = (): string => askRedis(world, observer, ['LRANGE', 'q', '0', '-1']).replaceAll(LARGE, 'a');
  expect(list()).toBe('[c]');
  const untilRetired = (): number =>
    world.until('retired', 60_000, () => (world.cluster.shardIds.includes(SOURCE) ? 'it is there' : null));
  return { world, via, client, list, untilRetired };
}

test.each([
  ['sealed', false],
  ['sealed', true],
  ['committed', false],
  ['committed', true],
] as const)(
  'a client disconnects when the slot migration is %s: its elements are requeued once (redeliver: %s)',
  (step, redelivers) => {
    const { world, client, list, untilRetired } = setUp(1, redelivers);
    world.beginSlotMigration(merging(TARGET, SOURCE));
    world.stepTo(step);
    client.destroy();
    untilRetired();
    world.run(2000);
    expect(list()).toBe('[a b c]');
  },
);

test.each([false, true])(
  'a long pop is requeued once and in order, after its key has moved (redeliver: %s)',
  (redelivers) => {
    const { world, client, list, untilRetired } = setUp(1, redelivers, 7);
    world.beginSlotMigration(merging(TARGET, SOURCE));
    world.stepTo('committed');
    client.destroy();
    untilRetired();
    world.run(2000);
    expect(list()).toBe('[a a1 a2 a3 a4 a5 a6 b c]');
  },
);

test.each([
  ['has left', 30_000],
  ["doesn't read, even after the shutdown's timeout", 2000],
])('a node that shuts down requeues all pieces of a long pop whose client %s', (what, timeoutMs) => {
  const { world, via, client, list } = setUp(1, false, 16);
  world.network.setQuality({ delayMs: [100, 100] });
  if (what === 'has left') client.destroy();
  Object.assign(via.settings.shutdown, { timeoutMs });
  let isStopped = false;
  world.cluster.stop(via, () => (isStopped = true));
  world.run(2500);
  expect(isStopped).toBe(false);
  world.stepUntil('stopped', 20_000, () => isStopped);
  world.network.setQuality(null);
  world.run(1000);
  expect(list()).toBe(`[${Array.from({ length: 16 }, (_, i) => `a${i || ''}`).join(' ')} b c]`);
});

test('a node tells the shard that it is alive while it fetches a long pop', () => {
  const { world, via, client } = setUp(1, true);
  client.destroy();
  askRedis(world, via, ['RPUSH', 'q', ...Array.from({ length: 6 }, () => LARGE)]);
  world.run(3000);
  const { kvs } = must(world.leaderOf(SOURCE).life, 'life');
  const heardAt = (): number =>
    kvs.flatMap(({ unacknowledgedPops }) => [...unacknowledgedPops.values()])[0]?.heardAt ?? 0;
  world.network.setQuality({ delayMs: [100, 100] });
  const ignore = (): void => undefined;
  const handler = { onData: ignore, onDrain: ignore, onClose: ignore };
  world.network
    .connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', handler)
    .write(encodeRequest(['LPOP', 'q', '9']));
  world.stepUntil('the pop', 2000, () => heardAt() > 0);
  const poppedAt = heardAt();
  // The fetch takes six round trips.
  world.run(800);
  expect(heardAt()).toBeGreaterThan(poppedAt);
});

test('elements are requeued once after their shard was retired, although the new leader dies', () => {
  const { world, client, list, untilRetired } = setUp(2, false);
  world.merge(TARGET, SOURCE);
  untilRetired();
  const leader = world.leaderOf(TARGET);
  const kvs = must(leader.life, 'life').kvs;
  const versions = (): string => kvs.map(({ lastVersion }) => lastVersion).join();
  const before = versions();
  client.destroy();
  world.stepUntil('the requeue', 5000, () => versions() !== before);
  world.cluster.crash(leader, 'kill');
  world.run(5000);
  expect(list()).toBe('[a b c]');
});

test.each([SOURCE, TARGET])(
  'a merged shard stays until a dead node’s pops are redelivered, although the leader of shard %i dies',
  (group) => {
    const { world, via, list, untilRetired } = setUp(3, true);
    world.merge(TARGET, SOURCE);
    world.run(2 * REDELIVER_AFTER_MS);
    expect(world.cluster.shardIds).toContain(SOURCE);
    world.cluster.crash(via, 'kill');
    const { kvs } = must(world.leaderOf(SOURCE).life, 'life');
    const isStranded = (): boolean =>
      kvs.some(({ unacknowledgedPops }) =>
        [...unacknowledgedPops.values()].some(({ strandedCount }) => strandedCount > 0),
      );
    world.stepUntil('stranded', 2 * REDELIVER_AFTER_MS, isStranded);
    world.cluster.crash(world.leaderOf(group), 'kill');
    untilRetired();
    expect(list()).toBe('[a b c]');
  },
);
