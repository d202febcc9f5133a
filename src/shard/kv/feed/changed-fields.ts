/**
 * The hash fields that a shard's recent events have changed. They are recorded only while notifications need them, so
 * they differ between replicas.
 *
 *   a list of fields:   (u16 length | field)…
 *
 * Every replica records them, so that a new leader can repeat them with their events. They aren't charged to the work
 * budget, and commands can't read them. A transaction with more than the replica keeps loses its first names, a restart or a
 * snapshot loses all, and a script across shards names no fields. Keyspace and keyevent channels aren't affected.
 */
import { ByteReader, ByteWriter, EMPTY_BYTES } from '../../../foundation/base/index.js';

const LIST_BYTES_MAX = 0xffff;
const KEPT_BYTES_MAX = 1024 * 1024;
/** The memory of an event's elements in `versions` and `ends`. */
const EVENT_BYTES = 16;

/** Returns false, and appends nothing, if the field does not fit into the list. */
export function appendField(list: ByteWriter, bytes: Uint8Array, start: number, end: number): boolean {
  if (list.length + 2 + end - start > LIST_BYTES_MAX) return false;
  list.u16(end - start);
  list.bytes(bytes, start, end);
  return true;
}

/** Shortens a list to at most `count` fields. */
export function truncateFields(list: ByteWriter, count: number): void {
  const r = new ByteReader(list.buffer, 0, list.length);
  for (let i = 0; i < count && r.remaining > 0; i++) r.skip(r.u16());
  list.length = r.position;
}

export class ChangedFields {
  /** In ascending order. The list of `versions[i]` ends at `ends[i]` in `lists`. */
  private versions: number[] = [];
  private ends: number[] = [];
  private readonly lists = new ByteWriter(64);

  /** Adds the newest event's list. Beyond `bytesMax`, the older half of the lists is dropped first. */
  add(version: number, list: ByteWriter, bytesMax: number): void {
    const { lists } = this;
    while (lists.length + EVENT_BYTES * this.ends.length > Math.min(bytesMax, KEPT_BYTES_MAX)) {
      const count = Math.ceil(this.ends.length / 2);
      const bytes = this.startOf(count);
      lists.buffer.copyWithin(0, bytes, lists.length);
      lists.length -= bytes;
      this.versions = this.versions.slice(count);
      this.ends = this.ends.slice(count).map((end) => end - bytes);
    }
    lists.bytes(list.buffer, 0, list.length);
    this.versions.push(version);
    this.ends.push(lists.length);
  }

  /** Returns a view that is valid until the next change. It is empty if the event's fields aren't known. */
  of(version: number): Uint8Array {
    const i = this.countBefore(version);
    if (this.versions[i] !== version) return EMPTY_BYTES;
    return this.lists.buffer.subarray(this.startOf(i), this.ends[i]);
  }

  /** Call after a rollback, because later events reuse the versions. */
  dropAfter(version: number): void {
    const count = this.countBefore(version + 1);
    this.versions.length = this.ends.length = count;
    this.lists.length = this.startOf(count);
  }

  private startOf(i: number): number {
    return i === 0 ? 0 : (this.ends[i - 1] as number);
  }

  private countBefore(version: number): number {
    let low = 0;
    for (let high = this.versions.length; low < high;) {
      const middle = (low + high) >>> 1;
      if ((this.versions[middle] as number) < version) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
