/** Fifty nodes under a skewed load that shifts: the real policy and planner spread it, and then leave the cluster alone. */
import { expect, test } from 'vitest';
import { Prng, SLOT_COUNT } from '../../../src/foundation/base/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { LoadModel, type ModelOptions } from './load-model.js';

const NODES = 50;
const LOAD_PER_NODE = 60_000;
const SHIFTS = 3;
const SEEDS = Array.from({ length: seedsToPlay(1, 12) }, (_, i) => i + 1);

/** A Zipf distribution over blocks of slots in a random order. `flatness` lowers its head. */
function skewedLoad(prng: Prng, blocks: number, flatness: number): (slot: number) => number {
  const weights = Array.from({ length: blocks }, (_, rank) => ({
    weight: 1 / (rank + flatness),
    at: prng.unit(),
  }))
    .sort((a, b) => a.at - b.at)
    .map(({ weight }) => weight);
  const total = weights.reduce((sum, weight) => sum + weight, 0);
  const perSlot = (NODES * LOAD_PER_NODE * blocks) / total / SLOT_COUNT;
  return (slot) => perSlot * (weights[Math.floor((slot * blocks) / SLOT_COUNT)] as number);
}

const CASES: readonly (Omit<ModelOptions, 'nodes'> & { name: string; blocks: number; flatness: number })[] = [
  { name: 'by moving leaders and replicas', shards: 256, blocks: 256, flatness: 24 },
  {
    name: 'in five zones, with automatic splits',
    shards: 64,
    blocks: 64,
    flatness: 4,
    labelsOf: (node) => [`zone=${node % 5}`],
    settings: { 'shards.autoSplit': 'on' },
  },
];

test.each(CASES.flatMap((each) => SEEDS.map((seed) => ({ ...each, seed }))))(
  '50 nodes settle within 20% of an even load after each shift, and remain stable: $name, seed $seed',
  ({ blocks, flatness, ...options }) => {
    const model = new LoadModel({ ...options, nodes: NODES });
    const prng = new Prng(options.seed).stream('load');
    for (let shift = 0; shift < SHIFTS; shift++) {
      model.setLoad(skewedLoad(prng, blocks, flatness));
      expect(model.deviation()).toBeGreaterThan(0.5);
      let decisions = 0;
      for (let made = model.run(20); made.length > 0; made = model.run(20))
        expect((decisions += made.length)).toBeLessThan(4 * NODES);
      expect(model.deviation()).toBeLessThan(0.2);
      // A node at the edge of the band may cross it because of a measurement error, but nothing moves back and forth.
      model.replaceCoordinator();
      const later = model.run(40).map((text) => /^moving the leader of shard \d+/.exec(text)?.[0] ?? text);
      expect(later.length).toBeLessThanOrEqual(NODES / 10);
      expect(new Set(later).size).toBe(later.length);
      expect(model.deviation()).toBeLessThan(0.2);
    }
    // Only a new shard can make the replica counts uneven.
    if (options.settings === undefined) expect(model.plannerChanges).toBe(0);
  },
);
