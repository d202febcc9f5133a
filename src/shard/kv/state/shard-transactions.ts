/**
 * A shard's state for cross-shard transactions (docs/design/transactions.md#across-shards): the parts that it
 * has prepared, their locks, and the commits that it has decided as the primary shard. A part is the share of a
 * transaction that one shard runs. The primary shard is the one that decides whether the transaction commits. All of
 * this state is replicated. The snapshot records are:
 *
 *   u8 0 | u64 floor
 *   u8 1 | id | u64 map version | u16 count | u32 participant…
 *   u8 3 | id | u64 map version | u32 primary | u8 isRead | u8 isWholeShard | u64 timeMs | i64 aheadOfWallMs
 *        | u64 clockUs | u32 salt | u64 reservedBytes | u32 count | u32 lock… | u8 count | key… | part
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  type GroupId,
  type MapVersion,
  type ShardMs,
} from '../../../foundation/base/index.js';
import {
  expectEnd,
  malformed,
  putKey,
  putShards,
  putTransactionId,
  readFlag,
  readKey,
  readShards,
  readTransactionId,
  type TransactionId,
} from '../../protocol/index.js';
import { Digest } from '../../store/index.js';
import { lockOf, LockTable, type LockSet } from '../lock-table.js';
import { copyInPieces, forEachPiece, LONG_VALUE_BYTES } from '../long-values.js';
import type { Pausable, WorkBudget } from '../../compute/index.js';

/** What a part's results depend on, besides its keys. */
export interface PartMoment {
  /** The log's time at the transaction's first `prepare` in this shard. */
  readonly timeMs: ShardMs;
  readonly aheadOfWallMs: number;
  /** The shard's latest tick before the part ran (request-clock.ts). */
  readonly clockUs: number;
  /** See `RequestScope.salt`. */
  readonly salt: number;
}

export interface PreparedPart extends LockSet, PartMoment {
  readonly id: TransactionId;
  readonly mapVersion: MapVersion;
  readonly primary: GroupId;
  /** How many more bytes of the shard's memory budget will be in use once the part is applied. */
  readonly reservedBytes: number;
  /** The first bytes of the part's first few keys, for display. */
  readonly keyNames: readonly Uint8Array[];
  /** The part's requests. Empty if they change and publish nothing. */
  readonly part: Uint8Array;
}

export interface CommitRecord {
  readonly id: TransactionId;
  readonly mapVersion: MapVersion;
  /** The other shards, which may not have finished yet. */
  readonly participants: readonly GroupId[];
}

/** A record's snapshot encoding, and the digest of those bytes. */
interface Encoded {
  readonly bytes: Uint8Array;
  readonly a: number;
  readonly b: number;
}

const Kind = { floor: 0, commit: 1, prepared: 3 } as const;

/** The key of a transaction in the maps below. */
export function transactionKeyOf({ coordinator, sequence }: TransactionId): string {
  return `${coordinator}-${sequence}`;
}

const digest = new Digest();
const commitWriter = new ByteWriter(64);

export class ShardTransactions {
  /** Whether any part is prepared. Every lookup tests this. */
  hasLocks = false;
  /** Whether the shard has ever taken part in a transaction. */
  isUsed = false;
  /** A transaction can no longer commit in this shard if its `TransactionId.sequence` is at most this value. */
  floor = 0;
  readonly locks = new LockTable();
  /** The length of all prepared parts, and the sum of their `reservedBytes`. */
  preparedBytes = 0;
  reservedBytes = 0;
  /** Increases whenever locks are released. Not part of the state. */
  releaseCount = 0;
  /** The sums of the digests of all records. */
  sumA = 0;
  sumB = 0;
  private readonly parts = new Map<string, PreparedPart & Encoded>();
  private readonly records = new Map<string, CommitRecord & Encoded>();

  get prepared(): ReadonlyMap<string, PreparedPart> {
    return this.parts;
  }

  get commits(): ReadonlyMap<string, CommitRecord> {
    return this.records;
  }

  /**
   * Whether this shard, as the primary shard, has committed the transaction. The result is reliable only while some
   * participant still has its prepared part, because the commit record is dropped once all participants have finished.
   */
  isCommitted(id: TransactionId): boolean {
    return this.records.has(transactionKeyOf(id));
  }

  /** Whether the keys with this hash are locked against changes. */
  isLocked(hash: number): boolean {
    return this.hasLocks && this.locks.blocksKey(lockOf(hash), false);
  }

  /** Stores a copy of the part and locks its keys. It replaces any earlier part of the same transaction. */
  *prepare(prepared: PreparedPart, work: WorkBudget): Pausable<void> {
    const { locks, keyNames, part } = prepared;
    const nameBytes = keyNames.reduce((sum, { length }) => sum + 2 + length, 0);
    const w = new ByteWriter(128 + 4 * locks.length + nameBytes + part.length);
    w.u8(Kind.prepared);
    putTransactionId(w, prepared.id);
    w.u64(prepared.mapVersion);
    w.u32(prepared.primary);
    w.u8(prepared.isRead ? 1 : 0);
    w.u8(prepared.isWholeShard ? 1 : 0);
    w.u64(prepared.timeMs);
    w.i64(BigInt(prepared.aheadOfWallMs));
    w.u64(prepared.clockUs);
    w.u32(prepared.salt);
    w.u64(prepared.reservedBytes);
    w.u32(locks.length);
    for (const lock of locks) w.u32(lock);
    w.u8(keyNames.length);
    for (const name of keyNames) putKey(w, name);
    if (part.length <= LONG_VALUE_BYTES) {
      w.bytes(part);
      return this.load(w.view());
    }
    yield* copyInPieces(work, w.buffer, w.length, part);
    w.length += part.length;
    this.load(w.view(), yield* digestInPieces(work, w.view()));
  }

  /** Unlocks the transaction's keys, and returns its part if there was one. */
  release(key: string): PreparedPart | undefined {
    const prepared = this.parts.get(key);
    if (prepared === undefined) return undefined;
    this.parts.delete(key);
    this.locks.remove(prepared);
    this.releaseCount++;
    this.countPart(prepared, -1);
    assert(
      this.hasLocks || (this.locks.isEmpty && this.preparedBytes === 0),
      'locks are left although no part is prepared',
    );
    return prepared;
  }

  commit({ id, mapVersion, participants }: CommitRecord): void {
    assert(!this.isCommitted(id), 'a transaction was committed twice');
    assert(id.sequence > this.floor, 'a transaction was committed after it was reported as aborted');
    commitWriter.reset();
    commitWriter.u8(Kind.commit);
    putTransactionId(commitWriter, id);
    commitWriter.u64(mapVersion);
    putShards(commitWriter, participants);
    this.load(commitWriter.take());
  }

  forget(key: string): void {
    const record = this.records.get(key);
    if (record === undefined) return;
    this.records.delete(key);
    this.sum(record, -1);
  }

  raiseFloor(sequence: number): void {
    this.isUsed = true;
    this.floor = Math.max(this.floor, sequence);
  }

  /** The records for a snapshot. */
  encode(): Uint8Array[] {
    if (!this.isUsed) return [];
    const w = new ByteWriter(16);
    w.u8(Kind.floor);
    w.u64(this.floor);
    return [w.view(), ...[...this.records.values(), ...this.parts.values()].map(({ bytes }) => bytes)];
  }

  /**
   * Loads one record that `encode` wrote, and keeps a reference to its bytes. `known` is their digest.
   * @throws ShortBytesError
   */
  load(bytes: Uint8Array, known?: Digest): void {
    const r = new ByteReader(bytes);
    const kind = r.u8();
    this.isUsed = true;
    if (kind === Kind.floor) {
      this.floor = r.u64();
      return expectEnd(r);
    }
    const [id, mapVersion] = [readTransactionId(r), r.u64()];
    const key = transactionKeyOf(id);
    if (known === undefined) {
      digest.ofRecord(bytes, 0, bytes.length);
      digest.forget();
    }
    const { a, b } = known ?? digest;
    if (kind === Kind.commit) {
      const record = { id, mapVersion, participants: readShards(r), bytes, a, b };
      expectEnd(r);
      this.forget(key);
      this.records.set(key, record);
      return this.sum(record, 1);
    }
    if (kind !== Kind.prepared) throw malformed(`transaction record ${kind}`);
    // These fields must stay in the order in which they are encoded.
    const prepared = {
      id,
      mapVersion,
      primary: r.u32(),
      isRead: readFlag(r),
      isWholeShard: readFlag(r),
      timeMs: r.u64(),
      aheadOfWallMs: Number(r.i64()),
      clockUs: r.u64(),
      salt: r.u32(),
      reservedBytes: r.u64(),
      locks: readLocks(r),
      keyNames: readKeyNames(r),
      part: r.view(r.remaining),
      bytes,
      a,
      b,
    };
    this.release(key);
    this.parts.set(key, prepared);
    this.locks.add(prepared);
    this.countPart(prepared, 1);
  }

  private countPart(prepared: PreparedPart & Encoded, sign: 1 | -1): void {
    this.hasLocks = this.parts.size > 0;
    this.preparedBytes += Math.imul(sign, prepared.bytes.length);
    this.reservedBytes += sign > 0 ? prepared.reservedBytes : 0 - prepared.reservedBytes;
    this.sum(prepared, sign);
  }

  private sum({ a, b }: Encoded, sign: 1 | -1): void {
    this.sumA = (this.sumA + Math.imul(sign, a)) | 0;
    this.sumB = (this.sumB + Math.imul(sign, b)) | 0;
  }
}

/** Like `Digest.ofRecord`. */
function* digestInPieces(work: WorkBudget, bytes: Uint8Array): Pausable<Digest> {
  const own = new Digest();
  const wordsEnd = bytes.length - (bytes.length & 3);
  own.begin();
  own.word(bytes.length);
  yield* forEachPiece(work, 0, wordsEnd, (from, to) => own.wholeWords(bytes, from, to));
  own.tail(bytes, wordsEnd, bytes.length);
  own.end();
  return own;
}

function readLocks(r: ByteReader): number[] {
  const locks: number[] = [];
  for (let left = r.u32(); left > 0; left--) locks.push(r.u32());
  return locks;
}

function readKeyNames(r: ByteReader): Uint8Array[] {
  const names: Uint8Array[] = [];
  for (let left = r.u8(); left > 0; left--) names.push(r.buffer.subarray(readKey(r), r.position));
  return names;
}
