/** Which changes count as a client's own, whether the change or the write's reply arrives first. */
import { expect, it } from 'vitest';
import { OwnWrites } from '../../../../../../src/server/api/resp/pubsub/tracking-client.js';
import { Tag } from '../../../../../../src/shard/protocol/index.js';

it('a change is attributed to a successful write, whichever arrives first', () => {
  const own = new OwnWrites();
  own.begin(1, 'set', 'k');
  expect(own.isOwn('k')).toBe(true);
  expect(own.end(1, Tag.ok)).toBeNull();
  own.begin(2, 'set', 'k');
  expect(own.end(2, Tag.ok)).toBeNull();
  expect(own.isOwn('k')).toBe(true);
  expect(own.isOwn('k')).toBe(false);
});

it('a change that arrived during a failed write is still reported', () => {
  const own = new OwnWrites();
  own.begin(1, 'set', 'k');
  expect([own.isOwn('k'), own.isOwn('k')]).toEqual([true, false]);
  expect(own.end(1, Tag.nil)).toBe('k');
  expect(own.isOwn('k')).toBe(false);
});

it('with several writes in flight, each accounts for one change', () => {
  const own = new OwnWrites();
  own.begin(1, 'set', 'k');
  own.begin(2, 'incr', 'k');
  expect([own.isOwn('k'), own.isOwn('k'), own.isOwn('k')]).toEqual([true, true, false]);
  expect(own.end(1, Tag.error)).toBe('k');
  expect(own.end(2, Tag.int)).toBeNull();
  expect(own.isOwn('k')).toBe(false);
});

it('a write whose result does not identify its changes accounts for nothing', () => {
  const own = new OwnWrites();
  own.begin(1, 'getdel', 'k');
  expect(own.isOwn('k')).toBe(false);
  expect(own.end(1, Tag.nil)).toBeNull();
});

it("after missed changes, no change counts as the client's own", () => {
  const own = new OwnWrites();
  own.begin(1, 'set', 'k');
  own.clear();
  expect(own.end(1, Tag.ok)).toBeNull();
  expect(own.isOwn('k')).toBe(false);
});
