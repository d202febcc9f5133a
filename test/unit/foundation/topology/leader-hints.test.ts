import { expect, test } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../src/foundation/base/index.js';
import { LeaderHints } from '../../../../src/foundation/topology/index.js';

/** Sends all hints after `cursor`. Returns the new cursor and the number of hints that the receiver accepted. */
function gossip(from: LeaderHints, to: LeaderHints, cursor = 0, countMax = 1000): [number, number] {
  const w = new ByteWriter();
  const next = from.encodeSince(cursor, countMax, w);
  return [next, to.merge(new ByteReader(w.view()))];
}

test('a lower hint never replaces a higher one', () => {
  const hints = new LeaderHints();
  expect(hints.update(1, 5, 2, 7)).toBe(true);
  expect(hints.update(1, 4, 9, 8)).toBe(false);
  expect(hints.update(1, 5, 1, 8)).toBe(false);
  expect(hints.update(1, 5, 2, 8)).toBe(false);
  expect(hints.nodeOf(1)).toBe(7);
  expect(hints.update(1, 5, 3, 8)).toBe(true);
  expect(hints.update(1, 6, 1, 9)).toBe(true);
  expect(hints.get(1)).toMatchObject({ term: 6, configurationVersion: 1, node: 9 });
});

test('a new term without a leader is replaced once the leader is known', () => {
  const hints = new LeaderHints();
  hints.update(1, 5, 1, 7);
  expect(hints.update(1, 6, 1, 0)).toBe(true);
  expect(hints.nodeOf(1)).toBe(0);
  expect(hints.update(1, 6, 1, 8)).toBe(true);
  expect(hints.update(1, 6, 1, 0)).toBe(false);
  expect(hints.nodeOf(1)).toBe(8);
  expect(hints.nodeOf(2)).toBe(0);
});

test('gossip has only the changes since the cursor, each group once', () => {
  const a = new LeaderHints();
  const b = new LeaderHints();
  for (let group = 1; group <= 10; group++) a.update(group, 1, 1, 1);
  a.update(3, 2, 1, 2);
  let [cursor, taken] = gossip(a, b);
  expect(taken).toBe(10);
  expect(b.nodeOf(3)).toBe(2);
  expect(gossip(a, b, cursor)).toEqual([cursor, 0]);
  a.update(5, 2, 1, 3);
  [cursor, taken] = gossip(a, b, cursor);
  expect(taken).toBe(1);
  expect(cursor).toBe(a.sequence);
});

test('gossip in small portions reaches the same hints, and repeating it changes nothing', () => {
  const a = new LeaderHints();
  const b = new LeaderHints();
  for (let i = 0; i < 100; i++) a.update(i % 7, i, 1, (i % 5) + 1);
  let cursor = 0;
  for (let round = 0; round < 100; round++) cursor = gossip(a, b, cursor, 2)[0];
  for (let group = 0; group < 7; group++) expect(b.get(group)).toMatchObject({ node: a.nodeOf(group) });
  expect(gossip(a, b)[1]).toBe(0);
  expect(gossip(b, a)[1]).toBe(0);
});

test('many changes to a few groups keep the change history short and cursors valid', () => {
  const a = new LeaderHints();
  const b = new LeaderHints();
  a.update(1, 1, 1, 1);
  const cursor = a.sequence;
  for (let term = 1; term <= 10_000; term++) a.update(2, term, 1, 1);
  const w = new ByteWriter();
  expect(a.encodeSince(cursor, 1000, w)).toBe(a.sequence);
  expect(w.length).toBe(5 + 24);
  b.merge(new ByteReader(w.view()));
  expect(b.groupCount).toBe(1);
  expect(b.get(2)?.term).toBe(10_000);
});

test('malformed hints are rejected', () => {
  const hints = new LeaderHints();
  expect(() => hints.merge(new ByteReader(new Uint8Array([9, 0, 0, 0, 0])))).toThrow('format version 9');
  expect(() => hints.merge(new ByteReader(new Uint8Array([1, 255, 255, 255, 255])))).toThrow('too few bytes');
  expect(() => hints.merge(new ByteReader(new Uint8Array([1, 0])))).toThrow();
  expect(hints.groupCount).toBe(0);
});

test('a hint with an impossibly high term does not hide a true one', () => {
  const hints = new LeaderHints();
  expect(hints.update(1, 2 ** 53 - 1, 1, 9)).toBe(false);
  hints.update(1, 5, 1, 7);
  expect(hints.update(1, 2 ** 40, 1, 9)).toBe(false);
  expect(hints.update(1, 6, 1, 8)).toBe(true);
});

test('the hint of a retired group is dropped, and is not passed on', () => {
  const [from, to] = [new LeaderHints(), new LeaderHints()];
  for (const group of [1, 2, 3]) from.update(group, 1, 1, group);
  from.forget((group) => group === 2);
  gossip(from, to);
  expect([from.groupCount, to.nodeOf(1), to.nodeOf(2), to.nodeOf(3)]).toEqual([2, 1, 0, 3]);
});
