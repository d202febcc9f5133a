/**
 * Collects commands of all connections into one log entry. Their bytes are appended to one writer, which is
 * the only copy since the socket; parallel arrays say where the result of each command goes. A batch ends at
 * `ENTRY_BYTES_MAX` or `ENTRY_COMMANDS_MAX`, unless a single command is larger.
 */
import {
  appendCommand,
  beginEntry,
  ByteWriter,
  ENTRY_HEADER_BYTES,
  entryStampMs,
  finishEntry,
  readU32,
  Slab,
  stampEntry,
  type ErrorReason,
  type NodeId,
} from '../../base/index.js';
import { isWriteOp, putError, versionErrorOf } from '../../kv/index.js';
import type { CommandSink } from '../commands.js';

/** The memory that one batch in the log will need, and free. */
export interface MemoryReservation {
  /** The leadership that proposed the batch: reservations of earlier ones don't count any more. */
  readonly leadership: number;
  /** What the batch's writes add at most. */
  bytes: number;
  items: number;
  /** What its `evict` command frees. */
  freedBytes: number;
  freedItems: number;
  /** Its commands that may take a value from its key without freeing that memory. */
  moves: number;
}

/**
 * An entry is applied, and copied to disk and peers, in one go. With this size that blocks the event loop for
 * a few milliseconds.
 */
export const ENTRY_BYTES_MAX = 256 * 1024;
export const ENTRY_COMMANDS_MAX = 256;
/**
 * A batch of this size, which is one large command, is not copied out of its writer: that would block the
 * event loop too long.
 */
const NOT_COPIED_BYTES_MIN = 1024 * 1024;

/** A closed batch: the bytes of the entry, and the sink and token of each command. */
export interface WriteBatch {
  readonly data: Uint8Array;
  readonly count: number;
  readonly sinks: readonly CommandSink[];
  readonly tokens: readonly number[];
  /**
   * The batch may be applied only after the reads in batches up to this id (`ReadQueue.barrier`): they were
   * sent earlier on the same connections.
   */
  readonly readBarrier: number;
  /** How many of the commands are reads, which are in the log because their connection has writes before them. */
  readonly reads: number;
  /** Positions of the commands that may pass all waiting ones, ascending; null when there is none. */
  readonly urgent: readonly number[] | null;
  /** Null where the shard has no budget. */
  readonly reservation: MemoryReservation | null;
}

export class WriteBatchBuilder {
  private writer = new ByteWriter(4096);
  private readonly slab = new Slab();
  private sinks: CommandSink[] = [];
  private tokens: number[] = [];
  private readBarrier = 0;
  private reads = 0;
  private urgent: number[] | null = null;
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
    isUrgent = false,
  ): void {
    if (!isWriteOp(command[start] as number)) this.reads++;
    if (isUrgent) (this.urgent ??= []).push(this.count);
    appendCommand(this.writer, command, start, end);
    this.sinks.push(sink);
    this.tokens.push(token);
    if (readBarrier > this.readBarrier) this.readBarrier = readBarrier;
    this.count++;
  }

  /** Stamps the collected commands and moves them out; the builder is empty again. */
  close(timestampMs: number): WriteBatch {
    finishEntry(this.writer, timestampMs, this.count);
    const isLarge = this.writer.length >= NOT_COPIED_BYTES_MIN;
    const data = isLarge ? this.writer.view() : this.slab.copy(this.writer.buffer, 0, this.writer.length);
    if (isLarge) this.writer = new ByteWriter(4096);
    const batch: WriteBatch = {
      data,
      count: this.count,
      sinks: this.sinks,
      tokens: this.tokens,
      readBarrier: this.readBarrier,
      reads: this.reads,
      urgent: this.urgent,
      reservation: null,
    };
    this.writer.reset();
    beginEntry(this.writer);
    this.sinks = [];
    this.tokens = [];
    this.readBarrier = 0;
    this.reads = 0;
    this.urgent = null;
    this.count = 0;
    return batch;
  }
}

/**
 * A new batch with the commands at the positions from `first` (at the offset `at` in the data) up to but
 * without `last`, except those in `skipped` (ascending positions). It keeps the stamp; no command of it is
 * urgent.
 */
export function pickBatch(
  batch: WriteBatch,
  first: number,
  at: number,
  last = batch.count,
  skipped: readonly number[] | null = null,
): WriteBatch {
  const w = new ByteWriter(ENTRY_HEADER_BYTES + batch.data.length - at);
  beginEntry(w);
  const sinks: CommandSink[] = [];
  const tokens: number[] = [];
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
    if (!isWriteOp(batch.data[start] as number)) reads++;
  }
  finishEntry(w, entryStampMs(batch.data), sinks.length);
  const { readBarrier } = batch;
  return {
    data: w.take(),
    count: sinks.length,
    sinks,
    tokens,
    readBarrier,
    reads,
    urgent: null,
    reservation: null,
  };
}

/**
 * The batch with a reservation and another stamp. The stamp is written into the same bytes, so the old batch
 * must not be used again.
 */
export function withReservation(
  batch: WriteBatch,
  stampMs: number,
  reservation: MemoryReservation,
): WriteBatch {
  stampEntry(batch.data, stampMs);
  return { ...batch, reservation };
}

/** As `withReservation`, with one more command at the beginning. */
export function withLeadingCommand(
  batch: WriteBatch,
  command: ByteWriter,
  sink: CommandSink,
  stampMs: number,
  reservation: MemoryReservation,
): WriteBatch {
  const w = new ByteWriter(batch.data.length + 4 + command.length);
  beginEntry(w);
  appendCommand(w, command.buffer, 0, command.length);
  w.bytes(batch.data, ENTRY_HEADER_BYTES, batch.data.length);
  finishEntry(w, stampMs, batch.count + 1);
  return {
    data: w.take(),
    count: batch.count + 1,
    sinks: [sink, ...batch.sinks],
    tokens: [0, ...batch.tokens],
    readBarrier: batch.readBarrier,
    reads: batch.reads,
    urgent: batch.urgent,
    reservation,
  };
}

function startOf({ data }: WriteBatch, position: number): number {
  let at = ENTRY_HEADER_BYTES;
  for (let i = 0; i < position; i++) at += 4 + readU32(data, at);
  return at + 4;
}

export function isReadAt(batch: WriteBatch, position: number): boolean {
  return !isWriteOp(batch.data[startOf(batch, position)] as number);
}

/** Refuses one command, which has had no effect. */
export function refuseAt(batch: WriteBatch, position: number, reason: ErrorReason): void {
  const { data, sinks, tokens } = batch;
  const start = startOf(batch, position);
  const end = start + readU32(data, start - 4);
  (sinks[position] as CommandSink).onRefused(tokens[position] as number, reason, 0, data, start, end);
}

/** Answers the commands that are newer than the cluster version with an error, and returns the batch without them. */
export function withoutNewerCommands(batch: WriteBatch, clusterVersion: number): WriteBatch {
  let rejected: number[] | null = null;
  let end = ENTRY_HEADER_BYTES;
  for (let i = 0; i < batch.count; i++) {
    const start = end + 4;
    end = start + readU32(batch.data, end);
    const error = versionErrorOf(batch.data, start, end, clusterVersion);
    if (error === null) continue;
    (rejected ??= []).push(i);
    const result = new ByteWriter(8);
    putError(result, error);
    (batch.sinks[i] as CommandSink).onResult(batch.tokens[i] as number, result.buffer, 0, result.length);
  }
  if (rejected === null) return batch;
  return {
    ...pickBatch(batch, 0, ENTRY_HEADER_BYTES, batch.count, rejected),
    reservation: batch.reservation,
  };
}

/** Refuses all commands of a batch that was not appended. */
export function refuseBatch(batch: WriteBatch, reason: ErrorReason, leaderNode: NodeId): void {
  let at = ENTRY_HEADER_BYTES;
  for (let i = 0; i < batch.count; i++) {
    const length = readU32(batch.data, at);
    at += 4;
    (batch.sinks[i] as CommandSink).onRefused(
      batch.tokens[i] as number,
      reason,
      leaderNode,
      batch.data,
      at,
      at + length,
    );
    at += length;
  }
}
