/** When a node's cross-shard transactions start, and which of them share a batch. */
import { expect, test } from 'vitest';

import { Batcher, type Batch, type Member } from '../../../../src/server/gateway/transactions/batcher.js';

type Named = Member & { readonly name: string };

function createBatcher() {
  const batcher = new Batcher<Named>(100);
  const started = new Map<string, Batch<Named>>();
  const defaults = {
    group: '',
    needsCommonKey: false,
    requestCount: 1,
    bytes: 1,
    load: 7,
    requestsMax: 100,
    waitsForKeys: true,
    startByMs: 500,
  };
  return {
    add: (name: string, keys: number[], fields: Partial<Member> = {}) =>
      batcher.add({ ...defaults, name, keys, ...fields }),
    take: (nowMs = 0) =>
      batcher.take(nowMs).map((batch) => {
        const names = batch.members.map(({ name }) => name).join('');
        started.set(names, batch);
        return names;
      }),
    release: (names: string) => batcher.release(started.get(names) as Batch<Named>),
    succeed: (names: string, nowMs: number) => batcher.onSuccess(started.get(names) as Batch<Named>, nowMs),
    fail: (names: string) => batcher.onFailure(started.get(names) as Batch<Named>),
  };
}

test('members share a batch if their groups and limits allow it', () => {
  const { add, take } = createBatcher();
  add('a', [1]);
  add('b', [2], { group: 'other' });
  add('c', [3]);
  add('d', [1], { needsCommonKey: true });
  add('e', [4], { requestsMax: 3 });
  add('f', [5], { needsCommonKey: true });
  add('g', [6], { bytes: 1024 * 1024 });
  expect(take()).toEqual(['acd', 'b', 'e', 'f', 'g']);
});

test("members that can't share take turns on their keys, oldest first, and others pass", () => {
  const { add, take, release } = createBatcher();
  add('a', [1]);
  add('b', [1, 2], { group: 'other' });
  expect(take()).toEqual(['a']);
  add('c', [2]);
  add('d', [1]);
  add('e', [3]);
  expect(take()).toEqual(['e']);
  release('a');
  expect(take()).toEqual(['b']);
  release('b');
  expect(take()).toEqual(['cd']);
});

test('a member stops waiting for a stuck batch, and takes over its key', () => {
  const { add, take, release } = createBatcher();
  add('a', [1]);
  take();
  add('b', [1]);
  expect([take(499), take(500)]).toEqual([[], ['b']]);
  add('c', [1], { startByMs: 1000 });
  release('a');
  expect(take(501)).toEqual([]);
});

test('members gather while many are running, but not for long', () => {
  const { add, take } = createBatcher();
  for (let key = 0; key < 16; key++) add('a', [key]);
  take();
  add('b', [100]);
  expect([take(80), take(81)]).toEqual([[], ['b']]);
});

test('each failure halves the next batches, except on a hot key', () => {
  const { add, take, fail } = createBatcher();
  for (const name of 'abcd') add(name, []);
  take();
  for (let size = 128; size > 2; size /= 2) fail('abcd');
  for (const name of 'efgh') add(name, []);
  for (const name of 'ijkl') add(name, [1]);
  expect(take()).toEqual(['ef', 'gh', 'ijkl']);
});

test('members that stop waiting for one key share batches, even if their groups alternate', () => {
  const { add, take } = createBatcher();
  for (const name of 'abcdef') add(name, [1], { group: 'ace'.includes(name) ? 'write' : 'script' });
  expect(take(500)).toEqual(['ace', 'bdf']);
});

test("a series of long requests doesn't make members on other keys wait longer", () => {
  const { add, take, succeed } = createBatcher();
  add('a', [1], { load: 100 });
  take();
  succeed('a', 10_000);
  add('b', [2], { load: 100 });
  take(10_000);
  add('c', [3], { startByMs: 11_000 });
  expect(take(10_100)).toEqual(['c']);
});
