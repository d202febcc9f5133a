/**
 * Chooses the items that an entry evicts, and puts their `evict` command ahead of the entry's writes. The shard's evictor
 * ranks the items. This class decides how much to ask it for.
 */
import { ByteReader, ByteWriter } from '../../../foundation/base/index.js';
import type { Kv } from '../../../shard/kv/index.js';
import { Tag } from '../../../shard/protocol/index.js';
import type { Evictor, ItemRef } from '../../../shard/store/index.js';
import {
  withLeadingCommand,
  withReservation,
  type CommandSink,
  type HostServices,
  type WriteBatch,
} from '../../group/index.js';
import type { ShortageRecord } from './admission-report.js';
import { maySpareKey } from './decide.js';
import type { LedgerKeeper } from './ledger-keeper.js';
import {
  bytesBeyondSlack,
  bytesToFree,
  excess,
  excessOverNextBudget,
  isOverNextBudget,
  itemsBeyondSlack,
  lacksMemory,
  mayEvictNow,
  type Ledger,
} from './ledger.js';
import { NO_NEED, type Need } from './need.js';
import type { MemoryReservation } from './reservation.js';

/** The maximum number of items per `evict` command, which limits the work in one entry. */
export const EVICT_COUNT_MAX = 512;
/**
 * Eviction-only entries follow each other until this fraction of the shard's items is being evicted. Beyond that, the
 * evictor would come around to the items that it has already chosen.
 */
const EVICTING_SHARE_MAX = 1 / 8;
/** A victim that frees this fraction of the budget beyond what is needed may be spared. */
const LARGE_VICTIM_RATIO = 1 / 4;

/** After 'tookClaimed', a write counted on a victim's value, so the open request must be estimated again. */
type Picked = 'notTried' | 'foundNone' | 'took' | 'tookClaimed';

export class VictimPicker implements CommandSink {
  /** The items that the entry that is being built will evict. */
  private readonly victims: ItemRef[] = [];
  private hasCountedEvictable = false;
  /** The limit that caused the last eviction, for the metric. */
  private cause: 'memory' | 'items' = 'memory';
  private readonly out = new ByteWriter(256);

  /** `wake` schedules another attempt. `onEvicted` is called when an `evict` command has been applied. */
  constructor(
    private readonly kv: Kv,
    private readonly keeper: LedgerKeeper,
    private readonly shortages: ShortageRecord,
    private readonly metrics: HostServices['metrics'],
    private readonly wake: () => void,
    private readonly onEvicted: () => void,
  ) {}

  get hasVictims(): boolean {
    return this.victims.length > 0;
  }

  /** Whether the shard exceeds its limits or its next budget even without another write, and can evict. */
  get mustShrink(): boolean {
    if (this.kv.evictor === null) return false;
    const ledger = this.keeper.read();
    return lacksMemory(NO_NEED, ledger) || isOverNextBudget(ledger);
  }

  /** Whether more evictions may be proposed before those in flight are applied. */
  mayEvictMore(entriesMax: number): boolean {
    const { evictionsInFlight, items } = this.keeper.read();
    return evictionsInFlight < entriesMax && items.freed < EVICTING_SHARE_MAX * items.held;
  }

  beginEntry(): void {
    if (this.victims.length > 0) this.victims.length = 0;
    this.keeper.ledger.isSearching = this.hasCountedEvictable = false;
  }

  /** Sets `ledger.evictableBytes` if `need` lacks bytes. That takes a while, so it is done once for each entry. */
  countEvictable(need: Need, ledger: Ledger): void {
    if (this.hasCountedEvictable || !ledger.hasEvictor || bytesToFree(need.bytes.max, ledger) === 0) return;
    const { kv } = this;
    this.hasCountedEvictable = true;
    // The count is incomplete while a rule scans its keys.
    ledger.evictableBytes = kv.rules.list.some(({ usage }) => usage.isScanning)
      ? Infinity
      : kv.evictableBytes();
  }

  /** Picks victims for a shard that `mustShrink`. */
  shrink(reservation: MemoryReservation): void {
    const ledger = this.keeper.read();
    const bytes = excessOverNextBudget('bytes', ledger);
    this.makeRoom(reservation, NO_NEED, ledger, bytes, excessOverNextBudget('items', ledger));
  }

  /** Picks victims so that `need` fits, and that free at least `bytesMin` and `itemsMin`. */
  makeRoom(reservation: MemoryReservation, need: Need, ledger: Ledger, bytesMin = 0, itemsMin = 0): Picked {
    if (!lacksMemory(need, ledger) && bytesMin <= 0 && itemsMin <= 0) return 'notTried';
    const { evictor } = this.kv;
    if (evictor === null || !mayEvictNow(ledger, this.keeper.outlook)) return 'notTried';
    const bytes = Math.max(bytesMin, bytesToFree(need.bytes.max, ledger) - bytesBeyondSlack(need, ledger));
    const lackedItems = excess(ledger.items, need.items.max) - Math.ceil(itemsBeyondSlack(need, ledger));
    const items = Math.max(itemsMin, lackedItems);
    const countMax = EVICT_COUNT_MAX - this.victims.length;
    if ((bytes <= 0 && items <= 0) || countMax === 0) return 'notTried';

    const victims: ItemRef[] = [];
    const spared: ItemRef[] = [];
    let freedBytes = 0;
    let sparedBytes = 0;
    // Try twice before failing a write, because the first attempt skips victims whose log entries were lost.
    const triesMax = need.bytes.max + need.items.max > 0 && ledger.evictionsInFlight === 0 ? 2 : 1;
    for (let tries = 0; tries < triesMax && victims.length + spared.length === 0; tries++) {
      do {
        const count = victims.length;
        if (bytes > freedBytes)
          freedBytes += evictor.choose(bytes - freedBytes, countMax - victims.length, victims);
        const missing = Math.min(countMax, items) - victims.length;
        if (missing > 0) freedBytes += evictor.choose(Number.MAX_SAFE_INTEGER, missing, victims);
        if (victims.length === count || !this.sparesLast(victims, evictor, need, freedBytes - bytes, ledger))
          break;
        spared.push(victims.pop() as ItemRef);
        freedBytes -= evictor.lastCharge;
        sparedBytes += evictor.lastCharge;
      } while (spared.length < 1 / LARGE_VICTIM_RATIO);
    }
    if (spared.length > 0) {
      this.shortages.noteLackOfWrite(need, ledger);
      // If the other keys can't make room, evicting them would only empty the shard.
      const areTooFew = ledger.evictableBytes - ledger.bytes.freed - sparedBytes < bytes;
      if (areTooFew && freedBytes < bytes) spared.push(...victims.splice(0));
      for (const item of spared) evictor.keep(item);
      if (victims.length === 0) return 'foundNone';
    }
    if (victims.length === 0) {
      // If few keys are evictable, the search takes several turns. Evictions in flight wake the writes themselves.
      ledger.isSearching = ledger.evictionsInFlight === 0 && evictor.isSearching;
      if (ledger.isSearching) this.wake();
      return 'foundNone';
    }

    const { reservations } = this.keeper;
    this.victims.push(...victims);
    this.cause = bytes > 0 ? 'memory' : 'items';
    ledger.evictedAtMs = ledger.nowMs;
    reservations.addFreed(reservation, freedBytes, victims.length);
    return reservations.claims.addVictims(reservation, victims) ? 'tookClaimed' : 'took';
  }

  /** Returns the batch to propose, which starts with the `evict` command if there are victims. */
  finishEntry(batch: WriteBatch, reservation: MemoryReservation, stampMs: number): WriteBatch {
    if (!this.hasVictims) return withReservation(batch, stampMs, reservation);
    this.out.reset();
    this.kv.encodeEviction(this.victims, this.out);
    return withLeadingCommand(batch, this.out, this, stampMs, reservation);
  }

  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = new ByteReader(bytes, start, end);
    if (reader.u8() !== Tag.int) return;
    this.metrics.evicted(this.cause).inc(reader.u64());
    this.onEvicted();
  }

  onRejected(): void {
    // The batch wasn't appended, so its reservation has already been released.
  }

  /**
   * Whether to keep the victim that was chosen last, because it is very large, and worth more than the node's spare memory.
   * A growing key pushes out the rest of its shard, and would be next before the coordinator has noticed, even if it is the
   * node's busiest key. The shard then asks for a larger budget, but the write waits for it only if the other keys are too few.
   */
  private sparesLast(
    victims: readonly ItemRef[],
    evictor: Evictor,
    need: Need,
    surplusBytes: number,
    ledger: Ledger,
  ): boolean {
    const { outlook } = this.keeper;
    const { lastCharge } = evictor;
    const isLarge =
      Math.min(surplusBytes, lastCharge) > LARGE_VICTIM_RATIO * (ledger.budget.bytesMax || Infinity);
    if (!isLarge) return false;
    const { hash } = victims.at(-1) as ItemRef;
    const isOwn = this.keeper.reservations.claims.mayBeWritten(hash);
    // Any new value seems valuable, although it may never be used again.
    const isReused = (evictor.uses?.countOf(hash | 0) ?? Infinity) > 1;
    if (!(isOwn || isReused) || !maySpareKey(need, ledger, outlook, isOwn)) return false;
    return evictor.marginalValue(ledger.nowMs, lastCharge, 0) > outlook.spareValue;
  }
}
