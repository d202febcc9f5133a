/** Exact eviction algorithms to compare with. Each replays a trace in an empty cache, and returns 1 for each hit. Pure. */
import type { Trace } from './traces.js';

export type Reference = (trace: Trace, itemsMax: number) => Uint8Array;

/** Distinct keys in the order of their insertion. */
class KeyQueue {
  private readonly keys = new Set<number>();
  /** A `Set`'s iterator sees later insertions. A new one for each call would step over all deleted entries again. */
  private readonly front = this.keys.values();

  get size(): number {
    return this.keys.size;
  }

  push(key: number): void {
    this.keys.add(key);
  }

  /** Returns whether the key was in the queue. */
  remove(key: number): boolean {
    return this.keys.delete(key);
  }

  /** Removes the oldest key. The queue must not be empty. */
  shift(): number {
    const key = this.front.next().value as number;
    this.keys.delete(key);
    return key;
  }
}

export function exactLru(trace: Trace, itemsMax: number): Uint8Array {
  const queue = new KeyQueue();
  return Uint8Array.from(trace, (key) => {
    const isHit = queue.remove(key);
    if (queue.size === itemsMax) queue.shift();
    queue.push(key);
    return Number(isHit);
  });
}

const SMALL_QUEUE_SHARE = 0.1;
const HITS_MAX = 3;

/**
 * S3-FIFO (Yang et al., "FIFO Queues are All You Need for Cache Eviction", SOSP 2023). A new key enters a small queue.
 * At its end, the key moves to the main queue if it had a hit, and is otherwise remembered in a ghost queue, from which
 * a miss takes it straight to the main queue. There, each hit pays for one more pass.
 */
export function s3Fifo(trace: Trace, itemsMax: number): Uint8Array {
  const [small, main, ghost] = [new KeyQueue(), new KeyQueue(), new KeyQueue()];
  const smallMax = Math.ceil(itemsMax * SMALL_QUEUE_SHARE);
  const hitsOf = new Map<number, number>();
  const advanceSmall = (): void => {
    const key = small.shift();
    if (hitsOf.get(key) === 0) {
      hitsOf.delete(key);
      ghost.push(key);
      if (ghost.size > itemsMax - smallMax) ghost.shift();
    } else {
      hitsOf.set(key, 0);
      main.push(key);
    }
  };
  const advanceMain = (): void => {
    const key = main.shift();
    const hits = hitsOf.get(key) as number;
    if (hits === 0) hitsOf.delete(key);
    else {
      hitsOf.set(key, hits - 1);
      main.push(key);
    }
  };
  return Uint8Array.from(trace, (key) => {
    const hits = hitsOf.get(key);
    if (hits !== undefined) {
      hitsOf.set(key, Math.min(HITS_MAX, hits + 1));
      return 1;
    }
    const queue = ghost.remove(key) ? main : small;
    while (hitsOf.size === itemsMax) (small.size >= smallMax ? advanceSmall : advanceMain)();
    queue.push(key);
    hitsOf.set(key, 0);
    return 0;
  });
}

/** Belady's optimum for a cache that stores every miss: it evicts the key whose next request is farthest away. */
export function optimum(trace: Trace, itemsMax: number): Uint8Array {
  const nextRequest = new Uint32Array(trace.length);
  const upcoming = new Map<number, number>();
  for (let at = trace.length - 1; at >= 0; at--) {
    nextRequest[at] = upcoming.get(trace[at] as number) ?? trace.length;
    upcoming.set(trace[at] as number, at);
  }
  // Each cached key is represented by the position of its next request, in ascending order.
  const cached: number[] = [];
  return Uint8Array.from(nextRequest, (next, at) => {
    const isHit = cached[0] === at;
    if (isHit) cached.shift();
    else if (cached.length === itemsMax) cached.pop();
    cached.splice(sortedPosition(cached, next), 0, next);
    return Number(isHit);
  });
}

function sortedPosition(sorted: readonly number[], value: number): number {
  let low = 0;
  for (let high = sorted.length; low < high;) {
    const middle = (low + high) >>> 1;
    if ((sorted[middle] as number) > value) high = middle;
    else low = middle + 1;
  }
  return low;
}

export function percentOfHits(hits: Uint8Array): number {
  return (100 * hits.reduce((sum, hit) => sum + hit, 0)) / hits.length;
}
