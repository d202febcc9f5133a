/**
 * The commands of one connection whose replies were not sent, in their order. Results come in any order, since one
 * shard is faster than another; a reply that comes before its turn is encoded and kept.
 *
 *   sequence:  head (the next reply to be sent) ... tail (the next command)
 *   slot:      sequence & (capacity - 1), an index in parallel typed arrays, so that a command costs no object
 *   early:     the bytes of all early replies; a slot has start and end of its own
 *
 * If there is no space for the reply to a read, the read is postponed: the reply is dropped, and the command is sent
 * again when there is space (docs/decisions/0029-replies-that-wait.md). That is allowed only while it makes no difference
 * that the read takes place later. So behind a postponed read there is no write, and no other read whose reply is kept.
 *
 *   waiting --result, and its turn has come--> sent
 *     | ^ \--result before its turn--> early --its turn has come--> sent
 *     v |                               |
 *   postponed <--a read before it is postponed
 *
 * Sequences wrap around at 2^29. So the JavaScript engine stores them as small integers, and none of them equals the
 * token of a part of a command that uses several shards (`PendingParts`).
 */
import { assert, ByteWriter, type ByteReader, type Slot } from '../../base/index.js';
import type { RespVersion } from '../../kv/index.js';
import { isMuted, versionIn, type ReplyForm } from './client-state.js';
import { IDLE_BUFFER_BYTES_MAX } from './limits.js';
import type { MultiShardCommand, PartedCommand, QueryingCommand } from './multi-shard/multi-shard-command.js';

/** Tokens from here on stand for parts; those below are the sequences of commands with one result. */
export const FIRST_PART_TOKEN = 2 ** 29;
const SEQUENCE_MASK = FIRST_PART_TOKEN - 1;

const CAPACITY_INITIAL = 16;
const EARLY_BYTES_INITIAL = 16;
/** More slots than this are given back when no command is left. */
const CAPACITY_KEPT_MAX = 1024;
/** From this size on the bytes of early replies are compacted, when more than half of them were sent. */
const COMPACT_BYTES_MIN = 64 * 1024;

const WAITING = 1;
const EARLY = 2;
const POSTPONED = 3;

const NONE = -1;

/** Sends a read again. `bytes` are valid during the call. */
export interface CommandResender {
  resend(sequence: number, keySlot: Slot, bytes: Uint8Array, start: number, end: number): void;
}

export class PendingReplies {
  /** Early replies, encoded. Only to be written to between `beginEarlyReply` and `endEarlyReply`. */
  early = new ByteWriter(EARLY_BYTES_INITIAL);
  /** How many bytes of `early` belong to replies that were not sent. */
  earlyBytes = 0;
  /** Bytes of all commands whose replies were not sent. */
  commandBytes = 0;
  /** Commands that wait for a result. */
  unansweredCount = 0;
  /** The keys whose values they read. */
  unansweredValues = 0;
  /** Reads that are to be sent again. */
  postponedCount = 0;
  /** Bytes that the dropped results of all postponed reads had. */
  droppedBytes = 0;

  private head = 0;
  private tail = 0;
  /** The first postponed read; NONE while there is none. */
  private firstPostponed = NONE;
  /** The newest command that can't be sent again. Its reply may have been sent since. */
  private lastNotResendable = NONE;
  private readonly resendBuffer = new ResendBuffer();
  private slots = new Slots(0);
  /** The last slot holds messages that answer no command. */
  private endsWithPush = false;

  /** The sequence that the next command gets. */
  get next(): number {
    return this.tail;
  }

  get count(): number {
    return (this.tail - this.head) & SEQUENCE_MASK;
  }

  /** Adds a command; returns its sequence. */
  push(row: number, form: ReplyForm, keys: number, bytes: number, startMs: number): number {
    if (this.count === this.slots.capacity) {
      this.resize(Math.max(CAPACITY_INITIAL, this.slots.capacity * 2));
    }
    const slots = this.slots;
    const sequence = this.tail;
    const slot = sequence & (slots.capacity - 1);
    slots.state[slot] = WAITING;
    slots.form[slot] = form;
    slots.row[slot] = row;
    slots.keys[slot] = keys;
    slots.bytes[slot] = bytes;
    slots.startMs[slot] = startMs;
    slots.values[slot] = 0;
    slots.commandBytes[slot] = 0;
    slots.resent[slot] = 0;
    this.unansweredCount++;
    this.commandBytes += bytes;
    this.endsWithPush = false;
    this.tail = (sequence + 1) & SEQUENCE_MASK;
    return sequence;
  }

  /** The command reads the values of `keys` keys. */
  expectValues(sequence: number, keys: number): void {
    this.slots.values[this.waitingSlot(sequence)] = keys;
    this.unansweredValues += keys;
  }

  /** The command is a read that may be sent again: `bytes[start, end)`, to the shard of `keySlot`. */
  retainCommand(sequence: number, keySlot: Slot, bytes: Uint8Array, start: number, end: number): void {
    const slot = this.waitingSlot(sequence);
    this.slots.keySlot[slot] = keySlot;
    this.slots.commandAt[slot] = this.resendBuffer.add(bytes, start, end);
    this.slots.commandBytes[slot] = end - start;
  }

  /** The command must not be sent twice, and so no read before it can be sent again. */
  markNotResendable(sequence: number): void {
    this.lastNotResendable = sequence;
  }

  /** Whether the command is a read, and every command behind it is one, too. */
  canResend(sequence: number): boolean {
    if (this.slots.commandBytes[this.waitingSlot(sequence)] === 0) return false;
    const fixedAt = this.distanceFromHead(this.lastNotResendable);
    return (
      this.lastNotResendable === NONE || fixedAt >= this.count || fixedAt < this.distanceFromHead(sequence)
    );
  }

  /** Whether the command was sent a second time. */
  wasResent(sequence: number): boolean {
    return this.slots.resent[this.waitingSlot(sequence)] === 1;
  }

  isBehindPostponed(sequence: number): boolean {
    return (
      this.firstPostponed !== NONE &&
      this.distanceFromHead(sequence) > this.distanceFromHead(this.firstPostponed)
    );
  }

  /**
   * Postpones a read that can be sent again. Its result had `bytes` bytes. Early replies to reads behind it are
   * dropped, and those reads postponed, too: else they would show an earlier state than this one.
   */
  postpone(sequence: number, bytes: number): void {
    const slot = this.waitingSlot(sequence);
    this.countAnswered(slot);
    this.setPostponed(slot, bytes);
    if (this.isBehindPostponed(sequence)) return;
    const end = this.firstPostponed === NONE ? this.tail : this.firstPostponed;
    this.firstPostponed = sequence;
    for (let s = (sequence + 1) & SEQUENCE_MASK; s !== end; s = (s + 1) & SEQUENCE_MASK) {
      const behind = s & (this.slots.capacity - 1);
      if (this.slots.state[behind] !== EARLY || this.slots.commandBytes[behind] === 0) continue;
      const bytes = (this.slots.earlyEnd[behind] as number) - (this.slots.earlyStart[behind] as number);
      this.earlyBytes -= bytes;
      this.setPostponed(behind, bytes);
    }
  }

  /** Bytes that the result of the first postponed read had; 0 when none is postponed. */
  get postponedBytes(): number {
    return this.firstPostponed === NONE
      ? 0
      : (this.slots.earlyEnd[this.firstPostponed & (this.slots.capacity - 1)] as number);
  }

  /** Row of the first postponed read; -1 when none is postponed. */
  get postponedRow(): number {
    return this.firstPostponed === NONE
      ? NONE
      : (this.slots.row[this.firstPostponed & (this.slots.capacity - 1)] as number);
  }

  /** Sends the first postponed read again. */
  resendNext(resender: CommandResender): void {
    const { slots, resendBuffer, firstPostponed: sequence } = this;
    const slot = sequence & (slots.capacity - 1);
    assert(sequence !== NONE && slots.state[slot] === POSTPONED, 'no read is postponed');
    slots.state[slot] = WAITING;
    slots.resent[slot] = 1;
    this.unansweredCount++;
    this.unansweredValues += slots.values[slot] as number;
    this.postponedCount--;
    this.droppedBytes -= slots.earlyEnd[slot] as number;
    this.firstPostponed = this.postponedCount === 0 ? NONE : this.postponedBehind(this.firstPostponed);
    const start = resendBuffer.offsetOf(slots.commandAt[slot] as number);
    const end = start + (slots.commandBytes[slot] as number);
    resender.resend(sequence, slots.keySlot[slot] as number, resendBuffer.bytes, start, end);
  }

  rowOf(sequence: number): number {
    return this.slots.row[this.waitingSlot(sequence)] as number;
  }

  versionOf(sequence: number): RespVersion {
    return versionIn(this.slots.form[this.waitingSlot(sequence)] as number);
  }

  /** Whether the client doesn't want the reply. */
  isMuted(sequence: number): boolean {
    return isMuted(this.slots.form[this.waitingSlot(sequence)] as number);
  }

  /** How many keys the command names. */
  keysOf(sequence: number): number {
    return this.slots.keys[this.waitingSlot(sequence)] as number;
  }

  startOf(sequence: number): number {
    return this.slots.startMs[this.waitingSlot(sequence)] as number;
  }

  setStart(sequence: number, startMs: number): void {
    this.slots.startMs[this.waitingSlot(sequence)] = startMs;
  }

  isFirst(sequence: number): boolean {
    return sequence === this.head;
  }

  /** The reply to the first command was written to the output. */
  completeFirst(): void {
    this.countAnswered(this.waitingSlot(this.head));
    this.dropFirst();
  }

  /** Where the reply to a command that is not the first is to be written. */
  beginEarlyReply(sequence: number): ByteWriter {
    const slot = this.waitingSlot(sequence);
    this.slots.earlyStart[slot] = this.early.length;
    return this.early;
  }

  endEarlyReply(sequence: number): void {
    const slot = this.waitingSlot(sequence);
    const bytes = this.early.length - (this.slots.earlyStart[slot] as number);
    this.slots.earlyEnd[slot] = this.early.length;
    this.countAnswered(slot);
    this.slots.state[slot] = EARLY;
    this.earlyBytes += bytes;
  }

  /**
   * Where bytes are to be written that answer no command, behind the replies to all commands so far. Followed by `endPush`.
   * However many messages come while a command waits, they take one slot.
   */
  beginPush(): ByteWriter {
    const last = (this.tail - 1) & (this.slots.capacity - 1);
    if (this.endsWithPush && this.count > 0 && this.slots.earlyEnd[last] === this.early.length)
      return this.early;
    const sequence = this.push(0, 2, 0, 0, 0);
    this.beginEarlyReply(sequence);
    this.endEarlyReply(sequence);
    this.endsWithPush = true;
    return this.early;
  }

  endPush(): void {
    const last = (this.tail - 1) & (this.slots.capacity - 1);
    this.earlyBytes += this.early.length - (this.slots.earlyEnd[last] as number);
    this.slots.earlyEnd[last] = this.early.length;
  }

  /** The first command from `sequence` on that waits for a result; `end` if there is none before that. */
  nextWaiting(sequence: number, end: number): number {
    const { slots } = this;
    const isBehind = this.distanceFromHead(sequence) > this.distanceFromHead(end);
    let next = isBehind ? this.head : sequence & SEQUENCE_MASK;
    while (next !== end && slots.state[next & (slots.capacity - 1)] !== WAITING) {
      next = (next + 1) & SEQUENCE_MASK;
    }
    return next;
  }

  /** Moves the early replies whose turn has come to `out`. Calls `onMoved` after each one. */
  moveReadyInto(out: ByteWriter, onMoved: ((sequence: number) => void) | null = null): void {
    while (this.head !== this.tail) {
      const slot = this.head & (this.slots.capacity - 1);
      if (this.slots.state[slot] !== EARLY) break;
      const start = this.slots.earlyStart[slot] as number;
      const end = this.slots.earlyEnd[slot] as number;
      out.bytes(this.early.buffer, start, end);
      onMoved?.(this.head);
      this.earlyBytes -= end - start;
      this.dropFirst();
    }
    this.trimEarly();
  }

  private distanceFromHead(sequence: number): number {
    return (sequence - this.head) & SEQUENCE_MASK;
  }

  private countAnswered(slot: number): void {
    this.unansweredCount--;
    this.unansweredValues -= this.slots.values[slot] as number;
  }

  private setPostponed(slot: number, answerBytes: number): void {
    this.slots.state[slot] = POSTPONED;
    this.slots.earlyEnd[slot] = Math.min(answerBytes, 2 ** 32 - 1);
    this.postponedCount++;
    this.droppedBytes += this.slots.earlyEnd[slot];
  }

  private postponedBehind(sequence: number): number {
    let s = sequence;
    do s = (s + 1) & SEQUENCE_MASK;
    while (this.slots.state[s & (this.slots.capacity - 1)] !== POSTPONED);
    return s;
  }

  private dropFirst(): void {
    const slot = this.head & (this.slots.capacity - 1);
    const resendBytes = this.slots.commandBytes[slot] as number;
    if (resendBytes > 0) this.resendBuffer.dropBefore((this.slots.commandAt[slot] as number) + resendBytes);
    this.slots.state[slot] = 0;
    this.commandBytes -= this.slots.bytes[slot] as number;
    this.head = (this.head + 1) & SEQUENCE_MASK;
    if (this.head === this.tail && this.slots.capacity > CAPACITY_KEPT_MAX) this.resize(CAPACITY_INITIAL);
  }

  /**
   * The slot of a command that waits for a result. It runs several times per command, so messages are made only for a
   * failure.
   */
  private waitingSlot(sequence: number): number {
    if (((sequence - this.head) & SEQUENCE_MASK) >= this.count) {
      assert(false, `sequence ${sequence} is not within ${this.head}..${this.tail}`);
    }
    const slot = sequence & (this.slots.capacity - 1);
    if (this.slots.state[slot] !== WAITING) assert(false, `sequence ${sequence} was answered before`);
    return slot;
  }

  private trimEarly(): void {
    const { early } = this;
    if (this.earlyBytes === 0) {
      if (early.buffer.length > IDLE_BUFFER_BYTES_MAX) this.early = new ByteWriter(EARLY_BYTES_INITIAL);
      else early.reset();
    } else if (early.length > COMPACT_BYTES_MIN && this.earlyBytes < early.length / 2) {
      this.compact();
    }
  }

  /** Copies the early replies that were not sent. Since the last time at least as many bytes were sent as are copied now. */
  private compact(): void {
    const fresh = new ByteWriter(this.earlyBytes * 2);
    for (let s = this.head; s !== this.tail; s = (s + 1) & SEQUENCE_MASK) {
      const slot = s & (this.slots.capacity - 1);
      if (this.slots.state[slot] !== EARLY) continue;
      const start = this.slots.earlyStart[slot] as number;
      this.slots.earlyStart[slot] = fresh.length;
      fresh.bytes(this.early.buffer, start, this.slots.earlyEnd[slot] as number);
      this.slots.earlyEnd[slot] = fresh.length;
    }
    this.early = fresh;
  }

  private resize(capacity: number): void {
    const old = this.slots;
    const slots = new Slots(capacity);
    for (let s = this.head; s !== this.tail; s = (s + 1) & SEQUENCE_MASK) {
      slots.copy(s & (capacity - 1), old, s & (old.capacity - 1));
    }
    this.slots = slots;
  }
}

/** The columns, with an element for each slot. */
class Slots {
  readonly state: Uint8Array;
  readonly form: Uint8Array;
  readonly row: Uint16Array;
  readonly keys: Uint32Array;
  readonly bytes: Uint32Array;
  readonly startMs: Float64Array;
  readonly earlyStart: Uint32Array;
  /** For a postponed read: the bytes that its result had. */
  readonly earlyEnd: Uint32Array;
  /** Keys whose values the command reads. */
  readonly values: Uint32Array;
  /** The encoded command in the resend buffer; it has no bytes unless the command may be sent again. */
  readonly commandAt: Float64Array;
  readonly commandBytes: Uint32Array;
  readonly keySlot: Uint16Array;
  /** 1 for a read that was sent a second time. */
  readonly resent: Uint8Array;

  constructor(readonly capacity: number) {
    this.state = new Uint8Array(capacity);
    this.form = new Uint8Array(capacity);
    this.row = new Uint16Array(capacity);
    this.keys = new Uint32Array(capacity);
    this.bytes = new Uint32Array(capacity);
    this.startMs = new Float64Array(capacity);
    this.earlyStart = new Uint32Array(capacity);
    this.earlyEnd = new Uint32Array(capacity);
    this.values = new Uint32Array(capacity);
    this.commandAt = new Float64Array(capacity);
    this.commandBytes = new Uint32Array(capacity);
    this.keySlot = new Uint16Array(capacity);
    this.resent = new Uint8Array(capacity);
  }

  copy(to: number, from: Slots, at: number): void {
    this.state[to] = from.state[at] as number;
    this.form[to] = from.form[at] as number;
    this.row[to] = from.row[at] as number;
    this.keys[to] = from.keys[at] as number;
    this.bytes[to] = from.bytes[at] as number;
    this.startMs[to] = from.startMs[at] as number;
    this.earlyStart[to] = from.earlyStart[at] as number;
    this.earlyEnd[to] = from.earlyEnd[at] as number;
    this.values[to] = from.values[at] as number;
    this.commandAt[to] = from.commandAt[at] as number;
    this.commandBytes[to] = from.commandBytes[at] as number;
    this.keySlot[to] = from.keySlot[at] as number;
    this.resent[to] = from.resent[at] as number;
  }
}

const BYTES_INITIAL = 64;

/**
 * The encoded reads of one connection that may have to be sent again, first in, first out. They share one array of
 * bytes, so that a command costs a copy of its key and no object.
 *
 * A position counts bytes since the beginning. So it stays valid when the bytes of dropped commands are used again.
 */
class ResendBuffer {
  private writer = new ByteWriter(BYTES_INITIAL);
  /** Position of the writer's first byte. */
  private base = 0;
  /** Everything before this position was dropped. */
  private firstKept = 0;

  get bytes(): Uint8Array {
    return this.writer.buffer;
  }

  /** Where the command at `position` begins in `bytes`. Valid until the next `add`. */
  offsetOf(position: number): number {
    assert(position >= this.firstKept, 'a command that was dropped');
    return (position - this.base) | 0;
  }

  /** Copies a command; returns its position. */
  add(source: Uint8Array, start: number, end: number): number {
    const { writer } = this;
    // Positions are doubles. One that reached `writer.length` would make V8 recompile all code that uses a `ByteWriter`.
    const droppedBytes = (this.firstKept - this.base) | 0;
    // At least as many bytes were dropped as are moved.
    if (droppedBytes > writer.length / 2 && writer.length + end - start > writer.buffer.length) {
      writer.buffer.copyWithin(0, droppedBytes, writer.length);
      writer.length -= droppedBytes;
      this.base = this.firstKept;
    }
    const position = this.base + writer.length;
    writer.bytes(source, start, end);
    return position;
  }

  dropBefore(position: number): void {
    this.firstKept = position;
    if (position - this.base < this.writer.length) return;
    this.base = position;
    if (this.writer.buffer.length > IDLE_BUFFER_BYTES_MAX) this.writer = new ByteWriter(BYTES_INITIAL);
    else this.writer.reset();
  }
}

/** Sends the next query of a scan's cursor; the result comes with `token`. */
export interface ScanQuerySender {
  sendScanQuery(scan: QueryingCommand, cursor: number, token: number): void;
}

/**
 * The commands of one connection that need results of several shards, or several results of one. Each query to a shard is a
 * part, and has a small number in its token, which is used again after the result.
 */
export class PendingParts {
  /** Parts without a result. */
  count = 0;
  /** Bytes of results that wait for other parts of their command. */
  keptBytes = 0;
  private readonly commands: (MultiShardCommand | null)[] = [];
  private readonly parts: number[] = [];
  private readonly free: number[] = [];
  /** The command whose parts are being submitted. */
  private parted: PartedCommand | null = null;
  private scan: QueryingCommand | null = null;
  /** The command behind which all others have to wait. */
  private blocking: MultiShardCommand | null = null;
  /** Cursors of the scan whose next query is to be sent. */
  private cursorsToQuery: number[] = [];

  /**
   * Whether a command is not complete behind which all others have to wait. That is a scan, because a shard that it reads
   * last must not have applied them before; or a transaction that decides what later commands mean.
   */
  get isBlocked(): boolean {
    return this.blocking !== null;
  }

  beginScan(scan: QueryingCommand): void {
    assert(this.scan === null, 'a scan began before the last one was complete');
    this.scan = this.blocking = scan;
    for (let cursor = 0; cursor < scan.cursorCount; cursor++) this.cursorsToQuery.push(cursor);
  }

  sendScanQueries(sender: ScanQuerySender): void {
    const { scan, cursorsToQuery } = this;
    if (scan === null || cursorsToQuery.length === 0) return;
    this.cursorsToQuery = [];
    for (const cursor of cursorsToQuery) sender.sendScanQuery(scan, cursor, this.add(scan, cursor));
  }

  /** `isBlocking`: the commands behind it have to wait. */
  beginParts(command: PartedCommand, isBlocking = false): void {
    this.parted = command;
    if (isBlocking) this.blocking = command;
  }

  /** The token of the next part of the command that began last. */
  addPart(): number {
    const command = this.parted;
    assert(command, 'a part without a command');
    return this.add(command, command.nextPart());
  }

  private add(command: MultiShardCommand, part: number): number {
    const index = this.free.pop() ?? this.commands.length;
    this.commands[index] = command;
    this.parts[index] = part;
    this.count++;
    return FIRST_PART_TOKEN + index;
  }

  commandOf(token: number): MultiShardCommand {
    const command = this.commands[token - FIRST_PART_TOKEN];
    assert(command, `part ${token} has no command, or had its result before`);
    return command;
  }

  /** Gives the result of a part to its command; `isComplete` of the command says whether it was the last one. */
  takeResult(token: number, reader: ByteReader, bytesMax: number): void {
    const command = this.commandOf(token);
    const index = token - FIRST_PART_TOKEN;
    const part = this.parts[index] as number;
    this.commands[index] = null;
    this.free.push(index);
    this.count--;
    this.keptBytes -= command.keptBytes;
    if (command.takeResult(part, reader, bytesMax)) this.cursorsToQuery.push(part);
    if (!command.isComplete) this.keptBytes += command.keptBytes;
    else if (command === this.blocking) this.blocking = this.scan = null;
  }
}
