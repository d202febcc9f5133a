/** Reads a server's resident memory and its limit. */
import type { ProcessMemory } from '../../ports/index.js';
import { triggerMarking } from './garbage-collection.js';

/** A container can be resized while it runs, so its limit is read again after this time. */
const LIMIT_KEPT_MS = 10_000;

/** `withOthers` adds the resident memory of the server's other processes. */
export function createProcessMemory(
  readLimitBytes: () => number,
  withOthers: (ownBytes: number) => number,
): ProcessMemory {
  let limitBytes = 0;
  let readAtMs = -Infinity;
  return {
    limitBytes() {
      if (performance.now() - readAtMs >= LIMIT_KEPT_MS) {
        limitBytes = readLimitBytes();
        readAtMs = performance.now();
      }
      return limitBytes;
    },
    residentBytes: () => withOthers(process.memoryUsage.rss()),
    collectGarbage: triggerMarking,
  };
}
