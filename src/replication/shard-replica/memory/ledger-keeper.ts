/** Keeps a leader's `Ledger`. It gathers the figures from the shard, the reservations, the ceiling and the clock. */
import type { LogIndex } from '../../../foundation/base/index.js';
import type { Budget } from '../../../shard/store/index.js';
import type { HostServices } from '../../group/index.js';
import type { ShardContext } from '../shard-context.js';
import { Ledger, projected } from './ledger.js';
import { MemoryCeiling } from './memory-ceiling.js';
import { MemoryReservations } from './memory-reservations.js';
import { NO_OUTLOOK, type NodeOutlook } from './outlook.js';
import { shardBytesMax } from './pinned-memory.js';

export class LedgerKeeper {
  /** `read` doesn't touch what the leader remembers in it, such as `evictedAtMs`. For the rest, call `read`. */
  readonly ledger = new Ledger();
  readonly reservations: MemoryReservations;
  readonly ceiling: MemoryCeiling;
  outlook: NodeOutlook = NO_OUTLOOK;
  /** Entries from earlier leaders, up to this index, may still change the shard's size. */
  settledIndex: LogIndex = 0;
  /** The writes behind this budget in the log must fit into it, although it may not be applied yet. */
  proposedBudget: Budget | null = null;

  constructor(
    private readonly replica: ShardContext,
    private readonly host: HostServices,
  ) {
    this.reservations = new MemoryReservations(replica.kv);
    this.ceiling = new MemoryCeiling(host);
  }

  /** Called when this replica becomes leader. */
  restart(): void {
    this.reservations.restart();
    this.proposedBudget = this.ledger.nextBudget = null;
    this.ceiling.takeOver(this.replica.configuration);
    this.settledIndex = this.replica.raft.lastIndex;
  }

  updateCeiling(): void {
    const { ceiling, replica } = this;
    if (!ceiling.mayChange) return;
    const { isSettled, bytes } = this.read();
    ceiling.update(replica.configuration, isSettled ? projected(bytes, 0) : Infinity);
    if (replica.kv.ownership.next !== null) ceiling.raiseTo(bytes.held);
  }

  /** Brings the ledger up to date. It is the same object every time, and is outdated by the next reservation. */
  read(): Ledger {
    const { ledger, ceiling, proposedBudget } = this;
    const { kv, appliedIndex } = this.replica;
    const { budget } = kv;
    const latest =
      proposedBudget !== null && proposedBudget.version > budget.version ? proposedBudget : budget;
    ledger.nowMs = this.host.clock.monoMs();
    ledger.budget = budget;
    ledger.firstBytesMax = budget.version === 0 ? this.outlook.firstBytesMax : Infinity;
    ledger.bytes.held = kv.charge;
    ledger.items.held = kv.itemCount;
    ledger.bytes.limit = Math.min(shardBytesMax(budget), shardBytesMax(latest));
    ledger.items.limit = Math.min(budget.itemsMax || Infinity, latest.itemsMax || Infinity);
    ledger.pinnedBytes = kv.pinnedBytes;
    ledger.isSettled = appliedIndex >= this.settledIndex;
    ledger.isPaused = kv.isPaused;
    ledger.hasEvictor = kv.evictor !== null;
    ledger.pressure = ceiling.pressure;
    ledger.ceilingBytes = ceiling.bytes;
    ledger.collectsUntilMs = ceiling.collectsUntilMs;
    this.reservations.copyTo(ledger);
    return ledger;
  }
}
