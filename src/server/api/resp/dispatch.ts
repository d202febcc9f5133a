/** Decides which commands a connection's state allows, and runs a command. A data command is encoded and submitted to the gateway. */
import { copyBytes } from '../../../foundation/base/index.js';
import { ACROSS_SHARDS, type ShardRange } from '../../gateway/port.js';
import {
  ArgumentError,
  encodeCall,
  isWord,
  LimitError,
  Outcome,
  writeInt,
  type Arguments,
} from '../../../shard/protocol/index.js';
import {
  notServedText,
  validateData,
  type Command,
  type CommandDefinition,
  type Join,
} from '../../../shard/kv/index.js';
import { countKeys, noSuchCommandText, unknownCommandText } from '../command-checks.js';
import type { ClientState } from './client-state.js';
import type { CommandContext, CommandSpec } from './command-context.js';
import { AllShardsCommand } from './scans/all-shards-command.js';
import { callsFunction } from '../script-calls.js';

const NOT_IN_TRANSACTION = 'ERR Command not allowed inside a transaction';
/** FUNCTION is a late command (transactions/late-commands.ts), so the call would use the old libraries. */
const CALL_AFTER_CHANGE =
  "ERR a transaction can't call a function after it changes the libraries; change them before MULTI";
const NOT_REPEATED =
  'OUTCOMEUNKNOWN the connection was interrupted, and this command may have run on another node';
/** The commands whose effects have no stored reply, and must not happen twice or on a second node. */
const UNREPEATABLE: ReadonlySet<string> = new Set([
  'acl|deluser',
  'acl|setuser',
  'client|kill',
  'client|pause',
  'client|unblock',
  'config|set',
  'debug',
  'function|delete',
  'function|flush',
  'function|load',
  'function|restore',
  'script|flush',
  'shutdown',
]);

/** The error for a command that the listener doesn't have. In a transaction, Redis rejects SHUTDOWN too. */
export function unknownErrorOf({ args, client, routing }: CommandContext): string {
  if (routing.mode === 'sentinel' || isWord(args, 0, 'sentinel')) return noSuchCommandText(args);
  return client.transaction.isOpen && isWord(args, 0, 'shutdown')
    ? NOT_IN_TRANSACTION
    : unknownCommandText(args);
}

/** Why the connection's state doesn't allow the command, or null. `command` is `spec.command` or one of its subcommands. */
export function contextErrorOf(
  spec: CommandSpec,
  command: Command,
  args: Arguments,
  { client, routing }: Pick<CommandContext, 'client' | 'routing'>,
): string | null {
  if (client.transaction.isOpen && (spec.flags.includes('no_multi') || isLogin(spec, args)))
    return NOT_IN_TRANSACTION;
  if (client.transaction.changesFunctions && callsFunction(command)) return CALL_AFTER_CHANGE;
  if (command !== spec.command && !spec.subcommands.includes(command))
    return routing.mode === 'sentinel'
      ? `ERR command '${command.name}' isn't available on a Sentinel listener; use the node's other ports`
      : notServedText(command.name);
  return client.subscriptions === null ? null : subscriberRejectionOf(spec, command, client);
}

/**
 * A RESP2 subscriber can't distinguish replies from messages, so it may only run commands whose replies look like
 * messages.
 */
function subscriberRejectionOf({ node }: CommandSpec, { name }: Command, client: ClientState): string | null {
  if (node?.runsWhenSubscribed === true || !client.isSubscriber) return null;
  return (
    `ERR Can't execute '${name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET ` +
    'are allowed in this context'
  );
}

/**
 * Whether the command logs in. That isn't allowed in a transaction, because its commands are checked against the user's
 * permissions when they are queued.
 */
function isLogin({ name }: CommandSpec, args: Arguments): boolean {
  if (name === 'hello') for (let at = 2; at < args.count; at++) if (isWord(args, at, 'auth')) return true;
  return name === 'auth';
}

/** Whether CLIENT PAUSE WRITE holds back a valid command. As in Redis, that includes PUBLISH and PFCOUNT. */
export function isPausedAsWrite(c: CommandContext, { node }: CommandSpec, command: Command): boolean {
  if (node?.runsCommands) return c.client.transaction.isPausedAsWrite;
  if (node?.mayWrite) return node.writesNothing?.(c) !== true;
  return command.isWrite || node?.publishes === true || command.name === 'pfcount';
}

/** Runs a command. `command` is `spec.command`, or the subcommand given in the arguments. */
export function dispatch(c: CommandContext, spec: CommandSpec, command: Command): void {
  const run = spec.node === undefined ? undefined : spec.functionOf(command);
  c.server.scratch.reset();
  if (run === undefined) return sendToShards(c, command);
  const { resumable } = c.client;
  if (resumable?.mayHaveRun === true) {
    // Without a publisher ID, the nodes couldn't recognize a message that they have delivered.
    const isUnrepeatable = spec.node?.publishes ? resumable.publisher === 0 : UNREPEATABLE.has(command.name);
    if (isUnrepeatable) return c.replyError(NOT_REPEATED);
  }
  try {
    run(c);
  } catch (error) {
    if (!(error instanceof ArgumentError)) throw error;
    if (error instanceof LimitError) c.replyLimitError(error.text);
    else c.replyErrorBytes(error.text);
  }
}

function sendToShards(c: CommandContext, command: Command): void {
  const { args, server, client } = c;
  const { clusterModeError, acrossShards } = command.definition as CommandDefinition;
  const modeError = c.routing.mode === 'moved' && clusterModeError?.(args);
  if (modeError) return c.replyError(modeError);
  const error = validateData(command, args, server.valueBytesMax);
  // If the limit was lowered after a transaction queued this command, the whole transaction must fail.
  if (error !== null)
    return error.check === 'size' ? c.replyLimitError(error.text) : c.replyError(error.text);
  encodeCall(server.scratch, command, args);
  if (acrossShards !== undefined && command.keys.length === 0)
    return sendToAllShards(c, command, acrossShards);
  const slot = server.gateway.locate(client.database, command, args);
  c.submit(slot, command.onlyKeyAt === 0 ? countKeys(command, args) : 1);
}

function sendToAllShards(c: CommandContext, command: Command, join: Join): void {
  const { gateway, scratch } = c.server;
  const { keyspace } = c;
  const { readOnly } = c.client;
  const findShards = (): readonly ShardRange[] | string =>
    keyspace.shardsOf(command.name, command.isWrite, readOnly);
  const shards = findShards();
  if (typeof shards === 'string') return c.replyError(shards);
  if (shards.length === 0) return replyForNoShard(c, join);
  const { isRunning: isInExec } = c.client.transaction;
  // A stored reply needs one result, which doesn't depend on the number of shards.
  const isStored = c.client.resumable !== null && (command.isWrite || isInExec);
  // An EXEC in the only shard is atomic as it is, and its messages keep the order of the writes.
  const isAtomic = command.isWrite && c.routing.scope === 'cluster' && !(isInExec && shards.length === 1);
  if (isAtomic || isStored) return c.submit(ACROSS_SHARDS, 0);
  c.startScan(new AllShardsCommand(gateway, command, copyBytes(scratch.view()), shards, findShards));
}

/**
 * Replies when there is no shard to send the command to. Either the shard map is unknown, or the listener is in `moved`
 * mode and its node is a master without slots, whose keyspace is empty.
 */
function replyForNoShard(c: CommandContext, join: Join): void {
  if (c.server.gateway.shards().length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  if (join !== 'sum') return c.replyOk();
  writeInt(c.beginReply(), 0);
  c.endReply(Outcome.ok);
}
