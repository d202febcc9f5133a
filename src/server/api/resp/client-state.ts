/**
 * A connection's state between commands. HELLO, AUTH, SELECT, MULTI, READONLY and CLIENT SETNAME change it, and RESET
 * clears it.
 */
import { DEFAULT_USER, type Principal } from '../../access/index.js';
import type { GroupId, MonoMs, NodeId } from '../../../foundation/base/index.js';
import type { RespVersion } from '../../../shard/protocol/index.js';
import type { ClientSubscriptions, PushReceiver } from './pubsub/subscriptions.js';
import type { TrackingClient } from './pubsub/tracking-client.js';
import { ClientTransaction } from './transactions/client-transaction.js';
import type { Resumable } from './resumable.js';

/** Stands for the shard of a script in a cross-shard request, which the gateway chooses. No shard has this ID. */
export const ANY_SHARD: GroupId = 0;

/**
 * The CLIENT REPLY mode. `on` and `off` last until the next change. `skip` suppresses the replies to the current
 * command (CLIENT REPLY SKIP itself) and to the next command. `skipLast` suppresses only the current command's reply.
 */
export type WantedReplies = 'on' | 'off' | 'skip' | 'skipLast';

export class ClientState {
  /**
   * How the current command's reply is sent. Pending replies keep the form that was in effect when their commands
   * started.
   */
  replyForm: ReplyForm = 2;
  private wanted: WantedReplies = 'on';
  /** Set by CLIENT SETNAME. Empty by default. */
  name = '';
  /**
   * Set by READONLY. On a listener for Redis Cluster clients (mode `moved`), any replica may then serve the client's
   * reads.
   */
  readOnly = false;
  /** Null while the client isn't logged in. Set by client-access.ts. */
  user: Principal | null = null;
  /**
   * While a new password is being checked, this is the user that the client keeps if the check fails. At other times it
   * is null.
   */
  previousUser: Principal | null = null;
  /** Set by SELECT. */
  database = 0;
  /** The queued commands and watched keys. */
  readonly transaction = new ClientTransaction();

  /** Set by CLIENT SETINFO. Empty by default. */
  libraryName = '';
  libraryVersion = '';
  /** Set by MONITOR. The client then receives all clients' commands, and may not access keys. */
  isMonitor = false;
  /** Set by CLIENT NO-TOUCH. */
  isNoTouch = false;
  /** Set by CLIENT NO-ORDER. */
  isNoOrder = false;
  /** Null until the first SUBSCRIBE. */
  subscriptions: ClientSubscriptions | null = null;
  /**
   * The shards in which the client has run scripts that may write since its last PUBLISH. Null if there are none. The
   * gateway adds those of cross-shard requests (`ClientQueue.plannedShards`). `ANY_SHARD` stands for those that another node ran.
   */
  scriptShards: Set<GroupId> | null = null;
  /** Null unless CLIENT TRACKING is on. */
  tracking: TrackingClient | null = null;
  /** Null until SESSION BEGIN. RESET keeps it. */
  resumable: Resumable | null = null;
  /** True once the connection has closed. Other objects may still reference its state. */
  isClosed = false;

  /** The protocol version. HELLO changes it for all later commands. */
  get version(): RespVersion {
    return versionIn(this.replyForm);
  }

  set version(version: RespVersion) {
    this.replyForm = replyForm(version, !isMuted(this.replyForm));
  }

  get wantedReplies(): WantedReplies {
    return this.wanted;
  }

  set wantedReplies(wanted: WantedReplies) {
    this.wanted = wanted;
    this.replyForm = replyForm(this.version, wanted === 'on');
  }

  /** Call this just before each command to advance CLIENT REPLY SKIP. */
  endSkip(): void {
    if (this.wanted === 'skip') this.wantedReplies = 'skipLast';
    else if (this.wanted === 'skipLast') this.wantedReplies = 'on';
  }

  /** Whether the client is in RESP2 subscriber mode, in which only a few commands are allowed. */
  get isSubscriber(): boolean {
    return this.version === 2 && this.subscriptions !== null && this.subscriptions.count > 0;
  }

  /** The user's name. As in Redis, it is `default` for a client that is not logged in. */
  get userName(): string {
    return (this.user ?? this.previousUser)?.name ?? DEFAULT_USER;
  }

  reset(): void {
    this.transaction.end();
    Object.assign(this, new ClientState(), { resumable: this.resumable });
  }
}

// How a command's reply is sent. One integer holds the protocol version and whether the client wants the reply at all.

export type ReplyForm = number;

const VERSION_MASK = 3;
/** Added to the version if the client doesn't want the reply (CLIENT REPLY). */
const MUTED = 8;

export function replyForm(version: RespVersion, isWanted: boolean): ReplyForm {
  return isWanted ? version : version + MUTED;
}

export function versionIn(form: ReplyForm): RespVersion {
  return (form & VERSION_MASK) === 3 ? 3 : 2;
}

export function isMuted(form: ReplyForm): boolean {
  return form >= MUTED;
}

// Client IDs, and the interface through which commands inspect other connections.

/** Each node has its own range of this many client IDs. */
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
  /** Receives push messages, which aren't replies to a command. */
  readonly receiver: PushReceiver;
  readonly connectedMs: MonoMs;
  /** When bytes were last read from the client. */
  readonly activeMs: MonoMs;
  /** The last command's name, such as `get` or `config|get`. As in Redis, it is NULL before the first command. */
  readonly lastCommand: string;
  /** The totals since the client connected. A command counts once it has been run, queued or sent to a shard. */
  readonly receivedBytes: number;
  readonly sentBytes: number;
  readonly commandCount: number;
  /** The number of pending commands. */
  readonly pendingCount: number;
  /** The bytes that have been read but don't form a complete command yet. */
  readonly inputBytes: number;
  readonly unsentBytes: number;
  /** Whether commands are currently being read from the client. */
  readonly isReading: boolean;
  /** Whether CLIENT PAUSE is holding back the next command. */
  readonly waitsForPause: boolean;
  /** Whether the node is closing the connection, and has nothing left to send. */
  readonly isFinished: boolean;
  /** True once nothing more is sent to the client, even if the socket is still open. */
  readonly hasEnded: boolean;
  /** The blocking command in progress. */
  readonly blocking: { readonly isBlocked: boolean; unblock(withError: boolean): boolean } | null;
  /** Closes the connection, and tells a resumable client not to resume. The caller of CLIENT KILL gets its reply first. */
  kill(isCaller?: boolean): void;
  /** Sends no more messages, and closes the connection once the commands in progress have their replies. */
  onMissedMessages(): void;
  /** Drops the commands in progress, and closes the connection after the replies that are ready. */
  interrupt(reason: 'missed_messages'): void;
  /** Closes the connection now. */
  destroy(): void;
}
