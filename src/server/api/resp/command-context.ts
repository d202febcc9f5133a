/**
 * Defines the commands that the front end handles itself. A command function can inspect its arguments, reply
 * immediately, or send an encoded command to a shard. It doesn't deal with sockets or the order of replies.
 *
 * Every command function must finish in exactly one of these ways:
 * - `beginReply` followed by `endReply`, or one of the `reply…` shorthands
 * - `submit`
 * - `startScan`
 */
import type { AccessControl, Credentials } from '../../access/index.js';
import type {
  ByteWriter,
  ErrorReason,
  InputBudget,
  MonoMs,
  QuorateError,
  Slot,
} from '../../../foundation/base/index.js';
import {
  failureText,
  Outcome,
  outcomeOf,
  textOf,
  writeArray,
  writeError,
  writeErrorBytes,
  writeSimple,
  type Arguments,
  type Script,
} from '../../../shard/protocol/index.js';
import type { Command, CommandDocs, RequestClock } from '../../../shard/kv/index.js';
import type { Clock, Entropy } from '../../../foundation/ports/index.js';
import type { CommandGateway, ConnectionSession } from '../../gateway/port.js';
import type { ClusterDirectory } from '../../../foundation/topology/index.js';
import type { CacheUse } from '../front-end-metrics.js';
import type { QueryingCommand } from './scans/multi-shard-command.js';
import type { LimitHits } from '../limit-hits.js';
import type { ScriptStore, ShardScripts } from '../script-store.js';
import type { ClientKeyspace } from './client-keyspace.js';
import type { ClientConnection, ClientState } from './client-state.js';
import type { ClientPause, ClusterClients } from './cluster-clients.js';
import type { NodeHealth } from './discovery/node-health.js';
import type { Sentinel } from './discovery/sentinel.js';
import type { Redirects } from './pubsub/redirects.js';
import type { NodeOperations, RuntimeSettings } from './node-operations.js';
import type { MonitorFeed } from './stats/monitor-feed.js';
import type { ServerStatistics } from './stats/statistics.js';
import type { ClusterMessages } from './pubsub/cluster-messages.js';
import type { PushReceiver, Subscriptions } from './pubsub/subscriptions.js';
import type { Tracking } from './pubsub/tracking.js';
import type { ListenerRouting } from './listener-routing.js';
import type { MarkerKeeper } from './transactions/watched-keys.js';
import { shapeOfCommand, UNREPLAYABLE_SHAPE, type ResumePosition } from './resumable.js';

/** Changes a connection's user. */
export interface ConnectionLogin {
  /** True on a listener with `auth=off`, where clients have no user. */
  readonly isOff: boolean;
  /**
   * Calls `done` with '' on success, or with an error text, in which case the client keeps its user. `done` may be
   * called before this returns.
   */
  logIn(credentials: Credentials, done: (error: string) => void): void;
  /** Creates or changes a user. The connection stays open if that removes its own password. */
  setUser(name: string, rules: readonly string[], done: (error: QuorateError | null) => void): void;
  /** Reverts to the user of a new connection. */
  reset(): void;
}

/** The server state that command functions may use. It is shared by all connections. */
export interface CommandServer {
  /** The commands of all listeners. A command's index in it is the same as in the command registry. */
  readonly commands: readonly CommandSpec[];
  readonly access: AccessControl;
  readonly gateway: CommandGateway;
  readonly directory: ClusterDirectory;
  readonly clock: Clock;
  /** These two are for TIME. */
  readonly clusterWallMs: () => number;
  readonly requestClock: RequestClock;
  readonly entropy: Entropy;
  readonly input: InputBudget;
  readonly markers: MarkerKeeper;
  readonly messages: ClusterMessages;
  readonly tracking: Tracking;
  /** The buffer for encoding a command for a shard. It is empty when the command function starts. */
  readonly scratch: ByteWriter;
  readonly valueBytesMax: number;
  readonly scripts: ScriptStore;
  readonly shardScripts: ShardScripts;
  /** The cluster version in effect, according to this node. */
  clusterVersion(): number;
  readonly limits: { readonly connectionsMax: number; readonly commandBytesMax: number };
  readonly node: NodeOperations;
  /** 40 hexadecimal digits that identify this run of the server. */
  readonly runId: string;
  readonly settings: RuntimeSettings;
  readonly statistics: ServerStatistics;
  readonly limitHits: LimitHits;
  readonly monitors: MonitorFeed;
  readonly pause: ClientPause;
  readonly clusterClients: ClusterClients;
  readonly redirects: Redirects;
  readonly health: NodeHealth;
  readonly sentinel: Sentinel;
  /** The subscriptions of Sentinel clients, which are separate from those in `messages`. */
  readonly sentinelEvents: Subscriptions;
  readonly sentinelClientCount: number;
  /** All connections to this node's listeners for data. */
  clients(): Iterable<ClientConnection>;
  /** Also finds a connection to a Sentinel listener. */
  client(id: number): ClientConnection | undefined;
  readonly clientCount: number;
}

/** The commands of one kind of listener, at the same indexes as in `CommandServer.commands`. */
export type ListenerCommands = readonly (CommandSpec | undefined)[];

export interface CommandContext {
  readonly server: CommandServer;
  readonly routing: ListenerRouting;
  readonly keyspace: ClientKeyspace;
  readonly commandTable: ListenerCommands;
  readonly client: ClientState;
  readonly login: ConnectionLogin;
  readonly args: Arguments;
  /** Unique in the cluster. */
  readonly id: number;
  /** When the bytes of this command were read. */
  readonly nowMs: MonoMs;

  beginReply(): ByteWriter;
  endReply(outcome: Outcome): void;
  replyOk(): void;
  /** `text` begins with the error's code word. */
  replyError(text: string): void;
  /** Like `replyError`, but for text that quotes a client's bytes. Each character is written as one byte. */
  replyErrorBytes(text: string): void;
  /** Like `replyError`, but for a limit that Redis doesn't have. It fails a whole transaction that writes. */
  replyLimitError(text: string): void;
  replyFailure(reason: ErrorReason): void;
  /**
   * Submits the command in `scratch`, which has `keys` keys. `slot` is the result of `CommandGateway.locate`. `script`
   * is the SHA1 of the script that the command runs.
   */
  submit(slot: Slot, keys: number, script?: string): void;
  /** Makes the command that is submitted next go through its shard's log, even if it only reads. */
  sendThroughLog?(): void;
  /** The command's position in its transaction, if it is in one. */
  readonly queuedIndex?: number;
  /** Runs a command that sends one query after another until its reply is complete. */
  startScan(scan: QueryingCommand): void;
  /**
   * Available only in a transaction. Records that the shard of `slot` needs the script, and returns whether an earlier
   * command for that shard already carries the script's source code.
   */
  sharesScript?(slot: Slot, script: Script): boolean;
  /** Runs the commands that were queued since MULTI, and sends their replies. */
  runTransaction(): void;
  /** Returns an error text if the user may not run this command, and otherwise null. Not available in a transaction. */
  denialOf?(command: Command, args: Arguments): string | null;
  /** Sets `ClientState.resumable`. Not available in a transaction. */
  makeResumable?(position: ResumePosition, session: ConnectionSession | null): void;
  /** Starts sending all clients' commands to this client. */
  startMonitoring(): void;
  /** Receives push messages, such as those published to a channel. */
  readonly receiver: PushReceiver;
  /** Stops all push messages to this client. */
  forgetMessages(): void;
  /** Whether any of this connection's earlier writes are still pending. */
  hasPendingWrites(): boolean;
  /**
   * Defers the reply, which will come from something other than a shard. `start` is called once all of this
   * connection's earlier writes have finished. If there are none (see `hasPendingWrites`), it is called immediately.
   * `start` must call `reply` with a result (shard/protocol/result.ts), or with empty bytes for no reply. Replies to
   * later commands wait until then.
   */
  replyLater(start: (reply: (result: Uint8Array) => void) => void): void;
  /** Like `replyLater`, but doesn't wait for writes. Call the returned function once to write the reply. */
  replyOnceDone(): (write: (w: ByteWriter) => Outcome) => void;
  /** Stops reading commands, and closes the connection once all replies have been sent. */
  quit(): void;
}

/** Implements the `CommandContext` shorthands in terms of `beginReply` and `endReply`. */
export abstract class DirectReplies {
  abstract beginReply(): ByteWriter;
  abstract endReply(outcome: Outcome): void;

  replyOk(): void {
    writeSimple(this.beginReply(), 'OK');
    this.endReply(Outcome.ok);
  }

  replyError(text: string): void {
    writeError(this.beginReply(), text);
    this.endReply(Outcome.error);
  }

  replyErrorBytes(text: string): void {
    writeErrorBytes(this.beginReply(), text);
    this.endReply(Outcome.error);
  }

  replyLimitError(text: string): void {
    this.replyError(text);
  }

  replyFailure(reason: ErrorReason): void {
    writeError(this.beginReply(), failureText(reason, ''));
    this.endReply(outcomeOf(reason));
  }
}

/**
 * A command that this node handles itself. Its arity, flags and keys are in the registry
 * (shard/kv/commands/node-commands.ts). A `NodeCommand` can also override how a data command is sent to the shards, in
 * which case it needs no docs.
 */
export interface NodeCommand extends Partial<CommandDocs> {
  readonly name: string;
  /**
   * Runs the command. It may throw `ArgumentError` before it replies. For a command that has subcommands, it runs only
   * if the client gave no subcommand.
   */
  readonly run?: (c: CommandContext) => void;
  readonly subcommands?: readonly Subcommand[];
  /** The reply contains values of keys, and so may be large. */
  readonly returnsValues?: true;
  /** Whether the command may write to shards, if its flags indicate otherwise (EVAL, FUNCTION). */
  readonly mayWrite?: boolean;
  /** The command reads the function libraries, so it waits for the `FunctionLease`. */
  readonly usesFunctions?: true;
  /** For a command with `mayWrite`: whether the script that it names declares that it doesn't write. */
  readonly writesNothing?: (c: CommandContext) => boolean;
  /** The command runs immediately between MULTI and EXEC, instead of being queued. */
  readonly runsInTransaction?: true;
  /**
   * The command changes the meaning of later commands (SELECT), so EXEC runs it at its position in the queue. EXEC
   * normally postpones commands that use no shard until the others have run.
   */
  readonly selectsDatabase?: true;
  /** The command reads or changes the node's scripts (SCRIPT), so EXEC doesn't postpone it either. */
  readonly usesScriptStore?: true;
  /** The command runs other commands, which may write (EXEC). */
  readonly runsCommands?: true;
  /** The command sends a message directly to the nodes that have subscribers (PUBLISH). */
  readonly publishes?: true;
  /** The command is part of the protocol of resumable connections, and isn't one of the client's commands (SESSION). */
  readonly managesSession?: true;
  /** The command is allowed while a RESP2 client has subscriptions. */
  readonly runsWhenSubscribed?: true;
  /**
   * Prepares a command that may have to query other nodes before it runs. Returns true if the command can run now.
   * Otherwise the command and all later commands wait until `done` is called, which never happens inside this call.
   * With `mustRepeat`, the command is prepared again.
   */
  readonly prepare?: (
    server: CommandServer,
    args: Arguments,
    done: (mustRepeat?: boolean) => void,
    c: CommandContext,
  ) => boolean;
}

export interface Subcommand {
  /** The subcommand's name in lowercase, such as `list` for CLIENT LIST. */
  readonly name: string;
  readonly run: (c: CommandContext) => void;
}

/** Builds the HELP subcommand. `lines` describe the other subcommands. */
export function helpSubcommand(command: string, lines: readonly string[]): Subcommand {
  const title = `${command.toUpperCase()} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:`;
  const all = [title, ...lines, 'HELP', '    Show this list of subcommands.'];
  return {
    name: 'help',
    run: (c) => {
      const w = c.beginReply();
      writeArray(w, all.length);
      for (const line of all) writeSimple(w, line);
      c.endReply(Outcome.ok);
    },
  };
}

/** The error for a subcommand whose arity has no maximum, but that got too many arguments. */
export function replyTooManyArguments(c: CommandContext): void {
  const help = `Try ${textOf(c.args, 0).toUpperCase()} HELP.`;
  c.replyError(`ERR unknown subcommand or wrong number of arguments for '${textOf(c.args, 1)}'. ${help}`);
}

/** How a command uses shards. */
export const ShardAccess = {
  none: 0,
  /** The command only reads the keys in its arguments, so it may be repeated. */
  repeatable: 1,
  /** The command is never repeated. This applies to writes, and to reads that name no keys. */
  once: 2,
} as const;
export type ShardAccess = (typeof ShardAccess)[keyof typeof ShardAccess];

/**
 * A command from the registry, together with its `NodeCommand` if it has one, and the properties that the front end
 * derives from the two.
 */
export class CommandSpec {
  readonly name: string;
  readonly flags: readonly string[];
  readonly docs: Partial<CommandDocs>;
  readonly isWrite: boolean;
  readonly access: ShardAccess;
  readonly cache: CacheUse;
  readonly returnsValues: boolean;
  /** See `Request.shape`. Reads such as MEMORY USAGE get no stored reply, because their results may differ between replicas. */
  readonly shape: number;
  /** The supported subcommands. */
  readonly subcommands: readonly Command[];

  constructor(
    readonly command: Command,
    readonly node: NodeCommand | undefined,
    docs: Partial<CommandDocs> | undefined = node,
  ) {
    const { definition, keys, flags, subcommands } = command;
    this.name = command.name;
    this.flags = flags;
    this.docs = definition ?? docs ?? {};
    this.isWrite = node?.mayWrite ?? (command.isWrite || subcommands.some(({ isWrite }) => isWrite));
    const usesShards =
      definition !== null ||
      subcommands.some(({ id }) => id !== 0) ||
      (keys.length > 0 && flags.includes('readonly'));
    if (this.isWrite || node?.runsCommands) this.access = ShardAccess.once;
    else if (definition !== null && keys.length > 0) this.access = ShardAccess.repeatable;
    else this.access = usesShards ? ShardAccess.once : ShardAccess.none;
    this.cache = definition?.metric ?? 'none';
    this.returnsValues = definition?.returnsValues ?? node?.returnsValues ?? false;
    const mayHaveStoredReply = this.isWrite || this.returnsValues || this.access === ShardAccess.repeatable;
    this.shape = mayHaveStoredReply ? shapeOfCommand(command) : UNREPLAYABLE_SHAPE;
    this.subcommands = subcommands.filter((each) => each.id !== 0 || this.functionOf(each) !== undefined);
  }

  /** Returns the node's function for the command or one of its subcommands, or undefined if there is none. */
  functionOf(command: Command): ((c: CommandContext) => void) | undefined {
    if (command === this.command) return this.node?.run;
    return this.node?.subcommands?.find(({ name }) => name === command.word)?.run;
  }
}
