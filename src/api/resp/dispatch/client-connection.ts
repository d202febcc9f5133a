/** What commands may know of other connections, and the ids by which clients name them. */
import type { MonoMs, NodeId } from '../../../base/index.js';
import type { PushReceiver } from '../pubsub/subscriptions.js';
import type { ClientState } from '../client-state.js';

/** Each node has its own range of client ids. */
const IDS_PER_NODE = 10_000_000_000;

export function clientIdOf(node: NodeId, streamId: number): number {
  return (node - 1) * IDS_PER_NODE + (streamId % IDS_PER_NODE);
}

export function nodeOfClient(id: number): NodeId {
  return Math.floor(id / IDS_PER_NODE) + 1;
}

/** A client's connection, for CLIENT LIST and CLIENT KILL. */
export interface ClientConnection {
  /** Unique in the cluster. */
  readonly id: number;
  readonly remoteAddress: string;
  readonly localAddress: string;
  readonly client: ClientState;
  /** Gets messages that answer no command. */
  readonly receiver: PushReceiver;
  readonly connectedMs: MonoMs;
  /** When bytes of the client were read last. */
  readonly activeMs: MonoMs;
  /** Name of the last command; NULL before the first, as in Redis. */
  readonly lastCommand: string;
  /** Commands without a reply. */
  readonly pendingCount: number;
  /** Bytes that were read and are no whole command yet. */
  readonly inputBytes: number;
  readonly unsentBytes: number;
  /** Whether commands are read from the client at the moment. */
  readonly isReading: boolean;
  /** Closes the connection now. */
  destroy(): void;
}
