/** Reads a server's resident memory and its limit. */
import type { ProcessMemory } from '../../ports/index.js';
import { triggerMarking } from './garbage-collection.js';
import { trimNativeHeap } from './native-heap.js';

/** `withOthers` adds the resident memory of the server's other processes. */
export function createProcessMemory(
  limitBytes: () => number,
  withOthers: (ownBytes: number) => number,
): ProcessMemory {
  return {
    limitBytes,
    residentBytes: () => withOthers(process.memoryUsage.rss()),
    collectGarbage() {
      trimNativeHeap();
      triggerMarking();
    },
  };
}
