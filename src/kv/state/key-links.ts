/**
 * Detects requests that use keys from several slots together, because splitting the shard could slow down or break
 * them. The shard records each such use as a *link*: the keys' databases and common prefix (base/linked-keys.ts).
 *
 * Tracking allocates nothing if an existing link covers the request's keys. It doesn't count toward the limit on a
 * request's work (the work budget). Checking each key's slot already counts, and takes longer than tracking the key.
 */
import {
  ByteWriter,
  LINK_KEPT_MS,
  LINK_PREFIX_BYTES_MAX,
  LINKED_PREFIXES_MAX,
  putLinks,
  segmentOf,
  type KeyPlacements,
  type LinkedKeys,
} from '../../base/index.js';
import { Digest } from '../table/hashing.js';

/** The minimum interval between renewals of a link's timestamp. */
const RENEW_MS = 3_600_000;
const COLON = 0x3a;
const NO_KEY_YET = -2;
/** Stands for keys that may be in any slot. */
export const ANY_SLOT = -1;

const bytesMatching = (pattern: RegExp): Uint8Array =>
  Uint8Array.from({ length: 256 }, (_, byte) => Number(pattern.test(String.fromCharCode(byte))));
const FIRST_BYTES = bytesMatching(/\w/);
const LATER_BYTES = bytesMatching(/[\w.@/:-]/);

/**
 * An immutable record of links. Links whose prefixes are the same up to the first colon are merged into one. Each
 * database also has at most one link without a prefix. Merging can only shorten a prefix, so a single link still covers
 * all the keys of each recorded request.
 */
export class KeyLinks {
  readonly digest = new Digest();

  constructor(readonly list: readonly LinkedKeys[]) {
    const w = new ByteWriter(64);
    putLinks(w, list);
    this.digest.begin();
    this.digest.bytes(w.buffer, 0, w.length);
    this.digest.end();
    this.digest.forget();
  }

  /** Adds the links, and drops those that have expired at `nowMs`. */
  with(added: readonly LinkedKeys[], nowMs: number): KeyLinks {
    const isRecent = ({ usedMs }: LinkedKeys): boolean => nowMs - usedMs < LINK_KEPT_MS;
    const list = this.list.filter(isRecent);
    for (const link of added.filter(isRecent)) addTo(list, link);
    return new KeyLinks(list);
  }

  /**
   * Whether a recently renewed link covers all keys that begin with `bytes[0, length)` in `databases`, which is a bit
   * mask.
   */
  includes(databases: number, bytes: Uint8Array, length: number, nowMs: number): boolean {
    const { list } = this;
    for (let i = 0; i < list.length; i++) {
      const link = list[i] as LinkedKeys;
      const { prefix } = link;
      if (prefix.length > length || (databases & ~link.databases) !== 0) continue;
      // Keys with a prefix need their own link, so that they stay linked after a database-wide link (no prefix)
      // expires. A database-wide link therefore covers them only once the limit on prefixes is reached.
      if (prefix === '' && length > 0 && list.length <= LINKED_PREFIXES_MAX) continue;
      let at = 0;
      while (at < prefix.length && prefix.charCodeAt(at) === bytes[at]) at++;
      if (at === prefix.length && nowMs - link.usedMs < RENEW_MS) return true;
    }
    return false;
  }
}

export const NO_LINKS = new KeyLinks([]);

function addTo(list: LinkedKeys[], link: LinkedKeys): void {
  const segment = segmentOf(link.prefix);
  const at = list.findIndex(
    ({ prefix, databases }) =>
      segmentOf(prefix) === segment && (segment !== '' || (databases & link.databases) !== 0),
  );
  const known = list[at];
  if (known !== undefined) {
    list[at] = {
      databases: known.databases | link.databases,
      prefix: commonPrefix(known.prefix, link.prefix),
      usedMs: Math.max(known.usedMs, link.usedMs),
    };
  } else if (segment === '' || list.filter(({ prefix }) => prefix !== '').length < LINKED_PREFIXES_MAX)
    list.push(link);
  else addTo(list, { ...link, prefix: '' });
}

function commonPrefix(a: string, b: string): string {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length++;
  return a.slice(0, a.slice(0, length).lastIndexOf(':') + 1);
}

/** The keys that the running request has used so far. It is reused for all requests. */
export class UsedKeys {
  /** Whether the request needs all its keys in one shard. */
  isTracking = false;
  /**
   * Set for a script that declares no keys. Such a script is routed to the right shard only if the keys that it uses
   * have a placement: a rule that keeps a prefix or database in one shard.
   */
  needsPlacement = false;
  private slot = NO_KEY_YET;
  private spansSlots = false;
  private databases = 0;
  /** All keys begin with `common[0, commonLength)`. */
  private readonly common = new Uint8Array(LINK_PREFIX_BYTES_MAX);
  private commonLength = 0;

  begin(): void {
    this.isTracking = true;
    this.needsPlacement = false;
    this.slot = NO_KEY_YET;
    this.spansSlots = false;
    this.databases = 0;
  }

  add(placements: KeyPlacements, database: number, bytes: Uint8Array, start: number, end: number): void {
    const slot = this.spansSlots ? this.slot : placements.slotOf(database, bytes, start, end);
    this.addInSlot(slot, database, bytes, start, end);
    this.spansSlots ||= this.needsPlacement && placements.match(database, bytes, start, end) === undefined;
  }

  /** Adds all keys that match a pattern and are in `slot`, which may be `ANY_SLOT`. */
  addPattern(slot: number, database: number, pattern: Uint8Array): void {
    this.addInSlot(slot, database, pattern, 0, pattern.length);
    this.spansSlots ||= slot === ANY_SLOT;
  }

  private addInSlot(slot: number, database: number, bytes: Uint8Array, start: number, end: number): void {
    const { common } = this;
    let length = 0;
    if (this.slot === NO_KEY_YET) {
      this.slot = slot;
      for (const most = Math.min(end - start, common.length); length < most; length++)
        common[length] = bytes[start + length] as number;
    } else {
      this.spansSlots ||= slot !== this.slot;
      const most = Math.min(end - start, this.commonLength);
      while (length < most && common[length] === bytes[start + length]) length++;
    }
    this.commonLength = length;
    this.databases |= 1 << database;
  }

  /**
   * Finishes the request and returns its link. Returns null if its keys were all in one slot, or if `known` already has
   * the link.
   */
  end(known: KeyLinks, nowMs: number): LinkedKeys | null {
    this.isTracking = false;
    if (!this.spansSlots) return null;
    const { common, databases } = this;
    let length = 0;
    for (let at = 0; at < this.commonLength; at++) {
      const byte = common[at] as number;
      if ((at === 0 ? FIRST_BYTES : LATER_BYTES)[byte] === 0) break;
      if (byte === COLON) length = at + 1;
    }
    if (known.includes(databases, common, length, nowMs)) return null;
    return { databases, prefix: String.fromCharCode(...common.subarray(0, length)), usedMs: nowMs };
  }
}
