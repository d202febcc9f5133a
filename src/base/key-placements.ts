/**
 * Key placements pin a whole database, or all keys with a prefix, to one slot (docs/decisions/0105-key-placement.md).
 * Nodes, shards and the SDK all use this module to find a key's slot.
 *
 *   table:  u8 count | (u8 database | string16 prefix | u16 slot | u8 isQueue)…
 *
 * `database` is 255 if the placement is for a prefix.
 */
import {
  encodeUtf8,
  equalBytes,
  hashBytes,
  ShortBytesError,
  type ByteReader,
  type ByteWriter,
} from './bytes.js';
import { slotOfKey, type Slot } from './ids.js';

/** The maximum number of placements. It is small, because every key is compared with every prefix. */
export const PLACEMENTS_MAX = 64;
/** Pass this as the database to `slotOf` to get the key's hash slot, ignoring all placements. */
export const UNPLACED = -1;
/** A dummy slot number. It is outside the valid range, so no shard owns it. */
export const NO_HOME: Slot = 0xffff;
const PREFIX_BYTES_MAX = 255;
const DATABASES = 16;
const OF_PREFIX = 255;

/** The keys of a database, or the keys with a prefix in any database. */
export interface PlacedKeys {
  /** Undefined for a prefix. */
  readonly database?: number | undefined;
  /** Empty for a database. */
  readonly prefix: string;
}

export interface KeyPlacement extends PlacedKeys {
  readonly slot: Slot;
  /**
   * Whether a placed database is a job queue. Its keys are then never evicted, and a popped element that didn't reach
   * its client is delivered again. For a prefix, this is always false, because both behaviors are configured
   * separately, with `quorate rules`.
   */
  readonly isQueue: boolean;
}

export function areSameKeys(a: PlacedKeys, b: PlacedKeys): boolean {
  return a.database === b.database && a.prefix === b.prefix;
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
  /** A 32-bit hash of the placements and their slots. It is 0 for the empty table. */
  readonly digest: number;
  private readonly ofDatabases: (KeyPlacement | undefined)[] = new Array<undefined>(DATABASES).fill(
    undefined,
  );
  private readonly ofPrefixes: readonly KeyPlacement[];
  private readonly prefixes: readonly Uint8Array[];

  constructor(list: readonly KeyPlacement[]) {
    this.list = list
      .map(({ database, prefix, slot, isQueue }) => ({ database, prefix, slot, isQueue }))
      .sort(byWidth);
    this.isEmpty = list.length === 0;
    const slots = JSON.stringify(this.list.map(({ database, prefix, slot }) => [database, prefix, slot]));
    this.digest = this.isEmpty ? 0 : hashBytes(encodeUtf8(slots)) >>> 0;
    this.hasQueues = list.some(({ isQueue }) => isQueue);
    for (const each of this.list) if (each.database !== undefined) this.ofDatabases[each.database] = each;
    this.ofPrefixes = this.list.filter(({ database }) => database === undefined);
    this.prefixes = this.ofPrefixes.map(({ prefix }) => encodeUtf8(prefix));
  }

  /** The slot of the key `bytes[start, end)` in this database. */
  slotOf(database: number, bytes: Uint8Array, start = 0, end = bytes.length): Slot {
    if (this.isEmpty) return slotOfKey(bytes, start, end);
    return this.match(database, bytes, start, end)?.slot ?? slotOfKey(bytes, start, end);
  }

  /**
   * Returns the placement that covers this key, if any. Callers may also pass a prefix as the key. If a
   * placement is returned, it applies to every key in this database that has that prefix.
   */
  match(database: number, bytes: Uint8Array, start = 0, end = bytes.length): KeyPlacement | undefined {
    if (this.isEmpty || database === UNPLACED) return undefined;
    const ofDatabase = this.ofDatabases[database];
    if (ofDatabase !== undefined) return ofDatabase;
    const { prefixes } = this;
    for (let i = 0; i < prefixes.length; i++) {
      const prefix = prefixes[i] as Uint8Array;
      const prefixEnd = start + prefix.length;
      if (prefixEnd > end) break;
      if (bytes[start] === prefix[0] && equalBytes(bytes, prefix, start, prefixEnd))
        return this.ofPrefixes[i];
    }
    return undefined;
  }

  /** Whether a placed prefix begins with these bytes. */
  hasLongerPrefix(bytes: Uint8Array): boolean {
    return this.prefixes.some((prefix) => equalBytes(prefix.subarray(0, bytes.length), bytes));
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

  /** Returns the placement of a shorter prefix that covers `prefix`, if there is one. */
  findWider({ prefix }: PlacedKeys): KeyPlacement | undefined {
    return this.ofPrefixes.find((each) => prefix !== each.prefix && prefix.startsWith(each.prefix));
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
    return this.ofDatabases.every((_, database) => this.hasSlotsIn(database, other));
  }

  /** Like `hasSlotsOf`, but only for the keys of one database. */
  hasSlotsIn(database: number, other: KeyPlacements): boolean {
    const [own, others] = [this.ofDatabase(database), other.ofDatabase(database)];
    if (own !== undefined || others !== undefined) return own?.slot === others?.slot;
    return (
      this.ofPrefixes.length === other.ofPrefixes.length &&
      this.ofPrefixes.every((each) => other.find(each)?.slot === each.slot)
    );
  }
}

export const NO_PLACEMENTS = new KeyPlacements([]);

function byWidth(a: KeyPlacement, b: KeyPlacement): number {
  return (
    (a.database ?? OF_PREFIX) - (b.database ?? OF_PREFIX) ||
    encodeUtf8(a.prefix).length - encodeUtf8(b.prefix).length ||
    (a.prefix < b.prefix ? -1 : 1)
  );
}

export function putPlacements(w: ByteWriter, { list }: KeyPlacements): void {
  w.u8(list.length);
  for (const { database, prefix, slot, isQueue } of list) {
    w.u8(database ?? OF_PREFIX);
    w.string16(prefix);
    w.u16(slot);
    w.u8(isQueue ? 1 : 0);
  }
}

/** @throws ShortBytesError */
export function readPlacements(r: ByteReader): KeyPlacements {
  const list: KeyPlacement[] = [];
  for (let left = r.u8(); left > 0; left--) {
    const [number, prefix, slot, flag] = [r.u8(), r.string16(), r.u16(), r.u8()];
    const placement = {
      database: number === OF_PREFIX ? undefined : number,
      prefix,
      slot,
      isQueue: flag === 1,
    };
    const isValid =
      number === OF_PREFIX
        ? prefix !== '' && prefix.length <= PREFIX_BYTES_MAX && flag === 0
        : number < DATABASES && prefix === '' && flag <= 1;
    if (!isValid || list.length === PLACEMENTS_MAX || list.some((other) => areSameKeys(other, placement)))
      throw new ShortBytesError('invalid placement table');
    list.push(placement);
  }
  return new KeyPlacements(list);
}

// Describes the keys for use in a message.

export function describePlaced({ database, prefix }: PlacedKeys): string {
  return database === undefined ? `prefix ${prefix}` : `database ${database}`;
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
  if (prefix.startsWith(SDK_PREFIX) || SDK_PREFIX.startsWith(prefix))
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
