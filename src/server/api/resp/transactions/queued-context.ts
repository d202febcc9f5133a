/**
 * The context in which EXEC calls the function that implements a queued command. The context provides the connection
 * that queued the command and the arguments from the queue. A direct reply is one that the function writes itself,
 * rather than getting it from a shard. Such replies are kept as parts of the reply to EXEC.
 */
import { ByteWriter, type MonoMs } from '../../../../foundation/base/index.js';
import type { ShardMessages } from '../../../../cluster/bus/index.js';
import type { StreamTurns } from '../../stream-flow-control.js';
import type { ClientKeyspace } from '../client-keyspace.js';
import type { ClientState } from '../client-state.js';
import {
  DirectReplies,
  type CommandContext,
  type CommandServer,
  type ConnectionLogin,
  type ListenerCommands,
} from '../command-context.js';
import type { ListenerRouting } from '../listener-routing.js';
import type { PushReceiver } from '../pubsub/subscriptions.js';
import type { ResultEncoder } from '../../../../shard/protocol/index.js';
import type { QueuedCommands } from './client-transaction.js';
import { FinishedReply } from './transaction-reply.js';

/** What transactions need from their server. */
export interface TransactionServer extends CommandServer {
  readonly encoder: ResultEncoder;
  readonly turns: StreamTurns;
  readonly shardMessages: Pick<ShardMessages, 'isWanted' | 'hasBacklog' | 'sync'>;
  readonly limits: CommandServer['limits'] & {
    readonly commandBytesMax: number;
    readonly outputBytesMax: number;
  };
  /** The `scripts.enabled` cluster setting. */
  scriptsEnabled(): boolean;
}

/** The connection that runs EXEC. */
export interface TransactionCaller extends CommandContext {
  /** Holds back the reply to EXEC until the returned function is called. */
  holdReply(): () => void;
  /**
   * Calls `resume` the next time the server processes this connection, before any more of its commands run. Does
   * nothing if the connection has closed by then.
   */
  continueNextTurn(resume: () => void): void;
}

export abstract class QueuedContext extends DirectReplies {
  protected caller!: TransactionCaller;
  args!: QueuedCommands;
  /** The last command's direct reply, or null if it had none. */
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

  get keyspace(): ClientKeyspace {
    return this.caller.keyspace;
  }

  get routing(): ListenerRouting {
    return this.caller.routing;
  }

  get commandTable(): ListenerCommands {
    return this.caller.commandTable;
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

  /** Always returns false. If any queued command may depend on earlier writes, EXEC has already waited for them. */
  hasPendingWrites(): boolean {
    return false;
  }

  runTransaction(): void {
    this.replyError('ERR EXEC inside a transaction');
  }

  quit(): void {
    this.caller.quit();
  }
}
