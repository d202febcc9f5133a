/**
 * Converts between a shard's time and the wall clock (docs/design/time.md#a-shards-time). A shard stores only its own
 * time, which never goes backward. Clients, other shards and backups use wall-clock time, so a time is converted whenever
 * it enters or leaves a shard.
 *
 * The two are equal unless clocks have been wrong. `aheadOfWallMs` is the shard's time minus the wall-clock time.
 */
import { shiftExpiry, shiftFieldExpiry, shiftPiece, type Element } from './elements.js';
import type { ShardMs, WallMs } from './ids.js';

export function toWallMs(timeMs: ShardMs, aheadOfWallMs: number): WallMs {
  return timeMs - aheadOfWallMs;
}

export function toShardMs(timeMs: WallMs, aheadOfWallMs: number): ShardMs {
  return timeMs + aheadOfWallMs;
}

// The same conversions for stored expiries. There, 0 means none, so it stays 0 and no other time becomes 0.

export function expiryToWall(expiryMs: ShardMs, aheadOfWallMs: number): WallMs {
  return shiftExpiry(expiryMs, -aheadOfWallMs);
}

export function fieldToWall(field: Element, aheadOfWallMs: number): Element {
  return shiftFieldExpiry(field, -aheadOfWallMs);
}

/** The hash field expires no earlier than `earliestMs`. */
export function fieldToShard(field: Element, aheadOfWallMs: number, earliestMs: ShardMs): Element {
  return shiftFieldExpiry(field, aheadOfWallMs, earliestMs);
}

export function pieceToWall(piece: Uint8Array, aheadOfWallMs: number): Uint8Array {
  return shiftPiece(piece, -aheadOfWallMs);
}
