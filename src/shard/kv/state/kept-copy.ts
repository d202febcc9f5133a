/**
 * Compares the keys that a target has kept from earlier attempts with the sources' keys
 * (docs/design/moving-keys.md#kept-copies). Nothing here changes a shard. A collection that has changed since an
 * earlier attempt, or was only partly copied, is copied again as a whole.
 */
import { ByteReader, must, type ByteWriter } from '../../../foundation/base/index.js';
import {
  beginRecord,
  DATABASE_COUNT,
  endRecord,
  forEachRecord,
  LIST_COPY_DATABASE,
  LIST_COPY_END,
  malformed,
  RecordKind,
} from '../../protocol/index.js';
import { Digest, HashWalk, Item } from '../../store/index.js';
import type { Databases } from './databases.js';
import type { SlotMigrationState } from './slot-migration-state.js';

/** Reading a cold (on-disk) item costs as much as reading this many in-memory items. */
export const COLD_WORK = 32;
const LIST_WORK_MAX = 8192;
const LIST_BYTES_MAX = 128 * 1024;

/** The part of `ShardState` that a target reads. */
interface TargetShard {
  readonly databases: Databases;
  readonly slotMigration: SlotMigrationState;
  hash(bytes: Uint8Array, start: number, end: number): number;
  isOrphaned(database: number, item: Item): boolean;
}

/** Loads the value of an item that was just found, if it is cold. */
export function loadValue(databases: Databases, database: number, item: Item): void {
  if (!item.isCold) return;
  const { hash, keyBytes, keyStart, keyEnd } = item;
  item.show(must(databases.coldItemsOf(database)?.find(hash, keyBytes, keyStart, keyEnd), 'the found item'));
}

/** A version alone doesn't identify a value, because keys that came from different shards can be swapped. */
function digestOf(databases: Databases, database: number, item: Item): Digest {
  loadValue(databases, database, item);
  const digest = new Digest();
  digest.begin();
  digest.word(item.type);
  digest.integer(item.expiryMs);
  if (item.forest === null) digest.bytes(item.valueBytes, item.valueStart, item.valueEnd);
  else
    for (const { count, sumA, sumB } of item.forest.trees)
      for (const word of [count, sumA, sumB]) digest.word(word);
  return digest;
}

export function putOffer(w: ByteWriter, databases: Databases, database: number, item: Item): void {
  const at = beginRecord(w, RecordKind.offer, database, item.keyBytes, item.keyStart, item.keyEnd);
  const { a, b } = digestOf(databases, database, item);
  w.u64(item.version);
  w.u32(a >>> 0);
  w.u32(b >>> 0);
  endRecord(w, at);
}

/** @throws ShortBytesError */
export function putUnmatchedOffers(w: ByteWriter, shard: TargetShard, offers: Uint8Array): void {
  const { databases } = shard;
  const item = new Item();
  const r = new ByteReader(offers);
  forEachRecord(offers, (start, end, database, keyStart, keyEnd) => {
    if (database >= DATABASE_COUNT || end < keyEnd || end > offers.length) throw malformed('offer');
    r.reset(offers, keyEnd, end);
    const hash = shard.hash(offers, keyStart, keyEnd);
    if (
      databases.toRead(database).find(hash, offers, keyStart, keyEnd, item, false) &&
      item.version === r.u64()
    ) {
      const { a, b } = digestOf(databases, database, item);
      if (r.u32() === a >>> 0 && r.u32() === b >>> 0) return;
    }
    w.bytes(offers, start, end);
  });
  item.release();
}

/** Lists the next orphaned keys, if any could be from an earlier attempt. Returns the next cursor. */
export function listOrphans(w: ByteWriter, shard: TargetShard, cursor: number): number {
  const { hasKeptCopy, orphans } = shard.slotMigration;
  const database = orphans.keys.findIndex(
    (count, each) => count > 0 && cursor < (each + 1) * LIST_COPY_DATABASE,
  );
  if (!hasKeptCopy || database < 0) return LIST_COPY_END;
  const table = shard.databases.toRead(database);
  const first = database * LIST_COPY_DATABASE;
  // Keys are removed in this order, so the walk needs its stripes.
  const walk =
    cursor <= first
      ? HashWalk.over(table)
      : new HashWalk(Math.floor((cursor - first) / 2 ** 32), cursor % 2 ** 32);
  const item = new Item();
  let work = 0;
  walk.advance(table, LIST_WORK_MAX, item, () => {
    if (shard.isOrphaned(database, item))
      endRecord(w, beginRecord(w, RecordKind.listed, database, item.keyBytes, item.keyStart, item.keyEnd));
    work += item.isCold ? COLD_WORK : 1;
    return work < LIST_WORK_MAX && w.length < LIST_BYTES_MAX;
  });
  return first + (walk.isDone ? LIST_COPY_DATABASE : walk.stripeBits * 2 ** 32 + walk.position);
}
