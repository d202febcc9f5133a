/**
 * Large buffers that are used again (docs/design/memory.md#large-buffers). V8 frees a large buffer only in a full
 * collection, and starts one for every 64 MiB of new buffers, so a new buffer for each reply costs more than the reply.
 *
 * A buffer has one owner from `take` until `give`. The owner lends its bytes only for the duration of a call, and keeps
 * no view of them afterward. A buffer that is never given back is ordinary garbage.
 */
import { allocateBytes } from './allocations.js';
import { assert } from './assert.js';

/** The pool has buffers of each power of two in this range. Smaller ones die young, where they are cheap. */
const POOLED_BYTES_MIN = 16 * 1024;
const POOLED_BYTES_MAX = 2 * 1024 * 1024;
/** This is part of the fixed memory that a node may use beyond its data. */
const KEPT_BYTES_MAX = 8 * 1024 * 1024;
const RELEASED_BYTE = 0xdb;

export class BufferPool {
  /** The size of the buffers that wait to be used again. */
  keptBytes = 0;
  /** By size. The most recently used buffer is taken first, because it may still be in the CPU's cache. */
  private readonly kept = new Map<number, ArrayBuffer[]>();
  /** The buffers that have an owner. Null unless `check` was called. */
  private owned: WeakSet<ArrayBufferLike> | null = null;
  /** Their number. */
  ownedCount = 0;

  /** Whether `take` would return a buffer that can be used again. */
  hasSize(count: number): boolean {
    return count > POOLED_BYTES_MIN / 2 && count <= POOLED_BYTES_MAX;
  }

  /** Returns at least `count` bytes. They may hold another client's data, so only what is written to them may be read. */
  take(count: number): Uint8Array {
    if (!this.hasSize(count)) return allocateBytes(count);
    const size = 2 ** (32 - Math.clz32(count - 1));
    const buffer = this.kept.get(size)?.pop();
    if (buffer !== undefined) this.keptBytes -= size;
    const bytes = buffer === undefined ? allocateBytes(size) : new Uint8Array(buffer);
    if (this.owned !== null) {
      this.owned.add(bytes.buffer);
      this.ownedCount++;
    }
    return bytes;
  }

  /** Ends the ownership of a result of `take`. `view` may be any part of it. */
  give(view: Uint8Array): void {
    const buffer = view.buffer as ArrayBuffer;
    const size = buffer.byteLength;
    if (!this.hasSize(size)) return;
    if (this.owned !== null) {
      assert(this.owned.delete(buffer), 'a buffer was given back twice, or is not from the pool');
      this.ownedCount--;
      new Uint8Array(buffer).fill(RELEASED_BYTE);
    }
    if (this.keptBytes + size > KEPT_BYTES_MAX) return;
    this.keptBytes += size;
    const kept = this.kept.get(size);
    if (kept === undefined) this.kept.set(size, [buffer]);
    else kept.push(buffer);
  }

  /** Makes garbage of the buffers that are kept. */
  clear(): void {
    this.kept.clear();
    this.keptBytes = 0;
  }

  /** For tests: from now on, overwrites each buffer that is given back, and counts the others in `ownedCount`. */
  check(): void {
    this.owned ??= new WeakSet();
  }
}

/** Shared by all nodes of the process. */
export const BUFFERS = new BufferPool();
