/** Tunes V8's garbage collector, so that a node stays within its memory limit and returns memory when it is idle. */
import v8 from 'node:v8';
import { runInNewContext } from 'node:vm';
import { BUFFERS, RESULT_BUFFERS } from '../../foundation/base/index.js';
import { repeatInBackground, sampleWhileBusy } from '../system.js';
import { keepThreadHeapsSmall, trimNativeHeap } from './native-heap.js';

import type { ArenaRecycler, DroppedArena } from '../../foundation/ports/index.js';

// The next two functions set how much garbage V8 leaves uncollected: little on a node with little memory, and more on
// other nodes. Both must be called before anything is allocated, and apply for the life of the process
// (docs/design/memory.md#memory-outside-the-tables).

/**
 * Keeps V8's young generation at its initial size. Otherwise it grows to 32 MiB. V8 collects the young generation only
 * when it is full, and the buffers that its objects hold don't count toward filling it. In measurements, that left 100
 * MiB of dead buffers at a time. With a small young generation, collections are more frequent but shorter.
 */
export function keepYoungGenerationSmall(): void {
  v8.setFlagsFromString('--semi-space-growth-factor=1');
}

/**
 * Collects the old generation once it is three times as large as it was after the last collection. Both sizes include
 * buffers. By default, V8 schedules collections based on how fast the program produces garbage. With that default, a
 * node streaming a checkpoint collected up to three times a second, at 20 to 50 ms of CPU time each, even though the
 * garbage was only buffers.
 */
export function collectOldGenerationRarely(): void {
  v8.setFlagsFromString('--heap-growing-percent=200');
}

/**
 * Keeps young generation collections on the main thread. So little survives them that helper threads save nothing, and
 * on a busy machine the event loop would wait until each helper has been scheduled.
 */
export function scavengeOnMainThread(): void {
  v8.setFlagsFromString('--no-parallel-scavenge');
}

/** Allocating a buffer of this size always makes V8 start marking, which is the first phase of a full collection. */
const PRESSURE_BYTES = 64 * 1024 * 1024;

/**
 * Makes V8 start marking, which unlike an explicit collection is incremental. The buffer is never written, so it uses no
 * memory. This doesn't use `new ArrayBuffer`, which the bundler would remove as dead code.
 */
export function triggerMarking(): void {
  Buffer.allocUnsafeSlow(PRESSURE_BYTES);
}

type Collect = (options: { type: 'major'; execution: 'sync'; flavor: 'last-resort' }) => void;
let collect: Collect | undefined;

/** Collects all garbage, and releases its memory. This blocks the event loop, typically for 40 to 100 ms. */
export function collectGarbageNow(): void {
  if (collect === undefined) {
    v8.setFlagsFromString('--expose-gc');
    collect = runInNewContext('gc') as Collect;
  }
  BUFFERS.clear();
  RESULT_BUFFERS.clear();
  // An ordinary collection leaves the dead buffers to another thread, and keeps the heap's empty pages for eight seconds.
  collect({ type: 'major', execution: 'sync', flavor: 'last-resort' });
  trimNativeHeap();
}

const RESIDENT_CHECK_MS = 50;
/** The rest of the bound is for what a process allocates before a collection has finished. */
const NEAR_BOUND_RATIO = 3 / 4;
/** On a busy machine, a process may allocate this much before a marking has finished. */
const AT_BOUND_BYTES = 48 * 1024 * 1024;
const RESIDENT_GROWTH_BYTES = 16 * 1024 * 1024;
/** A marking has normally finished after this time. */
const MARKING_MS = 1000;

/** Decides when a busy process releases memory. That costs CPU time, so it does so only near its bound. */
export class ResidentGrowth {
  /** The lowest resident size since memory was last released. */
  private leastBytes = 0;

  constructor(private readonly boundBytes: number) {}

  /** `gradually` lets the process run on meanwhile, and `atOnce` blocks it. */
  dueRelease(residentBytes: number): 'gradually' | 'atOnce' | null {
    this.leastBytes = Math.min(this.leastBytes, residentBytes);
    const hasGrown = residentBytes - this.leastBytes >= RESIDENT_GROWTH_BYTES;
    if (!hasGrown || residentBytes < NEAR_BOUND_RATIO * this.boundBytes) return null;
    this.leastBytes = residentBytes;
    return residentBytes < this.boundBytes - AT_BOUND_BYTES ? 'gradually' : 'atOnce';
  }
}

/**
 * Keeps unused memory from taking a node that is never idle above `boundBytes`. Neither V8 nor the C library knows the
 * bound: V8 lets its heap grow to four times the live objects, and the C library keeps what each thread has freed.
 */
export function releaseNearBound(boundBytes: number): void {
  const growth = new ResidentGrowth(boundBytes);
  sampleWhileBusy(RESIDENT_CHECK_MS, () => {
    const release = growth.dueRelease(process.memoryUsage.rss());
    if (release === null) return;
    keepThreadHeapsSmall();
    if (release === 'atOnce') return collectGarbageNow();
    trimNativeHeap();
    triggerMarking();
    // The buffers that the marking frees go to the C library.
    setTimeout(trimNativeHeap, MARKING_MS).unref();
  });
}

const IDLE_CHECK_MS = 500;
/** The node is idle when its event loop utilization is below this fraction for this many checks in a row. */
const IDLE_SHARE_MAX = 0.1;
const IDLE_CHECKS = 4;
/**
 * An idle collection runs only if memory has grown by at least this much. It has a cost: it shrinks the young
 * generation, which then has to grow again.
 */
const GROWTH_BYTES_MIN = 16 * 1024 * 1024;
/**
 * A lightly loaded node counts as idle, but fills its young generation of 32 MiB again within seconds. That growth alone
 * must not cause the next collection, so this limit applies while the node allocates `ALLOCATING_BYTES_MIN` per check.
 */
const REGROWTH_BYTES_MIN = 64 * 1024 * 1024;
const ALLOCATING_BYTES_MIN = 128 * 1024;
/** A smaller pool of buffers isn't worth a collection. */
const IDLE_POOL_BYTES_MIN = 1024 * 1024;
/**
 * The pool alone causes a collection only after this many idle checks. The next burst has to regrow the heap and optimize
 * code again, which is costly if a node pauses every few seconds.
 */
const POOL_IDLE_CHECKS = 20;

/** Decides when a collection is due: once per idle period, if memory has grown since the last one. */
export class IdleTime {
  private idleChecks = 0;
  private leastBytes = 0;

  /**
   * `busyShare` is the event loop utilization since the last call. `bytes` is the size of the heap plus all buffers.
   * `wouldRegrow` means that a shrunken young generation would soon grow again.
   */
  isDue(busyShare: number, bytes: number, wouldRegrow = false): boolean {
    const growthBytesMin = wouldRegrow ? REGROWTH_BYTES_MIN : GROWTH_BYTES_MIN;
    this.leastBytes = Math.min(this.leastBytes, bytes);
    this.idleChecks = busyShare < IDLE_SHARE_MAX ? this.idleChecks + 1 : 0;
    if (this.idleChecks < IDLE_CHECKS || bytes - this.leastBytes < growthBytesMin) return false;
    this.idleChecks = 0;
    this.leastBytes = Infinity;
    return true;
  }

  /** Whether the node has just become idle, and has no collection to wait for. Read it after each call of `isDue`. */
  get hasSettled(): boolean {
    return this.idleChecks === IDLE_CHECKS;
  }

  /** Whether the node has just been idle for long enough to release its pool of buffers. */
  get releasesPool(): boolean {
    return this.idleChecks === POOL_IDLE_CHECKS;
  }
}

/**
 * Makes V8 return memory after a burst of work. By default it collects garbage only while the program allocates, so an
 * idle node would keep its garbage and a 32 MiB young generation for minutes. Afterward, the C library returns the memory
 * of the buffers that were freed.
 *
 * This applies for the rest of the process's life. With `shrinksHeap`, each idle collection also shrinks the heap. Pass
 * false if the young generation isn't allowed to grow (see `keepYoungGenerationSmall`).
 */
export function collectWhenIdle(shrinksHeap: boolean): void {
  // This lets the next burst regrow the young generation in two steps instead of five.
  if (shrinksHeap) v8.setFlagsFromString('--semi-space-growth-factor=16');
  const idleTime = new IdleTime();
  let lastUsedBytes = 0;
  let last = performance.eventLoopUtilization();
  repeatInBackground(IDLE_CHECK_MS, () => {
    const now = performance.eventLoopUtilization();
    const heap = v8.getHeapStatistics();
    const bytes = heap.total_physical_size + heap.external_memory;
    // A decrease means that a young collection has run.
    const wouldRegrow = shrinksHeap && Math.abs(heap.used_heap_size - lastUsedBytes) >= ALLOCATING_BYTES_MIN;
    lastUsedBytes = heap.used_heap_size;
    const isDue = idleTime.isDue(performance.eventLoopUtilization(now, last).utilization, bytes, wouldRegrow);
    // The pool's buffers become garbage, which only a collection frees.
    if (isDue || (idleTime.releasesPool && BUFFERS.keptBytes >= IDLE_POOL_BYTES_MIN)) {
      BUFFERS.clear();
      // A marking that starts under this flag also shrinks the heap. It is incremental, like any other.
      if (shrinksHeap) v8.setFlagsFromString('--optimize-for-size');
      triggerMarking();
      if (shrinksHeap) v8.setFlagsFromString('--no-optimize-for-size');
    } else if (idleTime.hasSettled) trimNativeHeap();
    last = now;
  });
}

/** The times between the markings that follow a dropped arena. One that was already running doesn't free the arena. */
const ARENA_MARKING_DELAYS_MS = [1000, 2000, 4000, 8000, 16_000];

interface WeakArena {
  readonly buffer: WeakRef<ArrayBuffer>;
  readonly touchedBytes: number;
}

/**
 * Frees the arenas that the tables have dropped. Only a full collection does that, and V8 starts none because memory
 * was released. Until then the tables may take an arena back, so a late collection or a forgotten reference doesn't make
 * the process grow.
 */
export class DroppedArenas implements ArenaRecycler {
  private readonly arenas = new Set<WeakArena>();
  /** Polling the `WeakRef`s instead would keep the buffers alive during a marking. */
  private readonly registry = new FinalizationRegistry<WeakArena>((arena) => this.arenas.delete(arena));
  private markings = 0;
  private timer: NodeJS.Timeout | null = null;

  constructor(private readonly startMarking = triggerMarking) {}

  get residentBytes(): number {
    let bytes = 0;
    for (const { touchedBytes } of this.arenas) bytes += touchedBytes;
    return bytes;
  }

  put(buffer: ArrayBuffer, touchedBytes: number): void {
    const arena = { buffer: new WeakRef(buffer), touchedBytes };
    this.arenas.add(arena);
    this.registry.register(buffer, arena, arena);
    if (this.timer !== null && this.markings === 0) return;
    clearTimeout(this.timer ?? undefined);
    this.markings = 0;
    this.markLater();
  }

  take(isWanted: (touchedBytes: number) => boolean): DroppedArena | null {
    for (const arena of this.arenas) {
      const buffer = isWanted(arena.touchedBytes) ? arena.buffer.deref() : undefined;
      if (buffer === undefined) continue;
      this.arenas.delete(arena);
      this.registry.unregister(arena);
      return { buffer, touchedBytes: arena.touchedBytes };
    }
    return null;
  }

  private markLater(): void {
    this.timer = setTimeout(() => {
      this.timer = null;
      if (this.arenas.size === 0) return;
      this.startMarking();
      if (++this.markings < ARENA_MARKING_DELAYS_MS.length) this.markLater();
    }, ARENA_MARKING_DELAYS_MS[this.markings]).unref();
  }
}
