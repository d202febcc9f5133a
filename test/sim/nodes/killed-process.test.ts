/**
 * When a leader's process is killed, its OS refuses connections, so the other nodes don't have to wait for a timeout
 * (docs/design/raft.md#elections).
 */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

const SHARDS = 8;
const KILLS = 9;
/** The minimum election timeout. Missed heartbeats alone can't start an election any sooner. */
const ELECTION_MS = 300;

test('the groups of a killed process get new leaders before a heartbeat timeout could expire', () => {
  const world = new PlainWorld(SHARDS, 61);
  const { cluster } = world;
  const groups = Array.from({ length: SHARDS + 1 }, (_, group) => group);
  const ledWithout = (machine: Machine): boolean =>
    groups.every((group) => cluster.leaders(group).some((leader) => leader !== machine));
  const tookMs: number[] = [];
  for (let i = 0; i < KILLS; i++) {
    world.run(6_000); // leaders are balanced, and some groups are quiesced
    const [machine] = cluster.leaders(i % groups.length);
    if (machine === undefined) throw new Error('nobody leads');
    cluster.crash(machine, 'kill');
    tookMs.push(world.until('led again', 5_000, () => (ledWithout(machine) ? null : 'some are not')));
    cluster.start(machine);
    world.until('back', 20_000, () => (cluster.ready ? null : 'not ready'));
  }
  expect(Math.max(...tookMs)).toBeLessThan(ELECTION_MS);
  expect(cluster.failure).toBeNull();
});
