/** What administrators and clients may do to a cluster during and between slot migrations. */
import { expect, test } from 'vitest';

import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import { createKv, type Kv } from '../../../src/shard/kv/index.js';
import { createNode } from '../../../src/server/node/index.js';
import { createRaft } from '../../../src/replication/raft/index.js';
import type { CreateSimNode } from '../world/cluster.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';
import { NEXT_VERSION } from '../worlds/upgrade-cluster.js';
import { splitting } from './requests.js';

test.each([
  ['a replica of the source moves', 'migrate', 1],
  ['a replica of the target moves', 'migrate', 2],
  ["the node of the source's leader is removed", 'remove', 1],
] as const)('a split loses nothing if %s during the copy', (_, action, group) => {
  const world = new ReshardingWorld(1, group, undefined, { nodes: 4 });
  world.cluster.wasRemoved = () => true;
  world.set('rebalance', 'manual');
  world.set('shards.copyBytesPerSecondMax', '2kb');
  const keys = world.fill('key:', 100, 100);
  const before = world.contents(keys);
  const id = world.beginSlotMigration(splitting(1, 8192));
  world.stepTo('copying');
  const homes = (): number[] => world.shard(group).replicas.map(({ node }) => node);
  const [from, used] = [world.leaderOf(group).nodeId, homes()];
  const to = [1, 2, 3, 4].find((node) => !used.includes(node)) ?? 0;
  const reply = world.manage(action === 'migrate' ? { action, group, from, to } : { action, node: from });
  expect([reply, world.plan(id)?.slotMigration?.phase]).toMatchObject([
    { plan: { kind: action } },
    'copying',
  ]);
  expect(world.finish(id).state).toBe('done');
  world.settle(() => true);
  expect(homes()).not.toContain(from);
  expect(world.contents(keys)).toBe(before);
});

test('databases that are swapped between a split and a merge stay swapped', () => {
  const world = new ReshardingWorld(1, 3, undefined, { nodes: 1 });
  const keys = world.fill('key:', 50);
  const read = (database: string): string[] => world.ask(['SELECT', database], ['DBSIZE'], ['MGET', ...keys]);
  world.ask(['SELECT', '1'], ['MSET', ...keys.slice(20).flatMap((key) => [key, 'other'])]);
  const before = [read('0'), read('1')];
  const added = world.split(1, 8192);
  expect(world.ask(['SWAPDB', '0', '1'])[0]).toContain('OK');
  world.merge(added, 1);
  expect([read('1'), read('0')]).toEqual(before);
});

test('a new shard has the cluster version of an upgrade that was finished during its copy', async () => {
  let versions = KNOWN_VERSIONS;
  const kvs: Kv[] = [];
  const create: CreateSimNode = (ports, settings, onRaft, onKv) =>
    createNode(ports, settings, {
      versions,
      createRaft: (options, initial) => {
        const raft = createRaft(options, initial);
        onRaft(raft);
        return raft;
      },
      createKv: (options) => {
        const kv = createKv(options);
        kvs.push(kv);
        onKv(kv);
        return kv;
      },
    });
  const world = new ReshardingWorld(1, 4, undefined, { nodes: 1, createNode: create });
  versions = { ...KNOWN_VERSIONS, max: NEXT_VERSION };
  world.restart(world.three[0]);
  world.set('shards.copyBytesPerSecondMax', '2kb');
  world.fill('key:', 100, 100);
  const id = world.beginSlotMigration(splitting(1, 8192));
  world.stepTo('copying');
  const target = kvs.at(-1);
  expect(target?.clusterVersion).toBe(NEXT_VERSION - 1);
  await world.json('upgrade finish --yes');
  world.stepTo('sealed');
  expect(target?.clusterVersion).toBe(NEXT_VERSION);
  expect(world.finish(id).state).toBe('done');
});

test('a merged shard without a majority is reported with an explanation, and is retired once it has been recovered', async () => {
  const world = new ReshardingWorld(1, 5, undefined, { nodes: 5 });
  world.metaAndOtherNodes();
  const homes = world.shard(1).replicas.map(({ node }) => node);
  const others = [1, 2, 3, 4, 5].filter((node) => !homes.includes(node));
  world.finish(world.beginSplitTo([...others, homes[0] ?? 0]));
  world.merge(1, 2);
  for (const node of others) world.cluster.crash(world.machineOf(node), 'power');
  const finding = await world.find('shards_lost');
  expect(JSON.stringify(finding)).toContain('shard 2: no keys are affected because it has no slots');
  expect(JSON.stringify(world.manage({ action: 'remove', node: others[0] ?? 0 }, true))).toContain(
    "shard 2 has no slots, but can't be moved or retired",
  );
  world.set('internal.retireAfterMs', '300');
  await world.follow({
    ...finding,
    commands: finding.commands.map((text) => text.replace(' --dry-run', '')),
  });
  world.until('retired', 30_000, () => (world.look()?.shards.length === 2 ? null : 'no'));
});

test('a merged shard is retired although the wall clocks have stepped back', () => {
  const world = new ReshardingWorld(2, 1);
  world.merge(1, 2);
  for (const { clock } of world.cluster.machines) clock.wallOffsetMs -= 86_400_000;
  world.set('internal.retireAfterMs', '300');
  world.until('retired', 30_000, () => (world.look()?.shards.length === 2 ? null : 'no'));
});
