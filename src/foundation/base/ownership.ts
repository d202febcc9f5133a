/**
 * Which keys a shard owns, and which it will own if the running slot migration commits
 * (docs/design/moving-keys.md#slot-migrations).
 *
 *   ownership:  u64 epoch | keys | u8 next (0 none, 1 present, 2 resuming) | [keys]
 *   keys:       slots | placements (key-placements.ts)
 *   slots:      u16 first | u16 last
 */
import { type ByteReader, type ByteWriter, ShortBytesError } from './bytes.js';
import { SLOT_COUNT, type MapVersion, type Slot } from './ids.js';
import { type KeyPlacements, NO_PLACEMENTS, putPlacements, readPlacements } from './key-placements.js';

export interface SlotRange {
  readonly firstSlot: Slot;
  /** Inclusive. */
  readonly lastSlot: Slot;
}

/**
 * The only valid empty range. A shard created by a split has this range until the split commits. So does a shard that
 * has been merged into another.
 */
export const NO_SLOTS: SlotRange = { firstSlot: 1, lastSlot: 0 };

export const ALL_SLOTS: SlotRange = { firstSlot: 0, lastSlot: SLOT_COUNT - 1 };

export function slotCountOf({ firstSlot, lastSlot }: SlotRange): number {
  return lastSlot - firstSlot + 1;
}

export function hasSlots(range: SlotRange): boolean {
  return slotCountOf(range) > 0;
}

export function hasSlot({ firstSlot, lastSlot }: SlotRange, slot: Slot): boolean {
  return slot >= firstSlot && slot <= lastSlot;
}

/** Whether every slot of `inner` is in `outer`. */
export function containsSlots(outer: SlotRange, inner: SlotRange): boolean {
  return !hasSlots(inner) || (hasSlot(outer, inner.firstSlot) && hasSlot(outer, inner.lastSlot));
}

export function areSameSlots(a: SlotRange, b: SlotRange): boolean {
  return a.firstSlot === b.firstSlot && a.lastSlot === b.lastSlot;
}

export function putSlots(w: ByteWriter, { firstSlot, lastSlot }: SlotRange): void {
  w.u16(firstSlot);
  w.u16(lastSlot);
}

/** Whether the range contains only valid slots or is `NO_SLOTS`. */
export function isSlotRange(range: SlotRange): boolean {
  return hasSlots(range)
    ? range.firstSlot >= 0 && range.lastSlot < SLOT_COUNT
    : areSameSlots(range, NO_SLOTS);
}

/** @throws ShortBytesError */
export function readSlots(r: ByteReader): SlotRange {
  const range = { firstSlot: r.u16(), lastSlot: r.u16() };
  if (!isSlotRange(range))
    throw new ShortBytesError(`invalid slot range ${range.firstSlot} to ${range.lastSlot}`);
  return range;
}

/**
 * The keys that a scan still has to read: those in this slot range whose hash is at least `hash`. A scan reads keys in
 * hash order, and a key has the same hash in every shard.
 */
export interface ScanRange extends SlotRange {
  readonly hash: number;
}

/** The keys whose slot is in this range. `placements` overrides the slot for certain prefixes and databases. */
export interface OwnedKeys extends SlotRange {
  readonly placements: KeyPlacements;
}

export interface Ownership extends OwnedKeys {
  /** The map version at which this ownership took effect, or 0 for the shard's initial ownership. */
  readonly epoch: MapVersion;
  /**
   * What the shard will own if the current slot migration attempt commits. Each attempt gives the shard a new `epoch`.
   * Null if the shard isn't taking part in a slot migration.
   */
  readonly next: OwnedKeys | null;
  /** The attempt builds on the keys that earlier attempts have copied (docs/design/moving-keys.md#kept-copies). */
  readonly isResuming?: true;
}

export function initialOwnership({ firstSlot, lastSlot }: SlotRange): Ownership {
  return { epoch: 0, firstSlot, lastSlot, placements: NO_PLACEMENTS, next: null };
}

export function hasKey(
  keys: OwnedKeys,
  database: number,
  bytes: Uint8Array,
  start: number,
  end: number,
): boolean {
  return hasSlot(keys, keys.placements.slotOf(database, bytes, start, end));
}

/** Whether `outer` is certain to contain every key of `inner`. */
export function containsKeys(outer: OwnedKeys, inner: OwnedKeys): boolean {
  if (!hasSlots(inner) || slotCountOf(outer) === SLOT_COUNT) return true;
  if (!containsSlots(outer, inner)) return false;
  const isIn = (table: KeyPlacements, other: KeyPlacements, test: (slot: Slot) => boolean): boolean =>
    table.list.every((each) => other.find(each)?.slot === each.slot || test(each.slot));
  // A key's slot can differ only because of a placement that is in one table but not the other.
  return (
    isIn(outer.placements, inner.placements, (slot) => hasSlot(outer, slot)) &&
    isIn(inner.placements, outer.placements, (slot) => !hasSlot(inner, slot))
  );
}

export function areSameOwnedKeys(a: OwnedKeys, b: OwnedKeys): boolean {
  return areSameSlots(a, b) && a.placements.hasSlotsOf(b.placements);
}

/** Whether `later` resumes the attempt of `former`. A shard can skip epochs, so this checks that both move the same keys. */
export function resumes(later: Ownership, former: Ownership): boolean {
  if (later.isResuming !== true || later.next === null || former.next === null) return false;
  return areSameOwnedKeys(later, former) && areSameOwnedKeys(later.next, former.next);
}

export function putOwnership(w: ByteWriter, ownership: Ownership): void {
  const putKeys = (keys: OwnedKeys): void => {
    putSlots(w, keys);
    putPlacements(w, keys.placements);
  };
  w.u64(ownership.epoch);
  putKeys(ownership);
  w.u8(ownership.next === null ? 0 : ownership.isResuming ? 2 : 1);
  if (ownership.next !== null) putKeys(ownership.next);
}

/** @throws ShortBytesError */
export function readOwnership(r: ByteReader): Ownership {
  const readKeys = (): OwnedKeys => ({ ...readSlots(r), placements: readPlacements(r) });
  const [epoch, keys, next] = [r.u64(), readKeys(), r.u8()];
  return { epoch, ...keys, next: next === 0 ? null : readKeys(), ...(next === 2 && { isResuming: true }) };
}
