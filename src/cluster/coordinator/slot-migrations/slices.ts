/**
 * Chooses how many slots a slot migration commits at a time (docs/design/moving-keys.md#slices). Pure.
 *
 * A small slice needs little spare memory, and loses little when it is interrupted. But every slice costs two passes over
 * all of the source's keys, and a short pause of its clients.
 */
import { hasSlot, slotCountOf, type SlotRange } from '../../../foundation/base/index.js';
import { nextSlice, type MetaState, type SlotMigration } from '../../meta/index.js';
import type { SlotUsageResponse } from '../../../foundation/ports/index.js';

/** The usual and the smallest size of a slice, as fractions of the source's data. */
const SLICE_RATIO = 1 / 16;
export const SLICE_RATIO_MIN = 1 / 64;
/** A slot migration has about this many slices, unless they would be smaller than usual, or memory is short. */
const SLICE_COUNT = 8;
/** A slice's size is estimated from a sample, and it grows during the copy. So this multiple of it should fit. */
const MEMORY_MARGIN = 1.5;
/** After this many failed attempts at one slice, each further attempt takes half as many slots. */
const FULL_ATTEMPTS = 2;

export interface SliceFacts {
  readonly usage: Pick<SlotUsageResponse, 'slots' | 'links'>;
  readonly copyBytesPerSecondMax: number;
  /** Whether a copy of this fraction of the source's data fits into the memory of the target's nodes. */
  readonly fits: (ratio: number, mayEvict: boolean) => boolean;
}

/** The fraction of a shard's data that is in these slots. */
export function ratioOf({ slots }: Pick<SlotUsageResponse, 'slots'>, range: SlotRange): number {
  const allBytes = bytesOf(slots);
  return allBytes === 0 ? 0 : bytesOf(slots.filter(({ slot }) => hasSlot(range, slot))) / allBytes;
}

function bytesOf(slots: SlotUsageResponse['slots']): number {
  return slots.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
}

/** Slices could separate keys that are used together, so such a source commits once, unless the move is forced. */
function mustMoveAtOnce(
  { isForced }: Pick<SlotMigration, 'isForced'>,
  { links }: SliceFacts['usage'],
): boolean {
  return !isForced && links.length > 0;
}

/** How much a slot migration copies, as fractions of the source's data. */
export interface CopySize {
  readonly ratio: number;
  /** The largest part that can't be divided, which is usually one slot. */
  readonly indivisibleRatio: number;
}

export function copySizeOf(
  wanted: Pick<SlotMigration, 'slots' | 'isForced'>,
  usage: SliceFacts['usage'],
): CopySize {
  const ratio = ratioOf(usage, wanted.slots);
  if (ratio === 0 || mustMoveAtOnce(wanted, usage)) return { ratio, indivisibleRatio: ratio };
  const sizes = usage.slots.map(({ slot, memoryBytes }) => (hasSlot(wanted.slots, slot) ? memoryBytes : 0));
  return { ratio, indivisibleRatio: Math.max(...sizes) / bytesOf(usage.slots) };
}

/** Returns the number of slots in the next slice, which is at least 1. */
export function chooseSlice(state: MetaState, migration: SlotMigration, facts: SliceFacts): number {
  const { usage, fits } = facts;
  const slotsLeft = slotCountOf(migration.slots) - migration.movedSlotCount;
  if (migration.movedSlotCount === 0 && mustMoveAtOnce(migration, usage)) return slotsLeft;
  const ratioOfSlice = (count: number): number => ratioOf(usage, nextSlice(state, migration, count));
  const ratioLeft = ratioOfSlice(slotsLeft);
  const ofOneSecond = facts.copyBytesPerSecondMax / bytesOf(usage.slots);
  const evenPart = (ratioLeft * slotCountOf(migration.slots)) / slotsLeft / SLICE_COUNT;
  const wanted = Math.min(ratioLeft, Math.max(ofOneSecond, evenPart, SLICE_RATIO));
  const largestFitting = (ratio: number, mayEvict: boolean): number | undefined => {
    if (fits(ratio * MEMORY_MARGIN, mayEvict)) return ratio;
    return ratio > SLICE_RATIO_MIN
      ? largestFitting(Math.max(ratio / 2, SLICE_RATIO_MIN), mayEvict)
      : undefined;
  };
  const ratio =
    largestFitting(wanted, false) ??
    largestFitting(Math.min(wanted, Math.max(evenPart, SLICE_RATIO)), true) ??
    SLICE_RATIO_MIN;
  // A slice that had to be halved is followed by one of the same size.
  const countMax =
    migration.attempts > FULL_ATTEMPTS ? Math.min(slotsLeft, slotCountOf(migration.slice)) : slotsLeft;
  const countWithin = (ratioMax: number): number => {
    let [count, most] = [0, countMax];
    while (count < most) {
      const middle = Math.ceil((count + most) / 2);
      if (ratioOfSlice(middle) <= ratioMax) count = middle;
      else most = middle - 1;
    }
    return count;
  };
  // A tiny slice isn't worth its cost. There could be one before a large slot, and one at the end.
  const tiny = ratio / 4;
  const size = Math.max(ratio, ratioOfSlice(countWithin(tiny) + 1));
  return countWithin(ratioLeft <= size + tiny ? ratioLeft : size);
}

/** Returns the number of slots for another attempt at the current slice. */
export function sliceForRetry({ slots, slice, attempts }: SlotMigration): number {
  const count = slotCountOf(slice);
  // A slot migration with one slice is either short, or must not be divided.
  if (count === slotCountOf(slots)) return count;
  const mayHalve = attempts >= FULL_ATTEMPTS && count >= 2 * SLICE_RATIO_MIN * slotCountOf(slots);
  return mayHalve ? Math.ceil(count / 2) : count;
}
