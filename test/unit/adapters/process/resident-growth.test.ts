/** When a busy process releases memory. */
import { expect, test } from 'vitest';
import { ResidentGrowth } from '../../../../src/adapters/process/garbage-collection.js';

test('a busy process releases memory only near its bound, and again only after it has grown', () => {
  const growth = new ResidentGrowth(400 * 2 ** 20);
  const sizesMib = [100, 299, 300, 310, 270, 299, 301, 316, 317];
  expect(sizesMib.filter((mib) => growth.dueRelease(mib * 2 ** 20))).toEqual([300, 301, 317]);
});

test('a process blocks for a collection only in the last 48 MiB below its bound, and only if it has grown', () => {
  const growth = new ResidentGrowth(400 * 2 ** 20);
  const releases = [336, 352, 360, 368, 300, 351].map((mib) => growth.dueRelease(mib * 2 ** 20));
  expect(releases).toEqual(['gradually', 'atOnce', null, 'atOnce', null, 'gradually']);
});
