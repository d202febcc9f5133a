/**
 * Divides an encoded request among the shards of its keys. A request is divided when it is submitted, and again
 * whenever a slot migration separates its keys. Each shard gets one piece, and the pieces' results are joined into the
 * result that a single shard would have returned. Joining can pause, but even a large transaction is divided in one turn of
 * the event loop.
 */
import {
  areSameSlots,
  ByteReader,
  ByteWriter,
  containsSlots,
  EMPTY_BYTES,
  encodeUtf8,
  hasKey,
  ShortBytesError,
  SLOT_COUNT,
  slotCountOf,
  writerIn,
  type GroupId,
  type OwnedKeys,
  type PreparedBuffer,
  type Slot,
} from '../../../foundation/base/index.js';
import {
  allowStreams,
  appendCommand,
  ArgumentError,
  beginNestedCommands,
  beginPartOfCall,
  beginTransaction,
  CALL_HEAD_BYTES,
  COMMAND_HEADER_BYTES,
  databaseOf,
  EncodedArguments,
  finishTransaction,
  isCall,
  isScript,
  isStamped,
  isStreamed,
  isTransaction,
  isWriteOp,
  keyCountOfScriptAt,
  NESTED_LENGTH_BYTES,
  putDatabase,
  putErrorText,
  putStampedKey,
  putValue,
  putWatchedKey,
  readDigest,
  readKey,
  readOp,
  readStampedKey,
  readValue,
  slicedLike,
  STAMP_BYTES,
  Tag,
  WRITER_DATABASE,
  type Script,
} from '../../../shard/protocol/index.js';
import {
  commandOfCall,
  encodeForKey,
  firstKeyAt,
  lastKeyAt,
  readCall,
  readOptionsOf,
  xreadIdAt,
  type Command,
  type Join,
} from '../../../shard/kv/index.js';
import type { Pausable } from '../../../shard/compute/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import { type Joiner } from './joiner.js';
import { ACROSS_SHARDS, slotAt } from './locate.js';
import { joinResults, problemOf, resultOf, textOfProblem } from './results.js';

/**
 * Each piece of a divided XREAD repeats the options, so this limits the number of streams multiplied by the number of
 * options. The limit is enough for 4,096 streams, which is the most keys that a blocking command may have.
 */
const STREAM_ARGUMENTS_MAX = 4 * 4096;
/** The fixed fields of a transaction, and of each of its watched keys. */
const TRANSACTION_HEAD_BYTES = 12;
const WATCHED_HEAD_BYTES = 3 + STAMP_BYTES;
const LAST_ID = encodeUtf8('$');

/** How a request was originally routed. */
export interface Origin {
  /** 0 if the request has the target `keys`. */
  readonly shard: GroupId;
  /** The keys that the shard owned at the time. */
  readonly keys: OwnedKeys;
  readonly slot: Slot;
  /** See `GatewayClient`. */
  readonly mayCrossShards?: true | undefined;
  readonly scriptOf: (digest: string) => Script | undefined;
  /** See `Request.slots`. The slots were chosen with `map`. */
  readonly slots?: readonly Slot[] | undefined;
  readonly map?: ShardMap;
  /** Mapped memory for the copies of a large request. */
  readonly memory?: PreparedBuffer | undefined;
}

export interface Piece {
  readonly slot: Slot;
  readonly request: Uint8Array;
}

export interface Division {
  readonly pieces: readonly Piece[];
  /** Joins one result per piece. Null if the only piece is the whole request. */
  readonly join:
    | ((results: readonly Uint8Array[], joiner: Joiner) => Uint8Array | Pausable<Uint8Array>)
    | null;
}

/** Returns a request's result, given those of its pieces. */
export function* resultOfDivision(
  { join }: Division,
  results: readonly Uint8Array[],
  joiner: Joiner,
): Pausable<Uint8Array> {
  const joined = join?.(results, joiner) ?? (results[0] as Uint8Array);
  return joined instanceof Uint8Array ? joined : yield* joined;
}

/** The result of a division without pieces, whose `join` needs no arguments. */
export function fixedResultOf({ join }: Division): Uint8Array {
  return (join as () => Uint8Array)();
}

/**
 * Why a request can't be divided:
 * - `severalShards`: it must run in one shard, but its keys are now in multiple shards.
 * - `otherKeys`: it applies to all of its shard's keys, and no set of shards has exactly those keys anymore.
 */
export type Indivisible = 'severalShards' | 'otherKeys';

export interface Key {
  readonly database: number;
  readonly bytes: Uint8Array;
  /** For a watched key, the version that it must still have. */
  readonly version?: number;
  /** For a key of WATCH, this replaces `version`. */
  readonly stamp?: Uint8Array;
}

/** A parsed request without a session: a single command (a call), a script or a transaction. */
export interface Parsed {
  readonly request: Uint8Array;
  /**
   * The declared keys. For a transaction, these are its watched keys. They may include a pseudo-key with the token that
   * permits writes to a read-only shard (see `WRITER_DATABASE`).
   */
  readonly keys: readonly Key[];
  readonly command?: Command | undefined;
  /** A call's arguments, or a script's arguments after its keys. */
  readonly args: readonly Uint8Array[];
  readonly nested?: readonly Parsed[];
}

/** Routes a request again after its keys have moved. If the result has a `join`, the request needs a transaction. */
export function divide(request: Uint8Array, origin: Origin, map: ShardMap): Division | Indivisible {
  const byKey = divideCallByKey(request, origin, map);
  if (byKey !== null) return byKey;
  const parsed = parse(request);
  if (parsed.nested !== undefined) return divideTransaction(parsed, parsed.nested, origin, map);
  // A command that applies to all keys, such as DBSIZE, isn't divided. The front end also sent it to other shards, so
  // only the front end can work out what remains to be done.
  if (isOnAllKeys(parsed)) return hasSameKeys(origin, map) ? whole(origin.slot, request) : 'otherKeys';
  const division = divideCommand(parsed, origin, map);
  if (typeof division === 'string' || !isScript(request[0] as number)) return division;
  const { slot } = division.pieces[0] as Piece;
  return map.shardIdOfSlot(slot) === origin.shard ? division : whole(slot, withText(request, origin));
}

/** Like `divideByKey`. It doesn't need `parse`, which allocates several objects per key. */
export function divideCallByKey(request: Uint8Array, origin: Origin, map: ShardMap): Division | null {
  const command = isCall(request[0] as number) ? commandOfCall(request, 0, request.length) : undefined;
  return divideByKey(request, command, origin, map);
}

/**
 * Predicts how a sealed shard will handle the request. A sealed shard has stopped serving the keys that are migrating
 * to another shard, and `next` is the keys that it will own afterward. Returns `unknown` if the answer depends on
 * keys that the request doesn't declare.
 */
export function sealVerdictOf(request: Uint8Array, next: OwnedKeys): 'served' | 'rejected' | 'unknown' {
  const parsed = parse(request);
  const all = [parsed, ...(parsed.nested ?? [])];
  const stays = ({ database, bytes }: Key): boolean =>
    database === WRITER_DATABASE || hasKey(next, database, bytes, 0, bytes.length);
  if (all.some((each) => each.command?.keys.length === 0 || !each.keys.every(stays))) return 'rejected';
  const mayUseOtherKeys = ({ request: [op = 0], command }: Parsed): boolean =>
    isScript(op) || command?.definition?.checkAccess !== undefined;
  return all.some(mayUseOtherKeys) ? 'unknown' : 'served';
}

function whole(slot: Slot, request: Uint8Array): Division {
  return { pieces: [{ slot, request }], join: null };
}

/** Whether this is a command such as SWAPDB that was submitted once for all shards, as one transaction. */
function isForAllShards(parsed: Parsed, { shard }: Origin): boolean {
  return shard === 0 && isOnAllKeys(parsed);
}

/** Whether this is a command such as DBSIZE, or a query of a scan. */
export function usesWholeShard({ command }: Parsed): boolean {
  return command?.keys.length === 0;
}

function isOnAllKeys({ command }: Parsed): boolean {
  return command?.keys.length === 0 && command.definition?.acrossShards !== undefined;
}

function hasSameKeys({ shard, keys }: Origin, map: ShardMap): boolean {
  const entry = map.shard(shard);
  return entry !== null && areSameSlots(entry, keys) && hasSamePlacements(keys, map);
}

function hasSamePlacements(keys: OwnedKeys, map: ShardMap): boolean {
  return slotCountOf(keys) === SLOT_COUNT || keys.placements.hasSlotsOf(map.placements);
}

export function slotsOf(keys: readonly Key[], { placements }: ShardMap): Slot[] {
  return keys.map(({ database, bytes }) => placements.slotOf(database, bytes));
}

export function areInOneShard(slots: readonly Slot[], map: ShardMap): boolean {
  return slots.every((slot) => map.shardIdOfSlot(slot) === map.shardIdOfSlot(slots[0] as Slot));
}

/**
 * Groups the slots by shard, numbering the groups in order of first occurrence. `groupOf` has each slot's group, and
 * `groupSlots` has each group's first slot.
 */
export function groupByShard(
  slots: readonly Slot[],
  map: ShardMap,
): { groupOf: number[]; groupSlots: Slot[] } {
  const groups = new Map<GroupId, number>();
  const groupSlots: Slot[] = [];
  const groupOf = slots.map((slot) => {
    const shard = map.shardIdOfSlot(slot);
    if (!groups.has(shard)) groups.set(shard, groupSlots.push(slot) - 1);
    return groups.get(shard) as number;
  });
  return { groupOf, groupSlots };
}

export function divideCommand(parsed: Parsed, origin: Origin, map: ShardMap): Division | Indivisible {
  if (isForAllShards(parsed, origin)) {
    const join = parsed.command?.definition?.acrossShards ?? 'ok';
    const pieces = map.shards.map(({ firstSlot }) => ({ slot: firstSlot, request: parsed.request }));
    return { pieces, join: (results) => joinResults(join, results) };
  }
  const slots = slotsOf(parsed.keys, map);
  if (areInOneShard(slots, map))
    return whole(slots[0] ?? slotWithoutKeys(parsed, origin, map), parsed.request);
  return divideByKey(parsed.request, parsed.command, origin, map) ?? 'severalShards';
}

/**
 * Divides a command such as MSET, whose arguments are all keys, each followed by the same number of values. Returns
 * null for any other request.
 */
function divideByKey(
  request: Uint8Array,
  command: Command | undefined,
  origin: Origin,
  map: ShardMap,
): Division | null {
  const join = command?.definition?.acrossShards;
  const step = command?.keys[0]?.step;
  if (join === undefined || step === undefined) return null;
  const args = new EncodedArguments().read(request, CALL_HEAD_BYTES, request.length);
  const database = databaseOf(request, 0);
  const slots: Slot[] = [];
  for (let at = 1; at < args.count; at += step) slots.push(slotAt(map, database, args, at));
  const { groupOf, groupSlots } = groupByShard(slots, map);
  if (groupSlots.length <= 1) return whole(slots[0] ?? origin.slot, request);
  const keysOfGroups = groupSlots.map((): number[] => []);
  groupOf.forEach((group, key) => keysOfGroups[group]?.push(key));
  // The pieces share one buffer, because allocating a buffer costs more than filling it.
  const w = writerIn(origin.memory, request.length + CALL_HEAD_BYTES * (groupSlots.length - 1));
  const pieces = keysOfGroups.map((keys, group) => {
    const start = w.length;
    beginPartOfCall(w, request);
    // A key's encoding starts where the previous argument ends.
    for (const key of keys) w.bytes(request, args.end(key * step), args.end((key + 1) * step));
    return { slot: groupSlots[group] as Slot, request: w.buffer.subarray(start, w.length) };
  });
  if (join !== 'array') return { pieces, join: (results) => joinResults(join, results) };
  return { pieces, join: (results, joiner) => joiner.interleave(results, groupOf) };
}

/**
 * Divides an XREAD or XREADGROUP into one piece per stream. If its options are invalid, there are no pieces, and the
 * result is the error.
 */
export function divideStreamRead(
  { request, keys, args }: Parsed,
  command: Command,
  map: ShardMap,
): Division | Indivisible {
  const encoded = new EncodedArguments().read(request, CALL_HEAD_BYTES, request.length);
  let firstAt: number;
  try {
    ({ firstAt } = readOptionsOf(encoded, command.isWrite));
  } catch (error) {
    if (!(error instanceof ArgumentError)) throw error;
    const w = new ByteWriter(128);
    putErrorText(w, error.text);
    return { pieces: [], join: () => w.view() };
  }
  if (keys.length * firstAt > STREAM_ARGUMENTS_MAX) return 'severalShards';
  const range = { firstAt, endAt: firstAt + keys.length };
  // Redis checks each key's type before its ID, so only the types up to the first invalid ID decide the error.
  const invalid = command.isWrite ? null : firstInvalidId(encoded, range.endAt);
  const pieces = slotsOf(keys.slice(0, invalid?.keyCount), map).map((slot, index) => {
    const w = new ByteWriter(64);
    const id = invalid === null ? (args.at(index - keys.length) as Uint8Array) : LAST_ID;
    encodeForKey(w, command, encoded, range, firstAt + index, id);
    putDatabase(w.buffer, 0, databaseOf(request, 0));
    return { slot, request: w.view() };
  });
  return { pieces, join: (results, joiner) => invalid?.error ?? joiner.tables(results) };
}

function firstInvalidId(
  args: EncodedArguments,
  idsAt: number,
): { keyCount: number; error: Uint8Array } | null {
  for (let at = idsAt; at < args.count; at++) {
    try {
      xreadIdAt(args, at);
    } catch (error) {
      if (!(error instanceof ArgumentError)) throw error;
      return { keyCount: at - idsAt + 1, error: resultOf((w) => putErrorText(w, error.text)) };
    }
  }
  return null;
}

/**
 * Routes a script without keys. A placement pins a database or a key prefix to one slot. If the script's database has a
 * placement, the script runs in that slot. Otherwise the first argument that starts with a placed prefix determines the
 * slot.
 */
function slotWithoutKeys({ request, args }: Parsed, { slot }: Origin, { placements }: ShardMap): Slot {
  if (!isScript(request[0] as number)) return slot;
  for (const arg of [EMPTY_BYTES, ...args]) {
    const placement = placements.match(databaseOf(request, 0), arg);
    if (placement !== undefined) return placement.slot;
  }
  return 0;
}

/**
 * Divides a command that applies to all of a shard's keys, such as DBSIZE, among the shards that now own those keys.
 * Returns `otherKeys` if those shards also own other keys.
 */
function cover({ request, command }: Parsed, keys: OwnedKeys, map: ShardMap): Division | Indivisible {
  const shards = map.shards.filter(
    (each) => each.firstSlot <= keys.lastSlot && each.lastSlot >= keys.firstSlot,
  );
  if (!hasSamePlacements(keys, map) || !shards.every((each) => containsSlots(keys, each))) return 'otherKeys';
  return {
    pieces: shards.map(({ firstSlot }) => ({ slot: firstSlot, request })),
    join: (results) => joinResults(command?.definition?.acrossShards as Join, results),
  };
}

export function divideTransaction(
  { request, keys: watched }: Parsed,
  nested: readonly Parsed[],
  origin: Origin,
  map: ShardMap,
): Division | Indivisible {
  const divisions: Division[] = [];
  for (const [at, each] of nested.entries()) {
    const division = divideNested(each, origin.slots?.[at], origin, map);
    if (typeof division === 'string') return division;
    divisions.push(division);
  }
  const pieces = divisions.flatMap((division) => division.pieces);
  const slots = pieces.map(({ slot }) => slot);
  const keys = watched.filter(({ database }) => database !== WRITER_DATABASE);
  const { groupOf, groupSlots } = groupByShard([...slots, ...slotsOf(keys, map)], map);
  if (groupSlots.length <= 1) {
    const slot = groupSlots[0] ?? origin.slot;
    const isAsRouted = map.shardIdOfSlot(slot) === origin.shard && origin.slots === undefined;
    if (isAsRouted) return whole(slot, request);
    const rebuilt = slicedLike(request, transactionOf(slot, watched, pieces, origin).request);
    if (isStreamed(request, 0)) allowStreams(rebuilt);
    return whole(slot, rebuilt);
  }
  const writer = watched.filter(({ database }) => database === WRITER_DATABASE);
  const groups = groupSlots.map(() => ({ watched: [...writer], pieces: [] as Piece[] }));
  pieces.forEach((piece, at) => groups[groupOf[at] as number]?.pieces.push(piece));
  keys.forEach((key, at) => groups[groupOf[pieces.length + at] as number]?.watched.push(key));
  return {
    pieces: groups.map((group, at) => {
      const piece = transactionOf(groupSlots[at] as Slot, group.watched, group.pieces, origin);
      slicedLike(request, piece.request);
      return piece;
    }),
    join: (results, joiner) => joinTransaction(results, groupOf, divisions, nested, joiner),
  };
}

/** `resultOfPiece` says which result has the element for each piece of `divisions`. */
function* joinTransaction(
  results: readonly Uint8Array[],
  resultOfPiece: readonly number[],
  divisions: readonly Division[],
  nested: readonly Parsed[],
  joiner: Joiner,
): Pausable<Uint8Array> {
  const unused: Uint8Array[][] = [];
  for (const result of results) unused.push((yield* joiner.elementsOf(result)).reverse());
  const elements: Uint8Array[] = [];
  let at = 0;
  const takeNext = (): Uint8Array => unused[resultOfPiece[at++] as number]?.pop() as Uint8Array;
  for (const division of divisions) {
    const own = division.pieces.map(takeNext);
    const error = errorOf(own, nested[elements.length] as Parsed);
    elements.push(error ?? (yield* resultOfDivision(division, own, joiner)));
    if (joiner.shouldPauseAfterCommand()) yield* joiner.pause();
  }
  return yield* joiner.arrayOf(elements);
}

/** The error that replaces a divided command's results, if any. `Joiner.interleave` finds that of MGET. */
function errorOf(results: readonly Uint8Array[], { command }: Parsed): Uint8Array | null {
  const problem = command?.name === 'mget' ? null : problemOf(results, () => command?.isWrite === true);
  return problem?.[0] === Tag.failed ? resultOf((w) => putErrorText(w, textOfProblem(problem))) : problem;
}

/**
 * Divides one command of a transaction. `givenSlot` is the slot in which it runs if it has no keys (see
 * `Origin.slots`).
 */
function divideNested(
  parsed: Parsed,
  givenSlot: Slot | undefined,
  origin: Origin,
  map: ShardMap,
): Division | Indivisible {
  const { keys } = parsed;
  if (givenSlot === ACROSS_SHARDS && isForAllShards(parsed, origin))
    return divideCommand(parsed, origin, map);
  if (givenSlot !== undefined && usesWholeShard(parsed))
    return divideForShard(parsed, givenSlot, origin, map);
  if (isOnAllKeys(parsed)) return cover(parsed, origin.keys, map);
  // A command without keys belongs to the original shard as a whole. Route it by that shard's first slot, not by the
  // transaction's slot.
  return divideCommand(parsed, keys.length === 0 ? { ...origin, slot: origin.keys.firstSlot } : origin, map);
}

/**
 * Divides a command that is meant for the shard that had `slot` in `Origin.map`. Placements don't matter, and the transaction
 * may itself have waited for one: SCAN notices them and restarts, and the other commands are repeated for every shard.
 */
function divideForShard(
  parsed: Parsed,
  slot: Slot,
  { map: former }: Origin,
  map: ShardMap,
): Division | Indivisible {
  const before = former?.shard(former.shardIdOfSlot(slot)) ?? null;
  const now = map.shard(map.shardIdOfSlot(slot));
  if (before === null || now === null) return 'otherKeys';
  if (areSameSlots(before, now)) return whole(slot, parsed.request);
  return isOnAllKeys(parsed) ? cover(parsed, { ...before, placements: map.placements }, map) : 'otherKeys';
}

/** Returns one transaction per shard. Each only compares the versions of that shard's watched keys. */
export function piecesOfWatches(watched: readonly Key[], map: ShardMap): Piece[] {
  const keys = watched.filter(({ database }) => database !== WRITER_DATABASE);
  const { groupOf, groupSlots } = groupByShard(slotsOf(keys, map), map);
  const groups = groupSlots.map((): Key[] => []);
  keys.forEach((key, at) => groups[groupOf[at] as number]?.push(key));
  return groups.map((group, at) => transactionOf(groupSlots[at] as Slot, group, [], null));
}

/**
 * Builds a transaction. If `origin` is given, each script's text is included with the first command that runs the
 * script. Later commands in the transaction need only the script's digest.
 */
export function transactionOf(
  slot: Slot,
  watched: readonly Key[],
  commands: readonly Pick<Piece, 'request'>[],
  origin: Origin | null,
): Piece {
  let capacity = TRANSACTION_HEAD_BYTES;
  for (const { bytes } of watched) capacity += WATCHED_HEAD_BYTES + bytes.length;
  for (const { request } of commands) capacity += NESTED_LENGTH_BYTES + request.length;
  const w = writerIn(origin?.memory, capacity);
  beginTransaction(w, watched.length);
  for (const { database, version = 0, stamp, bytes } of watched) {
    if (stamp === undefined) putWatchedKey(w, database, version, bytes);
    else putStampedKey(w, { database, stamp, key: bytes });
  }
  const commandsAt = beginNestedCommands(w);
  const digests = new Set<string>();
  for (let { request } of commands) {
    if (origin !== null && isScript(request[0] as number) && !digests.has(digestOf(request))) {
      digests.add(digestOf(request));
      request = withText(request, origin);
    }
    appendCommand(w, request, 0, request.length);
  }
  const isRead = !commands.some(({ request }) => isWriteOp(request[0] as number));
  finishTransaction(w, 0, commandsAt, commands.length, isRead);
  return { slot, request: w.view() };
}

function digestOf(script: Uint8Array): string {
  return readDigest(new ByteReader(script, COMMAND_HEADER_BYTES));
}

/**
 * Adds a script's text to the request, because another shard may not have the script. If this node doesn't have it
 * either, the client gets NOSCRIPT and resends it.
 */
export function withText(request: Uint8Array, { scriptOf }: Origin): Uint8Array {
  if (!isScript(request[0] as number)) return request;
  const reader = new ByteReader(request, COMMAND_HEADER_BYTES);
  const script = scriptOf(readDigest(reader));
  const hasTextAt = reader.position;
  if (script === undefined || request[hasTextAt] === 1) return request;
  const w = new ByteWriter(request.length + 4 + script.text.length);
  w.bytes(request, 0, hasTextAt);
  w.u8(1);
  putValue(w, script.text);
  w.bytes(request, hasTextAt + 1, request.length);
  return w.view();
}

/** A malformed request is treated as having no keys. Its shard will report the error. */
export function parse(request: Uint8Array): Parsed {
  try {
    const reader = new ByteReader(request);
    const op = readOp(reader);
    if (isTransaction(op)) return parseTransaction(request, reader);
    return isScript(op) ? parseScript(request, reader) : parseCall(request, reader, op);
  } catch (error) {
    if (!(error instanceof ShortBytesError)) throw error;
    return { request, keys: [], args: [] };
  }
}

function parseCall(request: Uint8Array, reader: ByteReader, op: number): Parsed {
  const encoded = new EncodedArguments();
  const command = readCall(reader, op, encoded);
  const args: Uint8Array[] = [];
  for (let at = 1; at < encoded.count; at++) args.push(request.subarray(encoded.start(at), encoded.end(at)));
  const database = databaseOf(request, 0);
  const keys: Key[] = [];
  for (const spec of command?.keys ?? []) {
    for (let at = firstKeyAt(spec, encoded), last = lastKeyAt(spec, encoded); at <= last; at += spec.step)
      keys.push({ database, bytes: args[at - 1] as Uint8Array });
  }
  const target = command?.definition?.targetDatabaseOf?.(encoded) ?? -1;
  if (target >= 0 && keys.length > 0) keys[1] = { database: target, bytes: (keys.at(-1) as Key).bytes };
  return { request, keys, command, args };
}

/** Empty keys are ignored unless all keys are empty, because BullMQ passes empty strings for unused keys. */
function parseScript(request: Uint8Array, reader: ByteReader): Parsed {
  reader.skip(keyCountOfScriptAt(request, reader.position, request.length) - reader.position);
  const [keyCount, argumentCount] = [reader.u32(), reader.u32()];
  const values: Uint8Array[] = [];
  while (values.length < keyCount + argumentCount)
    values.push(request.subarray(readValue(reader), reader.position));
  const declared = values.slice(0, keyCount).map((bytes) => ({ database: databaseOf(request, 0), bytes }));
  const used = declared.filter(({ bytes }) => bytes.length > 0);
  return { request, keys: used.length > 0 ? used : declared, args: values.slice(keyCount) };
}

function parseTransaction(request: Uint8Array, reader: ByteReader): Parsed {
  const keys: Key[] = [];
  const watchCount = reader.u32();
  for (let left = watchCount; left > 0; left--) {
    if (isStamped(request[reader.position])) {
      const { database, stamp, key } = readStampedKey(reader);
      keys.push({ database, stamp, bytes: key });
      continue;
    }
    const database = reader.u8();
    const version = reader.u64();
    keys.push({ database, version, bytes: request.subarray(readKey(reader), reader.position) });
  }
  const nested: Parsed[] = [];
  for (let left = reader.u32(); left > 0; left--) nested.push(parse(reader.view(reader.u32())));
  return { request, keys, args: [], nested };
}
