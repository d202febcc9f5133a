/**
 * One connection's commands whose replies haven't been sent yet, in order. Results arrive in any order, because some
 * shards are faster than others. An "early" reply is one that is ready before its turn. It is encoded and buffered.
 *
 *   sequence:  head (the next reply to be sent) ... tail (the next command)
 *   slot:      the position of the command's fields in a ring buffer, so that a command needs no object
 *   early:     the bytes of all early replies; each slot has its own start and end
 *
 * If there is no space for a read's reply, the read is postponed. Its reply is dropped, and the command is resent when
 * there is space (docs/decisions/0029-replies-that-wait.md). That is allowed only if the client can't tell that the
 * read ran later. So a read can be postponed only if no write follows it in this queue. When a read is postponed, the
 * reads after it are postponed too.
 *
 *   waiting --result in its turn--> sent
 *     | ^ \--result before its turn--> early --its turn comes--> sent
 *     v |                               |
 *   postponed <--an earlier read is postponed
 *
 * Sequences wrap around at 2^29. That keeps them within V8's small integers. A sequence is also the token that matches
 * a result to its command. Tokens from 2^29 up are reserved for the parts of multi-shard commands (`PendingParts`).
 */
import { assert, ByteWriter, type ByteReader, type Slot } from '../../../base/index.js';
import type { RespVersion } from '../../../protocol/index.js';
import { isMuted, versionIn, type ReplyForm } from '../client-state.js';
import { IDLE_BUFFER_BYTES_MAX } from '../limits.js';
import type { MultiShardCommand, PartedCommand, QueryingCommand } from '../scans/multi-shard-command.js';

/** Tokens from this value up identify parts. Lower tokens are the sequences of commands with a single result. */
export const FIRST_PART_TOKEN = 2 ** 29;
const SEQUENCE_MASK = FIRST_PART_TOKEN - 1;

const CAPACITY_INITIAL = 16;
const EARLY_BYTES_INITIAL = 16;
/** Any slots beyond this number are released when no commands are pending. */
const CAPACITY_KEPT_MAX = 1024;
/** Above this size, the buffer of early replies is compacted once more than half of it has been sent. */
const COMPACT_BYTES_MIN = 64 * 1024;

const WAITING = 1;
const EARLY = 2;
const POSTPONED = 3;

const NONE = -1;
const NO_WORDS = new Uint32Array(0);
const NO_DOUBLES = new Float64Array(0);

/** The offsets of a slot's fields. A slot is as large as a cache line. */
const Field = {
  /** A double, which takes two words. */
  startMs: 0,
  /** A double: the encoded command's position in the resend buffer. */
  commandAt: 2,
  /** The encoded command's size, or 0 unless the command is resendable. */
  commandBytes: 4,
  state: 5,
  form: 6,
  commandIndex: 7,
  keys: 8,
  bytes: 9,
  earlyStart: 10,
  /** Where the early reply ends. For a postponed read, this holds the size of its dropped result instead. */
  earlyEnd: 11,
  /** The number of values that the command reads. */
  values: 12,
  keySlot: 13,
  /** 1 if the read has been resent. */
  resent: 14,
} as const;
const SLOT_WORDS = 16;

/** Resends a read. `bytes` are valid only during the call. */
export interface CommandResender {
  resend(sequence: number, keySlot: Slot, bytes: Uint8Array, start: number, end: number): void;
}

export class PendingReplies {
  /** The encoded early replies. Write to it only between `beginEarlyReply` and `endEarlyReply`. */
  early = new ByteWriter(EARLY_BYTES_INITIAL);
  /** How many bytes of `early` belong to unsent replies. */
  earlyBytes = 0;
  /** The total size of the commands whose replies are unsent. */
  commandBytes = 0;
  /** The number of commands that are waiting for a result. */
  pendingCount = 0;
  /** The number of values that those commands read. */
  pendingValues = 0;
  /** The number of reads that have to be resent. */
  postponedCount = 0;
  /** The total size of the postponed reads' dropped results. */
  droppedBytes = 0;

  private head = 0;
  private tail = 0;
  /** The first postponed read, or NONE. */
  private firstPostponed = NONE;
  /** The latest command that can't be resent. Its reply may already have been sent. */
  private lastNotResendable = NONE;
  private readonly resendBuffer = new ResendBuffer();
  private capacity = 0;
  /** Two views of the slots' memory. */
  private words = NO_WORDS;
  private doubles = NO_DOUBLES;
  /** True if the last slot holds push messages. */
  private endsWithPush = false;

  /** The sequence that the next command gets. */
  get next(): number {
    return this.tail;
  }

  /** The sequence of the oldest command. */
  get first(): number {
    return this.head;
  }

  get count(): number {
    return (this.tail - this.head) & SEQUENCE_MASK;
  }

  /** Adds a command, and returns its sequence. */
  push(commandIndex: number, form: ReplyForm, keys: number, bytes: number, startMs: number): number {
    if (this.count === this.capacity) {
      this.resize(Math.max(CAPACITY_INITIAL, this.capacity * 2));
    }
    const sequence = this.tail;
    const slot = this.slotOf(sequence);
    this.words[slot + Field.state] = WAITING;
    this.words[slot + Field.form] = form;
    this.words[slot + Field.commandIndex] = commandIndex;
    this.words[slot + Field.keys] = keys;
    this.words[slot + Field.bytes] = bytes;
    this.doubles[(slot + Field.startMs) >> 1] = startMs;
    this.words[slot + Field.values] = 0;
    this.words[slot + Field.commandBytes] = 0;
    this.words[slot + Field.resent] = 0;
    this.pendingCount++;
    this.commandBytes += bytes;
    this.endsWithPush = false;
    this.tail = (sequence + 1) & SEQUENCE_MASK;
    return sequence;
  }

  /** Records that the command reads `keys` values. */
  expectValues(sequence: number, keys: number): void {
    this.words[this.waitingSlot(sequence) + Field.values] = keys;
    this.pendingValues += keys;
  }

  /** Keeps the read `bytes[start, end)`, so that it can be resent to the shard of `keySlot`. */
  retainCommand(sequence: number, keySlot: Slot, bytes: Uint8Array, start: number, end: number): void {
    const slot = this.waitingSlot(sequence);
    this.words[slot + Field.keySlot] = keySlot;
    this.doubles[(slot + Field.commandAt) >> 1] = this.resendBuffer.add(bytes, start, end);
    this.words[slot + Field.commandBytes] = end - start;
  }

  /** Records that the command must not be resent. This also prevents all earlier reads from being resent. */
  markNotResendable(sequence: number): void {
    this.lastNotResendable = sequence;
  }

  /** Whether this command and all later ones are resendable reads. */
  canResend(sequence: number): boolean {
    if (this.words[this.waitingSlot(sequence) + Field.commandBytes] === 0) return false;
    const fixedAt = this.distanceFromHead(this.lastNotResendable);
    return (
      this.lastNotResendable === NONE || fixedAt >= this.count || fixedAt < this.distanceFromHead(sequence)
    );
  }

  /** Whether the command has been resent. */
  wasResent(sequence: number): boolean {
    return this.words[this.waitingSlot(sequence) + Field.resent] === 1;
  }

  isBehindPostponed(sequence: number): boolean {
    return (
      this.firstPostponed !== NONE &&
      this.distanceFromHead(sequence) > this.distanceFromHead(this.firstPostponed)
    );
  }

  /**
   * Postpones a resendable read whose result had `bytes` bytes. Later reads that already have early replies are
   * postponed too. Otherwise they would show an older state than this read does when it is resent.
   */
  postpone(sequence: number, bytes: number): void {
    const slot = this.waitingSlot(sequence);
    this.countCompleted(slot);
    this.setPostponed(slot, bytes);
    if (this.isBehindPostponed(sequence)) return;
    const end = this.firstPostponed === NONE ? this.tail : this.firstPostponed;
    this.firstPostponed = sequence;
    for (let s = (sequence + 1) & SEQUENCE_MASK; s !== end; s = (s + 1) & SEQUENCE_MASK) {
      const behind = this.slotOf(s);
      if (this.words[behind + Field.state] !== EARLY || this.words[behind + Field.commandBytes] === 0)
        continue;
      const bytes =
        (this.words[behind + Field.earlyEnd] as number) - (this.words[behind + Field.earlyStart] as number);
      this.earlyBytes -= bytes;
      this.setPostponed(behind, bytes);
    }
  }

  /** The size of the first postponed read's result, or 0 if no read is postponed. */
  get postponedBytes(): number {
    return this.firstPostponed === NONE
      ? 0
      : (this.words[this.slotOf(this.firstPostponed) + Field.earlyEnd] as number);
  }

  /** Resends the first postponed read. */
  resendNext(resender: CommandResender): void {
    const { resendBuffer, firstPostponed: sequence } = this;
    const slot = this.slotOf(sequence);
    assert(sequence !== NONE && this.words[slot + Field.state] === POSTPONED, 'no read is postponed');
    this.words[slot + Field.state] = WAITING;
    this.words[slot + Field.resent] = 1;
    this.pendingCount++;
    this.pendingValues += this.words[slot + Field.values] as number;
    this.postponedCount--;
    this.droppedBytes -= this.words[slot + Field.earlyEnd] as number;
    this.firstPostponed = this.postponedCount === 0 ? NONE : this.postponedBehind(this.firstPostponed);
    const start = resendBuffer.offsetOf(this.doubles[(slot + Field.commandAt) >> 1] as number);
    const end = start + (this.words[slot + Field.commandBytes] as number);
    resender.resend(sequence, this.words[slot + Field.keySlot] as number, resendBuffer.bytes, start, end);
  }

  commandIndexOf(sequence: number): number {
    return this.words[this.waitingSlot(sequence) + Field.commandIndex] as number;
  }

  versionOf(sequence: number): RespVersion {
    return versionIn(this.words[this.waitingSlot(sequence) + Field.form] as number);
  }

  /** Whether the client has turned off this reply with CLIENT REPLY. */
  isMuted(sequence: number): boolean {
    return isMuted(this.words[this.waitingSlot(sequence) + Field.form] as number);
  }

  /** The number of keys in the command. */
  keysOf(sequence: number): number {
    return this.words[this.waitingSlot(sequence) + Field.keys] as number;
  }

  startOf(sequence: number): number {
    return this.doubles[(this.waitingSlot(sequence) + Field.startMs) >> 1] as number;
  }

  setStart(sequence: number, startMs: number): void {
    this.doubles[(this.waitingSlot(sequence) + Field.startMs) >> 1] = startMs;
  }

  isFirst(sequence: number): boolean {
    return sequence === this.head;
  }

  /** Call this after writing the first command's reply to the output. */
  completeFirst(): void {
    this.countCompleted(this.waitingSlot(this.head));
    this.dropFirst();
  }

  /** Returns the writer for the reply to a command that isn't first. */
  beginEarlyReply(sequence: number): ByteWriter {
    const slot = this.waitingSlot(sequence);
    this.words[slot + Field.earlyStart] = this.early.length;
    return this.early;
  }

  endEarlyReply(sequence: number): void {
    const slot = this.waitingSlot(sequence);
    const bytes = this.early.length - (this.words[slot + Field.earlyStart] as number);
    this.words[slot + Field.earlyEnd] = this.early.length;
    this.countCompleted(slot);
    this.words[slot + Field.state] = EARLY;
    this.earlyBytes += bytes;
  }

  /**
   * Returns the writer for a push message, which goes after the replies to all commands so far. Call `endPush`
   * afterward. All messages that arrive while a command is waiting share one slot.
   */
  beginPush(): ByteWriter {
    const last = this.slotOf(this.tail - 1);
    if (this.endsWithPush && this.count > 0 && this.words[last + Field.earlyEnd] === this.early.length)
      return this.early;
    const sequence = this.push(0, 2, 0, 0, 0);
    this.beginEarlyReply(sequence);
    this.endEarlyReply(sequence);
    this.endsWithPush = true;
    return this.early;
  }

  endPush(): void {
    const last = this.slotOf(this.tail - 1);
    this.earlyBytes += this.early.length - (this.words[last + Field.earlyEnd] as number);
    this.words[last + Field.earlyEnd] = this.early.length;
  }

  /**
   * Searches the commands from `sequence` up to, but not including, `end`. Returns the sequence number of the first one
   * that is waiting for a result, or `end` if none is waiting.
   */
  nextWaiting(sequence: number, end: number): number {
    const isBehind = this.distanceFromHead(sequence) > this.distanceFromHead(end);
    let next = isBehind ? this.head : sequence & SEQUENCE_MASK;
    while (next !== end && this.words[this.slotOf(next) + Field.state] !== WAITING) {
      next = (next + 1) & SEQUENCE_MASK;
    }
    return next;
  }

  /** Moves the early replies whose turn has come to `out`. Calls `onMoved` after each one. */
  moveReadyInto(out: ByteWriter, onMoved: ((sequence: number) => void) | null = null): void {
    while (this.head !== this.tail) {
      const slot = this.slotOf(this.head);
      if (this.words[slot + Field.state] !== EARLY) break;
      const start = this.words[slot + Field.earlyStart] as number;
      const end = this.words[slot + Field.earlyEnd] as number;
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

  private countCompleted(slot: number): void {
    this.pendingCount--;
    this.pendingValues -= this.words[slot + Field.values] as number;
  }

  private setPostponed(slot: number, replyBytes: number): void {
    this.words[slot + Field.state] = POSTPONED;
    this.words[slot + Field.earlyEnd] = Math.min(replyBytes, 2 ** 32 - 1);
    this.postponedCount++;
    this.droppedBytes += this.words[slot + Field.earlyEnd] as number;
  }

  private postponedBehind(sequence: number): number {
    let s = sequence;
    do s = (s + 1) & SEQUENCE_MASK;
    while (this.words[this.slotOf(s) + Field.state] !== POSTPONED);
    return s;
  }

  private dropFirst(): void {
    const slot = this.slotOf(this.head);
    const resendBytes = this.words[slot + Field.commandBytes] as number;
    if (resendBytes > 0)
      this.resendBuffer.dropBefore((this.doubles[(slot + Field.commandAt) >> 1] as number) + resendBytes);
    this.words[slot + Field.state] = 0;
    this.commandBytes -= this.words[slot + Field.bytes] as number;
    this.head = (this.head + 1) & SEQUENCE_MASK;
    if (this.head === this.tail && this.capacity > CAPACITY_KEPT_MAX) this.resize(CAPACITY_INITIAL);
  }

  /**
   * Returns a waiting command's slot. This runs several times per command, so assertion messages are built only on
   * failure.
   */
  private waitingSlot(sequence: number): number {
    const slot = this.slotOf(sequence);
    if (this.distanceFromHead(sequence) >= this.count || this.words[slot + Field.state] !== WAITING)
      this.failNotWaiting(sequence);
    return slot;
  }

  private failNotWaiting(sequence: number): never {
    assert(
      this.distanceFromHead(sequence) < this.count,
      `sequence ${sequence} is not within ${this.head}..${this.tail}`,
    );
    assert(false, `sequence ${sequence} already has its result`);
  }

  private slotOf(sequence: number): number {
    return (sequence & (this.capacity - 1)) * SLOT_WORDS;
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

  /** Compacts the unsent early replies. This never copies more bytes than have been sent since the last compaction. */
  private compact(): void {
    const fresh = new ByteWriter(this.earlyBytes * 2);
    for (let s = this.head; s !== this.tail; s = (s + 1) & SEQUENCE_MASK) {
      const slot = this.slotOf(s);
      if (this.words[slot + Field.state] !== EARLY) continue;
      const start = this.words[slot + Field.earlyStart] as number;
      this.words[slot + Field.earlyStart] = fresh.length;
      fresh.bytes(this.early.buffer, start, this.words[slot + Field.earlyEnd] as number);
      this.words[slot + Field.earlyEnd] = fresh.length;
    }
    this.early = fresh;
  }

  private resize(capacity: number): void {
    const words = new Uint32Array(capacity * SLOT_WORDS);
    for (let s = this.head; s !== this.tail; s = (s + 1) & SEQUENCE_MASK) {
      const slot = this.slotOf(s);
      words.set(this.words.subarray(slot, slot + SLOT_WORDS), (s & (capacity - 1)) * SLOT_WORDS);
    }
    this.capacity = capacity;
    this.words = words;
    this.doubles = new Float64Array(words.buffer);
  }
}

const BYTES_INITIAL = 64;

/**
 * A FIFO buffer of one connection's encoded reads that may have to be resent. They share one byte array, so a command
 * costs only a copy of its key, and no object.
 *
 * A position counts all bytes ever added, so it stays valid when the space of dropped commands is reused.
 */
class ResendBuffer {
  private writer = new ByteWriter(BYTES_INITIAL);
  /** The position of the writer's first byte. */
  private base = 0;
  /** Everything before this position was dropped. */
  private firstKept = 0;

  get bytes(): Uint8Array {
    return this.writer.buffer;
  }

  /** Where the command at `position` begins in `bytes`. Valid until the next `add`. */
  offsetOf(position: number): number {
    assert(position >= this.firstKept, 'the command has already been dropped');
    return (position - this.base) | 0;
  }

  /** Copies a command into the buffer, and returns its position. */
  add(source: Uint8Array, start: number, end: number): number {
    const { writer } = this;
    // `| 0` converts the result to an integer. Positions are doubles, and storing a double in `writer.length` would
    // make V8 recompile all code that uses a `ByteWriter`.
    const droppedBytes = (this.firstKept - this.base) | 0;
    // Compact only if that moves fewer bytes than were dropped.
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

/** A scan has one or more cursors, and each sends one query at a time. Each result comes back with its `token`. */
export interface ScanQuerySender {
  sendScanQuery(scan: QueryingCommand, cursor: number, token: number): void;
}

/**
 * One connection's commands that need results from multiple shards, or multiple results from one shard. Each query to a
 * shard is a part. A part's token contains a small index, which is reused once the result has arrived.
 */
export class PendingParts {
  /** The number of parts without a result. */
  count = 0;
  /** The size of the results that are waiting for their command's other parts. */
  keptBytes = 0;
  private readonly commands: (MultiShardCommand | null)[] = [];
  private readonly parts: number[] = [];
  private readonly free: number[] = [];
  /** The command whose parts are being submitted. */
  private parted: PartedCommand | null = null;
  private scan: QueryingCommand | null = null;
  /** The command that all later commands have to wait for. */
  private blocking: MultiShardCommand | null = null;
  /** The scan's cursors that have a query to send. */
  private cursorsToQuery: number[] = [];

  /**
   * Whether later commands have to wait for an incomplete command. They wait for a scan, which could otherwise see
   * their effects in the shards that it hasn't read yet. They also wait for a transaction whose outcome affects them,
   * such as one that contains SELECT.
   */
  get isBlocked(): boolean {
    return this.blocking !== null;
  }

  /** The command of each part without a result, among nulls. */
  get waiting(): readonly (MultiShardCommand | null)[] {
    return this.commands;
  }

  beginScan(scan: QueryingCommand): void {
    assert(this.scan === null, 'a scan began before the last one was complete');
    this.scan = this.blocking = scan;
    for (let cursor = 0; cursor < scan.cursorCount; cursor++) this.cursorsToQuery.push(cursor);
  }

  /** The part of `keptBytes` that belongs to a scan. */
  get scanBytes(): number {
    return this.scan?.keptBytes ?? 0;
  }

  /** If the scan has to wait for memory, `wake` is called later. */
  sendScanQueries(sender: ScanQuerySender, wake: () => void): void {
    const { scan, cursorsToQuery } = this;
    if (scan === null || cursorsToQuery.length === 0 || scan.mayQuery?.(wake) === false) return;
    this.cursorsToQuery = [];
    for (const cursor of cursorsToQuery) sender.sendScanQuery(scan, cursor, this.add(scan, cursor));
  }

  /** With `isBlocking`, later commands have to wait for this one. */
  beginParts(command: PartedCommand, isBlocking = false): void {
    this.parted = command;
    if (isBlocking) this.blocking = command;
  }

  /** Adds a part to the most recently started command, and returns its token. */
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
    assert(command, `part ${token} has no command, or already has its result`);
    return command;
  }

  /** Passes a part's result to its command. The command's `isComplete` then shows whether it was the last one. */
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
    else if (command === this.blocking) this.unblock();
  }

  /** Also call this when the connection is closed. */
  unblock(): void {
    this.scan?.close?.();
    this.blocking = this.scan = null;
  }
}
