/**
 * Has V8 give memory back when a burst of work is over. By itself it collects garbage only while a program allocates,
 * so an idle node would keep its garbage, and a young generation of 32 MiB, for minutes.
 */
import v8 from 'node:v8';
import { triggerMarking } from './buffer-garbage.js';

const CHECK_MS = 500;
/** The node is idle when its event loop was busy for less than this share, at so many checks in a row. */
const IDLE_SHARE_MAX = 0.1;
const IDLE_CHECKS = 4;
/** Less growth isn't worth a collection, after which the young generation has to grow again. */
const GROWTH_BYTES_MIN = 16 * 1024 * 1024;

/** Decides when a collection is due: once in each idle time, if memory has grown since the last one. */
export class IdleTime {
  private idleChecks = 0;
  private leastBytes = 0;

  /** `busyShare`: of the time since the last call. `bytes`: the size of the heap and of all buffers. */
  isDue(busyShare: number, bytes: number): boolean {
    this.leastBytes = Math.min(this.leastBytes, bytes);
    this.idleChecks = busyShare < IDLE_SHARE_MAX ? this.idleChecks + 1 : 0;
    if (this.idleChecks < IDLE_CHECKS || bytes - this.leastBytes < GROWTH_BYTES_MIN) return false;
    this.idleChecks = 0;
    this.leastBytes = Infinity;
    return true;
  }
}

/**
 * Works from now on, for the life of the process. `shrinksHeap` must be false where the young generation may not grow
 * again (engine-memory.ts).
 */
export function collectWhenIdle(shrinksHeap: boolean): void {
  // The next burst gets its young generation back in two steps, instead of five.
  if (shrinksHeap) v8.setFlagsFromString('--semi-space-growth-factor=16');
  const idleTime = new IdleTime();
  let last = performance.eventLoopUtilization();
  setInterval(() => {
    const now = performance.eventLoopUtilization();
    const { total_physical_size: heapBytes, external_memory: bufferBytes } = v8.getHeapStatistics();
    if (idleTime.isDue(performance.eventLoopUtilization(now, last).utilization, heapBytes + bufferBytes)) {
      // A marking that begins under this flag also shrinks the heap. It runs in small steps, like any other.
      if (shrinksHeap) v8.setFlagsFromString('--optimize-for-size');
      triggerMarking();
      if (shrinksHeap) v8.setFlagsFromString('--no-optimize-for-size');
    }
    last = now;
  }, CHECK_MS).unref();
}
