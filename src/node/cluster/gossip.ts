/**
 * Spreads what nodes have to know of the cluster, on the `forward` channel: leader hints, the version of the map, which nodes
 * hear each other, and addresses that changed.
 *
 * A new leadership of this node is sent to every node at once. Besides, in each period one node drawn at random gets everything
 * that changed since it last got something, so nodes that share no group with others learn of leaders too. Frames get lost only
 * when a link goes down. After that, and once a minute in any case, the node gets everything again.
 */
import { ByteWriter, type GroupId, type MapVersion, type MonoMs, type NodeId } from '../../base/index.js';
import {
  encodeAddressRecords,
  encodeReachability,
  encodeMap,
  encodeMapRequest,
  GossipWriter,
  type AddressRecord,
} from '../../codec/index.js';
import type { Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { decodeMetaState, encodeMetaState, lacksHandOversOf, type MetaState } from '../../meta/index.js';
import type { CancelTimer, Entropy, Logger, PeerNetwork, Timers } from '../../ports/index.js';
import type { RoleChange } from '../../raft/index.js';
import type { LeaderHints, ReachabilityReport } from '../../topology/index.js';
import { encodeHints, mergeHints } from './node-identity.js';
import { toShardMap, type ClusterView } from './cluster-view.js';
import type { PeerBook } from './peer-book.js';

const PERIOD_MS = 250;
/** After this many periods every node gets everything again. */
const PERIODS_UNTIL_ALL = 240;
/** Hints in one frame. More follow in the next period. */
const HINTS_MAX = 4096;

/** After a start, links take a moment to come up. Until then this node does not say which nodes it doesn't hear. */
const PERIODS_UNTIL_SURE = 40;

/**
 * What another node has got so far: the position in the leader hints, the version of the map, and the state of reachability and
 * addresses.
 */
interface PeerKnowledge {
  readonly cursor: number;
  readonly version: MapVersion;
  readonly reachability: number;
  readonly addresses: number;
}
const NOTHING: PeerKnowledge = { cursor: 0, version: -1, reachability: 0, addresses: -1 };

export interface GossipDeps {
  readonly nodeId: NodeId;
  readonly bootNumber: number;
  readonly host: Pick<Host, 'nodeOf'>;
  readonly peers: PeerNetwork;
  readonly view: ClusterView;
  /** The nodes to send to, and their addresses. */
  readonly book: Pick<PeerBook, 'nodes' | 'changedAddresses' | 'sequence' | 'learn'>;
  /** Members that this node does not hear. */
  readonly unheard: () => readonly NodeId[];
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  /** A leader hint changed: commands that wait for a leader may go on. */
  readonly onHints: () => void;
  /** Another node has a map from before the meta group's recovery, with hand-overs that the present one lacks. */
  readonly onLostHandOvers: (older: MetaState) => void;
}

export class Gossip {
  private readonly writer = new GossipWriter();
  private readonly w = new ByteWriter(1024);
  private cancel: CancelTimer = () => undefined;
  private stopped = false;
  private readonly knowledge = new Map<NodeId, PeerKnowledge>();
  private periods = 0;
  private urgentVersion: MapVersion;

  constructor(private readonly deps: GossipDeps) {
    this.urgentVersion = urgentVersionOf(deps.view.state);
  }

  start(): void {
    this.cancel = this.deps.timers.after(PERIOD_MS, () => {
      if (this.stopped) return;
      const { view, nodeId, bootNumber, unheard } = this.deps;
      const peers = this.deps.book.nodes();
      if (++this.periods % PERIODS_UNTIL_ALL === 0) {
        this.knowledge.clear();
        view.reachability.retain(new Set([nodeId, ...peers]));
      }
      if (this.periods >= PERIODS_UNTIL_SURE) view.reachability.report(nodeId, bootNumber, unheard());
      for (const { node } of view.incomplete?.metaGroup.replicas ?? []) this.onMapRequest(node, -1);
      if (peers.length > 0) this.sendNews(peers[this.deps.entropy.below(peers.length)] as NodeId);
      this.start();
    });
  }

  stop(): void {
    this.stopped = true;
    this.cancel();
  }

  /** Sends changed addresses at once: a node that doesn't know the new address of this one can't connect to it. */
  onLinkUp(peer: NodeId): void {
    this.sendAddresses(peer);
  }

  /** The members of the meta group tell every node at once that users, or the keys of a shard, have changed. */
  onMap(state: MetaState): void {
    const version = urgentVersionOf(state);
    if (version === this.urgentVersion) return;
    this.urgentVersion = version;
    if (!state.metaGroup.replicas.some(({ node }) => node === this.deps.nodeId)) return;
    for (const peer of this.deps.book.nodes()) this.sendNews(peer);
  }

  /** Frames on their way were lost, so the node gets everything again. */
  onLinkDown(peer: NodeId): void {
    this.knowledge.delete(peer);
  }

  /** Sends a new leadership of this node to every node at once. */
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
      // This node knows best which nodes it hears.
      if (report.node !== this.deps.nodeId) this.deps.view.reachability.merge(report);
    }
  }

  onAddresses(records: readonly AddressRecord[]): void {
    for (const record of records) this.deps.book.learn(record);
  }

  onHint(group: GroupId, term: number, configurationVersion: number, node: NodeId): void {
    if (this.deps.view.hints.update(group, term, configurationVersion, node)) this.deps.onHints();
  }

  /** A frame of another node has the version of its map: asks for that map if it is newer. */
  onMapVersion(from: NodeId, version: MapVersion): void {
    if (!this.deps.view.isNewer(version)) return;
    this.deps.peers.send(from, 'forward', encodeMapRequest(this.w, this.deps.view.version));
  }

  onMapRequest(from: NodeId, known: MapVersion): void {
    const { view } = this.deps;
    if (known >= view.version) return;
    this.deps.peers.send(from, 'forward', encodeMap(this.w, view.version, encodeMetaState(view.state)));
  }

  onMapFrame(from: NodeId, bytes: Uint8Array): void {
    try {
      const { view, onLostHandOvers } = this.deps;
      const state = decodeMetaState(bytes);
      if (view.update(state) || !lacksHandOversOf(view.state, state)) return;
      toShardMap(state); // throws if the state makes no valid map
      onLostHandOvers(state);
    } catch (error) {
      this.deps.logger.warn('map of a peer dropped', { from, error: String(error) });
    }
  }

  private sendNews(peer: NodeId): void {
    const { peers, view, book } = this.deps;
    const { version, hints, reachability } = view;
    const known = this.knowledge.get(peer) ?? NOTHING;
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
    this.knowledge.set(peer, {
      cursor,
      version,
      reachability: reachability.sequence,
      addresses: book.sequence,
    });
  }

  /** Returns false when the link can't take the frame now. */
  private sendAddresses(peer: NodeId): boolean {
    const news = this.deps.book.changedAddresses();
    return news.length === 0 || this.deps.peers.send(peer, 'forward', encodeAddressRecords(this.w, news));
  }
}

function urgentVersionOf({ users, shards }: MetaState): MapVersion {
  return shards.reduce((newest, { epoch = 0 }) => Math.max(newest, epoch), users?.version ?? 0);
}

/** By then the first leaders after a start are known. */
const FIRST_MS = 5000;
const RETRY_MS = 60_000;

/**
 * Keeps leader hints on disk, so a node that starts can forward commands at once instead of waiting for gossip. It writes them
 * seldom: an outdated hint costs one refusal, which names the right leader.
 */
export class LeaderHintCache {
  private writtenSequence = 0;
  private dueMs = 0;

  constructor(
    private readonly hints: LeaderHints,
    private readonly write: (bytes: Uint8Array) => void,
  ) {}

  /** `kept`: the hints that an earlier start stored; null when there are none. */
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
