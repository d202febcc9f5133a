/**
 * Commands on all of a shard's keys. For a client, the API layer combines the results of all shards. A script sees only
 * its own shard.
 *
 * Scans visit keys in hash order. The hash seed is replicated, so this order is the same on every replica and in every
 * snapshot, however the table grows. A scan therefore returns every key that exists for its whole duration. The limits
 * here affect results, so changing one needs a new cluster version.
 */
import {
  ALL_SLOTS,
  assert,
  ByteWriter,
  concatBytes,
  containsSlots,
  copyBytes,
  EMPTY_BYTES,
  Glob,
  hasSlot,
  PlacementHint,
  type ByteReader,
  type OwnedKeys,
  type Slot,
  type SlotRange,
} from '../../../foundation/base/index.js';
import { KeyUse } from '../acl/index.js';
import {
  beginCall,
  integerAt,
  isWord,
  lengthOf,
  patternAt,
  putArray,
  putBytes,
  putInt,
  putNil,
  putNumber,
  putOk,
  putString,
  putValue,
  reject,
  REPLY_TOO_LARGE,
  SYNTAX_ERROR,
  Tag,
  textOf,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { isInRange, type KeyRange, type OrderedIndex } from '../rules/ordered-index.js';
import { END_OF_HASHES } from '../rules/rule-usage.js';
import { linkOfDatabases } from '../state/used-keys.js';
import { baseTypeOf, typeCodeOf } from '../../store/index.js';
import { stepsForLookup, type Pausable } from '../../compute/index.js';
import { KeysApartError, WrongShardError, type CommandContext } from './command-context.js';
import { allKeys, allowsNamesLike, Verdict, type AccessCheck, type CommandDefinition } from './command.js';
import { checkDatabase, int32At } from './keys.js';
import { CURSOR_HASH_STEP, cursorOfNumber } from './scan-cursor.js';
import { tagListingOf } from './tag-listings.js';

/**
 * A scan reads keys one page at a time. The count requested for a page is capped at this. A page can visit more
 * keys than that, because it ends only at a hash boundary (see `scanPage`).
 */
export const SCAN_COUNT_MAX = 10_000;
export const SCAN_COUNT_DEFAULT = 10;
/** Once a page has this many bytes of keys, it ends before the next key with a different hash. */
const PAGE_BYTES_MAX = 1024 * 1024;
/** A page also ends after this many steps of pattern matching, which take a few milliseconds. */
const PAGE_STEPS_MAX = 1_000_000;
/**
 * A page is read in parts of this many work steps (see shard/compute/work-budget.ts), and the read can pause between
 * parts. This matters for keys on disk, which are slow to read.
 */
const PART_STEPS = 200_000;
/** The cost of reading a key from an index. */
const INDEXED_KEY_STEPS = 50;

const ANY_KEY = Uint8Array.of(0x2a); // *
const ANY_TYPE = -1;
/** The type that a scan looks for if the given type name is unknown. */
const NO_TYPE = -2;

const SCAN_PAGE = { id: 157, isWrite: false };
const KEY_AFTER = { id: 158, isWrite: false };
const FLUSH_SLOTS = { id: 480, isWrite: true };

/**
 * Restricts a page of keys to a range of slots and hashes. The shard must own the range's first slot. If the range
 * extends past the shard's last slot, the page covers only the slots that the shard owns.
 */
export interface PageBounds extends SlotRange {
  /** The page ends at this hash at the latest. */
  readonly endHash: number;
  /**
   * If the page fills up before `endHash`, it continues until the hash reaches a multiple of this. With 2^32, the page
   * therefore has all keys in its range, or fails with `tooLarge`.
   */
  readonly hashStep: number;
  readonly range?: PageRange | undefined;
}

/** Restricts a page to a range of keys (docs/design/data.md#range-scans). */
interface PageRange extends KeyRange {
  /**
   * If this isn't 0, the page covers all hashes, and an index covers the range, the shard examines this many keys in
   * byte order. It then ignores the pattern and the type.
   */
  readonly sortedCount: number;
  readonly isDescending: boolean;
}

const WHOLE_SHARD: PageBounds = { ...ALL_SLOTS, endHash: END_OF_HASHES, hashStep: 1 };

/**
 * Encodes a read of one page of keys. `fromHash` is 0, or the next hash returned by the previous page. `pattern` is a
 * glob, or null for all keys. If `type` is given, only keys with that type code are returned. It may also
 * come from `typeOfTagListing`.
 *
 * The result is `array(2) [int next hash, or 2^32 at the end; array of keys]`. With `bounds` it is `array(4) [int next
 * hash; int last slot of the page; int digest of the placements; array of keys]`. A placement is a rule that keeps the
 * keys of a prefix or database in one shard. A sorted page has a fifth part, which is the bound of the remaining range.
 * Its next hash is 0, or 2^32 at the end.
 */
export function encodeScan(
  w: ByteWriter,
  fromHash: number,
  countMax: number,
  pattern: Uint8Array | null,
  type = ANY_TYPE,
  bounds?: PageBounds,
): void {
  beginCall(w, SCAN_PAGE);
  putNumber(w, fromHash);
  putNumber(w, countMax);
  const hasType = type !== ANY_TYPE || bounds !== undefined;
  if (pattern !== null || hasType) putValue(w, pattern ?? ANY_KEY);
  if (hasType) putNumber(w, type);
  if (bounds === undefined) return;
  for (const number of [bounds.firstSlot, bounds.lastSlot, bounds.endHash, bounds.hashStep])
    putNumber(w, number);
  if (bounds.range === undefined) return;
  putValue(w, bounds.range.start);
  putValue(w, bounds.range.end);
  putNumber(w, bounds.range.sortedCount);
  putNumber(w, Number(bounds.range.isDescending));
}

export interface PageHead {
  readonly nextHash: number;
  readonly lastSlot: Slot;
  readonly placementsDigest: number;
  readonly keyCount: number;
}

/** Reads the result of `encodeScan` with bounds, up to its first key. */
export function readPageHead(reader: ByteReader): PageHead {
  assert(reader.u8() === Tag.array && reader.u32() >= 4, 'a page of keys has at least four parts');
  const next = (): number => (reader.skip(1), reader.u64());
  const head = { nextHash: next(), lastSlot: next(), placementsDigest: next() };
  reader.skip(1);
  return { ...head, keyCount: reader.u32() };
}

/** Encodes a FLUSHDB that the shard rejects with STALE_MAP unless it owns exactly these keys. */
export function encodeFlushOf(
  w: ByteWriter,
  { firstSlot, lastSlot, placements }: OwnedKeys,
  headerFlags: number,
): void {
  beginCall(w, FLUSH_SLOTS, headerFlags);
  for (const number of [firstSlot, lastSlot, placements.digest]) putNumber(w, number);
}

/**
 * Encodes a read of the first key at or after a hash, which the caller picks at random. The result is the key, or nil.
 */
export function encodeRandomKey(w: ByteWriter, atHash: number): void {
  beginCall(w, KEY_AFTER);
  putNumber(w, atHash);
}

/**
 * Visits `countMax` keys (including expired ones) starting at `fromHash`, and then continues until the hash reaches the
 * next multiple of `bounds.hashStep`. Appends matching keys to `out`, and counts them in `c.command.count`. Returns the hash at
 * which the next page starts.
 */
function* scanPage(
  c: CommandContext,
  fromHash: number,
  countMax: number,
  pattern: Uint8Array | null,
  out: ByteWriter,
  type = ANY_TYPE,
  bounds = WHOLE_SHARD,
): Pausable<number> {
  const { state } = c;
  const { found, work, database } = state;
  c.checkWholeShard();
  state.earnForScans();
  const { endHash, hashStep } = bounds;
  const isInBounds = boundsCheckOf(c, bounds);
  const glob = pattern === null ? null : new Glob(pattern);
  // Any other page can be read again with fewer keys.
  const streams = hashStep === END_OF_HASHES ? c.request.streams : null;
  const listTags = tagListingOf(type);
  const mark = out.length;
  let nextHash = END_OF_HASHES;
  let lastHash = fromHash;
  let visited = 0;
  let partEnd = 0;
  let isPageOver = false;
  const visit = (): boolean => {
    if (found.hash !== lastHash) {
      const steps = glob === null ? 0 : glob.steps;
      const isFull = visited >= countMax || out.length - mark > PAGE_BYTES_MAX || steps > PAGE_STEPS_MAX;
      const pageEnd = found.hash >= endHash ? endHash : found.hash - (found.hash % hashStep);
      isPageOver = pageEnd === endHash || (isFull && pageEnd > lastHash);
      if (isPageOver || work.stepsLeft < partEnd) {
        nextHash = isPageOver ? pageEnd : found.hash;
        return false;
      }
      lastHash = found.hash;
    }
    visited++;
    const matches = glob === null || glob.matches(found.keyBytes, found.keyStart, found.keyEnd);
    const isWanted =
      matches && (type === ANY_TYPE || listTags !== undefined || type === baseTypeOf(found.type));
    if (!isWanted || state.isOrphaned(database, found) || !isInBounds() || !state.isLive(c.request.nowMs))
      return true;
    if (listTags !== undefined) c.command.count += listTags(c, out);
    else {
      putBytes(out, found.keyBytes, found.keyStart, found.keyEnd);
      c.command.count++;
    }
    return true;
  };
  for (;;) {
    partEnd = work.stepsLeft - PART_STEPS;
    state.scan(database, lastHash, visit);
    if (out.length - mark > c.replyBytesMax && streams?.growTo(out.length) !== true) throw REPLY_TOO_LARGE;
    if (isPageOver || nextHash === END_OF_HASHES) break;
    lastHash = nextHash;
    nextHash = END_OF_HASHES;
    if (c.shouldPause()) yield;
  }
  work.spend(glob === null ? 0 : Math.ceil(glob.steps / 2));
  return nextHash;
}

/** Returns a function that checks whether the found key is in the page's slots and key range. */
function boundsCheckOf({ state }: CommandContext, bounds: PageBounds): () => boolean {
  const { found, database } = state;
  const { range } = bounds;
  const hasOtherSlots = !containsSlots(bounds, state.ownership);
  return () =>
    (range === undefined || isInRange(range, found.keyBytes, found.keyStart, found.keyEnd)) &&
    (!hasOtherSlots ||
      hasSlot(bounds, state.placements.slotOf(database, found.keyBytes, found.keyStart, found.keyEnd)));
}

/** Reads a page from an index. It ends after `PART_STEPS`, so it never has to pause, and has less than 1 MiB of keys. */
function putSortedPage(c: CommandContext, index: OrderedIndex, bounds: PageBounds, range: PageRange): void {
  const { state, out } = c;
  const { found, work, database } = state;
  c.checkWholeShard();
  // Listing a cold key must not move it back to memory.
  state.countReads(false);
  const isInBounds = boundsCheckOf(c, { ...bounds, range: undefined });
  const keys = new ByteWriter();
  const pageEnd = work.stepsLeft - PART_STEPS;
  let countLeft = range.sortedCount;
  let nextBound: Uint8Array | null = null;
  for (const key of index.keysIn(database, range, range.isDescending)) {
    if (countLeft-- === 0 || work.stepsLeft < pageEnd) {
      nextBound = range.isDescending ? concatBytes([key, Uint8Array.of(0)]) : key;
      break;
    }
    const isStored = state.findStored(database, state.hash(key, 0, key.length), key, 0, key.length);
    work.spend(INDEXED_KEY_STEPS + stepsForLookup(key.length, isStored && found.isCold));
    if (!isStored || state.isOrphaned(database, found) || !isInBounds() || !state.isLive(c.request.nowMs))
      continue;
    putBytes(keys, key);
    c.command.count++;
  }
  putPageHead(c, nextBound === null ? END_OF_HASHES : 0, bounds, 5);
  out.bytes(keys.view());
  putBytes(out, nextBound ?? EMPTY_BYTES);
}

function hashAt(args: Arguments, at: number): number {
  const hash = integerAt(args, at);
  return hash >= 0 && hash < END_OF_HASHES ? hash : reject(SYNTAX_ERROR);
}

export function countAt(args: Arguments, at: number): number {
  const count = integerAt(args, at);
  return count >= 1 ? Math.min(count, SCAN_COUNT_MAX) : reject(SYNTAX_ERROR);
}

function putKeys(c: CommandContext, keys: ByteWriter): void {
  putArray(c.out, c.command.count);
  c.out.bytes(keys.buffer, 0, keys.length);
}

function* runScanPage(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  if (args.count > 5 && args.count !== 9 && args.count !== 13) reject(SYNTAX_ERROR);
  const fromHash = hashAt(args, 1);
  const pattern = args.count >= 4 ? patternAt(args, 3) : null;
  const type = args.count >= 5 ? integerAt(args, 4) : ANY_TYPE;
  const bounds = args.count >= 9 ? ownBoundsOf(c, fromHash) : null;
  const countMax = countAt(args, 2);
  const headAt = out.length;
  c.command.count = 0;
  if (bounds?.range && bounds.range.sortedCount > 0 && fromHash === 0 && bounds.endHash === END_OF_HASHES) {
    const { range } = bounds;
    const index = c.state.rules.indexes.find((each) => each.covers(c.state.database, range));
    if (index !== undefined) return putSortedPage(c, index, bounds, range);
  }
  // A page may have all keys of the shard, which are too many to copy. So its head is filled in afterward.
  putPageHead(c, 0, bounds);
  const nextHash = yield* scanPage(c, fromHash, countMax, pattern, out, type, bounds ?? WHOLE_SHARD);
  const end = out.length;
  out.length = headAt;
  putPageHead(c, nextHash, bounds);
  out.length = end;
}

function putPageHead(
  { out, state, command }: CommandContext,
  nextHash: number,
  bounds: PageBounds | null,
  partCount = bounds === null ? 2 : 4,
): void {
  putArray(out, partCount);
  putInt(out, nextHash);
  if (bounds !== null) {
    putInt(out, bounds.lastSlot);
    putInt(out, state.placements.digest);
  }
  putArray(out, command.count);
}

function ownBoundsOf({ args, state }: CommandContext, fromHash: number): PageBounds {
  const [firstSlot, lastSlot, endHash, hashStep] = [
    integerAt(args, 5),
    integerAt(args, 6),
    integerAt(args, 7),
    integerAt(args, 8),
  ];
  if (lastSlot < firstSlot || endHash <= fromHash || hashStep <= 0) reject(SYNTAX_ERROR);
  if (!hasSlot(state.ownership, firstSlot)) throw new WrongShardError();
  const range = args.count > 9 ? pageRangeOf(args) : undefined;
  return { firstSlot, lastSlot: Math.min(lastSlot, state.ownership.lastSlot), endHash, hashStep, range };
}

function pageRangeOf(args: Arguments): PageRange {
  return {
    start: copyBytes(args.bytes, args.start(9), args.end(9)),
    end: copyBytes(args.bytes, args.start(10), args.end(10)),
    sortedCount: integerAt(args, 11),
    isDescending: integerAt(args, 12) !== 0,
  };
}

export interface ScanOptions {
  /** See scan-cursor.ts. 0 is the start. */
  readonly cursor: number;
  count: number;
  pattern: Uint8Array | null;
  /** The type code to pass to `encodeScan`. */
  type: number;
}

const CURSOR_BYTES_MAX = 32;

/** The cursor of a scan. As in Redis, white space and a plus sign may come before its digits. */
export function cursorAt(args: Arguments, at: number, cursorMax: number): number {
  const text = lengthOf(args, at) <= CURSOR_BYTES_MAX ? textOf(args, at) : '';
  return /^[ \t-\r]*\+?\d+$/.test(text) && Number(text) <= cursorMax
    ? Number(text)
    : reject('ERR invalid cursor');
}

/**
 * Reads the arguments of SCAN. If an option is repeated, the last one counts.
 * @throws ArgumentError
 */
export function scanOptionsOf(args: Arguments): ScanOptions {
  const cursor = cursorAt(args, 1, Number.MAX_SAFE_INTEGER);
  const options: ScanOptions = { cursor, count: SCAN_COUNT_DEFAULT, pattern: null, type: ANY_TYPE };
  for (let at = 2; at < args.count; at += 2) {
    if (at + 1 === args.count) reject(SYNTAX_ERROR);
    if (isWord(args, at, 'count')) options.count = countAt(args, at + 1);
    else if (isWord(args, at, 'match')) options.pattern = patternAt(args, at + 1);
    else if (isWord(args, at, 'type'))
      options.type = typeCodeOf(textOf(args, at + 1).toLowerCase()) ?? NO_TYPE;
    else reject(SYNTAX_ERROR);
  }
  return options;
}

/**
 * SCAN for scripts, which see only their own shard. It uses only the cursor's hash, and ignores the fields that track
 * slots and routing changes (scan-cursor.ts). So it doesn't notice if keys have moved between shards since the cursor
 * was returned.
 */
function* runScan(c: CommandContext): Pausable<void> {
  const { cursor, count, pattern, type } = scanOptionsOf(c.args);
  const keys = new ByteWriter();
  c.command.count = 0;
  const bounds = { ...WHOLE_SHARD, hashStep: CURSOR_HASH_STEP };
  const nextHash = yield* scanPage(c, cursorOfNumber(cursor).hash, count, pattern, keys, type, bounds);
  putArray(c.out, 2);
  putString(c.out, String(nextHash === END_OF_HASHES ? 0 : nextHash / CURSOR_HASH_STEP));
  putKeys(c, keys);
}

function lastMatchAt(args: Arguments): number {
  let found = 0;
  for (let at = 2; at + 1 < args.count; at += 2) if (isWord(args, at, 'match')) found = at + 1;
  return found;
}

const allNames = allKeys(KeyUse.none);

const checkScan: AccessCheck = (grant, args, budget) => {
  const at = lastMatchAt(args);
  if (at === 0) return allNames(grant, args, budget);
  return allowsNamesLike(grant, args, at, budget) ? Verdict.allowed : Verdict.otherKeysDenied;
};

function* runKeys(c: CommandContext): Pausable<void> {
  const pattern = patternAt(c.args, 1);
  const keys = new ByteWriter();
  c.command.count = 0;
  for (let hash = 0; hash !== END_OF_HASHES;) {
    hash = yield* scanPage(c, hash, SCAN_COUNT_MAX, pattern, keys);
    if (c.command.count > c.replyElementsMax || keys.length > c.replyBytesMax) throw REPLY_TOO_LARGE;
    if (c.shouldPause()) yield;
  }
  putKeys(c, keys);
}

/**
 * Returns the first live key at or after a hash, wrapping around. For a random hash, a key's chance of being picked is
 * proportional to the gap between its hash and the previous key's hash. The result is nil only if the shard has no live
 * key, so the search may have to pass any number of expired and orphaned ones.
 */
function* putKeyAfter(c: CommandContext, atHash: number): Pausable<void> {
  const { state, out } = c;
  const { found, work, database } = state;
  const mark = out.length;
  c.checkWholeShard();
  state.earnForScans();
  let fromHash = atHash;
  let endHash = END_OF_HASHES;
  let nextHash = END_OF_HASHES;
  let partEnd = 0;
  const visit = (): boolean => {
    if (found.hash >= endHash) return false;
    if (found.hash > fromHash && work.stepsLeft < partEnd) {
      nextHash = found.hash;
      return false;
    }
    if (state.isOrphaned(database, found) || !state.isLive(c.request.nowMs)) return true;
    putBytes(out, found.keyBytes, found.keyStart, found.keyEnd);
    return false;
  };
  for (;;) {
    partEnd = work.stepsLeft - PART_STEPS;
    nextHash = END_OF_HASHES;
    state.scan(database, fromHash, visit);
    if (out.length > mark) return;
    if (nextHash !== END_OF_HASHES) fromHash = nextHash;
    else if (endHash === END_OF_HASHES) [fromHash, endHash] = [0, atHash];
    else return putNil(out);
    if (c.shouldPause()) yield;
  }
}

/** SYNC and ASYNC mean the same: nobody sees the keys after the reply. */
function runFlush(c: CommandContext, isAll: boolean): void {
  const { args, state, out } = c;
  if (args.count > 2 || (args.count === 2 && wordAt(args, 1, ['sync', 'async']) === undefined))
    reject(SYNTAX_ERROR);
  c.checkWholeShard();
  if (isAll) state.clearAll();
  else state.clear();
  putOk(out);
}

function runFlushSlots(c: CommandContext): void {
  const { args, state, out } = c;
  const { firstSlot, lastSlot, placements } = state.ownership;
  const wanted = [integerAt(args, 1), integerAt(args, 2), integerAt(args, 3)];
  c.checkWholeShard();
  if ([firstSlot, lastSlot, placements.digest].some((own, i) => own !== wanted[i]))
    throw new WrongShardError();
  state.clear();
  putOk(out);
}

const SWAP_STRANDS_KEYS =
  'CROSSSLOT these databases have different placements, so their keys would end up in the wrong shards';

/** Every shard makes the same decision to accept or reject the swap, whether or not it has keys in these databases. */
function runSwapdb(c: CommandContext): void {
  const { args, state, out } = c;
  const first = int32At(args, 1, 'ERR invalid first DB index');
  const second = int32At(args, 2, 'ERR invalid second DB index');
  const { placements } = state;
  const slotOf = (database: number): number | undefined =>
    placements.ofDatabase(checkDatabase(database))?.slot;
  const haveSameSlot = slotOf(first) === slotOf(second);
  if (!state.ownsAllSlots && !haveSameSlot) {
    const hint = new PlacementHint().addDatabase(first).addDatabase(second);
    throw new KeysApartError(`${SWAP_STRANDS_KEYS}. ${hint.text()}`, linkOfDatabases(first, second));
  }
  c.checkWholeShard();
  state.swap(first, second);
  // A second run must not fail, and a slot migration may have brought more markers since the first one.
  if (c.part.ignoresLimits) c.work.shortenSlice(state.watches.swapSteps);
  else c.work.spend(state.watches.swapSteps);
  putOk(out);
}

const READ = { flags: ['readonly'], group: 'generic', since: '1.0.0' } as const;
const SERVER = { group: 'server', since: '1.0.0', complexity: 'O(S) for S shards' } as const;
const WRITE = {
  ...SERVER,
  categories: ['keyspace', 'dangerous'],
  checkAccess: allKeys(KeyUse.write),
  growth: null,
  acrossShards: 'ok',
} as const;
const FLUSH = {
  ...WRITE,
  arity: -1,
  flags: ['write'],
  tips: ['request_policy:all_shards', 'response_policy:all_succeeded'],
  isDeleting: true,
} as const;

export const KEYSPACE_COMMANDS: readonly CommandDefinition[] = [
  {
    ...READ,
    id: 150,
    name: 'scan',
    arity: -2,
    tips: ['nondeterministic_output', 'request_policy:special', 'response_policy:special'],
    since: '2.8.0',
    complexity: 'O(1) for each call, O(N) for all N keys',
    summary: 'Iterate over keys with a cursor',
    checkAccess: checkScan,
    patternAt: lastMatchAt,
    run: runScan,
  },
  {
    ...READ,
    id: 151,
    name: 'keys',
    arity: 2,
    categories: ['keyspace', 'dangerous'],
    tips: ['request_policy:all_shards', 'nondeterministic_output_order'],
    complexity: 'O(N) for all N keys',
    summary: 'Get all keys that match a pattern',
    checkAccess: (grant, args, budget) =>
      allowsNamesLike(grant, args, 1, budget) ? Verdict.allowed : Verdict.otherKeysDenied,
    patternAt: () => 1,
    run: runKeys,
  },
  {
    ...READ,
    id: 152,
    name: 'randomkey',
    arity: 1,
    tips: ['request_policy:all_shards', 'response_policy:special', 'nondeterministic_output'],
    complexity: 'O(S) for S shards, O(1) unless most are empty',
    summary: 'Get a random key',
    checkAccess: allNames,
    run: (c) => putKeyAfter(c, c.random.u32()),
  },
  {
    ...SERVER,
    id: 153,
    name: 'dbsize',
    arity: 1,
    flags: ['readonly', 'fast'],
    categories: ['keyspace'],
    tips: ['request_policy:all_shards', 'response_policy:agg_sum'],
    summary: 'Count the keys of the selected database',
    acrossShards: 'sum',
    // Expired keys count until they are removed, as in Redis.
    run(c) {
      c.checkWholeShard();
      putInt(c.out, c.state.table.itemCount - c.state.slotMigration.orphans.keysIn(c.state.database));
    },
  },
  {
    ...FLUSH,
    id: 154,
    name: 'flushall',
    summary: 'Delete all keys of all databases',
    run: (c) => runFlush(c, true),
  },
  {
    ...FLUSH,
    id: 155,
    name: 'flushdb',
    summary: 'Delete all keys of the selected database',
    run: (c) => runFlush(c, false),
  },
  {
    ...WRITE,
    id: 156,
    name: 'swapdb',
    arity: 3,
    flags: ['write', 'fast'],
    since: '4.0.0',
    summary: 'Swap two databases',
    clusterModeError: () => 'ERR SWAPDB is not allowed in cluster mode',
    movesValues: true,
    run: runSwapdb,
  },
  {
    ...READ,
    id: SCAN_PAGE.id,
    name: 'scan-page',
    isInternal: true,
    arity: -3,
    summary:
      'HASH COUNT [PATTERN [TYPE [FIRST_SLOT LAST_SLOT END_HASH HASH_STEP [START END SORTED_COUNT DESCENDING]]]]: see encodeScan',
    run: runScanPage,
  },
  {
    ...FLUSH,
    id: FLUSH_SLOTS.id,
    name: 'flush-slots',
    isInternal: true,
    arity: 4,
    summary: 'FIRST_SLOT LAST_SLOT PLACEMENTS_DIGEST: see encodeFlushOf',
    run: runFlushSlots,
  },
  {
    ...READ,
    id: KEY_AFTER.id,
    name: 'key-after',
    isInternal: true,
    arity: 2,
    summary: 'HASH: see encodeRandomKey',
    run: (c) => putKeyAfter(c, hashAt(c.args, 1)),
  },
];
