/** Simulates memory corruption by changing a table's internal bytes directly. */
import { assert, encodeUtf8 } from '../../src/foundation/base/index.js';
import { Item } from '../../src/shard/store/table/item.js';
import type { Kv } from '../../src/shard/kv/index.js';
import type { ShardState } from '../../src/shard/kv/state/shard-state.js';

/** Flips the lowest bit of the value's last byte in place. A second call restores it. */
export function flipValueBit(kv: Kv, key: string): void {
  const { state } = kv as unknown as { readonly state: ShardState };
  const bytes = encodeUtf8(key);
  const item = new Item();
  const isThere = state.table.find(state.hash(bytes, 0, bytes.length), bytes, 0, bytes.length, item);
  assert(isThere && item.valueEnd > item.valueStart, `${key} has a value`);
  item.valueBytes[item.valueEnd - 1] = (item.valueBytes[item.valueEnd - 1] as number) ^ 1;
}
