/**
 * A node uses this read to learn which keys a shard owns, along with the shard's routing epoch, a number that
 * changes whenever the shard starts or stops serving some keys (docs/design/moving-keys.md#rerouting).
 *
 *   result:  bytes that contain u8 routing epoch | u8 isSealed | ownership (foundation/base/ownership.ts)
 */
import {
  ByteWriter,
  putOwnership,
  readOwnership,
  type ByteReader,
  type Ownership,
} from '../../../foundation/base/index.js';
import type { CommandContext } from '../commands/command-context.js';
import { beginCommand, expectEnd, Op, putBytes, Tag } from '../../protocol/index.js';
import type { ShardState } from '../state/shard-state.js';

export interface RouteStatus {
  readonly routingEpoch: number;
  readonly isSealed: boolean;
  readonly ownership: Ownership;
}

export function encodeRouteStatus(w: ByteWriter): void {
  beginCommand(w, Op.routeStatus);
}

export function runRouteStatus({ reader, out }: CommandContext, state: ShardState): void {
  expectEnd(reader);
  const w = new ByteWriter(64);
  w.u8(state.slotMigration.routingEpoch);
  w.u8(state.slotMigration.isSealed ? 1 : 0);
  putOwnership(w, state.ownership);
  putBytes(out, w.buffer, 0, w.length);
}

/** Reads the result of `routeStatus`. Returns null if the read failed. */
export function readRouteStatus(result: ByteReader): RouteStatus | null {
  if (result.u8() !== Tag.bytes) return null;
  result.u32();
  return { routingEpoch: result.u8(), isSealed: result.u8() === 1, ownership: readOwnership(result) };
}
