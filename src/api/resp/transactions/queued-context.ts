/**
 * What the function of a queued command sees while EXEC runs it: the connection that queued it, and the arguments from
 * the queue. Direct replies are kept as parts of the reply to EXEC.
 */
import { ByteWriter, type MonoMs } from '../../../base/index.js';
import type { StreamTurns } from '../../stream-flow-control.js';
import type { ClientState } from '../client-state.js';
import {
  DirectReplies,
  type CommandContext,
  type CommandServer,
  type ConnectionLogin,
} from '../command-context.js';
import type { ListenerRouting } from '../listener-routing.js';
import type { PushReceiver } from '../pubsub/subscriptions.js';
import type { ResultEncoder } from '../../../kv/index.js';
import type { QueuedCommands } from './client-transaction.js';
import { FinishedReply } from './transaction-reply.js';

/** What transactions need of their server. */
export interface TransactionServer extends CommandServer {
  readonly encoder: ResultEncoder;
  readonly turns: StreamTurns;
  readonly limits: CommandServer['limits'] & {
    readonly commandBytesMax: number;
    readonly outputBytesMax: number;
  };
  /** The cluster setting `scripts.enabled`. */
  scriptsEnabled(): boolean;
}

/** The connection that runs EXEC. */
export interface TransactionCaller extends CommandContext {
  /** Has the reply to EXEC wait until the returned function is called. */
  holdReply(): () => void;
  /** Calls `resume` in the connection's next turn, unless it is closed by then. No command of it runs before that. */
  continueNextTurn(resume: () => void): void;
}

export abstract class QueuedContext extends DirectReplies {
  protected caller!: TransactionCaller;
  args!: QueuedCommands;
  /** The direct reply of the command that ran last; null if it had none. */
  protected finished: FinishedReply | null = null;
  private readonly written = new ByteWriter(256);

  constructor(readonly server: TransactionServer) {
    super();
  }

  beginReply(): ByteWriter {
    this.written.reset();
    return this.written;
  }

  endReply(): void {
    this.finished = new FinishedReply(this.written.take(), this.client.version);
  }

  get routing(): ListenerRouting {
    return this.caller.routing;
  }

  get client(): ClientState {
    return this.caller.client;
  }

  get login(): ConnectionLogin {
    return this.caller.login;
  }

  get id(): number {
    return this.caller.id;
  }

  get nowMs(): MonoMs {
    return this.caller.nowMs;
  }

  get receiver(): PushReceiver {
    return this.caller.receiver;
  }

  forgetMessages(): void {
    this.caller.forgetMessages();
  }

  startMonitoring(): void {
    this.replyError("ERR MONITOR isn't allowed for DENY BLOCKING client");
  }

  /** EXEC waits for earlier writes if a command in it may have to. */
  hasUnansweredWrites(): boolean {
    return false;
  }

  runTransaction(): void {
    this.replyError('ERR EXEC inside a transaction');
  }

  quit(): void {
    this.caller.quit();
  }
}
