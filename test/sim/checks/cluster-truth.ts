/**
 * The meta group's state as of the newest entry that any of its replicas has applied. A separate state machine replays
 * the entries, so it is at least as current as every node.
 */
import type { GroupId, LogIndex, NodeId, ReplicaId } from '../../../src/foundation/base/index.js';
import { MetaMachine, REPLICA_ID_GAP, type MetaState } from '../../../src/cluster/meta/index.js';
import type { ReplicaObserver } from '../../../src/foundation/ports/index.js';
import { EntryKind } from '../../../src/replication/raft/index.js';

export class ClusterTruth {
  /** The highest id of any shard that has ever existed. */
  highestGroup: GroupId = 0;
  private readonly machine = new MetaMachine(() => undefined);
  private applied: LogIndex = 0;
  /** The meta group was recovered from one replica and lost applied entries, so this state machine can't follow it. */
  private isLost = false;

  /** Null if there is no cluster yet, or its state is no longer known. */
  get state(): MetaState | null {
    return this.isLost || this.machine.state.clusterId === '' ? null : this.machine.state;
  }

  isRemoved(node: NodeId): boolean {
    return this.state?.nodes.some(({ id, state }) => id === node && state === 'removed') === true;
  }

  /** Called whenever a meta group replica applies an entry. Returns true if the entry changed the state. */
  onApply(id: ReplicaId, { index, term, kind, data }: Parameters<ReplicaObserver['onApply']>[3]): boolean {
    this.isLost ||= id >= REPLICA_ID_GAP;
    if (this.isLost || index <= this.applied) return false;
    this.applied = index;
    const { state } = this.machine;
    if (kind === EntryKind.normal) this.machine.apply(index, term, data, null);
    this.highestGroup = Math.max(this.highestGroup, this.machine.state.shards.at(-1)?.id ?? 0);
    return this.machine.state !== state;
  }
}
