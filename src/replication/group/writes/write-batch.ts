/**
 * Batches commands from all connections into one log entry. The commands' bytes are copied into one buffer.
 * Parallel arrays record where each command's result goes. A batch is limited
 * to `ENTRY_BYTES_MAX` and `ENTRY_COMMANDS_MAX`, although a single command may be larger.
 *
 * A batch owns its data, which may be from the pool. It ends with `endBatch` or `rejectBatch`, or by being passed to a
 * function that returns its successor.
 */
import {
  appendCommand,
  beginEntry,
  BUFFERS,
  ByteWriter,
  ENTRY_HEADER_BYTES,
  entryStampMs,
  finishEntry,
  isLarge,
  readU32,
  ScratchWriter,
  Slab,
  stampEntry,
  WALL_OFFSET_BYTES_MAX,
  withWallOffset,
  type WallOffset,
  type BufferUser,
  type ErrorReason,
  type LargeBuffers,
  type NodeId,
} from '../../../foundation/base/index.js';
import { hasTag, isWriteOp } from '../../../shard/protocol/index.js';
import { NO_QUEUE, type CommandSink } from '../commands.js';

/**
 * The size limit for a batch. An entry is applied, and copied to the disk and to peers, without yielding. At this size,
 * that blocks the event loop for a few milliseconds.
 */
export const ENTRY_BYTES_MAX = 256 * 1024;
export const ENTRY_COMMANDS_MAX = 256;
/** The unused bytes before a large command's entry, for `evict`, `setCeiling` and `limitLeases`. */
const HEADROOM_BYTES = 16 * 1024;

/**
 * A closed batch: the entry's data, and a sink and a token for each command. The sink receives the command's result,
 * along with the token, which identifies the command.
 */
export interface WriteBatch {
  readonly data: Uint8Array;
  readonly count: number;
  readonly sinks: readonly CommandSink[];
  readonly tokens: readonly number[];
  /** Each command's queue ID (see `NO_QUEUE`). */
  readonly queueIds: readonly number[];
  /**
   * Reads are batched too, and each read batch has an id (`ReadQueue.barrier`). This write batch must not be applied
   * until the read batches up to this id are answered, because those reads were sent earlier on the same connections.
   */
  readonly readBarrier: number;
  /**
   * How many of the commands are reads. They go through the log because their connection has earlier writes pending.
   */
  readonly reads: number;
  /** What `Admission.admit` has reserved for the batch, if anything. Only admission looks inside. */
  readonly reservation: object | null;
}

export class WriteBatchBuilder {
  private readonly scratch = new ScratchWriter();
  private readonly writer = this.scratch.writer;
  private readonly slab = new Slab();
  private sinks: CommandSink[] = [];
  private tokens: number[] = [];
  private queueIds: number[] = [];
  private readBarrier = 0;
  private reads = 0;
  count = 0;

  constructor() {
    beginEntry(this.writer);
  }

  get bytes(): number {
    return this.writer.length;
  }

  fits(commandBytes: number): boolean {
    return (
      this.count === 0 ||
      (this.count < ENTRY_COMMANDS_MAX && this.writer.length + commandBytes + 4 <= ENTRY_BYTES_MAX)
    );
  }

  add(
    command: Uint8Array,
    start: number,
    end: number,
    readBarrier: number,
    sink: CommandSink,
    token: number,
    queueId = NO_QUEUE,
  ): void {
    if (!isWriteOp(command[start] as number)) this.reads++;
    appendCommand(this.writer, command, start, end);
    this.sinks.push(sink);
    this.tokens.push(token);
    this.queueIds.push(queueId);
    if (readBarrier > this.readBarrier) this.readBarrier = readBarrier;
    this.count++;
  }

  /** Timestamps the collected commands and returns them as a batch, leaving the builder empty. */
  close(timestampMs: number): WriteBatch {
    const { writer } = this;
    finishEntry(writer, timestampMs, this.count);
    const data = this.scratch.takeOver(writer.view(), this.slab);
    const batch: WriteBatch = {
      data,
      count: this.count,
      sinks: this.sinks,
      tokens: this.tokens,
      queueIds: this.queueIds,
      readBarrier: this.readBarrier,
      reads: this.reads,
      reservation: null,
    };
    beginEntry(writer);
    this.sinks = [];
    this.tokens = [];
    this.queueIds = [];
    this.readBarrier = 0;
    this.reads = 0;
    this.count = 0;
    return batch;
  }
}

/**
 * Returns a batch for one large command. The command is copied over several turns, and the batch's data must not be
 * used until `user.onReady` is called.
 */
export function largeBatchOf(
  command: Uint8Array,
  fields: Pick<WriteBatch, 'sinks' | 'tokens' | 'queueIds' | 'readBarrier'>,
  timestampMs: number,
  buffers: LargeBuffers,
  user: BufferUser,
): WriteBatch {
  const head = new ByteWriter(ENTRY_HEADER_BYTES + 4);
  beginEntry(head);
  head.u32(command.length);
  finishEntry(head, timestampMs, 1);
  const commandAt = HEADROOM_BYTES + head.length;
  const end = commandAt + command.length;
  const onReady = (): void => {
    data.set(head.view());
    user.onReady();
  };
  const data = buffers
    .prepare(end + WALL_OFFSET_BYTES_MAX, { isWanted: () => user.isWanted(), onReady }, command, commandAt)
    .bytes.subarray(HEADROOM_BYTES, end);
  const { sinks, tokens, queueIds, readBarrier } = fields;
  const reads = isWriteOp(command[0] as number) ? 0 : 1;
  return { data, count: 1, sinks, tokens, queueIds, readBarrier, reads, reservation: null };
}

/** Returns the data of `largeBatchOf` with more bytes before and after it. Returns null for any other batch. */
function widened({ data }: WriteBatch, bytesBefore: number, bytesAfter: number): Uint8Array | null {
  if (!isLarge(data.length) || data.byteOffset < Math.max(1, bytesBefore)) return null;
  return new Uint8Array(data.buffer, data.byteOffset - bytesBefore, bytesBefore + data.length + bytesAfter);
}

/** Like `withWallOffset`, but doesn't copy a large command. */
export function dataWithWallOffset(batch: WriteBatch, offset: WallOffset): Uint8Array {
  const tail = withWallOffset(batch.data.subarray(0, ENTRY_HEADER_BYTES), offset).subarray(
    ENTRY_HEADER_BYTES,
  );
  const data = widened(batch, 0, tail.length);
  if (data === null) return withWallOffset(batch.data, offset);
  data.set(tail, batch.data.length);
  return data;
}

/**
 * Returns a new batch with the commands at positions [first, last), except those in `skipped` (in ascending order).
 * Command `first` starts at offset `at` in `batch.data`. The new batch keeps the timestamp. The old one stays valid.
 */
export function pickBatch(
  batch: WriteBatch,
  first: number,
  at: number,
  last = batch.count,
  skipped: readonly number[] | null = null,
): WriteBatch {
  const isAll = first === 0 && last === batch.count && (skipped?.length ?? 0) === 0;
  if (isAll && isLarge(batch.data.length)) return { ...batch, reservation: null };
  const w = new ByteWriter(ENTRY_HEADER_BYTES, BUFFERS);
  beginEntry(w);
  const sinks: CommandSink[] = [];
  const tokens: number[] = [];
  const queueIds: number[] = [];
  let reads = 0;
  let nextSkipped = 0;
  for (let i = first; i < last; i++) {
    const start = at + 4;
    const end = start + readU32(batch.data, at);
    at = end;
    if (skipped !== null && skipped[nextSkipped] === i) {
      nextSkipped++;
      continue;
    }
    appendCommand(w, batch.data, start, end);
    sinks.push(batch.sinks[i] as CommandSink);
    tokens.push(batch.tokens[i] as number);
    queueIds.push(batch.queueIds[i] as number);
    if (!isWriteOp(batch.data[start] as number)) reads++;
  }
  finishEntry(w, entryStampMs(batch.data), sinks.length);
  const { readBarrier } = batch;
  return {
    data: w.view(),
    count: sinks.length,
    sinks,
    tokens,
    queueIds,
    readBarrier,
    reads,
    reservation: null,
  };
}

/**
 * Returns the batch with a reservation and a new timestamp. The timestamp is written in place, so the original batch
 * must not be used again.
 */
export function withReservation(batch: WriteBatch, stampMs: number, reservation: object): WriteBatch {
  stampEntry(batch.data, stampMs);
  // A spread's shape wouldn't survive an idle period (see `keepShape`).
  const { data, count, sinks, tokens, queueIds, readBarrier, reads } = batch;
  return { data, count, sinks, tokens, queueIds, readBarrier, reads, reservation };
}

/** Like `withReservation`, but also prepends a command. */
export function withLeadingCommand(
  batch: WriteBatch,
  command: ByteWriter,
  sink: CommandSink,
  stampMs: number,
  reservation: object,
): WriteBatch {
  const inPlace = widened(batch, 4 + command.length, 0);
  const length = batch.data.length + 4 + command.length;
  const w = new ByteWriter(0);
  w.buffer = inPlace ?? BUFFERS.take(length).subarray(0, length);
  beginEntry(w);
  appendCommand(w, command.buffer, 0, command.length);
  if (inPlace === null) w.bytes(batch.data, ENTRY_HEADER_BYTES, batch.data.length);
  finishEntry(w, stampMs, batch.count + 1);
  endBatch(batch);
  return {
    data: w.buffer,
    count: batch.count + 1,
    sinks: [sink, ...batch.sinks],
    tokens: [0, ...batch.tokens],
    queueIds: [NO_QUEUE, ...batch.queueIds],
    readBarrier: batch.readBarrier,
    reads: batch.reads,
    reservation,
  };
}

function startOf({ data }: WriteBatch, position: number): number {
  let at = ENTRY_HEADER_BYTES;
  for (let i = 0; i < position; i++) at += 4 + readU32(data, at);
  return at + 4;
}

/** A read whose reply is stored doesn't count, because every replica runs it. */
export function isReadAt(batch: WriteBatch, position: number): boolean {
  const start = startOf(batch, position);
  return !isWriteOp(batch.data[start] as number) && !hasTag(batch.data, start);
}

/** See `CommandSink.keep`. */
export function keepAt(batch: WriteBatch, position: number): void {
  const { data, sinks, tokens } = batch;
  const start = startOf(batch, position);
  sinks[position]?.keep?.(tokens[position] as number, data, start, start + readU32(data, start - 4));
}

/** Rejects one command that has had no effect. */
export function rejectAt(batch: WriteBatch, position: number, reason: ErrorReason): void {
  const { data, sinks, tokens } = batch;
  const start = startOf(batch, position);
  const end = start + readU32(data, start - 4);
  (sinks[position] as CommandSink).onRejected(tokens[position] as number, reason, 0, data, start, end);
}

export function endBatch({ data }: WriteBatch): void {
  BUFFERS.give(data);
}

/** Rejects all commands in a batch that wasn't appended, and ends it. */
export function rejectBatch(batch: WriteBatch, reason: ErrorReason, leaderNode: NodeId): void {
  let at = ENTRY_HEADER_BYTES;
  for (let i = 0; i < batch.count; i++) {
    const length = readU32(batch.data, at);
    at += 4;
    (batch.sinks[i] as CommandSink).onRejected(
      batch.tokens[i] as number,
      reason,
      leaderNode,
      batch.data,
      at,
      at + length,
    );
    at += length;
  }
  endBatch(batch);
}
