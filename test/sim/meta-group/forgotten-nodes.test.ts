/**
 * A container without a volume restarts repeatedly, each time as a new node at the same addresses. The nodes that it
 * ran as earlier hold no replicas, so the cluster forgets them.
 */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';

const RESTARTS = 12;

test('members that are gone and hold no replicas are forgotten, and rejoin as new nodes if they return', () => {
  const world = new PlainWorld(1, 91);
  const { cluster } = world;
  const first = cluster.add();
  let last = first;
  for (let i = 0; i < RESTARTS; i++) {
    world.until('a member', 20_000, () => ((cluster.status(last)?.nodeId ?? 0) > 0 ? null : 'not yet'));
    cluster.leaveOut(last);
    last = cluster.add(last);
  }
  const ids = (): number[] => world.look()?.nodes.map(({ id }) => id) ?? [];
  world.until('all known', 20_000, () => (ids().length === 4 + RESTARTS ? null : ids().join()));
  world.until('forgotten', 400_000, () => (ids().length === 4 ? null : ids().join()));
  expect(ids()).toEqual([1, 2, 3, 4 + RESTARTS]);
  expect(cluster.failure).toBeNull();

  // The first node did have a volume, and was only moved to another machine.
  const returned = cluster.moveDisk(first);
  cluster.start(returned);
  world.until('told', 30_000, () => (returned.life === null ? null : 'it runs'));
  expect(cluster.failure).toMatch(/the cluster has forgotten node 4, which held no data; restart it/);
  returned.nodeId = 0;
  cluster.start(returned);
  world.until('a member', 20_000, () => (ids().length === 5 ? null : ids().join()));
  expect(cluster.status(returned)?.nodeId).toBeGreaterThan(4 + RESTARTS);
});
