/** Dispatches peer link events to the components that handle them. */
import { copyBytes, type NodeId } from '../../../foundation/base/index.js';
import {
  decodeForwardFrame,
  carriesCommands,
  MalformedFrame,
  type ForwardVisitor,
} from '../../../replication/codec/index.js';
import type { ForwardServer, Dispatcher, Relays, ResultStreams } from '../../gateway/index.js';
import type { ClusterBus } from '../../../cluster/bus/index.js';
import type { Host } from '../../../replication/host/index.js';
import type { Logger, PeerChannel, PeerHandlers, PeerIdentity } from '../../../foundation/ports/index.js';
import type {
  Gossip,
  MemberLiveness,
  NodeRegistration,
  PeerRegistry,
} from '../../../cluster/membership/index.js';
import type { GracefulShutdown } from '../graceful-shutdown.js';
import type { FirstElections, Memory, UseExchange } from '../../../cluster/replicas/index.js';

export interface PeerEventsDeps extends ForwardFramesDeps {
  readonly host: Host;
  readonly contacts: { onEnded(node: NodeId): void };
  readonly book: PeerRegistry;
  readonly liveness: MemberLiveness;
  readonly registration: NodeRegistration;
  readonly firstElections: FirstElections;
}

export class PeerEvents implements PeerHandlers {
  private readonly forwardFrames: ForwardFrames;
  private isStopped = false;

  constructor(private readonly deps: PeerEventsDeps) {
    this.forwardFrames = new ForwardFrames(deps);
  }

  stop(): void {
    this.isStopped = true;
  }

  onFrame(from: NodeId, channel: PeerChannel, frame: Uint8Array): void {
    if (this.isStopped) return;
    if (channel === 'raft') this.deps.host.onRaftFrame(from, frame);
    else if (channel === 'bulk') this.deps.host.onBulkFrame(from, frame);
    else this.forwardFrames.onFrame(from, frame);
  }

  onHeard(from: NodeId): void {
    this.deps.liveness.onHeard(from);
  }

  onEnded(node: NodeId): void {
    if (this.isStopped) return;
    this.deps.host.onNodeEnded(node);
    this.deps.contacts.onEnded(node);
  }

  onRejected(_by: NodeId, reason: string): void {
    this.deps.registration.onRejectedByPeer(reason);
  }

  onOtherNode(found: PeerIdentity, address: string): void {
    this.deps.book.onOtherNode(found, address);
  }

  onLinkUp(node: NodeId, channel: PeerChannel): void {
    const { relays, bus, dispatcher, registration, gossip, forwardServer, shutdown, firstElections } =
      this.deps;
    if (channel === 'forward') relays.onLinkUp(node);
    dispatcher.poll();
    if (this.isStopped) return;
    registration.onAcceptedByPeer();
    if (channel === 'forward') {
      gossip.onLinkUp(node);
      bus.onLinkUp(node);
      forwardServer.onDrain();
      shutdown.onLinkUp(node);
    }
    if (channel === 'raft') firstElections.onLinkUp();
  }

  onLinkDown(node: NodeId, channel: PeerChannel): void {
    if (this.isStopped) return;
    const { host, relays, bus, dispatcher, forwardServer, gossip } = this.deps;
    if (channel !== 'forward') {
      host.onLinkDown(node, channel);
      return;
    }
    const wasUp = relays.onLinkDown(node);
    dispatcher.onLinkDown(node);
    // If this node's link to the peer never came up, the peer's link to this node may still be up. The peer is then
    // still waiting for replies to the commands that it forwarded, so those replies must not be dropped.
    if (wasUp) forwardServer.onLinkDown(node);
    gossip.onLinkDown(node);
    bus.onLinkDown(node);
  }

  onDrain(node: NodeId, channel: PeerChannel): void {
    if (channel === 'bulk') this.deps.host.onBulkDrain(node);
    else if (channel === 'forward' && !this.isStopped) this.deps.forwardServer.onDrain();
  }
}

export interface ForwardFramesDeps {
  readonly nodeId: NodeId;
  readonly relays: Relays;
  readonly bus: ClusterBus;
  readonly gossip: Gossip;
  readonly forwardServer: ForwardServer;
  readonly dispatcher: Dispatcher;
  readonly streams: ResultStreams;
  readonly memory: Memory;
  readonly uses: UseExchange;
  readonly shutdown: GracefulShutdown;
  readonly logger: Logger;
}

/**
 * Reads frames from the `forward` channel: commands forwarded by other nodes, replies to forwarded commands, and
 * gossip. Commands and replies may be relayed through a third node (server/gateway/forwarding/relays.ts). A malformed
 * frame is logged and read only up to the error. Commands and replies before that point still take effect.
 */
export class ForwardFrames {
  /** The node that sent the current frame, and the node that relayed it (0 if it came directly). */
  private from: NodeId = 0;
  private via: NodeId = 0;
  private readonly visitor: ForwardVisitor;

  constructor(private readonly deps: ForwardFramesDeps) {
    const { gossip, forwardServer, dispatcher, streams, memory, uses, shutdown, bus } = deps;
    this.visitor = {
      onRequests: (version) => gossip.onMapVersion(this.from, version),
      onRequest: (request) => forwardServer.onRequest(this.from, this.via, request),
      onResponses: (version) => {
        gossip.onMapVersion(this.from, version);
        dispatcher.onResponses();
      },
      onResponse: (id, bytes, start, end) => dispatcher.onResponse(this.from, id, bytes, start, end),
      onStream: (bytes, start, end) => streams.onFrame(this.from, bytes, start, end),
      onGossip: (_node, version) => gossip.onMapVersion(this.from, version),
      onGossipGroup: (group, term, configurationVersion, leader) =>
        gossip.onHint(group, term, configurationVersion, leader),
      onMapRequest: (known) => gossip.onMapRequest(this.from, known),
      onMemory: (report) => memory.onReport(this.from, report),
      onUses: (message) => uses.onMessage(this.from, message),
      onReachability: (reports) => gossip.onReachability(reports),
      onAddresses: (records) => gossip.onAddresses(records),
      onLeaving: () => shutdown.onStopping(this.from),
      onRelayed: (from, to, batch, bytes, start, end) =>
        this.onRelayed(from, to, batch, bytes, bytes.subarray(start, end)),
      onUndelivered: (to, batch) => dispatcher.onUndelivered(to, this.from, batch),
      onBusFrame: (number) => bus.onFrame(this.from, number),
      onBusMessage: (topic, bytes, start, end) => bus.onMessage(this.from, topic, bytes, start, end),
      onMap: (_version, bytes, start, end) => gossip.onMapFrame(this.from, copyBytes(bytes, start, end)),
    };
  }

  onFrame(from: NodeId, frame: Uint8Array): void {
    this.from = from;
    this.via = 0;
    try {
      decodeForwardFrame(frame, this.visitor);
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.deps.logger.warn('dropped a malformed forward frame', { from, error: error.message });
    }
  }

  /**
   * A frame addressed to this node is read as if it came directly from its sender. A frame for another node is passed
   * on, but only if it came directly from its sender.
   */
  private onRelayed(from: NodeId, to: NodeId, batch: number, whole: Uint8Array, frame: Uint8Array): void {
    const peer = this.from;
    if (this.via !== 0 || !carriesCommands(frame))
      throw new MalformedFrame('a relayed frame must contain commands or replies');
    if (to === this.deps.nodeId) {
      this.from = from;
      this.via = peer;
      decodeForwardFrame(frame, this.visitor);
    } else if (from === peer) this.deps.relays.passOn(peer, to, batch, whole);
  }
}
