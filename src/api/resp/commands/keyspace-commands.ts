/** SCAN, KEYS and RANDOMKEY over all shards. */
import { assert, ByteWriter, copyBytes, type ByteReader, type Slot } from '../../../base/index.js';
import type { ShardRange } from '../../../gateway/index.js';
import {
  encodeRandomKey,
  KEYS_BYTES_MAX,
  KEYS_COUNT_MAX,
  Outcome,
  patternAt,
  scanOptionsOf,
  Tag,
  TOO_MANY_KEYS,
  writeArray,
  writeBulk,
  writeBulkText,
  writeNull,
  type RespVersion,
  type ScanOptions,
} from '../../../kv/index.js';
import type { CommandContext, NodeCommand } from '../command-context.js';
import { KEYS_CURSORS_MAX, PAGE_KEYS_MAX, SCAN_BYTES_ENOUGH } from '../limits.js';
import { HASH_END, KeyScan, MultiShardScan } from '../multi-shard/multi-shard-scan.js';

// SCAN: each call returns some keys and a cursor for the next call, until the cursor is 0.
//
// The cursor is `slot * 2^32 + hash`: a position among the keys of the shard that owns the slot (multi-shard-scan.ts). It means the
// same at every node, and no node remembers it. One call reads one shard only.

function runScan(c: CommandContext): void {
  const options = scanOptionsOf(c.args);
  const { cursor } = options;
  const shards = c.server.gateway.shards();
  if (shards.length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  const keyspace = c.routing.keyspaceShards();
  const cursorSlot = Math.floor(cursor / HASH_END);
  // A scan finishes the shard that it is in, even when another node leads it by now: otherwise keys would be left out.
  const shard =
    cursor === 0 ? firstShardAfter(keyspace, -1) : shards.find((range) => hasSlot(range, cursorSlot));
  if (shard === undefined) return replyNothing(c);
  const next = firstShardAfter(keyspace, shard.lastSlot);
  const slot = cursor === 0 ? shard.firstSlot : cursorSlot;
  c.startScan(new ScanCall(slot, cursor % HASH_END, next?.firstSlot ?? null, options));
}

function hasSlot(shard: ShardRange, slot: Slot): boolean {
  return shard.firstSlot <= slot && slot <= shard.lastSlot;
}

/** The first shard, in the order of slots, that begins after `slot`. */
function firstShardAfter(shards: readonly ShardRange[], slot: Slot): ShardRange | undefined {
  let first: ShardRange | undefined;
  for (const shard of shards) {
    if (shard.firstSlot > slot && (!first || shard.firstSlot < first.firstSlot)) first = shard;
  }
  return first;
}

function replyNothing(c: CommandContext): void {
  const w = c.beginReply();
  writeArray(w, 2);
  writeBulkText(w, '0');
  writeArray(w, 0);
  c.endReply(Outcome.ok);
}

/** One call of SCAN. */
class ScanCall extends KeyScan {
  private readonly found = new ByteWriter(256);
  private foundCount = 0;
  /** Keys read, whether they match or not: that is what COUNT counts. */
  private readCount = 0;
  /** With this much found no further page is read, so that the reply stays small enough. */
  private bytesEnough = SCAN_BYTES_ENOUGH;
  /** What the reply gives the client for its next call. */
  private nextCursor = 0;

  /** `nextSlot`: the first slot of the next shard; null after the last shard. */
  constructor(
    slot: Slot,
    hash: number,
    private readonly nextSlot: Slot | null,
    private readonly options: ScanOptions,
  ) {
    super(1, options.pattern, options.type);
    this.moveTo(0, slot, hash);
    this.limitPage(0, Math.min(options.count, PAGE_KEYS_MAX));
  }

  get keptBytes(): number {
    return this.found.length;
  }

  protected takeKey(bytes: Uint8Array, start: number, end: number, bytesMax: number): boolean {
    this.bytesEnough = Math.min(SCAN_BYTES_ENOUGH, bytesMax / 2);
    writeBulk(this.found, bytes, start, end);
    this.foundCount++;
    return true;
  }

  protected onPage(cursor: number): boolean {
    this.readCount += this.pageKeysAt(cursor);
    this.nextCursor = this.slotAt(cursor) * HASH_END + this.hashAt(cursor);
    const left = this.options.count - this.readCount;
    if (left <= 0 || this.found.length >= this.bytesEnough) return false;
    this.limitPage(cursor, left);
    return true;
  }

  protected onShardEnd(): boolean {
    this.nextCursor = (this.nextSlot ?? 0) * HASH_END;
    return false;
  }

  protected writeReply(w: ByteWriter): void {
    writeArray(w, 2);
    writeBulkText(w, String(this.nextCursor));
    writeArray(w, this.foundCount);
    w.bytes(this.found.buffer, 0, this.found.length);
  }

  protected drop(): void {
    this.found.reset();
  }
}

export const SCAN_COMMAND: NodeCommand = { name: 'scan', run: runScan };

function runKeys(c: CommandContext): void {
  const pattern = patternAt(c.args, 1);
  const shards = c.routing.keyspaceShards();
  if (shards.length > 0) return c.startScan(new AllKeysScan(shards, pattern));
  if (c.server.gateway.shards().length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  writeArray(c.beginReply(), 0);
  c.endReply(Outcome.ok);
}

/**
 * KEYS reads a few shards at a time. Unlike in Redis it does not hold up the commands of other clients. Its reply has to fit
 * into memory, so it is bounded.
 */
class AllKeysScan extends KeyScan {
  /** The keys found, encoded for the reply. */
  private found = new ByteWriter(1024);
  private foundCount = 0;
  /** Shards whose scan has begun. */
  private begunShards = 0;

  constructor(
    private readonly shards: readonly ShardRange[],
    private readonly keyPattern: Uint8Array | null,
    cursorsMax = KEYS_CURSORS_MAX,
  ) {
    super(Math.min(shards.length, cursorsMax), keyPattern);
    for (let cursor = 0; cursor < this.cursorCount; cursor++) this.beginShard(cursor);
  }

  get keptBytes(): number {
    return this.found.length;
  }

  override inOneStep(): AllKeysScan {
    return new AllKeysScan(this.shards, this.keyPattern, this.shards.length);
  }

  protected takeKey(bytes: Uint8Array, start: number, end: number, bytesMax: number): boolean {
    writeBulk(this.found, bytes, start, end);
    this.foundCount++;
    const fits = this.foundCount <= KEYS_COUNT_MAX && this.found.length <= Math.min(KEYS_BYTES_MAX, bytesMax);
    return fits || this.refuse(TOO_MANY_KEYS);
  }

  protected onPage(): boolean {
    return true;
  }

  protected onShardEnd(cursor: number): boolean {
    return this.beginShard(cursor);
  }

  /** Moves a cursor to the next shard; false when every shard has begun. */
  private beginShard(cursor: number): boolean {
    const shard = this.shards[this.begunShards];
    if (shard === undefined) return false;
    this.begunShards++;
    this.moveTo(cursor, shard.firstSlot, 0);
    return true;
  }

  protected writeReply(w: ByteWriter): void {
    writeArray(w, this.foundCount);
    w.bytes(this.found.buffer, 0, this.found.length);
  }

  protected drop(): void {
    this.found = new ByteWriter(16);
  }
}

function runRandomKey(c: CommandContext): void {
  const shards = c.routing.keyspaceShards();
  const { entropy, gateway } = c.server;
  if (shards.length > 0) {
    return c.startScan(new RandomKeyScan(shards, entropy.below(shards.length), entropy.u32()));
  }
  if (gateway.shards().length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  writeNull(c.beginReply(), c.client.version);
  c.endReply(Outcome.ok);
}

/**
 * RANDOMKEY draws a shard and a hash, and takes the next key behind that hash. While shards are empty it asks the next
 * one. Not every key is equally likely: a key behind a wide gap between hashes is likelier, and so is one of a shard
 * with few keys. In a transaction it asks all shards at once, and takes the first key in the same order.
 */
class RandomKeyScan extends MultiShardScan {
  private key: Uint8Array | null = null;
  private askedShards = 0;

  constructor(
    private readonly shards: readonly ShardRange[],
    private readonly firstShard: number,
    private readonly hash: number,
    cursors = 1,
  ) {
    super(cursors);
  }

  get keptBytes(): number {
    return this.key?.length ?? 0;
  }

  override inOneStep(): RandomKeyScan {
    return new RandomKeyScan(this.shards, this.firstShard, this.hash, this.shards.length);
  }

  encodeQuery(_cursor: number, w: ByteWriter): Slot {
    encodeRandomKey(w, this.hash);
    const shard = this.shards[(this.firstShard + this.askedShards++) % this.shards.length];
    assert(shard, 'RANDOMKEY has no shard to ask');
    return shard.firstSlot;
  }

  protected takeAnswer(_cursor: number, reader: ByteReader): boolean {
    const tag = reader.u8();
    if (tag === Tag.nil) return this.askedShards < this.shards.length;
    assert(tag === Tag.bytes, `a random key with tag ${tag}`);
    const length = reader.u32();
    const start = reader.position;
    reader.skip(length);
    this.key ??= copyBytes(reader.buffer, start, start + length);
    return false;
  }

  protected takeRefusal(_cursor: number, error: number): boolean {
    return this.refuseAs(error);
  }

  protected writeReply(w: ByteWriter, version: RespVersion): void {
    if (this.key === null) writeNull(w, version);
    else writeBulk(w, this.key, 0, this.key.length);
  }

  protected drop(): void {
    this.key = null;
  }
}

export const KEYSPACE_COMMANDS: readonly NodeCommand[] = [
  { name: 'keys', run: runKeys },
  { name: 'randomkey', run: runRandomKey },
];
