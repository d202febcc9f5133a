/** Each safety checker rule, on the shortest scenario that violates it. */
import { expect, test } from 'vitest';
import { NO_PLACEMENTS } from '../../../src/foundation/base/index.js';
import { SafetyCheckers } from '../../sim/checks/checkers.js';
import { SimLoop } from '../../sim/world/loop.js';

const entry = (index: number, term: number, text = `${index}`) => ({
  index,
  term,
  kind: 0,
  data: Buffer.from(text),
});

/** Replica N of group 1 lives on node N. */
function story() {
  const checkers = new SafetyCheckers(new SimLoop());
  return {
    checkers,
    lead: (n: number, term: number) => checkers.onRole(n, 1, n, 'leader', term),
    append: (n: number, ...entries: ReturnType<typeof entry>[]) => checkers.onAppend(n, 1, n, entries),
    commit: (n: number, index: number) => checkers.onCommit(n, 1, n, index, 1),
    apply: (n: number, e: ReturnType<typeof entry>, hash = 'h') => checkers.onApply(n, 1, n, e, () => hash),
    snapshot: (n: number, index: number, term: number, hash: string) =>
      checkers.onSnapshot(n, 1, n, index, term, hash),
  };
}

test('an uneventful scenario has no violation', () => {
  const s = story();
  s.lead(1, 1);
  s.lead(1, 1);
  for (const n of [1, 2]) {
    s.append(n, entry(1, 1), entry(2, 1));
    s.commit(n, 2);
    s.apply(n, entry(1, 1), 'a');
    s.apply(n, entry(2, 1), 'b');
  }
  s.snapshot(3, 2, 1, 'b');
  s.append(3, entry(3, 2));
  s.lead(2, 2);
  expect(() => s.checkers.check()).not.toThrow();
  expect(s.checkers.elections).toBe(2);
});

test('an uncommitted tail may be replaced by a later term', () => {
  const s = story();
  s.append(1, entry(1, 1), entry(2, 1, 'old'));
  s.commit(1, 1);
  s.append(1, entry(2, 2, 'new'));
  s.commit(1, 2);
  expect(s.checkers.violation).toBe(null);
});

test('S1 two leaders in one term', () => {
  const s = story();
  s.lead(1, 3);
  s.lead(2, 3);
  expect(() => s.checkers.check()).toThrow(/S1/);
});

test('S2 the same index and term with different bytes', () => {
  const s = story();
  s.append(1, entry(1, 1, 'a'));
  s.append(2, entry(1, 1, 'b'));
  expect(s.checkers.violation).toMatch(/S2/);
});

test('S2 the same index and term with a different preceding entry', () => {
  const s = story();
  s.append(1, entry(1, 1), entry(2, 3));
  s.append(2, entry(1, 2), entry(2, 3));
  expect(s.checkers.violation).toMatch(/S2/);
});

test('S3 a committed entry is overwritten', () => {
  const s = story();
  s.append(1, entry(1, 1, 'a'));
  s.commit(1, 1);
  s.append(1, entry(1, 2, 'b'));
  expect(s.checkers.violation).toMatch(/S3/);
});

test('S3 another replica commits another entry', () => {
  const s = story();
  s.append(1, entry(1, 1, 'a'));
  s.commit(1, 1);
  s.append(2, entry(1, 2, 'b'));
  s.commit(2, 1);
  expect(s.checkers.violation).toMatch(/S3/);
});

test('S4 a leader that lacks a committed entry', () => {
  const s = story();
  s.append(1, entry(1, 1, 'a'));
  s.commit(1, 1);
  s.append(2, entry(1, 2, 'b'));
  s.lead(2, 3);
  expect(s.checkers.violation).toMatch(/S4/);
});

test('S5 one index, two states', () => {
  const s = story();
  s.apply(1, entry(1, 1), 'x');
  s.apply(2, entry(1, 1), 'y');
  expect(s.checkers.violation).toMatch(/S5/);
});

test('S5 a snapshot with another state', () => {
  const s = story();
  s.apply(1, entry(1, 1), 'x');
  s.snapshot(2, 1, 1, 'y');
  expect(s.checkers.violation).toMatch(/S5/);
});

test('S5 an entry is skipped or applied twice', () => {
  for (const next of [1, 3]) {
    const s = story();
    s.apply(1, entry(1, 1), 'x');
    s.apply(1, entry(next, 1), next === 1 ? 'x' : 'y');
    expect(s.checkers.violation).toMatch(/S5/);
  }
});

test('S6 an acknowledged value that no committed entry holds', () => {
  const s = story();
  s.apply(1, entry(1, 1, 'frame<4.1>frame'));
  s.checkers.onAcknowledgedValue('<4.1>...');
  expect(s.checkers.violation).toBe(null);
  s.checkers.onAcknowledgedValue('<4.2>');
  expect(s.checkers.violation).toMatch(/S6/);
});

/** Slots up to `split` belong to shard 1, and the rest to shard 2. Each shard has one replica, on the given node. */
const map = (version: number, split: number, nodes: readonly [number, number] = [1, 2]) => ({
  version,
  placements: NO_PLACEMENTS,
  shards: [
    { id: 2, firstSlot: split + 1, lastSlot: 16_383, replicas: [{ id: 1, node: nodes[1] }] },
    { id: 1, firstSlot: 0, lastSlot: split, replicas: [{ id: 1, node: nodes[0] }] },
  ],
});

test('S7 maps may differ between versions, not within one', () => {
  const s = story();
  s.checkers.onMap(1, map(3, 99));
  s.checkers.onMap(2, map(3, 99));
  s.checkers.onMap(2, map(4, 50, [2, 1]));
  s.checkers.onMap(1, map(3, 99));
  expect(s.checkers.violation).toBe(null);
  for (const other of [map(3, 98), map(3, 99, [3, 2])]) {
    const t = story();
    t.checkers.onMap(1, map(3, 99));
    t.checkers.onMap(2, other);
    expect(t.checkers.violation).toMatch(/S7: map 3 of node 1 is .*, and of node 2 /);
  }
});

test('S7 a slot with two owners, or none', () => {
  const { version, shards } = map(1, 99);
  const [second, first] = shards;
  if (first === undefined || second === undefined) throw new Error('two shards');
  const wrong = [
    [[first, { ...second, firstSlot: 99 }], 'slot 99 belongs to shard 2 and to another one'],
    [[first, { ...second, firstSlot: 101 }], 'slot 100 belongs to nobody'],
    [[first, { ...second, lastSlot: 16_382 }], 'slot 16383 belongs to nobody'],
    [[second], 'slot 0 belongs to nobody'],
  ] as const;
  for (const [shards, what] of wrong) {
    const s = story();
    s.checkers.onMap(1, { version, placements: NO_PLACEMENTS, shards });
    expect(s.checkers.violation).toContain(`S7: map 1 of node 1: ${what}`);
  }
});

test('after a restart the uncommitted tail is not held against a replica', () => {
  const s = story();
  s.append(1, entry(1, 1), entry(2, 1), entry(3, 2));
  s.commit(1, 1);
  s.checkers.onRestart(1);
  // Entry 3 of term 2 was lost but entry 2 wasn't, so it is legal for entry 4 to follow a different entry.
  s.append(1, entry(3, 1), entry(4, 1));
  s.apply(1, entry(1, 1));
  expect(s.checkers.violation).toBe(null);
});
