/**
 * Large buffers that are used again (docs/design/memory.md#large-buffers). V8 frees a large buffer only in a full
 * collection, and starts one for every 64 MiB of new buffers, so a new buffer for each value costs more than the value.
 *
 * Whoever calls `take` owns the buffer, and lends its bytes only for the duration of a call. A callee that needs them
 * for longer copies them, or, if its interface says that they no longer change, calls `hold`. Each `take` and each `hold`
 * ends with one `give`. A buffer that is never given back is ordinary garbage.
 */
import { allocateBytes } from './allocations.js';
import { assert } from './assert.js';

/** Smaller buffers die young, where they are cheap. */
const POOLED_BYTES_MIN = 8 * 1024 + 1;
/** Larger commands and frames are passed on without holds (large-buffers.ts), so they must never be reused. */
export const POOLED_BYTES_MAX = 2 * 1024 * 1024;
const DEFAULT_KEPT_BYTES_MAX = 8 * 1024 * 1024;
const RELEASED_BYTE = 0xdb;

interface Pooled {
  /** The whole buffer. */
  readonly bytes: Uint8Array;
  /** The calls of `give` that are still due. */
  holds: number;
  /** The order in which the kept buffers were given back. */
  givenAt: number;
}

/** For tests. See `BufferPool.check`. */
export interface BufferChecks {
  /** A lower minimum puts small values on the paths of large ones. */
  readonly pooledBytesMin?: number;
  onTaken?(buffer: ArrayBufferLike): void;
  onReleased?(buffer: ArrayBufferLike): void;
}

export class BufferPool {
  /** The size of the buffers that wait to be used again. */
  keptBytes = 0;
  /** A server sets this to its share of the node's memory (foundation/settings/memory.ts). */
  keptBytesMax = DEFAULT_KEPT_BYTES_MAX;
  /** The number of buffers that have been taken and not released. */
  ownedCount = 0;
  private readonly all = new WeakMap<ArrayBufferLike, Pooled>();
  /** By size, oldest first. The newest is taken first, because it may still be in the CPU's cache. */
  private readonly kept = new Map<number, Pooled[]>();
  private givenCount = 0;
  private pooledBytesMin = POOLED_BYTES_MIN;
  private checks: BufferChecks | null = null;

  /** With two sizes for each doubling, at most a third of a buffer is unused. More sizes are reused less often. */
  constructor(private readonly sizesPerDoubling = 2) {}

  /** Whether `take` would return a buffer that can be used again. */
  hasSize(count: number): boolean {
    return count >= this.pooledBytesMin && count <= POOLED_BYTES_MAX;
  }

  /** Whether these bytes are from the pool, so that they change once their buffer has been given back. */
  has(view: Uint8Array): boolean {
    return this.all.has(view.buffer);
  }

  /** Returns at least `count` bytes. They may hold another client's data, so only what is written to them may be read. */
  take(count: number): Uint8Array {
    if (!this.hasSize(count)) return allocateBytes(count);
    const size = this.sizeFor(count);
    let pooled = this.kept.get(size)?.pop();
    if (pooled === undefined) {
      pooled = { bytes: allocateBytes(size), holds: 0, givenAt: 0 };
      this.all.set(pooled.bytes.buffer, pooled);
    } else this.keptBytes -= size;
    pooled.holds = 1;
    this.ownedCount++;
    this.checks?.onTaken?.(pooled.bytes.buffer);
    return pooled.bytes;
  }

  /** Like `take`, but returns exactly a copy of `source[start, end)`. */
  copy(source: Uint8Array, start = 0, end = source.length): Uint8Array {
    const copy = this.take(end - start).subarray(0, end - start);
    copy.set(end - start === source.length ? source : source.subarray(start, end));
    return copy;
  }

  /** Keeps the bytes valid until a further `give`. Like `give`, it ignores bytes that aren't from the pool. */
  hold(view: Uint8Array): void {
    const pooled = this.all.get(view.buffer);
    if (pooled === undefined) return;
    assert(pooled.holds > 0, 'a buffer was used after it had been given back');
    pooled.holds++;
  }

  /** Ends one `take` or `hold`. `view` may be any part of the buffer. */
  give(view: Uint8Array): void {
    const pooled = this.all.get(view.buffer);
    if (pooled === undefined) return;
    assert(pooled.holds > 0, 'a buffer was given back twice');
    if (--pooled.holds > 0) return;
    const { bytes } = pooled;
    this.onReleased(bytes.buffer);
    if (this.checks !== null) bytes.fill(RELEASED_BYTE);
    pooled.givenAt = ++this.givenCount;
    const kept = this.kept.get(bytes.length);
    if (kept === undefined) this.kept.set(bytes.length, [pooled]);
    else kept.push(pooled);
    this.keptBytes += bytes.length;
    while (this.keptBytes > this.keptBytesMax) this.dropOldest();
  }

  /** Takes the buffer out of the pool for good, so that it can go to code that never gives it back. */
  disown(view: Uint8Array): void {
    const pooled = this.all.get(view.buffer);
    if (pooled === undefined) return;
    assert(pooled.holds > 0, 'a buffer was used after it had been given back');
    this.all.delete(view.buffer);
    this.onReleased(view.buffer);
  }

  /** Makes garbage of the buffers that are kept. */
  clear(): void {
    this.kept.clear();
    this.keptBytes = 0;
  }

  /** For tests: from now on, overwrites each buffer that is released, so that a later use shows. Calls add up. */
  check(checks: BufferChecks = {}): void {
    this.checks = { ...this.checks, ...checks };
    this.pooledBytesMin = this.checks.pooledBytesMin ?? POOLED_BYTES_MIN;
  }

  private sizeFor(count: number): number {
    const step = Math.max(1, 2 ** (31 - Math.clz32(count - 1)) / this.sizesPerDoubling);
    return Math.ceil(count / step) * step;
  }

  private onReleased(buffer: ArrayBufferLike): void {
    this.ownedCount--;
    this.checks?.onReleased?.(buffer);
  }

  /** Otherwise, sizes that are no longer in use would fill the pool. */
  private dropOldest(): void {
    let oldest: Pooled[] = [];
    for (const kept of this.kept.values())
      if ((kept[0]?.givenAt ?? Infinity) < (oldest[0]?.givenAt ?? Infinity)) oldest = kept;
    this.keptBytes -= (oldest.shift() as Pooled).bytes.length;
  }
}

/** Shared by all nodes of the process. */
export const BUFFERS = new BufferPool();
