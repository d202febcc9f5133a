/**
 * Notes of what a server evicts, for runs that want evictions (chaos/cluster/evictions.ts has the harness's side). The server runs
 * an edited build that calls `globalThis.noteEvictions` before it drops what an entry of the log names. Only items that are there
 * in the named version are noted, and whose time is not over.
 *
 * The file stands beside the data directory: a power cut takes nothing from it.
 */
import { appendFileSync } from 'node:fs';

import { ByteReader } from '../../src/base/index.js';
import { Item } from '../../src/kv/index.js';
import type { ShardState } from '../../src/kv/state/shard-state.js';
import { toldValue } from '../clients/values.js';
import { evictionsPath, type NotedEviction } from '../cluster/evictions.js';

/** The command's context, whose state is the whole state of the shard at run time. */
export interface EvictingCommand {
  readonly reader: ByteReader;
  readonly state: ShardState;
}

export function evictionNotes(data: string): (run: EvictingCommand, count: number) => void {
  const item = new Item();
  return ({ reader, state }, count) => {
    const names = new ByteReader(reader.buffer, reader.position, reader.end);
    // Every process of this machine reads the same monotonic clock.
    const atNs = String(process.hrtime.bigint());
    let lines = '\n';
    for (let left = count; left > 0; left--) {
      const [hash, version] = [names.u64(), names.u64()];
      if (!state.table.findVersion(hash, version, item)) continue;
      if (item.expiryMs !== 0 && item.expiryMs <= state.timestampMs) continue;
      const key = text(item.keyBytes, item.keyStart, item.keyEnd);
      const value = toldValue(text(item.valueBytes, item.valueStart, item.valueEnd));
      lines += `${JSON.stringify({ key, version, value, atNs } satisfies NotedEviction)}\n`;
    }
    item.release();
    appendFileSync(evictionsPath(data), lines);
  };
}

function text(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.subarray(start, end)).toString();
}
