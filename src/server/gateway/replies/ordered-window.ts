/**
 * The window of a client that gets its replies in the order of its commands, as one stream of bytes (window.ts). A
 * command's number in that order is its sequence. A reply goes straight to `output` if all earlier replies have gone there,
 * and is early otherwise.
 *
 * Invariant: the client can't tell that a read was repeated. So a read is repeated only if no write follows it, and all
 * reads after it are then repeated too.
 */
import {
  assert,
  READ_GRACE_MS,
  reasonFromNumber,
  WRITE_GRACE_MS,
  type ByteReader,
  type ByteWriter,
  type MonoMs,
  type Slot,
} from '../../../foundation/base/index.js';
import { heldBytesOf, putErrorText, putFailed, Tag } from '../../../shard/protocol/index.js';
import { resultOf } from '../fan-out/results.js';
import type { GatewayClient, Pop, ReplyRoom } from '../request.js';
import { FIRST_QUERY_TOKEN, PendingReplies, ReplyKind } from './pending-replies.js';
import { ReplyOutput } from './reply-output.js';
import {
  OVERFLOW_RATIO,
  ReplyWindow,
  UNSENT_BYTES_PAUSE,
  type SliceEncoder,
  type SliceState,
  type WindowDeps,
  type WindowLimits,
} from './window.js';

/** The fraction of `limits.outputBytesMax` that the buffered replies may use. */
const ROOM_SHARE = 3 / 8;
/** The assumed size of a value that hasn't been read yet. See `mustReadBeforeWrite`. */
const ASSUMED_VALUE_BYTES = 48 * 1024;
/** Each value that is smaller than the estimate lowers the estimate by this fraction of the difference. */
const ESTIMATE_DECAY = 1 / 16;
/** A result up to this size is never replaced with an error, which wouldn't be any shorter. */
const SHORT_RESULT_BYTES_MAX = 128;
const NOT_WRITING = -1;

/** Clients don't retry after this error, which is right, because a later write may have changed what was read. */
const NO_ROOM = resultOf((w) =>
  putErrorText(
    w,
    'ERR the unread replies of this connection are larger than the setting limits.outputBytesMax allows, ' +
      "and the node's memory for clients is full; read them before you send more commands",
  ),
);
const STREAM_LOST = resultOf((w) =>
  putFailed(w, 'UNAVAILABLE', 'the node that has the reply has dropped it, or is unreachable', 0),
);

/** The queries of the commands that have several results, such as scans. Their tokens begin at `FIRST_QUERY_TOKEN`. */
export interface Queries {
  /** The number of queries without a result. */
  readonly count: number;
  /** The size of the results that are waiting for their command's other results. */
  readonly keptBytes: number;
  /** Whether later commands have to wait for one of these commands. */
  readonly isBlocked: boolean;
  sequenceOf(token: number): number;
}

export interface OrderedEncoder {
  readonly queries: Queries;
  /** Writes the reply between `begin` and `end`, now or later. `bytes` are valid only during the call. */
  encode(token: number, bytes: Uint8Array, start: number, end: number): void;
  /** Like `encode`, but calls `setLong`, now or later. */
  encodeLong(token: number, result: ByteReader): void;
}

/** What a front end may ask about the commands that have no reply yet. */
type PendingCommands = Pick<
  PendingReplies,
  'first' | 'commandIndexOf' | 'formOf' | 'keysOf' | 'startOf' | 'setStart'
>;

export class OrderedWindow<Long extends SliceEncoder> extends ReplyWindow<Long> implements ReplyRoom {
  readonly output = new ReplyOutput();
  /** Where the reply that is being written begins. */
  replyStart = 0;
  /** The `limits.outputBytesMax` that currently applies to this client. */
  outputBytesMax: number;
  /** The size of the first command's result, if memory was reserved for it before it was repeated. */
  reservedBytes = 0;
  /** Whether a write's reply may be unsent that would be lost with the connection. A pop would be requeued instead. */
  holdsWriteResult = false;
  private onOutput: ((sequence: number) => void) | null = null;
  private readonly pending = new PendingReplies();
  private readonly queries: Queries;
  private immediateSequence = NOT_WRITING;
  /** The expected size of the next values, from those that the client has recently read and written. */
  private valueBytes = 0;
  /** This window's part of `ClientMemory.expectedBytes`. */
  private expectedBytes = 0;
  /** All writes before this sequence have their results. */
  private writesCompletedTo = 0;
  /** See `exemptBytes`. */
  private exemptBytesMax = 0;
  /** Like `exemptBytesMax`, for the slices of the long replies to reads. */
  private sliceBytesMax = 0;

  constructor(
    deps: WindowDeps,
    private readonly limits: WindowLimits,
    private readonly encoder: OrderedEncoder,
    wake: () => void,
  ) {
    super(deps, wake);
    this.queries = encoder.queries;
    this.outputBytesMax = limits.outputBytesMax;
  }

  get commands(): PendingCommands {
    return this.pending;
  }

  /** The number of commands whose replies are unsent. */
  get count(): number {
    return this.pending.count;
  }

  /** Like `count`, but includes the commands' queries. */
  get inFlight(): number {
    return this.pending.count + this.queries.count;
  }

  /** The total size of the commands in `count`. */
  get commandBytes(): number {
    return this.pending.commandBytes;
  }

  // Memory.

  /** The size of all buffered replies, whether ready, early or incomplete. */
  get keptBytes(): number {
    return this.output.length + this.pending.earlyBytes + this.queries.keptBytes + this.longBytes;
  }

  /** The size of the reusable buffers, some of which an idle connection keeps. */
  get bufferBytes(): number {
    return this.output.writer.buffer.length + this.pending.bufferBytes;
  }

  /**
   * How many of `keptBytes` don't count toward `limits.outputBytesMax`, because they may belong to replies that can't be
   * fetched again. This is an upper bound, which returns to 0 when the client has read everything.
   */
  get exemptBytes(): number {
    return this.exemptBytesMax + this.sliceBytesMax + this.longBytes + this.queries.keptBytes;
  }

  /** The size of the dropped results, which are read again once the client has caught up. */
  get droppedBytes(): number {
    return this.pending.droppedBytes;
  }

  /** Whether the window holds or has reserved memory for a large reply. */
  get hasLargeReply(): boolean {
    return this.longBytes + this.reservedBytes + this.queries.keptBytes > 0;
  }

  /** Whether a write may be waiting for its result, or for its reply to be sent. */
  get mayOweWriteReplies(): boolean {
    return this.exemptBytesMax > 0 || this.hasPendingWrite();
  }

  /** See `MemoryConsumer.graceMs`. */
  get graceMs(): number {
    return this.mayOweWriteReplies ? WRITE_GRACE_MS : READ_GRACE_MS;
  }

  /** Call this when bytes have been sent. `streamBytes` is how many of them the stream still buffers. */
  onSent(streamBytes: number): void {
    this.exemptBytesMax = Math.min(this.exemptBytesMax, this.keptBytes + streamBytes);
    this.sliceBytesMax = Math.min(this.sliceBytesMax, this.output.length + streamBytes);
    if (this.keptBytes + streamBytes === 0 && !this.hasLongReplies) this.holdsWriteResult = false;
    this.followLimit(streamBytes);
  }

  /** Adopts a changed limit. A lower one waits until the buffered replies fit, or it would close the connection. */
  followLimit(streamBytes: number): void {
    const { outputBytesMax } = this.limits;
    if (outputBytesMax >= this.outputBytesMax || this.keptBytes + streamBytes <= outputBytesMax * ROOM_SHARE)
      this.outputBytesMax = outputBytesMax;
  }

  // Room.

  private get roomBytes(): number {
    return this.outputBytesMax * ROOM_SHARE;
  }

  /** Whether so little is ready to send that the client will soon need more. */
  private get needsOutput(): boolean {
    return this.output.length <= Math.min(UNSENT_BYTES_PAUSE, this.roomBytes / 2);
  }

  /** The next reply may have any size. */
  private fits(sequence: number, bytes: number): boolean {
    return this.keptBytes + bytes <= this.roomBytes || (this.pending.isFirst(sequence) && this.needsOutput);
  }

  hasRoomFor(token: number): boolean {
    const sequence = this.sequenceOf(token);
    if (!this.fits(sequence, 0)) return false;
    if (!this.deps.memory.isFull) return true;
    // The replies that wait behind this command may be what fills the node's memory.
    return this.pending.isFirst(sequence) && this.output.length === 0 && this.keptBytes > 0;
  }

  /**
   * Whether later commands have to wait: for a scan or transaction in progress, for reads that have to be repeated, or
   * because the values that are being read probably won't fit into the window or the node's memory.
   */
  get holdsBackCommands(): boolean {
    const { toRepeatCount, pendingValues } = this.pending;
    if (this.queries.isBlocked || toRepeatCount > 0) return true;
    return (
      pendingValues * this.valueBytes > this.roomBytes || !this.deps.memory.mayExpectMore(this.expectedBytes)
    );
  }

  private reportExpected(): void {
    const valuesBytes = this.pending.pendingValues * (this.valueBytes || ASSUMED_VALUE_BYTES);
    // One huge reply must not hold back all other clients.
    const bytes = Math.ceil(Math.min(valuesBytes, this.roomBytes));
    this.deps.memory.expectedBytes += bytes - this.expectedBytes;
    this.expectedBytes = bytes;
  }

  /** Whether some reads might not fit. A write then has to wait for them, so that they can still be repeated. */
  get mustReadBeforeWrite(): boolean {
    const { pendingValues } = this.pending;
    return (
      pendingValues > 0 && (pendingValues * ASSUMED_VALUE_BYTES > this.roomBytes || this.deps.memory.isFull)
    );
  }

  /**
   * Like `mustReadBeforeWrite`, for a write that removes data. The replies to the reads before it may then be the only copy
   * of that data, so they must fit even if every value has the maximum size. Asking that of every write would allow
   * only about ten reads before each write in a full cache.
   */
  mustReadBeforeRemoval(valueBytesMax: number): boolean {
    const { readValues } = this.pending;
    return readValues > 0 && !this.canKeep(readValues * valueBytesMax);
  }

  /** Whether there is room for this many more bytes of results that can't be fetched again. */
  private canKeep(bytes: number): boolean {
    return (
      this.keptBytes + bytes <= this.outputBytesMax * OVERFLOW_RATIO || this.deps.memory.hasUnused(bytes)
    );
  }

  /** Whether a read that can't be repeated has to wait for the node's memory. If so, `wake` is called later. */
  mustWaitForMemory(): boolean {
    const { memory } = this.deps;
    if (!memory.isFull) return false;
    memory.waitForRoom(0, this.wake);
    return true;
  }

  // Commands.

  /** Adds a command, and returns its sequence. `commandIndex` and `form` are kept for the encoder. */
  add(
    kind: ReplyKind,
    commandIndex: number,
    form: number,
    keys: number,
    bytes: number,
    nowMs: MonoMs,
  ): number {
    return this.pending.push(kind, commandIndex, form, keys, bytes, nowMs);
  }

  /** Records that the command's reply has this many values of keys. */
  expectValues(sequence: number, count: number): void {
    this.pending.expectValues(sequence, count);
    this.reportExpected();
  }

  /** Call this before submitting the command in `w` to `slot`. */
  onSubmit(sequence: number, slot: Slot, w: ByteWriter): void {
    const { pending } = this;
    if (pending.kindOf(sequence) === ReplyKind.read)
      return pending.retainCommand(sequence, slot, w.buffer, 0, w.length);
    pending.markUnrepeatable(sequence);
    // The client may soon read what it writes many times.
    this.valueBytes = Math.max(this.valueBytes, w.length / Math.max(1, pending.keysOf(sequence)));
  }

  /** Replaces `onSubmit` for the newest command if it is never repeated. The reads before it then aren't either. */
  runOnce(sequence: number, isWrite = false): void {
    this.pending.markUnrepeatable(sequence);
    if (isWrite) this.pending.setKind(sequence, ReplyKind.write);
  }

  /** Whether a command that may write is waiting for its result. With `sequence`, only earlier commands count. */
  hasPendingWrite(sequence = this.pending.next): boolean {
    const { pending } = this;
    for (;;) {
      const next = pending.nextWaiting(this.writesCompletedTo, sequence);
      this.writesCompletedTo = next;
      if (next === sequence) return false;
      if (pending.kindOf(next) >= ReplyKind.once) return true;
      this.writesCompletedTo = next + 1;
    }
  }

  private sequenceOf(token: number): number {
    return token < FIRST_QUERY_TOKEN ? token : this.queries.sequenceOf(token);
  }

  // Results.

  /** Decides what becomes of a result. */
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    const { pending, encoder } = this;
    const { streams } = this.deps;
    const sequence = this.sequenceOf(token);
    const size = heldBytesOf(bytes, start, end);
    const kind = pending.kindOf(sequence);
    this.onRead(size, pending.valuesOf(sequence));
    const isReserved = this.reservedBytes > 0 && pending.isFirst(sequence);
    if (isReserved) this.reservedBytes = 0;
    if (pending.canRepeat(sequence)) {
      const fits = this.fits(sequence, size) && (isReserved || this.deps.memory.admits(size));
      if (!fits || pending.isBehindReadToRepeat(sequence) || this.isWorthRepeating(sequence, bytes, start)) {
        streams.discard(bytes, start);
        return this.repeatLater(sequence, size);
      }
    } else if (kind !== ReplyKind.write && this.overflows(sequence, size)) {
      streams.discard(bytes, start);
      return encoder.encode(token, NO_ROOM, 0, NO_ROOM.length);
    }
    if (kind === ReplyKind.write && this.pops?.has(sequence) !== true) this.holdsWriteResult = true;
    if (kind === ReplyKind.local || !streams.isLong(bytes, start, end))
      encoder.encode(token, bytes, start, end);
    else encoder.encodeLong(token, this.open(sequence, bytes, start, end, 'strings'));
  }

  private onRead(bytes: number, values: number): void {
    if (values === 0) return;
    const each = bytes / values;
    this.valueBytes = Math.max(each, this.valueBytes - (this.valueBytes - each) * ESTIMATE_DECAY);
  }

  /** Whether the result of a read that can't be repeated is too much to buffer. */
  private overflows(sequence: number, bytes: number): boolean {
    return bytes > SHORT_RESULT_BYTES_MAX && !this.pending.isFirst(sequence) && !this.canKeep(bytes);
  }

  /**
   * A read that fails is repeated once. If a client requests a lot at once, the link to a leader may drop some results, and
   * the read usually succeeds with fewer other reads in flight.
   */
  private isWorthRepeating(sequence: number, bytes: Uint8Array, start: number): boolean {
    if (bytes[start] !== Tag.failed) return false;
    const reason = reasonFromNumber(bytes[start + 1] as number);
    return (reason === 'UNAVAILABLE' || reason === 'OVERLOADED') && !this.pending.wasRepeated(sequence);
  }

  override addPop(sequence: number, pop: Pop): void {
    const { output } = this;
    super.addPop(sequence, pop);
    this.onOutput ??= (moved) => this.pops?.onEncoded(moved, output.takenBytes + output.length);
  }

  // Writing replies.

  /** Returns the writer for a reply, or for its next slice. */
  begin(sequence: number): ByteWriter {
    const { pending } = this;
    const isFirst = pending.isFirst(sequence);
    if (isFirst) this.output.moveToBacklog();
    const w = isFirst ? this.output.writer : pending.beginEarlyReply(sequence);
    this.replyStart = w.length;
    return w;
  }

  writerOf(sequence: number): ByteWriter {
    return this.pending.isFirst(sequence) ? this.output.writer : this.pending.early;
  }

  /** Call this when the whole reply has been written. */
  end(sequence: number): void {
    const { pending } = this;
    const isLong = this.long !== null && this.long.has(sequence);
    this.countWritten(sequence, isLong);
    if (isLong) this.dropLong(sequence);
    if (pending.isFirst(sequence)) {
      this.onOutput?.(sequence);
      pending.completeFirst();
      pending.moveReadyInto(this.output.writer, this.onOutput);
    } else pending.endEarlyReply(sequence);
    if (this.expectedBytes > 0) this.reportExpected();
  }

  private countWritten(sequence: number, isSlice: boolean): void {
    const bytes = this.writerOf(sequence).length - this.replyStart;
    if (!this.pending.canRepeat(sequence)) this.exemptBytesMax += bytes;
    else if (isSlice) this.sliceBytesMax += bytes;
  }

  /** Like `begin`, for a reply that needs no result, and so has no sequence. Call `endImmediate` afterward. */
  beginImmediate(): ByteWriter {
    const { pending } = this;
    assert(!this.isWriting, 'a reply was begun inside another reply');
    if (pending.count === 0) return this.begin(pending.first);
    return this.begin((this.immediateSequence = pending.push(ReplyKind.local, 0, 0, 0, 0, 0)));
  }

  /** True while an immediate reply is being written before its turn. */
  get isWriting(): boolean {
    return this.immediateSequence !== NOT_WRITING;
  }

  get immediateWriter(): ByteWriter {
    return this.isWriting ? this.pending.early : this.output.writer;
  }

  endImmediate(): void {
    if (this.isWriting) this.pending.endEarlyReply(this.immediateSequence);
    this.immediateSequence = NOT_WRITING;
  }

  /** See `PendingReplies.beginPush`. */
  beginPush(): ByteWriter {
    return this.pending.beginPush();
  }

  endPush(): void {
    this.pending.endPush();
  }

  // Long replies.

  /** From now on, `nextSlice` tells when to encode the reply. */
  setLong(sequence: number, encoder: Long): void {
    const reply = this.long?.get(sequence) ?? this.addLong(sequence, null);
    this.pending.setLong(sequence, true);
    reply.encoder = encoder;
    this.measure(reply);
  }

  /** The next reply's encoder, after `nextSlice` has returned `ready`. */
  get nextLong(): Long {
    return this.longOf(this.pending.first).encoder as Long;
  }

  /**
   * If the next reply is long and the output is empty, fetches the reply's next slice. After `failed`, the connection must
   * be closed: the reply has begun.
   */
  nextSlice(): SliceState {
    const { first } = this.pending;
    const reply = this.long?.get(first);
    if (reply === undefined || this.output.length > 0) return 'waiting';
    if (!reply.hasBegun && this.keptBytes === 0 && this.mustWaitForMemory()) return 'waiting';
    const state = this.fetch(reply);
    if (state !== 'failed' || reply.hasBegun) return state;
    this.dropLong(first);
    this.pending.setLong(first, false);
    this.onResult(first, STREAM_LOST, 0, STREAM_LOST.length);
    this.wake();
    return 'waiting';
  }

  override onSlice(sequence: number): void {
    this.countWritten(sequence, true);
    super.onSlice(sequence);
  }

  // Repeating reads.

  get hasReadsToRepeat(): boolean {
    return this.pending.toRepeatCount > 0;
  }

  private repeatLater(sequence: number, bytes: number): void {
    const { pending } = this;
    pending.repeatLater(sequence, bytes);
    for (const [later, { heldBytes }] of this.long ?? []) {
      if (!pending.isBehindReadToRepeat(later)) continue;
      this.dropLong(later);
      pending.repeatLater(later, heldBytes);
    }
    this.reportExpected();
  }

  /** Repeats as many reads as there is room for. Call this in every turn while `hasReadsToRepeat`. */
  advance(client: GatewayClient, timeoutMs: number): void {
    const { pending, roomBytes } = this;
    const { memory, clock, gateway } = this.deps;
    // The results of later reads that are still in flight must be dropped first, or they could show an older state.
    if (this.queries.count > 0 || pending.pendingCount > 0 || !this.needsOutput) return;
    const deadline = clock.monoMs() + timeoutMs;
    for (let totalBytes = 0; pending.toRepeatCount > 0;) {
      const isFirst = pending.pendingCount === 0;
      totalBytes += pending.toRepeatBytes;
      if (!isFirst && (totalBytes > roomBytes || !memory.mayExpectMore(this.expectedBytes))) return;
      if (!memory.admits(totalBytes)) return isFirst ? memory.waitForRoom(totalBytes, this.wake) : undefined;
      if (isFirst) this.reservedBytes = totalBytes;
      gateway.submit(client, pending.repeatNext(deadline));
      this.reportExpected();
    }
  }

  override close(): void {
    super.close();
    this.output.clear();
    this.pending.releaseEarly();
    this.deps.memory.expectedBytes -= this.expectedBytes;
    this.expectedBytes = 0;
  }
}
