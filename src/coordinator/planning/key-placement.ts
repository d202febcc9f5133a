/**
 * Decides which automatic placements keep linked keys together, and in which slot
 * (docs/decisions/0136-automatic-placement.md). Pure.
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
  widerPrefixesOf,
  type GroupId,
  type KeyPlacement,
  type LinkedKeys,
  type PlacedKeys,
  type Slot,
  type SlotRange,
} from '../../base/index.js';

/** The note of an automatic split that was stopped for a placement. */
export const YIELDED_TO_PLACEMENT = 'a request was waiting for its keys to be placed';
/** How many of the entries that other users have left a user may take: one who may write all keys, and any other. */
const TRUSTED_SHARE = 1 / 2;
const SHARE = 1 / 8;
/** More placements under one prefix are replaced by that prefix. Those that differ by a number count several times. */
const SIBLINGS_MAX = 32;
const NUMBER_WEIGHT = 8;
/** Scripts that need more keys without a prefix get their whole database. */
const SINGLE_KEYS_MAX = 4;
/** A last segment that looks like a random ID. The next request would have another one, and it may be a secret. */
const RANDOM_ID = /(?<=:)(?=[^:]*\d)[^:]{20,}[:}]$/;
/** What names such as `job17` or `queue_mail:` may share although they have no common segment. */
const STEM = /^(?![\da-f-]{8})[^\d:]+?([_./-]|(?=\d))/i;
/** A group with less data goes to the shard with the fewest placements, wherever its keys are now. */
const SIGNIFICANT_BYTES_MIN = 1024 ** 2;
/** No placement fills a shard beyond this size, at which it slows down writes. */
const HOME_BYTES_MAX = 3 * 1024 ** 3;
/** A placement that was made for size may make room for another such placement after this time. */
const REPLACEABLE_AFTER_MS = 600_000;
const TOO_MANY = 'the user has too many automatic placements';

/** Returns a table in which the linked keys are in one slot, or the reason why there is none. */
export function withLink(table: KeyPlacements, link: LinkedKeys, nowMs: number): KeyPlacements | string {
  if (areTogether(link, table)) return table;
  const isOwn = ({ automatic }: KeyPlacement): boolean => automatic?.owner === link.owner;
  const others = table.list.filter((each) => each.automatic !== undefined && !isOwn(each));
  const share = Math.ceil(
    (AUTOMATIC_PLACEMENTS_MAX - others.length) * (link.owner === 0 ? TRUSTED_SHARE : SHARE),
  );
  const quota = Math.max(share, table.list.filter(isOwn).length);

  const withKeysOf = (wider: LinkedKeys): KeyPlacements | string => {
    const keys = keysToPlace(wider, table);
    const needsFirstSlot = link.needsFirstSlot && keys.some(({ database }) => database === undefined);
    return join(table, keys, { ...link, needsFirstSlot }, nowMs);
  };
  // Keys that start with an ID have no common prefix. There are few databases, so they may exceed the quota.
  const withAllKeys = (): KeyPlacements | string => {
    const all = link.isForSize ? TOO_MANY : withKeysOf({ ...link, parts: [ALL_KEYS, ...link.parts] });
    const most = link.owner === 0 ? AUTOMATIC_PLACEMENTS_MAX - others.length : quota;
    return typeof all !== 'string' && all.list.filter(isOwn).length <= most ? all : TOO_MANY;
  };
  const mayPlace = (prefix: string): boolean =>
    ownsKeys(link, { prefix }) &&
    !overlapsSdkKeys({ prefix }) &&
    table.list.every((each) => isOwn(each) || !coversKeys({ prefix }, each));
  let next = withKeysOf(generalized(link, table.list.filter(isOwn), mayPlace));
  while (typeof next !== 'string') {
    const own = next.list.filter(isOwn);
    const isOverQuota = own.length > quota;
    const smaller: KeyPlacements | undefined =
      (isOverQuota ? withoutOldest(next, own, link, nowMs) : undefined) ??
      withWiderPrefix(next, widerPrefixes(own, isOverQuota), link, nowMs) ??
      (isOverQuota && !link.isForSize
        ? withWiderPrefix(next, commonStems(own).filter(mayPlace), link, nowMs)
        : undefined);
    if (smaller === undefined) return isOverQuota ? withAllKeys() : next;
    next = smaller;
  }
  return next;
}

/** Widens a script's link if later runs are unlikely to stay inside it. */
function generalized(
  link: LinkedKeys,
  own: readonly KeyPlacement[],
  mayPlace: (stem: string) => boolean,
): LinkedKeys {
  if (link.isForSize) return link;
  const singles = link.parts.filter((part) => isSingle(part) && !own.some((each) => coversKeys(each, part)));
  const placed = own.filter((each) => isSingle(each) && each.automatic?.isForSize === false);
  if (
    singles.length > 0 &&
    singles.length + placed.length > SINGLE_KEYS_MAX &&
    singles.every((part) => ownsKeys(link, part))
  ) {
    const all = [...singles, ...placed];
    const stems = commonStems(all).filter(mayPlace);
    const stemOf = ({ prefix }: PlacedKeys): string | undefined =>
      stems.find((stem) => prefix.startsWith(stem));
    const isScattered = new Set(all.map((each) => stemOf(each) ?? each)).size > SINGLE_KEYS_MAX;
    const wider = isScattered ? [''] : singles.flatMap((each) => stemOf(each) ?? []);
    link = { ...link, parts: [...wider.map((prefix) => ({ prefix, isExact: false })), ...link.parts] };
  }
  const parts = link.parts.map((part) => {
    const wider = { ...part, prefix: part.prefix.replace(RANDOM_ID, '') };
    return ownsKeys(link, wider) ? wider : part;
  });
  return { ...link, parts };
}

/** The stems that several of the keys have, the most frequent first. */
function commonStems(all: readonly PlacedKeys[]): string[] {
  const counts = new Map<string, number>();
  for (const stem of all.flatMap(({ prefix }) => STEM.exec(prefix)?.[0] ?? []))
    counts.set(stem, (counts.get(stem) ?? 0) + 1);
  return [...counts].sort((a, b) => b[1] - a[1]).flatMap(([stem, count]) => (count > 1 ? stem : []));
}

/** Whether the keys are one key, or have a prefix that is only an ID, such as `17:` or the start of a UUID. */
function isSingle({ prefix, isExact }: PlacedKeys): boolean {
  return isExact === true || /^(\d+|[\da-f-]{8,})[:_./-]$/i.test(prefix);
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

/** Removes the oldest placement that was made for size. Such keys are often temporary, and are renamed once. */
function withoutOldest(
  table: KeyPlacements,
  own: readonly KeyPlacement[],
  link: LinkedKeys,
  nowMs: number,
): KeyPlacements | undefined {
  const ageMsOf = ({ automatic }: KeyPlacement): number =>
    automatic?.isForSize === true ? nowMs - automatic.sinceMs : -Infinity;
  const oldest = own
    .filter((each) => ageMsOf(each) >= (link.isForSize ? REPLACEABLE_AFTER_MS : 0))
    .sort((a, b) => ageMsOf(b) - ageMsOf(a))
    .find((each) => areTogether(link, table.without(each)));
  return oldest && table.without(oldest);
}

/** The prefixes that should replace several placements, the narrowest first. */
function widerPrefixes(own: readonly KeyPlacement[], isOverQuota: boolean): string[] {
  const families = new Map<string, number>();
  for (const each of own) {
    for (const prefix of widerPrefixesOf(each)) {
      const isNumber = /^\{?\d+[:}]/.test(each.prefix.slice(prefix.length));
      const weight = isOverQuota
        ? SIBLINGS_MAX
        : each.automatic?.isForSize === true
          ? 0
          : isNumber
            ? NUMBER_WEIGHT
            : 1;
      families.set(prefix, (families.get(prefix) ?? 0) + weight);
    }
  }
  return [...families]
    .flatMap(([prefix, weight]) => (weight > SIBLINGS_MAX ? prefix : []))
    .sort((a, b) => b.length - a.length);
}

function withWiderPrefix(
  table: KeyPlacements,
  prefixes: readonly string[],
  link: LinkedKeys,
  nowMs: number,
): KeyPlacements | undefined {
  for (const prefix of prefixes) {
    const next = join(table, [{ prefix }], { ...link, needsFirstSlot: false }, nowMs);
    if (typeof next !== 'string' && next.list.length < table.list.length) return next;
  }
  return undefined;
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
