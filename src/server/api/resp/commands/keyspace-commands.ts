/** SCAN, KEYS and RANDOMKEY over all shards. */
import {
  ALL_SLOTS,
  assert,
  ByteWriter,
  copyBytes,
  hasSlot,
  SLOT_COUNT,
  type ByteReader,
  type Slot,
  type SlotRange,
} from '../../../../foundation/base/index.js';
import type { ShardRange } from '../../../gateway/port.js';
import {
  CURSOR_CHANGE_COUNTS,
  CURSOR_HASH_STEP,
  cursorOfNumber,
  cursorToNumber,
  encodeRandomKey,
  scanOptionsOf,
  type PageHead,
  type ScanCursor,
  type ScanOptions,
} from '../../../../shard/kv/index.js';
import {
  Outcome,
  patternAt,
  Tag,
  writeArray,
  writeBulk,
  writeBulkText,
  writeNull,
  type RespVersion,
} from '../../../../shard/protocol/index.js';
import type { CommandContext, NodeCommand } from '../command-context.js';
import { PAGE_KEYS_MAX, SCAN_BYTES_ENOUGH } from '../limits.js';
import { AllKeysScan } from '../scans/all-keys-scan.js';
import { KeyScan, MultiShardScan } from '../scans/multi-shard-scan.js';

// Each SCAN call returns some keys and a cursor for the next call, until the cursor is 0.
//
// A call reads only one shard. If that shard is split during the scan, the scan continues in the part with the lower
// slots, and then reads the other part from the beginning. The scan restarts if a placement (a rule that keeps a prefix
// or database in one shard) changes.
//
// A Redis Cluster listener (routing mode `moved`) scans only the shards that its node leads, because a cluster client
// scans each node separately. A slot migration may move keys to a node that the client
// has already scanned. So after a slot migration, the scan restarts and covers all shards.

function shardsOf(c: CommandContext, name: string): readonly ShardRange[] | string {
  return c.keyspace.shardsOf(name, false, c.client.readOnly);
}

function runScan(c: CommandContext): void {
  const options = scanOptionsOf(c.args);
  const { gateway, directory } = c.server;
  if (gateway.shards().length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  const { routingChanges, placementChanges } = directory.map();
  const isNodeScope = c.routing.scope === 'node';
  const restart: ScanCursor = {
    ...ALL_SLOTS,
    hash: 0,
    changeCount: placementChanges % CURSOR_CHANGE_COUNTS,
    isWidened: isNodeScope,
  };
  const given = cursorOfNumber(options.cursor);
  const { digest } = gateway.placements;
  const changeCount = routingChanges % CURSOR_CHANGE_COUNTS;
  if (isNodeScope && (options.cursor === 0 || (!given.isWidened && given.changeCount === changeCount))) {
    const covered = shardsOf(c, 'scan');
    if (typeof covered === 'string' && options.cursor === 0) return c.replyError(covered);
    // If the node has lost its shards during the scan, any of the later shards may have been among them.
    const ledShards = typeof covered === 'string' ? gateway.shards() : covered;
    // A scan finishes its current shard even if another node now leads it. Otherwise keys would be missed.
    const shard =
      options.cursor === 0 ? ledShards[0] : gateway.shards().find((each) => hasSlot(each, given.firstSlot));
    if (shard === undefined) return replyNothing(c);
    const { firstSlot, lastSlot } = shard;
    const from = { firstSlot, lastSlot, hash: given.hash, changeCount, isWidened: false };
    return c.startScan(new ScanCall(options, { from, restart, digest, ledShards }));
  }
  const isValid = given.isWidened === isNodeScope && given.changeCount === restart.changeCount;
  const from = !isValid ? restart : given.hash === 0 ? { ...given, lastSlot: SLOT_COUNT - 1 } : given;
  c.startScan(new ScanCall(options, { from, restart, digest, ledShards: null }));
}

interface ScanPlan {
  readonly from: ScanCursor;
  /** The start of a scan of all shards. */
  readonly restart: ScanCursor;
  /** The digest of this node's placements. The cursor is valid only for these placements. */
  readonly digest: number;
  /** The shards to scan, in slot order, or null for all shards. */
  readonly ledShards: readonly SlotRange[] | null;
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
  /** The number of keys examined, whether or not they match. COUNT refers to this number. */
  private readCount = 0;
  /** Once this many bytes have been found, no further page is read, which keeps the reply small enough. */
  private bytesEnough = SCAN_BYTES_ENOUGH;
  /** The cursor that the reply returns. */
  private nextCursor = 0;

  /** True if the shard and the node disagree about which keys the cursor covers. */
  private mustRestart = false;
  private isOneStep = false;

  constructor(
    private readonly options: ScanOptions,
    private readonly plan: ScanPlan,
  ) {
    super(1, options.pattern, options.type, CURSOR_HASH_STEP);
    this.moveTo(0, plan.from);
    this.limitPage(0, Math.min(options.count, PAGE_KEYS_MAX));
  }

  /** Ends the call after its first page. */
  override inOneStep(): this {
    this.isOneStep = true;
    return this;
  }

  protected acceptPage(_cursor: number, { lastSlot, placementsDigest }: PageHead): boolean {
    const { from, digest, ledShards } = this.plan;
    this.mustRestart = placementsDigest !== digest || (ledShards !== null && lastSlot < from.lastSlot);
    return !this.mustRestart;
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
    this.nextCursor = cursorToNumber({ ...this.plan.from, ...this.rangeAt(cursor) });
    const left = this.options.count - this.readCount;
    if (this.isOneStep || left <= 0 || this.found.length >= this.bytesEnough) return false;
    this.limitPage(cursor, left);
    return true;
  }

  protected onRangeEnd(cursor: number): boolean {
    const { from, restart, ledShards } = this.plan;
    const { lastSlot } = this.rangeAt(cursor);
    const firstSlot =
      ledShards === null
        ? lastSlot + 1
        : (ledShards.find((shard) => shard.firstSlot > lastSlot)?.firstSlot ?? SLOT_COUNT);
    // The restart cursor must not encode as 0, which would end the scan. `lastSlot: 0` prevents that, because the field
    // is encoded as `SLOT_COUNT - 1 - lastSlot`. The change is harmless, since `lastSlot` is ignored if the hash is 0.
    if (this.mustRestart) this.nextCursor = cursorToNumber({ ...restart, lastSlot: 0 });
    else if (firstSlot === SLOT_COUNT) this.nextCursor = 0;
    else this.nextCursor = cursorToNumber({ ...from, ...ALL_SLOTS, firstSlot, hash: 0 });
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
  const shards = shardsOf(c, 'keys');
  if (typeof shards === 'string') return c.replyError(shards);
  if (shards.length > 0) return c.startScan(new AllKeysScan(shards, pattern, c.server.gateway.gathering));
  if (c.server.gateway.shards().length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  writeArray(c.beginReply(), 0);
  c.endReply(Outcome.ok);
}

function runRandomKey(c: CommandContext): void {
  const shards = shardsOf(c, 'randomkey');
  if (typeof shards === 'string') return c.replyError(shards);
  const { entropy, gateway } = c.server;
  if (shards.length > 0) {
    return c.startScan(new RandomKeyScan(c, shards, entropy.below(shards.length), entropy.u32()));
  }
  if (gateway.shards().length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  writeNull(c.beginReply(), c.client.version);
  c.endReply(Outcome.ok);
}

/**
 * RANDOMKEY picks a random shard and hash, and returns the first key after that hash. If the shard is empty, it tries
 * the next shard. The distribution isn't uniform: a key is more likely to be picked if its shard is small, or if there
 * is a wide gap before its hash. In a transaction, all shards are queried at once, and the first shard that isn't empty
 * provides the key.
 */
class RandomKeyScan extends MultiShardScan {
  private key: Uint8Array | null = null;
  private askedShards = 0;
  private routingVersion: number;

  /** `c` is null in a transaction, where queries can't be repeated. */
  constructor(
    private readonly c: CommandContext | null,
    private shards: readonly ShardRange[],
    private readonly firstShard: number,
    private readonly hash: number,
    cursors = 1,
  ) {
    super(cursors);
    this.routingVersion = c?.server.directory.map().routingVersion ?? 0;
  }

  get keptBytes(): number {
    return this.key?.length ?? 0;
  }

  override inOneStep(): RandomKeyScan {
    return new RandomKeyScan(null, this.shards, this.firstShard, this.hash, this.shards.length);
  }

  encodeQuery(_cursor: number, w: ByteWriter): Slot {
    encodeRandomKey(w, this.hash);
    const shard = this.shards[(this.firstShard + this.askedShards++) % this.shards.length];
    assert(shard, 'RANDOMKEY has no shard to query');
    return shard.firstSlot;
  }

  protected takeReply(_cursor: number, reader: ByteReader): boolean {
    const tag = reader.u8();
    if (tag === Tag.nil) return this.askedShards < this.shards.length || this.restartIfKeysMoved();
    assert(tag === Tag.bytes, `a random key with tag ${tag}`);
    const length = reader.u32();
    const start = reader.position;
    reader.skip(length);
    this.key ??= copyBytes(reader.buffer, start, start + length);
    return false;
  }

  /**
   * Called after all shards were found empty. Restarts and returns true if there has been a slot migration, which may
   * have moved keys to a shard that was already queried.
   */
  private restartIfKeysMoved(): boolean {
    const { c } = this;
    if (c === null || c.server.directory.map().routingVersion === this.routingVersion) return false;
    this.routingVersion = c.server.directory.map().routingVersion;
    const shards = shardsOf(c, 'randomkey');
    if (typeof shards === 'string') return this.reject(shards);
    this.shards = shards;
    this.askedShards = 0;
    return this.shards.length > 0;
  }

  protected takeRejection(_cursor: number, error: number): boolean {
    return this.rejectAs(error);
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
