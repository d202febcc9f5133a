/**
 * Asks the other processes of this node's server what their shards hold. They all share one memory limit, so no process
 * can tell by itself that it has been reached (docs/design/cluster.md#health).
 */
import { gather, machineOf, type MonoMs, type NodeId } from '../../foundation/base/index.js';
import type { MemberContext } from '../../cluster/membership/index.js';
import type { ReplicaMemory } from '../../foundation/ports/index.js';

const ASK_MS = 500;
const REPLY_MS_MAX = 2000;

export type SiblingMemoryDeps = Pick<MemberContext, 'nodeId' | 'view' | 'calls' | 'liveness'>;

export class SiblingMemory {
  private answers: readonly ReplicaMemory[] = [];
  private askAtMs: MonoMs = 0;

  constructor(private readonly deps: SiblingMemoryDeps) {}

  get exist(): boolean {
    return this.siblings().length > 0;
  }

  /** Empty until the first answers, and without the shards of a process that is silent. */
  get replicas(): readonly ReplicaMemory[] {
    return this.answers;
  }

  /** The processes are asked only while the answer `isNeeded`, because each would otherwise keep asking all others. */
  poll(nowMs: MonoMs, isNeeded: boolean): void {
    if (!isNeeded) this.answers = [];
    if (!isNeeded || nowMs < this.askAtMs) return;
    const { calls, liveness } = this.deps;
    this.askAtMs = Infinity;
    const ask = (node: NodeId, reply: (replicas: readonly ReplicaMemory[]) => void): void => {
      if (!liveness.isAlive(node)) reply([]);
      else
        calls.ask(node, 'usage', { shardsOnly: true }, REPLY_MS_MAX, (_, usage) =>
          reply(usage?.replicas ?? []),
        );
    };
    gather(this.siblings(), ask, (replies) => {
      this.answers = replies.flat();
      this.askAtMs = nowMs + ASK_MS;
    });
  }

  private siblings(): NodeId[] {
    const { nodeId, view } = this.deps;
    const { profiles } = view.state;
    const machine = machineOf(profiles.find(({ node }) => node === nodeId)?.labels, nodeId);
    return profiles
      .filter(({ node, labels }) => node !== nodeId && machineOf(labels, node) === machine)
      .map(({ node }) => node);
  }
}
