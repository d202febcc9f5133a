/** Measures a server's memory, and keeps it below its limit. */
import v8 from 'node:v8';
import type { Logger, ProcessMemory } from '../../foundation/ports/index.js';
import {
  countClosedSockets,
  groupCountsSockets,
  groupUsedBytes,
  limitingMemoryGroup,
  readSocketQueues,
} from '../platform/resources.js';
import { disconnectLargestClients, limitKernelSendQueues } from '../tcp/client-holders.js';
import { collectGarbageNow, triggerMarking } from './garbage-collection.js';
import { MemoryLimiter } from './memory-limiter.js';
import { trimNativeHeap } from './native-heap.js';

/** The program's code must stay in memory. The kernel can evict it, but the node then freezes. */
const CODE_BYTES = 48 * 1024 * 1024;
/** Other programs in the cgroup count up to this fraction of the limit. Disconnecting clients can't make up for more. */
const OTHER_PROGRAMS_SHARE = 1 / 4;
const WARN_EVERY_MS = 60_000;
const COUNT_CLOSED_EVERY_MS = 250;
/** With less free memory, a long request's garbage is collected between its slices. */
const COLLECT_BELOW_BYTES = 64 * 1024 * 1024;
/** A slice can allocate one string of this size. */
const FREE_BYTES_MIN = 32 * 1024 * 1024;
/** The part of V8's heap limit that only new objects can use. */
const YOUNG_BYTES = 48 * 1024 * 1024;
/** A collection blocks the event loop, so the next one waits for this much growth. */
const COLLECT_AFTER_BYTES = 8 * 1024 * 1024;

/** `withOthers` adds the resident memory of the server's other processes. */
export function createProcessMemory(
  limitBytes: () => number,
  withOthers: (ownBytes: number) => number,
): ProcessMemory {
  const residentBytes = (): number => withOthers(process.memoryUsage.rss());
  // V8 ends the process at a limit of its own, which is about half of a small container.
  const freeBytes = (): number =>
    Math.min(limitBytes() - residentBytes(), v8.getHeapStatistics().total_available_size - YOUNG_BYTES);
  /** The most free memory since the last collection. */
  let mostFreeBytes = Infinity;
  return {
    limitBytes,
    residentBytes,
    makeRoom() {
      let bytes = freeBytes();
      mostFreeBytes = Math.max(mostFreeBytes, bytes);
      if (bytes < Math.min(COLLECT_BELOW_BYTES, mostFreeBytes - COLLECT_AFTER_BYTES)) {
        collectGarbageNow();
        bytes = mostFreeBytes = freeBytes();
      }
      return mostFreeBytes >= FREE_BYTES_MIN;
    },
    collectGarbage() {
      trimNativeHeap();
      triggerMarking();
    },
  };
}

export interface LimitMemoryOptions {
  readonly processes: number;
  /** False if the limit isn't that of the process's cgroup, or if other servers share the cgroup. */
  readonly ownsGroup: boolean;
  readonly logger: Logger;
}

/**
 * Starts a `MemoryLimiter`. In a container, it measures the whole cgroup, which
 * includes the supervisor, health checks and the kernel's buffers for sockets.
 */
export function limitMemory(
  memory: ProcessMemory,
  { processes, ownsGroup, logger }: LimitMemoryOptions,
): { readonly countsSockets: boolean; readonly closedCount: () => number; readonly stop: () => void } {
  const limiting = ownsGroup ? limitingMemoryGroup() : null;
  // Some sandboxes show a cgroup's limit, but not its use.
  const group = limiting !== null && groupUsedBytes(limiting, Infinity) > 0 ? limiting : null;
  const countsSockets = group !== null && groupCountsSockets(group);
  if (countsSockets) limitKernelSendQueues();
  let warnedAtMs = -Infinity;
  // Counting reads the kernel's table of all sockets, so it begins when memory is short, and ends when none is left.
  const closed = { count: 0, dueAtMs: Infinity };
  const closedCount = (): number => {
    if (performance.now() < closed.dueAtMs) return closed.count;
    closed.count = countClosedSockets();
    closed.dueAtMs = closed.count === 0 ? Infinity : performance.now() + COUNT_CLOSED_EVERY_MS;
    return closed.count;
  };
  const stop = new MemoryLimiter({
    processes,
    limitBytes: () => memory.limitBytes(),
    usedBytes() {
      const residentBytes = memory.residentBytes();
      if (group === null) return residentBytes;
      return groupUsedBytes(group, residentBytes + memory.limitBytes() * OTHER_PROGRAMS_SHARE) + CODE_BYTES;
    },
    collectGarbage: collectGarbageNow,
    afterEvent: (run) => process.nextTick(run),
    disconnectClients(excessBytes) {
      const count = disconnectLargestClients(excessBytes, countsSockets ? readSocketQueues() : new Map());
      if (countsSockets) closed.dueAtMs = 0;
      if (count === 0 || performance.now() - warnedAtMs < WARN_EVERY_MS) return;
      warnedAtMs = performance.now();
      logger.warn('memory is near its limit, so the clients that hold the most were disconnected', {
        count,
        limitBytes: memory.limitBytes(),
        next: "make clients read their replies or send less at once, or raise the container's memory limit",
      });
    },
  }).start();
  return { countsSockets, closedCount, stop };
}
