/**
 * Looks up each shard's leader, for redirects, the CLUSTER command and the maps sent to clients. It has no state of its
 * own that could go stale: it reads the cluster view, the local replicas and the leader hints (each group's last known
 * leader, learned through gossip).
 *
 * If a local replica knows the leader, that takes precedence. A hint from an earlier term than the replica's is
 * ignored. This node counts as the leader only once its replica is serving, so that clients aren't sent to a node that
 * would reject them.
 */
import {
  zoneOf,
  type EvictedPrefix,
  type GroupId,
  type NodeId,
  type Term,
} from '../../foundation/base/index.js';
import {
  evictedPrefixesOf,
  mayCompressKey,
  plainPrefixesOf,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import type { ClusterDirectory, ShardMap } from '../../foundation/topology/index.js';
import type { Host } from '../../replication/host/index.js';
import type { Timers } from '../../foundation/ports/index.js';
import type { ClusterView } from './cluster-view.js';

/** How often to check whether a newly elected local leader has started serving. */
const SERVES_POLL_MS = 10;

export interface DirectoryDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'replica' | 'all'>;
  readonly view: Pick<ClusterView, 'map' | 'state' | 'hints'>;
  readonly timers: Timers;
  readonly settings: Pick<NodeSettings, 'internal'>;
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

  evictedPrefixes(): readonly EvictedPrefix[] {
    return evictedPrefixesOf(this.deps.view.state);
  }

  plainPrefixes(): readonly string[] {
    return this.compresses ? plainPrefixesOf(this.deps.view.state) : [''];
  }

  /** Whether the key has none of those prefixes. */
  readonly mayCompressKey = (bytes: Uint8Array, start: number, end: number): boolean =>
    this.compresses && mayCompressKey(this.deps.view.state, bytes, start, end);

  private get compresses(): boolean {
    return this.deps.settings.internal.compressedBytesMin > 0;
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

  zoneOf(node: NodeId): string {
    return zoneOf(this.deps.view.state.profiles.find((profile) => profile.node === node)?.labels);
  }

  /** Changes within one event loop turn are coalesced into one call in the next turn. */
  onChange(listener: () => void): void {
    this.listeners.push(listener);
  }

  onMap(): void {
    this.changed();
  }

  onRole(): void {
    this.changed();
  }

  /** Called when the map, a leader hint or a local replica's role may have changed. */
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

  /**
   * A new leader starts serving once it has committed an entry in its term. There is no event for that, so this polls.
   */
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
