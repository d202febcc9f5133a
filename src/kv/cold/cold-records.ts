/**
 * Cold items as records of a `ColdSpace`, with the filter that knows them. One record has all items with the same hash, which is
 * nearly always one. So a lookup reads the disk once.
 *
 *   id hash:             u16 stamp | (u64 version | u64 expiryMs | u8 type | u16 key length | u32 value length | key | short value or u64 id)…
 *   ids from 2^32 on:    a long value
 *
 * Long values are apart, so that scans and evictions don't read them. Each write of a record has another stamp, which the filter
 * keeps too: a damaged store may return an older record of the same id, with a correct CRC.
 *
 * These bytes never outlive the process, so they are no format that has to stay readable.
 */
import { ByteReader, ByteWriter, EMPTY_BYTES } from '../../base/index.js';
import type { ColdSpace } from '../../ports/index.js';
import { Item } from '../table/item.js';
import { CuckooFilter, END_OF_HASHES, STAMP_MAX } from './cuckoo-filter.js';

const SHORT_VALUE_BYTES_MAX = 2048;

export const NO_ITEMS: readonly Item[] = [];

/** These two serve all shards. */
const reader = new ByteReader(EMPTY_BYTES);
const writer = new ByteWriter(4096);

/** An item as it was read from a record. */
class ColdItem extends Item {
  /** Where its value is, if that is long. */
  valueId = 0;
}

export class ColdRecords {
  readonly filter = new CuckooFilter();
  private lastStamp = 0;
  private nextValueId = END_OF_HASHES;

  constructor(private readonly space: ColdSpace) {}

  /** The items with this hash, by version. Of a long value they have only the length, until `loadValue`. */
  read(hash: number): readonly Item[] {
    const stamp = this.filter.stampOf(hash);
    if (stamp === 0) return NO_ITEMS;
    const bytes = this.space.get(hash);
    if (reader.reset(bytes).u16() !== stamp) this.space.reportDamage('a record is older than its last write');
    const items: Item[] = [];
    while (reader.remaining > 0) {
      const item = new ColdItem();
      item.hash = hash;
      item.isCold = true;
      item.version = reader.u64();
      item.expiryMs = reader.u64();
      const type = reader.u8();
      const keyLength = reader.u16();
      const valueLength = reader.u32();
      item.setKey(bytes, reader.position, reader.position + keyLength);
      reader.skip(keyLength);
      if (valueLength > SHORT_VALUE_BYTES_MAX) {
        item.setValue(EMPTY_BYTES, 0, valueLength);
        item.valueId = reader.u64();
      } else {
        item.setValue(bytes, reader.position, reader.position + valueLength);
        reader.skip(valueLength);
      }
      item.type = type;
      items.push(item);
    }
    return items;
  }

  /** Reads the value of an item that `read` has returned, if it is long. */
  loadValue(item: Item): Item {
    if (item.valueBytes === EMPTY_BYTES) item.valueBytes = this.space.get((item as ColdItem).valueId);
    return item;
  }

  /** Replaces the record of a hash; it may have no items. Those of `added` must have their values, and the others be from `read`. */
  write(hash: number, items: readonly Item[], added: readonly Item[]): void {
    const stamp = (this.lastStamp = (this.lastStamp % STAMP_MAX) + 1);
    let dueMs = Infinity;
    writer.reset();
    writer.u16(stamp);
    for (const item of items) {
      writer.u64(item.version);
      writer.u64(item.expiryMs);
      writer.u8(item.type);
      writer.u16(item.keyEnd - item.keyStart);
      writer.u32(item.valueEnd - item.valueStart);
      writer.bytes(item.keyBytes, item.keyStart, item.keyEnd);
      if (!hasLongValue(item)) writer.bytes(item.valueBytes, item.valueStart, item.valueEnd);
      else writer.u64(added.includes(item) ? this.addValue(item) : (item as ColdItem).valueId);
      dueMs = Math.min(dueMs, item.expiryMs || Infinity);
    }
    this.space.put(hash, writer.view());
    this.filter.set(hash, stamp, dueMs);
  }

  delete(hash: number): void {
    this.space.delete(hash);
    this.filter.delete(hash);
  }

  private addValue(item: Item): number {
    this.space.put(this.nextValueId, item.valueBytes.subarray(item.valueStart, item.valueEnd));
    return this.nextValueId++;
  }

  /** For an item that `read` has returned. */
  deleteValue(item: Item): void {
    if (hasLongValue(item)) this.space.delete((item as ColdItem).valueId);
  }

  /** Deletes everything. The object must not be used again. */
  drop(): void {
    this.space.drop();
  }
}

function hasLongValue({ valueStart, valueEnd }: Item): boolean {
  return valueEnd - valueStart > SHORT_VALUE_BYTES_MAX;
}
