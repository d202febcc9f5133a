/**
 * The batches that wait for memory, in the order of their arrival. Only the first command is decided (decide.ts).
 *
 * - A client's commands stay in order, so a waiting command holds back the later ones with its queue ID.
 * - Writes that need memory get it in the order of their arrival. Other commands pass them, and take nothing that they
 *   wait for.
 * - A larger budget can take seconds. While a write waits for one, much smaller writes that don't need it move ahead.
 * - The line never rejects a command for its size. It reports its `state`, and the first write then stops waiting.
 */
import { assert, ENTRY_HEADER_BYTES, readU32, type MonoMs } from '../../../foundation/base/index.js';
import { Footprint, LockTable, mayMoveValues, type KeyHasher } from '../../../shard/kv/index.js';
import { isWriteOp, Op } from '../../../shard/protocol/index.js';
import { endBatch, NO_QUEUE, pickBatch, type WriteBatch } from '../../group/index.js';
import { isHarmlessOverwrite, type Reason } from './decide.js';
import type { LedgerKeeper } from './ledger-keeper.js';
import {
  canEvictEnough,
  isEvictionOn,
  isLargerThan,
  lacksMoreThanReserved,
  type Ledger,
  type Room,
} from './ledger.js';
import type { NeedEstimator, RemainingCommands } from './need-estimator.js';
import type { LineState, Need } from './need.js';
import type { Outlook } from './outlook.js';
import type { MemoryReservation } from './reservation.js';

/** The limit on the total size of waiting writes. It is large enough for several values of the default maximum size. */
const WAITING_BYTES_MAX = 32 * 1024 * 1024;
const WAITING_COUNT_MAX = 4096;

/** A write moves ahead of one that waits for a larger budget only if it has at most this fraction of its size. */
const SMALLER_RATIO = 1 / 2;

export interface WaitingBatch extends RemainingCommands {
  batch: WriteBatch;
  next: number;
  offset: number;
  readonly sinceMs: MonoMs;
}

/** Which writes may pass the first waiting one. Each level includes those before it, and reads always may. */
export type Passing = 'noWrites' | 'writesWithoutGrowth' | 'moves' | 'overwrites';

/** Whatever could keep the first write out forever, if it came as a stream, must not pass it. */
export function whoMayPass(waitsFor: Reason, need: Need, ledger: Ledger): Passing {
  // A trial run is exact only while no write is in flight.
  if (waitsFor === 'trialRun' || waitsFor === 'trialAfterEntry') return 'noWrites';
  // A write can't know its size while a RENAME is in flight. If more RENAMEs passed it, it would wait forever.
  if (waitsFor === 'realGrowth') return need.bytes.ifMoved > 0 ? 'writesWithoutGrowth' : 'moves';
  // A passing overwrite reserves its full size. That does no harm only while the write lacks more than all reservations.
  return lacksMoreThanReserved(need, ledger) ? 'overwrites' : 'moves';
}

/**
 * Whether smaller writes may take memory ahead of the first one. They must not take what it then lacks, so it has to be
 * unable to use the present budget, or able to evict them.
 */
export function yieldsToSmaller(waitsFor: Reason, need: Need, ledger: Ledger, outlook: Outlook): boolean {
  if (waitsFor !== 'largerBudget') return waitsFor === 'unusedMemory';
  return isLargerThan(need, ledger.budget) || (isEvictionOn(ledger, outlook) && canEvictEnough(need, ledger));
}

export interface PassingListener {
  /** These commands may be proposed. */
  onPassed(batch: WriteBatch, reservation: MemoryReservation): void;
  /** Nobody waits for command `i` of the batch anymore, and it has left the line. */
  onWithdrawn(batch: WriteBatch, i: number, start: number, end: number): void;
}

export class WaitingLine {
  private batches: WaitingBatch[] = [];
  private bytes = 0;
  private count = 0;

  constructor(
    private readonly hasher: KeyHasher,
    private readonly keeper: LedgerKeeper,
    private readonly estimator: NeedEstimator,
  ) {}

  get first(): WaitingBatch | undefined {
    return this.batches[0];
  }

  get isEmpty(): boolean {
    return this.batches.length === 0;
  }

  /** One command may wait, however large it is. */
  get state(): LineState {
    if (this.bytes > WAITING_BYTES_MAX && this.count > 1) return 'tooManyBytes';
    return this.count > WAITING_COUNT_MAX ? 'tooManyCommands' : 'hasRoom';
  }

  add(batch: WriteBatch, nowMs: MonoMs): void {
    this.batches.push({ batch, next: 0, offset: ENTRY_HEADER_BYTES, trial: null, sinceMs: nowMs });
    this.bytes += batch.data.length;
    this.count += batch.count;
  }

  /** The first batch's `next` has moved past `count` commands of `bytes`. Drops the batch if they were its last. */
  onDecided(item: WaitingBatch, count: number, bytes: number): void {
    assert(item === this.batches[0], 'only the first waiting batch is decided');
    this.count -= count;
    this.bytes -= bytes;
    if (item.next < item.batch.count) return;
    this.batches.shift();
    this.bytes -= ENTRY_HEADER_BYTES;
    assert(!this.isEmpty || (this.count === 0 && this.bytes === 0), 'an empty line has no size');
  }

  takeAll(): WriteBatch[] {
    const left = this.batches.map(({ batch, next, offset }) => pickBatch(batch, next, offset));
    for (const { batch } of this.batches) endBatch(batch);
    this.batches = [];
    this.bytes = this.count = 0;
    return left;
  }

  /**
   * Moves writes that are much smaller than `waitingBytes` to the front, as far as they fit into `room`. They are then
   * decided like any other. Later arrivals queue behind the waiting write again, so it is first once its budget has come.
   * Returns whether any has moved.
   */
  advanceSmaller(waitingBytes: number, room: Room): boolean {
    const { estimator } = this;
    const { need } = estimator;
    const ahead = new CommandsAhead(this.hasher);
    const advanced: WaitingBatch[] = [];
    const replaced: WriteBatch[] = [];
    for (const item of this.batches) {
      const { batch, next, offset } = item;
      const leaving: number[] = [];
      const staying: number[] = [];
      for (let i = next, end = offset; i < batch.count; i++) {
        const start = end + 4;
        end = start + readU32(batch.data, end);
        const queueId = batch.queueIds[i] as number;
        const mayAdvance =
          !(item === this.first && i === next) &&
          !ahead.hasQueue(queueId) &&
          estimator.boundOf(batch.data, start, end) &&
          need.bytes.max <= Math.min(room.bytes, SMALLER_RATIO * waitingBytes) &&
          need.items.max <= room.items &&
          !ahead.wouldBeLockedBy(batch.data, start, end);
        (mayAdvance ? leaving : staying).push(i);
        if (mayAdvance) {
          room.bytes -= need.bytes.max;
          room.items -= need.items.max;
        } else ahead.add(queueId, batch.data, start, end);
      }
      if (staying.length === 0 && leaving.length > 0) advanced.push(item);
      else if (leaving.length > 0) {
        const smaller = pickBatch(batch, next, offset, batch.count, staying);
        advanced.push({
          batch: smaller,
          next: 0,
          offset: ENTRY_HEADER_BYTES,
          trial: null,
          sinceMs: item.sinceMs,
        });
        this.bytes += ENTRY_HEADER_BYTES;
        remove(item, leaving);
        replaced.push(batch);
      }
    }
    for (const batch of replaced) endBatch(batch);
    if (advanced.length === 0) return false;
    this.batches = [...new Set([...advanced, ...this.batches])];
    return true;
  }

  /** Takes out the commands that don't have to wait, reserving their memory, and those that were withdrawn. */
  takePassing(passing: Passing, listener: PassingListener): void {
    const ahead = new CommandsAhead(this.hasher);
    // `ahead` refers to the commands in the old batches.
    const replaced: WriteBatch[] = [];
    for (const item of this.batches) {
      const { batch } = item;
      if (!this.takePassingFrom(item, passing, ahead, listener)) continue;
      replaced.push(batch);
      if (item.batch.count > 0) continue;
      replaced.push(item.batch);
      this.batches = this.batches.filter((other) => other !== item);
      this.bytes -= ENTRY_HEADER_BYTES;
    }
    for (const batch of replaced) endBatch(batch);
  }

  /** Returns whether any command has left the batch. */
  private takePassingFrom(
    item: WaitingBatch,
    passing: Passing,
    ahead: CommandsAhead,
    listener: PassingListener,
  ): boolean {
    const { reservations } = this.keeper;
    const { batch, next, offset } = item;
    const reservation = reservations.create();
    const leaving: number[] = [];
    const notPassing: number[] = [];
    for (let i = next, end = offset; i < batch.count; i++) {
      const start = end + 4;
      end = start + readU32(batch.data, end);
      const queueId = batch.queueIds[i] as number;
      if (batch.sinks[i]?.isWithdrawn === true) {
        listener.onWithdrawn(batch, i, start, end);
        notPassing.push(i);
      } else if (ahead.hasQueue(queueId) || !this.mayPass(batch.data, start, end, passing, ahead)) {
        ahead.add(queueId, batch.data, start, end);
        notPassing.push(i);
        continue;
      } else {
        reservations.addPassing(reservation, this.estimator.need, batch.data, start, end);
      }
      leaving.push(i);
      this.count--;
      this.bytes -= 4 + end - start;
    }
    if (leaving.length === 0) return false;
    const passed = pickBatch(batch, next, offset, batch.count, notPassing);
    remove(item, leaving);
    if (passed.count > 0) listener.onPassed(passed, reservation);
    else endBatch(passed);
    return true;
  }

  /** Whether the command may pass other clients' commands. If so, the estimator's `need` is what it has to reserve. */
  private mayPass(
    bytes: Uint8Array,
    start: number,
    end: number,
    passing: Passing,
    ahead: CommandsAhead,
  ): boolean {
    const { estimator, keeper } = this;
    if (passing === 'noWrites' && isWriteOp(bytes[start] as number)) return false;
    if (estimator.boundOf(bytes, start, end)) {
      if (passing !== 'overwrites' || keeper.ceiling.isCritical) return false;
      estimator.lookUpExemptions();
      return isHarmlessOverwrite(estimator.need, keeper.read());
    }
    if (passing === 'writesWithoutGrowth' && mayMoveValues(bytes, start, end)) return false;
    return !ahead.wouldBeLockedBy(bytes, start, end);
  }
}

/** Gives `item` a new batch without the commands at `positions`. The caller ends the old one. */
function remove(item: WaitingBatch, positions: readonly number[]): void {
  const { batch, next, offset } = item;
  if (positions[0] === next) item.trial = null;
  item.batch = pickBatch(batch, next, offset, batch.count, positions);
  item.next = 0;
  item.offset = ENTRY_HEADER_BYTES;
}

/** The commands that keep waiting, up to the one that may pass them. */
class CommandsAhead {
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

  /** The waiting commands have left the lock queue. If a `prepare` locked one of their keys now, they would fail. */
  wouldBeLockedBy(bytes: Uint8Array, start: number, end: number): boolean {
    if (bytes[start] !== Op.prepare) return false;
    for (const each of this.unread.splice(0)) this.keys.add(this.keysOf(each.bytes, each.start, each.end));
    return this.keys.blocks(this.keysOf(bytes, start, end));
  }

  private keysOf(bytes: Uint8Array, start: number, end: number): Footprint {
    const keys = footprint.read(this.hasher, bytes, start, end);
    keys.isWholeShard ||= keys.isUncertain;
    return keys;
  }
}

const footprint = new Footprint();
