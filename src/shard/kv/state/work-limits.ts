/**
 * A shard's copy of the `work.*` cluster settings (docs/design/data.md#the-work-budget). They affect results, so they
 * are replicated state, and change at one position in the log.
 *
 *   u64 version | u32 steps | u32 steps per element | u32 bytes of memory
 */
import {
  HIGHEST_WORK_LIMITS,
  LOWEST_WORK_LIMITS,
  ShortBytesError,
  type ByteReader,
  type ByteWriter,
  type WorkLimits,
} from '../../../foundation/base/index.js';
import { beginCommand, Op } from '../../protocol/index.js';

export interface ShardWorkLimits extends WorkLimits {
  /** The version of the shard map that set these limits, or 0 if they have never changed. */
  readonly version: number;
}

export function encodeSetWorkLimits(w: ByteWriter, limits: ShardWorkLimits): void {
  beginCommand(w, Op.setWorkLimits);
  putWorkLimits(w, limits);
}

export function putWorkLimits(w: ByteWriter, limits: ShardWorkLimits): void {
  w.u64(limits.version);
  w.u32(limits.requestStepsMax);
  w.u32(limits.stepsPerElement);
  w.u32(limits.requestMemoryBytesMax);
}

/** Throws `ShortBytesError`, also if a limit is out of range. */
export function readWorkLimits(reader: ByteReader): ShardWorkLimits {
  const read = (name: keyof WorkLimits): number => {
    const value = reader.u32();
    if (value < LOWEST_WORK_LIMITS[name] || value > HIGHEST_WORK_LIMITS[name])
      throw new ShortBytesError(name);
    return value;
  };
  return {
    version: reader.u64(),
    requestStepsMax: read('requestStepsMax'),
    stepsPerElement: read('stepsPerElement'),
    requestMemoryBytesMax: read('requestMemoryBytesMax'),
  };
}
