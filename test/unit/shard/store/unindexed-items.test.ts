/** Loading indexes every item once, however many were expected. */
import { expect, test } from 'vitest';

import { encodeUtf8 } from '../../../../src/foundation/base/index.js';
import { CompactTable } from '../../../../src/shard/store/table/compact-table.js';
import { KeyHasher } from '../../../../src/shard/store/table/hashing.js';
import { Item } from '../../../../src/shard/store/table/item.js';

test.each([
  [50_000, 50_000],
  [50_000, 30_000],
  [1000, 5000],
  [0, 100],
])('a table that expects %i items loads %i', (expectedCount, count) => {
  const hasher = new KeyHasher(7);
  const table = new CompactTable(hasher);
  const item = new Item();
  table.beginLoad(expectedCount);
  for (let i = 0; i < count; i++) {
    const key = encodeUtf8(`key:${i}`);
    item.setKey(key, 0, key.length);
    item.hash = hasher.hash(key, 0, key.length);
    item.version = i + 1;
    item.expiryMs = i % 3 === 0 ? 1_000_000 - i : 0;
    table.load(item);
  }
  table.endLoad();
  expect(table.itemCount).toBe(count);
  table.check();
  table.close();
});
