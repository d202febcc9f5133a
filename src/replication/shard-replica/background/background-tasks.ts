/**
 * The cleanup that a shard's leader proposes on its own: removing expired keys and hash fields, enforcing prefix rules,
 * moving cold items back into memory, and dropping the keys that a slot migration left behind. A task only builds its
 * next command, and background-work.ts decides when.
 *
 * Reaping doesn't compact the table. Keys that were written together tend to expire together, and compaction moved about
 * four of them for each one that was removed, which was half of the cost.
 */
import type { ByteWriter, Counter, MonoMs } from '../../../foundation/base/index.js';
import { stepsForWrite } from '../../../shard/compute/index.js';
import {
  encodePromote,
  encodeReap,
  needsCommand,
  PendingEvictions,
  REAPED_FIELD_STEPS_MAX,
  type Kv,
  type Rule,
} from '../../../shard/kv/index.js';
import type { Clock } from '../../../foundation/ports/index.js';
import { encodeDropOrphans } from '../../../shard/protocol/index.js';
import { endMsOf, expiredFieldCount, Item, type ItemRef } from '../../../shard/store/index.js';
import { type HostServices, type ReplicaContext } from '../../group/index.js';
import {
  BATCH_KEY_BYTES,
  BATCH_STEPS,
  type BackgroundCommand,
  type BackgroundTask,
} from './background-work.js';

/**
 * Rough costs, in steps. A batch has room for 64 cold items, or for 64 KiB of keys, which is what the change feed's
 * readers take at once.
 */
const ITEM_STEPS = 75;
const KEY_BYTE_STEPS = BATCH_STEPS / BATCH_KEY_BYTES;
const COLD_ITEM_STEPS = BATCH_STEPS / 64;
const FIELD_STEPS = 150;
const DROP_STEPS = BATCH_STEPS / 4;
/** One search for expired items reads at most this many pages of the index, with about 48 items each. */
const SEARCH_PAGES_MAX = 96;
const PAGE_STEPS = 100;
/**
 * While few of a table's keys have expired, finding one costs more than removing it. So apart from one search per tick,
 * each page must be paid for with this much work found, which is one key in twenty.
 */
const FOUND_STEPS_PER_PAGE = 200;
/** What has been paid lasts for at most a pass over the index, whose pages have more items than this. */
const PAGE_ITEMS_MIN = 16;
/** After a pass that found less work than this, the next one waits for a tick. */
const WORTHWHILE_STEPS_MIN = BATCH_STEPS / 2;
/**
 * Orphaned keys are kept for this long after a shard's ownership changes, so that deleting them doesn't delay the
 * requests that were waiting for the change.
 */
const DROP_DELAY_MS = 250;

export function backgroundTasksOf(
  replica: Pick<ReplicaContext, 'logTimeMs' | 'markDirty'>,
  kv: Kv,
  { clock, metrics }: Pick<HostServices, 'clock' | 'metrics'>,
): BackgroundTask[] {
  return [
    new Expiry(kv, replica, metrics.expired),
    new RuleEnforcement(kv, metrics.evictedByRules),
    new Promotion(kv),
    new OrphanRemoval(kv, clock),
  ];
}

interface DueItem extends ItemRef {
  /** The work that no command has been built for yet. */
  steps: number;
}

/**
 * Lists expired items in `reap` commands, so that all replicas remove the same ones. It passes over the table with a
 * cursor, so the commands in flight list different items. The next pass starts once they are all done, and finds
 * whatever they have left.
 */
class Expiry implements BackgroundTask {
  private cursor = 0;
  private hasPassEnded = false;
  /** The work that this pass has found. */
  private passSteps = 0;
  private paidPages = 0;
  private isPaused = false;
  private commandsInFlight = 0;
  /** Items that were found but not yet listed. A hash stays here until enough commands have listed it. */
  private readonly due: DueItem[] = [];
  private readonly item = new Item();

  constructor(
    private readonly kv: Kv,
    private readonly replica: Pick<ReplicaContext, 'logTimeMs' | 'markDirty'>,
    private readonly expired: Counter,
  ) {}

  get isBusy(): boolean {
    return this.due.length > 0;
  }

  tick(): void {
    this.isPaused = false;
    this.paidPages = Math.max(this.paidPages, SEARCH_PAGES_MAX);
  }

  next(out: ByteWriter): BackgroundCommand | null {
    const { due } = this;
    const pages = due.length === 0 && this.maySearch ? this.search() : 0;
    if (due.length === 0) {
      // No command will bring about the next turn.
      if (this.maySearch) this.replica.markDirty();
      return null;
    }
    let steps = 0;
    let count = 0;
    for (; count < due.length && steps + (due[count] as DueItem).steps <= REAPED_FIELD_STEPS_MAX; count++)
      steps += (due[count] as DueItem).steps;
    if (count > 0) encodeReap(out, due.splice(0, count));
    else {
      steps = REAPED_FIELD_STEPS_MAX;
      (due[0] as DueItem).steps -= steps;
      encodeReap(out, due.slice(0, 1));
    }
    this.commandsInFlight++;
    return { steps: steps + PAGE_STEPS * pages, onDone: this.onDone };
  }

  private readonly onDone = (removedCount: number): void => {
    this.commandsInFlight--;
    this.expired.inc(removedCount);
  };

  private get maySearch(): boolean {
    return !this.isPaused && !(this.hasPassEnded && this.commandsInFlight > 0);
  }

  /** Adds about one batch of items to `due`. Returns the number of pages that it has read. */
  private search(): number {
    const { kv, item, due } = this;
    const nowMs = this.replica.logTimeMs();
    this.isPaused = kv.nextDueMs() > nowMs;
    if (this.isPaused) return 0;
    let steps = 0;
    let pages = 0;
    const visit = (mayReap: boolean): void => {
      // Reading a cold item costs at least as much as reading a page.
      if (!mayReap) return void (pages += Number(item.isCold));
      const found = { hash: item.hash, version: item.version, steps: stepsToReap(item, nowMs) };
      due.push(found);
      steps += found.steps;
    };
    do {
      this.cursor = kv.sweepDue(this.cursor, nowMs, item, visit);
      pages++;
    } while (this.cursor !== 0 && pages < SEARCH_PAGES_MAX && steps < BATCH_STEPS);
    this.passSteps = (this.hasPassEnded ? 0 : this.passSteps) + steps;
    this.hasPassEnded = this.cursor === 0;
    const paidPagesMax = SEARCH_PAGES_MAX + kv.itemCount / PAGE_ITEMS_MIN;
    this.paidPages = Math.min(paidPagesMax, this.paidPages - pages + steps / FOUND_STEPS_PER_PAGE);
    this.isPaused = this.paidPages <= 0 || (this.hasPassEnded && this.passSteps < WORTHWHILE_STEPS_MIN);
    return pages;
  }
}

function stepsToReap(item: Item, nowMs: number): number {
  const steps =
    (item.isCold ? COLD_ITEM_STEPS : ITEM_STEPS) + Math.floor(KEY_BYTE_STEPS * (item.keyEnd - item.keyStart));
  if ((endMsOf(item) || Infinity) <= nowMs) return steps;
  return steps + (item.isCold ? 0 : stepsForWrite(item)) + FIELD_STEPS * expiredFieldCount(item, nowMs);
}

/**
 * Builds the commands that key prefix rules need: scans of existing keys, and evictions for prefixes that exceed their
 * limits (docs/design/memory.md#prefix-rules). The rules are served round-robin.
 */
class RuleEnforcement implements BackgroundTask {
  private turn = 0;
  /** Rules that must wait before their next command. Each tick unpauses the rule that has waited longest. */
  private readonly paused: Rule[] = [];
  private readonly pending = new PendingEvictions();

  constructor(
    private readonly kv: Kv,
    private readonly evicted: Counter,
  ) {}

  get isBusy(): boolean {
    return this.kv.rules.list.some(needsCommand);
  }

  tick(): void {
    this.paused.shift();
  }

  next(out: ByteWriter): BackgroundCommand | null {
    const { kv } = this;
    // Choose no items to evict while an entry is partly applied. An eviction identifies items by version, and if the
    // entry's writes are rolled back, their versions may be reused for other items.
    if (kv.isPaused) return null;
    const { list } = kv.rules;
    for (let left = list.length; left > 0; left--) {
      this.turn = (this.turn + 1) % list.length;
      const rule = list[this.turn] as Rule;
      if (!needsCommand(rule) || this.paused.includes(rule)) continue;
      const { steps, mustPause, onDone } = kv.encodeRuleCommand(rule, out, this.pending);
      if (mustPause) this.paused.push(rule);
      if (out.length === 0 && steps === 0) continue;
      if (out.length === 0) return null;
      const finish = (removedCount: number): void => {
        this.evicted.inc(removedCount);
        onDone?.();
      };
      return { steps, onDone: finish };
    }
    return null;
  }
}

/**
 * Moves recently used cold items back into memory (docs/design/storage.md#cold-tier). This happens at most once per
 * tick, so that reads add little to the log. A lost command isn't retried, because the next access requests the
 * promotion again.
 */
class Promotion implements BackgroundTask {
  readonly isBusy = false;
  private isPaused = false;

  constructor(private readonly kv: Kv) {}

  tick(): void {
    this.isPaused = false;
  }

  next(out: ByteWriter): BackgroundCommand | null {
    const tier = this.kv.coldTier;
    if (tier === null || !tier.hasWanted || this.isPaused) return null;
    this.isPaused = true;
    const hashes = tier.takeWanted();
    encodePromote(out, hashes);
    return { steps: COLD_ITEM_STEPS * hashes.length };
  }
}

/**
 * Drops the keys that the shard stores but doesn't own (docs/design/moving-keys.md#slot-migrations). The cursor is part of
 * the shard's state, so all commands are the same, and those that come after the last key do nothing.
 */
class OrphanRemoval implements BackgroundTask {
  /** The epoch of the shard's ownership in which there last were orphaned keys, and when they may be dropped. */
  private epoch = -1;
  private startMs: MonoMs = 0;

  constructor(
    private readonly kv: Kv,
    private readonly clock: Clock,
  ) {}

  get isBusy(): boolean {
    return this.kv.isDroppingOrphans;
  }

  next(out: ByteWriter): BackgroundCommand | null {
    const { kv } = this;
    if (!kv.isDroppingOrphans) return null;
    const nowMs = this.clock.monoMs();
    if (this.epoch !== kv.ownership.epoch) this.startMs = nowMs + DROP_DELAY_MS;
    this.epoch = kv.ownership.epoch;
    if (nowMs < this.startMs) return null;
    encodeDropOrphans(out);
    return { steps: kv.coldTier === null ? DROP_STEPS : BATCH_STEPS };
  }
}
