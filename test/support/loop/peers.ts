/**
 * An in-memory network. Frames arrive in order after a delay. Links can be cut, and reject frames when they are full.
 */
import type { NodeId } from '../../../src/foundation/base/index.js';
import {
  COPIED_FRAME_BYTES_MAX,
  PEER_CHANNELS,
  type PeerChannel,
  type PeerHandlers,
  type PeerNetwork,
} from '../../../src/foundation/ports/index.js';
import type { SimLoop } from '../../sim/world/loop.js';
import { joinBytes } from '../pieces.js';

export interface SentFrame {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly channel: PeerChannel;
  readonly bytes: Uint8Array;
}

export class MemoryPeers {
  private readonly handlers = new Map<NodeId, PeerHandlers>();
  /** Counts the cuts between each pair of nodes. Frames that were in flight during a cut are lost. */
  private readonly cuts = new Map<string, number>();
  private readonly down = new Set<string>();
  readonly frames: SentFrame[] = [];
  /** Each frame's delay. Frames still arrive in order. */
  latencyMs: (from: NodeId, to: NodeId, channel: PeerChannel) => number = () => 1;
  /** Disables one direction of a link. The sender sees it as disconnected. */
  isMute: (from: NodeId, to: NodeId) => boolean = () => false;
  /** Nodes whose incoming links are full. They accept no frames until `drain` is called. */
  private readonly full = new Set<NodeId>();

  constructor(
    private readonly loop: SimLoop,
    private readonly remember = false,
  ) {}

  attach(node: NodeId, handlers: Partial<PeerHandlers>): void {
    this.handlers.set(node, {
      onFrame: () => undefined,
      onHeard: () => undefined,
      onLinkUp: () => undefined,
      onLinkDown: () => undefined,
      onDrain: () => undefined,
      ...handlers,
    });
  }

  networkOf(node: NodeId): PeerNetwork {
    const lastAtMs = new Map<string, number>();
    return {
      start: (_listen, _identity, _handlers, done) => done(null, 'memory'),
      setAddress: () => undefined,
      setLastStart: () => undefined,
      setVersions: () => undefined,
      stop: (done) => done(),
      sendLarge(to, head, body) {
        return this.send(to, 'raft', joinBytes([head, body]));
      },
      largeFramesQueued: () => 0,
      send: (to, channel, frame) => {
        const pair = pairOf(node, to);
        if (!this.handlers.has(to) || this.down.has(pair) || this.full.has(to)) return false;
        if (this.isMute(node, to)) return false;
        const bytes = frame.slice();
        if (this.remember) this.frames.push({ from: node, to, channel, bytes });
        const cut = this.cuts.get(pair) ?? 0;
        const queueId = `${to} ${channel}`;
        const atMs = Math.max(
          this.loop.now() + this.latencyMs(node, to, channel),
          lastAtMs.get(queueId) ?? 0,
        );
        lastAtMs.set(queueId, atMs);
        this.loop.schedule(0, atMs - this.loop.now(), () => {
          if ((this.cuts.get(pair) ?? 0) !== cut) return;
          const padded = bytes.slice();
          this.handlers.get(to)?.onFrame(node, channel, padded);
          if (padded.length <= COPIED_FRAME_BYTES_MAX) padded.fill(0xee); // a view is valid only during the call
        });
        return true;
      },
    };
  }

  /** Every link to this node is full from now on. */
  fill(node: NodeId): void {
    this.full.add(node);
  }

  /** Frees the links' capacity and notifies the senders. */
  drain(node: NodeId): void {
    this.full.delete(node);
    for (const [other, handlers] of this.handlers) {
      if (other !== node) for (const channel of PEER_CHANNELS) handlers.onDrain(node, channel);
    }
  }

  /** Takes down the links between two nodes. Frames in flight are lost, and both sides are notified. */
  cut(a: NodeId, b: NodeId): void {
    const pair = pairOf(a, b);
    this.down.add(pair);
    this.cuts.set(pair, (this.cuts.get(pair) ?? 0) + 1);
    for (const channel of PEER_CHANNELS) {
      this.handlers.get(a)?.onLinkDown(b, channel);
      this.handlers.get(b)?.onLinkDown(a, channel);
    }
  }

  heal(a: NodeId, b: NodeId): void {
    this.down.delete(pairOf(a, b));
    for (const channel of PEER_CHANNELS) {
      this.handlers.get(a)?.onLinkUp(b, channel);
      this.handlers.get(b)?.onLinkUp(a, channel);
    }
  }

  isolate(node: NodeId): void {
    for (const other of this.handlers.keys()) if (other !== node) this.cut(node, other);
  }

  healAll(): void {
    for (const a of this.handlers.keys()) {
      for (const b of this.handlers.keys()) if (a < b && this.down.has(pairOf(a, b))) this.heal(a, b);
    }
  }
}

function pairOf(a: NodeId, b: NodeId): string {
  return a < b ? `${a}-${b}` : `${b}-${a}`;
}
