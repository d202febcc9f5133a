/** What the code that runs a connection's commands needs from the server, the listener and the connection. */
import type { LargeBuffers } from '../../../../foundation/base/index.js';
import type { Timers, TraceLog, Tracer } from '../../../../foundation/ports/index.js';
import type { Request } from '../../../gateway/port.js';
import type { ListenerCommands } from '../command-context.js';
import type { ListenerRouting } from '../listener-routing.js';
import type { TransactionServer } from '../transactions/queued-context.js';
import type { TransactionBuilder } from '../transactions/transaction-builder.js';
import type { ReplyEncoderDeps } from './reply-encoder.js';

/** The dependencies that the server shares among all connections' commands. */
export interface RunnerDeps extends TransactionServer, ReplyEncoderDeps {
  readonly limits: TransactionServer['limits'] & { readonly requestTimeoutMs: number };
  transactions: TransactionBuilder;
  readonly tracer: Tracer | null;
  readonly trace: TraceLog;
  readonly timers: Timers;
  /** Reused for every request to the gateway. */
  readonly request: Request;
  readonly largeBuffers: LargeBuffers;
}

/** What depends on the listener that a client connected to. */
export interface Listener {
  readonly routing: ListenerRouting;
  readonly commandTable: ListenerCommands;
  /** The option `auth=off`. */
  readonly isLoginOff: boolean;
}

/** The connection whose commands are run. */
export interface CommandSource {
  readonly id: number;
  readonly remoteAddress: string;
  /** The subject of the client's certificate, or empty if there is none. */
  readonly subject: string;
  /** Stops reading commands, and closes the connection once all replies have been sent. */
  quit(): void;
  /** Drops the commands in progress, and closes the connection after the replies that are ready. */
  interrupt(reason?: 'revoked'): void;
  /** Called when a reply has been added. It may have to wait for earlier replies. */
  onReply(): void;
  /** Like `onReply`, but for a result from a shard. */
  onResult(): void;
  /** Called when a blocked command has popped something. */
  onUnblocked(): void;
}
