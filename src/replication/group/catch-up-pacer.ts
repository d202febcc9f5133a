/**
 * Keeps a node within its memory while its replicas catch up (docs/design/memory.md#shares). A shard's budget grows only
 * after another's has shrunk, but a node that was away applies the two logs in any order. So while the node is over its limit, a
 * follower grows by only one step per second, and the shards that shrink get ahead. It never stops, because they may have no leader.
 */
import type { HostServices } from './host-services.js';

/** A step, as a fraction of the node's limit. */
const STEP_RATIO = 1 / 64;
const STEP_MS = 1000;
/** The budgets take 7/8 of the limit, and a shard may exceed its own by 1/16. */
const FULL_RATIO = 15 / 16;

export class CatchUpPacer {
  /** The shard's charge when its present step began. */
  private stepFrom = 0;
  private isWaiting = false;
  private readonly waiting = new Set<() => void>();

  constructor(private readonly host: Pick<HostServices, 'after' | 'nodeMemory'>) {}

  /** Whether a shard with this charge must stop growing. If so, `wake` is called when it may continue. */
  mustWait(charge: number, wake: () => void): boolean {
    const { nodeMemory } = this.host;
    if (!this.isWaiting) {
      const limitBytes = nodeMemory?.limitBytes || Infinity;
      if (Math.abs(charge - this.stepFrom) < STEP_RATIO * limitBytes) return false;
      const isOver = (nodeMemory?.usedBytes() ?? 0) > FULL_RATIO * limitBytes;
      // A shard that evicts and writes in turn isn't growing, and would never catch up if each rise counted.
      if (isOver && charge < this.stepFrom) return false;
      this.stepFrom = charge;
      if (!isOver) return false;
      this.isWaiting = true;
      this.host.after(STEP_MS, this.resume);
    }
    this.waiting.add(wake);
    return true;
  }

  private readonly resume = (): void => {
    this.isWaiting = false;
    const waiting = [...this.waiting];
    this.waiting.clear();
    for (const wake of waiting) wake();
  };
}
