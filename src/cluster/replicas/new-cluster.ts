/** A new cluster's first steps: electing its first leaders, and writing its initial state to the meta group's log. */
import type { Host } from '../../replication/host/index.js';
import type { Clock, Timers } from '../../foundation/ports/index.js';
import type { ClusterView } from '../membership/index.js';
import { META_GROUP, type GroupId } from '../../foundation/base/index.js';
import { encodeBootstrap, MetaMachine, type MetaState } from '../meta/index.js';

/** For this long after the cluster is created, the preferred leaders campaign whenever a link comes up. */
const NEW_CLUSTER_MS = 2000;
/**
 * A new shard's preferred leader campaigns up to this many times. Its first attempts may fail, because the other
 * replicas are created slightly later.
 */
const NEW_SHARD_CAMPAIGNS = 8;
const NEW_SHARD_CAMPAIGN_MS = 25;

export interface FirstElectionsDeps {
  readonly host: Pick<Host, 'all' | 'replica' | 'markDirty'>;
  readonly view: Pick<ClusterView, 'preferredLeader'>;
  readonly clock: Clock;
  readonly timers: Timers;
}

/**
 * Makes a new cluster's preferred leaders campaign immediately, and again when peer links come up. Otherwise, other
 * replicas would win after their election timeouts, and the first seconds would be spent on leadership transfers.
 */
export class FirstElections {
  private endMs = 0;

  constructor(private readonly deps: FirstElectionsDeps) {}

  /** Called when this node has just become a cluster member. */
  onCreated(): void {
    this.endMs = this.deps.clock.monoMs() + NEW_CLUSTER_MS;
    this.campaign();
  }

  onLinkUp(): void {
    if (this.deps.clock.monoMs() < this.endMs) this.campaign();
  }

  /** Called when a replica of a new shard from a split has been created on this node. */
  onShardCreated(group: GroupId, campaignsLeft = NEW_SHARD_CAMPAIGNS): void {
    const { host, view, timers } = this.deps;
    timers.after(NEW_SHARD_CAMPAIGN_MS, () => {
      const replica = host.replica(group);
      if (replica === null || view.preferredLeader(group) !== replica.id || replica.raft.term > 0) return;
      replica.raft.campaign();
      host.markDirty(replica);
      if (campaignsLeft > 1) this.onShardCreated(group, campaignsLeft - 1);
    });
  }

  private campaign(): void {
    const { host, view } = this.deps;
    for (const replica of host.all()) {
      if (view.preferredLeader(replica.group) !== replica.id || replica.leaderNode !== 0) continue;
      replica.raft.campaign();
      host.markDirty(replica);
    }
  }
}

/** Makes the meta group's first leader write the initial state to its log, where later leaders find it. */
export class MetaBootstrap {
  private isInProgress = false;

  constructor(
    private readonly host: Host,
    private readonly initialState: MetaState,
  ) {}

  poll(): void {
    const replica = this.host.replica(META_GROUP);
    if (replica === null || !replica.serves || this.isInProgress) return;
    if (!(replica.machine instanceof MetaMachine) || replica.machine.state.clusterId !== '') return;
    this.isInProgress = true;
    const command = encodeBootstrap(this.initialState);
    const again = (): void => {
      this.isInProgress = false;
    };
    replica.submitWrite(command, 0, command.length, { onResult: again, onRejected: again }, 0);
  }
}
