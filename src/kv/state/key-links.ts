/**
 * Notices scripts that use undeclared keys in several slots, and keeps a shard's record of them (base/linked-keys.ts).
 *
 * A script that only repeats what the record says creates no link. None of this is charged to the work budget: it takes less
 * time for each key than the check of its slot, which is charged.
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

/** A link's time is renewed this often at most. */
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
 * An immutable record of links. It has one for each first segment, and at most one without a prefix for each database. Links only
 * get wider, so each request that was recorded stays within a single link.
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

  /** Whether a recently renewed link includes the keys of these databases that begin with `bytes[0, length)`. */
  includes(databases: number, bytes: Uint8Array, length: number, nowMs: number): boolean {
    const { list } = this;
    for (let i = 0; i < list.length; i++) {
      const link = list[i] as LinkedKeys;
      const { prefix } = link;
      if (prefix.length > length || (databases & ~link.databases) !== 0) continue;
      // A prefix needs a link of its own while there is space, because it must outlast the wider one.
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

interface KeyedShard {
  readonly placements: KeyPlacements;
  /** The selected one. */
  readonly database: number;
  hash(bytes: Uint8Array, start: number, end: number): number;
}

/** The keys that the running script has used so far. It is reused for all scripts. */
export class UsedKeys {
  /** Whether a script is running. */
  isTracking = false;
  /** The keys that are added now are the script's `KEYS`. */
  isDeclaring = false;
  /** The links of the request's scripts, which count only if the request succeeds. */
  readonly found: LinkedKeys[] = [];
  /** The script declares no keys, so it gets to their shard only if they are placed. */
  private needsPlacement = false;
  /** Hashes of the declared keys with their databases. */
  private readonly declared = new Set<number>();
  private hasUndeclared = false;
  private slot = NO_KEY_YET;
  private spansSlots = false;
  private databases = 0;
  /** All keys begin with `common[0, commonLength)`. */
  private readonly common = new Uint8Array(LINK_PREFIX_BYTES_MAX);
  private commonLength = 0;

  /** A request begins, or has failed. */
  reset(): void {
    this.isTracking = false;
    if (this.found.length > 0) this.found.length = 0;
  }

  beginScript(keyCount: number): void {
    this.isTracking = this.isDeclaring = true;
    this.needsPlacement = keyCount === 0;
    this.declared.clear();
    this.hasUndeclared = false;
    this.slot = NO_KEY_YET;
    this.spansSlots = false;
    this.databases = 0;
  }

  add(shard: KeyedShard, bytes: Uint8Array, start: number, end: number): void {
    const { placements, database } = shard;
    if (!this.hasUndeclared) {
      // V8 stores 30 bits without allocating.
      const id = (shard.hash(bytes, start, end) ^ database) & 0x3fffffff;
      if (this.isDeclaring) this.declared.add(id);
      else this.hasUndeclared = !this.declared.has(id);
    }
    const slot = this.spansSlots ? this.slot : placements.slotOf(database, bytes, start, end);
    this.addInSlot(slot, database, bytes, start, end);
    this.spansSlots ||= this.needsPlacement && placements.match(database, bytes, start, end) === undefined;
  }

  /** Adds all keys that match a pattern, and are in this slot or in `ANY_SLOT`. */
  addPattern(slot: number, database: number, pattern: Uint8Array): void {
    this.addInSlot(slot, database, pattern, 0, pattern.length);
    this.spansSlots ||= slot === ANY_SLOT;
    this.hasUndeclared = true;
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

  /** Adds the script's link to `found`, unless it has failed, would also work across shards, or `known` has the link already. */
  endScript(hasSucceeded: boolean, known: KeyLinks, nowMs: number): void {
    this.isTracking = false;
    if (!hasSucceeded || !this.spansSlots || !this.hasUndeclared) return;
    const { common, databases } = this;
    let length = 0;
    for (let at = 0; at < this.commonLength; at++) {
      const byte = common[at] as number;
      if ((at === 0 ? FIRST_BYTES : LATER_BYTES)[byte] === 0) break;
      if (byte === COLON) length = at + 1;
    }
    if (known.includes(databases, common, length, nowMs)) return;
    addTo(this.found, {
      databases,
      prefix: String.fromCharCode(...common.subarray(0, length)),
      usedMs: nowMs,
    });
  }
}
