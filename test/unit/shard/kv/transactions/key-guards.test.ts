/** What a part of a cross-shard transaction records about its keys. */
import { expect, test } from 'vitest';
import { decodeUtf8, encodeUtf8 } from '../../../../../src/foundation/base/index.js';
import { ShardState } from '../../../../../src/shard/kv/state/shard-state.js';
import { LockCollector } from '../../../../../src/shard/kv/transactions/key-guards.js';

test("the names of locked keys don't change when a script reuses its buffer", () => {
  const keys = new LockCollector(new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 }), false, null);
  const buffer = encodeUtf8('GETkey');
  keys.onKey(buffer, 3, 6);
  buffer.fill(0);
  expect(keys.keyNames.map((name) => decodeUtf8(name))).toEqual(['key']);
});
