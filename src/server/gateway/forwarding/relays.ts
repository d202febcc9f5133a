/**
 * When the link between two nodes is broken, sends forwarded commands and their responses through a third node, the
 * relay (docs/design/requests.md#relays). Also acts as a relay for other nodes.
 *
 * Invariants: a frame passes through at most one relay. Only commands and their responses are relayed. No relay is used
 * while the direct link is open, or during the first second after it breaks. If the link fails in only one direction, the
 * node that can't connect also uses a relay for its responses to commands that arrive directly.
 */
import { ByteWriter, type MonoMs, type NodeId } from '../../../foundation/base/index.js';
import { encodeRelayed, encodeUndelivered } from '../../../replication/codec/index.js';
import type { Logger, PeerNetwork } from '../../../foundation/ports/index.js';
import type { GatewayMetrics } from '../gateway-metrics.js';

/**
 * How long a link must be down before a relay is used. If the node's process has exited, other nodes lead its shards by
 * then, and no relay is needed.
 */
const RELAY_AFTER_MS = 1000;
/** After a node fails to relay a frame, it isn't used as a relay for this long. */
const UNABLE_MS = 1000;

/** Returns the node whose link carries the frame. That is the relay `via`, or `node` itself if `via` is 0. */
export const firstHop = (node: NodeId, via: NodeId): NodeId => (via === 0 ? node : via);

export interface RelaysDeps {
  readonly nodeId: NodeId;
  readonly peers: Pick<PeerNetwork, 'send'>;
  readonly now: () => MonoMs;
  /** Returns false when `witness` reports that it can't reach `node`. */
  readonly canReach: (witness: NodeId, node: NodeId) => boolean;
  readonly metrics: Pick<GatewayMetrics, 'forwardsPassedOn' | 'overloaded'>;
  readonly logger: Logger;
}

/** The current relay to a node, and when each candidate last failed to relay a frame. */
interface RelayChoice {
  relay: NodeId;
  readonly unableSince: Map<NodeId, MonoMs>;
}

export class Relays {
  private readonly up = new Set<NodeId>();
  private readonly downSince = new Map<NodeId, MonoMs>();
  private readonly choices = new Map<NodeId, RelayChoice>();
  private readonly w = new ByteWriter(1024);

  constructor(private readonly deps: RelaysDeps) {}

  isDown(node: NodeId): boolean {
    return this.downSince.has(node);
  }

  /** Whether the links to half of these nodes are down. */
  lacksMajority(nodes: readonly { readonly node: NodeId }[]): boolean {
    const { downSince } = this;
    return downSince.size > 0 && 2 * nodes.filter(({ node }) => downSince.has(node)).length >= nodes.length;
  }

  /** Returns the relay for the given node, or 0 if frames are sent directly. */
  viaOf(to: NodeId): NodeId {
    if (this.downSince.size === 0) return 0;
    const sinceMs = this.downSince.get(to);
    if (sinceMs === undefined || this.deps.now() - sinceMs < RELAY_AFTER_MS) return 0;
    let choice = this.choices.get(to);
    if (choice === undefined) {
      choice = { relay: 0, unableSince: new Map() };
      this.choices.set(to, choice);
    }
    if (this.isAble(choice, choice.relay, to)) return choice.relay;
    for (const relay of this.up) {
      if (!this.isAble(choice, relay, to)) continue;
      // Log once per outage. If the node has crashed, each candidate fails in turn until it has noticed that.
      if (choice.relay === 0)
        this.deps.logger.warn('lost the link to a node; relaying its commands through another node', {
          node: to,
          via: relay,
        });
      choice.relay = relay;
      return relay;
    }
    return 0;
  }

  /**
   * Queues a frame. Like `PeerNetwork.send`, returns false if it can't. `batch` identifies the batch of commands in the
   * frame. A relay that can't deliver the frame sends that number back to this node, unless it is 0.
   */
  send(to: NodeId, via: NodeId, batch: number, frame: Uint8Array): boolean {
    const { peers, nodeId } = this.deps;
    if (via !== 0) {
      if (peers.send(via, 'forward', encodeRelayed(this.w, nodeId, to, batch, frame))) return true;
      this.onUndelivered(to, via);
      return false;
    }
    if (peers.send(to, 'forward', frame)) return true;
    // The link is full or down. If it is down, record that here, because a link that was never open triggers no
    // link-down event.
    if (!this.up.has(to) && !this.downSince.has(to)) this.downSince.set(to, this.deps.now());
    return false;
  }

  /** Relays a frame for another node. `frame` is the whole relayed frame as `peer` sent it. */
  passOn(peer: NodeId, to: NodeId, batch: number, frame: Uint8Array): void {
    const { peers, metrics } = this.deps;
    if (peers.send(to, 'forward', frame)) metrics.forwardsPassedOn.inc();
    else if (batch !== 0) peers.send(peer, 'forward', encodeUndelivered(this.w, to, batch));
    else metrics.overloaded('passed_on_replies').inc();
  }

  /** Called when `via` couldn't relay a frame. */
  onUndelivered(to: NodeId, via: NodeId): void {
    this.choices.get(to)?.unableSince.set(via, this.deps.now());
  }

  onLinkUp(node: NodeId): void {
    this.up.add(node);
    this.downSince.delete(node);
    if (this.choices.delete(node)) this.deps.logger.info('the direct link to a node is restored', { node });
  }

  /** Also called after each failed attempt to open a link. Returns whether the link was open. */
  onLinkDown(node: NodeId): boolean {
    const wasUp = this.up.delete(node);
    if (wasUp || !this.downSince.has(node)) this.downSince.set(node, this.deps.now());
    return wasUp;
  }

  private isAble({ unableSince }: RelayChoice, via: NodeId, to: NodeId): boolean {
    if (!this.up.has(via) || !this.deps.canReach(via, to)) return false;
    return this.deps.now() - (unableSince.get(via) ?? Number.NEGATIVE_INFINITY) >= UNABLE_MS;
  }
}
