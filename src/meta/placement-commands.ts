/**
 * The commands that change the key placements (docs/decisions/0105-key-placement.md). Each names the version of the placements
 * that it was made from, and is refused for any other, so only one of two competing commands takes effect.
 *
 *   place:  u8 26 | the new state (base/key-placements.ts), with the version of the one that it replaces
 */
import {
  ByteWriter,
  NEVER_PLACED,
  putPlacementState,
  readPlacementState,
  type ByteReader,
  type KeyPlacements,
  type PlacementState,
} from '../base/index.js';
import { CommandKind, refused, type MetaOutcome } from './outcome.js';
import type { MetaState } from './state.js';

export function placementsOf({ placements = NEVER_PLACED }: Pick<MetaState, 'placements'>): PlacementState {
  return placements;
}

/** Has the shards stop serving the keys that `next` moves. */
export function encodeBeginPlacement(seen: PlacementState, next: KeyPlacements): Uint8Array {
  return encodePlace({ ...seen, next });
}

/** Only after every shard has applied `seen`, and was then found to have no key that `next` moves. */
export function encodeCommitPlacement(
  seen: PlacementState,
  next: KeyPlacements,
  versionFloor: number,
): Uint8Array {
  return encodePlace({ version: seen.version, current: next, next: null, versionFloor });
}

export function encodeAbortPlacement(seen: PlacementState): Uint8Array {
  return encodePlace({ ...seen, next: null });
}

function encodePlace(state: PlacementState): Uint8Array {
  const w = new ByteWriter(256);
  w.u8(CommandKind.place);
  putPlacementState(w, state);
  return w.take();
}

export function applyPlace(state: MetaState, r: ByteReader): MetaOutcome {
  const wanted = readPlacementState(r);
  if (r.remaining > 0) throw new RangeError('malformed placements');
  const { version, current, next } = placementsOf(state);
  if (wanted.version !== version) return refused(state, 'REFUSED', 'the placements were changed meanwhile');
  if (!wanted.current.hasSlotsOf(current) && next?.hasSlotsOf(wanted.current) !== true)
    return refused(state, 'REFUSED', 'the shards were not prepared for these placements');
  const mapVersion = state.mapVersion + 1;
  return { state: { ...state, mapVersion, placements: { ...wanted, version: mapVersion } }, nodeId: 0 };
}
