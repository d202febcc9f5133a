/**
 * Stores cold items (items moved from memory to disk) as records in a `ColdSpace`. An in-memory filter tracks which key
 * hashes have a record. A record holds all items whose keys have the same hash (almost always a single item), so a
 * lookup needs one disk read. A record's id determines what it contains:
 *
 *   id = hash:       u16 stamp | (u64 version | u64 expiryMs | u8 type | u16 key length | u32 value length
 *                    | key | short value, or u64 id and u8 is a result)…
 *   id >= 2^32:      a long value
 *
 * Long values are stored separately, so that scans and evictions don't read them. Until it is loaded, a long result of an
 * `idempotent` call consists of its mark, so that it has its lifetime. Each write of a record gets a new
 * 16-bit stamp, which is also kept in the filter. Comparing the two stamps detects a corrupt store that returns an
 * older record with the same id and a valid CRC.
 *
 * This data never outlives the process, so the format doesn't have to stay compatible.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  isResultValue,
  RESULT_MARK,
} from '../../../foundation/base/index.js';
import type { ColdSpace } from '../../../foundation/ports/index.js';
import { Item } from '../table/item.js';
import { dueMsOf, EXPIRING_HASH_TYPE } from '../table/field-expiry.js';
import { CuckooFilter, END_OF_HASHES, STAMP_MAX } from './cuckoo-filter.js';

const SHORT_VALUE_BYTES_MAX = 2048;

export const NO_ITEMS: readonly Item[] = [];

/** The reader and the writer are shared by all shards. */
const reader = new ByteReader(EMPTY_BYTES);
const writer = new ByteWriter(4096);

/** An item as it was read from a record. */
class ColdItem extends Item {
  /** The id of the record that holds a long value. */
  valueId = 0;
}

export class ColdRecords {
  readonly filter = new CuckooFilter();
  private lastStamp = 0;
  private nextValueId = END_OF_HASHES;

  constructor(private readonly space: ColdSpace) {}

  /**
   * The items with this hash, sorted by version. For a long value, only the length is loaded until `loadValue` is
   * called.
   */
  read(hash: number): readonly Item[] {
    const stamp = this.filter.stampOf(hash);
    if (stamp === 0) return NO_ITEMS;
    const bytes = this.space.get(hash);
    if (reader.reset(bytes).u16() !== stamp)
      this.space.reportCorruption('a record is older than its last write');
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
      if (isLong(type, valueLength)) {
        item.valueId = reader.u64();
        item.setValue(reader.u8() === 1 ? RESULT_MARK : EMPTY_BYTES, 0, valueLength);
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
    if (item.valueBytes === EMPTY_BYTES || item.valueBytes === RESULT_MARK)
      item.valueBytes = this.space.get((item as ColdItem).valueId);
    return item;
  }

  /**
   * Replaces the record for a hash. `items` may be empty. Items in `added` must have their values loaded, and all other
   * items must come from `read`.
   */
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
      else {
        writer.u64(added.includes(item) ? this.addValue(item) : (item as ColdItem).valueId);
        writer.u8(isResultValue(item.valueBytes, item.valueStart, item.valueEnd) ? 1 : 0);
      }
      dueMs = Math.min(dueMs, dueMsOf(item) || Infinity);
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

  /** If the item has a long value, deletes that value's record. The item must come from `read`. */
  deleteValue(item: Item): void {
    if (hasLongValue(item)) this.space.delete((item as ColdItem).valueId);
  }

  /** Deletes everything. The object must not be used again. */
  drop(): void {
    this.space.drop();
  }
}

/** A hash's field expiries decide whether its key exists, so they are always read. Such a value has at most 4 KiB. */
function isLong(type: number, valueLength: number): boolean {
  return valueLength > SHORT_VALUE_BYTES_MAX && type !== EXPIRING_HASH_TYPE;
}

function hasLongValue({ type, valueStart, valueEnd }: Item): boolean {
  return isLong(type, valueEnd - valueStart);
}
