/** Sends the keys of a restore to the leaders in batches. */
import { QuorateError } from '../../foundation/base/errors/index.js';
import {
  ByteWriter,
  copyBytes,
  encodeUtf8,
  shiftPiece,
  SLOT_COUNT,
  type GroupId,
  type KeyPlacements,
  type Slot,
} from '../../foundation/base/index.js';
import { hashTagOf } from '../../client/index.js';
import {
  KEY_RECORD_HEAD_BYTES,
  type KeyRecordKind,
  KeyRecordReader,
  plainBytesOfValue,
  plainLengthOfValue,
  putKeyRecord,
  viewOfPiece,
  viewOfValue,
} from '../../replication/codec/index.js';
import { keepItem, readPiece, releaseKept, type Item } from '../../shard/store/index.js';
import type { ControlMethods } from '../../foundation/ports/index.js';
import type { MayCompressKey } from '../compression.js';
import type { ClusterCalls } from './cluster-calls.js';
import { isCollection, type RecordSink } from './key-selection.js';

/** A batch is applied without yielding, which takes a millisecond or two. Like the work limit, this counts plain bytes. */
const BATCH_BYTES = 128 * 1024;
const BATCH_KEYS_MAX = 1000;
const IN_FLIGHT_MAX = 8;
/** The limit for keys that are waiting for their batch to fill up, across all shards. */
const HELD_BYTES_MAX = 32 * 1024 * 1024;
/** A larger value is split across several messages, because a node may reject messages above 1 MiB. */
const PIECE_BYTES = 960 * 1024;

/**
 * The maximum number of attempts to write a large collection, which is built piece by piece under a temporary staging
 * key. An attempt fails if the reply to a piece is lost, or if the staging key is evicted.
 */
const STAGING_ATTEMPTS_MAX = 8;

type ShardCall = ControlMethods['restoreShard'];

/** A collection that needs several pieces. */
interface LargeCollection {
  readonly slot: Slot;
  readonly kind: KeyRecordKind;
  readonly database: number;
  readonly ms: number;
  readonly shiftMs: number;
  /** The collection, with the key under which it will be restored. */
  readonly item: Item;
}

interface Batch {
  readonly shard: GroupId;
  readonly records: ByteWriter;
  keys: number;
  plainBytes: number;
}

export type KeyWriter = Pick<BatchWriter, 'add' | 'send' | 'flush'>;

/** Groups the restored keys by shard and sends them to the leaders in batches, several at a time. */
export class BatchWriter {
  /** Keys that the cluster has confirmed as written. */
  writtenKeys = 0;
  private readonly shardOfSlot = new Uint32Array(SLOT_COUNT);
  private readonly open = new Map<GroupId, Batch>();
  private readonly full: Batch[] = [];
  private readonly large: LargeCollection[] = [];
  private readonly inFlight = new Set<Promise<void>>();
  private failure: { readonly error: unknown } | null = null;
  private heldBytes = 0;

  constructor(
    private readonly calls: ClusterCalls,
    private readonly placements: KeyPlacements,
    private readonly restore: string,
    private readonly action: 'add' | 'put',
    private readonly mayCompressKey: MayCompressKey,
  ) {
    for (const { id, firstSlot, lastSlot } of calls.shards)
      this.shardOfSlot.fill(id, firstSlot, lastSlot + 1);
  }

  readonly add: RecordSink = (kind, database, ms, key, value, shiftMs = 0) => {
    const slot = this.placements.slotOf(database, key.keyBytes, key.keyStart, key.keyEnd);
    if (isCollection(value)) {
      const first = readPiece(value, 0);
      if (first.nextIndex === 0)
        return this.add(kind, database, ms, key, viewOfPiece(shiftPiece(first.bytes, shiftMs)));
      const item = keepItem(value);
      item.setKey(copyBytes(key.keyBytes, key.keyStart, key.keyEnd), 0, key.keyEnd - key.keyStart);
      return void this.large.push({ slot, kind, database, ms, shiftMs, item });
    }
    if (value.isCompressed === true && !this.mayCompressKey(key.keyBytes, key.keyStart, key.keyEnd))
      return this.add(kind, database, ms, key, viewOfValue(plainBytesOfValue(value)));
    const shard = this.shardOfSlot[slot] as GroupId;
    const bytes = KEY_RECORD_HEAD_BYTES + key.keyEnd - key.keyStart + plainLengthOfValue(value);
    let batch = this.open.get(shard);
    if (batch === undefined || batch.keys === BATCH_KEYS_MAX || batch.plainBytes + bytes > BATCH_BYTES) {
      if (batch !== undefined) this.closeBatch(batch);
      batch = {
        shard,
        records: new ByteWriter(batch === undefined ? 4096 : BATCH_BYTES),
        keys: 0,
        plainBytes: 0,
      };
      this.open.set(shard, batch);
    }
    putKeyRecord(batch.records, kind, database, ms, key, value);
    batch.keys++;
    batch.plainBytes += bytes;
    this.heldBytes += bytes;
  };

  /** Sends the full batches. Resolves when more keys can be added, and rejects if a batch has failed. */
  async send(): Promise<void> {
    if (this.heldBytes > HELD_BYTES_MAX) this.closeAll();
    for (const batch of this.full.splice(0)) {
      // A large value is split across several messages, and a node can receive only one such value at a time.
      const isAlone = batch.records.length > PIECE_BYTES;
      await this.untilInFlight(isAlone ? 0 : IN_FLIGHT_MAX - 1);
      const sent: Promise<void> = this.write(batch.shard, batch.records.view(), batch.keys)
        .catch((error: unknown) => void (this.failure ??= { error }))
        .finally(() => this.inFlight.delete(sent));
      this.inFlight.add(sent);
      if (isAlone) await this.untilInFlight(0);
    }
    if (this.large.length === 0) return;
    await this.untilInFlight(0);
    for (const collection of this.large) await this.writeLarge(collection);
    this.close();
  }

  /** Frees any large collections that are still buffered. */
  close(): void {
    for (const { item } of this.large.splice(0)) releaseKept(item);
  }

  /** Resolves when the cluster has all keys that were added. */
  async flush(): Promise<void> {
    this.closeAll();
    await this.send();
    await this.untilInFlight(0);
  }

  private closeAll(): void {
    for (const batch of this.open.values()) this.closeBatch(batch);
  }

  private closeBatch(batch: Batch): void {
    this.open.delete(batch.shard);
    this.heldBytes -= batch.plainBytes;
    this.full.push(batch);
  }

  private async untilInFlight(count: number): Promise<void> {
    while (this.inFlight.size > count && this.failure === null) await Promise.race(this.inFlight);
    if (this.failure !== null) throw this.failure.error;
  }

  /**
   * Splits the batch if the shard rejects it as larger than its whole memory. The keys may still fit if the shard has a
   * cold tier, which keeps part of the data on disk.
   */
  private async write(shard: GroupId, records: Uint8Array, keys: number): Promise<void> {
    try {
      await this.writeWhole(shard, records);
    } catch (error) {
      if (!QuorateError.is(error) || error.code !== 'TOO_LARGE' || keys === 1) throw error;
      const half = keys >> 1;
      const record = new KeyRecordReader(records);
      for (let left = half; left > 0; left--) record.next();
      await this.write(shard, records.subarray(0, record.valueEnd), half);
      await this.write(shard, records.subarray(record.valueEnd), keys - half);
    }
  }

  private async writeLarge(collection: LargeCollection): Promise<void> {
    for (let attempt = 0; attempt < STAGING_ATTEMPTS_MAX; attempt++)
      if (await this.writePieces(collection)) return;
    throw new QuorateError(
      'OUT_OF_MEMORY',
      'a large collection was evicted or deleted during every attempt to write it',
    );
  }

  /**
   * Builds the collection piece by piece under a temporary staging key. Returns false if the staging key was lost.
   * The staging key's name depends only on the slot. If an earlier restore was killed while it built this collection,
   * the first piece therefore overwrites what it left behind.
   */
  private async writePieces({ slot, kind, database, ms, shiftMs, item }: LargeCollection): Promise<boolean> {
    const key = encodeUtf8(`${hashTagOf(slot)}quorate-restore`);
    for (let [index, version] = [0, 0]; ;) {
      const { bytes, nextIndex } = readPiece(item, index);
      const record = new ByteWriter(KEY_RECORD_HEAD_BYTES + item.keyEnd + bytes.length);
      putKeyRecord(record, kind, database, ms, item, viewOfPiece(shiftPiece(bytes, shiftMs)));
      const staging = { key, version, isLast: nextIndex === 0 };
      const { stagedVersion = 0, isStagingLost = false } = await this.writeWhole(
        this.shardOfSlot[slot] as GroupId,
        record.view(),
        staging,
      );
      if (isStagingLost || staging.isLast) return !isStagingLost;
      [index, version] = [nextIndex, stagedVersion];
    }
  }

  private async writeWhole(
    shard: GroupId,
    records: Uint8Array,
    staging?: ShardCall['request']['staging'],
  ): Promise<ShardCall['response']> {
    const { calls, restore, action } = this;
    const totalBytes = records.length;
    const response = await calls.atLeader(shard, async (address) => {
      const id = totalBytes > PIECE_BYTES ? calls.randomId() : '';
      let last: ShardCall['response'] = { keys: 0 };
      for (let offset = 0; offset < totalBytes && this.failure === null; offset += PIECE_BYTES) {
        const piece = id === '' ? null : { id, offset, totalBytes };
        const part = records.subarray(offset, offset + PIECE_BYTES);
        last = await calls.ask(address, 'restoreShard', {
          action,
          shard,
          restore,
          records: part,
          piece,
          ...(staging && { staging }),
        });
      }
      return last;
    });
    this.writtenKeys += response.keys;
    return response;
  }
}
