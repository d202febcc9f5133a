/**
 * A node that was removed while it was down returns ten years later, when new nodes use its addresses and those of its
 * former peers. It is rejected with a specific error at every start, and does no harm.
 */
import { expect, test } from 'vitest';
import { META_GROUP } from '../../../src/foundation/base/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

const TEN_YEARS_MS = 10 * 365 * 24 * 3_600_000;

class LongLivedWorld extends PlainWorld {
  remove(node: number): void {
    expect(this.manage({ action: 'remove', node })).toMatchObject({ plan: { kind: 'remove' } });
    this.settle(({ nodes }) => nodes.find(({ id }) => id === node)?.state === 'removed');
  }

  /** Starts the node, and returns the name of the error that rejects it. */
  rejectionOf(machine: Machine): string {
    machine.endedBy = '';
    this.cluster.start(machine);
    this.until('the end', 10_000, () => (machine.life === null ? null : `${machine.name} runs`));
    return machine.endedBy;
  }
}

test('a node that was removed while it was down is rejected ten years later', () => {
  const world = new LongLivedWorld(2, 31, { nodes: 4 });
  const absent = world.machineOf(4);
  const known = world.machineOf(1);
  world.cluster.crash(absent, 'power');
  world.remove(4);
  world.cluster.add(absent);
  world.settle(({ nodes }) => nodes.some(({ id, replicas }) => id === 5 && replicas > 0));
  world.remove(1);
  world.until('its end', 30_000, () => (known.life === null ? null : 'node 1 runs'));
  world.cluster.add(known);
  world.settle(({ nodes }) => nodes.some(({ id, replicas }) => id === 6 && replicas > 0));
  for (const { clock } of world.cluster.machines) clock.wallOffsetMs += TEN_YEARS_MS;
  world.run(2_000);

  world.write(() => 30);
  const before = world.look();
  const returned = world.cluster.moveDisk(absent);
  for (let start = 1; start <= 2; start++) expect(world.rejectionOf(returned)).toBe('NODE_REMOVED');
  world.run(5_000);
  expect(world.look()).toEqual(before);
  world.checkWriters();
});

test.for(['is down', 'was removed too'])(
  'a removed node is rejected even if the leader in its stored hints %s',
  (fate) => {
    const world = new LongLivedWorld(2, 32, { nodes: 5 });
    const absent = world.machineOf(5);
    const formerLeader = world.leaderOf(META_GROUP);
    // A node stores its leader hints 5 s after it starts, and then at most once a minute.
    world.run(6_000);
    if (fate === 'was removed too') world.remove(formerLeader.nodeId);
    world.cluster.crash(absent, 'kill');
    world.run(1_000);
    world.remove(5);
    if (fate === 'is down') world.cluster.crash(formerLeader, 'kill');
    // The other nodes stop sending gossip to a removed node after 10 s.
    world.run(15_000);
    expect(world.rejectionOf(absent)).toBe('NODE_REMOVED');
  },
);

test('a node that was removed during a partition learns of it through --join, even if all its peers were replaced', () => {
  const world = new LongLivedWorld(1, 33, { nodes: 4 });
  const absent = world.machineOf(4);
  const peers = [1, 2, 3].map((node) => world.machineOf(node));
  world.network.isolate(4);
  world.run(5_000);
  world.remove(4);
  world.cluster.add();
  for (const peer of peers) {
    world.settle(({ nodes }) => nodes.filter(({ state }) => state === 'up').length === 4);
    world.remove(peer.nodeId);
    world.until('its end', 30_000, () => (peer.life === null ? null : `${peer.name} runs`));
    world.cluster.add(peer);
  }
  world.network.heal();
  world.until('its end', 30_000, () => (absent.life === null ? null : 'node 4 runs'));
  expect(absent.log.tail().join()).toContain('node 4 was removed from the cluster');
});
