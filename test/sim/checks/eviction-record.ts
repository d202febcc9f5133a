/**
 * Records every item that a simulated cluster evicts, for the history check (chaos/history/evictions.ts).
 *
 * Right before a replica applies an entry, this reads the entry's evictions and looks up their items in that replica's
 * table. An item that is already missing, or has expired by the log's time, doesn't count as evicted. The history check
 * therefore still catches a bug that drops items other than those listed in the log.
 */
import { assert, ByteReader, decodeUtf8 } from '../../../src/foundation/base/index.js';
import { Item, plainLengthOf, plainRangeOf } from '../../../src/shard/store/index.js';
import { Op } from '../../../src/shard/protocol/index.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import { COMMAND_HEADER_BYTES } from '../../../src/shard/protocol/command-encoding.js';
import { toOperation } from '../../../chaos/history/evictions.js';
import type { History, RecordedOperation } from '../../../chaos/history/history-record.js';
import type { ShardState } from '../../../src/shard/kv/state/shard-state.js';
import { nowNs } from '../clients/clients.js';
import { nameOf } from '../clients/workload.js';
import type { SimLoop } from '../world/loop.js';

function stateOf(kv: Kv): ShardState {
  return (kv as unknown as { readonly state: ShardState }).state;
}

export class EvictionRecord {
  readonly operations: RecordedOperation[] = [];
  /**
   * Recorded items, by hash and version. Every replica applies the same evictions, and replays some after a restart.
   */
  private readonly known = new Set<string>();
  private readonly item = new Item();

  constructor(
    private readonly loop: SimLoop,
    private readonly history: History,
  ) {}

  watch(kv: Kv): void {
    const apply = kv.apply.bind(kv);
    kv.apply = (index, term, data, results) => {
      if (data.length > 0) this.read(kv, data);
      apply(index, term, data, results);
    };
  }

  private read(kv: Kv, data: Uint8Array): void {
    const reader = new ByteReader(data);
    reader.skip(1);
    const stampMs = Math.max(kv.timestampMs(), reader.u64());
    const count = reader.u32();
    for (let place = 0; place < count; place++) {
      const length = reader.u32();
      const end = reader.position + length;
      if (length > 0 && data[reader.position] === Op.evict) {
        // If another command came first, it could change the table before the evictions.
        assert(place === 0, 'evictions come first in their entry');
        this.note(kv, stampMs, new ByteReader(data, reader.position + COMMAND_HEADER_BYTES, end));
      }
      reader.position = end;
    }
  }

  private note(kv: Kv, stampMs: number, names: ByteReader): void {
    const { item, loop, history } = this;
    const mayLeaveMemory = (database: number): boolean =>
      kv.rules.mayDemote(item) || (!item.isCold && stateOf(kv).mayChange(database, item));
    for (let left = names.u32(); left > 0; left--) {
      const hash = names.u64();
      const version = names.u64();
      const database = stateOf(kv).databases.findVersion(hash, version, item, mayLeaveMemory);
      // An item that is on disk, or may be moved to disk, must not be evicted.
      if (database < 0 || kv.rules.mayDemote(item)) continue;
      const name = `${hash} ${version}`;
      if (this.known.has(name)) continue;
      if (item.expiryMs !== 0 && item.expiryMs <= stampMs) continue;
      this.known.add(name);
      const key = nameOf(database, decodeUtf8(item.keyBytes, item.keyStart, item.keyEnd));
      const value = decodeUtf8(plainRangeOf(item), 0, plainLengthOf(item));
      this.operations.push(toOperation({ key, value, atNs: nowNs(loop) }, history));
    }
  }
}
