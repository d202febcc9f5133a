/**
 * In a run with little memory, the largest values of the workloads may exceed the
 * largest share of it. Only then may a write fail with `TOO_LARGE` (docs/design/guarantees.md, B7).
 */
import type { HistoryValue } from '../../../chaos/history/history-record.js';
import { largestShareOf } from '../../../src/cluster/coordinator/index.js';
import type { MemoryLimits } from '../random-runs/swarm.js';

/** An upper bound on what an item takes besides its value, with the workloads' short keys. */
const KEY_AND_HEADER_BYTES = 64;

export function exceedsLargestShare(
  value: HistoryValue,
  memory: MemoryLimits | null,
  shards: number,
): boolean {
  if (typeof value !== 'string' || memory === null || memory.bytesMax === 0) return false;
  return value.length + KEY_AND_HEADER_BYTES > largestShareOf(memory, shards).bytesMax;
}
