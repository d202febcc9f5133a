/** One node of a test cluster, through all its starts: its data directory, its addresses, and its side of a partition. */
import { META_GROUP, type GroupId, type NodeId, type QuorateError } from '../../base/index.js';
import type { NodeStatus } from '../../node/index.js';
import type { Clock, ReplicaObserver, RoutingMap } from '../../ports/index.js';
import type { LoadedSettings } from '../../settings/index.js';
import { InProcessNode } from './in-process-node.js';
import { urlsOf } from './node-settings.js';
import type { LogEntry, NodeUrls } from './options.js';
import { PartitionedNetwork } from './partitioned-network.js';

export interface ClusterMemberDeps {
  readonly clock: Clock;
  readonly log: (entry: LogEntry) => void;
  readonly memberAt: (address: string) => ClusterMember | undefined;
  readonly memberWith: (id: NodeId) => ClusterMember | undefined;
}

const ignore = (): void => undefined;

export class ClusterMember {
  readonly urls: NodeUrls;
  /** 0 until the cluster is founded. */
  id: NodeId = 0;
  /** Members with the same number reach each other. */
  side = 0;
  /** The shard map that the node had last. */
  map: RoutingMap | null = null;
  private node: InProcessNode | null = null;
  private network: PartitionedNetwork | null = null;
  /** The last change that was asked for is a start. */
  private isWanted = false;
  private earlierFailure: QuorateError | null = null;
  /** The last change that was asked for. Each waits for the one before. */
  private changing: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly loaded: LoadedSettings,
    private readonly deps: ClusterMemberDeps,
  ) {
    this.urls = urlsOf(loaded.settings);
  }

  get isRunning(): boolean {
    return this.node?.isRunning ?? false;
  }

  /** The first fatal error of any start. */
  get failure(): QuorateError | null {
    return this.earlierFailure ?? this.node?.failure ?? null;
  }

  listensAt(address: string): boolean {
    return address === this.loaded.settings.grpc || address === this.loaded.settings.peer;
  }

  /** Null while the node is down. */
  status(): NodeStatus | null {
    return this.node?.isRunning === true ? this.node.status() : null;
  }

  /** What a cluster in memory still has to do before it can lose another node; one sentence for each thing. */
  unfinished(): string[] {
    if (this.loaded.settings.storage === 'disk' || !this.isWanted) return [];
    const status = this.status();
    if (status === null) return [`node ${this.id} begins anew`];
    const { memberWith } = this.deps;
    return status.replicas
      .filter(({ configuration }) => configuration.homes.some(({ node }) => memberWith(node) === undefined))
      .map(({ group }) => `group ${group} has a replica of a node that has restarted`);
  }

  /** Kills the node first, if it runs. */
  start(): Promise<void> {
    this.isWanted = true;
    return this.change(async () => {
      await this.node?.kill();
      const { clock, log, memberAt } = this.deps;
      const network = new PartitionedNetwork((address) => (memberAt(address) ?? this).side !== this.side);
      const observer: ReplicaObserver = {
        onMap: (id, map) => {
          this.id = id;
          this.map = map;
        },
        onRole: ignore,
        onAppend: ignore,
        onCommit: ignore,
        onApply: ignore,
        onSnapshot: ignore,
      };
      this.earlierFailure = this.failure;
      this.network = network;
      this.node = new InProcessNode(this.loaded, {
        clock,
        log: (entry) => log({ ...entry, fields: { node: this.id, ...entry.fields } }),
        // If the start fails, `failure` says why.
        onClusterLost: () => void (this.isWanted && this.start().catch(ignore)),
        changePorts: (ports) => ({ ...ports, ...network.wrap(ports), observer }),
      });
      await this.node.start();
    });
  }

  kill(): Promise<void> {
    this.isWanted = false;
    void this.node?.kill(); // at once, also in the middle of a stop
    return this.change(() => this.node?.kill());
  }

  stop(): Promise<void> {
    this.isWanted = false;
    return this.change(() => this.node?.stop());
  }

  onSidesChanged(): void {
    if (this.isRunning) this.network?.update();
  }

  private change(run: () => Promise<void> | undefined): Promise<void> {
    const changed = this.changing.then(run);
    this.changing = changed.catch(ignore);
    return changed;
  }
}

/** The groups of the cluster that the members belong to. */
export function groupsOf(members: readonly ClusterMember[]): GroupId[] {
  return [META_GROUP, ...(members[0]?.map?.shards ?? []).map(({ id }) => id)];
}

/** Returns the function that finds the leader of a group as it is now: a majority of its voters are on its side, and follow it. */
export function findLeaders(members: readonly ClusterMember[]): (group: GroupId) => ClusterMember | null {
  const all = members.flatMap((member) =>
    (member.status()?.replicas ?? []).map((replica) => ({ member, replica })),
  );
  return (group) => {
    const replicas = all.filter(({ replica }) => replica.group === group);
    const leader = replicas.find(({ member, replica: { role, term, configuration } }) => {
      const following = replicas.filter(
        (other) =>
          other.member.side === member.side &&
          other.replica.term === term &&
          other.replica.leaderNode === member.id &&
          configuration.voters.includes(other.replica.replica),
      );
      return role === 'leader' && 2 * following.length > configuration.voters.length;
    });
    return leader?.member ?? null;
  };
}
