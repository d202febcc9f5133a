/**
 * Records a server's evictions in runs that use eviction (chaos/cluster/evictions.ts is the harness's side). The server
 * runs an edited build that calls `globalThis.noteEviction` just before it drops an item. An item that a log entry
 * merely lists may stay, for example because it is locked or is being migrated. Expired items aren't recorded.
 *
 * The file is stored next to the data directory, so a simulated power cut doesn't affect it.
 */
import { appendFileSync } from 'node:fs';

import type { ShardState } from '../../src/shard/kv/state/shard-state.js';
import { plainRangeOf } from '../../src/shard/store/table/plain-bytes.js';
import { recordedValue } from '../clients/values.js';
import { evictionsPath, type NotedEviction } from '../cluster/evictions.js';

/** The shard's state, in which `found` is the item to be evicted. */
export type EvictingShard = Pick<ShardState, 'found' | 'timestampMs'>;

export function evictionNotes(data: string): (shard: EvictingShard) => void {
  return ({ found: item, timestampMs }) => {
    if (item.expiryMs !== 0 && item.expiryMs <= timestampMs) return;
    const noted: NotedEviction = {
      key: text(item.keyBytes, item.keyStart, item.keyEnd),
      version: item.version,
      value: recordedValue(Buffer.from(plainRangeOf(item)).toString()),
      // All processes on this machine share the same monotonic clock.
      atNs: String(process.hrtime.bigint()),
    };
    appendFileSync(evictionsPath(data), `\n${JSON.stringify(noted)}\n`);
  };
}

function text(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.subarray(start, end)).toString();
}
