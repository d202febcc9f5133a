/**
 * Reads and writes keys of all databases in large batches, for the commands that copy data. It is no part of the SDK's public API.
 * A batch is a transaction of one shard, so it finds its leader and is applied once, as any call of the SDK.
 * It names the cluster, so a new cluster at the same addresses is never taken for the old one.
 */
import {
  concatBytes,
  copyBytes,
  EMPTY_BYTES,
  encodeUtf8,
  QuorateError,
  reasonFromNumber,
  UNPLACED,
  type GroupId,
  type KeyPlacements,
  type Slot,
} from '../base/index.js';
import {
  CacheExpiryKind,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
  TRANSACTION_COMPARISONS,
  type PositionMessage,
} from '../codec/cache/index.js';
import { ConnectedClient, type CacheClient } from './cache-client.js';
import { Call, type AnswerReader } from './calls/call.js';
import type { ClientDeps } from './client-deps.js';
import { hashTagOf } from './keys-and-values.js';
import { scanCall } from './keys/operations.js';
import { WatchStream, type WatchStreamOwner } from './watch/watch-stream.js';

/** The largest value that a cluster can hold: APPEND grows a value up to this size. */
export const COPIED_VALUE_BYTES_MAX = 64 * 1024 * 1024;
const BATCH_KEYS_MAX = 1000;
/** A batch ends with the key that takes it past this size. A larger value is sent alone. */
const BATCH_BYTES_MAX = 512 * 1024;
const PAGE_KEYS = 2000;
/** The first read is small, because nothing is known about the size of values. */
const FIRST_READ_KEYS = 16;
/** Larger values are always written in pieces (docs/decisions/0075-large-values-in-copies.md). */
const WHOLE_VALUE_BYTES_MAX = 8 * 1024 * 1024;
const WRITE_PIECE_BYTES_MAX = 4 * 1024 * 1024;
const WRITE_PIECE_BYTES_MIN = 1024;
/** Fits into the smallest allowed `limits.grpcMessageBytesMax`. */
const READ_PIECE_BYTES = 512 * 1024;
const PIECEWISE_READS_MAX = 8;
/** A staging key that a killed writer leaves behind expires after this time. */
const STAGING_TTL_MS = 600_000;

type TransactionFields = Parameters<typeof TRANSACTION_COMPARISONS.encode>[0];

/** A range of a value, and what its key held at that moment. */
interface Piece {
  readonly bytes: Uint8Array;
  /** Of the whole value. */
  readonly length: number;
  /** 0: the key is absent. */
  readonly version: number;
  readonly expiresAtMs: number;
}

/** What a key holds. */
export interface KeyState {
  readonly database: number;
  readonly key: Uint8Array;
  /** Null: the key is absent. */
  readonly value: Uint8Array | null;
  /** In milliseconds since the epoch; 0: never. */
  readonly expiresAtMs: number;
}

/** A key that the cluster will never take as it is, for example because its value is too large. */
export interface RejectedKey {
  readonly state: KeyState;
  readonly error: QuorateError;
}

export interface ShardSlots {
  readonly id: GroupId;
  readonly firstSlot: Slot;
  /** Inclusive. */
  readonly lastSlot: Slot;
}

/** Each call has the deadline that `connect` was given, and rejects as the calls of the SDK do. */
export class BulkClient {
  private readonly deps: ClientDeps;
  /** Follows the size of the values that were read last. */
  private readKeysMax = FIRST_READ_KEYS;
  private clockOffsetMs = 0;
  private stagedCount = 0;

  /** The client must be connected, and not `lazy`. It stays with its cluster from now on: a copy must not mix two. */
  constructor(client: CacheClient) {
    this.deps = ConnectedClient.depsOf(client);
    this.deps.dispatcher.followsReplacement = false;
  }

  get clusterId(): string {
    return this.deps.dispatcher.routes.clusterId;
  }

  get shards(): readonly ShardSlots[] {
    return this.deps.dispatcher.routes.shards;
  }

  get placements(): KeyPlacements {
    return this.deps.dispatcher.routes.placements;
  }

  /** Converts a time of the client's monotonic clock, such as `completeAt` of a watch, to milliseconds since the epoch. */
  wallMsOf(monoMs: number): number {
    const { clock } = this.deps;
    return Math.floor(clock.wallMs() - (clock.monoMs() - monoMs));
  }

  get wallMs(): number {
    return this.deps.clock.wallMs();
  }

  /** The time by the cluster's clock, as of the last `syncClock`. */
  get clusterMs(): number {
    return this.wallMs + this.clockOffsetMs;
  }

  async syncClock(): Promise<void> {
    const beforeMs = this.wallMs;
    const { nowMs } = await this.run(scanCall(0, EMPTY_BYTES, 0, 1));
    if (nowMs !== 0) this.clockOffsetMs = clockOffsetOf(nowMs, beforeMs, this.wallMs, this.clockOffsetMs);
  }

  /** The keys of one database in a shard, page by page. Each key that exists during the whole scan comes once. */
  async *keysOf(
    { firstSlot }: ShardSlots,
    database: number,
    prefix: Uint8Array = EMPTY_BYTES,
  ): AsyncGenerator<readonly Uint8Array[]> {
    for (let cursor = 0; ;) {
      const page = await this.run(scanCall(firstSlot, prefix, cursor, PAGE_KEYS, database));
      if (page.keys.length > 0) yield page.keys;
      if (page.isLast) return;
      cursor = page.cursor;
    }
  }

  /** What the keys hold now, in no particular order. `onChanging` is as for `readInShard`. */
  async read(
    database: number,
    keys: readonly Uint8Array[],
    onChanging?: (key: Uint8Array) => void,
  ): Promise<KeyState[]> {
    const groups = groupBy(keys, (key) => this.shardOf(key, database));
    const states: KeyState[] = [];
    const readGroup = async (group: readonly Uint8Array[]): Promise<void> => {
      for await (const some of this.readInShard(database, group, onChanging)) states.push(...some);
    };
    await Promise.all(groups.map(readGroup));
    return states;
  }

  /** Those of the keys that don't exist. Their values are not transferred. */
  async absentOf(database: number, keys: readonly Uint8Array[]): Promise<Uint8Array[]> {
    const absent: Uint8Array[] = [];
    for (const group of groupBy(keys, (key) => this.shardOf(key, database))) {
      for (let at = 0; at < group.length; at += BATCH_KEYS_MAX) {
        const batch = group.slice(at, at + BATCH_KEYS_MAX);
        const pieces = await this.readPieces(database, batch, 0, 1);
        if (pieces === null) throw new QuorateError('UNAVAILABLE', 'the keys could not be read back');
        absent.push(...batch.filter((_, i) => pieces[i]?.version === 0));
      }
    }
    return absent;
  }

  /**
   * Makes the keys hold this; of two states of one key the later counts. Returns the keys that the cluster has rejected. `writer` is
   * the token in the cluster's setting `readOnly`, or 0 to write as any client. Rejects with READ_ONLY if a shard has another writer.
   */
  async write(states: readonly KeyState[], writer = 0): Promise<RejectedKey[]> {
    const groups = groupBy(states, ({ key, database }) => this.shardOf(key, database) * 256 + database);
    const writeGroup = async (group: readonly KeyState[]): Promise<RejectedKey[]> => {
      const rejected: RejectedKey[] = [];
      for (const batch of batchesOf(group)) rejected.push(...(await this.writeBatch(batch, writer)));
      return rejected;
    };
    // No batch is left under way when this rejects: it could overtake what the caller writes next.
    const outcomes = await Promise.allSettled(groups.map(writeGroup));
    return outcomes.flatMap((outcome) => {
      if (outcome.status === 'rejected') throw outcome.reason;
      return outcome.value;
    });
  }

  /** The shards that are read-only with this writer. A shard follows a change of the setting within a second. */
  async shardsOfWriter(writer: number): Promise<ShardSlots[]> {
    const { shards } = this;
    const ask = ({ firstSlot }: ShardSlots): Promise<boolean> =>
      this.transact(encodeUtf8(hashTagOf(firstSlot)), { writer }, EMPTY_BYTES, ({ applied }) => applied);
    const answers = await Promise.all(shards.map(ask));
    return shards.filter((_, i) => answers[i]);
  }

  /** A stream of the changed keys of all databases, still to be opened. Shards without a position begin now. */
  changes(positions: Map<GroupId, PositionMessage>, owner: WatchStreamOwner): WatchStream {
    const all = {
      prefixes: [EMPTY_BYTES],
      keys: [],
      withValues: false,
      fromOldest: false,
      allDatabases: true,
    };
    return new WatchStream(this.deps, all, positions, owner);
  }

  /**
   * What keys of one shard hold now, one answer after the other: so their values need not fit into memory together. A value that is
   * too large for one answer and changes during every attempt to read it is left out and passed to `onChanging`.
   */
  async *readInShard(
    database: number,
    keys: readonly Uint8Array[],
    onChanging: (key: Uint8Array) => void = rejectChanging,
  ): AsyncGenerator<KeyState[]> {
    for (let done = 0; done < keys.length;) {
      const batch = keys.slice(done, done + this.readKeysMax);
      const read = await this.readBatch(database, batch);
      if (read === null && batch.length === 1) {
        const key = keys[done++] as Uint8Array;
        const state = await this.readInPieces(database, key);
        if (state === null) onChanging(key);
        else yield [state];
        continue;
      }
      const bytes = read?.reduce((sum, { value }) => sum + (value?.length ?? 0), 1) ?? Infinity;
      const fitting = Math.floor((batch.length * BATCH_BYTES_MAX) / bytes);
      this.readKeysMax = Math.max(1, Math.min(fitting, 4 * this.readKeysMax, BATCH_KEYS_MAX));
      if (read === null) continue;
      done += read.length;
      yield read;
    }
  }

  /** Null if the values are too large for one answer. */
  private readBatch(database: number, keys: readonly Uint8Array[]): Promise<KeyState[] | null> {
    return this.readKeys(keys, { database }, ({ found, bytes, valueStart, valueEnd, ttlMs }, key) => ({
      database,
      key,
      value: found ? bytes.subarray(valueStart, valueEnd) : null,
      expiresAtMs: ttlMs,
    }));
  }

  /** Null if the value changed during every attempt. The pieces are requested together, so they usually show the same moment. */
  private async readInPieces(database: number, key: Uint8Array): Promise<KeyState | null> {
    const readAt = async (index: number): Promise<Piece | undefined> =>
      (await this.readPieces(database, [key], index * READ_PIECE_BYTES, READ_PIECE_BYTES))?.[0];
    for (let [attempt, count] = [0, 1]; attempt < PIECEWISE_READS_MAX; attempt++) {
      const pieces: Piece[] = [];
      const answers = await Promise.all(Array.from({ length: count }, (_, index) => readAt(index)));
      for (const [index, answer] of answers.entries()) {
        // A node drops answers while too many are unsent.
        const piece = answer ?? (await readAt(index));
        if (piece === undefined) throw new QuorateError('UNAVAILABLE', 'a large value could not be read');
        pieces.push(piece);
      }
      const [{ length, version, expiresAtMs }] = pieces as [Piece];
      if (version === 0) return { database, key, value: null, expiresAtMs: 0 };
      if (length <= count * READ_PIECE_BYTES && pieces.every((piece) => piece.version === version))
        return { database, key, value: concatBytes(pieces.map(({ bytes }) => bytes)), expiresAtMs };
      count = Math.ceil(length / READ_PIECE_BYTES) + 1;
    }
    return null;
  }

  private readPieces(
    database: number,
    keys: readonly Uint8Array[],
    rangeOffset: number,
    rangeLength: number,
  ): Promise<Piece[] | null> {
    return this.readKeys(keys, { database, rangeOffset, rangeLength }, (result) => ({
      bytes: result.bytes.subarray(result.valueStart, result.valueEnd),
      length: Number(result.number),
      version: result.version,
      expiresAtMs: result.ttlMs,
    }));
  }

  /** Null if the results are too large for one answer. */
  private readKeys<T>(
    keys: readonly Uint8Array[],
    fields: TransactionFields,
    convert: (result: PipelineResponseReader, key: Uint8Array) => T,
  ): Promise<T[] | null> {
    const steps = beginSteps();
    for (const key of keys) steps.get(0, key, false);
    const readFields = { ...fields, isRead: true, withExpiryTimes: true };
    return this.transact(keys[0] as Uint8Array, readFields, steps.finish(), (answer) => {
      if (answer.valueStart === answer.valueEnd) return null;
      const results = new PipelineResponseReader().reset(
        copyBytes(answer.bytes, answer.valueStart, answer.valueEnd),
      );
      const converted: T[] = [];
      for (const key of keys) {
        results.nextResult();
        if (results.errorReason !== 0) return null;
        converted.push(convert(results, key));
      }
      return converted;
    }).catch((error: unknown) => {
      // Large values can exceed the request's work budget.
      if (isTooLarge(error)) return null;
      throw error;
    });
  }

  /** A batch that is rejected as a whole is halved, until the keys that cause it are alone. */
  private async writeBatch(batch: readonly KeyState[], writer: number): Promise<RejectedKey[]> {
    const [first] = batch as [KeyState];
    try {
      if (batch.length === 1) await this.writeOne(first, writer);
      else await this.writeWhole(batch, writer);
      return [];
    } catch (error) {
      if (!isTooLarge(error) && !(QuorateError.is(error) && error.code === 'INVALID_ARGUMENT')) throw error;
      if (batch.length === 1) return [{ state: first, error: error as QuorateError }];
      const half = batch.length >> 1;
      const rejected = await this.writeBatch(batch.slice(0, half), writer);
      return [...rejected, ...(await this.writeBatch(batch.slice(half), writer))];
    }
  }

  /** Tries smaller and smaller pieces, because the nodes' `limits.valueBytesMax` isn't known here. */
  private async writeOne(state: KeyState, writer: number): Promise<void> {
    const value = state.value ?? EMPTY_BYTES;
    if (value.length > COPIED_VALUE_BYTES_MAX) throw new QuorateError('TOO_LARGE', 'the value is too large');
    let pieceBytes = value.length > WHOLE_VALUE_BYTES_MAX ? WRITE_PIECE_BYTES_MAX : value.length;
    for (; ; pieceBytes = Math.ceil(pieceBytes / 2)) {
      try {
        if (pieceBytes === value.length) return await this.writeWhole([state], writer);
        return await this.writeInPieces(state, value, pieceBytes, writer);
      } catch (error) {
        if (!isTooLarge(error) || pieceBytes <= WRITE_PIECE_BYTES_MIN) throw error;
      }
    }
  }

  private async writeWhole(batch: readonly KeyState[], writer: number): Promise<void> {
    const [{ key: firstKey, database }] = batch as [KeyState];
    const steps = beginSteps();
    for (const { key, value, expiresAtMs } of batch) {
      const expiryKind = expiresAtMs === 0 ? CacheExpiryKind.none : CacheExpiryKind.at;
      if (value === null) steps.delete(0, key);
      else steps.set(0, key, value, expiryKind, expiresAtMs, 0, false);
    }
    await this.apply(firstKey, { database, writer }, steps);
  }

  /** Builds the value under a staging key in the same slot and then renames it, so the key never holds a partial value. */
  private async writeInPieces(
    { database, key, expiresAtMs }: KeyState,
    value: Uint8Array,
    pieceBytes: number,
    writer: number,
  ): Promise<void> {
    const unique = `${writer}-${this.wallMs}-${this.deps.clock.monoMs()}-${++this.stagedCount}`;
    const staging = encodeUtf8(`${hashTagOf(this.placements.slotOf(database, key))}quorate-import:${unique}`);
    for (let at = 0; at < value.length; at += pieceBytes) {
      const piece = value.subarray(at, at + pieceBytes);
      const steps = beginSteps();
      steps.set(0, staging, piece, CacheExpiryKind.none, 0, 0, false);
      steps.touch(0, staging, CacheExpiryKind.ttl, STAGING_TTL_MS);
      const length = await this.apply(key, { database, writer, isAppend: true }, steps);
      if (length !== at + piece.length)
        throw new QuorateError(
          'UNAVAILABLE',
          'a large value was evicted or deleted while it was being written',
        );
    }
    const steps = beginSteps();
    steps.set(0, key, EMPTY_BYTES, CacheExpiryKind.none, 0, 0, false);
    if (expiresAtMs === 0) steps.persist(0, key);
    else steps.touch(0, key, CacheExpiryKind.at, expiresAtMs);
    await this.apply(key, { database, writer, renameFrom: staging }, steps);
  }

  /** Rejects unless every step succeeded. Returns the first step's number, or null if the answer has no results. */
  private apply(
    key: Uint8Array,
    fields: TransactionFields,
    steps: PipelineRequestWriter,
  ): Promise<number | null> {
    return this.transact(key, fields, steps.finish(), ({ applied, bytes, valueStart, valueEnd }) => {
      if (!applied)
        throw new QuorateError('READ_ONLY', 'the cluster has become writable, or has another writer');
      const results = new PipelineResponseReader().reset(copyBytes(bytes, valueStart, valueEnd));
      let number: number | null = null;
      while (results.nextResult()) {
        if (results.errorReason !== 0)
          throw new QuorateError(reasonFromNumber(results.errorReason), 'the cluster did not store a key');
        number ??= Number(results.number);
      }
      return number;
    });
  }

  private transact<T>(
    key: Uint8Array,
    fields: TransactionFields,
    steps: Uint8Array,
    read: AnswerReader<T>,
  ): Promise<T> {
    const call = new Call(OperationKind.transaction, key, read);
    call.database = steps.length === 0 ? UNPLACED : (fields.database ?? 0);
    call.value = concatBytes([
      steps,
      TRANSACTION_COMPARISONS.encode({ ...fields, clusterId: this.clusterId }),
    ]);
    return this.run(call);
  }

  private run<T>(call: Call<T>): Promise<T> {
    return this.deps.runner.run('bulk', undefined, () => call);
  }

  private shardOf(key: Uint8Array, database: number): GroupId {
    return this.deps.dispatcher.routes.shardOfKey(key, database);
  }
}

function isTooLarge(error: unknown): boolean {
  return QuorateError.is(error) && error.code === 'TOO_LARGE';
}

function rejectChanging(): never {
  throw new QuorateError('UNAVAILABLE', 'a large value changes faster than it can be read', {
    next: 'pause the writes to large keys, or raise limits.grpcMessageBytesMax',
  });
}

function beginSteps(): PipelineRequestWriter {
  const steps = new PipelineRequestWriter();
  steps.begin({});
  return steps;
}

function groupBy<T>(items: readonly T[], groupOf: (item: T) => number): T[][] {
  const groups = new Map<number, T[]>();
  for (const item of items) {
    const id = groupOf(item);
    const group = groups.get(id);
    if (group === undefined) groups.set(id, [item]);
    else group.push(item);
  }
  return [...groups.values()];
}

function* batchesOf(states: readonly KeyState[]): Generator<readonly KeyState[]> {
  let [start, bytes] = [0, 0];
  for (const [i, { key, value }] of states.entries()) {
    if ((value?.length ?? 0) > BATCH_BYTES_MAX && start < i) {
      yield states.slice(start, i);
      [start, bytes] = [i, 0];
    }
    bytes += key.length + (value?.length ?? 0);
    if (bytes <= BATCH_BYTES_MAX && i + 1 - start < BATCH_KEYS_MAX && i + 1 < states.length) continue;
    yield states.slice(start, i + 1);
    [start, bytes] = [i + 1, 0];
  }
}

/** Clocks this close count as equal, so expiry times are normally copied exactly. */
const CLOCK_TOLERANCE_MS = 1000;

/**
 * How far a remote clock is ahead, for converting expiry times. It showed `remoteMs` at some moment between the local times
 * `beforeMs` and `afterMs`. Returns `assumedMs` unless the measurement contradicts it.
 */
export function clockOffsetOf(remoteMs: number, beforeMs: number, afterMs: number, assumedMs = 0): number {
  const localMs = remoteMs - assumedMs;
  if (beforeMs - CLOCK_TOLERANCE_MS <= localMs && localMs <= afterMs + CLOCK_TOLERANCE_MS) return assumedMs;
  return Math.round(remoteMs - (beforeMs + afterMs) / 2);
}
