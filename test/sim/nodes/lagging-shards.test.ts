/**
 * Everything that uses a shard's time still works if that time stays behind the wall clock
 * (docs/design/time.md).
 */
import { expect, test } from 'vitest';
import { encodeUtf8, LINK_KEPT_MS, META_GROUP, must, slotOfKey } from '../../../src/foundation/base/index.js';
import { openSlotMigration } from '../../../src/cluster/meta/index.js';
import { timeText } from '../../../src/operations/text.js';
import { RdbReader } from '../../../src/shard/rdb/index.js';
import { sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import { HOUR_MS, newWorld, SHARDS, type ClockWorld } from '../worlds/clock-world.js';

const LAG_MS = LINK_KEPT_MS + HOUR_MS;
const LAGGING = 2;

const tagOf = (shard: number): string => `{${keysOf(shard, SHARDS, 1).join()}}`;

/** Returns a cluster in which one shard is behind by `LAG_MS`, and a check of some keys in that shard. */
function laggingWorld(nodes = 3): { world: ClockWorld; check: (lateMs?: number) => void } {
  const world = newWorld(nodes);
  const { cluster } = world;
  const { machines } = cluster;
  world.set('rebalance', 'manual');
  for (const machine of machines) cluster.crash(machine, 'power');
  // The nodes were down for that long. A minority of the clocks stood still, and one node stays down.
  for (const { clock } of machines.slice(nodes >> 1)) clock.wallOffsetMs = LAG_MS;
  for (const machine of machines.slice(0, -1)) cluster.start(machine);
  world.run(5000);
  const check = world.setKeys([LAGGING]);
  for (const { clock } of machines) clock.wallOffsetMs = LAG_MS;
  cluster.start(world.at(nodes - 1));
  world.run(5000);
  const lagsMs = [1, 2, 3].map((shard) => lagMsOf(world, shard));
  expect(lagsMs.map((lagMs) => lagMs > LINK_KEPT_MS)).toEqual([false, true, false]);
  return { world, check };
}

function lagMsOf(world: ClockWorld, shard: number): number {
  const { kvs } = must(world.leaderOf(shard).life, 'the leader');
  const slot = slotOfKey(encodeUtf8(tagOf(shard)));
  return must(
    kvs.findLast((kv) => kv.firstSlot <= slot && slot <= kv.lastSlot),
    'the shard',
  ).wallOffset.lagMs;
}

/** Kills all but one replica of the shard, recovers it from that one, and starts the nodes again. */
function recover(world: ClockWorld, shard: number): void {
  const [survivor, ...lost] = world.shard(shard).replicas;
  const machines = lost.map(({ node }) => world.machineOf(node));
  world.loop.afterEvent = () => undefined;
  for (const machine of machines) world.cluster.crash(machine, 'kill');
  world.run(5000);
  const request = { action: 'recover', group: shard, replica: must(survivor, 'a replica').replica } as const;
  expect(world.manage(request)).toMatchObject({ plan: { kind: 'recover' } });
  world.run(3000);
  for (const machine of machines) world.cluster.start(machine);
  world.settle(() => true);
}

test.each(['keep', 'rebase'])('a backup is restored with --ttl %s', async (ttl) => {
  const { world, check } = laggingWorld();
  const checkOthers = world.setKeys([1, 3]);
  await world.json('backup create backups');
  world.say('FLUSHALL');
  expect(await world.json(`restore backups --ttl ${ttl}`)).toMatchObject({ keys: 9, expiredKeys: 0 });
  for (const each of [check, checkOthers]) each(3000);
});

test('an archive has the true time of each cut, even if the node that takes it has a wrong clock', async () => {
  const { world, check } = laggingWorld();
  const trueMs = world.at(0).clock.wallMs();
  const { cuts } = await world.archive('', [
    () => (world.leaderOf(META_GROUP).clock.wallOffsetMs += HOUR_MS),
  ]);
  const { cutMs } = must(cuts[1], 'the second cut');
  expect(cutMs - trueMs).toBeLessThan(10_000);
  world.run(5000);
  world.say('FLUSHALL');
  await world.json(`restore backups --at ${timeText(cutMs)}`);
  check();
});

test('an RDB export and `top` have wall-clock expiries', async () => {
  const { world } = laggingWorld();
  world.say('FLUSHALL');
  const expiresMs = world.at(0).clock.wallMs() + HOUR_MS;
  world.say('SET', tagOf(LAGGING), 'v', 'PXAT', String(expiresMs));
  const reader = new RdbReader(100);
  const entries: unknown[] = [];
  const write = (chunk: Uint8Array | string): Promise<null> => {
    entries.push(...[...reader.push(Buffer.from(chunk))].flat());
    return Promise.resolve(null);
  };
  expect(await world.json('top --keys --once')).toMatchObject({ big: [{ expiresMs }] });
  world.deps = { ...world.deps, write };
  expect(await world.quorate('export --format rdb --for redis')).toMatchObject({ code: 0 });
  expect(entries).toMatchObject([{ expiresAtMs: expiresMs }]);
});

test('a dry run of a split still sees the keys that a script has just used together', async () => {
  const { world } = laggingWorld();
  world.set('shards.autoPlace', 'off');
  world.merge(LAGGING, 1);
  world.merge(LAGGING, 3);
  world.say('EVAL', "return redis.call('INCR', 'acme:b')", '1', 'acme:a');
  expect(JSON.stringify(await world.quorate(`shard split ${LAGGING} --dry-run`))).toContain('acme:');
});

test('keys keep their time when the shard is recovered, and its versions skip to the true time', () => {
  const { world, check } = laggingWorld(5);
  const beforeMs = world.at(0).clock.wallMs();
  recover(world, LAGGING);
  check();
  world.checkWallClock();
  const { kvs } = must(world.leaderOf(LAGGING).life, 'the leader');
  expect(Math.max(...kvs.map(({ lastVersion }) => lastVersion))).toBeGreaterThan(beforeMs * 1000);
});

test('WATCH works after the shard has taken over a shard that was recovered', () => {
  const { world } = laggingWorld(5);
  recover(world, 1);
  world.merge(LAGGING, 1);
  const key = tagOf(LAGGING);
  const replies = sendRedis(world, world.at(0), [['WATCH', key], ['MULTI'], ['INCR', key], ['EXEC']])();
  expect(replies.at(-1)).toBe('[1]');
});

test.each([1, LAGGING])('keys keep their time in a placement on shard %i that resumes its copy', (shard) => {
  const { world, check } = laggingWorld();
  const checkOthers = world.setKeys([1, 3]);
  const { cluster, checkers } = world;
  world.set('shards.copyBytesPerSecondMax', '64kb');
  const request = { action: 'add', database: 0, prefix: '', shard, noWait: true } as const;
  cluster.call(world.leaderOf(META_GROUP), 'place', request, () => undefined);
  world.run(2000);
  const { id } = must(openSlotMigration(must(checkers.truth.state, 'the state')), 'a plan');
  world.restartTogether([0, 1, 2], 100);
  expect(world.finish(id)).toMatchObject({ state: 'done', slotMigration: { attempts: 2 } });
  for (const each of [check, checkOthers]) each();
});

test('stream IDs and the TTLs of rules refer to the true time', async () => {
  const { world } = laggingWorld();
  const key = tagOf(LAGGING);
  const idMs = parseInt(world.say('XADD', key, '*', 'f', 'v'), 10);
  expect(Math.abs(idMs - world.at(0).clock.wallMs())).toBeLessThan(1000);
  await world.json(`rules set '${key}r*' --ttl 1m --yes`);
  world.run(1000);
  world.say('SET', `${key}r`, 'v');
  expect(world.say('TTL', `${key}r`)).toBe('60');
});
