/** What a shard's leader tells its node about memory, so that the node can ask for a larger share, and warn its operator. */
import type { MonoMs } from '../../../foundation/base/index.js';
import type { HostServices } from '../../group/index.js';
import type { ShardContext } from '../shard-context.js';
import { LONG_WAIT_MS } from './decide.js';
import type { LedgerKeeper } from './ledger-keeper.js';
import { excess, isLargerThan, postponesEviction, projected, type Ledger } from './ledger.js';
import type { Need } from './need.js';
import { shardBytesMax } from './pinned-memory.js';

/**
 * How long a shard is reported as out of memory after it rejects a write. This is longer than the interval between two
 * metrics scrapes.
 */
const OUT_OF_MEMORY_MS = 60_000;

type Size = Readonly<{ bytes: number; items: number }>;

/** It is always up to date. */
export interface AdmissionReport {
  /** Whether the replica is the leader and has rejected a write in the last minute because memory is full. */
  readonly isOutOfMemory: boolean;
  /** The last time that a write didn't fit into the budget, even if it went on to wait for a larger one. */
  readonly lackedAtMs: MonoMs;
  /** The budget that the writes around that time needed. 0 means that they didn't lack any. */
  readonly neededBudget: Size;
  /** The total that this replica has evicted as a leader. */
  readonly evicted: Size;
  /** Whether writes wait for a larger budget instead of evicting, because a backup or a copy is being loaded. */
  readonly keepsLoadedKeys: boolean;
}

export class ShortageRecord implements AdmissionReport {
  lackedAtMs: MonoMs = -Infinity;
  private rejectedAtMs: MonoMs = -Infinity;
  private readonly needed = { bytes: 0, items: 0 };
  /** If the shard holds more than this, it has stored the write that was larger than its whole budget. */
  private outgrownBytes = Infinity;

  constructor(
    private readonly replica: ShardContext,
    private readonly clock: HostServices['clock'],
    private readonly keeper: LedgerKeeper,
  ) {}

  get isOutOfMemory(): boolean {
    return this.replica.serves && this.clock.monoMs() - this.rejectedAtMs < OUT_OF_MEMORY_MS;
  }

  /** Asking again for a stored write would keep that memory from others after its key is gone. */
  get neededBudget(): Size {
    if (this.replica.kv.charge > this.outgrownBytes) {
      this.needed.bytes = 0;
      this.outgrownBytes = Infinity;
    }
    return this.needed;
  }

  get evicted(): Size {
    return this.keeper.reservations.evicted;
  }

  get keepsLoadedKeys(): boolean {
    const { keeper } = this;
    return keeper.outlook.isLoading && postponesEviction(keeper.read(), keeper.outlook);
  }

  noteRejection(): void {
    this.rejectedAtMs = this.clock.monoMs();
  }

  noteLackOfWrite(need: Need, { budget, bytes, items }: Ledger): void {
    this.noteLack(projected(bytes, need.bytes.max), budget.itemsMax + excess(items, need.items.max));
    if (isLargerThan(need, budget)) this.outgrownBytes = Math.max(shardBytesMax(budget), bytes.held);
  }

  /** Records that a command needed a budget of `bytes` and `items`. */
  noteLack(bytes: number, items: number): void {
    const { needed } = this;
    const { bytesMax, itemsMax } = this.replica.kv.budget;
    const nowMs = this.clock.monoMs();
    if (nowMs - this.lackedAtMs >= LONG_WAIT_MS) needed.bytes = needed.items = 0;
    this.lackedAtMs = nowMs;
    this.outgrownBytes = Infinity;
    if (bytes > (bytesMax || Infinity)) needed.bytes = Math.max(needed.bytes, Math.ceil(bytes));
    if (items > (itemsMax || Infinity)) needed.items = Math.max(needed.items, Math.ceil(items));
  }
}
