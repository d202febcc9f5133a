/**
 * Complete nodes whose logs lose batches at any position. A replica that may have voted or acknowledged entries never
 * does so again under the same id, and the node recovers once the cluster has replaced its replicas
 * (docs/design/storage.md#lost-logs).
 */
import { describe, expect, test } from 'vitest';
import type { ReplicaStatus } from '../../../src/cluster/membership/node-status.js';
import { whatIsMissing } from '../checks/converge.js';
import { LogDamage, STATE } from '../faults/log-damage.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import { keysOf } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';

const SHARDS = 4;
const GROUP = 1;
const [KEY = ''] = keysOf(GROUP, SHARDS, 1);

function replicaOn(world: PlainWorld, machine: Machine, group: number): ReplicaStatus | null {
  return world.cluster.status(machine)?.replicas.find((replica) => replica.group === group) ?? null;
}

function ask(world: PlainWorld, via: Machine, ...args: string[]): RespReply {
  const replies = new RespReplies();
  const responses: RespReply[] = [];
  const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
    onData: (bytes) => void responses.push(...replies.push(bytes)),
    onDrain: () => undefined,
    onClose: () => undefined,
  });
  stream.write(encodeRequest(args));
  world.until(args.join(' '), 30_000, () => (responses.length === 0 ? 'no answer' : null));
  stream.destroy();
  return responses[0] as RespReply;
}

/** Stops the node and silently drops `count` batches from its log, starting at `from`. */
function loseBatches({ cluster }: PlainWorld, machine: Machine, from: number, count = Infinity): void {
  cluster.crash(machine, 'kill');
  machine.isDamaged = true;
  new LogDamage(machine.disk).loseBatches(from, count);
}

test('a node that lost its membership with its log never votes again under the ids of its replicas', () => {
  const world = new PlainWorld(SHARDS, 3, { nodes: 5 });
  const { cluster } = world;
  const leader = world.leaderOf(GROUP);
  const [second, third] = cluster.machines.filter(
    (machine) => machine !== leader && replicaOn(world, machine, GROUP) !== null,
  ) as [Machine, Machine];
  world.run(2_000);
  const before = replicaOn(world, second, GROUP);
  cluster.crash(third, 'kill');
  world.run(1_000);
  expect(ask(world, leader, 'SET', KEY, 'acknowledged')).toMatchObject({ text: 'OK' });
  // The write is on two nodes. One loses it, along with everything after its first two batches, and the other goes
  // down.
  loseBatches(world, second, 3);
  cluster.crash(leader, 'power');
  cluster.start(second);
  cluster.start(third);
  world.until('a replica is there', 30_000, () => (replicaOn(world, second, GROUP) ? null : 'none'));
  expect(replicaOn(world, second, GROUP)).toMatchObject({ replica: before?.replica, role: 'follower' });
  expect(replicaOn(world, second, GROUP)?.suspect).toContain('log is lost');
  world.run(20_000);
  expect(cluster.leaders(GROUP)).toEqual([]);
  cluster.start(leader);
  world.until('whole again', 60_000, () => whatIsMissing(cluster));
  expect(ask(world, second, 'GET', KEY)).toMatchObject({ text: 'acknowledged' });
  expect(replicaOn(world, second, GROUP)?.replica).toBeGreaterThan(before?.replica ?? 0);
});

describe('whichever part of its log a node loses, its replicas are replaced or it is rejected with a specific error', () => {
  /**
   * In the node's first run, batch 1 opens the log, batch 2 has the node's own records, and batch 3 has its membership
   * and first replicas.
   */
  const losses = [
    { from: 3, count: 1, what: 'the membership alone' },
    { from: 3, count: 5, what: 'the membership and what followed' },
    { from: 3, count: Infinity, what: 'all from the membership on' },
    { from: 6, count: 3, what: 'the middle' },
    { from: 10, count: Infinity, what: 'the end' },
    // No replica is recovered from the batches after a gap, so nothing is left of the node.
    { from: 2, count: 4, what: 'the node id and the membership', isForgotten: true },
    { from: 1, count: 3, what: 'the beginning', rejection: 'LOG_MISSING' },
    { from: 1, count: Infinity, what: 'everything', rejection: 'LOG_MISSING' },
  ];
  test.for(losses)('$what', ({ from, count, rejection = '', isForgotten = false }) => {
    const world = new PlainWorld(SHARDS, 5, { nodes: 3 });
    const { cluster } = world;
    const [machine, other] = cluster.machines as [Machine, Machine];
    const groups = cluster.status(machine)?.replicas ?? [];
    expect(groups).toHaveLength(SHARDS + 1);
    const { nodeId } = machine;
    world.run(2_000);
    for (let i = 0; i < 10; i++)
      expect(ask(world, machine, 'SET', KEY, 'kept')).toMatchObject({ text: 'OK' });
    loseBatches(world, machine, from, count);
    cluster.start(machine);
    world.until('whole again', 90_000, () => whatIsMissing(cluster));
    expect(machine.endedBy).toBe(rejection);
    expect(ask(world, other, 'GET', KEY)).toMatchObject({ text: 'kept' });
    if (rejection !== '') return;
    expect(machine.nodeId === nodeId).toBe(!isForgotten);
    if (isForgotten) return;
    for (const { group, replica } of groups)
      expect(replicaOn(world, machine, group)?.replica).toBeGreaterThan(replica);
  });
});

test('a node is rejected if its state has replicas but lost the drain that identifies their owner', () => {
  const world = new PlainWorld(SHARDS, 5, { nodes: 3 });
  const { cluster } = world;
  const [machine, other] = cluster.machines as [Machine, Machine];
  // Wait for three drains: the opening drain, the drain with the node's first batches, and one more.
  while (machine.disk.storeLogLength(STATE) < 3)
    expect(ask(world, machine, 'SET', KEY, 'kept')).toMatchObject({ text: 'OK' });
  cluster.crash(machine, 'kill');
  machine.isDamaged = true;
  machine.disk.flipStoreBit(STATE, 1, 1);
  cluster.start(machine);
  world.until('whole again', 90_000, () => whatIsMissing(cluster));
  expect(machine.endedBy).toBe('CORRUPT_NODE_RECORD');
  expect(ask(world, other, 'GET', KEY)).toMatchObject({ text: 'kept' });
});

test('a node that joined later and lost its log never has replicas under their old ids again', () => {
  const world = new PlainWorld(SHARDS, 5, { nodes: 3 });
  const { cluster } = world;
  const joined = cluster.add();
  const held = (): readonly ReplicaStatus[] => cluster.status(joined)?.replicas ?? [];
  world.until('it has replicas', 120_000, () => (held().length > 1 ? null : `${held().length}`));
  world.until('whole', 60_000, () => whatIsMissing(cluster));
  const before = held();
  loseBatches(world, joined, 3);
  cluster.start(joined);
  const bornAgain = ({ group, replica, suspect }: ReplicaStatus): boolean =>
    suspect === null && before.some((old) => old.group === group && old.replica === replica);
  world.until('whole again', 90_000, () => {
    expect(held().filter(bornAgain)).toEqual([]);
    return held().length < before.length ? 'replicas are missing' : whatIsMissing(cluster);
  });
});

test('a node whose log lost batches does not create a cluster, because it may already belong to one', () => {
  const world = new PlainWorld(1, 5, { nodes: 1 });
  const { cluster } = world;
  const [machine] = cluster.machines as [Machine];
  loseBatches(world, machine, 3, 1);
  cluster.start(machine);
  const rejections: string[] = [];
  const request = { shards: 1, replicas: 1, waitMs: 0, allowFewer: true };
  world.run(1_000);
  cluster.call(machine, 'init', request, (failure) => void rejections.push(failure?.message ?? 'founded'));
  world.run(1_000);
  expect(rejections).toEqual([expect.stringContaining('start the node with an empty data directory')]);
});
