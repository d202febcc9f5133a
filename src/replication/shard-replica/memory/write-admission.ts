/**
 * Before a leader appends a write, it checks that the write fits into the shard's memory (docs/design/memory.md#admission).
 * The rules are in decide.ts. This class takes each write through these steps, and builds the entries:
 *
 *   waiting-line.ts     every batch joins the line, and normally leaves it in the same call
 *   need-estimator.ts   finds out what the first write needs
 *   decide.ts           compares that with the shard's ledger and the node's outlook: admit, evict, wait or reject
 *   victim-picker.ts    chooses what to evict, in the same entry
 *
 * Two shortcuts come first. A small shard without a limit checks nothing, and a batch whose upper bound fits is admitted
 * as a whole.
 *
 * The applied items plus this leader's writes in flight stay within the budget. Only overwrites, scripts and writes
 * that go to disk may exceed it.
 */
import {
  appended,
  assert,
  ENTRY_HEADER_BYTES,
  isLackOfMemory,
  NO_ITEMS,
  readU32,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { SHARD_BYTES_MAX, type Budget } from '../../../shard/store/index.js';
import {
  endBatch,
  pickBatch,
  withReservation,
  type Admission,
  type CommandSink,
  type HostServices,
  type WriteBatch,
} from '../../group/index.js';
import type { ShardContext } from '../shard-context.js';
import { ShortageRecord, type AdmissionReport } from './admission-report.js';
import { decide, DECISIONS, isFull, SHORT_WAIT_MS, type Decision, type Reason } from './decide.js';
import { EntryLimits } from './entry-limits.js';
import { LedgerKeeper } from './ledger-keeper.js';
import {
  awaitsFirstBudget,
  canEvictEnough,
  fitsBudget,
  hasCeiling,
  isBelowCeiling,
  isBlockedByCheckpoint,
  isBudgetReduced,
  isEvictionOn,
  isLargerThan,
  isOverNextBudget,
  mayBudgetGrow,
  roomOf,
  SLACK_SHARE,
  usableBytes,
  type Ledger,
} from './ledger.js';
import { NeedEstimator } from './need-estimator.js';
import { NO_NEED } from './need.js';
import type { NodeOutlook } from './outlook.js';
import type { MemoryReservation } from './reservation.js';
import { VictimPicker } from './victim-picker.js';
import { WaitingLine, whoMayPass, yieldsToSmaller, type Passing, type WaitingBatch } from './waiting-line.js';

/**
 * Writes to a shard without a budget are checked only once the shard is larger than this. Below this size, in-flight
 * writes can't push the shard over `SHARD_BYTES_MAX`, the hard limit for every shard.
 */
const UNCHECKED_BYTES_MAX = 3 * 1024 ** 3;
/** During a slot migration, the delay of a write rises from 0 at `UNCHECKED_BYTES_MAX` to this at `SHARD_BYTES_MAX`. */
const SLOWDOWN_MS_MAX = SHORT_WAIT_MS / 2;
/** The maximum number of eviction-only entries that one call of `admit` returns. */
const BARE_EVICTIONS_MAX = 4;

/** No event announces the end of these waits. */
const POLLED_WAITS: readonly (Reason | 'slowdown' | null)[] = [
  'checkpoint',
  'ceiling',
  'slowdown',
  'firstBudget',
];

export class WriteAdmission implements Admission {
  /** Whether `admit` should be called again, to retry waiting writes or to evict. */
  isDue = false;
  /** Why the last call of `admit` made a write wait, and who may pass that write. */
  private waitsFor: Reason | 'slowdown' | null = null;
  private passing: Passing = 'moves';
  /** The size of that write, if smaller ones may move ahead of it, and otherwise 0. */
  private yieldingBytes = 0;
  /** The shard's lowest charge since it began to shrink into its next budget, and when that was reached. */
  private lowest: { readonly charge: number; readonly atMs: MonoMs } = { charge: 0, atMs: 0 };
  private advancedAtMs: MonoMs = -Infinity;
  private readonly keeper: LedgerKeeper;
  private readonly estimator: NeedEstimator;
  private readonly picker: VictimPicker;
  private readonly line: WaitingLine;
  private readonly limits: EntryLimits;
  private readonly shortages: ShortageRecord;

  constructor(
    private readonly replica: ShardContext,
    private readonly host: HostServices,
  ) {
    const { kv } = replica;
    const keeper = (this.keeper = new LedgerKeeper(replica, host));
    const onEvicted = (): void => {
      if (this.isBusy) this.wake();
    };
    this.estimator = new NeedEstimator(kv, keeper);
    this.shortages = new ShortageRecord(replica, host.clock, keeper);
    this.picker = new VictimPicker(kv, keeper, this.shortages, host.metrics, () => this.wake(), onEvicted);
    this.line = new WaitingLine(kv, keeper, this.estimator);
    this.limits = new EntryLimits(kv, keeper);
  }

  // ---- for the node ----------------------------------------------------------------------------------------------

  get outlook(): NodeOutlook {
    return this.keeper.outlook;
  }

  set outlook(outlook: NodeOutlook) {
    this.keeper.outlook = outlook;
  }

  get report(): AdmissionReport {
    return this.shortages;
  }

  /** Adds to the report that a command which checks its memory itself needed a budget of `bytes` and `items`. */
  noteLack(bytes: number, items: number): void {
    this.shortages.noteLack(bytes, items);
  }

  /**
   * Evicts in the background until the shard fits into its next budget. Call this repeatedly, and propose the budget once it
   * returns true. If a smaller budget came first, writes would wait for all of those evictions, and the scripts in flight
   * behind it would fail for lack of memory.
   */
  prepareBudget(budget: Budget): boolean {
    const { kv } = this.replica;
    const { outlook } = this;
    const ledger = this.keeper.read();
    if (ledger.nextBudget?.version !== budget.version || kv.charge < this.lowest.charge) {
      ledger.nextBudget = budget;
      this.lowest = { charge: kv.charge, atMs: ledger.nowMs };
    }
    const mayEvict = isEvictionOn(ledger, outlook) && !isBudgetReduced(ledger, outlook) && !kv.keepsKeys();
    const isShrinking = mayEvict && ledger.nowMs - this.lowest.atMs < SHORT_WAIT_MS;
    if (isShrinking && isOverNextBudget(ledger, SLACK_SHARE) && kv.evictableBytes() > 0) {
      this.wake();
      return false;
    }
    this.keeper.proposedBudget = budget;
    return true;
  }

  // ---- for the replica -------------------------------------------------------------------------------------------

  /** Whether writes are waiting, or the shard is evicting or has to. */
  get isBusy(): boolean {
    return !this.line.isEmpty || this.keeper.reservations.evictionsInFlight > 0 || this.picker.mustShrink;
  }

  /** Called when this replica becomes leader. */
  restart(): void {
    this.keeper.restart();
    this.isDue = false;
  }

  tick(): void {
    const { keeper, waitsFor } = this;
    keeper.updateCeiling();
    const { first } = this.line;
    const mustRetry =
      first === undefined
        ? keeper.reservations.evictionsInFlight === 0 && this.picker.mustShrink
        : this.host.clock.monoMs() - first.sinceMs >= SHORT_WAIT_MS;
    if (mustRetry || POLLED_WAITS.includes(waitsFor)) this.wake();
  }

  admit(batches: readonly WriteBatch[], stampMs: number): readonly WriteBatch[] {
    const { keeper, line, replica } = this;
    this.isDue = false;
    this.forgetWait();
    keeper.updateCeiling();
    const ledger = keeper.read();
    if (line.isEmpty && isUnlimited(ledger)) return batches;
    for (const batch of batches) line.add(batch, ledger.nowMs);
    keeper.reservations.claims.recount();
    const admitted = this.admitInOrder(stampMs);
    if (line.isEmpty) return admitted;
    // Ticks end the wait. A quiesced group gets none, and there may be no proposal to wake it.
    if (replica.raft.quiesced) {
      replica.raft.wake(false);
      replica.markDirty();
    }
    return this.withPassing(admitted, stampMs);
  }

  release({ reservation }: WriteBatch): void {
    if (this.keeper.reservations.release(reservation as MemoryReservation | null) && !this.line.isEmpty)
      this.wake();
  }

  onApplied(index: LogIndex): void {
    if (this.line.isEmpty) return;
    const { waitsFor } = this;
    if (index === this.keeper.settledIndex || waitsFor === 'pausedEntry' || waitsFor === 'trialAfterEntry')
      this.wake();
  }

  takeWaiting(): WriteBatch[] {
    this.keeper.ceiling.reset();
    this.isDue = false;
    this.waitsFor = null;
    return this.line.takeAll();
  }

  /**
   * Schedules another admission attempt. Does nothing on a former leader, which may still be applying its evictions but
   * can't propose more.
   */
  private wake(): void {
    if (this.replica.raft.role !== 'leader') return;
    this.isDue = true;
    this.replica.markDirty();
  }

  private forgetWait(): void {
    this.waitsFor = null;
    this.passing = 'moves';
    this.yieldingBytes = 0;
  }

  // ---- entries ---------------------------------------------------------------------------------------------------

  /** Builds entries from the front of the line until a write has to wait, and then those that only evict. */
  private admitInOrder(stampMs: number): readonly WriteBatch[] {
    const { line, picker } = this;
    let admitted: readonly WriteBatch[] = NO_ITEMS;
    for (let bareEvictions = 0; bareEvictions < BARE_EVICTIONS_MAX;) {
      const { first } = line;
      if (first !== undefined && this.mustSlowDown(first)) {
        this.waitsFor = 'slowdown';
        return admitted;
      }
      const entry = first === undefined ? this.bareEviction(stampMs) : this.entryFrom(first, stampMs);
      if (entry === null && line.first === first && !this.advanceSmaller()) return admitted;
      if (entry === null) continue; // another write is first now
      admitted = appended(admitted, entry);
      if (entry.count === 1 && entry.sinks[0] === picker) bareEvictions++;
    }
    this.isDue ||= picker.mayEvictMore(this.replica.batchesInFlightMax);
    return admitted;
  }

  /** Returns whether smaller writes have moved ahead of the first one. */
  private advanceSmaller(): boolean {
    const { yieldingBytes, line } = this;
    if (yieldingBytes === 0 || !line.advanceSmaller(yieldingBytes, roomOf(this.keeper.read(), this.outlook)))
      return false;
    this.forgetWait();
    return true;
  }

  /** Near `SHARD_BYTES_MAX`, a slot migration slows the clients down, so that splits catch up. */
  private mustSlowDown(item: WaitingBatch): boolean {
    const excessBytes = this.replica.kv.charge - UNCHECKED_BYTES_MAX;
    if (excessBytes <= 0) return false;
    const ledger = this.keeper.read();
    const delayMs = (SLOWDOWN_MS_MAX * excessBytes) / (SHARD_BYTES_MAX - UNCHECKED_BYTES_MAX);
    if (!isBudgetReduced(ledger, this.outlook) || ledger.nowMs - item.sinceMs >= delayMs) return false;
    return this.estimator.boundOfBatch(item).bytes.max > 0;
  }

  private bareEviction(stampMs: number): WriteBatch | null {
    const { picker } = this;
    if (!picker.mustShrink) return null;
    const reservation = this.keeper.reservations.create();
    picker.beginEntry();
    picker.shrink(reservation);
    return picker.hasVictims ? picker.finishEntry(EMPTY_BATCH, reservation, stampMs) : null;
  }

  /** Takes as many commands from the first waiting batch as can be proposed now. Returns null if there are none. */
  private entryFrom(item: WaitingBatch, stampMs: number): WriteBatch | null {
    const { picker } = this;
    const { batch, next: first, offset: firstOffset } = item;
    const reservation = this.keeper.reservations.create();
    const { need } = this.estimator;
    need.waitedMs = this.host.clock.monoMs() - item.sinceMs;
    need.line = this.line.state;
    this.yieldingBytes = 0;
    picker.beginEntry();
    const rejected = this.admitAll(item, reservation) ? null : this.admitEach(item, reservation, stampMs);
    this.line.onDecided(item, item.next - first, item.offset - firstOffset);

    // A batch without commands must still be proposed, because its timestamp advances the log time.
    const count = item.next - first - (rejected?.length ?? 0);
    const isNeeded =
      count > 0 || picker.hasVictims || batch.count === 0 || (rejected !== null && this.mustAdvanceTime());
    let taken: WriteBatch | null = batch;
    if (count < batch.count) {
      taken = isNeeded ? pickBatch(batch, first, firstOffset, item.next, rejected) : null;
      if (item.next === batch.count) endBatch(batch);
    }
    if (taken === null) return null;
    return picker.finishEntry(this.limits.addTo(taken, reservation, stampMs), reservation, stampMs);
  }

  /**
   * Whether to append an entry although all of its writes were rejected. What the shard keeps for dead clients expires
   * only while entries are applied, and would otherwise keep the shard full forever.
   */
  private mustAdvanceTime(): boolean {
    const nowMs = this.host.clock.monoMs();
    if (this.replica.kv.keptCharge === 0 || nowMs - this.advancedAtMs < SHORT_WAIT_MS) return false;
    this.advancedAtMs = nowMs;
    return true;
  }

  /** Adds the commands that may pass the waiting writes to `admitted`, and rejects the withdrawn ones. */
  private withPassing(inOrder: readonly WriteBatch[], stampMs: number): readonly WriteBatch[] {
    const { line } = this;
    const { first } = line;
    let admitted = inOrder;
    line.takePassing(this.passing, {
      onPassed: (batch, reservation) => {
        const entry = withReservation(this.limits.addTo(batch, reservation, stampMs), stampMs, reservation);
        admitted = appended(admitted, entry);
      },
      onWithdrawn: (batch, i, start, end) => {
        this.reject(batch, i, 'DEADLINE_EXCEEDED', start, end);
        this.wake();
      },
    });
    // The next write may be one that doesn't have to wait.
    if (line.first !== first) this.wake();
    return admitted;
  }

  // ---- commands --------------------------------------------------------------------------------------------------

  /**
   * The fast path admits a batch by its upper bound, which takes no lookups. The bound may be far too high, so it may use
   * only half of the free memory, or half of the slack. The rest is for writes that a lookup can't make sure.
   */
  private admitAll(item: WaitingBatch, reservation: MemoryReservation): boolean {
    const { keeper, picker, estimator } = this;
    const need = estimator.boundOfBatch(item);
    let ledger = keeper.read();
    const { budget } = ledger;
    if (isLargerThan(need, budget)) return false;
    const hasItems = need.items.unsure > 0 && budget.itemsMax > 0;
    const bytes = need.bytes.unsure > 0 ? 2 * (ledger.bytes.unsure + need.bytes.unsure) : -Infinity;
    const items = hasItems ? 2 * (ledger.items.unsure + need.items.unsure) : -Infinity;
    if (bytes <= SLACK_SHARE * usableBytes(ledger) && items <= SLACK_SHARE * budget.itemsMax) {
      picker.countEvictable(need, ledger);
      if (canEvictEnough(need, ledger)) picker.makeRoom(reservation, need, ledger);
      if (picker.hasVictims) ledger = keeper.read();
    } else if (
      bytes > usableBytes(ledger) - ledger.bytes.held ||
      items > budget.itemsMax - ledger.items.held
    ) {
      return false;
    }
    if (!ledger.isSettled || !fitsBudget(need, ledger) || awaitsFirstBudget(ledger)) return false;
    if (isBlockedByCheckpoint(need.bytes.max, ledger) || !isBelowCeiling(need.bytes.max, ledger))
      return false;
    keeper.reservations.addBatch(reservation, need, estimator.counts.writes, estimator.counts.moves);
    item.next = item.batch.count;
    item.offset = item.batch.data.length;
    return true;
  }

  /** Decides the batch's commands one by one, until one has to wait. Returns the positions of the rejected ones. */
  private admitEach(item: WaitingBatch, reservation: MemoryReservation, stampMs: number): number[] | null {
    const { keeper, picker, estimator } = this;
    const { need } = estimator;
    const { batch } = item;
    let rejected: number[] | null = null;
    let mayFindVictims = true;
    while (item.next < batch.count) {
      const start = item.offset + 4;
      const end = start + readU32(batch.data, item.offset);
      const grows = estimator.estimate(item, end, reservation, stampMs);
      let decision: Decision = grows ? this.decideOn(mayFindVictims) : DECISIONS.fits;
      if (decision.action === 'evict') {
        const picked = picker.makeRoom(
          reservation,
          decision.reason === 'makesRoom' ? need : NO_NEED,
          keeper.ledger,
        );
        if (picked === 'tookClaimed') continue;
        mayFindVictims = picked !== 'foundNone';
        decision = this.decideOn(false);
        assert(decision.action !== 'evict', 'the evictor is asked once for each estimate');
      }
      this.remember(decision, keeper.ledger);
      if (decision.action === 'wait') break;
      if (decision.error === null) keeper.reservations.addInTurn(reservation, need, batch.data, start, end);
      else {
        (rejected ??= []).push(item.next);
        this.reject(batch, item.next, decision.error, start, end);
      }
      item.next++;
      item.offset = end;
      item.trial = null;
      // A later command's victims would be evicted first, and might include this one's keys.
      if (decision.action === 'admit' && need.basis === 'exact') break;
    }
    keeper.reservations.claims.dropOpen();
    return rejected;
  }

  /** Gathers the inputs of `decide` for the command that was just estimated. Most writes don't need the costly ones. */
  private decideOn(mayEvict: boolean): Decision {
    const { estimator, outlook } = this;
    const { need } = estimator;
    const ledger = this.keeper.read();
    need.mayEvict = mayEvict;
    if (mayEvict) this.picker.countEvictable(need, ledger);
    const decision = decide(need, ledger, outlook);
    if (decision.reason === 'fits' || decision.action === 'evict') return decision;
    estimator.lookUpExemptions();
    if (isLargerThan(need, ledger.budget)) need.possibleBudget = outlook.possibleBudget();
    return decide(need, ledger, outlook);
  }

  /** Everything that a decision changes, apart from the fate of its write. */
  private remember({ action, reason, lacksBudget }: Decision, ledger: Ledger): void {
    const { need } = this.estimator;
    if (lacksBudget) this.shortages.noteLackOfWrite(need, ledger);
    // This write has waited in vain, so the next ones don't, until the shard gets a new budget.
    if (isFull(reason) && mayBudgetGrow(ledger, this.outlook))
      ledger.finalBudgetVersion = ledger.budget.version;
    if (reason === 'unusedMemoryIsLate') {
      // A shard that has just evicted doesn't count as filling, so it no longer postpones evictions.
      ledger.evictedAtMs = ledger.nowMs;
      this.wake();
    }
    if (action !== 'wait') return;
    this.waitsFor = reason;
    this.passing = whoMayPass(reason, need, ledger);
    this.yieldingBytes = yieldsToSmaller(reason, need, ledger, this.outlook)
      ? need.bytes.max + need.bytes.reused
      : 0;
  }

  private reject(batch: WriteBatch, i: number, error: ErrorReason, start: number, end: number): void {
    const node = error === 'LOW_MEMORY' ? this.keeper.ceiling.node : 0;
    if (error === 'OVERLOADED') this.host.metrics.overloaded('log').inc();
    // The node that is low on memory reports that itself.
    if (isLackOfMemory(error) && node === 0) this.shortages.noteRejection();
    (batch.sinks[i] as CommandSink).onRejected(
      batch.tokens[i] as number,
      error,
      node,
      batch.data,
      start,
      end,
    );
  }
}

function isUnlimited(ledger: Ledger): boolean {
  const { bytesMax, itemsMax } = ledger.budget;
  const isSmall = ledger.bytes.held < UNCHECKED_BYTES_MAX && ledger.firstBytesMax === Infinity;
  return bytesMax === 0 && itemsMax === 0 && isSmall && !hasCeiling(ledger) && !isOverNextBudget(ledger);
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
