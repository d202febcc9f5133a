/**
 * Finds out which keys a request needs in one shard, and describes them as a link (foundation/base/linked-keys.ts).
 *
 * Tracking allocates nothing unless a link has to be added or renewed. It doesn't count toward the work budget. Checking
 * each key's slot already counts, and takes about as long.
 */
import {
  ALL_KEYS,
  hashBytes,
  hasSlot,
  LINK_KEPT_MS,
  LINK_PARTS_MAX,
  LINK_PREFIX_BYTES_MAX,
  overlapsSdkKeys,
  slotOfKey,
  type KeyPlacement,
  type KeyPlacements,
  type LinkedKeys,
  type LinkOwner,
  type LinkPart,
  type OwnedKeys,
} from '../../../foundation/base/index.js';
import { LINK_RENEW_MS, LINKS_MAX, OWNER_LINKS_MAX, useOf, type KeyLinks } from './key-links.js';

/** Stands for keys that may be in any slot. */
export const ANY_SLOT = -1;
const NO_KEY_YET = -2;
/** A transaction records the links of this many scripts. */
const FOUND_LINKS_MAX = 4;
const FILTER_BITS = 2048;
const [COLON, OPEN_BRACE, CLOSE_BRACE] = [0x3a, 0x7b, 0x7d];
const ANY_USER: LinkOwner = { owner: 0, ownedPrefixes: [''] };
/** A command such as SORT doesn't carry its user's rules, so the gateway completes its link (`withKnownUser`). */
export const UNKNOWN_USER: LinkOwner = { owner: 1, ownedPrefixes: [] };

/** The length of the longest start of a key that a link can name. */
function namedLength(bytes: Uint8Array, start: number, end: number): number {
  const most = Math.min(end, start + LINK_PREFIX_BYTES_MAX);
  let at = start;
  while (at < most && (bytes[at] as number) >= 0x20 && (bytes[at] as number) <= 0x7e) at++;
  return at - start;
}

/** The length of a key up to the end of its hash tag, or 0. The SDK reaches a slot with a leading tag such as `{12}`. */
function tagLength(bytes: Uint8Array, start: number, length: number): number {
  const second = bytes[start + 1] as number;
  if (bytes[start] === OPEN_BRACE && second >= 0x30 && second <= 0x39) return 0;
  let open = 0;
  while (open < length && bytes[start + open] !== OPEN_BRACE) open++;
  for (let at = open + 1; at < length; at++)
    if (bytes[start + at] === CLOSE_BRACE) return at === open + 1 ? 0 : at + 1;
  return 0;
}

/** The length of a key's first `length` bytes up to their last colon, or 0. */
function segmentsLength(bytes: Uint8Array, start: number, length: number): number {
  while (length > 0 && bytes[start + length - 1] !== COLON) length--;
  return length;
}

/** A `LinkPart` that can change without allocating. */
class Part {
  readonly bytes = new Uint8Array(LINK_PREFIX_BYTES_MAX);
  length = 0;
  isExact = false;

  commonLength(bytes: Uint8Array, start: number, end: number): number {
    const most = Math.min(this.length, end - start);
    let same = 0;
    while (same < most && this.bytes[same] === bytes[start + same]) same++;
    return same;
  }

  covers(bytes: Uint8Array, start: number, end: number, isPrefix: boolean): boolean {
    if (this.isExact && (isPrefix || this.length !== end - start)) return false;
    return this.commonLength(bytes, start, end) === this.length;
  }

  isInside({ prefix, isExact }: LinkPart): boolean {
    if (isExact ? !this.isExact || prefix.length !== this.length : prefix.length > this.length) return false;
    let at = prefix.length;
    while (at > 0 && prefix.charCodeAt(at - 1) === this.bytes[at - 1]) at--;
    return at === 0;
  }
}

/**
 * Summarizes keys by their prefixes, which end with the hash tag or else the last colon. A key without a prefix is a part by
 * itself. Too many parts are merged by their longest common prefix. If they have none, the summary is "all keys".
 */
class KeySummary {
  databases = 0;
  private readonly parts: Part[] = [];
  private count = 0;
  private isAll = false;

  /** With `prefersNames`, a colon doesn't give a key a prefix. */
  constructor(private readonly prefersNames = false) {}

  clear(): void {
    this.databases = this.count = 0;
    this.isAll = false;
  }

  /** Adds a key or, with `isPrefix`, all keys that start with these bytes. */
  add(database: number, bytes: Uint8Array, start: number, end: number, isPrefix: boolean): void {
    this.databases |= 1 << database;
    if (this.isAll) return;
    for (let i = 0; i < this.count; i++)
      if ((this.parts[i] as Part).covers(bytes, start, end, isPrefix)) return;
    const named = namedLength(bytes, start, end);
    const hasName = !isPrefix && named > 0 && named === end - start;
    let length = tagLength(bytes, start, named);
    if (length === 0 && !(hasName && this.prefersNames)) length = segmentsLength(bytes, start, named);
    // A pattern such as `job*` states its prefix, even without a colon.
    if (length === 0 && isPrefix && !overlapsSdkKeys({ prefix: textOf(bytes.subarray(start), named) }))
      length = named;
    this.isAll = length === 0 && !hasName;
    if (this.isAll) return;
    const part = (this.parts[this.count++] ??= new Part());
    part.isExact = length === 0;
    part.length = length || named;
    for (let at = 0; at < part.length; at++) part.bytes[at] = bytes[start + at] as number;
    this.dropInside(part);
    if (this.count > LINK_PARTS_MAX) this.mergeClosest();
  }

  private dropInside(outer: Part): void {
    const { parts } = this;
    let kept = 0;
    for (let i = 0; i < this.count; i++) {
      const part = parts[i] as Part;
      if (part !== outer && outer.covers(part.bytes, 0, part.length, !part.isExact)) continue;
      parts[i] = parts[kept] as Part;
      parts[kept++] = part;
    }
    this.count = kept;
  }

  private mergeClosest(): void {
    let closest: Part | null = null;
    let longest = 0;
    for (let i = 1; i < this.count; i++) {
      const part = this.parts[i] as Part;
      for (let j = 0; j < i; j++) {
        const same = (this.parts[j] as Part).commonLength(part.bytes, 0, part.length);
        const length = segmentsLength(part.bytes, 0, same);
        if (length <= longest) continue;
        closest = part;
        longest = length;
      }
    }
    if (closest === null) return void (this.isAll = true);
    closest.length = longest;
    closest.isExact = false;
    this.dropInside(closest);
  }

  isInside({ databases, parts }: LinkedKeys): boolean {
    // Keys with a prefix need their own link, so that they don't keep a link on all keys from expiring.
    if ((this.databases & ~databases) !== 0 || this.isAll !== (parts[0]?.prefix === '')) return false;
    for (let i = 0; i < this.count; i++) {
      let at = 0;
      while (at < parts.length && !(this.parts[i] as Part).isInside(parts[at] as LinkPart)) at++;
      if (at === parts.length) return false;
    }
    return true;
  }

  toParts(): LinkPart[] {
    if (this.isAll) return [ALL_KEYS];
    return this.parts
      .slice(0, this.count)
      .map(({ bytes, length, isExact }) => ({ prefix: textOf(bytes, length), isExact }));
  }
}

function textOf(bytes: Uint8Array, length: number): string {
  return String.fromCharCode(...bytes.subarray(0, length));
}

function linkOf(databases: number, parts: readonly LinkPart[], user: LinkOwner): LinkedKeys {
  const isUsed = (owned: string): number =>
    Number(parts.some(({ prefix }) => prefix.startsWith(owned) || owned.startsWith(prefix)));
  const ownedPrefixes = user.ownedPrefixes.toSorted((a, b) => isUsed(b) - isUsed(a)).slice(0, LINK_PARTS_MAX);
  const flags = { isForSize: false, needsFirstSlot: false, isPlaced: false };
  return { databases, parts, owner: user.owner, ownedPrefixes, usedMs: 0, ...flags };
}

/** Returns the link for a request that is too large to run across shards, or null if it would take whole databases. */
export function linkOfDeclaredKeys(
  keys: readonly { readonly database: number; readonly bytes: Uint8Array }[],
  user: LinkOwner,
): LinkedKeys | null {
  const summary = new KeySummary(true);
  for (const { database, bytes } of keys) summary.add(database, bytes, 0, bytes.length, false);
  const parts = summary.toParts();
  if (parts.length === 0 || parts.some(({ prefix }) => prefix === '')) return null;
  return { ...linkOf(summary.databases, parts, user), isForSize: true };
}

export function withKnownUser(link: LinkedKeys, user = UNKNOWN_USER): LinkedKeys {
  const isUnknown = link.owner === UNKNOWN_USER.owner && link.ownedPrefixes.length === 0;
  return isUnknown ? linkOf(link.databases, link.parts, user) : link;
}

/** Returns the link for SWAPDB, which only a user who may write all keys can run. */
export function linkOfDatabases(first: number, second: number): LinkedKeys {
  return linkOf((1 << first) | (1 << second), [ALL_KEYS], ANY_USER);
}

/** The keys that the running request has used so far. It is reused for all requests. */
export class UsedKeys {
  /** Whether `add` must be called for each key. */
  isTracking = false;
  /** The links that the shard must add or renew if the request succeeds. */
  readonly found: LinkedKeys[] = [];
  /** A placement of one of the request's keys that was made because of their size. */
  private sizePlacement: KeyPlacement | undefined = undefined;

  // The running script.
  private phase: 'none' | 'declaring' | 'running' = 'none';
  private user = ANY_USER;
  private readonly summary = new KeySummary();
  /** A Bloom filter of the declared keys. If it hides an undeclared key, that key is placed only after a split. */
  private readonly declared = new Int32Array(FILTER_BITS / 32);
  private hasUndeclared = false;
  private slot = NO_KEY_YET;
  private needsFirstSlot = false;
  private scriptPlacement: KeyPlacement | undefined = undefined;

  /** Whether a script is running, or a command that uses undeclared keys as a script does. */
  get isInScript(): boolean {
    return this.phase === 'running';
  }

  /** Forgets the last request. */
  clear(): void {
    if (!this.isTracking) return;
    this.isTracking = false;
    this.phase = 'none';
    this.sizePlacement = undefined;
    if (this.found.length > 0) this.found.length = 0;
  }

  /** Starts a command or transaction that uses its keys together. */
  begin(placements: KeyPlacements): void {
    this.isTracking = placements.hasAutomatic;
  }

  /** Starts a script. The keys that are added before `runScript` are its declared keys. */
  beginScript(): void {
    this.isTracking = true;
    this.phase = 'declaring';
    this.summary.clear();
    this.declared.fill(0);
    this.hasUndeclared = this.needsFirstSlot = false;
    this.slot = NO_KEY_YET;
    this.scriptPlacement = undefined;
  }

  /**
   * Call this for each argument of a script without keys. The first one that has a placement decides where it runs. The
   * SDK doesn't route by arguments, so its script may be in another shard than that placement.
   */
  onArgument(owned: OwnedKeys, database: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.slot !== NO_KEY_YET || this.needsFirstSlot) return;
    const placement = owned.placements.match(database, bytes, start, end);
    if (placement === undefined || placement.database !== undefined) return;
    if (!hasSlot(owned, placement.slot)) return void (this.needsFirstSlot = true);
    this.slot = placement.slot;
    this.summary.add(database, bytes, start, end, false);
  }

  runScript(placements: KeyPlacements, database: number, user = ANY_USER): void {
    this.phase = 'running';
    this.user = user;
    this.summary.databases |= 1 << database;
    this.needsFirstSlot = this.slot === NO_KEY_YET;
    if (this.needsFirstSlot) this.slot = placements.ofDatabase(database)?.slot ?? 0;
  }

  add(placements: KeyPlacements, database: number, bytes: Uint8Array, start: number, end: number): void {
    const placement = placements.match(database, bytes, start, end);
    if (placement?.automatic?.isForSize === true) this.sizePlacement = placement;
    if (this.phase === 'none') return;
    if (!this.hasUndeclared) {
      const hash = hashBytes(bytes, start, end) + database;
      this.onFilterBit(hash & (FILTER_BITS - 1));
      this.onFilterBit((hash >>> 16) & (FILTER_BITS - 1));
    }
    if (this.slot !== ANY_SLOT) this.onSlot(placement?.slot ?? slotOfKey(bytes, start, end), placement);
    this.summary.add(database, bytes, start, end, false);
  }

  /** Adds all keys with a prefix, for a command such as KEYS. */
  addPrefix(placements: KeyPlacements, database: number, prefix: Uint8Array): void {
    this.hasUndeclared = true;
    this.onSlot(placements.slotOfPrefix(database, prefix) ?? ANY_SLOT, placements.match(database, prefix));
    this.summary.add(database, prefix, 0, prefix.length, true);
  }

  private onFilterBit(bit: number): void {
    const word = this.declared[bit >> 5] as number;
    if (this.phase === 'declaring') this.declared[bit >> 5] = word | (1 << bit);
    else this.hasUndeclared ||= (word & (1 << bit)) === 0;
  }

  private onSlot(slot: number, placement: KeyPlacement | undefined): void {
    this.slot = this.slot === NO_KEY_YET || this.slot === slot ? slot : ANY_SLOT;
    if (placement?.automatic !== undefined) this.scriptPlacement = placement;
  }

  /** The link of the running script's keys so far. */
  scriptLink(usedMs = 0): LinkedKeys {
    const { summary, user, needsFirstSlot } = this;
    return { ...linkOf(summary.databases, summary.toParts(), user), needsFirstSlot, usedMs };
  }

  /** A script that fails changes nothing, so it links nothing. */
  endScript(succeeded: boolean, known: KeyLinks, nowMs: number): void {
    this.phase = 'none';
    if (!succeeded || !this.hasUndeclared || this.found.length >= FOUND_LINKS_MAX) return;
    if (this.slot !== ANY_SLOT) return this.renew(this.scriptPlacement, known, nowMs);
    if (this.user === UNKNOWN_USER) return;
    let count = 0;
    let ownCount = 0;
    for (let at = known.list.length - 1; at >= 0; at--) {
      const link = known.list[at] as LinkedKeys;
      if (link.isPlaced || nowMs - link.usedMs >= LINK_KEPT_MS) continue;
      count++;
      if (link.owner !== this.user.owner) continue;
      ownCount++;
      if (link.needsFirstSlot !== this.needsFirstSlot || !this.summary.isInside(link)) continue;
      if (nowMs - link.usedMs >= LINK_RENEW_MS) this.found.push({ ...link, usedMs: nowMs });
      return;
    }
    if (count < LINKS_MAX && ownCount < OWNER_LINKS_MAX) this.found.push(this.scriptLink(nowMs));
  }

  /** Completes `found` at the end of the request. */
  end(known: KeyLinks, nowMs: number): void {
    this.renew(this.sizePlacement, known, nowMs);
  }

  private renew(placement: KeyPlacement | undefined, known: KeyLinks, nowMs: number): void {
    if (placement !== undefined && nowMs - known.usedMsOf(placement) >= LINK_RENEW_MS)
      this.found.push(useOf(placement, nowMs));
  }
}
