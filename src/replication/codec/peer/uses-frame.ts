/**
 * The body of a `uses` frame, with which a shard's replicas tell each other which keys are used
 * (docs/design/memory.md#eviction). `table` is 0 for the shard's own table, or identifies a prefix rule's.
 *
 *   u32 group | u8 topic | …
 *   0 reads      u32 table | u32 count | u32 hash…
 *   1 request    u32 table | u64 cursor
 *   2 usages     u32 table | u64 cursor | u64 next cursor | u32 count | (u32 hash | u8 usage)…
 *   3 near hits  u32 count | (u16 length | key)…
 *   4 served     u32 count | u32 hash of a touched key… | u32 count | u32 hash of a cold key…
 */
import type { ByteReader, ByteWriter, GroupId } from '../../../foundation/base/index.js';
import { MalformedFrame, putId, putSafe, readCount } from '../malformed.js';

export type UsesMessage = { readonly group: GroupId } & (
  | { readonly topic: 'reads'; readonly table: number; readonly hashes: readonly number[] }
  | { readonly topic: 'request'; readonly table: number; readonly cursor: number }
  | {
      readonly topic: 'usages';
      readonly table: number;
      readonly cursor: number;
      readonly next: number;
      readonly hashes: readonly number[];
      readonly usages: readonly number[];
    }
  | { readonly topic: 'nearHits'; readonly keys: readonly Uint8Array[] }
  | { readonly topic: 'served'; readonly touched: readonly number[]; readonly cold: readonly number[] }
);

const TOPICS = ['reads', 'request', 'usages', 'nearHits', 'served'] as const;

export function putUses(w: ByteWriter, message: UsesMessage): void {
  putId(w, message.group);
  w.u8(TOPICS.indexOf(message.topic));
  if (message.topic === 'nearHits') {
    w.u32(message.keys.length);
    for (const key of message.keys) {
      w.u16(key.length);
      w.bytes(key);
    }
    return;
  }
  if (message.topic === 'served') {
    for (const hashes of [message.touched, message.cold]) {
      w.u32(hashes.length);
      for (const hash of hashes) w.u32(hash >>> 0);
    }
    return;
  }
  putId(w, message.table);
  if (message.topic !== 'reads') putSafe(w, message.cursor);
  if (message.topic === 'request') return;
  if (message.topic === 'usages') putSafe(w, message.next);
  w.u32(message.hashes.length);
  message.hashes.forEach((hash, i) => {
    w.u32(hash >>> 0);
    if (message.topic === 'usages') w.u8(message.usages[i] as number);
  });
}

/** Hashes are returned as signed integers, which V8 doesn't allocate. Keys are views of the frame. */
export function readUses(r: ByteReader): UsesMessage {
  const group = r.u32();
  const topic = TOPICS[r.u8()];
  if (topic === undefined) throw new MalformedFrame('unknown topic of uses');
  if (topic === 'nearHits')
    return { group, topic, keys: Array.from({ length: readCount(r, 2, 'keys') }, () => r.view(r.u16())) };
  if (topic === 'served') return { group, topic, touched: readHashes(r), cold: readHashes(r) };
  const table = r.u32();
  if (topic === 'request') return { group, topic, table, cursor: r.u64() };
  if (topic === 'reads') return { group, topic, table, hashes: readHashes(r) };
  const hashes: number[] = [];
  const [cursor, next] = [r.u64(), r.u64()];
  const usages: number[] = [];
  for (let left = readCount(r, 5, 'usages'); left > 0; left--) {
    hashes.push(r.u32() | 0);
    usages.push(r.u8());
  }
  return { group, topic, table, cursor, next, hashes, usages };
}

function readHashes(r: ByteReader): number[] {
  const hashes: number[] = [];
  for (let left = readCount(r, 4, 'reads'); left > 0; left--) hashes.push(r.u32() | 0);
  return hashes;
}
