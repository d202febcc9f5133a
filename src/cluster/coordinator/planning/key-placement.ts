/**
 * Decides which automatic placements keep linked keys together, and in which slot
 * (docs/design/moving-keys.md#automatic-placement). Pure.
 *
 * The placements that share a slot are a *group*, and move together. `withLink` gives a group that is free to go anywhere
 * a provisional slot of `SLOT_COUNT` or more, which `chooseHomes` replaces.
 */
import {
  ALL_KEYS,
  areTogether,
  AUTOMATIC_PLACEMENTS_MAX,
  coversKeys,
  crc16,
  encodeUtf8,
  hasSlot,
  KeyPlacements,
  keysToPlace,
  overlapsSdkKeys,
  ownsKeys,
  SLOT_COUNT,
  slotCountOf,
  type GroupId,
  type KeyPlacement,
  type LinkedKeys,
  type PlacedKeys,
  type Slot,
  type SlotRange,
} from '../../../foundation/base/index.js';

/** The note of an automatic split that was stopped for a placement. */
export const YIELDED_TO_PLACEMENT = 'a request was waiting for its keys to be placed';
/** The cap that the users who may write all keys share, and the cap of any other user. Databases don't count. */
export const SHARED_PLACEMENTS_MAX = 64;
export const USER_PLACEMENTS_MAX = 16;
/** With more automatic placements, users get common prefixes before they reach their caps, which leaves room for others. */
const CROWDED_PLACEMENTS = 96;
/** A newer placement for size is probably still in use. If it were dropped, its next request would displace another one. */
const DROPPED_AFTER_MS = 600_000;
/** A group with less data goes to the shard with the fewest placements, wherever its keys are now. */
const SIGNIFICANT_BYTES_MIN = 1024 ** 2;
/** No placement fills a shard beyond this size, at which it slows down writes. */
const HOME_BYTES_MAX = 3 * 1024 ** 3;
const TOO_MANY = 'there are too many automatic placements';

/** Returns a table in which the linked keys are in one slot, or the reason why there is none. */
export function withLink(table: KeyPlacements, link: LinkedKeys, nowMs: number): KeyPlacements | string {
  if (areTogether(link, table)) return table;
  let next: KeyPlacements | string | undefined = withParts(table, link, nowMs);
  while (
    next instanceof KeyPlacements &&
    (isOverCap(next, link) || automaticCount(next) > CROWDED_PLACEMENTS)
  ) {
    const smaller: KeyPlacements | undefined =
      withoutOldestForSize(next, link, nowMs - DROPPED_AFTER_MS) ?? withCommonPrefix(next, link, nowMs);
    if (smaller === undefined && !isOverCap(next, link)) break;
    next = smaller ?? withoutOldestForSize(next, link, Infinity);
  }
  if (next !== undefined) return next;
  if (link.isForSize) return TOO_MANY;
  const all = withParts(table, { ...link, parts: [ALL_KEYS, ...link.parts] }, nowMs);
  return typeof all === 'string' || !isOverCap(all, link) ? all : TOO_MANY;
}

function withParts(table: KeyPlacements, link: LinkedKeys, nowMs: number): KeyPlacements | string {
  const keys = keysToPlace(link, table);
  const needsFirstSlot = link.needsFirstSlot && keys.some(({ database }) => database === undefined);
  return join(table, keys, { ...link, needsFirstSlot }, nowMs);
}

/** The placements that count toward the cap of the link's user. */
function ownPlacements({ list }: KeyPlacements, { owner }: LinkedKeys): KeyPlacement[] {
  return list.filter(({ automatic, database }) => automatic?.owner === owner && database === undefined);
}

function isOverCap(table: KeyPlacements, link: LinkedKeys): boolean {
  return (
    ownPlacements(table, link).length > (link.owner === 0 ? SHARED_PLACEMENTS_MAX : USER_PLACEMENTS_MAX) ||
    automaticCount(table) > AUTOMATIC_PLACEMENTS_MAX
  );
}

function automaticCount({ list }: KeyPlacements): number {
  return list.filter(({ automatic }) => automatic !== undefined).length;
}

/** Removes the oldest placement that was made for size by `untilMs`. Such keys are often temporary, and are renamed once. */
function withoutOldestForSize(
  table: KeyPlacements,
  link: LinkedKeys,
  untilMs: number,
): KeyPlacements | undefined {
  const oldest = ownPlacements(table, link)
    .filter(({ automatic }) => automatic?.isForSize === true && automatic.sinceMs <= untilMs)
    .sort((a, b) => (a.automatic?.sinceMs ?? 0) - (b.automatic?.sinceMs ?? 0))
    .find((each) => areTogether(link, table.without(each)));
  return oldest && table.without(oldest);
}

/** Replaces several of the user's placements with the longest prefix that they share and that the user may place. */
function withCommonPrefix(table: KeyPlacements, link: LinkedKeys, nowMs: number): KeyPlacements | undefined {
  const prefixes = ownPlacements(table, link).flatMap(widerPrefixesOf).sort(byLength);
  for (const prefix of new Set(prefixes.filter((each, at) => each === prefixes[at + 1]))) {
    const isForSize = table.list.every(
      (each) => !coversKeys({ prefix }, each) || each.automatic?.isForSize !== false,
    );
    const next = join(table, [{ prefix }], { ...link, isForSize, needsFirstSlot: false }, nowMs);
    if (typeof next !== 'string' && next.list.length < table.list.length) return next;
  }
  return undefined;
}

function byLength(a: string, b: string): number {
  return b.length - a.length || (a < b ? -1 : 1);
}

/** The shorter prefixes that end in a colon and cover these keys. */
function widerPrefixesOf({ prefix, isExact }: PlacedKeys): string[] {
  const text = isExact === true ? prefix : prefix.slice(0, -1);
  return [...text.matchAll(/:/g)].map(({ index }) => text.slice(0, index + 1));
}

/** Puts the keys, and the groups that they overlap, into one slot. */
function join(
  table: KeyPlacements,
  all: readonly PlacedKeys[],
  link: LinkedKeys,
  nowMs: number,
): KeyPlacements | string {
  const added = all.filter(
    (keys) => ![...table.list, ...all].some((each) => each !== keys && coversKeys(each, keys)),
  );
  // Joining another user's group would keep that user from moving it. An operator's group never moves anyway.
  const isManual = (keys: PlacedKeys): boolean =>
    table.list.some((each) => each.automatic === undefined && coversKeys(each, keys));
  if (!all.every((keys) => ownsKeys(link, keys) || isManual(keys)))
    return "the user isn't allowed to write all keys with that prefix";
  if (added.some(overlapsSdkKeys)) return 'the SDK needs these keys in their own shards';
  const overlaps = (each: KeyPlacement): boolean =>
    all.some((keys) => coversKeys(each, keys) || coversKeys(keys, each));
  const slots = new Set(table.list.filter(overlaps).map((each) => (table.findWider(each) ?? each).slot));
  if (link.needsFirstSlot) slots.add(0);
  const isMovable = (each: KeyPlacement): boolean =>
    each.automatic !== undefined && (each.automatic.owner === link.owner || ownsKeys(link, each));
  // Scripts without keys run in slot 0, so their groups must stay there.
  const fixed = [...slots].filter(
    (slot) => slot === 0 || table.list.some((each) => each.slot === slot && !isMovable(each)),
  );
  if (fixed.length > 1) return 'other placements keep these keys apart';
  const slot = fixed[0] ?? Math.max(SLOT_COUNT, ...table.list.map((each) => each.slot + 1));
  const automatic = { isForSize: link.isForSize, owner: link.owner, sinceMs: Math.floor(nowMs) };
  return new KeyPlacements([
    ...table.list
      .filter((each) => each.automatic === undefined || !added.some((keys) => coversKeys(keys, each)))
      .map((each) => (slots.has(each.slot) ? { ...each, slot } : each)),
    ...added.map((keys) => ({ ...keys, slot, isQueue: false, automatic })),
  ]);
}

/** The keys of one shard that a new table assigns to slots which the shard doesn't have, by slot. */
export interface ShardCount {
  readonly range: SlotRange & { readonly shard: GroupId };
  readonly slots: Map<Slot, { readonly keys: number; readonly bytes: number }>;
}

/**
 * Replaces each provisional slot with a free slot of the shard that has most of the group's data. If a group fits into no
 * shard, returns its slot in `table` instead.
 */
export function chooseHomes(
  table: KeyPlacements,
  counts: readonly ShardCount[],
  bytesOf: (shard: GroupId) => number,
  hasMemory: (shard: GroupId, addedBytes: number) => boolean = () => true,
): KeyPlacements | Slot {
  const sizes = new Map(counts.map((count) => [count, bytesOf(count.range.shard)]));
  let { list } = table;
  for (const group of new Set(list.map(({ slot }) => slot))) {
    const bytesIn = ({ slots }: ShardCount): number => slots.get(group)?.bytes ?? 0;
    const bytes = counts.reduce((sum, count) => sum + bytesIn(count), 0);
    const sizeAfter = (count: ShardCount): number => (sizes.get(count) ?? 0) + bytes - bytesIn(count);
    const placedIn = ({ range }: ShardCount): number =>
      list.filter(({ slot }) => hasSlot(range, slot)).length;
    const fits = (count: ShardCount): boolean =>
      sizeAfter(count) <= HOME_BYTES_MAX &&
      hasMemory(count.range.shard, sizeAfter(count) - bytesOf(count.range.shard));
    const isSmall = bytes < SIGNIFICANT_BYTES_MIN;
    const [home] = counts
      .filter(({ range }) => group >= SLOT_COUNT || hasSlot(range, group))
      .filter((count) => isSmall || bytesIn(count) === bytes || fits(count))
      .sort((a, b) => (isSmall ? placedIn(a) - placedIn(b) : 0) || bytesIn(b) - bytesIn(a));
    if (home === undefined) return group;
    sizes.set(home, sizeAfter(home));
    if (group < SLOT_COUNT) continue;
    const slot = freeSlotIn(home.range, list, list.find((each) => each.slot === group) as KeyPlacement);
    list = list.map((each) => (each.slot === group ? { ...each, slot } : each));
  }
  return new KeyPlacements(list);
}

/** Groups are spread over a shard's slots, so that a split can separate them. */
function freeSlotIn(range: SlotRange, list: readonly KeyPlacement[], { database, prefix }: PlacedKeys): Slot {
  const hash = crc16(encodeUtf8(`${database ?? ''}${prefix}`));
  const slots = Array.from(
    { length: list.length + 1 },
    (_, at) => range.firstSlot + ((hash + at) % slotCountOf(range)),
  );
  return slots.find((slot) => slot !== 0 && list.every((each) => each.slot !== slot)) ?? range.lastSlot;
}
