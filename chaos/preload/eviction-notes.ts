/**
 * Records a server's evictions in runs that use eviction (chaos/cluster/evictions.ts is the harness's side). The server
 * runs an edited build that calls `globalThis.noteEvictions` before it drops the items listed in a log entry. Only
 * unexpired items that still have the listed version are recorded.
 *
 * The file is stored next to the data directory, so a simulated power cut doesn't affect it.
 */
import { appendFileSync } from 'node:fs';

import { ByteReader } from '../../src/base/index.js';
import { Item } from '../../src/store/index.js';
import type { ShardState } from '../../src/kv/state/shard-state.js';
import { recordedValue } from '../clients/values.js';
import { evictionsPath, type NotedEviction } from '../cluster/evictions.js';

/** The eviction command's context. At run time, `state` is the shard's full state. */
export interface EvictingCommand {
  readonly reader: ByteReader;
  readonly state: ShardState;
}

export function evictionNotes(data: string): (run: EvictingCommand, count: number) => void {
  const item = new Item();
  return ({ reader, state }, count) => {
    const names = new ByteReader(reader.buffer, reader.position, reader.end);
    // All processes on this machine share the same monotonic clock.
    const atNs = String(process.hrtime.bigint());
    let lines = '\n';
    for (let left = count; left > 0; left--) {
      const [hash, version] = [names.u64(), names.u64()];
      if (!state.table.findVersion(hash, version, item)) continue;
      if (item.expiryMs !== 0 && item.expiryMs <= state.timestampMs) continue;
      const key = text(item.keyBytes, item.keyStart, item.keyEnd);
      const value = recordedValue(text(item.valueBytes, item.valueStart, item.valueEnd));
      lines += `${JSON.stringify({ key, version, value, atNs } satisfies NotedEviction)}\n`;
    }
    item.release();
    appendFileSync(evictionsPath(data), lines);
  };
}

function text(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.subarray(start, end)).toString();
}
