/**
 * How the front end defines a command that it answers itself, and what the command's function may do: look at its arguments,
 * reply at once, or send an encoded command to a shard. Command functions know nothing of sockets or of the order of replies.
 *
 * A command function ends in exactly one of: `beginReply` … `endReply`, one of the `reply…` shorthands, `submit`,
 * `startScan`, or `beginScatterGather` and as many `submitPart` as it has parts.
 */
import type { AccessControl, Credentials } from '../../access/index.js';
import type { ByteWriter, ErrorReason, MonoMs, Slot } from '../../base/index.js';
import type { Command } from '../../kv/index.js';
import {
  failureText,
  Outcome,
  outcomeOf,
  writeArray,
  writeError,
  writeErrorBytes,
  writeSimple,
  type Arguments,
  type CommandDocs,
  type Join,
  type Script,
} from '../../kv/index.js';
import type { Clock, Entropy } from '../../ports/index.js';
import type { ClusterDirectory, CommandGateway } from '../../gateway/index.js';
import type { CacheUse } from '../front-end-metrics.js';
import type { KeySplitter } from './multi-shard/scatter-gather.js';
import type { QueryingCommand } from './multi-shard/multi-shard-command.js';
import type { ScriptStore, ShardScripts } from './script-store.js';
import type { ClientConnection, ClientState } from './client-state.js';
import type { BlockedClients } from './blocking.js';
import type { ClientPause, ClusterClients } from './cluster-clients.js';
import type { Redirects } from './pubsub/redirects.js';
import type { NodeOperations, RuntimeSettings } from './node-operations.js';
import type { MonitorFeed } from './monitor-feed.js';
import type { ServerStatistics } from './statistics.js';
import type { ClusterMessages } from './pubsub/cluster-messages.js';
import type { PushReceiver } from './pubsub/subscriptions.js';
import type { Tracking } from './pubsub/tracking.js';
import type { ListenerRouting } from './listener-routing.js';

/** Changes the user of a connection. */
export interface ConnectionLogin {
  /** `done` gets '', or the text of an error; then the client keeps its user. It may be called before this returns. */
  logIn(credentials: Credentials, done: (error: string) => void): void;
  /** Goes back to the user that a new connection has. */
  reset(): void;
}

/** What command functions may use of the server; the same for all connections. */
export interface CommandServer {
  /** By the rows of the registry. */
  readonly commands: readonly CommandSpec[];
  readonly access: AccessControl;
  readonly gateway: CommandGateway;
  readonly directory: ClusterDirectory;
  readonly clock: Clock;
  readonly entropy: Entropy;
  readonly splitter: KeySplitter;
  readonly messages: ClusterMessages;
  readonly tracking: Tracking;
  /** Where a command for a shard is encoded; empty when the command function begins. */
  readonly scratch: ByteWriter;
  readonly valueBytesMax: number;
  readonly scripts: ScriptStore;
  readonly shardScripts: ShardScripts;
  /** The cluster version that is in force, as far as this node knows. */
  clusterVersion(): number;
  readonly limits: { readonly connectionsMax: number };
  readonly node: NodeOperations;
  /** 40 hexadecimal digits that identify this run of the server. */
  readonly runId: string;
  readonly settings: RuntimeSettings;
  readonly statistics: ServerStatistics;
  readonly monitors: MonitorFeed;
  readonly pause: ClientPause;
  readonly blocked: BlockedClients;
  readonly clusterClients: ClusterClients;
  readonly redirects: Redirects;
  /** All connections of Redis clients to this node. */
  clients(): Iterable<ClientConnection>;
  client(id: number): ClientConnection | undefined;
  readonly clientCount: number;
}

export interface CommandContext {
  readonly server: CommandServer;
  readonly routing: ListenerRouting;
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
  /** As `replyError`, for a text that quotes a client's bytes: each character is written as one byte. */
  replyErrorBytes(text: string): void;
  replyFailure(reason: ErrorReason): void;
  /** Sends the command in `scratch`, which names `keys` keys, to the shard of `slot`, which may be `ACROSS_SHARDS`. */
  submit(slot: Slot, keys: number): void;
  /**
   * Begins a command in `parts` parts whose results are joined into one reply. `partOfKey` gives the part of each key when
   * the reply is an array in the order of the keys; then the whole command is in `scratch`.
   */
  beginScatterGather(join: Join, parts: number, keys: number, partOfKey: Int32Array | null): void;
  /** Sends the command in `scratch` as the next part. */
  submitPart(slot: Slot): void;
  /** Runs a command that sends one query after another until its reply is complete. */
  startScan(scan: QueryingCommand): void;
  /**
   * Only in a transaction: notes that the shard of `slot` needs the script. Returns whether an earlier command
   * for that shard has the text.
   */
  sharesScript?(slot: Slot, script: Script): boolean;
  /** Runs the commands that were queued since MULTI, and replies for them. */
  runTransaction(): void;
  /** From now on the client is told of every command of all clients. */
  startMonitoring(): void;
  /** Gets messages that answer no command, such as what is published to a channel. */
  readonly receiver: PushReceiver;
  /** The client is to get no more of them. */
  forgetMessages(): void;
  /** Whether an earlier write of this connection has no result yet. */
  hasUnansweredWrites(): boolean;
  /**
   * The reply comes later, from something else than a shard. `start` is called once all earlier writes of this connection have
   * their results: now, if `hasUnansweredWrites` says so. It calls `answer` with a result (kv/encoding/result.ts), or with no
   * bytes for no reply at all; replies to later commands wait for that.
   */
  replyLater(start: (answer: (result: Uint8Array) => void) => void): void;
  /** The same, for a command that doesn't wait for writes: the returned function writes the reply, and is to be called once. */
  replyOnceDone(): (write: (w: ByteWriter) => Outcome) => void;
  /** Reads no further command, and closes the connection once all replies were sent. */
  quit(): void;
}

/** The shorthands of `CommandContext`, in terms of `beginReply` and `endReply`. */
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

  replyFailure(reason: ErrorReason): void {
    writeError(this.beginReply(), failureText(reason, ''));
    this.endReply(outcomeOf(reason));
  }
}

/**
 * A command that this node answers. Its arity, flags and keys are in the registry (kv/commands/node-commands.ts). It may also
 * replace how a data command is sent to the shards; then it needs no docs.
 */
export interface NodeCommand extends Partial<CommandDocs> {
  readonly name: string;
  /** May throw `ArgumentError` before it replies. For a container: what runs without a subcommand. */
  readonly run?: (c: CommandContext) => void;
  readonly subcommands?: readonly Subcommand[];
  /** The reply contains values of keys, and so may be large. */
  readonly returnsValues?: true;
  /** May write, although its flags don't say so (EVAL). */
  readonly mayWrite?: true;
  /** Runs at once between MULTI and EXEC; all other commands are queued there. */
  readonly runsInTransaction?: true;
  /** Changes what the connection's next commands mean, so EXEC runs it in its place (SELECT). */
  readonly selectsDatabase?: true;
  /** Reads or changes which scripts the node knows, so EXEC runs it in its place too (SCRIPT). */
  readonly usesScriptStore?: true;
  /** Runs other commands, which may write (EXEC). */
  readonly runsCommands?: true;
  /** May run while a RESP2 client has subscriptions. */
  readonly runsWhenSubscribed?: true;
  /**
   * For a command that may have to ask other nodes before it runs. Returns true if it can run now. Otherwise it and the
   * commands after it wait until `done` is called, which never happens inside this call.
   */
  readonly prepare?: (server: CommandServer, args: Arguments, done: () => void) => boolean;
}

export interface Subcommand {
  /** In lower case, without the container's name. */
  readonly name: string;
  readonly run: (c: CommandContext) => void;
}

/** The subcommand HELP. `lines` describe the others. */
export function helpSubcommand(command: string, lines: readonly string[]): Subcommand {
  const title = `${command.toUpperCase()} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:`;
  const all = [title, ...lines, 'HELP', '    Prints this help.'];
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

/** How a command uses shards. */
export const ShardAccess = {
  none: 0,
  /** The command only reads keys that it names, so it may be sent to their shards again. */
  resendable: 1,
  /** The command writes, or reads without naming keys, so it must not be sent a second time. */
  once: 2,
} as const;
export type ShardAccess = (typeof ShardAccess)[keyof typeof ShardAccess];

/** A row of the registry with what the front end derives from it, and with its `NodeCommand` if it has one. */
export class CommandSpec {
  readonly name: string;
  readonly flags: readonly string[];
  readonly docs: Partial<CommandDocs>;
  readonly isWrite: boolean;
  readonly access: ShardAccess;
  readonly cache: CacheUse;
  readonly returnsValues: boolean;
  /** A reply that is too large to be kept is read and sent in pages (multi-shard/paged-mget.ts). */
  readonly canBePaged: boolean;
  /** The subcommands that are served. */
  readonly subcommands: readonly Command[];

  constructor(
    readonly command: Command,
    readonly node: NodeCommand | undefined,
  ) {
    const { definition, keys, flags, subcommands } = command;
    this.name = command.name;
    this.flags = flags;
    this.docs = definition ?? node ?? {};
    this.isWrite = node?.mayWrite ?? (command.isWrite || subcommands.some(({ isWrite }) => isWrite));
    const usesShards =
      definition !== null ||
      subcommands.some(({ id }) => id !== 0) ||
      (keys.length > 0 && flags.includes('readonly'));
    if (this.isWrite || node?.runsCommands) this.access = ShardAccess.once;
    else if (definition !== null && keys.length > 0) this.access = ShardAccess.resendable;
    else this.access = usesShards ? ShardAccess.once : ShardAccess.none;
    this.cache = definition?.metric ?? 'none';
    this.returnsValues = definition?.returnsValues ?? node?.returnsValues ?? false;
    this.canBePaged = definition?.acrossShards === 'array';
    this.subcommands = subcommands.filter((each) => each.id !== 0 || this.functionOf(each) !== undefined);
  }

  /** The node's function for the command or one of its subcommands; undefined if it has none. */
  functionOf(command: Command): ((c: CommandContext) => void) | undefined {
    if (command === this.command) return this.node?.run;
    return this.node?.subcommands?.find(({ name }) => name === command.word)?.run;
  }
}
