/**
 * What a connection remembers between commands: everything that HELLO, AUTH, SELECT, MULTI, READONLY and CLIENT SETNAME
 * set, and that RESET sets back.
 */
import { DEFAULT_USER, type Principal } from '../../access/index.js';
import { isMuted, replyForm, versionIn, type ReplyForm } from './protocol/reply-form.js';
import type { ClientSubscriptions } from './pubsub/subscriptions.js';
import type { TrackingClient } from './pubsub/tracking-client.js';
import type { RespVersion } from '../../kv/index.js';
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
