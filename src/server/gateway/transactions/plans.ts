/**
 * Turns a request with keys in multiple shards into the rounds of a transaction
 * (docs/design/transactions.md#across-shards). All functions depend only on the request and the shard map.
 *
 * Invariant: the first round includes all of the request's keys, so later rounds need no new locks.
 */
import {
  appendCommand,
  ByteReader,
  ByteWriter,
  decodeUtf8,
  encodeUtf8,
  equalBytes,
  writerIn,
  type Slot,
} from '../../../foundation/base/index.js';
import {
  ARRAY_HEAD_BYTES,
  beginCall,
  beginWithRemoteKeys,
  CALL_HEAD_BYTES,
  EncodedArguments,
  isScript,
  isWriteOp,
  KEY_BYTES_MAX,
  keyIdOf,
  KvError,
  markAsBatch,
  putDatabase,
  putErrorText,
  putInt,
  putText,
  putValue,
  REMOTE_KEY_BYTES_MAX,
  Tag,
} from '../../../shard/protocol/index.js';
import {
  commandNamed,
  encodeExportKey,
  encodeImportKey,
  IMAGE_HEAD_BYTES,
  KEY_TOO_LONG,
  readOptionsOf,
  withCompressedValues,
  type Command,
} from '../../../shard/kv/index.js';
import type { Pausable } from '../../../shard/compute/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import {
  areInOneShard,
  divideCallByKey,
  divideCommand,
  divideStreamRead,
  divideTransaction,
  groupByShard,
  parse,
  piecesOfWatches,
  resultOfDivision,
  slotsOf,
  transactionOf,
  usesWholeShard,
  withText,
  type Division,
  type Key,
  type Origin,
  type Parsed,
  type Piece,
} from '../fan-out/division.js';
import type { Joiner } from '../fan-out/joiner.js';
import { resultOf } from '../fan-out/results.js';

/** A round of a transaction. Each piece is a request that its shard can run alone. */
export interface Round extends Division {
  /**
   * Returns the next round, given one result per piece, none of which is an error. The last round has `join` instead.
   */
  readonly next?: (results: readonly Uint8Array[], joiner: Joiner) => Round | Pausable<Round>;
  /** Replaces `join` in the last round of a batch. Returns one result per request. */
  readonly joinEach?: (results: readonly Uint8Array[], joiner: Joiner) => Pausable<Uint8Array[]>;
  /** Set instead of any pieces if the transaction must be aborted. */
  readonly error?: Uint8Array;
  /** Set in the first round of a request that needs remote keys. */
  readonly remote?: RemoteRequest;
  /** See `PartFlag.drains`. */
  readonly drains?: true;
  /** Set if the request writes, and locks all keys of several shards, as FLUSHALL does. */
  readonly locksShards?: true;
  /** The request's result if a watched key has changed. Default: nil. */
  readonly ifChanged?: Uint8Array;
}

/**
 * The first round reads about this many bytes of values. Larger values stay in their shards, or are read in a second
 * round.
 */
const FIRST_READ_BYTES = 256 * 1024;
const FIRST_READ_KEY_BYTES_MIN = 64;
/**
 * The maximum number of keys in a request that needs remote keys, which are temporary copies of keys from other shards. Each
 * key is read by a separate call, and `TransactionCoordinator` can't pause while those calls are built.
 */
const REMOTE_KEYS_MAX = 32 * 1024;
/** The scripts of a batch may write back this much in total. With larger values, sharing the rounds saves little. */
const BATCH_COPIED_BYTES_MAX = 512 * 1024;
const BYTES_HEAD_BYTES = 5;

const WHOLE_SHARDS_TOO = resultOf((w) =>
  putErrorText(
    w,
    'CROSSSLOT a transaction cannot both use all keys (as FLUSHDB and KEYS do) and move values between shards. ' +
      'Nothing was applied. Run that command outside the transaction',
  ),
);
const MOVE_BETWEEN_SHARDS = resultOf((w) =>
  putErrorText(
    w,
    'CROSSSLOT a transaction cannot have a SWAPDB, MOVE or COPY ... DB that uses several shards. ' +
      'Nothing was applied. Run that command outside the transaction',
  ),
);
const TOO_LARGE = Uint8Array.of(Tag.error, KvError.tooLargeAcrossShards);
const WRONG_TYPE = Uint8Array.of(Tag.error, KvError.wrongType);
const NIL = Uint8Array.of(Tag.nil);
const ZERO = resultOf((w) => putInt(w, 0));
const ONE = resultOf((w) => putInt(w, 1));
const NO_TYPE = resultOf((w) => putText(w, 'none'));

/** Returns one result per request, given the results of the last round's pieces. */
export function* resultsOf(
  round: Round,
  results: readonly Uint8Array[],
  joiner: Joiner,
): Pausable<Uint8Array[]> {
  if (round.joinEach !== undefined) return yield* round.joinEach(results, joiner);
  return [yield* resultOfDivision(round, results, joiner)];
}

/** Returns the round after one that has `next`, given the results of its pieces. */
export function* roundAfter(
  { next }: Round,
  results: readonly Uint8Array[],
  joiner: Joiner,
): Pausable<Round> {
  const round = next?.(results, joiner) as Round | Pausable<Round>;
  return 'pieces' in round ? round : yield* round;
}

/** A last round that writes nothing. */
function reply(result: Uint8Array): Round {
  return { pieces: [], join: () => result };
}

/**
 * Returns the request's first round. If all keys are in one shard, the request needs no transaction. The round then has
 * one piece and no `join` function to combine results. For `otherKeys`, see `Indivisible`.
 */
export function planOf(request: Uint8Array, origin: Origin, map: ShardMap): Round | 'otherKeys' {
  // A short request can't have a key that is too long.
  const byKey = request.length <= KEY_BYTES_MAX ? divideCallByKey(request, origin, map) : null;
  if (byKey !== null) return byKey;
  const parsed = parse(request);
  const { nested, command } = parsed;
  const isTooLong = ({ keys }: Parsed): boolean => keys.some(({ bytes }) => bytes.length > KEY_BYTES_MAX);
  if (isTooLong(parsed) || nested?.some(isTooLong) === true)
    return reply(resultOf((w) => putErrorText(w, KEY_TOO_LONG)));
  if (nested?.some((each) => movesBetweenShards(each, map)) === true) return reply(MOVE_BETWEEN_SHARDS);
  let division =
    nested === undefined
      ? divideCommand(parsed, origin, map)
      : divideTransaction(parsed, nested, origin, map);
  if (division === 'severalShards' && command?.name === 'xread')
    division = divideStreamRead(parsed, command, map);
  if (division === 'severalShards')
    return planWithoutRemoteKeys(parsed, map) ?? planWithRemoteKeys(parsed, origin, map);
  if (division === 'otherKeys') return division;
  if (
    division.pieces.length > 1 &&
    isWriteOp(request[0] as number) &&
    (nested ?? [parsed]).some(usesWholeShard)
  )
    return { ...division, locksShards: true };
  if (!isScript(request[0] as number)) return division;
  return {
    pieces: division.pieces.map(({ slot }) => ({ slot, request: withText(request, origin) })),
    join: null,
  };
}

/** Whether this is a SWAPDB, a MOVE or a COPY to another database, and uses several shards. */
function movesBetweenShards({ command, keys }: Parsed, map: ShardMap): boolean {
  if (command?.name === 'swapdb') return map.shards.length > 1;
  return keys[0]?.database !== keys.at(-1)?.database && !areInOneShard(slotsOf(keys, map), map);
}

// Plans the commands that can be rewritten as plain writes, and therefore work with collections of any size.

function planWithoutRemoteKeys(parsed: Parsed, map: ShardMap): Round | null {
  const { command, args } = parsed;
  if (command?.fitsArity(args.length + 1) !== true) return null;
  const call = callsOf(parsed, map);
  const [left, right] = [encodeUtf8('left'), encodeUtf8('right')];
  switch (command.name) {
    case 'msetnx':
      return args.length % 2 === 0 ? planMsetnx(parsed, map) : null;
    case 'rpoplpush':
      return planListMove(call, right, left);
    case 'lmove':
      return planListMove(call, args[2] as Uint8Array, args[3] as Uint8Array);
    case 'brpoplpush':
      return isTimeout(args[2] as Uint8Array) ? planListMove(call, right, left) : null;
    case 'blmove':
      return isTimeout(args[4] as Uint8Array)
        ? planListMove(call, args[2] as Uint8Array, args[3] as Uint8Array)
        : null;
    case 'smove':
      return planSetMove(call, args[2] as Uint8Array);
    case 'lmpop':
    case 'zmpop':
      return planFirstPop(parsed, call, map);
    case 'xreadgroup':
      return planGroupRead(parsed, command, call, map);
    default:
      return null;
  }
}

/** Creates a piece that runs a command on the request's key at `keyIndex`. */
type Call = (name: string, keyIndex: number, ...args: (Uint8Array | string)[]) => Piece;

function callsOf({ keys }: Parsed, map: ShardMap): Call {
  return (name, keyIndex, ...args) =>
    pieceOf(commandNamed(name), keys[keyIndex] as Key, [(keys[keyIndex] as Key).bytes, ...args], map);
}

function pieceOf(command: Command, key: Key, args: readonly (Uint8Array | string)[], map: ShardMap): Piece {
  const w = new ByteWriter(64);
  beginCall(w, command);
  putDatabase(w.buffer, 0, key.database);
  for (const arg of args) putValue(w, typeof arg === 'string' ? encodeUtf8(arg) : arg);
  return { slot: map.placements.slotOf(key.database, key.bytes), request: w.view() };
}

function wordOf(arg: Uint8Array): string {
  return arg.length > 32 ? '' : decodeUtf8(arg, 0, arg.length).toLowerCase();
}

/** Whether the argument is a timeout in its simple form. Any other form is left for the command itself to validate. */
function isTimeout(arg: Uint8Array): boolean {
  return /^\d{1,9}(\.\d*)?$/.test(wordOf(arg));
}

/** Whether the result of a TYPE command shows that the key has this type or doesn't exist. */
function isTypeOrNone(result: Uint8Array, type: string): boolean {
  return (
    equalBytes(result, NO_TYPE) ||
    equalBytes(
      result,
      resultOf((w) => putText(w, type)),
    )
  );
}

/** Runs MSET if none of the keys exist. */
function planMsetnx({ command, keys, args }: Parsed, map: ShardMap): Round {
  const store =
    command?.hasCompressedValues === true ? withCompressedValues(commandNamed('mset')) : commandNamed('mset');
  const { groupOf, groupSlots } = groupByShard(slotsOf(keys, map), map);
  const groups = groupSlots.map(() => ({ watched: [] as Key[], args: [] as Uint8Array[] }));
  keys.forEach((key, at) => {
    const group = groups[groupOf[at] as number] as (typeof groups)[number];
    group.watched.push({ ...key, version: 0 });
    group.args.push(key.bytes, args[2 * at + 1] as Uint8Array);
  });
  const pieces = groups.map((group) => {
    const mset = pieceOf(store, group.watched[0] as Key, group.args, map);
    return transactionOf(mset.slot, group.watched, [mset], null);
  });
  return { pieces, join: () => ONE, ifChanged: ZERO };
}

function planListMove(call: Call, from: Uint8Array, to: Uint8Array): Round | null {
  const sides = [wordOf(from), wordOf(to)];
  if (sides.some((side) => side !== 'left' && side !== 'right')) return null;
  const [fromLeft, toLeft] = sides.map((side) => side === 'left');
  const next = ([element = NIL, type = NIL]: readonly Uint8Array[]): Round => {
    if (element[0] !== Tag.bytes) return reply(NIL);
    if (!isTypeOrNone(type, 'list')) return reply(WRONG_TYPE);
    const push = call(toLeft ? 'lpush' : 'rpush', 1, element.subarray(BYTES_HEAD_BYTES));
    return { pieces: [call(fromLeft ? 'lpop' : 'rpop', 0), push], join: () => element, drains: true };
  };
  return { pieces: [call('lindex', 0, fromLeft ? '0' : '-1'), call('type', 1)], join: null, next };
}

function planSetMove(call: Call, member: Uint8Array): Round {
  const next = ([exists = ZERO, isMember = ZERO, type = NIL]: readonly Uint8Array[]): Round => {
    if (equalBytes(exists, ZERO)) return reply(ZERO);
    if (!isTypeOrNone(type, 'set')) return reply(WRONG_TYPE);
    if (equalBytes(isMember, ZERO)) return reply(ZERO);
    return { pieces: [call('srem', 0, member), call('sadd', 1, member)], join: () => ONE, drains: true };
  };
  return { pieces: [call('exists', 0), call('sismember', 0, member), call('type', 1)], join: null, next };
}

/** Runs the pop on the first key that exists. */
function planFirstPop({ command, keys, args }: Parsed, call: Call, map: ShardMap): Round | null {
  if (wordOf(args[0] as Uint8Array) !== String(keys.length)) return null;
  const next = (results: readonly Uint8Array[]): Round => {
    const key = keys[
      Math.max(
        0,
        results.findIndex((exists) => equalBytes(exists, ONE)),
      )
    ] as Key;
    const pop = pieceOf(command as Command, key, ['1', key.bytes, ...args.slice(1 + keys.length)], map);
    return { pieces: [pop], join: ([popped]) => popped as Uint8Array };
  };
  return { pieces: keys.map((_, at) => call('exists', at)), join: null, next };
}

/**
 * Plans an XREADGROUP, which reads each stream in its own shard. The first round checks that every stream has the
 * consumer group, so that an error names the first stream that doesn't.
 */
function planGroupRead(parsed: Parsed, command: Command, call: Call, map: ShardMap): Round | null {
  const { request, keys, args } = parsed;
  const reads = divideStreamRead(parsed, command, map);
  if (typeof reads === 'string') return null;
  if (reads.pieces.length === 0) return reads;
  if (!args.slice(-keys.length).every(isGroupReadId)) return null;
  const { groupAt } = readOptionsOf(
    new EncodedArguments().read(request, CALL_HEAD_BYTES, request.length),
    true,
  );
  // Wrap each check in a transaction, so that an error is returned as an ordinary result instead of aborting the round.
  const pieces = keys.map((_, at) => {
    const check = call('xpending', at, args[groupAt - 1] as Uint8Array, '-', '+', '0');
    return transactionOf(check.slot, [], [check], null);
  });
  const next = (results: readonly Uint8Array[]): Round => {
    const failing = reads.pieces[results.findIndex((result) => result[ARRAY_HEAD_BYTES] === Tag.error)];
    return failing === undefined ? reads : { pieces: [failing], join: null };
  };
  return { pieces, join: null, next };
}

/**
 * Whether the argument is a stream ID in its simple form. Any other form is left for the command itself to validate.
 */
function isGroupReadId(arg: Uint8Array): boolean {
  return /^(>|\d{1,19}(-\d{1,19})?)$/.test(wordOf(arg));
}

// A request that can't be divided or rewritten runs in a single shard. Its keys from other shards are temporarily
// copied there, and are called remote keys.

interface RemoteKey extends Key {
  readonly slot: Slot;
  /** The key's serialized value, or null until it has been read. */
  image: Uint8Array | null;
  sizeBytes: number;
}

export interface RemoteRequest {
  /** It includes the text of its scripts. */
  readonly request: Uint8Array;
  /** By `keyIdOf`. */
  readonly keys: ReadonlyMap<string, RemoteKey>;
  readonly memory: Origin['memory'];
}

/** Returns the commands' keys by `keyIdOf`, or null if there are too many. */
function remoteKeysOf(commands: readonly Parsed[], map: ShardMap): Map<string, RemoteKey> | null {
  const byId = new Map<string, RemoteKey>();
  for (const { keys } of commands) {
    for (const { database, bytes } of keys) {
      const slot = map.placements.slotOf(database, bytes);
      byId.set(keyIdOf(database, bytes, 0, bytes.length), {
        database,
        bytes,
        slot,
        image: null,
        sizeBytes: 0,
      });
      if (byId.size > REMOTE_KEYS_MAX) return null;
    }
  }
  return byId;
}

function planWithRemoteKeys(parsed: Parsed, origin: Origin, map: ShardMap): Round {
  const { nested } = parsed;
  if (nested?.some(usesWholeShard) === true) return reply(WHOLE_SHARDS_TOO);
  const request =
    nested === undefined ? withText(parsed.request, origin) : transactionOf(0, [], nested, origin).request;
  const byId = remoteKeysOf(nested ?? [parsed], map);
  if (byId === null) return reply(TOO_LARGE);
  const remote = { request, keys: byId, memory: origin.memory };
  const read = readAndRun([remote], byId, map);
  const watches = nested === undefined ? [] : piecesOfWatches(parsed.keys, map);
  return { ...read, remote, pieces: [...read.pieces, ...watches] };
}

/** Plans a batch of scripts, which run in one shard. */
export function planOfScripts(scripts: readonly RemoteRequest[], map: ShardMap): Round {
  return readAndRun(scripts, new Map(scripts.flatMap(({ keys }) => [...keys])), map);
}

function readAndRun(requests: readonly RemoteRequest[], byId: RemoteRequest['keys'], map: ShardMap): Round {
  const keys = [...byId.values()];
  const isBatch = requests.length > 1;
  const tooLarge = isBatch ? { pieces: [], join: null, error: TOO_LARGE } : reply(TOO_LARGE);
  const firstBytesMax = Math.max(FIRST_READ_KEY_BYTES_MIN, Math.floor(FIRST_READ_BYTES / keys.length));
  return readImages(keys, firstBytesMax, () => {
    const host = shardWithMostBytes(keys, map);
    const isRemote = ({ slot }: RemoteKey): boolean => map.shardIdOfSlot(slot) !== host;
    const remoteKeys = keys.filter(isRemote);
    const ownKeys = keys.filter((key) => !isRemote(key));
    const isTooLarge = (): boolean => {
      let copiedBytes = 0;
      for (const each of requests) {
        const copied = [...each.keys.keys()].map((id) => byId.get(id) as RemoteKey).filter(isRemote);
        copiedBytes += copied.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
      }
      const headBytes = remoteKeys.filter(({ image }) => image !== null).length * IMAGE_HEAD_BYTES;
      return copiedBytes - headBytes > (isBatch ? BATCH_COPIED_BYTES_MAX : REMOTE_KEY_BYTES_MAX);
    };
    const run = (): Round => runWithRemoteKeys(requests, remoteKeys, ownKeys, map);
    if (isTooLarge()) return tooLarge;
    const unread = remoteKeys.filter(({ image }) => image === null);
    if (unread.length === 0) return run();
    // An image can be larger than the size that the first read reported.
    return readImages(unread, REMOTE_KEY_BYTES_MAX, () =>
      unread.some(({ image }) => image === null) || isTooLarge() ? tooLarge : run(),
    );
  });
}

function readImages(keys: readonly RemoteKey[], bytesMax: number, then: () => Round): Round {
  const pieces = keys.map(({ database, bytes, slot }) => ({
    slot,
    request: resultOf((w) => encodeExportKey(w, database, bytes, bytesMax)),
  }));
  const next = (results: readonly Uint8Array[]): Round => {
    keys.forEach((key, at) => {
      const result = results[at] as Uint8Array;
      key.image = result[0] === Tag.bytes ? result.subarray(BYTES_HEAD_BYTES) : null;
      key.sizeBytes = key.image?.length ?? new ByteReader(result, 1).u64();
    });
    return then();
  };
  return { pieces, join: null, next };
}

function shardWithMostBytes(keys: readonly RemoteKey[], map: ShardMap): number {
  const bytesOf = new Map<number, number>();
  for (const { slot, sizeBytes } of keys) {
    const shard = map.shardIdOfSlot(slot);
    bytesOf.set(shard, (bytesOf.get(shard) ?? 0) + sizeBytes);
  }
  // On a tie, pick the shard with the lowest ID. The shard with the highest ID records the transaction's commit. If the
  // request doesn't run in that shard, one step can both write that shard's keys and record the commit.
  return [...bytesOf].reduce((a, b) => (b[1] > a[1] || (b[1] === a[1] && b[0] < a[0]) ? b : a))[0];
}

function runWithRemoteKeys(
  requests: readonly RemoteRequest[],
  remoteKeys: readonly RemoteKey[],
  ownKeys: readonly RemoteKey[],
  map: ShardMap,
): Round {
  const imports = new ByteWriter(256);
  for (const { database, bytes, image } of remoteKeys) {
    const call = resultOf((w) => encodeImportKey(w, database, bytes, image as Uint8Array));
    appendCommand(imports, call, 0, call.length);
  }
  const { request, memory } = requests[0] as RemoteRequest;
  const isBatch = requests.length > 1;
  const isRead = !isWriteOp(request[0] as number);
  const keyBytes = ownKeys.reduce((sum, { bytes }) => sum + 8 + bytes.length, 0);
  const w = writerIn(memory, imports.length + keyBytes + request.length + 64);
  beginWithRemoteKeys(w, isRead, imports.view(), ownKeys);
  if (isBatch) {
    markAsBatch(w.buffer);
    for (const each of requests) appendCommand(w, each.request, 0, each.request.length);
  } else w.bytes(request);
  const pieces = [{ slot: ownKeys[0]?.slot ?? 0, request: w.view() }];
  if (isRead) return { pieces, join: firstOfPair };
  return {
    pieces,
    join: null,
    next: ([pair], joiner) => writeBack(pair as Uint8Array, isBatch, map, joiner),
  };
}

function* firstOfPair([pair]: readonly Uint8Array[], joiner: Joiner): Pausable<Uint8Array> {
  return (yield* joiner.elementsOf(pair as Uint8Array))[0] as Uint8Array;
}

/** Returns the round that writes the changed remote keys to their shards. */
function* writeBack(pair: Uint8Array, isBatch: boolean, map: ShardMap, joiner: Joiner): Pausable<Round> {
  const [result, writes] = (yield* joiner.elementsOf(pair)) as [Uint8Array, Uint8Array];
  const changed: Piece[] = [];
  for (const reader = new ByteReader(writes, BYTES_HEAD_BYTES); reader.remaining > 0;) {
    const call = reader.view(reader.u32());
    changed.push({ slot: slotsOf(parse(call).keys, map)[0] as Slot, request: call });
  }
  return isBatch
    ? { pieces: changed, join: null, joinEach: () => joiner.elementsOf(result) }
    : { pieces: changed, join: () => result };
}
