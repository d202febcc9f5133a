/** While a backup is restored, the shards evict nothing, and may exceed their nodes' limits a little. */
import type { MonoMs } from '../../foundation/base/index.js';
import type { Host } from '../../replication/host/index.js';
import { SCRIPT_OVERDRAFT_BYTES, type Kv } from '../../shard/kv/index.js';
import type { Budget } from '../../shard/store/index.js';
import { PRESSURE_MS, type NodeLimits } from '../coordinator/index.js';

/** A restore may exceed the nodes' limits by this part, because the backup may fill them exactly, and shares follow only in steps. */
const RESTORE_EXCESS_RATIO = 1 / 32;
/** The same if less than this part of the data can be evicted. Such shards can exceed their budgets by 1/16, and so can their backups. */
const PROTECTED_EXCESS_RATIO = 1 / 10;

export class RestoreAllowance {
  /** What is added to each node's limits. Null unless a restore is running. */
  private excess: { readonly ratio: number; readonly bytes: number } | null = null;
  private settlesUntilMs: MonoMs = 0;

  constructor(private readonly host: Host) {}

  /** Called at each poll during a restore. */
  renew(shardCount: number, nowMs: MonoMs): void {
    this.settlesUntilMs = nowMs + 2 * PRESSURE_MS;
    let [charge, evictable] = [0, 0];
    for (const { kv } of this.host.shards()) {
      charge += kv.charge;
      evictable += kv.evictableBytes();
    }
    this.excess =
      evictable > PROTECTED_EXCESS_RATIO * charge
        ? { ratio: RESTORE_EXCESS_RATIO, bytes: 0 }
        : { ratio: PROTECTED_EXCESS_RATIO, bytes: shardCount * SCRIPT_OVERDRAFT_BYTES };
  }

  /** Called at every other poll. Returns whether a restore has just ended. */
  end(): boolean {
    const wasRunning = this.excess !== null;
    this.excess = null;
    return wasRunning;
  }

  addTo(limits: NodeLimits): NodeLimits {
    if (this.excess === null) return limits;
    const { ratio, bytes } = this.excess;
    return {
      bytesMax: limits.bytesMax && Math.ceil((1 + ratio) * (limits.bytesMax + bytes)),
      itemsMax: Math.ceil((1 + ratio) * limits.itemsMax),
    };
  }

  /** A restore's last writes may have overtaken a shard's share, which then gets time to catch up. */
  isCatchingUp({ budget, charge, itemCount }: Kv, share: Budget | undefined, nowMs: MonoMs): boolean {
    if (nowMs >= this.settlesUntilMs) return false;
    return [budget, share ?? budget].some(
      ({ bytesMax, itemsMax }) => charge > (bytesMax || Infinity) || itemCount > (itemsMax || Infinity),
    );
  }
}
