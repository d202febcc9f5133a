/**
 * The definition of a command, and everything derived from it: what COMMAND reports, where its keys are, which
 * permissions it needs, and how large it may be (docs/design/data.md#commands).
 */
import { KNOWN_VERSIONS, MatchBudget } from '../../../foundation/base/index.js';
import { KeyUse, type Action, type Grant, type Permissions } from '../acl/index.js';
import { ArgumentError, isWord, lengthOf, parseInteger, type Arguments } from '../../protocol/index.js';
import type { RemainingWork } from '../../compute/index.js';
import type { CommandContext } from './command-context.js';

/** What Redis' COMMAND reports about a command. `redis-cli command info NAME` shows the values to use. */
export interface CommandFacts {
  /** In lower case; `container|name` for a subcommand. */
  readonly name: string;
  /** The number of arguments, including the name: exactly n, or at least n if it is -n. */
  readonly arity: number;
  /** A data command has either `write` or `readonly`, which decides whether it goes through the log. */
  readonly flags: readonly string[];
  readonly keys?: readonly KeySpec[];
  /** ACL categories in addition to those that the flags imply. Default: the category that matches `group`. */
  readonly categories?: readonly string[];
  readonly tips?: readonly string[];
  /** For a key with `variable_flags`: its flags for these arguments. ACL checks use them too. */
  readonly keyFlags?: (args: Arguments) => readonly string[];
  /** Replaces the ACL key check, for a command that accesses keys or channels that `keys` doesn't describe. */
  readonly checkAccess?: AccessCheck | undefined;
}

/** What COMMAND DOCS and docs/reference/commands.md show. */
export interface CommandDocs {
  /** The group in Redis' documentation. */
  readonly group: string;
  /** The Redis version that introduced the command. */
  readonly since: string;
  readonly summary: string;
  /** Default: `O(1)`. */
  readonly complexity?: string;
}

/** A command that runs on a shard. Every optional field has a safe default. */
export interface CommandDefinition extends CommandFacts, CommandDocs {
  /** Identifies the command in the log, so it must never change or be reused. From 1 to 65,535. */
  readonly id: number;
  /** The cluster version that introduced the command. Default: the oldest one. */
  readonly clusterVersion?: number;
  /**
   * For a command that stores whole strings, each `valueOffset` arguments after its key. A call with this other `id` has
   * them in the form of compressed-values.ts. No shard checks the cluster version for that id, because its log may learn
   * of a finished upgrade later than the node that compresses.
   */
  readonly compressed?: { readonly id: number; readonly valueOffset: number };
  /** Set if the command changes a part of a string, which makes a compressed string plain. */
  readonly editsString?: true;
  /** The command has no Redis name, and only the server's own code calls it. */
  readonly isInternal?: true;
  /**
   * Declares an upper bound on what the command adds to the key in argument `keyAt`. Called for each key that the
   * command may write. Set `growth` to null if the command adds nothing. It is then allowed even when memory is full.
   * The default assumes that the key's value grows by the size of the key's arguments.
   * @throws ArgumentError The command then counts as adding nothing, so `run` must reject the same arguments.
   */
  readonly growth?: ((growth: Growth, args: Arguments, keyAt: number) => void) | null;
  /**
   * How many of the value bytes that `growth` declares the command is expected to store, depending on whether the key
   * exists. Infinity stands for all of them, and null (the default) for a command that may not write at all. A shard
   * evicts little for the rest, so such writes may wait for each other (docs/design/memory.md#real-growth).
   */
  readonly leastGrowth?: (args: Arguments, exists: boolean) => number | null;
  /**
   * Set if the command can be split by shard (or sent to all shards, if it has no keys). Specifies how the results are
   * joined: as a sum of integers, as OK, or as an array in key order. If it isn't set, one shard runs the whole
   * command, and must first be given the values of any keys that are in other shards.
   */
  readonly acrossShards?: Join;
  /**
   * For a command that may write its last key to another database. Returns that database, or -1 if the argument is
   * invalid.
   */
  readonly targetDatabaseOf?: (args: Arguments) => number;
  /** The error for Redis Cluster clients, or '' if they may send these arguments. */
  readonly clusterModeError?: (args: Arguments) => string;
  /**
   * For a read without keys, such as KEYS: returns the index of the argument with the pattern that all keys in the
   * reply match, or 0 if there is no pattern.
   */
  readonly patternAt?: (args: Arguments) => number;
  /** Whether the command may read keys that aren't among its arguments. It is then routed and locked like a script. */
  readonly readsOtherKeys?: (args: Arguments) => boolean;
  /** Which cache metrics count the command. Default: none. */
  readonly metric?: 'get' | 'put' | 'delete';
  /** The reply contains values, so connections limit how many such commands are in flight. */
  readonly returnsValues?: true;
  /**
   * Set if the command may move a value away from its key without freeing the value's memory, as RENAME does. Defaults
   * to true if the command has several key specs.
   */
  readonly movesValues?: true;
  /**
   * Set for a write whose reply contains stored data, which may be the only copy. The command then runs only if its
   * session has room to store the whole reply, so that a retry gets the same reply. That also bounds the replies that
   * are on their way to clients. Use a function if it depends on an option. Defaults to true if the first key has the
   * flags `access` and `delete`, or if `requeue` is set.
   */
  readonly isTaking?: true | ((args: Arguments) => boolean);
  /**
   * For a simple pop: the push command that undoes the pop if the reply can't be written to the client. When flattened,
   * the reply must list the key and then the elements, each followed by its score if it has one. If the command always
   * has exactly one key, the reply omits the key.
   */
  readonly requeue?: Push | ((args: Arguments) => Push);
  /**
   * For a blocking command: returns what the command waits for, or null if it never blocks with these arguments. The
   * node that the client is connected to does the waiting, and then sends the command to the shard. LMPOP and ZMPOP
   * don't block, but define `waitOf` so that the same code can run them when their keys are in several shards. While no
   * key is ready, `run` must return nil or a null array, and change nothing.
   * @throws ArgumentError
   */
  readonly waitOf?: (args: Arguments) => Wait | null;
  /** If true, `quorate explain` shows who sent the command. Defaults to true if the first key has the flag `delete`. */
  readonly isDeleting?: boolean;
  /**
   * Runs on every replica, and again after a restart, so it must be deterministic. The arity and the keys' slots have
   * been checked. It appends exactly one result to `c.out`. It may throw `ArgumentError`, and whatever the context's
   * methods throw, but only before its first change. Long work returns a generator that yields whenever
   * `c.shouldPause()`. Replicas pause at different points, so two things must not depend on `c.shouldPause()`: how many
   * steps `run` charges to the work budget, and whether it returns a generator.
   */
  readonly run: (c: CommandContext) => RemainingWork;
}

/** What a blocking command waits for (waiting.ts). */
export interface Wait {
  /** 0 means no limit. Null means that the command doesn't block. */
  readonly timeoutMs: number | null;
  /**
   * What to wait for: elements in a list or a sorted set, stream entries after an id, or entries that are new to a
   * consumer group.
   */
  readonly condition: 'list' | 'zset' | 'stream' | 'group';
  /** The keys are the arguments in `[firstAt, endAt)`. The ids of streams follow them. */
  readonly firstAt: number;
  readonly endAt: number;
  /** How many elements the command takes at most. */
  readonly count: number;
  readonly groupAt?: number;
  /** If set, a group's pending entries count too, once they have been idle for this long. */
  readonly claimMs?: number | undefined;
}

export type Push = 'lpush' | 'rpush' | 'sadd' | 'zadd';

export type Join = 'sum' | 'ok' | 'array';

/** Receives a command's declaration of what it writes (growth.ts). Keys are given as argument indexes. */
export interface Growth {
  /** The key gets a value of exactly this length. */
  replace(keyAt: number, valueBytes: number): void;
  append(keyAt: number, addedBytes: number): void;
  /**
   * The key's collection gets elements that take at most `addedBytes` of memory. The limit for the size of one value
   * doesn't apply.
   */
  addElements(keyAt: number, addedBytes: number): void;
  /**
   * The value keeps its length, or grows to at most `valueBytes`. If `tooLongError` is given, the client's node replies
   * with that error when `valueBytes` exceeds its `limits.valueBytesMax`.
   */
  extend(keyAt: number, valueBytes: number, tooLongError?: string): void;
  /** The target gets the source's value. `database` is the target's database, and defaults to the command's. */
  copy(sourceAt: number, targetAt: number, isMove: boolean, database?: number): void;
  /**
   * The key gets a collection that is computed from the command's other keys. Its size isn't known in advance, so
   * `CommandContext.saveAs` checks the memory. A union is about as large as its largest source, or larger.
   */
  storeResult(keyAt: number, isUnion: boolean): void;
  /** The current length of the key's value, as clients see it; 0 if it is absent or not known. */
  valueLengthOf(keyAt: number): number;
}

/** The `leastGrowth` of a command whose `growth` is exact. */
export const storesAll = (): number => Infinity;

// Keys.

/** Which arguments are keys, and what the command does with them: one of Redis' key specifications. */
export interface KeySpec {
  readonly flags: readonly string[];
  readonly firstAt: number;
  /** The position of the last key, counted from the first key. A negative number counts from the end of the command. */
  readonly last: number;
  readonly step: number;
  /** The argument at `firstAt` is the number of keys that follow. */
  readonly isCounted: boolean;
  /**
   * If set, the keys are the first half of the arguments after `word`, or only the next one if `last` is 0.
   * `firstAt` is then only used in COMMAND's reply. `firstKeyAt` must agree with the command's own parser, and
   * returns `args.count` if there are no keys.
   */
  readonly keyword: { readonly word: string; readonly firstKeyAt: (args: Arguments) => number } | null;
  /** The `KeyUse` that an ACL pattern must allow. */
  readonly uses: number;
  /** Whether the command may store something under these keys. */
  readonly isWritten: boolean;
}

/** The key in argument `at`, and the `more` keys after it. `flags` are Redis', such as `RW access update`. */
export function key(at: number, flags: string, more = 0): KeySpec {
  const list = flags.split(' ');
  const isWritten = list.includes('RW') || list.includes('OW');
  return {
    flags: list,
    firstAt: at,
    last: more,
    step: 1,
    isCounted: false,
    keyword: null,
    uses: usesOf(list),
    isWritten,
  };
}

/** Every `step`-th argument from `at` to the end. */
export function keysFrom(at: number, flags: string, step = 1): KeySpec {
  return Object.assign(key(at, flags, -1), { step });
}

/** Argument `countAt` is the number of keys. The keys follow it, `step` arguments apart. */
export function countedKeys(countAt: number, flags: string, step = 1): KeySpec {
  return Object.assign(key(countAt, flags), { step, isCounted: true });
}

/** The key of an option such as STORE, which may appear from argument `searchAt` on. See `KeySpec.keyword`. */
export function keyAfter(
  word: string,
  searchAt: number,
  flags: string,
  keyAt: (args: Arguments) => number,
): KeySpec {
  return Object.assign(key(searchAt, flags), { keyword: { word, firstKeyAt: keyAt } });
}

export function firstKeyAt({ firstAt, isCounted, keyword }: KeySpec, args: Arguments): number {
  if (keyword !== null) return keyword.firstKeyAt(args);
  return isCounted ? firstAt + 1 : firstAt;
}

/** The index of the last key. It is never past the last argument, and is below `firstKeyAt` if there are no keys. */
export function lastKeyAt({ firstAt, last, step, isCounted, keyword }: KeySpec, args: Arguments): number {
  if (keyword !== null) {
    const at = keyword.firstKeyAt(args);
    return last === 0 ? Math.min(at, args.count - 1) : ((at + args.count) >>> 1) - 1;
  }
  if (last < 0) return args.count + last;
  if (!isCounted || firstAt >= args.count) return Math.min(firstAt + last, args.count - 1);
  const count = parseInteger(args.bytes, args.start(firstAt), args.end(firstAt)) || 0;
  return Math.min(firstAt + 1 + (count - 1) * step, args.count - 1);
}

function usesOf(flags: readonly string[]): number {
  const writes = flags.includes('insert') || flags.includes('update') || flags.includes('delete');
  return (flags.includes('access') ? KeyUse.read : 0) | (writes ? KeyUse.write : 0);
}

// Permissions.

/** Results of `Command.check`. Any other result is the index of the key or channel that is not allowed. */
export const Verdict = {
  allowed: -1,
  commandDenied: -2,
  otherKeysDenied: -3,
  tooMuchWork: -4,
  sortByDenied: -8,
  sortGetDenied: -9,
} as const;

/** Returns a `Verdict`. It must not allocate. */
export type AccessCheck = (grant: Grant, args: Arguments, budget: MatchBudget) => number;

/**
 * The access check for a command that may touch any key. Redis lets every user list and flush all keys, but Quorate
 * applies the user's key patterns.
 */
export function allKeys(uses: number): AccessCheck {
  return (grant) => (grant.allowsAllKeys(uses) ? Verdict.allowed : Verdict.otherKeysDenied);
}

/** Whether the user may see the names of all keys that match the pattern or prefix in argument `at`. */
export function allowsNamesLike(grant: Grant, args: Arguments, at: number, budget: MatchBudget): boolean {
  return grant.allowsKeysLike(KeyUse.none, args.bytes, args.start(at), args.end(at), budget);
}

/** All ACL categories, in Redis' order. */
export const CATEGORIES: readonly string[] = (
  'keyspace read write set sortedset list hash string bitmap hyperloglog geo stream pubsub admin fast slow blocking ' +
  'dangerous connection transaction scripting'
).split(' ');

function categoriesOf(flags: readonly string[], others: readonly string[]): string[] {
  const found = new Set(others);
  const has = (flag: string): boolean => flags.includes(flag);
  if (has('write')) found.add('write');
  if (has('readonly') && !found.has('scripting')) found.add('read');
  if (has('admin')) found.add('admin').add('dangerous');
  if (has('pubsub')) found.add('pubsub');
  if (has('blocking')) found.add('blocking');
  found.add(has('fast') ? 'fast' : 'slow');
  return CATEGORIES.filter((category) => found.has(category));
}

// Sizes. A command is checked, split and encoded in one turn of the event loop, and these limits bound that work. They also
// apply to `redis.call`, so changing one needs a new cluster version.

/** Maximum number of arguments for a command on keys or channels, or for a script. */
export const DATA_ARGUMENTS_MAX = 256 * 1024;
/**
 * The argument limit for commands that store each argument in a table or send it to other nodes: PUBSUB, SCRIPT, and
 * reads under CLIENT TRACKING.
 */
export const LOOKUP_ARGUMENTS_MAX = 16 * 1024;
/**
 * The argument limit for all other commands. Each argument may cost a search or a long reply, as in CONFIG GET or
 * COMMAND INFO.
 */
export const OTHER_ARGUMENTS_MAX = 1024;
/**
 * Maximum number and total size of a command's keys or channels. Unlike values, they are hashed and matched byte by
 * byte.
 */
export const NAMES_MAX = 128 * 1024;
export const NAMES_BYTES_MAX = 4 * 1024 * 1024;
/** Replaces `NAMES_BYTES_MAX` for the commands that `LOOKUP_ARGUMENTS_MAX` applies to. */
export const LOOKUP_BYTES_MAX = 1024 * 1024;
const DATA_CATEGORIES: readonly string[] = ['transaction', 'scripting', 'pubsub'];

/** The commands that don't reset their keys' idle times. Nor do internal reads, except those that serve a client's read. */
const INSPECTIONS = ['exists', 'type', 'ttl', 'pttl', 'expiretime', 'pexpiretime', 'object', 'memory'];
const INTERNAL_USES = ['get-with-meta', 'get-many-with-meta', 'export-key'];

/** Gives all definitions the same fields in the same order. V8 otherwise has to search for a field on every access. */
function blankDefinition(): object {
  return {
    name: undefined,
    arity: undefined,
    flags: undefined,
    keys: undefined,
    categories: undefined,
    tips: undefined,
    keyFlags: undefined,
    checkAccess: undefined,
    group: undefined,
    since: undefined,
    summary: undefined,
    complexity: undefined,
    id: undefined,
    clusterVersion: undefined,
    compressed: undefined,
    editsString: undefined,
    isInternal: undefined,
    growth: undefined,
    leastGrowth: undefined,
    acrossShards: undefined,
    targetDatabaseOf: undefined,
    clusterModeError: undefined,
    patternAt: undefined,
    readsOtherKeys: undefined,
    metric: undefined,
    returnsValues: undefined,
    movesValues: undefined,
    isTaking: undefined,
    requeue: undefined,
    waitOf: undefined,
    isDeleting: undefined,
    run: undefined,
  } satisfies Record<keyof CommandDefinition, undefined>;
}

/** One entry of the registry: a data command, a command that a node handles locally, or a container of subcommands. */
export class Command implements Action {
  readonly name: string;
  /** For `object|freq`, `container` is `object` and `word` is `freq`. For a top-level command, both equal `name`. */
  readonly container: string;
  readonly word: string;
  readonly arity: number;
  readonly flags: readonly string[];
  readonly categories: readonly string[];
  readonly tips: readonly string[];
  /**
   * The arguments that determine the slot in Redis Cluster: `keys`, and the channels of SPUBLISH and similar commands.
   */
  readonly keySpecs: readonly KeySpec[];
  readonly keys: readonly KeySpec[];
  /** The index of the key, for a command that always has exactly one; else 0. */
  readonly onlyKeyAt: number;
  /** True for a client command that may have several keys and can't be split by shard. */
  readonly needsOneShard: boolean;
  /** True for a data command with keys that a script may call with any arguments. */
  readonly isPlain: boolean;
  readonly subcommands: Command[] = [];
  /** Null unless it is a data command. */
  readonly definition: CommandDefinition | null;
  /** The command's id in the log, or 0 if it isn't a data command. */
  readonly id: number;
  readonly clusterVersion: number;
  readonly isWrite: boolean;
  readonly needsLogin: boolean;
  readonly isDeleting: boolean;
  /** Whether it may remove keys or elements. Unlike `isDeleting`, this includes pops. */
  readonly removesData: boolean;
  readonly isTaking: boolean | ((args: Arguments) => boolean);
  /** The definition's `run`, and whether its `growth` is null. These copies save two cache misses per call. */
  readonly run: CommandDefinition['run'] | undefined;
  readonly needsNoMemory: boolean;
  /** See `CommandDefinition.compressed`. */
  readonly hasCompressedValues: boolean;
  /** Whether the command resets the idle times of its keys. */
  readonly touchesKeys: boolean;
  readonly keyFlags: CommandFacts['keyFlags'];
  readonly waitOf: CommandDefinition['waitOf'];
  readonly readsOtherKeys: CommandDefinition['readsOtherKeys'];
  private readonly checkAccess: AccessCheck | undefined;
  /** The last key spec, if it reaches to the end of the command. */
  private readonly trailingKeys: KeySpec | undefined;

  constructor(facts: CommandFacts, definition: CommandDefinition | null) {
    this.definition = definition && Object.assign(blankDefinition(), definition);
    const { name, flags, keys = [] } = facts;
    const group = definition?.group ?? '';
    this.name = name;
    [this.container = name, this.word = name] = name.split('|');
    this.arity = facts.arity;
    this.flags = flags;
    this.categories = categoriesOf(
      flags,
      facts.categories ?? [group === 'generic' ? 'keyspace' : group.replace('-', '')],
    );
    this.tips = facts.tips ?? [];
    this.keySpecs = keys;
    this.keys = keys.filter((spec) => !spec.flags.includes('not_key'));
    const [first] = this.keys;
    this.trailingKeys = this.keys.slice(-1).find(({ last }) => last < 0);
    this.onlyKeyAt = this.keys.length === 1 && first?.last === 0 && !first.isCounted ? first.firstAt : 0;
    // A blocked client waits on every shard that has one of its keys. The exceptions are BLMOVE and BRPOPLPUSH, which
    // have a target key, and XREADGROUP, which reads from all of its streams at once.
    const waitsInEach = flags.includes('blocking') && this.keys.length === 1 && name !== 'xreadgroup';
    const isExempt = definition?.acrossShards !== undefined || definition?.isInternal === true || waitsInEach;
    this.needsOneShard = first !== undefined && this.onlyKeyAt === 0 && !isExempt;
    const isRestricted = flags.includes('noscript') || flags.includes('pubsub');
    this.isPlain = definition !== null && first !== undefined && !isRestricted;
    this.id = definition?.id ?? 0;
    this.clusterVersion = definition?.clusterVersion ?? KNOWN_VERSIONS.min;
    this.isWrite = flags.includes('write');
    this.run = definition?.run;
    this.needsNoMemory = definition?.growth === null;
    this.hasCompressedValues = definition?.compressed?.id === this.id;
    this.touchesKeys =
      definition?.isInternal === true
        ? this.isWrite || INTERNAL_USES.includes(name)
        : !INSPECTIONS.includes(this.container);
    this.needsLogin = !flags.includes('no_auth');
    this.isDeleting = definition?.isDeleting ?? first?.flags.includes('delete') ?? false;
    this.removesData = this.isDeleting || first?.flags.includes('delete') === true;
    const readsAndDeletes =
      first !== undefined && first.flags.includes('access') && first.flags.includes('delete');
    this.isTaking = definition?.isTaking ?? (readsAndDeletes || definition?.requeue !== undefined);
    this.keyFlags = facts.keyFlags;
    this.waitOf = definition?.waitOf;
    this.readsOtherKeys = definition?.readsOtherKeys;
    this.checkAccess = facts.checkAccess;
  }

  /** Whether `count` arguments, including the name, fit the arity. */
  fitsArity(count: number): boolean {
    return this.arity >= 0 ? count === this.arity : count >= -this.arity;
  }

  /**
   * Whether a trailing list of keys is complete. For example, MSET needs a value for each key. In a transaction, Redis
   * checks this when the command runs, not when it is queued.
   */
  hasWholeKeys(count: number): boolean {
    const spec = this.trailingKeys;
    return spec === undefined || (count + spec.last + 1 - spec.firstAt) % spec.step === 0;
  }

  /** Whether the command waits for its keys with these arguments, which must fit the arity. False if they are invalid. */
  blocks(args: Arguments): boolean {
    try {
      return (this.waitOf?.(args)?.timeoutMs ?? null) !== null;
    } catch (error) {
      if (error instanceof ArgumentError) return false;
      throw error;
    }
  }

  /** The subcommand that the arguments name, or else this command. */
  resolve(args: Arguments): Command {
    if (this.isPlain || this.subcommands.length === 0 || args.count < 2) return this;
    for (const subcommand of this.subcommands) if (isWord(args, 1, subcommand.word)) return subcommand;
    return this;
  }

  /** The index of the first key in these arguments; 0 if there is none. */
  firstKeyIn(args: Arguments): number {
    for (const spec of this.keys)
      if (firstKeyAt(spec, args) <= lastKeyAt(spec, args)) return firstKeyAt(spec, args);
    return 0;
  }

  /**
   * Checks the command against a user's ACL rules, and returns a `Verdict`. It allocates nothing. The steps that it adds to
   * `budget` depend only on the rules and the arguments.
   */
  check(permissions: Permissions, args: Arguments, budget = resetBudget()): number {
    if (permissions.allowsEverything || !this.needsLogin) return Verdict.allowed;
    let verdict: number = Verdict.commandDenied;
    for (const { grant, firstArgument } of permissions.commandGrantsFor(this)) {
      if (firstArgument !== null && !(args.count > 1 && isWord(args, 1, firstArgument))) continue;
      verdict = this.checkAccess?.(grant, args, budget) ?? this.checkKeys(grant, args, budget);
      if (verdict === Verdict.allowed) break;
      if (budget.isSpent) return Verdict.tooMuchWork;
    }
    return verdict;
  }

  /** What a verdict of `check` denies. */
  reasonOf(verdict: number): 'command' | 'key' | 'channel' {
    if (verdict === Verdict.commandDenied) return 'command';
    return this.categories.includes('pubsub') ? 'channel' : 'key';
  }

  /** The `KeyUse` that an ACL pattern must allow for the keys of `spec`. */
  usesOf(spec: KeySpec, args: Arguments): number {
    return this.keyFlags === undefined ? spec.uses : usesOf(this.keyFlags(args));
  }

  private checkKeys(grant: Grant, args: Arguments, budget: MatchBudget): number {
    for (const spec of this.keys) {
      const uses = this.usesOf(spec, args);
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
        if (!grant.allowsKey(uses, args.bytes, args.start(at), args.end(at), budget)) return at;
      }
    }
    return Verdict.allowed;
  }

  /**
   * Returns an error if there are more arguments, keys or channels than one event loop turn can handle, or ''.
   * `isTracked` means that the client uses CLIENT TRACKING.
   */
  sizeErrorOf(args: Arguments, isTracked = false): string {
    if (args.count <= OTHER_ARGUMENTS_MAX && args.end(args.count - 1) - args.start(0) <= LOOKUP_BYTES_MAX)
      return '';
    const isData = this.id !== 0 || this.categories.some((category) => DATA_CATEGORIES.includes(category));
    const isLookup = this.word !== this.name || (isTracked && this.readsKeys);
    const countMax = !isData ? OTHER_ARGUMENTS_MAX : isLookup ? LOOKUP_ARGUMENTS_MAX : DATA_ARGUMENTS_MAX;
    if (args.count > countMax)
      return `ERR too many arguments for '${this.container}' command: the limit is ${countMax}`;
    const bytesMax = countMax === LOOKUP_ARGUMENTS_MAX ? LOOKUP_BYTES_MAX : NAMES_BYTES_MAX;
    if (this.categories.includes('pubsub'))
      return namesErrorOf(args, 1, this.name.endsWith('publish') ? 1 : args.count - 1, 1, bytesMax);
    for (const spec of this.keys) {
      const error = namesErrorOf(args, firstKeyAt(spec, args), lastKeyAt(spec, args), spec.step, bytesMax);
      if (error !== '') return error;
    }
    return '';
  }

  /** Whether a client may cache what the command returns about its keys. */
  get readsKeys(): boolean {
    return this.flags.includes('readonly') || this.categories.includes('scripting');
  }
}

const sharedBudget = new MatchBudget();

function resetBudget(): MatchBudget {
  sharedBudget.reset();
  return sharedBudget;
}

function namesErrorOf(args: Arguments, first: number, last: number, step: number, bytesMax: number): string {
  if ((last - first) / step >= NAMES_MAX)
    return `ERR too many keys or channels in one command: the limit is ${NAMES_MAX}`;
  let bytes = 0;
  for (let at = first; at <= last; at += step) bytes += lengthOf(args, at);
  return bytes > bytesMax
    ? `ERR the keys or channels of this command are too long: the limit is ${bytesMax} bytes in total`
    : '';
}
