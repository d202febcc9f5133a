/** Requests to split, merge and move slots: their checks, the split points, and the nodes of a new shard. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';

import {
  nodesForNewShard,
  planSlotMigrations,
  splitPoints,
  type SlotMigrationRequest,
} from '../../../../../src/cluster/coordinator/index.js';
import type { MetaState } from '../../../../../src/cluster/meta/index.js';
import { makeState } from '../../../../support/loop/meta.js';

const factsWith = (...down: number[]) => ({
  isAlive: (node: number) => !down.includes(node),
  isGivenUp: () => false,
  isAvoided: () => false,
});

function withLabels(state: MetaState, ...labels: string[]): MetaState {
  const profiles = state.profiles.map((profile, i) => ({ ...profile, labels: [labels[i] ?? ''] }));
  return { ...state, profiles };
}

/** Returns the slot migrations, or the rejection as text. */
function decide(state: MetaState, request: object, ...down: number[]) {
  const whole = {
    action: 'split',
    group: 1,
    at: 0,
    parts: 0,
    nodes: [],
    force: false,
    ...request,
  } as SlotMigrationRequest;
  const decision = planSlotMigrations(state, factsWith(...down), whole, () => 1);
  return 'rejection' in decision
    ? `${decision.rejection.code} ${decision.rejection.message}`
    : decision.slotMigrations;
}

describe('split points', () => {
  const range = { firstSlot: 100, lastSlot: 199 };

  it('divide the slots evenly if they have no weight', () => {
    expect(splitPoints(range, () => 0, 4)).toEqual([125, 150, 175]);
  });

  it('halve the weight', () => {
    expect(splitPoints(range, (slot) => (slot >= 180 ? 1 : 0), 2)).toEqual([190]);
  });

  it('isolate a heavy slot, and divide the rest', () => {
    expect(splitPoints(range, (slot) => (slot === 100 ? 1000 : 1), 4)).toEqual([101, 134, 167]);
  });

  it('give every part a slot, whatever the weights', async () => {
    const weights = fc.array(fc.oneof(fc.constant(0), fc.nat(2 ** 30)), { minLength: 2, maxLength: 12 });
    await fc.assert(
      fc.property(weights, fc.nat(), (list, extra) => {
        const parts = 2 + (extra % (list.length - 1));
        const points = splitPoints(
          { firstSlot: 0, lastSlot: list.length - 1 },
          (slot) => list[slot] ?? 0,
          parts,
        );
        expect(points).toHaveLength(parts - 1);
        expect(points.every((slot, i) => slot > (points[i - 1] ?? 0) && slot < list.length)).toBe(true);
      }),
    );
  });
});

describe('the nodes of a new shard', () => {
  it('are those with the fewest replicas', () => {
    const state = makeState(6, 1);
    const used = state.shards[0]?.replicas.map(({ node }) => node) ?? [];
    expect([...nodesForNewShard(state, factsWith()), ...used].sort()).toEqual([1, 2, 3, 4, 5, 6]);
  });

  it('are in different zones, and alive', () => {
    const state = withLabels(makeState(6, 1), 'zone=a', 'zone=a', 'zone=b', 'zone=b', 'zone=c', 'zone=c');
    expect(nodesForNewShard(state, factsWith(2, 4, 6)).sort()).toEqual([1, 3, 5]);
  });

  it('begin with one that leads the fewest shards', () => {
    const state = makeState(3, 2);
    const leaders = state.shards.map(({ replicas }) => replicas[0]?.node);
    expect(leaders).not.toContain(nodesForNewShard(state, factsWith())[0]);
  });
});

describe('a split', () => {
  it('into four takes the highest part first, and spreads the replicas', () => {
    const state = makeState(4, 1);
    const slotMigrations = decide(state, { group: 1, parts: 4 });
    if (typeof slotMigrations === 'string') throw new Error(slotMigrations);
    expect(slotMigrations.map(({ slots }) => [slots.firstSlot, slots.lastSlot])).toEqual([
      [12_288, 16_383],
      [8192, 12_287],
      [4096, 8191],
    ]);
    const homes = [
      ...(state.shards[0]?.replicas.map(({ node }) => node) ?? []),
      ...slotMigrations.flatMap(({ nodes }) => nodes),
    ];
    expect(homes.sort().join('')).toBe('111222333444');
  });

  it('works on a cluster with fewer nodes than replicas', () => {
    expect(decide(makeState(1, 1), { group: 1, at: 5 })).toMatchObject([
      { nodes: [1], slots: { firstSlot: 5 } },
    ]);
  });

  it.each([
    [{ group: 9 }, /^INVALID_ARGUMENT there is no shard 9/],
    [{ group: 0 }, /^INVALID_ARGUMENT there is no shard 0/],
    [{ group: 2, at: 4096 }, /first slot must be from 4097 to 8191/],
    [{ group: 2, at: 8192 }, /first slot must be from 4097 to 8191/],
    [{ group: 1, parts: 1 }, /2 to 64 parts/],
    [{ group: 1, parts: 65 }, /2 to 64 parts/],
    [{ group: 1, parts: 3, at: 5 }, /must have two parts/],
    [{ group: 1, nodes: [1, 2] }, /specify 3 different nodes/],
    [{ group: 1, nodes: [1, 2, 2] }, /specify 3 different nodes/],
    [{ group: 1, nodes: [1, 2, 9] }, /there is no node 9/],
    [{ group: 1, nodes: [1, 2, 4] }, /^REJECTED node 4 is down/],
  ])('rejects %j', (request, message) => {
    expect(decide(makeState(4), request, 4)).toMatch(message);
  });

  it('refuses to start with too few replicas, or with two in one zone', () => {
    expect(decide(makeState(3), { group: 1 }, 3)).toMatch(/^REJECTED .* needs 3 replicas, but only 2/);
    const zoned = withLabels(makeState(4), 'zone=a', 'zone=a', 'zone=b', 'zone=c');
    expect(decide(zoned, { group: 1, nodes: [1, 2, 3] })).toMatch(/failure domain.*use node 4/);
  });
});

describe('merges and slot moves', () => {
  const state = makeState(3);
  const move = (firstSlot: number, lastSlot: number, to: number) =>
    decide(state, { action: 'moveSlots', firstSlot, lastSlot, to });

  it('work in both directions', () => {
    expect(decide(state, { action: 'merge', group: 3, source: 2 })).toMatchObject([
      { kind: 'merge', source: 2, target: 3, slots: { firstSlot: 4096, lastSlot: 8191 } },
    ]);
    expect(move(4096, 4096, 1)).toMatchObject([{ kind: 'move-slots', source: 2, target: 1 }]);
    expect(move(8000, 8191, 3)).toMatchObject([{ kind: 'move-slots', source: 2, target: 3 }]);
    expect(move(4096, 8191, 1)).toMatchObject([{ kind: 'merge', source: 2, target: 1 }]);
  });

  it("explain that a shard's slots stay one range", () => {
    expect(decide(state, { action: 'merge', group: 2, source: 4 })).toMatch(
      /one contiguous range.*shard 1 or 3$/,
    );
    expect(move(100, 200, 2)).toMatch(/one contiguous range.*ends at slot 4095 or starts at slot 8192$/);
    expect(move(4000, 8191, 3)).toMatch(/several shards/);
    expect(move(5, 6, 1)).toMatch(/already/);
    expect(move(16_384, 16_384, 4)).toMatch(/within 0-16383/);
    expect(decide(state, { action: 'merge', group: 2, source: 2 })).toMatch(/two different shards/);
  });
});
