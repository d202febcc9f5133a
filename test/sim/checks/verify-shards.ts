/**
 * Runs `quorate shard verify` on every shard at the end of a run. All replicas must be equal, and their memory must be
 * intact.
 */
import { must, type GroupId } from '../../../src/foundation/base/index.js';
import type { ControlMethods } from '../../../src/foundation/ports/index.js';
import type { SimCluster } from '../world/cluster.js';

type Verified = ControlMethods['verify']['response'];

export class ShardVerification {
  private left: GroupId[];
  private asking = false;
  private last = 'not asked yet';

  constructor(private readonly cluster: SimCluster) {
    this.left = cluster.shardIds;
  }

  /**
   * Continues the verification. Describes what is still missing, or returns null once every shard has passed. Throws if
   * a shard fails.
   */
  missing(): string | null {
    const { cluster } = this;
    // A merged shard may have been retired since the verification began.
    if (!this.asking) this.left = this.left.filter((id) => cluster.shardIds.includes(id));
    const [group] = this.left;
    if (group === undefined) return null;
    if (!this.asking) {
      this.asking = true;
      const up = cluster.machines.filter((machine) => machine.life !== null);
      cluster.verify(must(up[group % up.length], 'a machine that is up'), group, (failure, verified) => {
        this.asking = false;
        if (verified === null) this.last = failure?.message ?? 'no answer';
        else this.checkResponse(verified);
      });
    }
    return `shard ${group} is not verified: ${this.last}`;
  }

  /** Retries unreachable replicas unless their node is permanently down. */
  private checkResponse({ group, replicas }: Verified): void {
    for (const { node, verdict, detail } of replicas) {
      if (verdict === 'equal' || this.cluster.isGone(node)) continue;
      if (verdict === 'unreachable') {
        this.last = `node ${node}: ${detail}`;
        return;
      }
      const error = new Error(`shard ${group} ${verdict} on node ${node}: ${detail}`);
      error.name = 'SafetyViolation';
      throw error;
    }
    this.left.shift();
  }
}
