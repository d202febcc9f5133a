/**
 * What group 0 has decided, as of the newest entry that any of its replicas applied: its entries, applied once more by a state
 * machine that no node has. It is ahead of what each node knows, or equal.
 */
import type { GroupId, LogIndex, NodeId, ReplicaId } from '../../../src/base/index.js';
import { MetaMachine, REPLICA_ID_GAP, type MetaState } from '../../../src/meta/index.js';
import type { ReplicaObserver } from '../../../src/ports/index.js';
import { EntryKind } from '../../../src/raft/index.js';

export class ClusterTruth {
  /** Of all shards that ever existed. */
  highestGroup: GroupId = 0;
  private readonly machine = new MetaMachine(() => undefined);
  private applied: LogIndex = 0;
  /** Group 0 went on from one copy, and left out entries that were applied: the machine can't follow. */
  private isLost = false;

  /** Null: there is no cluster yet, or nobody can tell any more. */
  get state(): MetaState | null {
    return this.isLost || this.machine.state.clusterId === '' ? null : this.machine.state;
  }

  isRemoved(node: NodeId): boolean {
    return this.state?.nodes.some(({ id, state }) => id === node && state === 'removed') === true;
  }

  /** An entry was applied by a replica of group 0. Others did, or will do, the same. True when it changed the state. */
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
