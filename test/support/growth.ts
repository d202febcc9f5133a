/** The leader's estimate of a request's growth, as a new object. */
import {
  estimateGrowth,
  GrowthEstimate,
  type KeyWriteListener,
  type ValueLengths,
} from '../../src/shard/kv/index.js';

export function growthOf(
  request: Uint8Array,
  values: ValueLengths | null = null,
  listener: KeyWriteListener | null = null,
): GrowthEstimate {
  return estimateGrowth(new GrowthEstimate(), request, 0, request.length, values, listener);
}
