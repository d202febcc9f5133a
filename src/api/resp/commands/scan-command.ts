/**
 * SCAN: each call returns some keys and a cursor for the next call, until the cursor is 0.
 *
 * The cursor is `slot * 2^32 + hash`: a position among the keys of the shard that owns the slot (key-scan.ts). It means the
 * same at every node, and no node remembers it. One call reads one shard only.
 */
import { ByteWriter, type Slot } from '../../../base/index.js';
import type { ShardRange } from '../../../gateway/index.js';
import {
  Outcome,
  scanOptionsOf,
  writeArray,
  writeBulk,
  writeBulkText,
  type ScanOptions,
} from '../../../kv/index.js';
import type { CommandContext, NodeCommand } from '../command-context.js';
import { PAGE_KEYS_MAX, SCAN_BYTES_ENOUGH } from '../limits.js';
import { HASH_END, KeyScan } from '../multi-shard/key-scan.js';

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
  if (shard === undefined || !options.typeExists) return replyNothing(c);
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
    super(1, options.pattern);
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
