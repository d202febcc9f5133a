/**
 * Finds out how much memory writes need (docs/design/memory.md#real-growth). Each way costs more than the one before it,
 * and gives a lower figure:
 *
 *   an upper bound   follows from the commands' arguments, whatever their keys contain
 *   claims           take a lookup of each written key (key-claims.ts)
 *   a trial run      runs a large write on scratch state
 *
 * All methods leave their result in `need`.
 */
import { readU32 } from '../../../foundation/base/index.js';
import {
  estimateGrowth,
  GrowthEstimate,
  limitGrowth,
  mayMoveValues,
  type KeyWriteListener,
  type Kv,
  type RealGrowth,
} from '../../../shard/kv/index.js';
import { isWriteOp } from '../../../shard/protocol/index.js';
import type { WriteBatch } from '../../group/index.js';
import type { LedgerKeeper } from './ledger-keeper.js';
import { isCritical, isLargerThan, isNextWrite, isWithinSlack, lacksMemory } from './ledger.js';
import { Need, type Basis } from './need.js';
import type { MemoryReservation } from './reservation.js';

/** The commands of a batch that are still to be decided. */
export interface RemainingCommands {
  readonly batch: WriteBatch;
  /** The position of the first one, and its offset in the batch's data. */
  readonly next: number;
  readonly offset: number;
  /** The result of that command's last trial run, if it has had one. It is 'bound' if the upper bound will do. */
  trial: RealGrowth | 'bound' | null;
}

export class NeedEstimator {
  readonly need = new Need();
  /** What `boundOfBatch` has counted: the commands other than reads, and those that may move values. */
  readonly counts = { writes: 0, moves: 0 };
  /** The upper bound of the command that `need` is for. */
  private readonly growth = new GrowthEstimate();

  constructor(
    private readonly kv: Kv,
    private readonly keeper: LedgerKeeper,
  ) {}

  /** The sum of the commands' upper bounds. */
  boundOfBatch({ batch, next, offset }: RemainingCommands): Need {
    const { need, growth, counts } = this;
    const { data } = batch;
    need.reset();
    counts.writes = counts.moves = 0;
    for (let i = next, end = offset; i < batch.count; i++) {
      const start = end + 4;
      end = start + readU32(data, end);
      if (this.findGrowth(data, start, end, null)) {
        need.bytes.max += growth.bytes;
        need.items.max += growth.items;
        need.bytes.unsure += growth.unsureBytes;
        need.items.unsure += growth.unsureItems;
      }
      if (mayMoveValues(data, start, end)) counts.moves++;
      if (isWriteOp(data[start] as number)) counts.writes++;
    }
    return need;
  }

  /** One command's upper bound. Returns whether it needs any memory. */
  boundOf(bytes: Uint8Array, start: number, end: number): boolean {
    const grows = this.findGrowth(bytes, start, end, null);
    this.useBound();
    return grows;
  }

  /**
   * What the first of `commands`, which ends at `end`, needs with the values that its keys have. Its claims stay open for
   * `reservation`. Returns whether it needs any memory.
   */
  estimate(
    commands: RemainingCommands,
    end: number,
    reservation: MemoryReservation,
    stampMs: number,
  ): boolean {
    const { need, growth } = this;
    const { claims } = this.keeper.reservations;
    claims.open(reservation);
    const grows = this.findGrowth(commands.batch.data, commands.offset + 4, end, claims);
    this.useClaims();
    need.checksItself = growth.checksItself;
    need.isOnlyScripts = growth.scriptItems === growth.items;
    need.isOverwrite = need.mayGoToDisk = false;
    need.possibleBudget = null;
    need.basis = grows ? this.refineByTrial(commands, end, stampMs) : 'bound';
    return grows;
  }

  /** Fills in the facts about the last command that take a lookup. */
  lookUpExemptions(): void {
    const { need, kv, growth } = this;
    need.isOverwrite = kv.addsNothing(growth);
    need.mayGoToDisk = kv.mayWriteToDisk(growth);
  }

  /** Sets `growth`, capped at what the prefix rules for the command's key allow. Returns whether it needs any memory. */
  private findGrowth(
    bytes: Uint8Array,
    start: number,
    end: number,
    listener: KeyWriteListener | null,
  ): boolean {
    const { kv, growth } = this;
    if (estimateGrowth(growth, bytes, start, end, kv, listener).items === 0) return false;
    if (kv.rules.hasLimits) limitGrowth(growth, kv.rules);
    return true;
  }

  private useBound(): void {
    const { growth } = this;
    this.need.setBound(growth.bytes, growth.items, growth.unsureBytes, growth.unsureItems);
  }

  private useClaims(): void {
    const { need, growth, keeper } = this;
    const { claims } = keeper.reservations;
    const { request } = claims;
    const { scriptBytes, scriptItems, indexBytes } = growth;
    // A prefix limit may give a lower bound. When memory is critical, even an overwrite takes too much of it.
    const isBoundLower = growth.bytes < request.bytes.max + scriptBytes + indexBytes;
    if (!growth.checksItself && !isBoundLower && !keeper.ceiling.isCritical) {
      need.setBound(scriptBytes + indexBytes, scriptItems, indexBytes, 0);
      need.add(request);
      return;
    }
    // A write that is sure to exceed its prefix's limit adds nothing, unless a write ahead of it makes room.
    const exceedsPrefix = isBoundLower && request.bytes.max - request.bytes.unsure > growth.bytes;
    const willFail = exceedsPrefix && keeper.read().writesInTurn === 0 && !this.kv.rules.hasTier;
    claims.dropOpen();
    if (willFail) need.reset();
    else this.useBound();
  }

  /** Lowers `need` to what a trial run adds, if evicting for the bound might free more than the slack too much. */
  private refineByTrial(commands: RemainingCommands, end: number, stampMs: number): Basis {
    const { need, kv } = this;
    const { trial } = commands;
    if (trial === 'bound' || need.checksItself || kv.evictor === null || kv.rules.hasTier) return 'bound';
    const ledger = this.keeper.read();
    const bytesMax = need.bytes.max;
    const itemsMax = need.items.max;
    if (isCritical(ledger) || isLargerThan(need, ledger.budget)) return 'bound';
    if (!lacksMemory(need, ledger) || isWithinSlack(bytesMax, itemsMax, ledger)) return 'bound';
    const isNext = isNextWrite(ledger);
    if (trial !== null) {
      this.useTrial(trial);
      if (!isNext || lacksMemory(need, ledger)) return 'outdated';
    } else if (!isNext) {
      // A write that looks sure doesn't wait, unless the applied state says that it is not.
      if (ledger.isPaused || !isWithinSlack(need.bytes.unsure, need.items.unsure, ledger)) return 'unknown';
    }
    const real = kv.realGrowthOf(commands.batch.data, commands.offset + 4, end, stampMs);
    if (
      real === null ||
      (trial === null && isWithinSlack(bytesMax - real.bytes, itemsMax - real.items, ledger))
    ) {
      commands.trial = 'bound';
      if (trial !== null) this.useBound();
      return 'bound';
    }
    commands.trial = real;
    this.useTrial(real);
    return isNext ? 'exact' : 'outdated';
  }

  private useTrial({ bytes, items }: RealGrowth): void {
    const { need, growth } = this;
    this.keeper.reservations.claims.dropOpen();
    need.setBound(bytes + growth.indexBytes, items, 0, 0);
    // A checkpoint may pin what the write replaces.
    need.bytes.reused = Math.max(0, growth.bytes - need.bytes.max);
  }
}
