/** What the balancing policy changes and what it leaves alone, in small modeled clusters. */
import { expect, test } from 'vitest';
import { must, SLOT_COUNT } from '../../../src/foundation/base/index.js';
import { planSlotMigrations } from '../../../src/cluster/coordinator/planning/slot-migration-requests.js';
import { planToMigrate } from '../../../src/cluster/coordinator/index.js';
import { areLeadersByLoad } from '../../../src/cluster/coordinator/planning/planner.js';
import {
  encodeBeginSlotMigration,
  encodeBeginPlan,
  encodePlanAction,
  encodeSetting,
  holdName,
} from '../../../src/cluster/meta/index.js';
import { LoadModel, type ModelOptions } from './load-model.js';
import { linkOf } from '../../support/links.js';

const MIB = 1024 ** 2;
const AUTO = { 'shards.autoSplit': 'on' };

/** Node 1 leads all shards that have any load. */
function hotNode(load: number, options: Partial<ModelOptions> = {}): LoadModel {
  const model = new LoadModel({ nodes: 3, shards: 9, ...options });
  model.setShardLoads((shard) => (model.leaderOf(shard) === 1 ? load : 0));
  return model;
}

test('a node that leads all hot shards transfers some leaderships, one at a time, and the planner does not undo that', () => {
  const model = hotNode(10_000);
  expect(model.run(1.5)).toEqual([]);
  const decisions = model.run(60);
  expect(decisions).toHaveLength(2);
  expect(decisions[0]).toMatch(
    /^moving the leader of shard \d \(\d+ ops\/s\) from node 1 to node \d: node 1 serves \d+ ops\/s \(300% of its share\), node \d serves 0 /,
  );
  expect(model.deviation()).toBeLessThan(0.01);
  expect(model.plannerChanges).toBe(0);
});

test('leaders are spread by count again after an hour of light load, but not while balancing is off', () => {
  for (const isTurnedOff of [false, true]) {
    const model = hotNode(10_000);
    model.run(10);
    model.setLoad(() => 0);
    expect(model.run(55)).toEqual([]);
    if (isTurnedOff) {
      model.apply(encodeSetting('balance.load', 'off'));
      expect(model.run(120)).toEqual([]);
      expect(model.plannerChanges).toBe(0);
      model.apply(encodeSetting('balance.load', 'on'));
    }
    expect(model.run(isTurnedOff ? 70 : 10)).toEqual([
      expect.stringMatching(/^giving each node an equal number of leaders/),
    ]);
    expect(areLeadersByLoad(model.state)).toBe(false);
    model.setShardLoads(() => 1);
    expect(model.deviation()).toBeLessThan(0.01);
  }
});

test('load is balanced within the leader zones, and the idle nodes outside them attract nothing', () => {
  const labelsOf = (node: number): string[] => [`zone=${node}`];
  const model = new LoadModel({ nodes: 3, shards: 8, labelsOf, settings: { 'leader.zones': '1,2' } });
  model.run(1);
  const { plannerChanges } = model;
  const hot = model.shards.filter((shard) => model.leaderOf(shard) === 1).map(({ id }) => id);
  model.setShardLoads(({ id }) => (hot.includes(id) ? 10_000 : 0));
  expect(model.run(60)).toHaveLength(2);
  const leaders = model.shards.filter(({ id }) => hot.includes(id)).map((shard) => model.leaderOf(shard));
  expect(leaders.sort((a, b) => a - b)).toEqual([1, 1, 2, 2]);
  expect(model.plannerChanges).toBe(plannerChanges);
});

test('a light load, short bursts and a load that no move can even out cause no change', () => {
  expect(hotNode(1500).run(60)).toEqual([]);
  expect(hotNode(10_000, { settings: { 'balance.load': 'off' } }).run(60)).toEqual([]);

  const bursty = hotNode(0);
  for (let burst = 0; burst < 20; burst++) {
    bursty.setShardLoads((shard) => (bursty.leaderOf(shard) === 1 ? 50_000 : 0));
    bursty.run(0.5);
    bursty.setLoad(() => 0);
    bursty.run(1.5);
  }
  expect(bursty.decisions).toEqual([]);

  const fourOnThree = new LoadModel({ nodes: 3, shards: 4 });
  fourOnThree.setLoad(() => 10);
  expect(fourOnThree.run(600).length).toBe(0);
});

test('nothing moves while a node is down, and nothing moves to a preferred leader that does not lead', () => {
  const model = hotNode(10_000, { shards: 12 });
  model.down.add(3);
  expect(model.run(30)).toEqual([]);
  model.down.clear();
  model.displaced.set(
    must(
      model.shards.find((shard) => model.leaderOf(shard) === 3),
      'a shard',
    ).id,
    2,
  );
  expect(model.run(2.5)).toEqual([]);
  model.run(30);
  expect(model.nodeLoads().map(Math.round)).toEqual([20_000, 20_000, 0]);
});

test('a node with twice the weight gets twice the load', () => {
  const model = new LoadModel({ nodes: 3, shards: 24, weightOf: (node) => (node === 2 ? 2 : 1) });
  model.setShardLoads(() => 2000);
  model.run(60);
  expect(must(model.nodeLoads()[1], 'a node') / 24_000).toBeCloseTo(1, 0.7);
});

test('replicas are exchanged where no leadership can move, unless rebalancing is manual', () => {
  const options = { nodes: 4, shards: 16, replicas: 1 };
  const model = hotNode(10_000, options);
  expect(model.run(3.5)).toEqual([]);
  expect(model.run(60)).toEqual(new Array(3).fill(expect.stringMatching(/^moving a replica .* in exchange/)));
  expect(model.deviation()).toBeLessThan(0.01);
  expect(model.plannerChanges).toBe(0);
  expect(hotNode(10_000, { ...options, settings: { rebalance: 'manual' } }).run(60)).toEqual([]);
});

test('a replica that an operator has migrated is not moved again for an hour', () => {
  const model = new LoadModel({ nodes: 4, shards: 5, replicas: 1 });
  const holding = (node: number) => model.shards.filter((shard) => model.leaderOf(shard) === node);
  const from = must(
    [1, 2, 3, 4].find((node) => holding(node).length === 2),
    'a node',
  );
  const to = (from % 4) + 1;
  const [moved, staying] = [must(holding(from)[0], 'a shard').id, must(holding(to)[0], 'a shard').id];
  const facts = { isAlive: () => true, isGivenUp: () => false, isAvoided: () => false };
  const decision = planToMigrate(model.state, facts, moved, from, to);
  model.apply(encodeBeginPlan(must('plan' in decision ? decision.plan : null, 'a plan')));
  model.setShardLoads(({ id }) => (id === moved ? 30_000 : id === staying ? 10_000 : 0));
  model.run(55);
  expect(holding(to).map(({ id }) => id)).toEqual([moved]);
});

test('a large shard splits at the median of its data, but only if automatic splits are on', () => {
  for (const settings of [{}, AUTO]) {
    const model = new LoadModel({ nodes: 3, shards: 1, settings });
    model.setBytes((slot) => (slot < 2000 ? 0.75 * MIB : 0));
    const split =
      /^splitting shard 1 at slot (99\d|10\d\d): it holds 1500 MiB, and shards.splitBytes is 1024 MiB$/;
    expect(model.run(180)).toEqual(settings === AUTO ? [expect.stringMatching(split)] : []);
  }
});

test.each([
  [20, 0, [expect.stringMatching(/it holds [5-9]\d\d MiB, and grows by \d+ MiB per second$/)]],
  [20, 8192, [expect.stringMatching(/grows by/)]],
  [20, 2048, []],
  [5, 0, []],
])(
  'a shard that grows by %i MiB per second, with a memory.max of %i MiB, is split early only if it would soon be full',
  (rate, memoryMebibytes, decisions) => {
    const model = new LoadModel({ nodes: 3, shards: 1, settings: AUTO });
    model.memoryBytesMax = memoryMebibytes * MIB;
    for (let mebibytes = 0; mebibytes < 1000; mebibytes += 10 * rate) {
      model.setBytes(() => (mebibytes * MIB) / SLOT_COUNT);
      model.run(1 / 6);
    }
    expect(model.decisions).toEqual(decisions);
  },
);

test('a hot slot is isolated by two splits, and then left alone', () => {
  const model = new LoadModel({ nodes: 3, shards: 1, settings: AUTO });
  model.setLoad((slot) => (slot === 9000 ? 100_000 : 60_000 / SLOT_COUNT));
  expect(model.run(5)).toEqual([]);
  model.run(55);
  expect(model.shards).toHaveLength(3);
  expect(model.shards).toContainEqual(expect.objectContaining({ firstSlot: 9000, lastSlot: 9000 }));
  expect(Math.max(...model.nodeLoads())).toBeCloseTo(100_000);
  expect(model.decisions.at(-1)).toMatch(/^not splitting shard \d: .* nearly all of that is in one slot$/);
});

test('measurement errors do not split the shard of a node that is just below the limit', () => {
  const model = new LoadModel({ nodes: 3, shards: 3, settings: AUTO });
  // The idle node keeps the cluster uneven.
  model.setShardLoads(({ id }) => 500 * must([113, 107, 80][id - 1], 'a load'));
  expect(model.run(300)).toEqual([]);
});

test('a hot, large shard with keys that cannot be placed is split only when it is too large', () => {
  const model = new LoadModel({ nodes: 6, shards: 1, settings: AUTO });
  model.setLoad(() => 10);
  model.setBytes(() => 0.1 * MIB);
  model.links = [linkOf('bull:*')];
  expect(model.run(110)).toEqual(
    new Array(2).fill(expect.stringMatching(/^not splitting shard 1: .*without declaring/)),
  );
  expect(model.decisions.join()).not.toContain('bull');
  model.setBytes(() => 0.15 * MIB);
  expect(model.run(2)[0]).toMatch(/^splitting shard 1/);
});

test.each([
  ['data', 1024 * MIB - 1, 0],
  ['load', 0, 50_000],
])(
  'one shard spreads over nine nodes if it has enough %s, and merges back an hour after the cause is gone',
  (_, bytes, load) => {
    const model = new LoadModel({ nodes: 9, shards: 1, settings: AUTO });
    expect(model.run(90)).toEqual([]);
    model.setBytes(() => bytes / SLOT_COUNT);
    model.setLoad(() => load / SLOT_COUNT);
    model.run(60);
    expect(new Set(model.shards.flatMap(({ replicas }) => replicas.map(({ node }) => node))).size).toBe(9);
    expect(model.run(180)).toEqual([]);
    model.setBytes(() => 1);
    model.setLoad(() => 0);
    expect(model.run(55)).toEqual([]);
    model.run(240);
    expect(model.shards).toMatchObject([{ firstSlot: 0, lastSlot: SLOT_COUNT - 1 }]);
  },
);

test('small shards do not merge if that would leave nodes empty and the data is worth spreading', () => {
  const model = new LoadModel({ nodes: 6, shards: 1, settings: AUTO });
  model.setBytes(() => (3000 * MIB) / SLOT_COUNT);
  model.run(30);
  expect(model.shards).toHaveLength(4);
  model.setBytes(() => (100 * MIB) / SLOT_COUNT);
  expect(model.run(300).filter((text) => !text.startsWith('merging'))).toEqual([]);
  expect(model.shards).toHaveLength(2);
});

test('merges only undo automatic splits: the shards that the operator created stay as they were', () => {
  const model = new LoadModel({ nodes: 3, shards: 4, settings: AUTO });
  const request = { action: 'split', group: 1, at: 1000, parts: 2, nodes: [], force: false } as const;
  const facts = { isAlive: () => true, isGivenUp: () => false, isAvoided: () => false };
  const planned = planSlotMigrations(model.state, facts, request, () => 0);
  model.apply(
    encodeBeginSlotMigration(must('slotMigrations' in planned ? planned.slotMigrations[0] : null, 'a split')),
  );
  expect(model.run(120)).toEqual([]);
  const layout = (): number[][] =>
    model.shards.map(({ id, firstSlot, lastSlot }) => [id, firstSlot, lastSlot]);
  const chosen = layout();
  expect(chosen).toHaveLength(5);
  model.setBytes(() => 0.6 * MIB);
  model.run(60);
  expect(model.shards.length).toBeGreaterThan(10);
  // The upper halves are larger, so it would be cheaper to keep them.
  model.setBytes((slot) => slot / 100);
  model.run(300);
  expect(layout()).toEqual(chosen);
});

test('after an operator aborts an automatic split, the next one waits ten minutes', () => {
  const model = new LoadModel({ nodes: 3, shards: 1, settings: AUTO });
  model.setBytes(() => 0.1 * MIB);
  expect(model.run(1.5)).toHaveLength(1);
  model.apply(encodePlanAction(1, 'abort'));
  expect(model.run(10)).toEqual([]);
  expect(model.run(2)).toHaveLength(1);
});

test('a split waits for a running restore, but not for one that was killed', () => {
  const model = new LoadModel({ nodes: 3, shards: 1, settings: AUTO });
  model.setBytes(() => 0.1 * MIB);
  for (let renewal = 0; renewal < 10; renewal++) {
    model.apply(encodeSetting(holdName('restore', 'b'), String(model.nowMs + 60_000)));
    expect(model.run(0.5)).toEqual([]);
  }
  expect(model.run(1)).toEqual([expect.stringMatching(/^splitting shard 1/)]);
});

test('a split whose copy would not fit in memory waits until it does', () => {
  const model = new LoadModel({ nodes: 3, shards: 1, settings: AUTO });
  model.setBytes(() => 0.1 * MIB);
  model.memoryProblem = 'node 2 lacks the memory';
  expect(model.run(30)).toEqual([
    expect.stringMatching(/^not splitting shard 1: .*but node 2 lacks the memory$/),
  ]);
  model.memoryProblem = null;
  expect(model.run(1)).toEqual([expect.stringMatching(/^splitting shard 1/)]);
});
