/**
 * Reads and writes keys in all databases in large batches, for the CLI commands that copy data. It isn't part of the
 * SDK's public API.
 *
 * A batch is a single-shard transaction, so it is routed to the leader and applied at most once, like any SDK call.
 * Each batch includes the cluster ID, so a new cluster at the same addresses is never mistaken for the old one.
 */
import {
  ALL_SLOTS,
  concatBytes,
  copyBytes,
  EMPTY_BYTES,
  encodeUtf8,
  equalBytes,
  hasSlot,
  PieceKind,
  QuorateError,
  reasonFromNumber,
  STAGING_LOST,
  STAGING_TTL_MS,
  UNPLACED,
  type GroupId,
  type KeyPlacements,
  type PiecePosition,
  type Slot,
  type SlotRange,
} from '../foundation/base/index.js';
import {
  CacheExpiryKind,
  CALL_OPERATION,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
  TRANSACTION_COMPARISONS,
  VALUE_RANGE,
  type PopRange,
  type PositionMessage,
  type ValueRange,
} from '../foundation/cache-codec/index.js';
import { ConnectedClient, type CacheClient } from './cache-client.js';
import { Call, type ReplyReader } from './calls/call.js';
import type { ClientDeps } from './client-deps.js';
import { inAllShards } from './keys/all-shards.js';
import { commandCall, knownCall } from './keys/command-calls.js';
import { scanPages } from './keys/scan-pages.js';
import { hashTagOf } from './keys-and-values.js';
import { scanCall } from './keys/operations.js';
import { WatchStream, type WatchStreamOwner } from './watch/watch-stream.js';

/** The largest value that a cluster can hold. APPEND can grow a value to this size. */
export const COPIED_VALUE_BYTES_MAX = 64 * 1024 * 1024;
const BATCH_KEYS_MAX = 1000;
/** A batch ends with the key that takes it past this size. A value larger than this is sent in a batch of its own. */
const BATCH_BYTES_MAX = 512 * 1024;
const PAGE_KEYS = 2000;
/** The first read is small, because the size of the values is still unknown. */
const FIRST_READ_KEYS = 16;
/** Values above this size are always written in pieces (docs/design/copies.md#large-values). */
export const WHOLE_VALUE_BYTES_MAX = 8 * 1024 * 1024;
const WRITE_PIECE_BYTES_MAX = 4 * 1024 * 1024;
const WRITE_PIECE_BYTES_MIN = 1024;
/**
 * The bytes to read per request. A response of this size fits into the smallest allowed `limits.grpcMessageBytesMax`.
 * Bulk reads don't set `acceptsParts`, so the limit on a message keeps their batches small.
 */
const READ_PIECE_BYTES = 512 * 1024;
const PIECEWISE_READS_MAX = 8;
/** A scan's cursor is a hash below this. */
const END_OF_HASHES = 2 ** 32;
const USAGE = encodeUtf8('usage');

/** An index that is past the end of every collection. */
const BEYOND_ELEMENTS = 2 ** 32 - 1;

type TransactionFields = Parameters<typeof TRANSACTION_COMPARISONS.encode>[0];

/** A byte range of a value, with the key's metadata at the time of the read. */
interface Range extends ValueRange {
  /** The length of the whole string, or of the collection's piece. */
  readonly length: number;
  /** The key's version, or 0 if the key doesn't exist. */
  readonly version: number;
  readonly expiresAtMs: number;
}

/** A partly written collection. Its first pieces are stored under this staging key. */
interface Staged {
  readonly key: Uint8Array;
  readonly writer: number;
  version: number;
  /** Why a piece was rejected. The error is reported when the last piece arrives. */
  error: QuorateError | null;
}

/**
 * The contents of a key. A collection is read in pieces (foundation/base/elements.ts), and has one `KeyState` per
 * piece. The pieces arrive in order. All pieces from one read share the same `key` object. If a key is read twice,
 * comparing these objects with `===` shows which read a piece belongs to.
 */
export interface KeyState {
  readonly database: number;
  readonly key: Uint8Array;
  /** A string value, or one piece of a collection. Null if the key doesn't exist. */
  readonly value: Uint8Array | null;
  /** Set only for a collection. */
  readonly piece?: PiecePosition;
  /** Milliseconds since the Unix epoch, or 0 if the key doesn't expire. */
  readonly expiresAtMs: number;
}

/** A key that the cluster rejects permanently, for example because its value is too large. */
export interface RejectedKey {
  readonly state: KeyState;
  readonly error: QuorateError;
}

export interface SampledKey {
  readonly key: Uint8Array;
  /** The memory of all the keys that this one stands for. */
  readonly memoryBytes: number;
}

export interface ShardSlots {
  readonly id: GroupId;
  readonly firstSlot: Slot;
  /** Inclusive. */
  readonly lastSlot: Slot;
}

/** Each call uses the client's default deadline, and rejects with the same errors as other SDK calls. */
export class BulkClient {
  private readonly deps: ClientDeps;
  /** How many keys to read per request. It adapts to the size of the most recently read values. */
  private readKeysMax = FIRST_READ_KEYS;
  private clockOffsetMs = 0;
  private stagedCount = 0;
  /** The partly written collections, indexed by the `key` object that a collection's states share. */
  private readonly staged = new Map<Uint8Array, Staged>();

  /**
   * The client must be connected, and not `lazy`. From now on it won't switch to a replacement cluster, because a copy
   * must not mix data from two clusters.
   */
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

  /** The number of a shard's history, which increases when it may have lost writes. Null until its leader is known. */
  historyOf(shard: GroupId): number | null {
    return this.deps.dispatcher.routes.historyOf(shard);
  }

  get mapVersion(): number {
    return this.deps.dispatcher.routes.version;
  }

  get placements(): KeyPlacements {
    return this.deps.dispatcher.routes.placements;
  }

  /**
   * Converts a time on the client's monotonic clock, such as a watch's `completeAt`, to milliseconds since the Unix
   * epoch.
   */
  wallMsOf(monoMs: number): number {
    const { clock } = this.deps;
    return Math.floor(clock.wallMs() - (clock.monoMs() - monoMs));
  }

  get wallMs(): number {
    return this.deps.clock.wallMs();
  }

  /** The current time on the cluster's clock, using the offset from the last `syncClock`. */
  get clusterMs(): number {
    return this.wallMs + this.clockOffsetMs;
  }

  /** Measures the offset of the cluster's clock, and returns by how much it has changed. */
  async syncClock(): Promise<number> {
    const [beforeMs, assumedMs] = [this.wallMs, this.clockOffsetMs];
    const { nowMs } = await this.run(scanCall({ ...ALL_SLOTS, hash: 0 }, { count: 1 }));
    if (nowMs !== 0) this.clockOffsetMs = clockOffsetOf(nowMs, beforeMs, this.wallMs, assumedMs);
    return this.clockOffsetMs - assumedMs;
  }

  /**
   * Yields one database's keys in these slots, page by page. A key that exists during the whole scan is returned
   * exactly once, even if it moves to another shard. To get all keys, use one scan of `ALL_SLOTS`. Several scans of
   * smaller ranges could miss keys, because a new placement may change a key's slot between the scans. A placement is a
   * rule that keeps all keys of a prefix or database in one shard.
   */
  keysOf(
    slots: SlotRange,
    database: number,
    prefix: Uint8Array = EMPTY_BYTES,
  ): AsyncGenerator<readonly Uint8Array[]> {
    const query = { name: 'bulk', slots, database, prefix, count: PAGE_KEYS, pagesAtOnce: 1 };
    return scanPages(this.deps, query, undefined);
  }

  /**
   * Samples about `count` keys of one shard's database. A shard orders its keys by hash, so the first page of a scan is a
   * random sample, and its cursor tells which fraction of the keys it has.
   */
  async sampleSizes(shard: SlotRange, database: number, count: number): Promise<SampledKey[]> {
    const { keys, cursor, isLast } = await this.run(scanCall({ ...shard, hash: 0 }, { count, database }));
    const weight = isLast ? 1 : END_OF_HASHES / cursor;
    const sample = async (key: Uint8Array): Promise<SampledKey> => {
      const call = commandCall(
        key,
        CALL_OPERATION.encode({ command: 'memory', args: [USAGE, key], database }),
      );
      call.database = database;
      call.isReadCommand = true;
      const reply = await this.run(call);
      const bytes = typeof reply !== 'number' && reply.type === 'integer' ? Number(reply.number) : 0;
      return { key, memoryBytes: weight * bytes };
    };
    return Promise.all(keys.map(sample));
  }

  /** Returns the payload of FUNCTION DUMP. */
  async dumpFunctions(): Promise<Uint8Array> {
    const call = knownCall(EMPTY_BYTES, 'function', [encodeUtf8('dump')]);
    call.isReadCommand = true;
    return this.run(call.map((reply) => (reply.type === 'string' ? copyBytes(reply.bytes) : EMPTY_BYTES)));
  }

  /**
   * Lists the pops whose elements may still be requeued, for the keys with this prefix. If `keys` is given, only their
   * shards are queried.
   */
  async unacknowledgedPops(
    database: number,
    prefix: Uint8Array,
    keys?: readonly Uint8Array[],
  ): Promise<PopRange[]> {
    const query = { database, prefix, count: 0, listsPops: true };
    const wanted = keys && new Set(keys.map((key) => this.placements.slotOf(database, key)));
    const lists = await inAllShards(this.deps, async (shard) => {
      if (wanted && ![...wanted].some((slot) => hasSlot(shard, slot))) return [];
      return (await this.run(scanCall({ ...shard, hash: 0 }, query))).pops;
    });
    return lists.flat();
  }

  /** Returns the keys' current contents, in no particular order. See `readInShard` for `onChanging`. */
  async read(
    database: number,
    keys: readonly Uint8Array[],
    onChanging?: (key: Uint8Array) => void,
  ): Promise<KeyState[]> {
    const groups = groupBy(keys, (key) => this.shardOf(key, database));
    const states: KeyState[] = [];
    const readGroup = async (group: readonly Uint8Array[]): Promise<void> => {
      for await (const some of this.readInShard(database, group, onChanging))
        for (const state of some) states.push(state);
    };
    await Promise.all(groups.map(readGroup));
    return states;
  }

  /** Returns each key's version. Missing keys are left out. No values are transferred. */
  versionsOf(database: number, keys: readonly Uint8Array[]): Promise<Map<Uint8Array, number>> {
    return this.readNumbers(database, keys, 'version');
  }

  /** The same for `KeyState.expiresAtMs`. */
  expiriesOf(database: number, keys: readonly Uint8Array[]): Promise<Map<Uint8Array, number>> {
    return this.readNumbers(database, keys, 'expiresAtMs');
  }

  private async readNumbers(
    database: number,
    keys: readonly Uint8Array[],
    field: 'version' | 'expiresAtMs',
  ): Promise<Map<Uint8Array, number>> {
    const numbers = new Map<Uint8Array, number>();
    for (const group of groupBy(keys, (key) => this.shardOf(key, database))) {
      for (let at = 0; at < group.length; at += BATCH_KEYS_MAX) {
        const batch = group.slice(at, at + BATCH_KEYS_MAX);
        const ranges = await this.readRanges(batch, {
          database,
          rangeLength: 1,
          elementIndex: BEYOND_ELEMENTS,
        });
        if (ranges === null) throw new QuorateError('UNAVAILABLE', 'the keys could not be read back');
        for (const [i, range] of ranges.entries())
          if (range.version !== 0) numbers.set(batch[i] as Uint8Array, range[field]);
      }
    }
    return numbers;
  }

  /** Whether `key` is a staging key in which a collection is being assembled with this `writer` token (see `write`). */
  isStaging(key: Uint8Array, writer: number): boolean {
    return [...this.staged.values()].some((each) => each.writer === writer && equalBytes(each.key, key));
  }

  /** Deletes the pieces already written for a collection that will never be completed. */
  async dropStaged({ database, key }: KeyState): Promise<void> {
    const staged = this.staged.get(key);
    if (staged === undefined) return;
    this.staged.delete(key);
    await this.writeWhole([{ database, key: staged.key, value: null, expiresAtMs: 0 }], staged.writer);
  }

  /**
   * Writes these states, and returns the keys that the cluster rejected. If a key appears twice, the later state wins.
   * A read-only cluster has a token in its `readOnly` setting, and still accepts writes that carry this token. `writer`
   * is that token, or 0 to write as an ordinary client. Rejects with READ_ONLY if a shard's setting has a different
   * token.
   */
  async write(states: readonly KeyState[], writer = 0): Promise<RejectedKey[]> {
    const groups = groupBy(states, ({ key, database }) => this.shardOf(key, database) * 256 + database);
    const writeGroup = async (group: readonly KeyState[]): Promise<RejectedKey[]> => {
      const rejected: RejectedKey[] = [];
      for (const batch of batchesOf(group)) rejected.push(...(await this.writeBatch(batch, writer)));
      return rejected;
    };
    // Wait for all batches before rejecting. A batch still in flight could overwrite what the caller writes next.
    const outcomes = await Promise.allSettled(groups.map(writeGroup));
    return outcomes.flatMap((outcome) => {
      if (outcome.status === 'rejected') throw outcome.reason;
      return outcome.value;
    });
  }

  /**
   * Returns, for each shard, whether it is read-only and accepts this `writer` token. A change to the `readOnly`
   * setting reaches a shard within a second.
   */
  hasWriter(writer: number): Promise<boolean[]> {
    return inAllShards(this.deps, ({ firstSlot }) =>
      this.transact(encodeUtf8(hashTagOf(firstSlot)), { writer }, EMPTY_BYTES, ({ applied }) => applied),
    );
  }

  /**
   * Returns an unopened stream of the changed keys in all databases. For a shard that isn't in `positions`, the stream
   * reports only new changes.
   */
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
   * Yields the keys' current contents one response at a time, so the values don't all have to fit in memory. It works
   * best if the keys are in one shard.
   *
   * A value that is too large for one response is read in several requests, which must all see the same version. If the
   * versions differ in every attempt, the key is skipped and passed to `onChanging`. A string is skipped if it keeps
   * changing. Changes to a collection do no harm, because the leader retains the version being read. An attempt to
   * read a collection fails only if the leader discards that version early.
   */
  async *readInShard(
    database: number,
    keys: readonly Uint8Array[],
    onChanging: (key: Uint8Array) => void = rejectChanging,
  ): AsyncGenerator<KeyState[]> {
    for (let done = 0; done < keys.length;) {
      const batch = keys.slice(done, done + this.readKeysMax);
      const read = await this.readBatch(database, batch);
      if (read !== null || batch.length > 1) {
        const fitting = Math.floor((batch.length * BATCH_BYTES_MAX) / (read?.bytes ?? Infinity));
        this.readKeysMax = Math.max(1, Math.min(fitting, 4 * this.readKeysMax, BATCH_KEYS_MAX));
        if (read === null) continue;
        yield read.states;
      }
      done += batch.length;
      for (const key of read?.largeKeys ?? batch) {
        const states = await this.readLarge(database, key);
        if (states === null) onChanging(key);
        else for (const state of states) yield [state];
      }
    }
  }

  /**
   * Reads the keys together. Returns null if their values are too large for one response. The keys in `largeKeys`
   * aren't in `states`, because each of them needs several responses.
   */
  private async readBatch(
    database: number,
    keys: readonly Uint8Array[],
  ): Promise<{ states: KeyState[]; largeKeys: Uint8Array[]; bytes: number } | null> {
    const strings = await this.readKeys(keys, { database }, (result, key): KeyState | null => {
      const { errorReason, found, bytes, valueStart, valueEnd, ttlMs } = result;
      if (errorReason !== 0) return null;
      return {
        database,
        key,
        value: found ? bytes.subarray(valueStart, valueEnd) : null,
        expiresAtMs: ttlMs,
      };
    });
    const others = keys.filter((_, i) => strings?.[i] === null);
    const ranges = others.length === 0 ? [] : await this.readRanges(others, { database });
    if (strings === null || ranges === null) return null;
    const states = strings.filter((state) => state !== null);
    const largeKeys: Uint8Array[] = [];
    let bytes = states.reduce((sum, { value }) => sum + (value?.length ?? 0), 1);
    for (const [i, range] of ranges.entries()) {
      const key = others[i] as Uint8Array;
      bytes += range.content.length;
      if (range.nextElementIndex !== 0 || range.content.length < range.length) largeKeys.push(key);
      else states.push(stateOf(database, key, range, range.content));
    }
    return { states, largeKeys, bytes };
  }

  /**
   * Reads a value that needs several responses. Returns null if the value changed during every attempt. All byte ranges
   * of a string are requested at once, so they usually come from the same version.
   */
  private async readLarge(database: number, key: Uint8Array): Promise<KeyState[] | null> {
    for (let [attempt, count] = [0, 1]; attempt < PIECEWISE_READS_MAX; attempt++) {
      const wanted = Array.from({ length: count }, (_, index) => ({
        database,
        rangeOffset: index * READ_PIECE_BYTES,
        keepsVersion: index === 0,
      }));
      const replies = await Promise.all(
        wanted.map((fields) => this.readRanges([key], fields).catch(nullIfOverloaded)),
      );
      const ranges: Range[] = [];
      // A node rejects reads while it has too many responses waiting to be sent, so read any missing range again.
      for (const [i, fields] of wanted.entries())
        ranges.push(replies[i]?.[0] ?? (await this.readRange(key, fields)));
      const [first] = ranges as [Range];
      if (first.isCollection) {
        const states = await this.readCollection(database, key, first);
        if (states !== null) return states;
      } else if (
        first.length <= count * READ_PIECE_BYTES &&
        ranges.every(({ version }) => version === first.version)
      )
        return [stateOf(database, key, first, concatBytes(ranges.map(({ content }) => content)))];
      else count = Math.ceil(first.length / READ_PIECE_BYTES) + 1;
    }
    return null;
  }

  /**
   * Reads all pieces of the version that `first` belongs to, so a follower or an export holds the whole collection in
   * memory. Returns null if the leader no longer has that version.
   */
  private async readCollection(database: number, key: Uint8Array, first: Range): Promise<KeyState[] | null> {
    const pieces: Uint8Array[] = [];
    let [range, elementIndex, parts] = [first, 0, [] as Uint8Array[]];
    while (range.version === first.version) {
      if (parts.push(range.content) * READ_PIECE_BYTES >= range.length) {
        pieces.push(concatBytes(parts));
        [elementIndex, parts] = [range.nextElementIndex, []];
        if (elementIndex === 0)
          return pieces.map((value, i) =>
            stateOf(database, key, first, value, i === 0, i === pieces.length - 1),
          );
      }
      const rangeOffset = parts.length * READ_PIECE_BYTES;
      range = await this.readRange(key, { database, elementIndex, rangeOffset, keptVersion: first.version });
    }
    return null;
  }

  private async readRange(key: Uint8Array, fields: TransactionFields): Promise<Range> {
    const [range] = (await this.readRanges([key], fields)) ?? [];
    if (range === undefined) throw new QuorateError('UNAVAILABLE', 'a large value could not be read');
    return range;
  }

  private readRanges(keys: readonly Uint8Array[], fields: TransactionFields): Promise<Range[] | null> {
    return this.readKeys(keys, { rangeLength: READ_PIECE_BYTES, ...fields }, (result) => ({
      ...VALUE_RANGE.decode(
        result.found ? result.bytes.subarray(result.valueStart, result.valueEnd) : EMPTY_BYTES,
      ),
      length: Number(result.number),
      version: result.version,
      expiresAtMs: result.ttlMs,
    }));
  }

  /**
   * Reads the keys with one transaction per shard, because keys that were in one shard may have moved apart by now.
   * Returns null if the results are too large for one response.
   */
  private async readKeys<T>(
    keys: readonly Uint8Array[],
    fields: TransactionFields,
    convert: (result: PipelineResponseReader, key: Uint8Array) => T,
  ): Promise<T[] | null> {
    const { changeCount } = this.deps.dispatcher.routes;
    const results = new Array<T>(keys.length);
    try {
      for (const group of groupBy([...keys.entries()], ([, key]) =>
        this.shardOf(key, fields.database ?? 0),
      )) {
        const some = await this.readTogether(
          group.map(([, key]) => key),
          fields,
          convert,
        );
        if (some === null) return null;
        for (const [i, [at]] of group.entries()) results[at] = some[i] as T;
      }
    } catch (error) {
      if (this.mayBeDivided(error, changeCount)) return this.readKeys(keys, fields, convert);
      throw error;
    }
    return results;
  }

  /**
   * Whether a transaction may have failed because its keys moved to different shards. `changeCount` is the route
   * table's change count from before the transaction.
   */
  private mayBeDivided(error: unknown, changeCount: number): boolean {
    const hasChanged = this.deps.dispatcher.routes.changeCount !== changeCount;
    return hasChanged && QuorateError.is(error) && error.code === 'INVALID_ARGUMENT';
  }

  private readTogether<T>(
    keys: readonly Uint8Array[],
    fields: TransactionFields,
    convert: (result: PipelineResponseReader, key: Uint8Array) => T,
  ): Promise<T[] | null> {
    const steps = beginSteps();
    for (const key of keys) steps.get(0, key, false);
    const readFields = { ...fields, isRead: true, withExpiryTimes: true };
    return this.transact(keys[0] as Uint8Array, readFields, steps.finish(), (reply) => {
      if (reply.valueStart === reply.valueEnd) return null;
      const results = new PipelineResponseReader().reset(
        copyBytes(reply.bytes, reply.valueStart, reply.valueEnd),
      );
      const converted: T[] = [];
      for (const key of keys) {
        results.nextResult();
        if (results.errorReason !== 0 && reasonFromNumber(results.errorReason) !== 'WRONG_TYPE') return null;
        converted.push(convert(results, key));
      }
      return converted;
    }).catch((error: unknown) => {
      // Large values can exceed the server's limit on the work that one request may do.
      if (isTooLarge(error)) return null;
      throw error;
    });
  }

  /** A rejected batch is split in half repeatedly, until the offending keys are isolated. */
  private async writeBatch(batch: readonly KeyState[], writer: number): Promise<RejectedKey[]> {
    const [first] = batch as [KeyState];
    const { changeCount } = this.deps.dispatcher.routes;
    const shard = this.shardOf(first.key, first.database);
    if (batch.some(({ key, database }) => this.shardOf(key, database) !== shard))
      return this.write(batch, writer);
    try {
      if (batch.length === 1) await this.writeOne(first, writer);
      else await this.writeWhole(batch, writer);
      return [];
    } catch (error) {
      if (this.mayBeDivided(error, changeCount)) return this.writeBatch(batch, writer);
      if (!isRejection(error)) throw error;
      if (batch.length === 1) return [{ state: first, error }];
      const half = batch.length >> 1;
      const rejected = await this.writeBatch(batch.slice(0, half), writer);
      return [...rejected, ...(await this.writeBatch(batch.slice(half), writer))];
    }
  }

  /**
   * Writes one key. After TOO_LARGE it retries with smaller and smaller pieces, because the client doesn't know the
   * nodes' `limits.valueBytesMax`.
   */
  private async writeOne(state: KeyState, writer: number): Promise<void> {
    if (isPartial(state)) return this.writePiece(state, writer);
    if (state.piece !== undefined) return this.writeWhole([state], writer);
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
    const hasPieces = batch.some(({ piece }) => piece !== undefined);
    const kindOf = ({ piece }: KeyState): number => (piece === undefined ? PieceKind.none : PieceKind.last);
    const pieceKinds = hasPieces ? Uint8Array.from(batch, kindOf) : EMPTY_BYTES;
    await this.apply(firstKey, { database, writer, pieceKinds }, stepsOf(batch));
  }

  /**
   * Writes one of a collection's several pieces. The pieces go to a staging key, and the key itself changes only when
   * the last piece is written.
   */
  private async writePiece(state: KeyState, writer: number): Promise<void> {
    const { database, key } = state;
    const { isFirst, isLast } = state.piece as PiecePosition;
    if (isFirst)
      this.staged.set(key, { key: this.stagingKeyFor(state, writer), writer, version: 0, error: null });
    const staged = this.staged.get(key);
    if (staged === undefined) throw stagingLost();
    try {
      if (staged.error === null) {
        const pieceKinds = Uint8Array.of(isLast ? PieceKind.last : PieceKind.earlier);
        const fields = {
          database,
          writer,
          pieceKinds,
          stagingKey: staged.key,
          stagingVersion: staged.version,
        };
        staged.version = (await this.apply(key, fields, stepsOf([state]))) ?? STAGING_LOST;
        if (staged.version === STAGING_LOST) throw stagingLost();
      }
    } catch (error) {
      // A new placement may have moved the key away from its staging key's shard.
      const isApart = this.shardOf(key, database) !== this.shardOf(staged.key, database);
      if (isRejection(error) && !isApart) staged.error = error;
      else {
        // The staged pieces would use memory that the next attempt needs. If this delete fails too, they expire.
        await this.dropStaged(state).catch(() => undefined);
        throw isApart ? stagingLost() : error;
      }
    }
    if (!isLast) return;
    if (staged.error === null) return void this.staged.delete(key);
    await this.dropStaged(state);
    throw staged.error;
  }

  private stagingKeyFor({ database, key }: KeyState, writer: number): Uint8Array {
    const unique = `${writer}-${this.wallMs}-${this.deps.clock.monoMs()}-${++this.stagedCount}`;
    return encodeUtf8(`${hashTagOf(this.placements.slotOf(database, key))}quorate-import:${unique}`);
  }

  /**
   * Builds the value under a staging key in the same slot and then renames it, so the key never holds a partial value.
   */
  private async writeInPieces(
    state: KeyState,
    value: Uint8Array,
    pieceBytes: number,
    writer: number,
  ): Promise<void> {
    const { database, key, expiresAtMs } = state;
    const staging = this.stagingKeyFor(state, writer);
    for (let at = 0; at < value.length; at += pieceBytes) {
      const piece = value.subarray(at, at + pieceBytes);
      const steps = beginSteps();
      steps.set(0, staging, piece, CacheExpiryKind.none, 0, 0, false);
      steps.touch(0, staging, CacheExpiryKind.ttl, STAGING_TTL_MS);
      const length = await this.apply(key, { database, writer, isAppend: true }, steps);
      if (length !== at + piece.length) throw stagingLost();
    }
    const steps = beginSteps();
    steps.set(0, key, EMPTY_BYTES, CacheExpiryKind.none, 0, 0, false);
    if (expiresAtMs === 0) steps.persist(0, key);
    else steps.touch(0, key, CacheExpiryKind.at, expiresAtMs);
    await this.apply(key, { database, writer, renameFrom: staging }, steps);
  }

  /**
   * Runs the steps as one transaction, and rejects unless all of them succeed. Returns the `number` field of the first
   * result, or null if the response has no results.
   */
  private apply(
    key: Uint8Array,
    fields: TransactionFields,
    steps: PipelineRequestWriter,
  ): Promise<number | null> {
    return this.transact(key, fields, steps.finish(), ({ applied, bytes, valueStart, valueEnd }) => {
      if (!applied)
        throw new QuorateError(
          'READ_ONLY',
          'the cluster was made writable, or another import or follow command has taken over',
        );
      const results = new PipelineResponseReader().reset(copyBytes(bytes, valueStart, valueEnd));
      let number: number | null = null;
      while (results.nextResult()) {
        if (results.errorReason !== 0) {
          const reason = reasonFromNumber(results.errorReason);
          const isInvalid = reason === 'INVALID_ARGUMENT' && (fields.pieceKinds?.length ?? 0) > 0;
          throw new QuorateError(
            reason,
            isInvalid
              ? 'the collection has an invalid or repeated element'
              : 'the cluster did not store a key',
          );
        }
        number ??= Number(results.number);
      }
      return number;
    });
  }

  private transact<T>(
    key: Uint8Array,
    fields: TransactionFields,
    steps: Uint8Array,
    read: ReplyReader<T>,
  ): Promise<T> {
    const call = new Call(OperationKind.transaction, key, read);
    call.database = steps.length === 0 ? UNPLACED : (fields.database ?? 0);
    call.value = [
      steps,
      TRANSACTION_COMPARISONS.encode({ ...fields, clusterId: this.clusterId, isBatch: true }),
    ];
    return this.run(call);
  }

  private run<T>(call: Call<T>): Promise<T> {
    return this.deps.runner.run('bulk', undefined, () => call);
  }

  private shardOf(key: Uint8Array, database: number): GroupId {
    return this.deps.dispatcher.routes.shardOfKey(key, database);
  }
}

function nullIfOverloaded(error: unknown): null {
  if (QuorateError.is(error) && error.code === 'OVERLOADED') return null;
  throw error;
}

function isTooLarge(error: unknown): boolean {
  return QuorateError.is(error) && error.code === 'TOO_LARGE';
}

/** Whether the error is permanent, so that retrying the same write can't succeed. */
function isRejection(error: unknown): error is QuorateError {
  return isTooLarge(error) || (QuorateError.is(error) && error.code === 'INVALID_ARGUMENT');
}

function stagingLost(): QuorateError {
  return new QuorateError(
    'UNAVAILABLE',
    'a large value was evicted, deleted or moved by a placement while it was being written',
  );
}

/** Whether the state is one of several pieces of a collection. */
function isPartial({ piece }: KeyState): boolean {
  return piece !== undefined && !(piece.isFirst && piece.isLast);
}

function stateOf(
  database: number,
  key: Uint8Array,
  { version, expiresAtMs, isCollection }: Range,
  value: Uint8Array,
  isFirst = true,
  isLast = true,
): KeyState {
  const state = { database, key, value: version === 0 ? null : value, expiresAtMs };
  return isCollection ? { ...state, piece: { isFirst, isLast } } : state;
}

function stepsOf(batch: readonly KeyState[]): PipelineRequestWriter {
  const steps = beginSteps();
  for (const { key, value, expiresAtMs } of batch) {
    const expiryKind = expiresAtMs === 0 ? CacheExpiryKind.none : CacheExpiryKind.at;
    if (value === null) steps.delete(0, key);
    else steps.set(0, key, value, expiryKind, expiresAtMs, 0, false);
  }
  return steps;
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
  return [...Map.groupBy(items, groupOf).values()];
}

function* batchesOf(states: readonly KeyState[]): Generator<readonly KeyState[]> {
  let [start, bytes] = [0, 0];
  for (const [i, state] of states.entries()) {
    const valueBytes = isPartial(state) ? Infinity : (state.value?.length ?? 0);
    if (valueBytes > BATCH_BYTES_MAX && start < i) {
      yield states.slice(start, i);
      [start, bytes] = [i, 0];
    }
    bytes += state.key.length + valueBytes;
    if (bytes <= BATCH_BYTES_MAX && i + 1 - start < BATCH_KEYS_MAX && i + 1 < states.length) continue;
    yield states.slice(start, i + 1);
    [start, bytes] = [i + 1, 0];
  }
}

/** Clocks that differ by less than this are treated as equal, so expiry times are normally copied exactly. */
const CLOCK_TOLERANCE_MS = 1000;

/**
 * Returns how far ahead a remote clock is, for converting expiry times. The remote clock showed `remoteMs` at some
 * point between the local times `beforeMs` and `afterMs`. Returns `assumedMs` unless the measurement contradicts it.
 */
export function clockOffsetOf(remoteMs: number, beforeMs: number, afterMs: number, assumedMs = 0): number {
  const localMs = remoteMs - assumedMs;
  if (beforeMs - CLOCK_TOLERANCE_MS <= localMs && localMs <= afterMs + CLOCK_TOLERANCE_MS) return assumedMs;
  return Math.round(remoteMs - (beforeMs + afterMs) / 2);
}
