import { COPIED_BYTES_MAX, type NodeId, type VersionRange } from '../base/index.js';
import type { Clock } from './clock.js';

/**
 * The channels that carry frames between nodes. Each pair of nodes has three, each with its own queue, so that a flood
 * on one doesn't block the others:
 * - `raft` carries consensus messages. Frames may be lost, duplicated or reordered.
 * - `forward` carries client commands and gossip.
 * - `bulk` carries checkpoints.
 *
 * On `forward` and `bulk`, frames arrive in order and at most once. A link is the connection that carries a channel. If
 * it goes down, frames in flight are lost and never resent. `raft` and `forward` may share a link, in which case they
 * go up and down together.
 */
export type PeerChannel = 'raft' | 'forward' | 'bulk';
export const PEER_CHANNELS: readonly PeerChannel[] = ['raft', 'forward', 'bulk'];

/**
 * Frames larger than this aren't copied. The sender must never modify such a frame, and the receiver may keep it
 * (docs/design/storage.md#large-values).
 */
export const COPIED_FRAME_BYTES_MAX = COPIED_BYTES_MAX;

/** How a node identifies itself in the handshake. */
export interface PeerIdentity {
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** Increases every time the node starts. A peer with a lower number than before is rejected. */
  readonly bootNumber: number;
  /** A random value that changes on every startup. It distinguishes two copies of the same data directory. */
  readonly nonce: string;
}

export type PeerStart = Pick<PeerIdentity, 'bootNumber' | 'nonce'>;

export interface PeerHandlers {
  /** Receives a frame. The bytes are valid only during the call, unless the frame exceeds `COPIED_FRAME_BYTES_MAX`. */
  onFrame(from: NodeId, channel: PeerChannel, frame: Uint8Array): void;
  /** Called whenever anything arrives from the node, including partial frames and keepalives. */
  onHeard(from: NodeId): void;
  onLinkUp(node: NodeId, channel: PeerChannel): void;
  onLinkDown(node: NodeId, channel: PeerChannel): void;
  /**
   * A connection to the node's address was refused, which means that its process has exited. This is called once, and
   * not again until a connection has succeeded. A firewall can also trigger it for a live node.
   */
  onEnded?(node: NodeId): void;
  /**
   * This node dialed node `by`, and one of the two rejected the other during the handshake. See
   * replication/codec/peer/handshake.ts for the values of `reason`.
   */
  onRejected?(by: NodeId, reason: string): void;
  /** A different node from this cluster responded at the expected node's address. */
  onOtherNode?(found: PeerIdentity, address: string): void;
  /** The queue has space again after `send` returned false. */
  onDrain(node: NodeId, channel: PeerChannel): void;
}

export interface PeerNetwork {
  /**
   * Sets the active cluster version, and the range of versions that this build supports. Called before `start` and
   * whenever the version is raised. Peers whose build doesn't support the active version are rejected.
   */
  setVersions(known: VersionRange, inForce: number): void;
  /** Starts listening and accepting handshakes. `done` receives the bound address (`HOST:PORT`). */
  start(
    listen: string,
    identity: PeerIdentity,
    handlers: PeerHandlers,
    done: (error: Error | null, bound: string) => void,
  ): void;
  /**
   * Sets a peer's latest boot number and nonce, as recorded by the meta group. Call this after the `start` method. From
   * then on, the peer is rejected if it has a lower boot number, or the same boot number with a different nonce. With
   * `removed`, it is always rejected. Existing links to a rejected peer are closed.
   */
  setLastStart(node: NodeId, start: PeerStart | 'removed'): void;
  /** Sets or changes a peer's address. Links are opened by the first `send` and then kept open. */
  setAddress(node: NodeId, address: string): void;
  /**
   * Queues a frame. Frames up to `COPIED_FRAME_BYTES_MAX` are copied before the call returns. Returns false if the
   * frame was dropped because the link is down, as all are before `start`, or its queue is full. On `forward` and `bulk`, the caller can then wait
   * for `onLinkUp` or `onDrain`.
   */
  send(to: NodeId, channel: PeerChannel, frame: Uint8Array): boolean;
  /**
   * Queues a large frame, made of `head` and `body`, on the raft channel. Large frames have their own queue and are
   * sent in order and in pieces, so frames from `send` can overtake them. `head` is copied. `body` is held
   * (buffer-pool.ts), and must not be modified. Returns false if the frame was dropped.
   */
  sendLarge(to: NodeId, head: Uint8Array, body: Uint8Array): boolean;
  /** Returns how many `sendLarge` frames are still queued, and would be overtaken by a frame from `send`. */
  largeFramesQueued(to: NodeId): number;
  /** Writes the queued frames now. Otherwise, they are written when the current event has been handled. */
  flush?(): void;
  stop(done: () => void): void;
}

/**
 * Whether a node's cluster secret is still a proposal, or the one that the members have agreed on
 * (docs/design/security.md#node-authentication). A stage's number on the wire depends on its position in this list.
 */
export const SECRET_STAGES = ['proposed', 'agreed'] as const;
export type SecretStage = (typeof SECRET_STAGES)[number];

/** The secret key that a cluster's nodes share, or one node's proposal for that key. */
export interface ClusterSecret {
  readonly clusterId: string;
  readonly stage: SecretStage;
  /** The node that generated the key. The proposal from the node with the lowest id wins. */
  readonly drawnBy: NodeId;
  readonly key: Uint8Array;
}

export interface NodeCredentials {
  /** The peer address that this node advertises. */
  readonly address: string;
  /** 0 until the server is a member of a cluster. */
  readonly nodeId: NodeId;
  readonly secret: ClusterSecret | null;
}

/** Which servers on this machine a node that listens only on loopback accepts without a secret, token or certificate. */
export interface LocalPolicy {
  /** Whether it accepts all of them. */
  isOpen(): boolean;
  /** If not null, it accepts those that have the same key, which is derived from the admin password. */
  passwordKey(): Uint8Array | null;
}

/** A secret that was fetched from another member. */
export interface FetchedSecret {
  readonly from: NodeId;
  readonly secret: ClusterSecret;
}

/**
 * Authenticates the other side of every connection between nodes, for both links and control calls. It holds the
 * server's join token, and gets the cluster secret from the node.
 */
export interface NodeAuthenticator {
  /** Sets the credentials for new connections. */
  setCredentials(credentials: NodeCredentials): void;
  /** The policy is consulted for each new connection. Without one, a node on loopback is open. */
  setLocalPolicy(policy: LocalPolicy): void;
  /** Sets the clock by which join tokens expire. Without one, they expire by this machine's. */
  setClusterTime(clock: Clock): void;
  /** Closes the incoming connections that were accepted only because the policy was open. */
  closeUnproven(): void;
  /**
   * An embedded node's password. It is derived from the cluster secret, so that it is the same on all nodes, as the SDK
   * needs, and survives restarts without another file. It doesn't admit servers. Null if no secret is agreed yet.
   */
  nodePassword(): string | null;
  /** `done` receives null if the request is rejected or gets no response. */
  fetchSecret(address: string, done: (fetched: FetchedSecret | null) => void): void;
  /** Returns a new join token as text, or null if the cluster hasn't agreed on a secret. */
  createToken(expiresMs: number): string | null;
  /** Describes recent authentication failures with servers that this one dialed, in one sentence each. */
  problems(): string[];
  /** Like `problems`, but only for servers that may be members of this node's cluster. */
  rejectionsByMembers(): string[];
}
