/**
 * Answers where the leader of each shard is: for redirects, for the command CLUSTER, and for the maps that clients get. It
 * keeps nothing of its own, so it can't be out of date: it looks at the cluster view, the leader hints and the replicas on this
 * node.
 *
 * A replica on this node that knows a leader is right. A hint from an earlier term than the replica's is ignored. This node
 * counts as a leader only once its replica serves, so clients are not sent to a node that has to refuse them.
 */
import type { GroupId, NodeId, Term } from '../../base/index.js';
import type { ClusterDirectory } from '../../gateway/index.js';
import type { Host } from '../../host/index.js';
import type { Timers } from '../../ports/index.js';
import type { ShardMap } from '../../topology/index.js';
import type { ClusterView } from './cluster-view.js';

/** How often it is checked whether a new leader on this node serves. */
const SERVES_POLL_MS = 10;

export interface DirectoryDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'replica' | 'all'>;
  readonly view: Pick<ClusterView, 'map' | 'state' | 'hints'>;
  readonly timers: Timers;
}

export class Directory implements ClusterDirectory {
  private readonly listeners: (() => void)[] = [];
  private scheduled = false;
  private polling = false;
  private stopped = false;

  constructor(private readonly deps: DirectoryDeps) {}

  get nodeId(): NodeId {
    return this.deps.nodeId;
  }

  clusterId(): string {
    return this.deps.view.state.clusterId;
  }

  map(): ShardMap {
    return this.deps.view.map;
  }

  leaderOf(shard: GroupId): NodeId {
    const { host, view, nodeId } = this.deps;
    const replica = host.replica(shard);
    if (replica !== null) {
      if (replica.serves) return nodeId;
      const leader = replica.leaderNode;
      if (leader !== 0 && leader !== nodeId) return leader;
    }
    const hint = view.hints.get(shard);
    if (hint === null || hint.node === nodeId) return 0;
    return replica !== null && replica.raft.term > hint.term ? 0 : hint.node;
  }

  servesAnyReads(shard: GroupId): boolean {
    return this.deps.host.replica(shard)?.servesAnyReads === true;
  }

  leaderTermOf(shard: GroupId): Term {
    const leader = this.leaderOf(shard);
    if (leader === 0) return 0;
    const replica = this.deps.host.replica(shard);
    if (replica !== null && replica.leaderNode === leader) return replica.raft.term;
    return this.deps.view.hints.get(shard)?.term ?? 0;
  }

  /** Several changes within one turn of the event loop cause one call, in the next turn. */
  onChange(listener: () => void): void {
    this.listeners.push(listener);
  }

  onMap(): void {
    this.changed();
  }

  onRole(): void {
    this.changed();
  }

  /** The map, a leader hint or the role of a replica on this node may have changed. */
  changed(): void {
    if (this.stopped) return;
    this.pollUntilServing();
    if (this.scheduled || this.listeners.length === 0) return;
    this.scheduled = true;
    this.deps.timers.soon(() => {
      this.scheduled = false;
      if (this.stopped) return;
      for (const listener of this.listeners) listener();
    });
  }

  stop(): void {
    this.stopped = true;
  }

  /** A new leader serves once it has committed an entry of its term. No event tells of that, so this polls. */
  private pollUntilServing(): void {
    if (this.polling || this.listeners.length === 0) return;
    const waiting: GroupId[] = [];
    for (const replica of this.deps.host.all()) {
      if (replica.raft.role === 'leader' && !replica.serves) waiting.push(replica.group);
    }
    if (waiting.length === 0) return;
    this.polling = true;
    this.deps.timers.after(SERVES_POLL_MS, () => {
      this.polling = false;
      if (this.stopped) return;
      if (waiting.some((group) => this.deps.host.replica(group)?.serves === true)) this.changed();
      else this.pollUntilServing();
    });
  }
}
