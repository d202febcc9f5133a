/**
 * What a connection remembers between commands: everything that HELLO, AUTH, SELECT, MULTI, READONLY and CLIENT SETNAME
 * set, and that RESET sets back.
 */
import { DEFAULT_USER, type Principal } from '../../access/index.js';
import type { MonoMs, NodeId } from '../../base/index.js';
import type { RespVersion } from '../../kv/index.js';
import type { ClientSubscriptions, PushReceiver } from './pubsub/subscriptions.js';
import type { TrackingClient } from './pubsub/tracking-client.js';
import { ClientTransaction } from './transactions/client-transaction.js';

/**
 * Which replies a client wants, as CLIENT REPLY says: `on` and `off` hold until the next change. `skip`: not the one to the
 * command at hand (which is CLIENT REPLY SKIP) and not the next one. `skipLast`: not the one to the command at hand.
 */
export type WantedReplies = 'on' | 'off' | 'skip' | 'skipLast';

export class ClientState {
  /** Of the command at hand. Replies that still wait keep theirs. */
  replyForm: ReplyForm = 2;
  private wanted: WantedReplies = 'on';
  /** From CLIENT SETNAME; empty for none. */
  name = '';
  /** After READONLY any replica may answer the reads of a client of a `moved` listener. */
  readOnly = false;
  /** Null while the client is not logged in. api/resp/client-access.ts sets it. */
  user: Principal | null = null;
  /** While another password is being checked: the user that the client keeps if it is wrong. Otherwise null. */
  previousUser: Principal | null = null;
  /** From SELECT. */
  database = 0;
  /** The queued commands and watched keys. */
  readonly transaction = new ClientTransaction();

  /** From CLIENT SETINFO; empty for none. */
  libraryName = '';
  libraryVersion = '';
  /** After MONITOR the client gets every command of all clients, and may not send any on keys. */
  isMonitor = false;
  /** Null until the first SUBSCRIBE. */
  subscriptions: ClientSubscriptions | null = null;
  /** Null unless CLIENT TRACKING is on. */
  tracking: TrackingClient | null = null;
  /** The connection has ended. Others may still hold its state. */
  isClosed = false;

  /** HELLO changes it for the commands that follow. */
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

  /** The next command is about to run, after CLIENT REPLY SKIP. */
  endSkip(): void {
    if (this.wanted === 'skip') this.wantedReplies = 'skipLast';
    else if (this.wanted === 'skipLast') this.wantedReplies = 'on';
  }

  /** Whether the client is in the mode of RESP2 in which it gets messages, and may hardly ask for anything else. */
  get isSubscriber(): boolean {
    return this.version === 2 && this.subscriptions !== null && this.subscriptions.count > 0;
  }

  /** Redis shows `default` for a client that is not logged in. */
  get userName(): string {
    return (this.user ?? this.previousUser)?.name ?? DEFAULT_USER;
  }

  reset(): void {
    this.transaction.end();
    Object.assign(this, new ClientState());
  }
}

// How the reply to a command is sent: the version of the protocol, and whether the client wants it at all. One integer.

export type ReplyForm = number;

const VERSION_MASK = 3;
/** Added to the version: the client doesn't want the reply (CLIENT REPLY). */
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

// What commands may know of other connections, and the ids by which clients name them.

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
  /** The blocking command that is under way. */
  readonly waiter: { readonly isBlocked: boolean; unblock(withError: boolean): boolean } | null;
  /** Closes the connection now. */
  destroy(): void;
}
