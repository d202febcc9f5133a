/** Nodes that go down and come back cause few or no moves. */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';

const SHARDS = 4;

const REPAIR_AFTER_MS = 5_000;

/** Four balanced nodes, one of which flaps. `held` is its initial replica count, which is how many could move. */
function flap(downMs: readonly number[], upMs: number): { world: PlainWorld; held: number; moves: number } {
  const world = new PlainWorld(SHARDS, 35, { nodes: 4 });
  world.set('repair.afterMs', String(REPAIR_AFTER_MS));
  world.run(15_000);
  const [, , machine] = world.cluster.machines;
  if (machine === undefined) throw new Error('no machine');
  const held = world.cluster.status(machine)?.replicas.length ?? 0;
  expect(world.checkers.truth.state?.plans).toEqual([]);
  for (const ms of downMs) {
    world.cluster.crash(machine, 'kill');
    world.run(ms);
    world.cluster.start(machine);
    world.run(upMs);
  }
  world.settle(() => true);
  expect(world.cluster.failure).toBeNull();
  const plans = world.checkers.truth.state?.plans ?? [];
  return { world, held, moves: plans.reduce((sum, plan) => sum + plan.moves.length, 0) };
}

function repeated(times: number, ...items: number[]): number[] {
  return Array.from({ length: times }, () => items).flat();
}

test('repeated outages shorter than `repair.afterMs` cause no moves', () => {
  const { world, moves } = flap(repeated(5, 500, 2_500, REPAIR_AFTER_MS - 100), 2_000);
  expect(moves).toBe(0);
  world.run(15_000);
  expect(world.checkers.truth.state?.plans).toEqual([]);
});

test('a node that flaps around `repair.afterMs` loses each replica once, and gets none until it has been stable for a while', () => {
  // The failure is detected after a few seconds, and the repair delay starts then.
  const { held, moves } = flap(repeated(3, 6_000, 9_000, 12_000, 15_000), 4_000);
  expect(moves).toBeGreaterThan(0);
  expect(moves).toBeLessThanOrEqual(held);
});

test('a node that stays up long enough to get replicas each time gets none after the second repair within an hour', () => {
  const { world, held, moves } = flap(repeated(5, 16_000), 20_000);
  const kinds = world.checkers.truth.state?.plans.map(({ kind }) => kind);
  expect(kinds).toEqual(['repair', 'rebalance', 'repair']);
  expect(moves).toBeLessThanOrEqual(3 * held);
});
