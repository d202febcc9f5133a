/**
 * A leader joined its group from a snapshot that predates its membership, and a follower needs that same snapshot. The
 * follower must accept it, although the snapshot's configuration doesn't include the sender.
 */
import { expect, test } from 'vitest';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { fill, GROUP, holdersOf, KEY, SHARDS } from '../worlds/witnessed-moves.js';

test('a follower that was down catches up from the snapshot of a new replica that has since become leader', () => {
  const world = new PlainWorld(SHARDS, 71, { nodes: 4 });
  const { cluster } = world;
  const leader = world.leaderOf(GROUP);
  const holders = holdersOf(world.look() as ClusterResponse);
  const [away, leaving] = holders
    .filter((node) => node !== leader.nodeId)
    .map((node) => cluster.ofNode(node));
  const newcomer = cluster.machines.find(({ nodeId }) => !holders.includes(nodeId));
  if (!away || !leaving || newcomer === undefined) throw new Error('no such nodes');

  cluster.crash(away, 'kill');
  const keys = fill(world); // enough for a checkpoint, which truncates the log
  const adminRequest = {
    action: 'migrate',
    group: GROUP,
    from: leaving.nodeId,
    to: newcomer.nodeId,
  } as const;
  expect(world.manage(adminRequest)).toMatchObject({ plan: { state: 'running' } });
  world.until('moved', 30_000, () => (world.look()?.plans.at(-1)?.state === 'done' ? null : 'not yet'));
  cluster.crash(leader, 'kill');
  cluster.start(away);

  world.until('led by the newcomer', 10_000, () =>
    cluster.leaders(GROUP).includes(newcomer) ? null : 'not yet',
  );
  const writer = new IncrementingWriter(world, newcomer.settings.resp[0]?.address ?? '', KEY);
  world.until('written', 10_000, () =>
    writer.replies.length > 0 ? null : writer.errors.join() || 'no answer',
  );
  writer.stop();
  cluster.start(leader);
  world.until('back', 20_000, () => (cluster.ready ? null : 'not ready'));
  keys.check();
  expect(cluster.failure).toBeNull();
});
