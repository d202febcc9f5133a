/**
 * A *link* describes keys that have to be in one shard (docs/design/moving-keys.md#automatic-placement). It names prefixes
 * where it can, because later requests of the same kind are likely to use other keys with those prefixes.
 *
 *   list:  u8 count | link…
 *   link:  u8 flags | u16 databases | u32 owner | u64 usedMs | u8 count | (u8 isExact | string16 prefix)…
 *          | u8 count | string16 owned prefix…
 */
import { encodeUtf8 } from './utf8.js';
import { type ByteReader, type ByteWriter, ShortBytesError } from './bytes.js';
import type { GroupId, Slot } from './ids.js';
import {
  areSameKeys,
  coversKeys,
  type KeyPlacements,
  placeCommandOf,
  type PlacedKeys,
} from './key-placements.js';
import { hasSlot, hasSlots, type SlotRange } from './ownership.js';

/**
 * How long a link and an automatic placement are kept after their last use, which is long enough to cover a weekend.
 * The value affects the results of replicated commands, so changing it requires a new cluster version.
 */
export const LINK_KEPT_MS = 3 * 24 * 3_600_000;
/** A key that is longer, or isn't printable ASCII, is named by a shorter prefix: `bull:` for `bull:café:1`. */
export const LINK_PREFIX_BYTES_MAX = 128;
/** The maximum number of a link's parts, and of its owned prefixes. */
export const LINK_PARTS_MAX = 8;
const DATABASES = 16;
const FLAGS = ['isForSize', 'needsFirstSlot', 'isPlaced'] as const;
const PRINTABLE = /^[ -~]*$/;
/** A first segment that needs no quoting in a shell. */
const PLAIN_SEGMENT = /^\w[\w.@/-]*:/;

/** The keys with a prefix, or a single key. The prefix is printable ASCII, and is empty for all keys. */
export interface LinkPart {
  readonly prefix: string;
  readonly isExact: boolean;
}

export const ALL_KEYS: LinkPart = { prefix: '', isExact: false };

/** The user whose request needs a link. */
export interface LinkOwner {
  /** 0 for users who may write all keys. Otherwise a hash of the user's key rules. */
  readonly owner: number;
  /** The user may write all keys with these prefixes. No other keys are placed for this user. */
  readonly ownedPrefixes: readonly string[];
}

export interface LinkedKeys extends LinkOwner {
  /** One bit for each database. */
  readonly databases: number;
  readonly parts: readonly LinkPart[];
  /** True for a request that would copy too much between shards, and false for a script with undeclared keys. */
  readonly isForSize: boolean;
  /** The script has no key that could route it, so it runs in the shard of slot 0 unless its database is placed. */
  readonly needsFirstSlot: boolean;
  /** The link only records that an automatic placement, which is its one part, is still in use. */
  readonly isPlaced: boolean;
  /** The log time when the keys were last used together. It is updated at most once an hour. */
  readonly usedMs: number;
}

export function putLinks(w: ByteWriter, links: readonly LinkedKeys[]): void {
  w.u8(links.length);
  for (const link of links) putLink(w, link);
}

export function putLink(w: ByteWriter, link: LinkedKeys): void {
  w.u8(FLAGS.reduce((bits, name, at) => bits | (Number(link[name]) << at), 0));
  w.u16(link.databases);
  w.u32(link.owner);
  w.u64(link.usedMs);
  w.u8(link.parts.length);
  for (const { prefix, isExact } of link.parts) {
    w.u8(Number(isExact));
    w.string16(prefix);
  }
  w.u8(link.ownedPrefixes.length);
  for (const prefix of link.ownedPrefixes) w.string16(prefix);
}

/** @throws ShortBytesError */
export function readLinks(r: ByteReader): LinkedKeys[] {
  return Array.from({ length: r.u8() }, () => readLink(r));
}

/** @throws ShortBytesError */
export function readLink(r: ByteReader): LinkedKeys {
  const [bits, databases, owner, usedMs] = [r.u8(), r.u16(), r.u32(), r.u64()];
  const parts = Array.from({ length: r.u8() }, () => ({ isExact: r.u8() === 1, prefix: r.string16() }));
  const ownedPrefixes = Array.from({ length: r.u8() }, () => r.string16());
  const isValid =
    databases !== 0 &&
    parts.length > 0 &&
    Math.max(parts.length, ownedPrefixes.length) <= LINK_PARTS_MAX &&
    parts.every(({ prefix, isExact }) => isLinkPrefix(prefix) && !(isExact && prefix === '')) &&
    ownedPrefixes.every(isLinkPrefix);
  if (!isValid) throw new ShortBytesError('invalid linked keys');
  const has = (flag: (typeof FLAGS)[number]): boolean => (bits & (1 << FLAGS.indexOf(flag))) !== 0;
  return {
    databases,
    parts,
    owner,
    ownedPrefixes,
    usedMs,
    isForSize: has('isForSize'),
    needsFirstSlot: has('needsFirstSlot'),
    isPlaced: has('isPlaced'),
  };
}

export function isLinkPrefix(text: string): boolean {
  return text.length <= LINK_PREFIX_BYTES_MAX && PRINTABLE.test(text);
}

/** Identifies a link, apart from its time. */
export function linkIdOf(link: LinkedKeys): string {
  const parts = link.parts
    .map(({ prefix, isExact }) => `${Number(isExact)}${prefix}`)
    .sort((a, b) => (a < b ? -1 : 1));
  return [link.owner, link.databases, ...FLAGS.map((name) => link[name]), ...parts].join('\n');
}

export function ownsKeys({ ownedPrefixes }: LinkOwner, { prefix }: PlacedKeys): boolean {
  return ownedPrefixes.some((owned) => prefix.startsWith(owned));
}

/**
 * Returns what has to be placed in one slot to keep the linked keys together. If the user owns only some keys of a part,
 * those stand for the part. A placed database stands for all parts, because it overrides their placements.
 */
export function keysToPlace(link: LinkedKeys, placements: KeyPlacements): PlacedKeys[] {
  const parts = link.parts.flatMap((part): PlacedKeys[] => {
    const owned = link.ownedPrefixes.map((prefix) => ({ prefix })).filter((keys) => coversKeys(part, keys));
    return ownsKeys(link, part) || owned.length === 0 ? [part] : owned;
  });
  const isWhole = parts.some(({ prefix }) => prefix === '');
  return databasesOf(link)
    .flatMap((database) => (isWhole || placements.ofDatabase(database) ? { database, prefix: '' } : parts))
    .filter((keys, at, all) => all.findIndex((other) => areSameKeys(other, keys)) === at);
}

/** Returns the slots in which the link's keys are, or null if the keys can be in any slot. */
export function slotsOfLink(link: LinkedKeys, placements: KeyPlacements): Set<Slot> | null {
  const all = keysToPlace(link, placements);
  const slots = all.map((keys) => {
    if (keys.database !== undefined) return placements.ofDatabase(keys.database)?.slot;
    const database = databasesOf(link).find((each) => placements.ofDatabase(each) === undefined) ?? 0;
    const bytes = encodeUtf8(keys.prefix);
    return keys.isExact === true
      ? placements.slotOf(database, bytes)
      : placements.slotOfPrefix(database, bytes);
  });
  if (link.needsFirstSlot && all.some(({ database }) => database === undefined)) slots.push(0);
  return slots.includes(undefined) ? null : new Set(slots as Slot[]);
}

/** Whether the linked keys are in one slot, so that no split can separate them. */
export function areTogether(link: LinkedKeys, placements: KeyPlacements): boolean {
  return slotsOfLink(link, placements)?.size === 1;
}

export function recentLinks(links: readonly LinkedKeys[], nowMs: number): LinkedKeys[] {
  return links.filter(({ usedMs }) => nowMs - usedMs < LINK_KEPT_MS);
}

/** Returns the recent links that still need a placement. */
export function activeLinks(
  links: readonly LinkedKeys[],
  placements: KeyPlacements,
  nowMs: number,
): LinkedKeys[] {
  return recentLinks(links, nowMs).filter((link) => !link.isPlaced && !areTogether(link, placements));
}

/** Returns the active links that would be broken if their shard kept only the slots in `kept`. */
export function separatedLinks(
  links: readonly LinkedKeys[],
  placements: KeyPlacements,
  kept: SlotRange,
): LinkedKeys[] {
  if (!hasSlots(kept)) return [];
  return links.filter((link) => {
    const slots = slotsOfLink(link, placements);
    return slots === null || new Set([...slots].map((slot) => hasSlot(kept, slot))).size > 1;
  });
}

function databasesOf({ databases }: LinkedKeys): number[] {
  return Array.from({ length: DATABASES }, (_, database) => database).filter((at) => (databases >> at) & 1);
}

// Messages for an operator.

/** The first segment, with its colon, that all of the linked keys have. Empty if there is none. */
export function segmentOf({ parts }: LinkedKeys): string {
  const segment = PLAIN_SEGMENT.exec(parts[0]?.prefix ?? '')?.[0] ?? '';
  return parts.every(({ prefix }) => prefix.startsWith(segment)) ? segment : '';
}

/**
 * Returns the link to report first. It prefers one that takes a whole database, because keeping that database in one slot
 * (`quorate place`) also keeps the keys of each of its prefixes together.
 */
export function widestLink(links: readonly LinkedKeys[]): LinkedKeys | undefined {
  return links.find((link) => segmentOf(link) === '') ?? links[0];
}

export function describeLink(link: LinkedKeys): string {
  const databases = databasesOf(link);
  if (segmentOf(link) !== '') return `keys with the prefix ${segmentOf(link)}`;
  return `keys of database${databases.length > 1 ? 's' : ''} ${databases.join(', ')}`;
}

/** Returns the commands that keep the linked keys together through any split. */
export function placeCommandsOf(link: LinkedKeys): string[] {
  const prefix = link.needsFirstSlot ? '' : segmentOf(link);
  return [...new Set(databasesOf(link).map((database) => placeCommandOf(prefix, database)))];
}

const SEPARATION = /^scripts have been using undeclared keys with the prefix (\S+) in shard (\d+),/;

/** Returns the message that explains why a slot migration is rejected. */
export function separationText(link: LinkedKeys, shard: GroupId): string {
  return separationWith(describeLink(link), shard, ` with: ${placeCommandsOf(link).join('; ')}`);
}

/** Redacts the prefix in a `separationText`, unless `mayShow` allows it. Any other text is returned unchanged. */
export function hideLinkedPrefix(text: string, mayShow: (prefix: string) => boolean): string {
  const [, prefix, shard] = SEPARATION.exec(text) ?? [];
  if (prefix === undefined || mayShow(prefix)) return text;
  return separationWith("keys that you don't have permission to read", Number(shard), ' with quorate place');
}

function separationWith(keys: string, shard: GroupId, how: string): string {
  return (
    `scripts have been using undeclared ${keys} in shard ${shard}, and this could separate them. ` +
    `Keep them in one slot${how}. To separate them anyway, use --force`
  );
}
