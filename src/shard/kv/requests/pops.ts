/**
 * Prevents popped elements from being lost between a shard and a client (docs/design/sessions.md#pops). This
 * file defines which requests take data out of a shard, how a pop is undone, and the ops `acknowledge`, `requeue` and
 * `redeliver`.
 *
 *   undo:  u8 database | u8 push (index in `PUSHES`) | key | value argument…
 *
 * This undo record describes the push command that restores a pop's elements. The values are that command's arguments. A
 * long pop is undone with several records (`UndoPieces`).
 */
import {
  ByteReader,
  ByteWriter,
  copyBytes,
  EMPTY_BYTES,
  hasKey,
  LONG_RESULT_BYTES,
  readU32,
  ShortBytesError,
  type LogIndex,
} from '../../../foundation/base/index.js';
import type { CommandContext } from '../commands/command-context.js';
import type { Command, Push } from '../commands/command.js';
import { beginNested, commandNamed, readCall, runCommand, runNested } from '../commands/registry.js';
import {
  beginCommand,
  COMMAND_ID_BYTES,
  DATABASE_COUNT,
  databaseOf,
  EncodedArguments,
  expectEnd,
  HeaderFlag,
  keepResult,
  malformed,
  Op,
  operandsAt,
  putArray,
  putInt,
  putKey,
  putValue,
  putWord,
  readKey,
  readOp,
  readValue,
  SEQUENCE_MAX,
  SessionKind,
  Tag,
} from '../../protocol/index.js';
import { TREE_CHARGE_MAX } from '../../store/index.js';
import { forEachPiece } from '../long-values.js';
import type { ShardState } from '../state/shard-state.js';
import { revokePop, storedUndoOf } from '../sessions/call-sessions.js';
import type { PopUndo } from '../sessions/connection-sessions.js';
import { isStranded, keyOfUndo, UNDO_KEY_AT, withStranded } from '../sessions/unacknowledged-pops.js';
import { WORK_LIMITS, type Pausable } from '../../compute/index.js';
import { commandOfCall } from './admission.js';

/**
 * What a write takes out of a shard. `value` means that the write's reply may be the only copy of some data. `pop` is
 * like `value`, but the command can be undone.
 */
export const Taking = { nothing: 0, value: 1, pop: 2 } as const;
export type Taking = (typeof Taking)[keyof typeof Taking];

/** What the write `bytes[start, end)` takes out of the shard. Never throws, whatever the input. */
export function takingOf(bytes: Uint8Array, start: number, end: number): Taking {
  const op = bytes[start];
  if (op === Op.eval || op === Op.transaction || op === Op.decide || op === Op.readReply) return Taking.value;
  if (op !== Op.call) return Taking.nothing;
  const command = commandOfCall(bytes, start, end);
  if (command === undefined || !isTakingCall(command, bytes, start, end)) return Taking.nothing;
  const isPlain = ((bytes[start + 1] as number) & HeaderFlag.withVersion) === 0;
  return isPlain && command.definition?.requeue !== undefined ? Taking.pop : Taking.value;
}

const callArgs = new EncodedArguments();

/** Whether the encoded call of `command` has a reply that contains stored data (see `CommandDefinition.isTaking`). */
function isTakingCall({ isTaking }: Command, bytes: Uint8Array, start: number, end: number): boolean {
  if (typeof isTaking === 'boolean') return isTaking;
  try {
    return isTaking(callArgs.read(bytes, operandsAt(bytes, start) + COMMAND_ID_BYTES, end));
  } catch (error) {
    if (error instanceof ShortBytesError) return false;
    throw error;
  } finally {
    callArgs.bytes = EMPTY_BYTES;
  }
}

/**
 * Whether the op only completes writes that were already admitted. A node accepts these ops even when it is low on disk
 * space. Rejecting one could lose or duplicate popped elements, or leave keys locked. It could also keep a merge of two
 * shards from finishing, so that the emptied shard would stay on disk.
 */
export function completesWrites(op: number): boolean {
  if (op === Op.finish || op === Op.resolveTransaction || op === Op.forget) return true;
  if ((op >= Op.fence && op <= Op.endSession) || op === Op.closeSessions || op === Op.expireSessions)
    return true;
  return op === Op.resolve || op === Op.acknowledge || op === Op.requeue || op === Op.setOwnership;
}

/** Whether the result of a pop, which begins at `start`, has any element. */
export function hasElements(result: Uint8Array, start: number): boolean {
  const tag = result[start] as number;
  return tag === Tag.bytes || (isList(tag) && readU32(result, start + 1) > 0);
}

function isList(tag: number): boolean {
  return tag === Tag.array || tag === Tag.set || tag === Tag.pairs;
}

// Undoing a pop.

/** Indexes into this list are stored on disk, so don't reorder it. */
const PUSHES: readonly Push[] = ['lpush', 'rpush', 'sadd', 'zadd'];
/** Each push is limited to this many elements or bytes. */
const PUSH_ELEMENTS_MAX = 1024;
const PUSH_BYTES_MAX = 1024 * 1024;
const UNDO_WRITER_BYTES = 16 * 1024;

const popReader = new ByteReader(EMPTY_BYTES);
const popArgs = new EncodedArguments();
/** This writer is reused for every pop that is small enough. */
const undoWriter = new ByteWriter(UNDO_WRITER_BYTES);

/** An undo record ends after the element that brings it to this many bytes of the pop's result. */
export const UNDO_PIECE_BYTES = 1024 * 1024;

/**
 * Builds a pop's undo records one at a time, because a pop may be too long for one log entry or one turn of the event
 * loop. The last elements come first, which restores a list's order.
 */
export class UndoPieces {
  /** Where the remaining pieces begin and end in `elements`. */
  private readonly bounds = [0];
  private isDivided = false;

  /** `head` is an undo record without values. `elements` is the pop's result, without the key if it has one. */
  constructor(
    readonly head: Uint8Array,
    readonly elements: Uint8Array,
  ) {}

  /** `result` is that of the pop `call`. It has elements, and must not change. */
  static of(call: Uint8Array, result: Uint8Array): UndoPieces {
    const command = readCall(popReader, readOp(popReader.reset(call)), popArgs) as Command;
    const requeue = command.definition?.requeue;
    const push = (typeof requeue === 'function' ? requeue(popArgs) : requeue) as Push;
    const w = undoWriter;
    const reader = new ByteReader(result);
    w.reset();
    w.u8(databaseOf(call, 0));
    w.u8(PUSHES.indexOf(push));
    // If the command can take several keys, its result starts with the key that it popped from.
    const { onlyKeyAt } = command;
    if (onlyKeyAt === 0) putKey(w, result, nextString(reader), reader.position);
    else putKey(w, call, popArgs.start(onlyKeyAt), popArgs.end(onlyKeyAt));
    // Reset the shared reader and arguments, so that they don't keep a log entry in memory.
    popReader.reset(EMPTY_BYTES);
    popArgs.read(EMPTY_BYTES, 0, 0);
    return new UndoPieces(w.take(), result.subarray(reader.position));
  }

  /** Finds the end of one more piece. Call it until it returns true, before using the other methods. */
  divide(): boolean {
    if (this.isDivided) return true;
    const { bounds, elements } = this;
    const start = bounds.at(-1) as number;
    const reader = new ByteReader(elements, start, elements.length);
    const hasScores = PUSHES[this.head[1] as number] === 'zadd';
    if (reader.remaining <= UNDO_PIECE_BYTES) reader.skip(reader.remaining);
    while (reader.remaining > 0 && reader.position - start < UNDO_PIECE_BYTES) {
      nextString(reader);
      if (hasScores) nextString(reader);
    }
    bounds.push(reader.position);
    return (this.isDivided = reader.remaining === 0);
  }

  get isLast(): boolean {
    return this.bounds.length === 2;
  }

  /** Returns the current piece's undo record. */
  current(): Uint8Array {
    return undoWith(this.head, this.elements.subarray(this.bounds.at(-2), this.bounds.at(-1)));
  }

  /** Moves to the next piece, or returns false if there is none. */
  advance(): boolean {
    return !this.isLast && this.bounds.pop() !== undefined;
  }
}

function undoWith(head: Uint8Array, elements: Uint8Array): Uint8Array {
  const strings: number[] = [];
  for (const reader = new ByteReader(elements); reader.remaining > 0;)
    strings.push(nextString(reader), reader.position);
  // A score takes two more bytes as an argument than in a result.
  const bytesMax = head.length + elements.length + strings.length;
  const w = bytesMax <= UNDO_WRITER_BYTES ? undoWriter : new ByteWriter(bytesMax);
  w.reset();
  w.bytes(head);
  // Reversing the strings restores a list's element order, and puts each score before its member.
  for (let at = strings.length - 2; at >= 0; at -= 2) putValue(w, elements, strings[at], strings[at + 1]);
  return w === undoWriter ? w.take() : w.view();
}

/** Skips the next string or number of a result, however it is nested, and returns where it begins. */
function nextString(reader: ByteReader): number {
  for (;;) {
    const tag = reader.u8();
    const length = tag === Tag.double ? reader.u8() : reader.u32();
    if (isList(tag)) continue;
    reader.skip(length);
    return reader.position - length;
  }
}

/**
 * Call this after running a pop that a node sent for a client. The result must be in `out`, starting at `mark`. The
 * pop is recorded only if the key's prefix has a `redeliver` rule or the key's database is marked as a queue. Its
 * result is then tagged as unacknowledged. The pop stays unacknowledged until the node confirms that it has delivered
 * the reply.
 */
export function* recordPop(
  c: CommandContext,
  state: ShardState,
  call: Uint8Array,
  mark: number,
  { session, sequence }: { readonly session: number; readonly sequence: number },
): Pausable<void> {
  const { out } = c;
  if (!hasElements(out.buffer, mark)) return;
  const resultBytes = out.length - mark;
  const { head, elements } = UndoPieces.of(call, out.buffer.subarray(mark, out.length));
  const isQueue = state.placements.isQueue(databaseOf(call, 0));
  if (!isQueue && state.rules.match(head, UNDO_KEY_AT, head.length)?.redelivers !== true) return;
  const undo = resultBytes > LONG_RESULT_BYTES ? null : undoWith(head, elements);
  const end = out.length;
  out.u8(0);
  yield* forEachPiece(state.work, 0, resultBytes, (from, to) => {
    out.buffer.copyWithin(end - to + 1, end - to, end - from);
  });
  out.buffer[mark] = Tag.unacknowledged;
  // A long result's buffer is never overwritten, so the record needs no copy of its elements.
  const longElements =
    undo === null ? out.buffer.subarray(out.length - elements.length, out.length) : undefined;
  state.sessions.pops.add(session, sequence, undo ?? head, c.entry.index, longElements);
}

/** @throws ShortBytesError */
function checkUndo(undo: Uint8Array): void {
  const reader = new ByteReader(undo);
  if (reader.u8() >= DATABASE_COUNT || reader.u8() >= PUSHES.length) throw malformed('undo of a pop');
  readKey(reader);
  while (reader.remaining > 0) readValue(reader);
}

/**
 * Pushes the elements back. Memory and work limits don't apply, because the elements were in the shard a moment ago.
 * Does nothing if the key now has another type.
 */
function* undoPop(c: CommandContext, state: ShardState, undo: Uint8Array): Pausable<void> {
  const { out } = c;
  const { work } = state;
  const reader = new ByteReader(undo);
  const database = reader.u8();
  const push = PUSHES[reader.u8()] as Push;
  const key = undo.subarray(readKey(reader), reader.position);
  const command = commandNamed(push);
  const args = new EncodedArguments();
  const w = new ByteWriter(256);
  const ignored = new ByteWriter(64);
  while (reader.remaining > 0) {
    w.reset();
    putValue(w, key);
    // A member that has been added again in the meantime keeps its new score.
    if (push === 'zadd') putWord(w, 'nx');
    for (let count = 0; reader.remaining > 0; count++) {
      if (count % 2 === 0 && (count >= PUSH_ELEMENTS_MAX || w.length >= PUSH_BYTES_MAX)) break;
      putValue(w, undo, readValue(reader), reader.position);
    }
    args.read(w.buffer, 0, w.length);
    const { sliceStepsLeft } = work;
    work.reset(WORK_LIMITS.requestStepsMax);
    work.beginSlice(sliceStepsLeft);
    ignored.reset();
    beginNested(c, database, true);
    c.setIgnoresLimits(true);
    try {
      const rest = runNested(c, w.length, ignored, () => runCommand(c, command, args));
      if (rest !== undefined) yield* rest;
    } finally {
      c.setIgnoresLimits(false);
    }
    c.out = out;
    if (work.shouldPause) yield;
  }
}

/** Like `undoPop`, for a pop that the shard has recorded. See `SessionPops.longElements`. */
function* undoRecorded(
  c: CommandContext,
  state: ShardState,
  undo: Uint8Array,
  longElements: Uint8Array | undefined,
): Pausable<void> {
  if (longElements === undefined) return yield* undoPop(c, state, undo);
  const pieces = new UndoPieces(undo, longElements);
  while (!pieces.divide()) yield;
  do {
    yield;
    yield* undoPop(c, state, pieces.current());
  } while (pieces.advance());
}

/** @throws LockConflict */
export function checkLockOf(c: CommandContext, undo: Uint8Array | undefined): void {
  if (undo === undefined || !c.state.transactions.hasLocks) return;
  const { key } = keyOfUndo(undo);
  c.checkLock(key, 0, key.length);
}

/** Whether the shard serves the pop's key, and can count its elements. `elementBytes` is their size outside `undo`. */
function canUndo(state: ShardState, undo: Uint8Array, elementBytes = 0): boolean {
  const { database, key } = keyOfUndo(undo);
  state.select(database);
  // An element's charge in one tree is at most twice its encoded size.
  const fits = state.charge + 2 * (undo.length + elementBytes) <= TREE_CHARGE_MAX;
  return fits && state.ownsKey(key, 0, key.length);
}

/**
 * Undoes an unacknowledged pop. If the shard can't (`canUndo`), marks the pop as stranded instead, so that
 * its elements are sent to the key's owner later (sessions/unacknowledged-pops.ts). Returns false if the pop no longer
 * exists or is already stranded.
 */
function* undoUnacknowledged(
  c: CommandContext,
  state: ShardState,
  session: number,
  sequence: number,
): Pausable<boolean> {
  const { pops } = state.sessions;
  const { heardAt = 0, undos, longElements } = pops.bySession.get(session) ?? {};
  const undo = undos?.get(sequence);
  const elements = longElements?.get(sequence);
  if (undo === undefined || isStranded(undo)) return false;
  pops.remove(session, sequence);
  if (canUndo(state, undo, elements?.length)) yield* undoRecorded(c, state, undo, elements);
  else pops.add(session, sequence, withStranded(undo, true), heardAt, elements);
  return true;
}

/** Like `undoUnacknowledged`, for a pop whose reply is stored in its client's session. The caller revokes that reply. */
export function* undoStored(
  c: CommandContext,
  state: ShardState,
  session: number,
  sequence: number,
  { head, elements }: PopUndo,
): Pausable<boolean> {
  // This does nothing if a `redeliver` rule has recorded the pop already.
  state.sessions.pops.add(
    session,
    sequence,
    copyBytes(head),
    c.entry.index,
    keepResult(elements, 0, elements.length),
  );
  return yield* undoUnacknowledged(c, state, session, sequence);
}

/**
 * Whether the shard has an unacknowledged pop whose key now belongs to another shard. A copy of this shard alone
 * couldn't undo that pop.
 */
export function hasForeignPops({ sessions, ownership }: ShardState): boolean {
  if (ownership.epoch === 0) return false;
  for (const { undos } of sessions.pops.bySession.values()) {
    for (const undo of undos.values()) {
      const { database, key } = keyOfUndo(undo);
      if (!hasKey(ownership, database, key, 0, key.length)) return true;
    }
  }
  return false;
}

/** Undoes every unacknowledged pop, even if its key is sealed. See `Kv.undoUnacknowledgedPops`. */
export function* undoAllPops(c: CommandContext, state: ShardState): Pausable<void> {
  const { pops } = state.sessions;
  for (const [session, { undos, longElements }] of [...pops.bySession]) {
    // Stranded pops are already in the order in which to undo them.
    const stranded = [...undos].filter(([, undo]) => isStranded(undo));
    const others = [...undos].filter(([, undo]) => !isStranded(undo)).reverse();
    for (const [sequence, undo] of [...stranded, ...others]) {
      const elements = longElements.get(sequence);
      pops.remove(session, sequence);
      yield* undoRecorded(c, state, withStranded(undo, false), elements);
    }
  }
}

// The ops.

/**
 * Lets the shard drop the session's stored replies whose sequence numbers are below `lowestPending`. Also acknowledges
 * the pops in `sequences`, which confirms that their replies were delivered.
 */
export function encodeAcknowledge(
  w: ByteWriter,
  session: number,
  lowestPending: number,
  sequences: readonly number[],
): void {
  beginCommand(w, Op.acknowledge);
  w.u64(session);
  w.u64(lowestPending);
  for (const sequence of sequences) w.u64(sequence);
}

export function runAcknowledge({ reader, out, entry }: CommandContext, { sessions }: ShardState): void {
  const session = reader.u64();
  const lowestPending = reader.u64();
  const sequences: number[] = [];
  while (reader.remaining > 0) sequences.push(reader.u64());
  const known = sessions.get(session);
  if (known !== undefined && known.kind !== SessionKind.connection) sessions.release(known, lowestPending);
  let acknowledged = 0;
  for (const sequence of sequences) if (sessions.pops.remove(session, sequence) !== undefined) acknowledged++;
  sessions.pops.onHeard(session, entry.index);
  putInt(out, acknowledged);
}

/**
 * These replace the undo record of a blocking call's pop, which is in the call's session (sessions/call-sessions.ts). The
 * pop's node sends the first, which yields to the client's claim. The second also keeps the call from taking anything later.
 */
export const REQUEUE_UNLESS_CLAIMED = Uint8Array.of(0);
export const REQUEUE_FOR_CLIENT = Uint8Array.of(1);

/**
 * Adds a pop to a `requeue`. Pass an empty `undo` if the shard has recorded the pop as unacknowledged, since the shard
 * then has the undo record.
 */
export function appendRequeue(w: ByteWriter, session: number, sequence: number, undo: Uint8Array): void {
  w.u64(session);
  w.u64(sequence);
  putValue(w, undo);
}

/**
 * Reads the result of a `requeue` with `count` pops. Returns how many pops the shard handled (in order) and how many of
 * them it undid, or null if the command failed.
 */
export function readRequeueResult(
  bytes: Uint8Array,
  start: number,
  end: number,
  count: number,
): { doneCount: number; undoneCount: number } | null {
  // The offsets of the two numbers in an array result, and the array's size.
  const [undoneAt, doneAt, arrayBytes] = [6, 15, 23];
  const intAt = (at: number): number => readU32(bytes, start + at + 4);
  if (bytes[start] === Tag.int) return { undoneCount: intAt(1), doneCount: count };
  if (bytes[start] !== Tag.array || end - start !== arrayBytes) return null;
  return { undoneCount: intAt(undoneAt), doneCount: intAt(doneAt) };
}

/**
 * Undoes the request's pops in order. Stops at a pop that comes with its undo record if the shard can't undo it
 * (`canUndo`), and at a client's request for a pop whose reply the shard no longer has.
 */
export function* runRequeue(c: CommandContext, state: ShardState): Pausable<void> {
  const { reader } = c;
  const { sessions } = state;
  const pops: { session: number; sequence: number; undo: Uint8Array }[] = [];
  while (reader.remaining > 0) {
    const [session, sequence, undo] = [reader.u64(), reader.u64(), reader.view(reader.u32())];
    if (undo.length === 0) checkLockOf(c, sessions.pops.bySession.get(session)?.undos.get(sequence));
    else if (undo.length === 1) {
      const stored = storedUndoOf(sessions.get(session), sequence);
      if (typeof stored === 'object') checkLockOf(c, stored.head);
    } else {
      checkUndo(undo);
      checkLockOf(c, undo);
    }
    pops.push({ session, sequence, undo });
  }
  let undone = 0;
  for (const [doneCount, { session, sequence, undo }] of pops.entries()) {
    let isUndone: boolean | null = true;
    // If the unacknowledged pop no longer exists, it was already redelivered.
    if (undo.length === 0) isUndone = yield* undoUnacknowledged(c, state, session, sequence);
    else if (undo.length === 1)
      isUndone = yield* undoCall(c, state, session, sequence, undo[0] === REQUEUE_FOR_CLIENT[0]);
    else if (canUndo(state, undo)) yield* undoPop(c, state, undo);
    else isUndone = null;
    if (isUndone === null) {
      putArray(c.out, 2);
      putInt(c.out, undone);
      return putInt(c.out, doneCount);
    }
    if (isUndone) undone++;
  }
  putInt(c.out, undone);
}

/**
 * Returns whether a blocking call's pop had to be undone. If the shard no longer has its reply, nobody can undo it, and a
 * client gets null.
 */
function* undoCall(
  c: CommandContext,
  state: ShardState,
  number: number,
  sequence: number,
  isForClient: boolean,
): Pausable<boolean | null> {
  const { sessions } = state;
  const session = sessions.get(number);
  const stored = storedUndoOf(session, sequence);
  if (session === undefined || stored === 'unknown') return isForClient ? null : false;
  const mustUndo = stored !== 'none' && (isForClient || session.find(sequence + 1) < 0);
  if (mustUndo) {
    yield* undoStored(c, state, number, sequence, stored);
    revokePop(sessions, number, sequence);
  }
  if (isForClient) sessions.release(session, Math.min(sequence, SEQUENCE_MAX) + 1);
  return mustUndo;
}

/**
 * Undoes all of a session's unacknowledged pops, unless the node that owns the session has been active since the log
 * entry `heardAt`.
 */
export function encodeRedeliver(w: ByteWriter, session: number, heardAt: LogIndex): void {
  beginCommand(w, Op.redeliver);
  w.u64(session);
  w.u64(heardAt);
}

export function* runRedeliver(c: CommandContext, state: ShardState): Pausable<void> {
  const { reader } = c;
  const { sessions } = state;
  const session = reader.u64();
  const heardAt = reader.u64();
  expectEnd(reader);
  const pops = sessions.pops.bySession.get(session);
  const sequences = pops?.heardAt === heardAt ? [...pops.undos.keys()].reverse() : [];
  for (const sequence of sequences) checkLockOf(c, pops?.undos.get(sequence));
  let undone = 0;
  for (const sequence of sequences) {
    sessions.revoke(session, sequence);
    if (yield* undoUnacknowledged(c, state, session, sequence)) undone++;
  }
  putInt(c.out, undone);
}
