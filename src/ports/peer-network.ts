import type { NodeId, VersionRange } from '../base/index.js';

/**
 * Frames between nodes. Each pair of nodes has three channels, each with a queue of its own, so that a flood on
 * one doesn't hold up the others: `raft` (consensus; a frame may be lost, repeated or overtaken), `forward` (client commands and
 * gossip) and `bulk` (checkpoints). On `forward` and `bulk` frames arrive in order and at most once. When the
 * link goes down, frames in flight are lost, and never sent again. `raft` and `forward` may share a link, and then go up and
 * down together.
 */
export type PeerChannel = 'raft' | 'forward' | 'bulk';
export const PEER_CHANNELS: readonly PeerChannel[] = ['raft', 'forward', 'bulk'];

/**
 * A frame of more bytes than this is not copied. The sender must never change it again, and the receiver may keep it
 * (docs/decisions/0054-large-values.md).
 */
export const COPIED_FRAME_BYTES_MAX = 2 * 1024 * 1024;

/** How a node identifies itself in the handshake. */
export interface PeerIdentity {
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** Grows with every start of the node. A lower one than seen before is refused. */
  readonly bootNumber: number;
  /** Random, new at every start: tells two copies of one data directory apart. */
  readonly nonce: string;
}

export type PeerStart = Pick<PeerIdentity, 'bootNumber' | 'nonce'>;

export interface PeerHandlers {
  /** A frame was received. The bytes are a view that is valid only during the call, but see `COPIED_FRAME_BYTES_MAX`. */
  onFrame(from: NodeId, channel: PeerChannel, frame: Uint8Array): void;
  /** Anything was received from this node: a part of a frame, a frame, a keep-alive. */
  onHeard(from: NodeId): void;
  onLinkUp(node: NodeId, channel: PeerChannel): void;
  onLinkDown(node: NodeId, channel: PeerChannel): void;
  /**
   * The connection was refused at the node's address: its process has ended. Called once, and not again before
   * there was a connection to the node. A firewall may cause the same for a node that is alive.
   */
  onEnded?(node: NodeId): void;
  /** A node refused the handshake; `reason`: see codec/peer/handshake.ts. */
  onRefused?(by: NodeId, reason: string): void;
  /** At this address another node of the cluster answered than the one that was expected. */
  onOtherNode?(found: PeerIdentity, address: string): void;
  /** After `send` returned false: the queue has space again. */
  onDrain(node: NodeId, channel: PeerChannel): void;
}

export interface PeerNetwork {
  /**
   * Sets the cluster versions that this build knows, and the one in force. Called before `start`, and when the
   * version is raised. A peer whose build does not know the version in force is refused.
   */
  setVersions(known: VersionRange, inForce: number): void;
  /** Listens and answers handshakes. `done` gets the bound address (`HOST:PORT`). */
  start(
    listen: string,
    identity: PeerIdentity,
    handlers: PeerHandlers,
    done: (error: Error | null, bound: string) => void,
  ): void;
  /**
   * Sets the last start of a node, as the meta group knows it; called after `start`. From then on the peer is
   * refused if it is from an older start, has the same boot number and another nonce, or was removed from the
   * cluster. That also ends existing links.
   */
  setLastStart(node: NodeId, start: PeerStart | 'removed'): void;
  /** Sets or changes the address of a peer. Links are opened by the first `send`, and then kept open. */
  setAddress(node: NodeId, address: string): void;
  /**
   * Queues a frame; up to `COPIED_FRAME_BYTES_MAX` the bytes are copied before the call returns. Returns false
   * when the frame was dropped, because the link is down or its queue is full. On `forward` and `bulk` the caller
   * may wait for `onLinkUp` or `onDrain`.
   */
  send(to: NodeId, channel: PeerChannel, frame: Uint8Array): boolean;
  /**
   * Queues a frame for the raft channel that consists of `head` and `body`. These frames have a queue of their own,
   * which they leave in order and in pieces, so that the frames of `send` pass them. `head` is copied; `body` is not,
   * and must never change. Returns false when the frame was dropped.
   */
  sendLarge(to: NodeId, head: Uint8Array, body: Uint8Array): boolean;
  /** How many frames of `sendLarge` a frame of `send` would still pass. */
  largeFramesQueued(to: NodeId): number;
  stop(done: () => void): void;
}

/** docs/decisions/0046-cluster-secret.md explains the stages. Their order gives their numbers on the wire. */
export const SECRET_STAGES = ['proposed', 'agreed'] as const;
export type SecretStage = (typeof SECRET_STAGES)[number];

/** The key that only the nodes of a cluster know, or a node's proposal for it. */
export interface ClusterSecret {
  readonly clusterId: string;
  readonly stage: SecretStage;
  /** The proposal of the node with the lowest id wins. */
  readonly drawnBy: NodeId;
  readonly key: Uint8Array;
}

export interface NodeCredentials {
  /** The address for nodes that this node advertises. */
  readonly address: string;
  /** 0 while the server is no member of a cluster. */
  readonly nodeId: NodeId;
  readonly secret: ClusterSecret | null;
}

/** The secret of another member. */
export interface FetchedSecret {
  readonly from: NodeId;
  readonly secret: ClusterSecret;
}

/**
 * Checks the other side of every connection between nodes, for links and control calls. It holds the server's join token,
 * and the node gives it the cluster secret.
 */
export interface NodeAuthenticator {
  /** New connections use these. */
  setCredentials(credentials: NodeCredentials): void;
  /** `done` gets null when there is no answer, or a refusal. */
  fetchSecret(address: string, done: (fetched: FetchedSecret | null) => void): void;
  /** Returns the text of a new join token; null without an agreed secret. */
  createToken(expiresMs: number): string | null;
  /** Why this server and those that it dialled lately don't accept each other, one sentence each. */
  problems(): string[];
  /** The same, only for servers that may be members of this node's cluster. */
  refusalsByMembers(): string[];
}
