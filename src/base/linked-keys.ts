/**
 * Linked keys: keys that one atomic request has used together although they are in different slots. A split would slow down or
 * break such requests (docs/decisions/0114-balancing.md). They are known by database and prefix, since the next request will have other keys.
 *
 *   list:  u8 count | (u16 databases | string16 prefix | u64 usedMs)…
 */
import { type ByteReader, type ByteWriter, encodeUtf8, ShortBytesError } from './bytes.js';
import type { GroupId, Slot } from './ids.js';
import { type KeyPlacements, placeCommandOf } from './key-placements.js';
import { hasSlot, hasSlots, type SlotRange } from './ownership.js';

/** Long enough for a weekly job. It decides results, so it belongs to the cluster version. */
export const LINK_KEPT_MS = 8 * 24 * 3_600_000;
export const LINK_PREFIX_BYTES_MAX = 48;
/** Further prefixes count as their whole database. */
export const LINKED_PREFIXES_MAX = 32;
const DATABASES = 16;
/** Only characters that need no quotes in a shell, and can't control a terminal. */
const PREFIX = /^(\w[\w.@/:-]*:)?$/;

export interface LinkedKeys {
  /** One bit for each database. */
  readonly databases: number;
  /** What all the keys begin with, up to a colon; empty if they have nothing in common. */
  readonly prefix: string;
  /** The log time of their last use together, up to an hour early. */
  readonly usedMs: number;
}

export function putLinks(w: ByteWriter, links: readonly LinkedKeys[]): void {
  w.u8(links.length);
  for (const { databases, prefix, usedMs } of links) {
    w.u16(databases);
    w.string16(prefix);
    w.u64(usedMs);
  }
}

/** @throws ShortBytesError */
export function readLinks(r: ByteReader): LinkedKeys[] {
  const count = r.u8();
  if (count > LINKED_PREFIXES_MAX + DATABASES) throw new ShortBytesError(`${count} linked prefixes`);
  return Array.from({ length: count }, () => {
    const link = { databases: r.u16(), prefix: r.string16(), usedMs: r.u64() };
    if (link.databases === 0 || link.prefix.length > LINK_PREFIX_BYTES_MAX || !PREFIX.test(link.prefix))
      throw new ShortBytesError('linked keys');
    return link;
  });
}

/** The links that still count: they are recent, and no placement has put their keys into one slot since. */
export function activeLinks(
  links: readonly LinkedKeys[],
  placements: KeyPlacements,
  nowMs: number,
): LinkedKeys[] {
  return links.filter((link) => nowMs - link.usedMs < LINK_KEPT_MS && slotsOf(link, placements)?.size !== 1);
}

/** Those of a shard's active links that are cut if it keeps only the slots `kept`. */
export function separatedLinks(
  links: readonly LinkedKeys[],
  placements: KeyPlacements,
  kept: SlotRange,
): LinkedKeys[] {
  if (!hasSlots(kept)) return [];
  return links.filter((link) => {
    const slots = slotsOf(link, placements);
    return slots === null || new Set([...slots].map((slot) => hasSlot(kept, slot))).size > 1;
  });
}

/** Null if the keys may be in any slot. */
function slotsOf(link: LinkedKeys, placements: KeyPlacements): Set<Slot> | null {
  const slots = databasesOf(link).map(
    (database) => placements.match(database, encodeUtf8(link.prefix))?.slot,
  );
  return slots.includes(undefined) ? null : new Set(slots as Slot[]);
}

function databasesOf({ databases }: LinkedKeys): number[] {
  return Array.from({ length: DATABASES }, (_, database) => database).filter((at) => (databases >> at) & 1);
}

/** The first segment of the prefix, with its colon. */
export function segmentOf(prefix: string): string {
  return prefix.slice(0, prefix.indexOf(':') + 1);
}

// Words for people.

/** The link to name first: a whole database before a prefix, since placing the database also places its prefixes. */
export function widestLink(links: readonly LinkedKeys[]): LinkedKeys | undefined {
  return links.find(({ prefix }) => prefix === '') ?? links[0];
}

export function describeLink(link: LinkedKeys): string {
  const databases = databasesOf(link);
  if (link.prefix !== '') return `keys with the prefix ${segmentOf(link.prefix)}`;
  return `keys of database${databases.length > 1 ? 's' : ''} ${databases.join(', ')}`;
}

/** The commands that keep the linked keys together, whatever is split. */
export function placeCommandsOf(link: LinkedKeys): string[] {
  return [...new Set(databasesOf(link).map((database) => placeCommandOf(segmentOf(link.prefix), database)))];
}

const SEPARATION =
  /^transactions or scripts have been using keys with the prefix (\S+) together in shard (\d+),/;

/** Why a hand-over from this shard is refused. */
export function separationText(link: LinkedKeys, shard: GroupId): string {
  return separationWith(describeLink(link), shard, ` with: ${placeCommandsOf(link).join('; ')}`);
}

/** Takes the prefix out of a `separationText`, unless it may be shown. Any other text is returned as it is. */
export function hideLinkedPrefix(text: string, mayShow: (prefix: string) => boolean): string {
  const [, prefix, shard] = SEPARATION.exec(text) ?? [];
  if (prefix === undefined || mayShow(prefix)) return text;
  return separationWith('keys that you may not read', Number(shard), ' with quorate place');
}

function separationWith(keys: string, shard: GroupId, how: string): string {
  return (
    `transactions or scripts have been using ${keys} together in shard ${shard}, and this could separate them. ` +
    `Keep them in one slot${how}. To separate them anyway, use --force`
  );
}
