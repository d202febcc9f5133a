/**
 * The client's view of the cluster: each slot's shard, each shard's leader, and the nodes' addresses. `RouteTable`
 * stores this view, and `MapWatch` keeps it current.
 *
 * Invariants: the table never goes back to an older map version of the same cluster, or to an older Raft term of a
 * shard. Outdated information only costs an extra hop between nodes, because every node serves every key.
 */
import {
  EMPTY_BYTES,
  encodeUtf8,
  historyOfTerm,
  NO_PLACEMENTS,
  SLOT_COUNT,
  type AddressBook,
  type AddressPorts,
  type EvictedPrefix,
  type GroupId,
  type MapVersion,
  type NodeId,
  type Slot,
  type Term,
} from '../../foundation/base/index.js';
import {
  decodeMapMessage,
  placementsIn,
  type MapMessage,
  type MapShardMessage,
} from '../../foundation/cache-codec/index.js';
import type {
  CancelTimer,
  ClientStreamHandler,
  ClientTransport,
  Timers,
  TransportFailure,
} from '../../foundation/ports/index.js';
import { RoamingStream } from './roaming-stream.js';

/** The shard ID returned for a slot that has no known shard. That includes all slots until the first map arrives. */
export const NO_SHARD: GroupId = -1;

interface KnownLeader {
  node: NodeId;
  term: Term;
}

export type MapChange = 'none' | 'leaders' | 'slots';

export class RouteTable {
  version: MapVersion = 0;
  clusterId = '';
  /** In slot order. Empty until the first map arrives. */
  shards: readonly Pick<MapShardMessage, 'id' | 'firstSlot' | 'lastSlot'>[] = [];
  placements = NO_PLACEMENTS;
  /** Sorted by prefix. Empty if the cluster doesn't say which keys it may evict. */
  evictedPrefixes: readonly EvictedPrefix[] = [];
  /** The prefixes of the keys whose values are sent plain. All keys have the empty one. */
  plainPrefixes: readonly Uint8Array[] = [EMPTY_BYTES];
  /** Increases whenever a map assigns keys to other slots or slots to other shards, or comes from a new cluster. */
  changeCount = 0;
  /** Called when a shard's term shows that the shard may have lost acknowledged writes. */
  onRewind: ((shard: GroupId) => void) | null = null;
  private readonly shardBySlot = new Int32Array(SLOT_COUNT).fill(NO_SHARD);
  private readonly addresses = new Map<NodeId, string>();
  private readonly leaders = new Map<GroupId, KnownLeader>();
  private readonly replicas = new Map<GroupId, readonly NodeId[]>();
  private readonly locals = new Map<GroupId, readonly string[]>();

  /** `book` gets the nodes' addresses and zones from each map. */
  constructor(private readonly book: AddressBook | null = null) {}

  get isKnown(): boolean {
    return this.clusterId !== '';
  }

  /**
   * Applies a map, and returns what changed. `leaders` means that only leaders or addresses changed, and `slots` means
   * that keys moved to another shard. A map from another cluster replaces everything.
   */
  apply(map: MapMessage): MapChange {
    const isFirst = map.clusterId !== this.clusterId;
    if (!isFirst && map.version < this.version) return 'none';
    if (isFirst) this.leaders.clear();
    const isNewer = isFirst || map.version > this.version;
    this.clusterId = map.clusterId;
    this.version = map.version;
    if (isNewer) {
      this.addresses.clear();
      const nodes = map.nodes.filter(({ grpc }) => grpc !== '');
      for (const { id, grpc } of nodes) this.addresses.set(id, grpc);
      this.book?.advertise(nodes.map(({ grpc, zone }) => ({ address: grpc, zone })));
      this.shards = map.shards;
      this.evictedPrefixes = map.evictedPrefixes ?? [];
      const plainPrefixes = map.acceptsCompressed === true ? (map.plainPrefixes ?? []) : [''];
      this.plainPrefixes = plainPrefixes.map((prefix) => encodeUtf8(prefix));
      this.replicas.clear();
      this.locals.clear();
      for (const { id, nodes } of map.shards) this.replicas.set(id, nodes);
    }
    let change: MapChange = isNewer && this.assignSlots(map.shards) ? 'slots' : 'none';
    if (isNewer) {
      const placements = placementsIn(map);
      if (!placements.hasSlotsOf(this.placements)) change = 'slots';
      this.placements = placements;
    }
    if (isFirst || change === 'slots') this.changeCount++;
    for (const { id, term, leader } of map.shards) {
      if (this.noteLeader(id, term, leader) && change === 'none') change = 'leaders';
    }
    return isNewer && change === 'none' ? 'leaders' : change;
  }

  shardOf(slot: Slot): GroupId {
    return this.shardBySlot[slot] as number;
  }

  shardOfKey(key: Uint8Array, database = 0): GroupId {
    return this.shardOf(this.placements.slotOf(database, key));
  }

  /** The gRPC address of the shard's leader, or empty if it is unknown. */
  leaderAddress(shard: GroupId): string {
    const leader = this.leaders.get(shard);
    return leader === undefined ? '' : this.addressOf(leader.node);
  }

  /** The gRPC addresses of the nodes that have a replica of the shard, with the leader last. */
  replicaAddresses(shard: GroupId): string[] {
    const leader = this.leaderAddress(shard);
    const all = (this.replicas.get(shard) ?? []).map((node) => this.addressOf(node));
    const others = all.filter((address) => address !== '' && address !== leader);
    return leader === '' ? others : [...others, leader];
  }

  /** The gRPC addresses of the shard's replicas in the client's zone. */
  localAddresses(shard: GroupId): readonly string[] {
    let local = this.locals.get(shard);
    if (local === undefined) {
      local = this.replicaAddresses(shard).filter((address) => this.book?.get(address).isLocal === true);
      this.locals.set(shard, local);
    }
    return local;
  }

  historyOf(shard: GroupId): number | null {
    const term = this.leaders.get(shard)?.term ?? 0;
    return term === 0 ? null : historyOfTerm(term);
  }

  addressOf(node: NodeId): string {
    return this.addresses.get(node) ?? '';
  }

  /**
   * Records the shard's leader in this term. Node 0 means that the leader is unknown. Returns whether the leader
   * changed.
   */
  noteLeader(shard: GroupId, term: Term, node: NodeId): boolean {
    const known = this.leaders.get(shard);
    if (known === undefined) {
      if (node === 0 || this.leaders.size >= SLOT_COUNT) return false;
      this.leaders.set(shard, { node, term });
      return true;
    }
    const isNewer = term > known.term || (term === known.term && known.node === 0 && node !== 0);
    if (!isNewer) return false;
    const isChange = known.node !== node;
    const isRewound = known.term !== 0 && historyOfTerm(term) > historyOfTerm(known.term);
    known.term = term;
    known.node = node;
    if (isRewound) this.onRewind?.(shard);
    return isChange;
  }

  /**
   * The node at `address` rejected an operation because it isn't the shard's leader. `leader` is the node that it named
   * instead, or 0. A rejection has no Raft term, so it could be outdated. So if the table already has a leader for the
   * shard, only a rejection from that leader can change it.
   */
  noteRejection(shard: GroupId, address: string, leader: NodeId): void {
    const known = this.leaders.get(shard);
    if (known === undefined) {
      if (leader !== 0) this.leaders.set(shard, { node: leader, term: 0 });
    } else if (this.addressOf(known.node) === address && leader !== known.node) {
      known.node = leader;
    }
  }

  /**
   * Stops treating the node as the leader of any shard, until a hint or a map names it again. Only a node that forwards an
   * operation sends a hint, so nothing would correct the table if the client happened to move to the new leader.
   */
  forgetLeader(address: string): void {
    for (const known of this.leaders.values()) if (this.addressOf(known.node) === address) known.node = 0;
  }

  private assignSlots(shards: readonly MapShardMessage[]): boolean {
    const assigned = new Int32Array(SLOT_COUNT).fill(NO_SHARD);
    for (const { id, firstSlot, lastSlot } of shards) assigned.fill(id, firstSlot, lastSlot + 1);
    let isChanged = false;
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      if (assigned[slot] === this.shardBySlot[slot]) continue;
      this.shardBySlot[slot] = assigned[slot] as number;
      isChanged = true;
    }
    return isChanged;
  }
}

const FIRST_MAP_MS_MAX = 2000;
/** When another node reports a newer map, the current stream has this long to deliver it. */
const NEWER_MAP_MS = 500;

export interface MapWatchPorts extends AddressPorts {
  readonly timers: Timers;
  readonly transport: ClientTransport;
}

export interface MapWatchOwner {
  /** A map arrived. Returns the reason to stop using this node, or an empty string. */
  onMap(map: MapMessage): string;
  /** All addresses were tried, and none sent a map. `loginRejection` is empty unless a node rejected the login. */
  onUnreachable(why: string, loginRejection: string): void;
}

/**
 * Keeps a stream of shard maps open to one node, and passes on every map. If the stream closes, or delivers no map
 * within two seconds, it tries the next address.
 */
export class MapWatch extends RoamingStream<MapMessage, { close(): void }> {
  private isStopped = false;
  /** Why a node rejected the login since the last map arrived, or empty if none did. */
  private loginRejection = '';
  /** The newest map version that any node has reported, and that node's address. */
  private newerVersion: MapVersion = 0;
  private newerAddress = '';
  private cancelNewerTimer: CancelTimer | null = null;

  constructor(
    private readonly ports: MapWatchPorts,
    book: AddressBook,
    private readonly routes: RouteTable,
    private readonly owner: MapWatchOwner,
  ) {
    super(book, ports, ports.timers, decodeMapMessage);
  }

  /** The address that the stream is connected to. */
  get address(): string {
    return this.rounds.address;
  }

  /** Whether the watch has gone through all addresses without success since the last map arrived. */
  get hasTriedAll(): boolean {
    return this.rounds.failedCount > 0;
  }

  start(): void {
    // The addresses are tried in turn. If DNS is slow, each one's lookup would otherwise use up its own turn.
    for (const address of this.book.endpoints) this.ports.transport.lookUpAhead?.(address);
    this.open();
  }

  /**
   * A node reported a map with this version. If the current stream doesn't deliver it soon, the watch switches to that
   * node. It does so even if the address is its own, because behind a load balancer this stream may be at a frozen node.
   */
  onVersion(version: MapVersion, address: string): void {
    if (version <= this.routes.version || version <= this.newerVersion) return;
    this.newerVersion = version;
    this.newerAddress = address;
    this.cancelNewerTimer ??= this.ports.timers.after(NEWER_MAP_MS, () => {
      this.cancelNewerTimer = null;
      if (this.isStopped || this.newerVersion <= this.routes.version) return;
      this.close();
      this.open(this.newerAddress);
    });
  }

  stop(): void {
    this.isStopped = true;
    this.cancelNewerTimer?.();
    this.close();
  }

  protected connect(address: string, handler: ClientStreamHandler): { close(): void } {
    const { timers, transport } = this.ports;
    this.cancelTimer = timers.after(FIRST_MAP_MS_MAX, () => {
      const dns = transport.dnsProblemOf?.(address) ?? '';
      this.fail(`no shard map within ${FIRST_MAP_MS_MAX} ms${dns && `; ${dns}`}`);
    });
    return transport.watchShardMap(address, handler);
  }

  protected onMessage(map: MapMessage): void {
    const problem = this.owner.onMap(map);
    if (problem !== '') return this.fail(problem);
    // If the new stream's node is behind too, the next report starts another switch.
    if (this.cancelNewerTimer === null) this.newerVersion = 0;
    this.rounds.reset();
    // A node that is cut off still sends maps.
    const known = this.book.get(this.address);
    if (!known.isSilent) this.book.onAnswer(known);
    this.loginRejection = '';
    this.cancelTimer?.();
  }

  /** Every node that is of any use serves the map. */
  protected blamesNode(): boolean {
    return true;
  }

  protected onLeft({ code, message }: TransportFailure): void {
    if (code === 'UNAUTHENTICATED') this.loginRejection ||= message;
    if (this.hasTriedAll) this.owner.onUnreachable(this.lastFailure, this.loginRejection);
  }
}
