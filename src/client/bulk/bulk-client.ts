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
  slotOfKey,
  type GroupId,
  type Slot,
} from '../../base/index.js';
import {
  CacheExpiryKind,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
  TRANSACTION_COMPARISONS,
  type PositionMessage,
} from '../../codec/cache/index.js';
import { ConnectedClient, type CacheClient } from '../cache-client.js';
import { Call, type AnswerReader } from '../calls/call.js';
import type { ClientDeps } from '../client-deps.js';
import { hashTagOf } from '../keys/hash-tags.js';
import { scanCall } from '../keys/shard-calls.js';
import { WatchStream, type WatchStreamOwner } from '../watch/watch-stream.js';

const BATCH_KEYS_MAX = 1000;
/** A batch ends with the key that takes it past this size. */
const BATCH_BYTES_MAX = 512 * 1024;
const PAGE_KEYS = 2000;
/** The first read is small, because nothing is known about the size of values. */
const FIRST_READ_KEYS = 16;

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

  /** Converts a time of the client's monotonic clock, such as `completeAt` of a watch, to milliseconds since the epoch. */
  wallMsOf(monoMs: number): number {
    const { clock } = this.deps;
    return Math.floor(clock.wallMs() - (clock.monoMs() - monoMs));
  }

  get wallMs(): number {
    return this.deps.clock.wallMs();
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

  /** What the keys hold now, in no particular order. */
  async read(database: number, keys: readonly Uint8Array[]): Promise<KeyState[]> {
    const groups = groupBy(keys, (key) => this.shardOf(key));
    const states: KeyState[] = [];
    const readGroup = async (group: readonly Uint8Array[]): Promise<void> => {
      for await (const some of this.readInShard(database, group)) states.push(...some);
    };
    await Promise.all(groups.map(readGroup));
    return states;
  }

  /**
   * Makes the keys hold this; of two states of one key the later counts. Returns the keys that the cluster has rejected. `writer` is
   * the token in the cluster's setting `readOnly`, or 0 to write as any client. Rejects with READ_ONLY if a shard has another writer.
   */
  async write(states: readonly KeyState[], writer = 0): Promise<RejectedKey[]> {
    const groups = groupBy(states, ({ key, database }) => this.shardOf(key) * 256 + database);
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

  /** What keys of one shard hold now, one answer after the other: so their values need not fit into memory together. */
  async *readInShard(database: number, keys: readonly Uint8Array[]): AsyncGenerator<KeyState[]> {
    for (let done = 0; done < keys.length;) {
      const batch = keys.slice(done, done + this.readKeysMax);
      const read = await this.readBatch(database, batch);
      if (read === null && batch.length === 1)
        throw new QuorateError(
          'TOO_LARGE',
          'a value does not fit into a message of limits.grpcMessageBytesMax',
        );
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
    const steps = beginSteps();
    for (const key of keys) steps.get(0, key, false);
    return this.transact(
      keys[0] as Uint8Array,
      { database, isRead: true, withExpiryTimes: true },
      steps.finish(),
      (answer) => {
        if (answer.valueStart === answer.valueEnd) return null;
        const results = new PipelineResponseReader().reset(
          copyBytes(answer.bytes, answer.valueStart, answer.valueEnd),
        );
        const states: KeyState[] = [];
        for (const key of keys) {
          results.nextResult();
          const { errorReason, found, bytes, valueStart, valueEnd, ttlMs } = results;
          if (errorReason !== 0) return null;
          const value = found ? bytes.subarray(valueStart, valueEnd) : null;
          states.push({ database, key, value, expiresAtMs: ttlMs });
        }
        return states;
      },
    );
  }

  /** A batch that is rejected as a whole is halved, until the keys that cause it are alone. */
  private async writeBatch(batch: readonly KeyState[], writer: number): Promise<RejectedKey[]> {
    const [first] = batch as [KeyState];
    const steps = beginSteps();
    for (const { key, value, expiresAtMs } of batch) {
      const expiryKind = expiresAtMs === 0 ? CacheExpiryKind.none : CacheExpiryKind.at;
      if (value === null) steps.delete(0, key);
      else steps.set(0, key, value, expiryKind, expiresAtMs, 0, false);
    }
    try {
      if (
        await this.transact(
          first.key,
          { database: first.database, writer },
          steps.finish(),
          ({ applied }) => applied,
        )
      )
        return [];
    } catch (error) {
      if (!QuorateError.is(error) || (error.code !== 'TOO_LARGE' && error.code !== 'INVALID_ARGUMENT'))
        throw error;
      if (batch.length === 1) return [{ state: first, error }];
      const half = batch.length >> 1;
      const rejected = await this.writeBatch(batch.slice(0, half), writer);
      return [...rejected, ...(await this.writeBatch(batch.slice(half), writer))];
    }
    throw new QuorateError('READ_ONLY', 'the cluster has become writable, or has another writer');
  }

  private transact<T>(
    key: Uint8Array,
    fields: Parameters<typeof TRANSACTION_COMPARISONS.encode>[0],
    steps: Uint8Array,
    read: AnswerReader<T>,
  ): Promise<T> {
    const call = new Call(OperationKind.transaction, key, read);
    call.value = concatBytes([
      steps,
      TRANSACTION_COMPARISONS.encode({ ...fields, clusterId: this.clusterId }),
    ]);
    return this.run(call);
  }

  private run<T>(call: Call<T>): Promise<T> {
    return this.deps.runner.run('bulk', undefined, () => call);
  }

  private shardOf(key: Uint8Array): GroupId {
    return this.deps.dispatcher.routes.shardOf(slotOfKey(key));
  }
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
    bytes += key.length + (value?.length ?? 0);
    if (bytes <= BATCH_BYTES_MAX && i + 1 - start < BATCH_KEYS_MAX && i + 1 < states.length) continue;
    yield states.slice(start, i + 1);
    [start, bytes] = [i + 1, 0];
  }
}
