/**
 * Key placements pin a database, the keys with a prefix, or one key to a slot (docs/design/moving-keys.md#placements).
 * Nodes, shards and the SDK all use this module to find a key's slot.
 *
 *   table:  u8 count | (u8 database | string16 prefix | u16 slot | u8 flags | [u32 owner | u64 sinceMs])…
 *
 * `database` is 255 if the placement is for a prefix or a key. Only an automatic placement has the last two fields.
 */
import { encodeUtf8 } from './utf8.js';
import { hashBytes, ShortBytesError, type ByteReader, type ByteWriter } from './bytes.js';
import { slotOfKey, type Slot } from './ids.js';

/** The maximum number of placements that operators add, and that the cluster adds. Every shard map includes them all. */
export const PLACEMENTS_MAX = 64;
export const AUTOMATIC_PLACEMENTS_MAX = 128;
/** Pass this as the database to `slotOf` to get the key's hash slot, ignoring all placements. */
export const UNPLACED = -1;
/** A dummy slot number. It is outside the valid range, so no shard owns it. */
export const NO_HOME: Slot = 0xffff;
const PREFIX_BYTES_MAX = 255;
const DATABASES = 16;
const OF_PREFIX = 255;
const Flag = { queue: 1, exact: 2, automatic: 4, forSize: 8 } as const;
const [OPEN_BRACE, CLOSE_BRACE] = [0x7b, 0x7d];

/** The keys of a database, or the keys with a prefix in any database. */
export interface PlacedKeys {
  /** Undefined for a prefix. */
  readonly database?: number | undefined;
  /** Empty for a database. */
  readonly prefix: string;
  /** If true, `prefix` is the whole name of a key. */
  readonly isExact?: boolean | undefined;
}

/** Why and when the cluster made a placement (docs/design/moving-keys.md#automatic-placement). See `LinkedKeys`. */
export interface AutomaticPlacement {
  readonly isForSize: boolean;
  readonly owner: number;
  /** In milliseconds since the epoch. */
  readonly sinceMs: number;
}

export interface KeyPlacement extends PlacedKeys {
  readonly slot: Slot;
  /**
   * Whether a placed database is a job queue. Its keys are then never evicted, and a popped element that didn't reach
   * its client is delivered again. For a prefix, this is always false, because both behaviors are configured
   * separately, with `quorate rules`.
   */
  readonly isQueue: boolean;
  /** Undefined for an operator's placement. */
  readonly automatic?: AutomaticPlacement | undefined;
}

export function areSameKeys(a: PlacedKeys, b: PlacedKeys): boolean {
  return a.database === b.database && a.prefix === b.prefix && !a.isExact === !b.isExact;
}

/** Whether `outer` includes all keys of `inner`. A prefix applies to all databases, so no database includes it. */
export function coversKeys(outer: PlacedKeys, inner: PlacedKeys): boolean {
  if (outer.isExact === true) return areSameKeys(outer, inner);
  return outer.database === inner.database && inner.prefix.startsWith(outer.prefix);
}

/** A node of a trie with one level for each byte. */
class PrefixNode {
  readonly children = new Map<number, PrefixNode>();
  /** The child that was added last. Most nodes have no other, which saves a lookup for each byte of each key. */
  lastByte = -1;
  lastChild: PrefixNode | undefined = undefined;
  ofPrefix: KeyPlacement | undefined = undefined;
  ofKey: KeyPlacement | undefined = undefined;
}

/**
 * An immutable table of placements. If several placements match a key, the widest wins: a database beats a prefix, and
 * a short prefix beats a long one. Adding a narrower placement therefore never takes keys out of a wider one. Any
 * placement overrides a hash tag.
 */
export class KeyPlacements {
  /** Databases in ascending order, then prefixes from short to long. */
  readonly list: readonly KeyPlacement[];
  readonly isEmpty: boolean;
  readonly hasQueues: boolean;
  readonly hasAutomatic: boolean;
  /** A 32-bit hash of the placements and their slots. It is 0 for the empty table. */
  readonly digest: number;
  private readonly ofDatabases: (KeyPlacement | undefined)[] = new Array<undefined>(DATABASES).fill(
    undefined,
  );
  private readonly ofPrefixes: readonly KeyPlacement[];
  /** Built on first use, because most tables are only passed on. */
  private trie: PrefixNode | null = null;

  constructor(list: readonly KeyPlacement[]) {
    this.list = list
      .map(({ database, prefix, isExact, slot, isQueue, automatic }) => ({
        database,
        prefix,
        isExact: isExact || undefined,
        slot,
        isQueue,
        automatic,
      }))
      .sort(byWidth);
    this.isEmpty = list.length === 0;
    const slots = JSON.stringify(
      this.list.map(({ database, isExact, prefix, slot }) => [database ?? isExact, prefix, slot]),
    );
    this.digest = this.isEmpty ? 0 : hashBytes(encodeUtf8(slots)) >>> 0;
    this.hasQueues = list.some(({ isQueue }) => isQueue);
    for (const each of this.list) if (each.database !== undefined) this.ofDatabases[each.database] = each;
    this.ofPrefixes = this.list.filter(({ database }) => database === undefined);
    this.hasAutomatic = list.some(({ automatic }) => automatic !== undefined);
  }

  /** The slot of the key `bytes[start, end)` in this database. */
  slotOf(database: number, bytes: Uint8Array, start = 0, end = bytes.length): Slot {
    if (this.isEmpty) return slotOfKey(bytes, start, end);
    return this.match(database, bytes, start, end)?.slot ?? slotOfKey(bytes, start, end);
  }

  /** Returns the placement that covers this key, if any. */
  match(database: number, bytes: Uint8Array, start = 0, end = bytes.length): KeyPlacement | undefined {
    if (this.isEmpty || database === UNPLACED) return undefined;
    const ofDatabase = this.ofDatabases[database];
    if (ofDatabase !== undefined) return ofDatabase;
    const node = this.nodeOf(bytes, start, end);
    return node?.ofPrefix ?? node?.ofKey;
  }

  /** Returns the slot of all keys with a prefix, or undefined unless a placement or a hash tag gives them one slot. */
  slotOfPrefix(database: number, prefix: Uint8Array): Slot | undefined {
    const node = this.nodeOf(prefix, 0, prefix.length);
    const placement = this.ofDatabases[database] ?? node?.ofPrefix;
    if (placement !== undefined) return placement.slot;
    const open = prefix.indexOf(OPEN_BRACE);
    const hasTag = open >= 0 && prefix.indexOf(CLOSE_BRACE, open) > open + 1;
    return hasTag && node === undefined ? slotOfKey(prefix) : undefined;
  }

  /** Follows the bytes through the trie, to their end or to the first placed prefix. */
  private nodeOf(bytes: Uint8Array, start: number, end: number): PrefixNode | undefined {
    let node: PrefixNode | undefined = (this.trie ??= trieOf(this.ofPrefixes));
    for (let at = start; at < end && node !== undefined && node.ofPrefix === undefined; at++)
      node = node.lastByte === bytes[at] ? node.lastChild : node.children.get(bytes[at] as number);
    return node;
  }

  ofDatabase(database: number): KeyPlacement | undefined {
    return this.ofDatabases[database];
  }

  isQueue(database: number): boolean {
    return this.ofDatabases[database]?.isQueue === true;
  }

  find(keys: PlacedKeys): KeyPlacement | undefined {
    return this.list.find((each) => areSameKeys(each, keys));
  }

  /** Returns the placement of a shorter prefix that covers these keys, if there is one. */
  findWider(keys: PlacedKeys): KeyPlacement | undefined {
    return this.ofPrefixes.find((each) => coversKeys(each, keys) && !areSameKeys(each, keys));
  }

  /** Adds the placement, or replaces the one for the same keys. */
  with(placement: KeyPlacement): KeyPlacements {
    return new KeyPlacements([...this.without(placement).list, placement]);
  }

  without(keys: PlacedKeys): KeyPlacements {
    return new KeyPlacements(this.list.filter((each) => !areSameKeys(each, keys)));
  }

  /** Whether every key has the same slot in both tables. */
  hasSlotsOf(other: KeyPlacements): boolean {
    return other === this || this.ofDatabases.every((_, database) => this.hasSlotsIn(database, other));
  }

  /** Like `hasSlotsOf`, but only for the keys of one database. */
  hasSlotsIn(database: number, other: KeyPlacements): boolean {
    const [own, others] = [this.ofDatabase(database), other.ofDatabase(database)];
    if (own !== undefined || others !== undefined) return own?.slot === others?.slot;
    return (
      this.ofPrefixes.length === other.ofPrefixes.length &&
      this.ofPrefixes.every((each, at) => {
        const same = other.ofPrefixes[at] as KeyPlacement;
        return same.slot === each.slot && areSameKeys(same, each);
      })
    );
  }
}

export const NO_PLACEMENTS = new KeyPlacements([]);

function trieOf(placements: readonly KeyPlacement[]): PrefixNode {
  const root = new PrefixNode();
  for (const placement of placements) {
    let node = root;
    for (const byte of encodeUtf8(placement.prefix)) {
      const child = node.children.get(byte) ?? new PrefixNode();
      node.children.set(byte, child);
      node.lastByte = byte;
      node = node.lastChild = child;
    }
    node[placement.isExact === true ? 'ofKey' : 'ofPrefix'] = placement;
  }
  return root;
}

function byWidth(a: KeyPlacement, b: KeyPlacement): number {
  return (
    (a.database ?? OF_PREFIX) - (b.database ?? OF_PREFIX) ||
    encodeUtf8(a.prefix).length - encodeUtf8(b.prefix).length ||
    Number(a.isExact ?? false) - Number(b.isExact ?? false) ||
    (a.prefix < b.prefix ? -1 : 1)
  );
}

export function putPlacements(w: ByteWriter, { list }: KeyPlacements): void {
  w.u8(list.length);
  for (const { database, prefix, isExact, slot, isQueue, automatic } of list) {
    w.u8(database ?? OF_PREFIX);
    w.string16(prefix);
    w.u16(slot);
    const origin = automatic === undefined ? 0 : Flag.automatic | (automatic.isForSize ? Flag.forSize : 0);
    w.u8((isQueue ? Flag.queue : 0) | (isExact === true ? Flag.exact : 0) | origin);
    if (automatic === undefined) continue;
    w.u32(automatic.owner);
    w.u64(automatic.sinceMs);
  }
}

/** @throws ShortBytesError */
export function readPlacements(r: ByteReader): KeyPlacements {
  const list: KeyPlacement[] = [];
  for (let left = r.u8(); left > 0; left--) {
    const [number, prefix, slot, flags] = [r.u8(), r.string16(), r.u16(), r.u8()];
    const has = (flag: number): boolean => (flags & flag) !== 0;
    const placement = {
      database: number === OF_PREFIX ? undefined : number,
      prefix,
      slot,
      isQueue: has(Flag.queue),
      isExact: has(Flag.exact),
      automatic: has(Flag.automatic)
        ? { isForSize: has(Flag.forSize), owner: r.u32(), sinceMs: r.u64() }
        : undefined,
    };
    const isValid =
      number === OF_PREFIX
        ? prefix !== '' && prefix.length <= PREFIX_BYTES_MAX && !placement.isQueue
        : number < DATABASES && prefix === '' && !placement.isExact;
    const isFull = list.length === PLACEMENTS_MAX + AUTOMATIC_PLACEMENTS_MAX;
    if (
      !isValid ||
      flags >= 2 * Flag.forSize ||
      isFull ||
      list.some((other) => areSameKeys(other, placement))
    )
      throw new ShortBytesError('invalid placement table');
    list.push(placement);
  }
  return new KeyPlacements(list);
}

// Describes the keys for use in a message.

export function describePlaced({ database, prefix, isExact }: PlacedKeys): string {
  return database === undefined ? `${isExact === true ? 'key' : 'prefix'} ${prefix}` : `database ${database}`;
}

/** Stands for the prefix of an automatic placement, which is taken from clients' keys. */
export const HIDDEN_PREFIX = '(hidden)';

/** Describes a placement for an event, a log or a plan's note, none of which may contain a client's key. */
export function describePlacement(placement: KeyPlacement): string {
  return describePlaced(
    placement.automatic === undefined ? placement : { ...placement, prefix: HIDDEN_PREFIX },
  );
}

/** Matches the note of a plan that removes a placement. Release 0.1.0 named automatic placements there too. */
export const UNPLACE_NOTE = /^(unplace (?:key|prefix) )(.*)$/;

export function describeAutomatic({ isForSize }: AutomaticPlacement): string {
  return `automatic: ${isForSize ? 'too large for cross-shard transactions' : 'scripts use undeclared keys'}`;
}

/** The presets of `quorate place NAME`. Each gives the prefix or database that a job queue library uses by default. */
export const PLACEMENT_PRESETS: Readonly<Record<string, PlacedKeys & { readonly title: string }>> = {
  bullmq: { title: 'BullMQ', prefix: 'bull:' },
  bull: { title: 'Bull', prefix: 'bull:' },
  'bee-queue': { title: 'bee-queue', prefix: 'bq:' },
  rq: { title: 'RQ', prefix: 'rq:' },
  celery: { title: 'Celery', database: 0, prefix: '' },
  sidekiq: { title: 'Sidekiq', database: 0, prefix: '' },
};

/** The SDK uses this prefix for keys that have to be in specific shards, so it can't be placed. */
const SDK_PREFIX = 'quorate:';
/** The SDK also reaches a shard with keys such as `{12}` and `{12}quorate-import:…`. This matches their prefixes. */
const SDK_TAG = /^\{(\d*|\d+\}(q|qu|quo|quor|quora|quorat|quorate.*)?)$/;

/** Whether `bytes[start, end)` is one of the SDK's own keys, such as a tag's marker or a lease. */
export function isSdkKey(bytes: Uint8Array, start: number, end: number): boolean {
  if (end - start < SDK_PREFIX.length) return false;
  for (let at = 0; at < SDK_PREFIX.length; at++)
    if (bytes[start + at] !== SDK_PREFIX.charCodeAt(at)) return false;
  return true;
}

/** Whether the keys include some that the SDK needs in specific shards. */
export function overlapsSdkKeys(keys: PlacedKeys): boolean {
  return (
    coversKeys(keys, { prefix: SDK_PREFIX }) ||
    keys.prefix.startsWith(SDK_PREFIX) ||
    SDK_TAG.test(keys.prefix)
  );
}

/**
 * Returns why the keys can't be placed, or null if they can. This doesn't check a prefix's characters, which are
 * validated separately in the same way as for a prefix rule.
 */
export function placementProblem({ database, prefix }: PlacedKeys): string | null {
  if (database !== undefined) {
    if (prefix !== '') return 'specify either a database or a prefix, not both';
    return database < DATABASES ? null : `the database must be a number from 0 to ${DATABASES - 1}`;
  }
  if (prefix === '') return 'a placement needs a database or a prefix';
  if (prefix.startsWith('{'))
    return "a prefix can't begin with a brace; keys with the same hash tag are already in one shard";
  if (overlapsSdkKeys({ prefix }))
    return `a prefix can't overlap "${SDK_PREFIX}", which the SDK uses for keys in specific shards`;
  return null;
}

/** The longest prefix that a `PlacementHint` suggests. */
const HINT_BYTES_MAX = 48;
/** Matches a key's first segment (up to and including the first colon), if it needs no quoting in a shell. */
const FIRST_SEGMENT = /^\w[\w.@/-]*:/;

/**
 * Suggests `quorate place` commands that would put a set of keys in one shard. The text goes into errors that a Lua
 * script can catch and act on, so it depends only on the keys, and not even on the current placements.
 * It covers only the keys that one request has used so far, so a script's next error may suggest a broader placement.
 */
export class PlacementHint {
  /** The first segment that all keys so far share, with one character per byte. Null before the first key. */
  private common: string | null = null;
  /** Bit N is set for database N. */
  private databases = 0;
  private canUseTags = true;

  add(database: number, bytes: Uint8Array, start = 0, end = bytes.length): this {
    this.databases |= 1 << database;
    const { common } = this;
    if (common === null) {
      const head = String.fromCharCode(...bytes.subarray(start, Math.min(end, start + HINT_BYTES_MAX)));
      this.common = FIRST_SEGMENT.exec(head)?.[0] ?? '';
      return this;
    }
    for (let i = 0; i < common.length && this.common !== ''; i++)
      if (start + i >= end || bytes[start + i] !== common.charCodeAt(i)) this.common = '';
    return this;
  }

  /** Adds all keys of a database. */
  addDatabase(database: number): this {
    this.databases |= 1 << database;
    this.common = '';
    return this.withoutTags();
  }

  /** Leaves out the advice to use hash tags, for a request that they wouldn't help. */
  withoutTags(): this {
    this.canUseTags = false;
    return this;
  }

  copy(): PlacementHint {
    return Object.assign(new PlacementHint(), this);
  }

  /** Returns a sentence to append to an error message. */
  text(): string {
    const databases: number[] = [];
    for (let database = 0; database < DATABASES; database++)
      if ((this.databases & (1 << database)) !== 0) databases.push(database);
    // A prefix applies in all databases, but a database's placement would override it.
    if (databases.length > 1) {
      const commands = databases.map((database) => `${placeCommandOf('', database)} --shard ID`);
      return `Place the databases in the same shard, with one ID for all: ${commands.join('; ')}`;
    }
    const command = placeCommandOf(this.common ?? '', databases[0] ?? 0);
    return this.canUseTags
      ? `Give the keys a common hash tag, as in {user1}:a and {user1}:b, if none of them is placed, or keep them in one shard with: ${command}`
      : `Keep the keys in one shard with: ${command}`;
  }
}

/** Returns the command that places the prefix or, if the prefix can't be placed, the database. */
export function placeCommandOf(prefix: string, database: number): string {
  if (placementProblem({ prefix }) !== null) return `quorate place database ${database}`;
  const preset = Object.keys(PLACEMENT_PRESETS).find((name) => PLACEMENT_PRESETS[name]?.prefix === prefix);
  return `quorate place ${preset ?? `prefix ${prefix}`}`;
}
