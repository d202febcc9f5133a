/**
 * The replies of an ordered window that haven't been sent yet, each with its state (reply-state.ts).
 *
 *   sequence:  head (the next reply to be sent) ... tail (the next command)
 *   slot:      the position of the command's fields in a ring buffer, so that a command needs no object
 *   early:     the bytes of all early replies; each slot has its own start and end
 *
 * Sequences wrap around at 2^29. That keeps them within V8's small integers. A sequence is also the token that matches
 * a result to its command.
 */
import {
  assert,
  BUFFERS,
  ByteWriter,
  EMPTY_BYTES,
  type MonoMs,
  type Slot,
} from '../../../foundation/base/index.js';
import { Request } from '../request.js';
import { ReplyState, transition } from './reply-state.js';

/** Tokens from this value up identify the queries of commands with several results. */
export const FIRST_QUERY_TOKEN = 2 ** 29;
const SEQUENCE_MASK = FIRST_QUERY_TOKEN - 1;

/**
 * - `local`: the node answers the command without a shard.
 * - `read`: the command only reads the keys that it names, so it may be repeated.
 * - `once`: it is never repeated, although it may only read.
 * - `write`: its reply may be the only copy of its data.
 */
export const ReplyKind = { local: 0, read: 1, once: 2, write: 3 } as const;
export type ReplyKind = (typeof ReplyKind)[keyof typeof ReplyKind];

/** An empty buffer above this size is released, so that idle connections stay cheap. */
const IDLE_BUFFER_BYTES_MAX = 16 * 1024;
const CAPACITY_INITIAL = 16;
const EARLY_BYTES_INITIAL = 16;
/** Any slots beyond this number are released when no commands are pending. */
const CAPACITY_KEPT_MAX = 1024;
/** Above this size, the buffer of early replies is compacted once more than half of it has been sent. */
const COMPACT_BYTES_MIN = 64 * 1024;

const NONE = -1;
const NO_WORDS = new Uint32Array(0);
const NO_DOUBLES = new Float64Array(0);

/** The offsets of a slot's fields. A slot is as large as a cache line. */
const Field = {
  /** A double, which takes two words. */
  startMs: 0,
  /** A double: the encoded command's position in the buffer of reads. */
  commandAt: 2,
  /** The encoded command's size, or 0 unless the command is repeatable. */
  commandBytes: 4,
  state: 5,
  /** These two mean something only to the front end. */
  form: 6,
  commandIndex: 7,
  keys: 8,
  bytes: 9,
  earlyStart: 10,
  /** Where the early reply ends. For a read to repeat, this holds the size of its dropped result instead. */
  earlyEnd: 11,
  /** The number of values that the command reads. */
  values: 12,
  keySlot: 13,
  /** 1 if the read has been repeated. */
  repeated: 14,
  kind: 15,
} as const;
const SLOT_WORDS = 16;

export class PendingReplies {
  /** The encoded early replies. Write to it only between `beginEarlyReply` and `endEarlyReply`. */
  early = new ByteWriter(EARLY_BYTES_INITIAL, BUFFERS);
  /** How many bytes of `early` belong to unsent replies. */
  earlyBytes = 0;
  /** The total size of the commands whose replies are unsent. */
  commandBytes = 0;
  /** The number of commands that are waiting for a result. */
  pendingCount = 0;
  /** The number of values that those commands read. */
  pendingValues = 0;
  /** How many of `pendingValues` belong to commands of the kind `read`. */
  readValues = 0;
  /** The number of reads that have to be repeated. */
  toRepeatCount = 0;
  /** The total size of the dropped results of the reads to repeat. */
  droppedBytes = 0;

  private head = 0;
  private tail = 0;
  /** The first read to repeat, or NONE. */
  private firstToRepeat = NONE;
  /** The latest command that can't be repeated. Its reply may already have been sent. */
  private lastUnrepeatable = NONE;
  private readonly reads = new ReadBuffer();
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

  get bufferBytes(): number {
    return this.words.byteLength + this.early.buffer.length + this.reads.bytes.length;
  }

  get count(): number {
    return (this.tail - this.head) & SEQUENCE_MASK;
  }

  /** Adds a command, and returns its sequence. */
  push(
    kind: ReplyKind,
    commandIndex: number,
    form: number,
    keys: number,
    bytes: number,
    startMs: number,
  ): number {
    if (this.count === this.capacity) {
      this.resize(Math.max(CAPACITY_INITIAL, this.capacity * 2));
    }
    const sequence = this.tail;
    const slot = this.slotOf(sequence);
    this.setState(slot, ReplyState.waiting);
    this.words[slot + Field.kind] = kind;
    this.words[slot + Field.form] = form;
    this.words[slot + Field.commandIndex] = commandIndex;
    this.words[slot + Field.keys] = keys;
    this.words[slot + Field.bytes] = bytes;
    this.doubles[(slot + Field.startMs) >> 1] = startMs;
    this.words[slot + Field.values] = 0;
    this.words[slot + Field.commandBytes] = 0;
    this.words[slot + Field.repeated] = 0;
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

  /** Keeps the read `bytes[start, end)`, so that it can be repeated to the shard of `keySlot`. */
  retainCommand(sequence: number, keySlot: Slot, bytes: Uint8Array, start: number, end: number): void {
    const slot = this.waitingSlot(sequence);
    this.words[slot + Field.keySlot] = keySlot;
    this.doubles[(slot + Field.commandAt) >> 1] = this.reads.add(bytes, start, end);
    this.words[slot + Field.commandBytes] = end - start;
    this.readValues += this.words[slot + Field.values] as number;
  }

  /** Records that the command must not be repeated. This also prevents all earlier reads from being repeated. */
  markUnrepeatable(sequence: number): void {
    this.lastUnrepeatable = sequence;
  }

  /** Whether this command and all later ones are repeatable reads. */
  canRepeat(sequence: number): boolean {
    if (this.words[this.waitingSlot(sequence) + Field.commandBytes] === 0) return false;
    const fixedAt = this.distanceFromHead(this.lastUnrepeatable);
    return (
      this.lastUnrepeatable === NONE || fixedAt >= this.count || fixedAt < this.distanceFromHead(sequence)
    );
  }

  /** Whether the command has been repeated. */
  wasRepeated(sequence: number): boolean {
    return this.words[this.waitingSlot(sequence) + Field.repeated] === 1;
  }

  isBehindReadToRepeat(sequence: number): boolean {
    return (
      this.firstToRepeat !== NONE &&
      this.distanceFromHead(sequence) > this.distanceFromHead(this.firstToRepeat)
    );
  }

  /**
   * Drops the result of a repeatable read, which had `bytes` bytes. Later reads that already have early replies are
   * repeated too. Otherwise they would show an older state than this read does when it is repeated.
   */
  repeatLater(sequence: number, bytes: number): void {
    const slot = this.waitingSlot(sequence);
    this.countCompleted(slot);
    this.setToRepeat(slot, bytes);
    if (this.isBehindReadToRepeat(sequence)) return;
    const end = this.firstToRepeat === NONE ? this.tail : this.firstToRepeat;
    this.firstToRepeat = sequence;
    for (let s = (sequence + 1) & SEQUENCE_MASK; s !== end; s = (s + 1) & SEQUENCE_MASK) {
      const behind = this.slotOf(s);
      if (
        this.words[behind + Field.state] !== ReplyState.early ||
        this.words[behind + Field.commandBytes] === 0
      )
        continue;
      const bytes =
        (this.words[behind + Field.earlyEnd] as number) - (this.words[behind + Field.earlyStart] as number);
      this.earlyBytes -= bytes;
      this.setToRepeat(behind, bytes);
    }
  }

  /** The size of the dropped result of the first read to repeat, or 0 if there is none. */
  get toRepeatBytes(): number {
    return this.firstToRepeat === NONE
      ? 0
      : (this.words[this.slotOf(this.firstToRepeat) + Field.earlyEnd] as number);
  }

  /** Returns the request that repeats the first such read. Submit it at once. */
  repeatNext(deadline: MonoMs): Request {
    const { reads, firstToRepeat: sequence } = this;
    const slot = this.slotOf(sequence);
    assert(sequence !== NONE, 'there is no read to repeat');
    this.setState(slot, ReplyState.waiting);
    this.words[slot + Field.repeated] = 1;
    this.pendingCount++;
    this.pendingValues += this.words[slot + Field.values] as number;
    this.readValues += this.words[slot + Field.values] as number;
    this.toRepeatCount--;
    this.droppedBytes -= this.words[slot + Field.earlyEnd] as number;
    this.firstToRepeat = this.toRepeatCount === 0 ? NONE : this.nextToRepeat(this.firstToRepeat);
    const start = reads.offsetOf(this.doubles[(slot + Field.commandAt) >> 1] as number);
    const end = start + (this.words[slot + Field.commandBytes] as number);
    const request = new Request().reset(reads.bytes, start, end, sequence, deadline);
    return request.until(Infinity).toSlot(this.words[slot + Field.keySlot] as number);
  }

  kindOf(sequence: number): ReplyKind {
    return this.words[this.waitingSlot(sequence) + Field.kind] as ReplyKind;
  }

  setKind(sequence: number, kind: ReplyKind): void {
    this.words[this.waitingSlot(sequence) + Field.kind] = kind;
  }

  valuesOf(sequence: number): number {
    return this.words[this.waitingSlot(sequence) + Field.values] as number;
  }

  /** Makes a reply long, or makes it wait for a result again. */
  setLong(sequence: number, isLong: boolean): void {
    this.setState(this.waitingSlot(sequence), isLong ? ReplyState.long : ReplyState.waiting);
  }

  commandIndexOf(sequence: number): number {
    return this.words[this.waitingSlot(sequence) + Field.commandIndex] as number;
  }

  formOf(sequence: number): number {
    return this.words[this.waitingSlot(sequence) + Field.form] as number;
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
    this.setState(slot, ReplyState.early);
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
    const sequence = this.push(ReplyKind.local, 0, 0, 0, 0, 0);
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
    while (next !== end && !this.isWaiting(this.slotOf(next))) {
      next = (next + 1) & SEQUENCE_MASK;
    }
    return next;
  }

  /** Moves the early replies whose turn has come to `out`. Calls `onMoved` after each one. */
  moveReadyInto(out: ByteWriter, onMoved: ((sequence: number) => void) | null = null): void {
    while (this.head !== this.tail) {
      const slot = this.slotOf(this.head);
      if (this.words[slot + Field.state] !== ReplyState.early) break;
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

  private setState(slot: number, state: ReplyState): void {
    this.words[slot + Field.state] = transition(this.words[slot + Field.state] as number, state);
  }

  /** A long reply counts as waiting until its last slice. */
  private isWaiting(slot: number): boolean {
    const state = this.words[slot + Field.state];
    return state === ReplyState.waiting || state === ReplyState.long;
  }

  private countCompleted(slot: number): void {
    const values = this.words[slot + Field.values] as number;
    this.pendingCount--;
    this.pendingValues -= values;
    if (this.words[slot + Field.commandBytes] !== 0) this.readValues -= values;
  }

  private setToRepeat(slot: number, replyBytes: number): void {
    this.setState(slot, ReplyState.toRepeat);
    this.words[slot + Field.earlyEnd] = Math.min(replyBytes, 2 ** 32 - 1);
    this.toRepeatCount++;
    this.droppedBytes += this.words[slot + Field.earlyEnd] as number;
  }

  private nextToRepeat(sequence: number): number {
    let s = sequence;
    do s = (s + 1) & SEQUENCE_MASK;
    while (this.words[this.slotOf(s) + Field.state] !== ReplyState.toRepeat);
    return s;
  }

  private dropFirst(): void {
    const slot = this.slotOf(this.head);
    const readBytes = this.words[slot + Field.commandBytes] as number;
    if (readBytes > 0)
      this.reads.dropBefore((this.doubles[(slot + Field.commandAt) >> 1] as number) + readBytes);
    this.setState(slot, ReplyState.none);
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
    if (this.distanceFromHead(sequence) >= this.count || !this.isWaiting(slot)) this.failNotWaiting(sequence);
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
      if (BUFFERS.hasSize(early.buffer.length)) this.releaseEarly();
      else early.reset();
    } else if (early.length > COMPACT_BYTES_MIN && this.earlyBytes < early.length / 2) {
      this.compact();
    }
  }

  /** Compacts the unsent early replies. This never copies more bytes than have been sent since the last compaction. */
  private compact(): void {
    const fresh = new ByteWriter(this.earlyBytes * 2, BUFFERS);
    for (let s = this.head; s !== this.tail; s = (s + 1) & SEQUENCE_MASK) {
      const slot = this.slotOf(s);
      if (this.words[slot + Field.state] !== ReplyState.early) continue;
      const start = this.words[slot + Field.earlyStart] as number;
      this.words[slot + Field.earlyStart] = fresh.length;
      fresh.bytes(this.early.buffer, start, this.words[slot + Field.earlyEnd] as number);
      this.words[slot + Field.earlyEnd] = fresh.length;
    }
    this.releaseEarly(fresh);
  }

  /** Gives the buffer of the early replies back to the pool. None of them may be sent afterward. */
  releaseEarly(next = new ByteWriter(EARLY_BYTES_INITIAL, BUFFERS)): void {
    const { early } = this;
    BUFFERS.give(early.buffer);
    // A reply that is being written when its connection closes may still add to this writer.
    early.buffer = EMPTY_BYTES;
    early.reset();
    this.early = next;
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
 * A FIFO buffer of one connection's encoded reads that may have to be repeated. They share one byte array, so a command
 * costs only a copy of its key, and no object.
 *
 * A position counts all bytes ever added, so it stays valid when the space of dropped commands is reused.
 */
class ReadBuffer {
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
