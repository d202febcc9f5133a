/** One node of a test cluster, through all its starts: its data directory, its addresses, and its side of a partition. */
import { META_GROUP, type GroupId, type NodeId, type QuorateError } from '../../base/index.js';
import type { NodePorts, NodeStatus } from '../../node/index.js';
import type {
  Clock,
  ControlClient,
  PeerNetwork,
  ReplicaObserver,
  RoutingMap,
  Timers,
} from '../../ports/index.js';
import type { LoadedSettings } from '../../settings/index.js';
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

/**
 * Cuts the network between the nodes of a test cluster. A node is not told the address of a node on another side, so their links
 * break and are not opened again; its control calls to that node fail. Clients still reach every node.
 *
 * The network as one start of a node sees it.
 */
class PartitionedNetwork {
  private readonly addresses = new Map<NodeId, string>();
  private peers: PeerNetwork | null = null;

  /** `isCut`: whether an address is on another side now. */
  constructor(private readonly isCut: (address: string) => boolean) {}

  wrap({ peers, controlClient, timers }: NodePorts): Pick<NodePorts, 'peers' | 'controlClient'> {
    this.peers = peers;
    const setAddress = (node: NodeId, address: string): void => {
      this.addresses.set(node, address);
      peers.setAddress(node, this.isCut(address) ? '' : address);
    };
    return { peers: { ...peers, setAddress }, controlClient: this.wrapCalls(controlClient, timers) };
  }

  /** To be called when the sides have changed. */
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
