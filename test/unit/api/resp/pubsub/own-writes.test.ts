/** Which changes are taken for a client's own, whatever comes first: the change, or the reply to the write. */
import { expect, it } from 'vitest';
import { OwnWrites } from '../../../../../src/api/resp/pubsub/tracking-client.js';
import { Tag } from '../../../../../src/kv/index.js';

it('a change is the own one of a write that succeeds, whichever comes first', () => {
  const own = new OwnWrites();
  own.begin(1, 'set', 'k');
  expect(own.isOwn('k')).toBe(true);
  expect(own.end(1, Tag.ok)).toBeNull();
  own.begin(2, 'set', 'k');
  expect(own.end(2, Tag.ok)).toBeNull();
  expect(own.isOwn('k')).toBe(true);
  expect(own.isOwn('k')).toBe(false);
});

it('a change that came while a write failed is told after all', () => {
  const own = new OwnWrites();
  own.begin(1, 'set', 'k');
  expect([own.isOwn('k'), own.isOwn('k')]).toEqual([true, false]);
  expect(own.end(1, Tag.nil)).toBe('k');
  expect(own.isOwn('k')).toBe(false);
});

it('with several writes under way each one accounts for one change', () => {
  const own = new OwnWrites();
  own.begin(1, 'set', 'k');
  own.begin(2, 'incr', 'k');
  expect([own.isOwn('k'), own.isOwn('k'), own.isOwn('k')]).toEqual([true, true, false]);
  expect(own.end(1, Tag.error)).toBe('k');
  expect(own.end(2, Tag.int)).toBeNull();
  expect(own.isOwn('k')).toBe(false);
});

it('a write whose result does not say what it changed accounts for nothing', () => {
  const own = new OwnWrites();
  own.begin(1, 'getdel', 'k');
  expect(own.isOwn('k')).toBe(false);
  expect(own.end(1, Tag.nil)).toBeNull();
});

it('after changes were missed nothing is taken for an own one', () => {
  const own = new OwnWrites();
  own.begin(1, 'set', 'k');
  own.clear();
  expect(own.end(1, Tag.ok)).toBeNull();
  expect(own.isOwn('k')).toBe(false);
});
