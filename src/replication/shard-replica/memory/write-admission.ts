/**
 * Admission control for writes. Before appending a write, the leader checks whether it fits in the shard's memory
 * budget (docs/decisions/0011-budgets.md).
 *
 *   it fits                  the write is proposed
 *   evictions free enough    the write is proposed, after an `evict` command in the same entry
 *   it may fit soon          the write waits for up to `ADMISSION_WAIT_MS`
 *   the cold tier has space  the write is proposed, and its keys go straight to disk
 *   it needs no extra space  the write is proposed, because it replaces a value that is at least as large
 *   otherwise                the write is rejected with the cause: `OUT_OF_MEMORY` if this node's memory is full,
 *                            `MEMORY_SHARE_EXCEEDED` if only the budget is, `SHARD_FULL` at `SHARD_BYTES_MAX`, or
 *                            `TOO_LARGE` if it wouldn't fit even if this node were empty
 *
 * While one of the shard's nodes is near its container's memory limit, a write must also fit below the ceiling
 * (memory-ceiling.ts), or it is rejected with `LOW_MEMORY`.
 *
 * A write waits in these cases:
 * - Evictions haven't freed enough memory yet, because one entry evicts at most `EVICT_COUNT_MAX` items. This wait lasts
 *   up to `LONG_WAIT_MS`, and ends with `OVERLOADED`, because the shard is slow and not full.
 * - The writes in flight may add much less than they have reserved (docs/decisions/0182-real-growth.md). This wait also
 *   lasts up to `LONG_WAIT_MS`, and ends with `OVERLOADED`. So does that of a large write which may itself add much less than
 *   its bound, because a trial run is exact only while no other write is in flight.
 * - Entries from an earlier leader haven't been applied yet, so the shard's size is unknown.
 * - A long-running entry is only partly applied. Its writes so far are counted twice (as applied and as in flight) and
 *   may be rolled back. The shard may therefore only appear to be full, which is no reason to evict or reject.
 * - The shard is close to `SHARD_BYTES_MAX` during a slot migration. The delay slows clients down, so that splits catch up.
 * - A checkpoint is being written and is keeping overwritten items in memory.
 * - The shard's budget may be about to grow, because the node has memory that is unused or that other shards can free
 *   (docs/decisions/0181-memory-shares.md), or because a slot migration has temporarily reduced the budgets. This wait
 *   lasts up to `LONG_WAIT_MS`. If it times out, later writes skip it until the shard gets a new budget.
 *
 * A write for which nothing can free memory doesn't wait at all (`mayFreeMemory`).
 *
 * Invariants:
 * - A client's commands stay in order, so a waiting write blocks the later commands with its queue ID.
 * - Writes that need memory get it in the order of their arrival. All other commands pass them (`mayPass`), and take
 *   nothing that they wait for.
 * - A command that needs no memory is never rejected here.
 * - The applied items plus this leader's in-flight writes stay within the budget. Overwrites may exceed it slightly
 *   (see `MemoryReservations.mayOverwrite`).
 */
import {
  appended,
  ByteReader,
  ByteWriter,
  ENTRY_HEADER_BYTES,
  isLackOfMemory,
  MemoryPressure,
  NO_ITEMS,
  readU32,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  encodeLimitLeases,
  encodeSetCeiling,
  Footprint,
  growth,
  growthOf,
  limitGrowth,
  LockTable,
  mayMoveValues,
  type KeyHasher,
  type Kv,
  type LeaseAmount,
  type RealGrowth,
} from '../../../shard/kv/index.js';
import { isLargestBudget, SHARD_BYTES_MAX, type Budget, type ItemRef } from '../../../shard/store/index.js';
import { isWriteOp, Op, Tag } from '../../../shard/protocol/index.js';
import {
  NO_QUEUE,
  NO_REPLY,
  type Admission,
  type CommandSink,
  type HostServices,
  pickBatch,
  withLeadingCommand,
  withReservation,
  type WriteBatch,
} from '../../group/index.js';
import { shardBytesMax } from './pinned-memory.js';
import type { ShardContext } from '../shard-context.js';
import { Amounts, type Amount, type KeyClaims } from './key-claims.js';
import { MemoryCeiling } from './memory-ceiling.js';
import type { MemoryReservation } from './reservation.js';
import { MemoryReservations } from './memory-reservations.js';

/** How long a command waits for memory. */
export const ADMISSION_WAIT_MS = 1000;
/**
 * How long a write waits for evictions that are in flight, or for the budget to grow. Raising a budget takes two round
 * trips between the nodes and the coordinator, because other shards must shrink first.
 */
const LONG_WAIT_MS = 3000;
/** The limit on the total size of waiting writes. It is large enough for several values of the default maximum size. */
const WAITING_BYTES_MAX = 32 * 1024 * 1024;
const WAITING_COUNT_MAX = 4096;
/** The maximum number of items per `evict` command, which limits the work in one entry. */
export const EVICT_COUNT_MAX = 512;
/**
 * Writes to a shard without a budget are checked only once the shard is larger than this. Below this size, in-flight
 * writes can't push the shard over `SHARD_BYTES_MAX`, the hard limit for every shard.
 */
const UNCHECKED_BYTES_MAX = 3 * 1024 ** 3;
/** During a slot migration, the delay of a write rises from 0 at `UNCHECKED_BYTES_MAX` to this at `SHARD_BYTES_MAX`. */
const SLOWDOWN_MS_MAX = ADMISSION_WAIT_MS / 2;
/** The maximum number of eviction-only entries that one call of `admit` returns. */
const BARE_EVICTIONS_MAX = 4;
/** The fraction of the budget that may be evicted for what writes may turn out not to add. */
const UNSURE_SHARE = 1 / 64;
/** How far scripts may exceed the ceiling. Evictions only make room for a script's keys and arguments. */
const SCRIPT_OVERDRAFT_BYTES = 1024 * 1024;

/** An eviction that frees this fraction of the budget beyond what is needed may wait for a larger budget instead. */
const LARGE_VICTIM_RATIO = 1 / 4;

/** For this long after an eviction, a shard counts as full, whatever its leader's node has. Another of its nodes may be smaller. */
const FULL_FOR_MS = 60_000;

type BudgetLimits = Omit<Budget, 'version'>;

/** The limits that a shard's budget can grow to. Only a write beyond them is too large to be retried. */
export interface PossibleBudget extends BudgetLimits {
  /** The node's memory that is free, or that evictions can free. */
  readonly obtainableBytes: number;
}

type Verdict = 'admitted' | 'waits' | ErrorReason;

interface WaitingBatch {
  batch: WriteBatch;
  readonly sinceMs: MonoMs;
  /** The position of the first command that is still waiting, and its offset in the batch's data. */
  next: number;
  offset: number;
  /** The result of that command's last trial run, if it has had one. It is 'bound' if the upper bound will do. */
  trial: RealGrowth | 'bound' | null;
}

/**
 * Which commands may pass the first waiting write, apart from those that need no memory and move no values. Moves may
 * not if the write waits for the moves in flight. Overwrites may only if the write would lack memory even without the
 * writes in flight. A stream of either could otherwise keep it out forever. No write may pass one that waits for a trial run.
 */
type Passing = 'noWrites' | 'nothingElse' | 'moves' | 'movesAndOverwrites';

/**
 * Where a command's `need` comes from: its upper bound, a trial run that is exact if the command is the next write, or an
 * earlier trial run. It is 'unknown' until the writes in flight are applied.
 */
type Basis = 'bound' | 'exact' | 'outdated' | 'unknown';

/** An upper bound on how much a batch's commands add to the shard, whatever their keys contain. */
interface BatchGrowth {
  bytes: number;
  items: number;
  /** The part of that which is not for scripts. */
  unsureBytes: number;
  unsureItems: number;
  /** The number of commands that may remove a value from its key without freeing its memory, such as a rename. */
  moves: number;
  /** The number of commands other than reads. */
  writes: number;
}

export class WriteAdmission implements Admission, CommandSink {
  private waiting: WaitingBatch[] = [];
  private waitingBytes = 0;
  private waitingCount = 0;
  private readonly reservations: MemoryReservations;
  private readonly ceiling: MemoryCeiling;
  /**
   * Entries from earlier leaders, up to this index, may still change the shard's size. No write is admitted until they
   * are applied.
   */
  private settledIndex: LogIndex = 0;
  private due = false;
  /** The last admission attempt was blocked by a checkpoint in progress. */
  private waitsForCheckpoint = false;
  /** The last admission attempt failed while a long-running entry was only partly applied. */
  private waitsForEntry = false;
  /** The last admission attempt was blocked by the ceiling. */
  private waitsForCeiling = false;
  /** The last admission attempt delayed a write to slow its client down. */
  private isSlowed = false;
  private passing: Passing = 'moves';
  /** What the command or batch that is being decided needs. */
  private readonly need = new Amounts();
  /** The last eviction was caused by the item limit rather than the byte limit. */
  private evictsForCount = false;
  /** The evictor has found no victim yet, but there may be some in the pages that it hasn't reached. */
  private isSearching = false;
  /** When a write was last rejected because memory was full. */
  rejectedAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  /**
   * The last time that a write lacked memory. Unlike `rejectedAtMs`, this includes writes that go on to wait for a
   * larger budget.
   */
  lackedAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** The budget that the writes around that time needed. 0 means that they didn't lack any. */
  private readonly needed = { bytes: 0, items: 0 };
  /** If the shard holds more than this, it has stored the write that was larger than its whole budget. */
  private outgrownBytes = Infinity;
  /** The shard's budget may grow before this time, so writes that don't fit wait for it. */
  expectsBudgetUntilMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** See `ShardReplica.setPossibleBudget`. */
  possibleBudget: (() => PossibleBudget) | null = null;
  /** See `ShardReplica.setLeaseLimit`. */
  leaseLimit: LeaseAmount | null = null;
  /** Whether the node has memory beyond this shard's budget that is unused, or that other shards can free. */
  hasNodeSpareMemory = false;
  /** That memory would go to keys that are worth more than this. See `Evictor.marginalValue`. */
  spareMemoryValue = Infinity;
  /** Whether some of it is unused. */
  hasNodeUnusedMemory = false;
  private evictedAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** Whether a restore or a copy is the cluster's only writer, and the node has room for more of it. */
  isLoading = false;
  /**
   * The last budget version under which a write waited the whole `LONG_WAIT_MS` without getting enough memory. Later
   * writes don't wait for a larger budget until the version changes.
   */
  private finalBudgetVersion = 0;
  /** See `prepareBudget`. It also has the shard's lowest charge since then, and when that was reached. */
  private next: { readonly budget: Budget; readonly charge: number; readonly atMs: MonoMs } | null = null;
  private advancedAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** The items that the next `evict` command will remove. */
  private readonly victims: ItemRef[] = [];
  /** The shard's evictable bytes, or -1 if they haven't been counted for the entry that is being built. */
  private evictableBytes = -1;
  private readonly out = new ByteWriter(256);

  constructor(
    private readonly replica: ShardContext,
    private readonly host: HostServices,
  ) {
    this.reservations = new MemoryReservations(replica.kv);
    this.ceiling = new MemoryCeiling(host);
  }

  private get memory(): Kv {
    return this.replica.kv;
  }

  /** Whether `admit` should be called again, to retry waiting writes or to evict. */
  get isDue(): boolean {
    return this.due;
  }

  /** Whether writes are waiting, or the shard is over budget and can evict items. */
  get isBusy(): boolean {
    const { memory, reservations } = this;
    if (this.waiting.length > 0 || reservations.evictionsInFlight > 0) return true;
    if (memory.evictor === null) return false;
    return this.bytesToFree(0) + reservations.excessItems(0) > 0 || this.isOverNextBudget(0);
  }

  /**
   * Evicts in the background until the shard fits into its next budget. Call this repeatedly, and propose the budget once it
   * returns true. If a smaller budget came first, writes would wait for all of those evictions, and the scripts in flight
   * behind it would fail for lack of memory.
   */
  prepareBudget(budget: Budget): boolean {
    const nowMs = this.host.clock.monoMs();
    const memory = this.memory;
    if (this.next?.budget.version !== budget.version || memory.charge < this.next.charge)
      this.next = { budget, charge: memory.charge, atMs: nowMs };
    const mayEvict = memory.evictor !== null && !this.postponesEviction && !this.isBudgetTemporary;
    const isShrinking = mayEvict && !memory.keepsKeys() && nowMs - this.next.atMs < ADMISSION_WAIT_MS;
    if (isShrinking && this.isOverNextBudget(UNSURE_SHARE) && memory.evictableBytes() > 0) {
      this.wake();
      return false;
    }
    this.reservations.proposedBudget = budget;
    return true;
  }

  /** How far the shard is sure to exceed its next budget. */
  private get excessOverNextBudget(): { bytes: number; items: number } {
    const { reservations, next } = this;
    if (next === null || next.budget.version <= this.memory.budget.version) return NO_EXCESS;
    const { bytesMax, itemsMax } = next.budget;
    return {
      bytes: reservations.bytesWith(-reservations.unsureBytes) - (bytesMax || Infinity),
      items: reservations.itemsWith(-reservations.unsureItems) - (itemsMax || Infinity),
    };
  }

  /** `margin` is a fraction of that budget. */
  private isOverNextBudget(margin: number): boolean {
    if (this.next === null) return false;
    const { bytes, items } = this.excessOverNextBudget;
    return bytes > margin * this.next.budget.bytesMax || items > margin * this.next.budget.itemsMax;
  }

  /** The total that this replica has evicted as a leader. */
  get evicted(): Readonly<{ bytes: number; items: number }> {
    return this.reservations.evicted;
  }

  /** The budget to ask for. Asking again for a stored write would keep that memory from others after its key is gone. */
  get neededMemory(): Readonly<{ bytes: number; items: number }> {
    if (this.memory.charge > this.outgrownBytes) {
      this.needed.bytes = 0;
      this.outgrownBytes = Infinity;
    }
    return this.needed;
  }

  /** Records that a write needed a budget of `bytes` and `items`, so that the next memory report asks for it. */
  noteLack(bytes: number, items: number): void {
    const { needed } = this;
    const { bytesMax, itemsMax } = this.memory.budget;
    const nowMs = this.host.clock.monoMs();
    if (nowMs - this.lackedAtMs >= LONG_WAIT_MS) needed.bytes = needed.items = 0;
    this.lackedAtMs = nowMs;
    this.outgrownBytes = Infinity;
    if (bytes > (bytesMax || Infinity)) needed.bytes = Math.max(needed.bytes, Math.ceil(bytes));
    if (items > (itemsMax || Infinity)) needed.items = Math.max(needed.items, Math.ceil(items));
  }

  private get hasCeiling(): boolean {
    return this.ceiling.pressure !== MemoryPressure.none;
  }

  private updateCeiling(): void {
    if (!this.ceiling.mayChange) return;
    const shardBytes = this.isSettled ? this.reservations.bytesWith(0) : Infinity;
    this.ceiling.update(this.replica.configuration, shardBytes);
    if (this.memory.ownership.next !== null) this.ceiling.raiseTo(this.memory.charge);
  }

  private isBelowCeiling(more: number): boolean {
    const { ceiling } = this;
    if (!this.hasCeiling || more === 0) return true;
    return !ceiling.isCritical && this.reservations.bytesWith(more) <= ceiling.bytes;
  }

  /** How many bytes to evict, so that `more` bytes fit into the budget and below the ceiling. */
  private bytesToFree(more: number): number {
    const { reservations, ceiling } = this;
    const excessBytes = reservations.excessBytes(more);
    if (!this.hasCeiling) return excessBytes;
    // Nothing is evicted for a write that can't fit anyway.
    const wanted = ceiling.isCritical || more > ceiling.bytes ? 0 : more;
    return Math.max(excessBytes, reservations.bytesWith(wanted) - ceiling.bytes);
  }

  /** Called when this replica becomes leader. */
  restart(): void {
    this.reservations.restart();
    this.next = null;
    this.ceiling.takeOver(this.replica.configuration);
    this.due = false;
    this.settledIndex = this.replica.raft.lastIndex;
  }

  tick(): void {
    this.updateCeiling();
    const first = this.waiting[0];
    const isLate = first !== undefined && this.host.clock.monoMs() - first.sinceMs >= ADMISSION_WAIT_MS;
    const mustEvict = first === undefined && this.reservations.evictionsInFlight === 0 && this.isBusy;
    // Nothing notifies this class when a checkpoint finishes, so retry on every tick.
    if (isLate || mustEvict || this.waitsForCheckpoint || this.waitsForCeiling || this.isSlowed) this.wake();
  }

  /**
   * Queues the new batches and returns the batches that can be proposed now. `stampMs` is the timestamp for their log
   * entries.
   */
  admit(batches: readonly WriteBatch[], stampMs: number): readonly WriteBatch[] {
    this.due = this.waitsForCheckpoint = this.waitsForEntry = this.waitsForCeiling = this.isSlowed = false;
    this.passing = 'moves';
    const { memory } = this;
    const { bytesMax, itemsMax } = memory.budget;
    const isUnchecked = bytesMax === 0 && itemsMax === 0 && memory.charge < UNCHECKED_BYTES_MAX;
    this.updateCeiling();
    if (isUnchecked && !this.hasCeiling && this.waiting.length === 0 && !this.isOverNextBudget(0))
      return batches;
    for (const batch of batches) this.addWaiting(batch);
    this.reservations.claims.recount();
    let admitted: readonly WriteBatch[] = NO_ITEMS;
    let bareEvictions = 0;
    for (;;) {
      const first = this.waiting[0];
      this.isSlowed = first !== undefined && this.mustSlowDown(first, memory);
      if (this.isSlowed) break;
      const ready = first === undefined ? this.bareEviction(stampMs) : this.admitFrom(first, stampMs);
      if (ready === null && this.waiting[0] !== first) continue; // all of its commands were rejected
      if (ready === null) break;
      admitted = appended(admitted, ready);
      if (ready.sinks[0] !== this || ready.count > 1 || ++bareEvictions < BARE_EVICTIONS_MAX) continue;
      this.due ||= this.reservations.mayEvictMore(this.replica.batchesInFlightMax);
      break;
    }
    // Ticks end the wait. A quiesced group gets none, and there may be no proposal to wake it.
    if (this.waiting.length > 0 && this.replica.raft.quiesced) {
      this.replica.raft.wake(false);
      this.replica.markDirty();
    }
    return this.waiting.length === 0 ? admitted : this.withPassing(admitted, stampMs);
  }

  private mustSlowDown(item: WaitingBatch, memory: Kv): boolean {
    const excessBytes = memory.charge - UNCHECKED_BYTES_MAX;
    if (excessBytes <= 0 || !this.isBudgetTemporary) return false;
    const delayMs = (SLOWDOWN_MS_MAX * excessBytes) / (SHARD_BYTES_MAX - UNCHECKED_BYTES_MAX);
    return this.host.clock.monoMs() - item.sinceMs < delayMs && growthLeft(item, memory).bytes > 0;
  }

  /** Releases a batch's reservation after the batch was applied or failed to be appended. */
  release({ reservation }: WriteBatch): void {
    if (this.reservations.release(reservation as MemoryReservation | null) && this.waiting.length > 0)
      this.wake();
  }

  onApplied(index: LogIndex): void {
    if ((index === this.settledIndex || this.waitsForEntry) && this.waiting.length > 0) this.wake();
  }

  /** Removes and returns all waiting commands, because the replica lost leadership or is stopping. */
  takeWaiting(): WriteBatch[] {
    const left = this.waiting.map((item) => pickBatch(item.batch, item.next, item.offset));
    this.waiting = [];
    this.waitingBytes = this.waitingCount = 0;
    this.ceiling.reset();
    this.due = this.waitsForCheckpoint = this.waitsForCeiling = false;
    return left;
  }

  // ---- CommandSink: results of the `evict` commands ------------------------------------------------------------

  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = new ByteReader(bytes, start, end);
    if (reader.u8() !== Tag.int) return;
    this.host.metrics.evicted(this.evictsForCount ? 'items' : 'memory').inc(reader.u64());
    if (this.isBusy) this.wake();
  }

  onRejected(): void {
    // The batch wasn't appended, so `release` has already been called for it.
  }

  // ---- waiting writes ------------------------------------------------------------------------------------------

  private addWaiting(batch: WriteBatch): void {
    this.waiting.push({
      batch,
      sinceMs: this.host.clock.monoMs(),
      next: 0,
      offset: ENTRY_HEADER_BYTES,
      trial: null,
    });
    this.waitingBytes += batch.data.length;
    this.waitingCount += batch.count;
  }

  private get isSettled(): boolean {
    return this.replica.appliedIndex >= this.settledIndex;
  }

  /**
   * Schedules another admission attempt. Does nothing on a former leader, which may still be applying its evictions but
   * can't propose more.
   */
  private wake(): void {
    if (this.replica.raft.role !== 'leader') return;
    this.due = true;
    this.replica.markDirty();
  }

  /** Takes as many commands from the first waiting batch as can be proposed now. Returns null if there are none. */
  private admitFrom(item: WaitingBatch, stampMs: number): WriteBatch | null {
    const { batch } = item;
    const { reservations } = this;
    const reservation = reservations.create();
    const left = growthLeft(item, this.memory);
    this.beginEntry();

    const first = item.next;
    const firstOffset = item.offset;
    let rejected: number[] | null = null;
    // Fast path: usually all commands fit together and don't have to be checked individually.
    if (this.makeRoomForAll(left, reservation)) {
      reservations.add(reservation, this.need);
      if (left.moves > 0) reservations.claims.addMoves(reservation, left.moves);
      reservations.addInTurn(reservation, left.writes);
      this.waitsForCheckpoint = false;
      item.next = batch.count;
      item.offset = batch.data.length;
    }
    let mayFindVictims = true;
    while (item.next < batch.count) {
      const start = item.offset + 4;
      const end = start + readU32(batch.data, item.offset);
      const grows = this.estimate(batch.data, start, end, reservation);
      const basis = grows ? this.refineEstimate(item, start, end, stampMs) : 'bound';
      const mayEvict = grows && basis !== 'unknown' && mayFindVictims;
      if (mayEvict && !this.isTooLarge(this.memory.budget) && !this.isTooUnsure) {
        const eviction = this.reserveVictims(
          reservation,
          growth.isEstimate || this.mayEvictEnough ? this.need : NO_NEED,
        );
        if (eviction === 'tookClaimed') continue;
        mayFindVictims = eviction !== 'foundNone';
      }
      const verdict = grows ? this.decideOn(basis, item) : 'admitted';
      if (verdict === 'waits') break;
      // A script (whose growth is only an estimate) may free memory, so it must be able to run when memory is full.
      if (verdict === 'admitted' || growth.isEstimate) {
        reservations.add(reservation, this.need);
        reservations.noteCommand(reservation, batch.data, start, end);
        if (isWriteOp(batch.data[start] as number)) reservations.addInTurn(reservation, 1);
      } else {
        (rejected ??= []).push(item.next);
        this.reject(batch, item.next, verdict, start, end);
      }
      item.next++;
      item.offset = end;
      item.trial = null;
      // A later command's victims would be evicted first, and might include this one's keys.
      if (basis === 'exact' && verdict === 'admitted') break;
    }
    reservations.claims.dropOpen();

    const count = item.next - first - (rejected?.length ?? 0);
    const isDone = item.next === batch.count;
    this.waitingCount -= item.next - first;
    this.waitingBytes -= item.offset - firstOffset;
    if (isDone) {
      this.waiting.shift();
      this.waitingBytes -= ENTRY_HEADER_BYTES;
    }
    // A batch without commands must still be proposed, because its timestamp advances the log time.
    if (count === 0 && this.victims.length === 0 && batch.count > 0) {
      if (rejected === null || !this.mustAdvanceTime()) return null;
    }
    const taken =
      rejected === null && first === 0 && isDone
        ? batch
        : pickBatch(batch, first, firstOffset, item.next, rejected);
    return this.complete(taken, reservation, stampMs);
  }

  /**
   * Whether to append an entry although all of its writes were rejected. What the shard keeps for dead clients expires
   * only while entries are applied, and would otherwise keep the shard full forever.
   */
  private mustAdvanceTime(): boolean {
    const nowMs = this.host.clock.monoMs();
    if (this.memory.keptCharge === 0 || nowMs - this.advancedAtMs < ADMISSION_WAIT_MS) return false;
    this.advancedAtMs = nowMs;
    return true;
  }

  /**
   * Tries to make room for a batch's upper bound, which takes no lookups. The bound may be far too high, so it may use
   * only half of the free memory, or half of what may be evicted for unsure growth. The rest is for writes that a
   * lookup can't make sure.
   */
  private makeRoomForAll(left: BatchGrowth, reservation: MemoryReservation): boolean {
    const { need, reservations, bytesMax } = this;
    const { budget, charge, itemCount } = this.memory;
    need.setBound(left.bytes, left.items, left.unsureBytes, left.unsureItems);
    const bytes = left.unsureBytes === 0 ? -Infinity : 2 * (reservations.unsureBytes + left.unsureBytes);
    const hasItems = left.unsureItems > 0 && budget.itemsMax > 0;
    const items = hasItems ? 2 * (reservations.unsureItems + left.unsureItems) : -Infinity;
    if (this.isTooLarge(budget)) return false;
    if (bytes <= UNSURE_SHARE * bytesMax && items <= UNSURE_SHARE * budget.itemsMax) {
      if (this.mayEvictEnough) this.reserveVictims(reservation, need);
    } else if (bytes > bytesMax - charge || items > budget.itemsMax - itemCount) {
      return false;
    }
    return this.fitsBudget && this.isSettled && !this.isPinnedExcess && this.isBelowCeiling(left.bytes);
  }

  /** Sets `need` for one request, from the values that its keys have. Returns whether it needs any memory. */
  private estimate(bytes: Uint8Array, start: number, end: number, reservation: MemoryReservation): boolean {
    const { need } = this;
    const { claims } = this.reservations;
    const { request } = claims;
    claims.open(reservation);
    const grows = growthIn(this.memory, bytes, start, end, claims);
    const { scriptBytes, scriptItems, indexBytes } = growth;
    // A prefix limit may give a lower bound. When memory is critical, even an overwrite takes too much of it.
    const isBoundLower = growth.bytes < request.bytes.max + scriptBytes + indexBytes;
    if (growth.isEstimate || isBoundLower || this.ceiling.isCritical) {
      // A write that is sure to exceed its prefix's limit adds nothing, unless a write ahead of it makes room.
      const exceedsPrefix = isBoundLower && request.bytes.max - request.bytes.unsure > growth.bytes;
      const willFail = exceedsPrefix && this.reservations.writesInTurn === 0 && !this.memory.rules.hasTier;
      claims.dropOpen();
      if (willFail) need.reset();
      else this.needBound();
    } else {
      need.setBound(scriptBytes + indexBytes, scriptItems, indexBytes, 0);
      need.add(request);
    }
    return grows;
  }

  /** Lowers `need` to what a trial run adds, if evicting for the bound might free more than `UNSURE_SHARE` too much. */
  private refineEstimate(item: WaitingBatch, start: number, end: number, stampMs: number): Basis {
    const { need } = this;
    const memory = this.memory;
    const { trial } = item;
    if (trial === 'bound' || growth.isEstimate || memory.evictor === null) return 'bound';
    if (memory.rules.hasTier || this.ceiling.isCritical || this.isTooLarge(memory.budget)) return 'bound';
    if (!this.lacksMemory || this.isWithinSlack(need.bytes.max, need.items.max)) return 'bound';
    const [bytesMax, itemsMax] = [need.bytes.max, need.items.max];
    const isNext = this.isNextWrite;
    if (trial !== null) {
      this.needReal(trial);
      if (!isNext || this.lacksMemory) return 'outdated';
    } else if (!isNext) {
      // A write that looks sure doesn't wait, unless the applied state says that it is not.
      if (memory.isPaused || !this.isWithinSlack(need.bytes.unsure, need.items.unsure)) return 'unknown';
    }
    const real = memory.realGrowthOf(item.batch.data, start, end, stampMs);
    if (
      real === null ||
      (trial === null && this.isWithinSlack(bytesMax - real.bytes, itemsMax - real.items))
    ) {
      item.trial = 'bound';
      if (trial !== null) this.needBound();
      return 'bound';
    }
    item.trial = real;
    this.needReal(real);
    return isNext ? 'exact' : 'outdated';
  }

  /** Whether the shard's state is what the command will find. */
  private get isNextWrite(): boolean {
    return this.isSettled && !this.reservations.hasWrites && !this.memory.isPaused;
  }

  private get lacksMemory(): boolean {
    return this.bytesToFree(this.need.bytes.max) + this.reservations.excessItems(this.need.items.max) > 0;
  }

  private isWithinSlack(bytes: number, items: number): boolean {
    const itemsMax = this.memory.budget.itemsMax || Infinity;
    return bytes <= UNSURE_SHARE * this.bytesMax && items <= Math.ceil(UNSURE_SHARE * itemsMax);
  }

  private needReal({ bytes, items }: RealGrowth): void {
    const { need } = this;
    this.reservations.claims.dropOpen();
    need.setBound(bytes + growth.indexBytes, items, 0, 0);
    // A checkpoint may pin what the write replaces.
    need.bytes.reused = Math.max(0, growth.bytes - need.bytes.max);
  }

  /** Sets `need` to the upper bound in `growth`. */
  private needBound(): void {
    this.need.setBound(growth.bytes, growth.items, growth.unsureBytes, growth.unsureItems);
  }

  private get bytesMax(): number {
    const bytesMax = shardBytesMax(this.memory.budget);
    return this.hasCeiling ? Math.min(bytesMax, this.ceiling.bytes) : bytesMax;
  }

  private get fitsBudget(): boolean {
    const { reservations, need } = this;
    return reservations.excessBytes(need.bytes.max) === 0 && reservations.excessItems(need.items.max) === 0;
  }

  /** A checkpoint pins the values that are replaced, so their memory isn't reused. */
  private get isPinnedExcess(): boolean {
    return this.reservations.isPinnedExcess(this.need.bytes.max + this.need.bytes.reused);
  }

  private isTooLarge(budget: BudgetLimits): boolean {
    const { bytes, items } = this.need;
    const { itemsMax } = budget;
    return (
      bytes.max + bytes.reused > shardBytesMax(budget) ||
      (itemsMax > 0 && items.max + items.reused > itemsMax)
    );
  }

  /** How much less may be needed once the writes in flight are applied, of which `unsure` is the unsure growth. */
  private mayVanish(unsure: number, need: Amount): number {
    return unsure + (this.reservations.claims.hasMoves ? need.ifMoved : 0);
  }

  /** How much of that is beyond `UNSURE_SHARE` of the limit. Nothing is evicted for it. */
  private unsureExcess(unsure: number, need: Amount, limit: number): number {
    return Math.max(0, Math.min(this.mayVanish(unsure, need), unsure + need.unsure - UNSURE_SHARE * limit));
  }

  /** Whether making room for the command would evict more than `UNSURE_SHARE` for unsure growth. */
  private get isTooUnsure(): boolean {
    const { reservations, need } = this;
    const { budget, evictor } = this.memory;
    if (evictor === null || growth.isEstimate) return false;
    const bytes = this.unsureExcess(reservations.unsureBytes, need.bytes, this.bytesMax);
    const items = this.unsureExcess(reservations.unsureItems, need.items, budget.itemsMax);
    return (
      (bytes > 0 && this.bytesToFree(need.bytes.max) > 0) ||
      (items > 0 && reservations.excessItems(need.items.max) > 0)
    );
  }

  /** Whether the command lacks memory, and must see what the writes in flight really add before it evicts or fails. */
  private get awaitsRealGrowth(): boolean {
    const { reservations, need } = this;
    const { budget, isPaused } = this.memory;
    const bytes = this.bytesToFree(need.bytes.max);
    const items = reservations.excessItems(need.items.max);
    if (bytes + items === 0 || growth.isEstimate || isPaused) return false;
    if (this.ceiling.isCritical || this.isTooLarge(budget)) return false;
    const mayFit =
      bytes <= this.mayVanish(reservations.unsureBytes, need.bytes) &&
      items <= this.mayVanish(reservations.unsureItems, need.items);
    return mayFit || this.isTooUnsure;
  }

  /** Like `decide`, but a command that has had a trial run is admitted only if that run is exact. */
  private decideOn(basis: Basis, item: WaitingBatch): Verdict {
    if (basis !== 'unknown') {
      const verdict = this.decide(item);
      if (verdict !== 'admitted' || basis === 'bound' || (basis === 'exact' && this.isNextWrite))
        return verdict;
    } else if (this.isHarmlessOverwrite()) return 'admitted';
    if (this.hasWaitedForWrites(item)) return 'OVERLOADED';
    this.waitsForEntry = this.memory.isPaused;
    this.passing = 'noWrites';
    return 'waits';
  }

  /** The queue's length is no reason to fail, because the writes in flight are all that the command waits for. */
  private hasWaitedForWrites({ sinceMs }: WaitingBatch): boolean {
    return this.host.clock.monoMs() - sinceMs >= LONG_WAIT_MS || this.hasTooManyBytes;
  }

  /** Decides whether to admit the command last passed to `estimate`. */
  private decide(item: WaitingBatch): Verdict {
    if (this.awaitsRealGrowth) {
      if (this.isHarmlessOverwrite()) return 'admitted';
      if (this.hasWaitedForWrites(item)) return 'OVERLOADED';
      this.passing = this.need.bytes.ifMoved > 0 ? 'nothingElse' : 'moves';
      return 'waits';
    }
    let verdict = this.decideByBudget(item);
    if (verdict === 'admitted' && !this.isBelowCeiling(this.need.bytes.max))
      verdict = this.decideByCeiling(item);
    if (verdict === 'waits') this.passing = this.lacksMoreThanReserved ? 'movesAndOverwrites' : 'moves';
    return verdict;
  }

  private decideByCeiling({ sinceMs }: WaitingBatch): Verdict {
    const { ceiling, reservations } = this;
    const { isCritical } = ceiling;
    if (!isCritical && reservations.mayOverwrite(this.need.bytes.max) && this.memory.addsNothing())
      return 'admitted';
    // Nothing is evicted while an entry is paused.
    const mayEvictSoon = this.replica.kv.isPaused && this.memory.evictor !== null;
    const isEvicting =
      !isCritical && (reservations.evictionsInFlight > 0 || this.isSearching || mayEvictSoon);
    if ((isEvicting || ceiling.mayEndSoon) && !this.isWaitOver(sinceMs)) {
      this.waitsForCeiling = true;
      return 'waits';
    }
    // Scripts are checked when they run, because only then is it known whether they drain a queue.
    return growth.scriptItems === growth.items ? 'admitted' : 'LOW_MEMORY';
  }

  private get isQueueFull(): boolean {
    return this.hasTooManyBytes || this.waitingCount > WAITING_COUNT_MAX;
  }

  /** One command may wait, however large it is. */
  private get hasTooManyBytes(): boolean {
    return this.waitingBytes > WAITING_BYTES_MAX && this.waitingCount > 1;
  }

  private isWaitOver(sinceMs: MonoMs): boolean {
    return this.host.clock.monoMs() - sinceMs >= ADMISSION_WAIT_MS || this.isQueueFull;
  }

  private decideByBudget({ sinceMs }: WaitingBatch): Verdict {
    const { reservations, isSettled } = this;
    const { budget, evictor } = this.memory;
    if (this.isTooLarge(budget)) {
      const possible = this.possibleBudget?.();
      if (possible === undefined || this.isTooLarge(possible)) return 'TOO_LARGE';
      if (this.mayPassWhileFull()) return 'admitted';
      // Other shards must not evict for a write that wouldn't fit anyway.
      if (this.need.bytes.max > possible.obtainableBytes)
        return this.isBudgetTemporary ? 'MEMORY_SHARE_EXCEEDED' : 'OUT_OF_MEMORY';
      this.noteLackOfWrite();
      this.outgrownBytes = Math.max(shardBytesMax(budget), this.memory.charge);
      return this.awaitBudget(sinceMs) ?? 'MEMORY_SHARE_EXCEEDED';
    }
    const fits = this.fitsBudget;
    this.waitsForCheckpoint = fits && this.isPinnedExcess;
    if (isSettled && fits && !this.waitsForCheckpoint) return 'admitted';
    const nowMs = this.host.clock.monoMs();
    const isWaitOver = this.isWaitOver(sinceMs);
    this.waitsForEntry = !fits && this.replica.kv.isPaused;
    if (this.waitsForEntry) return isWaitOver ? 'OVERLOADED' : 'waits';
    const isEvictionOver = isSettled ? !this.mayFreeMemory : evictor === null || this.postponesEviction;
    if (!isWaitOver && !(isSettled && !fits && isEvictionOver)) return 'waits';
    // A new leader starts to evict once it knows the shard's size.
    const isEvictionSlow =
      !isEvictionOver && (reservations.evictionsInFlight > 0 || this.isSearching || !isSettled);
    if (!fits && !isEvictionSlow) this.noteLackOfWrite();
    if (this.mayPassWhileFull()) return 'admitted';
    // Only a checkpoint or an earlier leader's entries are in the way.
    if (fits) return 'OVERLOADED';
    const mayWaitLonger = nowMs - sinceMs < LONG_WAIT_MS;
    if (isEvictionSlow && !growth.isEstimate)
      return mayWaitLonger && !this.isQueueFull ? 'waits' : 'OVERLOADED';
    const verdict = this.awaitBudget(sinceMs);
    if (verdict !== null) return verdict;
    if (isLargestBudget(budget) && reservations.excessBytes(this.need.bytes.max) > 0) return 'SHARD_FULL';
    // A budget also fails to grow without a coordinator, or while another shard has no leader.
    return this.hasNodeSpareMemory ? 'MEMORY_SHARE_EXCEEDED' : 'OUT_OF_MEMORY';
  }

  private noteLackOfWrite(): void {
    const { itemsMax } = this.memory.budget;
    const { reservations, need } = this;
    this.noteLack(
      reservations.bytesWith(need.bytes.max),
      itemsMax + reservations.excessItems(need.items.max),
    );
  }

  /** Returns null if a write that has waited since `sinceMs` can't expect a larger budget. */
  private awaitBudget(sinceMs: MonoMs): Verdict | null {
    if (!this.mayBudgetGrow) return null;
    const nowMs = this.host.clock.monoMs();
    if (!this.isLoading && this.isFilling && this.memory.evictor !== null) {
      // If no memory comes, the write evicts after all.
      if (nowMs - sinceMs >= LONG_WAIT_MS - ADMISSION_WAIT_MS || this.hasTooManyBytes) {
        this.evictedAtMs = nowMs;
        this.wake();
      }
      return 'waits';
    }
    if (nowMs - sinceMs < LONG_WAIT_MS) return this.isQueueFull ? 'OVERLOADED' : 'waits';
    this.finalBudgetVersion = this.memory.budget.version;
    return null;
  }

  /**
   * Whether waiting may bring the memory that the write lacks, other than through a larger budget. The
   * evictor has just been asked for victims, so there are none if no eviction is in flight and its search is over.
   */
  private get mayFreeMemory(): boolean {
    const { reservations } = this;
    if (this.memory.evictor === null || this.postponesEviction) return false;
    if (reservations.evictionsInFlight > 0) return true;
    // A script runs even when memory is full. If it waited, so would every script that takes jobs from a full queue.
    if (growth.isEstimate) return false;
    if (this.isSearching) return true;
    // The writes ahead of it may delete keys, or add evictable ones. Those that pass it don't count, because they may
    // never end.
    return reservations.writesInTurn > 0 || !this.lacksMoreThanReserved;
  }

  /** Whether the growth wouldn't fit even if the writes in flight turned out to add nothing. */
  private get lacksMoreThanReserved(): boolean {
    const { reservations, need } = this;
    return (
      this.bytesToFree(need.bytes.max) > reservations.bytes ||
      reservations.excessItems(need.items.max) > reservations.items
    );
  }

  /** Whether a slot migration has temporarily reduced the budgets of all shards. */
  private get isBudgetTemporary(): boolean {
    return this.host.clock.monoMs() < this.expectsBudgetUntilMs;
  }

  /**
   * Whether writes wait for a larger budget instead of evicting. A burst may fill one shard faster than the shares follow, and
   * would otherwise lose keys although they all fit. A restore or a copy never evicts while it can expect more memory.
   */
  get postponesEviction(): boolean {
    return (this.isLoading || this.isFilling) && this.mayBudgetGrow;
  }

  /** Whether the shard is within its budget, hasn't evicted lately, and could grow into unused memory. */
  private get isFilling(): boolean {
    const { reservations } = this;
    if (!this.hasNodeUnusedMemory || this.hasCeiling || this.isBudgetTemporary) return false;
    if (this.host.clock.monoMs() - this.evictedAtMs < FULL_FOR_MS || this.isOverNextBudget(0)) return false;
    return (
      reservations.excessBytes(-reservations.bytes) + reservations.excessItems(-reservations.items) === 0
    );
  }

  private get mayBudgetGrow(): boolean {
    const { budget } = this.memory;
    const isExpected = this.hasNodeSpareMemory || this.isLoading || this.isBudgetTemporary;
    return isExpected && budget.version > this.finalBudgetVersion;
  }

  /**
   * Whether a write may run although memory is full, because it goes straight to disk or replaces a value that is at
   * least as large.
   */
  private mayPassWhileFull(): boolean {
    return this.memory.mayWriteToDisk() || this.isHarmlessOverwrite();
  }

  private isHarmlessOverwrite(): boolean {
    const { reservations } = this;
    if (!this.isSettled || reservations.isPinnedExcess(0)) return false;
    const { bytes, items } = this.need;
    if (bytes.max === 0 && items.max === 0) return true;
    return reservations.mayOverwrite(bytes.max) && this.memory.addsNothing();
  }

  private reject(batch: WriteBatch, i: number, reason: ErrorReason, start: number, end: number): void {
    const node = reason === 'LOW_MEMORY' ? this.ceiling.node : 0;
    if (reason === 'OVERLOADED') this.host.metrics.overloaded('log').inc();
    // The node that is low on memory reports that itself.
    if (isLackOfMemory(reason) && node === 0) this.rejectedAtMs = this.host.clock.monoMs();
    (batch.sinks[i] as CommandSink).onRejected(
      batch.tokens[i] as number,
      reason,
      node,
      batch.data,
      start,
      end,
    );
  }

  // ---- commands that pass the waiting writes -------------------------------------------------------------------

  /** Moves the commands that don't have to wait from the waiting batches to `admitted`, and rejects the withdrawn ones. */
  private withPassing(admitted: readonly WriteBatch[], stampMs: number): readonly WriteBatch[] {
    const { reservations } = this;
    const line = new WaitingLine(this.replica.kv);
    for (const item of this.waiting) {
      const { batch, next, offset } = item;
      const reservation = reservations.create();
      const leaving: number[] = [];
      const notPassing: number[] = [];
      for (let i = next, end = offset; i < batch.count; i++) {
        const start = end + 4;
        end = start + readU32(batch.data, end);
        const queueId = batch.queueIds[i] as number;
        if (batch.sinks[i]?.isWithdrawn === true) {
          this.reject(batch, i, 'DEADLINE_EXCEEDED', start, end);
          notPassing.push(i);
          this.wake();
        } else if (line.hasQueue(queueId) || !this.mayPass(batch.data, start, end, line)) {
          line.add(queueId, batch.data, start, end);
          notPassing.push(i);
          continue;
        } else {
          reservations.add(reservation, this.need);
          reservations.noteCommand(reservation, batch.data, start, end);
          if (isWriteOp(batch.data[start] as number)) reservations.addPassed(reservation);
        }
        if (i === next) item.trial = null;
        leaving.push(i);
        this.waitingCount--;
        this.waitingBytes -= 4 + end - start;
      }
      if (leaving.length === 0) continue;
      const taken = pickBatch(batch, next, offset, batch.count, notPassing);
      item.batch = pickBatch(batch, next, offset, batch.count, leaving);
      item.next = 0;
      item.offset = ENTRY_HEADER_BYTES;
      if (taken.count > 0) {
        const ready = withReservation(this.withLimits(taken, stampMs, reservation), stampMs, reservation);
        admitted = appended(admitted, ready);
      }
      if (item.batch.count > 0) continue;
      // The next write may be one that doesn't have to wait.
      if (item === this.waiting[0]) this.wake();
      this.waiting = this.waiting.filter((other) => other !== item);
      this.waitingBytes -= ENTRY_HEADER_BYTES;
    }
    return admitted;
  }

  /** Whether the command may pass other clients' commands. If so, `need` is what it has to reserve. */
  private mayPass(bytes: Uint8Array, start: number, end: number, line: WaitingLine): boolean {
    if (this.passing === 'noWrites' && isWriteOp(bytes[start] as number)) return false;
    const grows = growthIn(this.memory, bytes, start, end);
    this.needBound();
    if (grows)
      return this.passing === 'movesAndOverwrites' && !this.ceiling.isCritical && this.isHarmlessOverwrite();
    if (this.passing === 'nothingElse' && mayMoveValues(bytes, start, end)) return false;
    // The waiting commands have left the lock queue. If one of their keys were locked now, they would fail.
    return bytes[start] !== Op.prepare || !line.usesKeysOf(bytes, start, end);
  }

  // ---- evictions -----------------------------------------------------------------------------------------------

  /** Builds an eviction-only entry for a shard that is over its budget or its next one, while no writes are waiting. */
  private bareEviction(stampMs: number): WriteBatch | null {
    const reservation = this.reservations.create();
    this.beginEntry();
    this.reserveVictims(reservation, NO_NEED, this.excessOverNextBudget);
    return this.victims.length === 0 ? null : this.complete(EMPTY_BATCH, reservation, stampMs);
  }

  private beginEntry(): void {
    if (this.victims.length > 0) this.victims.length = 0;
    this.isSearching = false;
    this.evictableBytes = -1;
  }

  /** Whether evictions can make room for `need`. If they can't, they would only empty the cache. */
  private get mayEvictEnough(): boolean {
    const lackedBytes = this.bytesToFree(this.need.bytes.max);
    if (lackedBytes === 0) return true;
    const memory = this.memory;
    // The count is incomplete while a rule scans its keys.
    if (this.evictableBytes < 0)
      this.evictableBytes = memory.rules.list.some(({ usage }) => usage.isScanning)
        ? Infinity
        : memory.evictableBytes();
    return lackedBytes <= this.evictableBytes - this.reservations.freedBytes;
  }

  /** Adds items to `victims`, so that `need` fits. After `tookClaimed`, the open request must be estimated again. */
  private reserveVictims(
    reservation: MemoryReservation,
    need: Amounts,
    atLeast = NO_EXCESS,
  ): 'notTried' | 'foundNone' | 'took' | 'tookClaimed' {
    const { reservations } = this;
    let bytes = this.bytesToFree(need.bytes.max);
    let items = reservations.excessItems(need.items.max);
    if (bytes === 0 && items === 0 && atLeast.bytes <= 0 && atLeast.items <= 0) return 'notTried';
    const { evictor, budget } = this.memory;
    if (evictor === null || !this.isSettled) return 'notTried';
    if (this.replica.kv.isPaused || this.postponesEviction) return 'notTried';
    bytes -= this.unsureExcess(reservations.unsureBytes, need.bytes, this.bytesMax);
    items -= Math.ceil(this.unsureExcess(reservations.unsureItems, need.items, budget.itemsMax));
    bytes = Math.max(bytes, atLeast.bytes);
    items = Math.max(items, atLeast.items);
    const countMax = EVICT_COUNT_MAX - this.victims.length;
    if ((bytes <= 0 && items <= 0) || countMax === 0) return 'notTried';
    const victims: ItemRef[] = [];
    let freedBytes = 0;
    // Try twice before failing a write, because the first attempt skips victims whose log entries were lost.
    const triesMax = need.bytes.max + need.items.max > 0 && reservations.evictionsInFlight === 0 ? 2 : 1;
    for (let tries = 0; tries < triesMax && victims.length === 0; tries++) {
      if (bytes > 0) freedBytes += evictor.choose(bytes, countMax, victims);
      const missing = Math.min(countMax, items) - victims.length;
      if (missing > 0) freedBytes += evictor.choose(Number.MAX_SAFE_INTEGER, missing, victims);
    }
    if (victims.length === 0) {
      // If few keys are evictable, the search takes several turns. Evictions in flight wake the writes themselves.
      this.isSearching = reservations.evictionsInFlight === 0 && evictor.isSearching;
      if (this.isSearching) this.wake();
      return 'foundNone';
    }
    if (need.bytes.max > 0 && this.isWorthMoreMemory(freedBytes, bytes)) return 'foundNone';
    this.victims.push(...victims);
    this.evictedAtMs = this.host.clock.monoMs();
    reservations.addFreed(reservation, freedBytes, victims.length);
    this.evictsForCount = bytes <= 0;
    return reservations.claims.addVictims(reservation, victims) ? 'tookClaimed' : 'took';
  }

  /**
   * Whether to wait for a larger budget instead of evicting a very large key. A growing key pushes out the rest of its
   * shard, and would be next before the coordinator has noticed, even if it is the node's busiest key.
   */
  private isWorthMoreMemory(freedBytes: number, neededBytes: number): boolean {
    const { budget, evictor } = this.memory;
    const isLarge = freedBytes - neededBytes > LARGE_VICTIM_RATIO * (budget.bytesMax || Infinity);
    if (!isLarge || evictor === null || !this.mayBudgetGrow || this.isBudgetTemporary) return false;
    return evictor.marginalValue(this.host.clock.monoMs(), freedBytes, 0) > this.spareMemoryValue;
  }

  /** Returns the final batch to propose, including its `evict` command if there is one. */
  private complete(admitted: WriteBatch, reservation: MemoryReservation, stampMs: number): WriteBatch {
    const batch = this.withLimits(admitted, stampMs, reservation);
    if (this.victims.length === 0) return withReservation(batch, stampMs, reservation);
    this.out.reset();
    this.memory.encodeEviction(this.victims, this.out);
    return withLeadingCommand(batch, this.out, this, stampMs, reservation);
  }

  private withLimits(admitted: WriteBatch, stampMs: number, reservation: MemoryReservation): WriteBatch {
    const batch = this.withCeiling(admitted, stampMs, reservation);
    const { leaseLimit, reservations, out } = this;
    if (leaseLimit === null || reservation.writesInTurn + reservation.passedWrites === 0) return batch;
    // Most entries can't reach the limit, and don't have to carry it. There is no telling what a script stores.
    const { leases, results } = this.memory;
    const isNear =
      2 * (Math.max(leases.bytes, results.bytes) + reservations.bytes) > leaseLimit.bytes ||
      2 * (Math.max(leases.items, results.items) + reservations.items) > leaseLimit.items;
    if (!isNear && !reservations.claims.hasMoves) return batch;
    out.reset();
    encodeLimitLeases(out, leaseLimit);
    return withLeadingCommand(batch, out, NO_REPLY, stampMs, reservation);
  }

  /** Tells the replicas the ceiling, if there is one, so that they all fail the same scripts. */
  private withCeiling(batch: WriteBatch, stampMs: number, reservation: MemoryReservation): WriteBatch {
    const { ceiling, out } = this;
    if (!this.hasCeiling || batch.count === 0) return batch;
    const isClosed = ceiling.isCritical || ceiling.bytes === Infinity;
    out.reset();
    encodeSetCeiling(out, isClosed ? 0 : Math.ceil(ceiling.bytes) + SCRIPT_OVERDRAFT_BYTES);
    return withLeadingCommand(batch, out, NO_REPLY, stampMs, reservation);
  }
}

const NO_NEED = new Amounts();
const NO_EXCESS = { bytes: 0, items: 0 };
const footprint = new Footprint();

/** The commands that keep waiting, up to the one that `withPassing` is looking at. */
class WaitingLine {
  private readonly queueIds = new Set<number>();
  /** The commands whose keys aren't in `keys` yet. They are read only if a `prepare` asks. */
  private readonly unread: { readonly bytes: Uint8Array; readonly start: number; readonly end: number }[] =
    [];
  private readonly keys = new LockTable();

  constructor(private readonly hasher: KeyHasher) {}

  add(queueId: number, bytes: Uint8Array, start: number, end: number): void {
    if (queueId !== NO_QUEUE) this.queueIds.add(queueId);
    this.unread.push({ bytes, start, end });
  }

  hasQueue(queueId: number): boolean {
    return this.queueIds.has(queueId);
  }

  usesKeysOf(bytes: Uint8Array, start: number, end: number): boolean {
    for (const each of this.unread.splice(0)) this.keys.add(this.keysOf(each.bytes, each.start, each.end));
    return this.keys.blocks(this.keysOf(bytes, start, end));
  }

  private keysOf(bytes: Uint8Array, start: number, end: number): Footprint {
    const keys = footprint.read(this.hasher, bytes, start, end);
    keys.isWholeShard ||= keys.isUncertain;
    return keys;
  }
}

const EMPTY_BATCH: WriteBatch = {
  data: new Uint8Array(ENTRY_HEADER_BYTES),
  count: 0,
  sinks: [],
  tokens: [],
  queueIds: [],
  readBarrier: 0,
  reads: 0,
  reservation: null,
};

/** Like `growthOf`, but caps the growth at what the prefix rules for the command's key allow. */
function growthIn(
  memory: Kv,
  bytes: Uint8Array,
  start: number,
  end: number,
  claims: KeyClaims | null = null,
): boolean {
  if (!growthOf(bytes, start, end, memory, claims)) return false;
  if (memory.rules.hasLimits) limitGrowth(memory.rules);
  return true;
}

/** Returns the total growth of the batch's waiting commands. */
function growthLeft({ batch, next, offset }: WaitingBatch, memory: Kv): BatchGrowth {
  const sum = { bytes: 0, items: 0, unsureBytes: 0, unsureItems: 0, moves: 0, writes: 0 };
  for (let i = next, from = offset; i < batch.count; i++) {
    const end = from + 4 + readU32(batch.data, from);
    if (growthIn(memory, batch.data, from + 4, end)) {
      sum.bytes += growth.bytes;
      sum.items += growth.items;
      sum.unsureBytes += growth.unsureBytes;
      sum.unsureItems += growth.unsureItems;
    }
    if (mayMoveValues(batch.data, from + 4, end)) sum.moves++;
    if (isWriteOp(batch.data[from + 4] as number)) sum.writes++;
    from = end;
  }
  return sum;
}
