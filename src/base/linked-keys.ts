/**
 * Linked keys are keys in different slots that one atomic request has used together. A shard split could slow down or
 * break such requests (docs/decisions/0114-balancing.md). Links are tracked by database and prefix rather than by key,
 * because later requests of the same kind are likely to use other keys with that prefix.
 *
 *   list:  u8 count | (u16 databases | string16 prefix | u64 usedMs)…
 */
import { type ByteReader, type ByteWriter, encodeUtf8, ShortBytesError } from './bytes.js';
import type { GroupId, Slot } from './ids.js';
import { type KeyPlacements, placeCommandOf } from './key-placements.js';
import { hasSlot, hasSlots, type SlotRange } from './ownership.js';

/**
 * How long a link is remembered, which is long enough to cover a weekly job. The value affects the results of
 * replicated commands, so changing it requires a new cluster version.
 */
export const LINK_KEPT_MS = 8 * 24 * 3_600_000;
export const LINK_PREFIX_BYTES_MAX = 48;
/** The maximum number of linked prefixes. Beyond it, a link is recorded for the whole database instead of a prefix. */
export const LINKED_PREFIXES_MAX = 32;
const DATABASES = 16;
/** Allows only characters that need no quoting in a shell and aren't terminal control codes. */
const PREFIX = /^(\w[\w.@/:-]*:)?$/;

export interface LinkedKeys {
  /** One bit for each database. */
  readonly databases: number;
  /** The keys' common prefix, ending in a colon. Empty if they have none. */
  readonly prefix: string;
  /** The log time when the keys were last used together. It is updated at most once an hour. */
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
  if (count > LINKED_PREFIXES_MAX + DATABASES)
    throw new ShortBytesError(`too many linked prefixes: ${count}`);
  return Array.from({ length: count }, () => {
    const link = { databases: r.u16(), prefix: r.string16(), usedMs: r.u64() };
    if (link.databases === 0 || link.prefix.length > LINK_PREFIX_BYTES_MAX || !PREFIX.test(link.prefix))
      throw new ShortBytesError('invalid linked keys');
    return link;
  });
}

/** Returns the links that are recent and whose keys haven't since been placed in a single slot. */
export function activeLinks(
  links: readonly LinkedKeys[],
  placements: KeyPlacements,
  nowMs: number,
): LinkedKeys[] {
  return links.filter((link) => nowMs - link.usedMs < LINK_KEPT_MS && slotsOf(link, placements)?.size !== 1);
}

/** Returns the active links that would be broken if their shard kept only the slots in `kept`. */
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

/** Returns the slots in which the link's keys are placed, or null if the keys can be in any slot. */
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

/**
 * Returns the link to report first. It prefers a link for a whole database, because keeping that database in one slot
 * (`quorate place`) also keeps the keys of each of its prefixes together.
 */
export function widestLink(links: readonly LinkedKeys[]): LinkedKeys | undefined {
  return links.find(({ prefix }) => prefix === '') ?? links[0];
}

export function describeLink(link: LinkedKeys): string {
  const databases = databasesOf(link);
  if (link.prefix !== '') return `keys with the prefix ${segmentOf(link.prefix)}`;
  return `keys of database${databases.length > 1 ? 's' : ''} ${databases.join(', ')}`;
}

/** Returns the commands that keep the linked keys together through any split. */
export function placeCommandsOf(link: LinkedKeys): string[] {
  return [...new Set(databasesOf(link).map((database) => placeCommandOf(segmentOf(link.prefix), database)))];
}

const SEPARATION =
  /^transactions or scripts have been using keys with the prefix (\S+) together in shard (\d+),/;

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
    `transactions or scripts have been using ${keys} together in shard ${shard}, and this could separate them. ` +
    `Keep them in one slot${how}. To separate them anyway, use --force`
  );
}
