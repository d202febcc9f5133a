/** What a node tells a shard's leader about the memory outside the shard's budget (cluster/replicas/memory-outlook.ts). */
import type { MonoMs } from '../../../foundation/base/index.js';
import type { LeaseAmount } from '../../../shard/kv/index.js';
import type { Budget } from '../../../shard/store/index.js';

export type BudgetLimits = Omit<Budget, 'version'>;

/** The limits that a shard's budget can grow to. Only a write beyond them is too large to be retried. */
export interface PossibleBudget extends BudgetLimits {
  /** The node's memory that is free, or that evictions can free. */
  readonly obtainableBytes: number;
}

/** Whether the shard's budget may grow (docs/design/memory.md#shares). */
export interface Outlook {
  /**
   * The node's memory beyond this shard's budget. While other shards can free some, a write waits for it instead of
   * being rejected. While some is unused, the write also waits instead of evicting.
   */
  readonly spare: 'none' | 'freeable' | 'unused';
  /** That memory would go to keys that are worth more than this. See `Evictor.marginalValue`. */
  readonly spareValue: number;
  /** Whether a restore or a copy is the cluster's only writer, and the node has room for more of it. */
  readonly isLoading: boolean;
  /** Until this time, a slot migration has reduced the budgets of all shards, and they will grow again. */
  readonly reducedUntilMs: MonoMs;
}

export interface NodeOutlook extends Outlook {
  /** How many leases the shard accepts (shard/kv/state/leases.ts). Null means any number. */
  readonly leaseLimit: LeaseAmount | null;
  /** How large the shard may become until the coordinator has given it a budget. */
  readonly firstBytesMax: number;
  /** Looks at all of the node's shards, so it is called only for a write that is larger than the whole budget. */
  readonly possibleBudget: () => PossibleBudget | null;
}

/** Holds until the node has said anything. */
export const NO_OUTLOOK: NodeOutlook = {
  spare: 'none',
  spareValue: Infinity,
  isLoading: false,
  reducedUntilMs: -Infinity,
  leaseLimit: null,
  firstBytesMax: Infinity,
  possibleBudget: () => null,
};
