/**
 * Computes and verifies the hash of a shard's whole state, and keeps its recent history. The hash is used to compare
 * replicas.
 *
 * Applying a mark doesn't freeze the tables. Only a request for the hashes does, because replaying a mark after a restart
 * would otherwise make every replica retain old items.
 */
import {
  ByteWriter,
  hex32,
  putOwnership,
  hasWallOffset,
  type LogIndex,
  type Ownership,
} from '../../../foundation/base/index.js';
import type { StateRehash } from '../../../foundation/ports/index.js';
import {
  Digest,
  DIGEST_BLOCK_BYTES,
  emptyRecordView,
  ForestWalk,
  Item,
  Summary,
  type Forest,
  type FrozenItems,
} from '../../store/index.js';
import type { ShardState } from './shard-state.js';

/**
 * Computes the state's hash into `digest.a` and `digest.b`. This takes constant time, because item and session digests
 * are kept as running sums.
 */
export function hashState(state: ShardState, digest: Digest): void {
  digest.begin();
  digest.integer(state.clusterVersion);
  digest.integer(state.timestampMs);
  digest.integer(state.lastVersion);
  digest.integer(state.databases.firstItemCount);
  digest.integer(state.hashSeed);
  if (state.budget.version !== 0) {
    digest.integer(state.budget.version);
    digest.integer(state.budget.bytesMax);
    digest.integer(state.budget.itemsMax);
  }
  if (state.rules.version !== 0) state.rules.mixInto(digest);
  if (state.readOnly.version !== 0) {
    digest.integer(state.readOnly.version);
    digest.integer(state.readOnly.isOn ? state.readOnly.writer + 1 : 0);
  }
  mixOwnership(state, digest);
  if (state.history !== 0) digest.integer(state.history);
  if (state.publishedBatches !== 0) digest.integer(state.publishedBatches);
  if (state.links.list.length > 0) {
    digest.word(state.links.digest.a);
    digest.word(state.links.digest.b);
  }
  if (state.debt.steps !== 0) digest.integer(state.debt.steps);
  if (state.debt.earnedSteps !== 0) digest.integer(state.debt.earnedSteps);
  if (state.workLimits.version !== 0) {
    digest.integer(state.workLimits.version);
    digest.integer(state.workLimits.requestStepsMax);
    digest.integer(state.workLimits.stepsPerElement);
    digest.integer(state.workLimits.requestMemoryBytesMax);
  }
  if (hasWallOffset(state.wallOffset)) {
    digest.integer(state.wallOffset.aheadMs);
    digest.integer(state.wallOffset.lagMs);
    digest.word(state.wallOffset.isEstimated ? 1 : 0);
  }
  if (state.clock.lastUs !== 0) digest.integer(state.clock.lastUs);
  if (state.transactions.isUsed) {
    digest.integer(state.transactions.floor);
    digest.word(state.transactions.sumA);
    digest.word(state.transactions.sumB);
  }
  if (state.watches.hasEpochs) {
    digest.integer(state.watches.rewoundMs);
    for (const count of state.watches.swapCounts) digest.word(count | 0);
  }
  if (state.watches.bytes > 0) {
    digest.word(state.watches.sumA);
    digest.word(state.watches.sumB);
  }
  digest.end();
  const sessions = state.sessions.sums();
  digest.a = (digest.a + sessions.a + state.scripts.sumA) | 0;
  digest.b = (digest.b + sessions.b + state.scripts.sumB) | 0;
  state.databases.addDigests(digest);
}

const ownershipDigests = new WeakMap<Ownership, Digest>();
const encoded = new ByteWriter(512);

function mixOwnership({ ownership, slotMigration }: ShardState, digest: Digest): void {
  digest.word((ownership.firstSlot << 16) | ownership.lastSlot);
  if (ownership.epoch === 0) return;
  let own = ownershipDigests.get(ownership);
  if (own === undefined) {
    encoded.reset();
    putOwnership(encoded, ownership);
    ownershipDigests.set(ownership, (own = new Digest()));
    own.bytes(encoded.buffer, 0, encoded.length);
  }
  digest.word(own.a);
  digest.word(own.b);
  digest.word(slotMigration.routingEpoch);
  if (!slotMigration.isActive) return;
  encoded.reset();
  slotMigration.encode(encoded);
  digest.bytes(encoded.buffer, 0, encoded.length);
}

const NOTES_MAX = 1000;
const NOTES_MIN = 8;

/**
 * The state hash after each of the last 1,000 entries. It lets replicas compare their states at the same index even
 * though they have applied different numbers of entries. The ring buffer grows on demand, since there may be thousands
 * of shards. Indexes must be recorded in ascending order.
 */
export class StateHashHistory {
  private indexes = new Float64Array(0);
  private a = new Uint32Array(0);
  private b = new Uint32Array(0);
  /** Number of hashes recorded since the last `clear`; the newest is at `(made - 1) % capacity`. */
  private made = 0;

  record(index: LogIndex, a: number, b: number): void {
    if (this.made === this.indexes.length && this.made < NOTES_MAX) this.grow();
    const at = this.made++ % this.indexes.length;
    this.indexes[at] = index;
    this.a[at] = a;
    this.b[at] = b;
  }

  /** Returns the state hash at this index, or null if it isn't in the history. */
  hashAt(index: LogIndex): string | null {
    const capacity = this.indexes.length;
    // Searches from the newest hash, since callers mostly ask for recent entries.
    for (let back = 1; back <= Math.min(this.made, capacity); back++) {
      const at = (this.made - back) % capacity;
      const noted = this.indexes[at] as number;
      if (noted < index) return null;
      if (noted === index) return hashText(this.a[at] as number, this.b[at] as number);
    }
    return null;
  }

  /** All hashes up to this index, oldest first: u64 index | u32 a | u32 b each. */
  upTo(index: LogIndex): Uint8Array {
    const capacity = this.indexes.length;
    const count = Math.min(this.made, capacity);
    const w = new ByteWriter(16 * count);
    for (let back = count; back >= 1; back--) {
      const at = (this.made - back) % capacity;
      if ((this.indexes[at] as number) > index) break;
      w.u64(this.indexes[at] as number);
      w.u32(this.a[at] as number);
      w.u32(this.b[at] as number);
    }
    return w.take();
  }

  /** Called when a snapshot replaces the state. */
  clear(): void {
    this.made = 0;
  }

  private grow(): void {
    const capacity = Math.min(NOTES_MAX, Math.max(NOTES_MIN, this.indexes.length * 2));
    const { indexes, a, b } = this;
    this.indexes = new Float64Array(capacity);
    this.a = new Uint32Array(capacity);
    this.b = new Uint32Array(capacity);
    this.indexes.set(indexes);
    this.a.set(a);
    this.b.set(b);
  }
}

/** Formats the two 32-bit halves of a hash as 16 hex digits. */
export function hashText(a: number, b: number): string {
  return hex32(a) + hex32(b);
}

/** These limits keep each `KvRehash.step` call to a few tenths of a millisecond. */
const STEP_BYTES_MAX = 16 * DIGEST_BLOCK_BYTES;
const STEP_ITEMS_MAX = 256;
/** The fixed cost of hashing one record, expressed in bytes hashed. */
const RECORD_COST_BYTES = 48;

/**
 * Rehashes all items from their bytes in memory, to detect bit rot. The table's digest sum was computed when the items
 * were written, so it can't reveal bytes that changed in memory later.
 *
 * Each step is bounded in bytes and items, and a large value is hashed over several steps, so that the caller can let
 * other work run in between.
 */
export class KvRehash implements StateRehash {
  items = 0;
  private readonly expectedItems: number;
  private readonly expectedA: number;
  private readonly expectedB: number;
  private sumA = 0;
  private sumB = 0;
  private frozen: FrozenItems | null;
  private readonly item = new Item();
  private readonly digest = new Digest();
  /** While `isInValue` is set, the position at which hashing of the current item's value resumes. */
  private valueAt = 0;
  private isInValue = false;
  /** Set while the current item is a large collection. */
  private forest: ForestRehash | null = null;

  constructor({ databases }: ShardState) {
    this.expectedItems = databases.itemCount;
    this.expectedA = databases.sumA;
    this.expectedB = databases.sumB;
    this.frozen = databases.freeze();
  }

  get isCorrupt(): boolean {
    return this.items !== this.expectedItems || this.sumA !== this.expectedA || this.sumB !== this.expectedB;
  }

  get garbageShare(): number {
    return this.frozen?.garbageShare ?? 0;
  }

  drop(): void {
    this.frozen?.release();
    this.frozen = null;
  }

  step(): boolean {
    const { frozen, item } = this;
    if (frozen === null) return false;
    if (frozen.isCutOff) return true; // the table was closed: keep reporting more work until the caller gives up
    let bytesLeft = STEP_BYTES_MAX;
    for (let left = STEP_ITEMS_MAX; left > 0 && bytesLeft > 0; left--) {
      if (!this.isInValue) {
        if (!frozen.next(item)) {
          if (frozen.isCutOff) return true;
          this.drop();
          return false;
        }
        bytesLeft -= item.keyEnd - item.keyStart;
        this.digest.beginItem(item);
        this.valueAt = item.valueStart;
        this.forest = item.forest && new ForestRehash(item.forest);
      }
      bytesLeft -= this.forest === null ? this.valuePart() : this.forestPart(this.forest);
    }
    return true;
  }

  /** Hashes as much of the value as fits into a step; returns the number of bytes. */
  private valuePart(): number {
    const { item, digest } = this;
    const from = this.valueAt;
    const wordsEnd = item.valueEnd - ((item.valueEnd - item.valueStart) & 3);
    const to = Math.min(wordsEnd, from + STEP_BYTES_MAX);
    this.isInValue = to < wordsEnd;
    this.valueAt = to;
    digest.wholeWords(item.valueBytes, from, to);
    if (!this.isInValue) {
      digest.tail(item.valueBytes, wordsEnd, item.valueEnd);
      digest.end();
      this.countItem();
    }
    return to - from;
  }

  private forestPart(forest: ForestRehash): number {
    const bytes = forest.step();
    this.isInValue = !forest.isDone;
    if (forest.isDone) {
      this.digest.endWithTrees(forest.summaries);
      this.countItem();
    }
    return bytes;
  }

  private countItem(): void {
    this.sumA = (this.sumA + this.digest.a) >>> 0;
    this.sumB = (this.sumB + this.digest.b) >>> 0;
    this.items++;
  }
}

/** Recomputes the counts and digest sums of a large collection's trees from their records. */
class ForestRehash {
  isDone = false;
  readonly summaries: readonly Summary[];
  private readonly walk: ForestWalk;
  private readonly record = emptyRecordView();
  private readonly digest = new Digest();

  constructor(forest: Forest) {
    this.walk = new ForestWalk(forest);
    this.summaries = forest.trees.map(({ isSorted }) => new Summary(isSorted));
  }

  /** Hashes some records, and returns their cost in bytes. */
  step(): number {
    const { walk, record, digest } = this;
    let bytes = 0;
    while (bytes < STEP_BYTES_MAX && !(this.isDone = !walk.next(record))) {
      const summary = this.summaries[walk.treeIndex] as Summary;
      digest.ofRecord(record.bytes, record.start, record.end);
      summary.appendRecord(record.end - record.start, digest);
      bytes += RECORD_COST_BYTES + record.end - record.start;
    }
    return bytes;
  }
}
