/**
 * One node of a test cluster. It keeps its data directory, addresses and side of a network partition when it restarts.
 */
import { META_GROUP, type GroupId, type NodeId, type QuorateError } from '../../foundation/base/index.js';
import type { NodeStatus } from '../../cluster/membership/index.js';
import type {
  Clock,
  ControlClient,
  NodePorts,
  PeerNetwork,
  ReplicaObserver,
  RoutingMap,
  Timers,
} from '../../foundation/ports/index.js';
import type { LoadedSettings } from '../../foundation/settings/index.js';
import { InProcessNode } from './in-process-node.js';
import { urlsOf } from './node-settings.js';
import type { LogEntry, NodeUrls } from './options.js';

export interface ClusterMemberDeps {
  readonly clock: Clock;
  readonly log: (entry: LogEntry) => void;
  readonly memberAt: (address: string) => ClusterMember | undefined;
  readonly memberWith: (id: NodeId) => ClusterMember | undefined;
}

const ignore = (): void => undefined;

export class ClusterMember {
  readonly urls: NodeUrls;
  /** 0 until the cluster is created. */
  id: NodeId = 0;
  /** The member's side of the partition. Members on the same side can reach each other. */
  side = 0;
  /** The node's most recent shard map. */
  map: RoutingMap | null = null;
  private node: InProcessNode | null = null;
  private network: PartitionedNetwork | null = null;
  /** True if the most recent request was to start the node, rather than to stop or kill it. */
  private isWanted = false;
  private earlierFailure: QuorateError | null = null;
  /** The most recently requested start, stop or kill. Each waits for the previous one. */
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

  /** The first fatal error, across all restarts. */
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

  /**
   * After a node restarts, an in-memory cluster must recover before it can safely lose another node. Returns one
   * sentence for each recovery step that is unfinished on this node.
   */
  unfinished(): string[] {
    if (this.loaded.settings.storage === 'disk' || !this.isWanted) return [];
    const status = this.status();
    if (status === null) return [`node ${this.id} is restarting`];
    const { memberWith } = this.deps;
    return status.replicas
      .filter(({ configuration }) => configuration.homes.some(({ node }) => memberWith(node) === undefined))
      .map(({ group }) => `group ${group} still lists a replica on a node that has restarted`);
  }

  /** Kills the node first if it is running. */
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
        // If the start fails, `failure` has the reason.
        onClusterLost: () => void (this.isWanted && this.start().catch(ignore)),
        changePorts: (ports) => ({ ...ports, ...network.wrap(ports), observer }),
      });
      await this.node.start();
    });
  }

  kill(): Promise<void> {
    this.isWanted = false;
    void this.node?.kill(); // immediately, even in the middle of a graceful shutdown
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

/**
 * Returns a function that finds a group's current leader: the member that a majority of the voters follow. During a
 * partition, only followers on the member's own side count.
 */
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

/**
 * Simulates a network partition for one run of a test cluster's node. The node isn't given the addresses of nodes on
 * other sides, so its links to them break and aren't reopened, and its control calls to them fail. Clients can still
 * reach every node.
 */
class PartitionedNetwork {
  private readonly addresses = new Map<NodeId, string>();
  private peers: PeerNetwork | null = null;

  /** `isCut` returns whether an address is currently on another side. */
  constructor(private readonly isCut: (address: string) => boolean) {}

  wrap({ peers, controlClient, timers }: NodePorts): Pick<NodePorts, 'peers' | 'controlClient'> {
    this.peers = peers;
    const setAddress = (node: NodeId, address: string): void => {
      this.addresses.set(node, address);
      peers.setAddress(node, this.isCut(address) ? '' : address);
    };
    return { peers: { ...peers, setAddress }, controlClient: this.wrapCalls(controlClient, timers) };
  }

  /** Must be called whenever the sides change. */
  update(): void {
    for (const [node, address] of this.addresses)
      this.peers?.setAddress(node, this.isCut(address) ? '' : address);
  }

  private wrapCalls(client: ControlClient, timers: Timers): ControlClient {
    return {
      ...(client.authenticated && { authenticated: this.wrapCalls(client.authenticated, timers) }),
      call: (address, method, request, deadlineMs, done) => {
        if (!this.isCut(address)) client.call(address, method, request, deadlineMs, done);
        else
          timers.soon(() => done({ code: 'UNAVAILABLE', message: `${address} is behind a partition` }, null));
      },
    };
  }
}
