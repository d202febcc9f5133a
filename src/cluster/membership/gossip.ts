/**
 * Spreads cluster information over the `forward` channel: leader hints, the map version, which nodes can reach each
 * other, and changed addresses.
 *
 * When this node becomes a leader, it notifies every node immediately. In addition, in each period it sends one random
 * node everything that changed since that node's last update, so that nodes also learn the leaders of groups they
 * aren't in. Frames are lost only when a link goes down, so the peer then gets the full state again. Once a minute, it
 * gets everything but the hints again, whose size grows with the number of shards.
 */
import {
  ByteWriter,
  type GroupId,
  type MapVersion,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import {
  encodeAddressRecords,
  encodeReachability,
  encodeMap,
  encodeMapRequest,
  GossipWriter,
  type AddressRecord,
} from '../../replication/codec/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import { decodeMetaState, encodeMetaState, lacksSlotMigrationsOf, type MetaState } from '../meta/index.js';
import type { CancelTimer, Entropy, Logger, PeerNetwork, Timers } from '../../foundation/ports/index.js';
import type { RoleChange } from '../../replication/raft/index.js';
import type { LeaderHints, ReachabilityReport } from '../../foundation/topology/index.js';
import { encodeHints, mergeHints } from './node-identity.js';
import { toShardMap, type ClusterView } from './cluster-view.js';
import type { PeerRegistry } from './peer-registry.js';

const PERIOD_MS = 250;
const PERIODS_PER_REPEAT = 240;
/** Maximum hints per frame. The rest follow in the next period. */
const HINTS_MAX = 4096;

/**
 * For this many periods after startup, this node reports no unreachable nodes, because links take a moment to come up.
 * It then reports even an empty set, to replace the report from its previous run. Reports are kept only in memory.
 */
const PERIODS_UNTIL_FIRST_REPORT = 40;

/**
 * What a peer has been sent so far: the sequence number of the last leader hint, the map version, and the sequence
 * numbers for reachability and addresses.
 */
interface PeerState {
  readonly cursor: number;
  readonly version: MapVersion;
  readonly reachability: number;
  readonly addresses: number;
}
const NOTHING: PeerState = { cursor: 0, version: -1, reachability: 0, addresses: -1 };

export interface GossipDeps {
  readonly nodeId: NodeId;
  readonly bootNumber: number;
  readonly host: Pick<Host, 'nodeOf'>;
  readonly peers: PeerNetwork;
  readonly view: ClusterView;
  /** The nodes to send to, and their addresses. */
  readonly book: Pick<PeerRegistry, 'nodes' | 'changedAddresses' | 'sequence' | 'learn'>;
  /** The members that this node hasn't received anything from recently. */
  readonly silentNodes: () => readonly NodeId[];
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  /** Called when a leader hint changes, so that commands waiting for a leader can continue. */
  readonly onHints: () => void;
  /**
   * A meta group that lost its majority may have been recovered from an outdated replica. The current map may then be
   * missing some slot migrations (key moves between shards). Called when a peer sends a map from before the recovery
   * that still has those slot migrations.
   */
  readonly onLostSlotMigrations: (older: MetaState) => void;
}

export class Gossip {
  private readonly writer = new GossipWriter();
  private readonly w = new ByteWriter(1024);
  private cancel: CancelTimer = () => undefined;
  private stopped = false;
  private readonly peerStates = new Map<NodeId, PeerState>();
  private periods = 0;
  private urgentVersion: MapVersion;
  /** The newest map that this node has asked for in this period. */
  private requestedVersion: MapVersion = 0;

  constructor(private readonly deps: GossipDeps) {
    this.urgentVersion = urgentVersionOf(deps.view.state);
  }

  start(): void {
    this.cancel = this.deps.timers.after(PERIOD_MS, () => this.onPeriod(), 'periodic');
  }

  private onPeriod(): void {
    if (this.stopped) return;
    const { view, nodeId, bootNumber, silentNodes } = this.deps;
    const peers = this.deps.book.nodes();
    this.requestedVersion = 0;
    if (++this.periods % PERIODS_PER_REPEAT === 0) {
      for (const [peer, { cursor }] of this.peerStates) {
        if (peers.includes(peer)) this.peerStates.set(peer, { ...NOTHING, cursor });
        else this.peerStates.delete(peer);
      }
      view.reachability.retain(new Set([nodeId, ...peers]));
    }
    if (this.periods >= PERIODS_UNTIL_FIRST_REPORT)
      view.reachability.report(nodeId, bootNumber, silentNodes());
    for (const { node } of view.incomplete?.metaGroup.replicas ?? []) this.onMapRequest(node, -1);
    if (peers.length > 0) this.sendUpdate(peers[this.deps.entropy.below(peers.length)] as NodeId);
    this.start();
  }

  stop(): void {
    this.stopped = true;
    this.cancel();
  }

  /** Sends changed addresses immediately, because a peer can't connect to this node without its new address. */
  onLinkUp(peer: NodeId): void {
    this.sendAddresses(peer);
  }

  /**
   * If the users or a shard's key ownership changed, and this node has a meta group replica, notifies every node
   * immediately.
   */
  onMap(state: MetaState): void {
    const version = urgentVersionOf(state);
    if (version === this.urgentVersion) return;
    this.urgentVersion = version;
    if (!state.metaGroup.replicas.some(({ node }) => node === this.deps.nodeId)) return;
    for (const peer of this.deps.book.nodes()) this.sendUpdate(peer);
  }

  /** Frames in flight were lost, so the peer gets the full state again. */
  onLinkDown(peer: NodeId): void {
    this.peerStates.delete(peer);
  }

  /** When this node becomes a leader, notifies every node immediately. */
  onRole({ group, configuration }: Replica, { term, leader }: RoleChange): void {
    if (leader === 0) return;
    const node = this.deps.host.nodeOf(group, leader);
    if (!this.deps.view.hints.update(group, term, configuration.version, node)) return;
    this.deps.onHints();
    if (node !== this.deps.nodeId) return;
    this.writer.begin(this.deps.nodeId, this.deps.view.version);
    this.writer.add(group, term, configuration.version, node);
    const frame = this.writer.finish();
    for (const peer of this.deps.book.nodes()) this.deps.peers.send(peer, 'forward', frame);
  }

  onReachability(reports: readonly ReachabilityReport[]): void {
    for (const report of reports) {
      // Ignore other nodes' copies of this node's own report.
      if (report.node !== this.deps.nodeId) this.deps.view.reachability.merge(report);
    }
  }

  onAddresses(records: readonly AddressRecord[]): void {
    for (const record of records) this.deps.book.learn(record);
  }

  onHint(group: GroupId, term: number, configurationVersion: number, node: NodeId): void {
    if (this.deps.view.hints.update(group, term, configurationVersion, node)) this.deps.onHints();
  }

  /**
   * Called with the map version in a peer's frame. Requests that map if it is newer, but only once in a period, because
   * every frame from every peer names it until it arrives.
   */
  onMapVersion(from: NodeId, version: MapVersion): void {
    const { view, peers } = this.deps;
    if (version <= this.requestedVersion || !view.isNewer(version)) return;
    if (peers.send(from, 'forward', encodeMapRequest(this.w, view.version))) this.requestedVersion = version;
  }

  onMapRequest(from: NodeId, known: MapVersion): void {
    const { view } = this.deps;
    if (known >= view.version) return;
    this.deps.peers.send(from, 'forward', encodeMap(this.w, view.version, encodeMetaState(view.state)));
  }

  onMapFrame(from: NodeId, bytes: Uint8Array): void {
    try {
      const { view, onLostSlotMigrations } = this.deps;
      const state = decodeMetaState(bytes);
      if (view.update(state) || !lacksSlotMigrationsOf(view.state, state)) return;
      toShardMap(state); // throws if the state doesn't yield a valid map
      onLostSlotMigrations(state);
    } catch (error) {
      this.deps.logger.warn('dropped an invalid cluster map from a peer', { from, error: String(error) });
    }
  }

  private sendUpdate(peer: NodeId): void {
    const { peers, view, book } = this.deps;
    const { version, hints, reachability } = view;
    const known = this.peerStates.get(peer) ?? NOTHING;
    let { cursor } = known;
    if (cursor !== hints.sequence || known.version !== version) {
      this.writer.begin(this.deps.nodeId, version);
      cursor = hints.visitSince(cursor, HINTS_MAX, (group, hint) => {
        if (hints.isFresh(group)) this.writer.add(group, hint.term, hint.configurationVersion, hint.node);
      });
      if (!peers.send(peer, 'forward', this.writer.finish())) return;
    }
    if (known.reachability !== reachability.sequence) {
      if (!peers.send(peer, 'forward', encodeReachability(this.w, reachability.list()))) return;
    }
    if (known.addresses !== book.sequence && !this.sendAddresses(peer)) return;
    this.peerStates.set(peer, {
      cursor,
      version,
      reachability: reachability.sequence,
      addresses: book.sequence,
    });
  }

  /** Returns false when the link can't take the frame now. */
  private sendAddresses(peer: NodeId): boolean {
    const changed = this.deps.book.changedAddresses();
    return (
      changed.length === 0 || this.deps.peers.send(peer, 'forward', encodeAddressRecords(this.w, changed))
    );
  }
}

function urgentVersionOf({ users, shards }: MetaState): MapVersion {
  return shards.reduce((newest, { epoch = 0 }) => Math.max(newest, epoch), users?.version ?? 0);
}

/** Hints are first written this long after startup. By then, the groups have elected their leaders. */
const FIRST_MS = 5000;
const RETRY_MS = 60_000;

/**
 * Caches leader hints on disk, so that a restarted node can forward commands immediately instead of waiting for gossip.
 * Writes are infrequent, because a stale hint costs only one rejection, which names the correct leader.
 */
export class LeaderHintCache {
  private writtenSequence = 0;
  private dueMs = 0;

  constructor(
    private readonly hints: LeaderHints,
    private readonly write: (bytes: Uint8Array) => void,
  ) {}

  /** `kept` holds the hints stored by a previous run, or is null. */
  load(kept: Uint8Array | null, nowMs: MonoMs): void {
    if (kept !== null) mergeHints(this.hints, kept);
    this.writtenSequence = this.hints.sequence;
    this.dueMs = nowMs + FIRST_MS;
  }

  poll(nowMs: MonoMs): void {
    const { sequence } = this.hints;
    if (nowMs < this.dueMs || sequence === this.writtenSequence) return;
    this.dueMs = nowMs + RETRY_MS;
    this.writtenSequence = sequence;
    this.write(encodeHints(this.hints));
  }
}
