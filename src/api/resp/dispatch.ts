/**
 * Validates and dispatches a command. Depending on its definition, a data command is sent to its keys' shard or to
 * every shard. If its keys are in multiple shards, it normally runs atomically. On a listener with `transactions=fast`,
 * each shard runs its part independently instead.
 */
import { copyBytes, type ByteWriter } from '../../base/index.js';
import type { Command } from '../../kv/index.js';
import {
  ArgumentError,
  beginCall,
  encodeCall,
  isWord,
  LimitError,
  limitErrorOf,
  notServedText,
  Outcome,
  putValue,
  writeInt,
  wrongArityText,
  type Arguments,
  type CommandDefinition,
  type Join,
  type KeySpec,
} from '../../kv/index.js';
import {
  ACROSS_SHARDS,
  countKeys,
  countKeysInShard,
  SEVERAL_SHARDS,
  slotAt,
  unknownSubcommandText,
  withPlacementHint,
  writesToOtherShard,
} from '../command-checks.js';
import type { ClientState } from './client-state.js';
import type { CommandSpec } from './command-context.js';
import { ShardAccess, type CommandContext } from './command-context.js';
import { AllShardsCommand } from './multi-shard/all-shards-command.js';
import type { KeySplitter } from './multi-shard/scatter-gather.js';

// Validation. A command that fails validation isn't sent to any shard.

/** The error for a MONITOR client that accesses keys. It says "Replica" because Redis treats such a client like one. */
const IS_MONITOR = "ERR Replica can't interact with the keyspace";
const NOT_IN_TRANSACTION = 'ERR Command not allowed inside a transaction';
const SCRIPTS_DISABLED =
  'ERR scripts are disabled in this cluster; enable them with: quorate config set scripts.enabled true';

/**
 * Returns an error text if the command may not run now, and otherwise ''. `command` is `spec.command` or one of its
 * subcommands.
 */
export function rejectionOf(
  spec: CommandSpec,
  command: Command,
  args: Arguments,
  client: ClientState,
): string {
  if (client.isMonitor && spec.access !== ShardAccess.none && !spec.node?.runsCommands) return IS_MONITOR;
  if (!command.fitsArity(args.count)) return wrongArityText(command.name);
  if (client.transaction.isOpen && (spec.flags.includes('no_multi') || isLogin(spec, args)))
    return NOT_IN_TRANSACTION;
  if (command.subcommands.length > 0 && args.count > 1) return unknownSubcommandText(command, args);
  if (command !== spec.command && !spec.subcommands.includes(command)) return notServedText(command.name);
  return client.subscriptions === null ? '' : subscriberRejectionOf(spec, client);
}

/** Returns an error if the command loads or runs a script while `scripts.enabled` is false, and otherwise ''. */
export function scriptRejectionOf(
  spec: CommandSpec,
  args: Arguments,
  server: { scriptsEnabled(): boolean },
): string {
  if (spec.docs.group !== 'scripting' || server.scriptsEnabled()) return '';
  return spec.name !== 'script' || isWord(args, 1, 'load') ? SCRIPTS_DISABLED : '';
}

/**
 * A RESP2 subscriber can't distinguish replies from messages, so it may only run commands whose replies look like
 * messages.
 */
function subscriberRejectionOf({ name, node }: CommandSpec, client: ClientState): string {
  if (node?.runsWhenSubscribed === true || !client.isSubscriber) return '';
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

/** Runs a command. `command` is `spec.command`, or the subcommand given in the arguments. */
export function dispatch(c: CommandContext, spec: CommandSpec, command: Command): void {
  const run = spec.node === undefined ? undefined : spec.functionOf(command);
  c.server.scratch.reset();
  if (run === undefined) return sendToShards(c, command);
  try {
    run(c);
  } catch (error) {
    if (!(error instanceof ArgumentError)) throw error;
    if (error instanceof LimitError) c.replyLimitError(error.text);
    else c.replyErrorBytes(error.text);
  }
}

function sendToShards(c: CommandContext, command: Command): void {
  const { args, server } = c;
  const { clusterModeError, acrossShards, targetDatabaseOf } = command.definition as CommandDefinition;
  const error =
    (c.routing.mode === 'moved' && clusterModeError?.(args)) ||
    (command.hasWholeKeys(args.count)
      ? limitErrorOf(command, args, server.valueBytesMax)
      : wrongArityText(command.name));
  if (error !== '') return c.replyError(error);
  if (acrossShards !== undefined && command.keys.length > 0) return sendInParts(c, command, acrossShards);
  encodeCall(server.scratch, command, args);
  if (
    targetDatabaseOf !== undefined &&
    c.routing.isAtomic &&
    writesToOtherShard(server.gateway, c.client.database, command, args)
  )
    c.submit(ACROSS_SHARDS, countKeys(command, args));
  else if (command.onlyKeyAt !== 0)
    c.submit(slotAt(server.gateway, c.client.database, args, command.onlyKeyAt), 1);
  else if (acrossShards === undefined) sendWhole(c, command);
  else sendToAllShards(c, command, acrossShards);
}

/** Sends a command that can't be divided. Without keys, it runs in the shard of slot 0. */
function sendWhole(c: CommandContext, command: Command): void {
  const { args } = c;
  const { gateway } = c.server;
  const { database } = c.client;
  const firstAt = command.firstKeyIn(args);
  const slot = firstAt === 0 ? 0 : slotAt(gateway, database, args, firstAt);
  if (gateway.shardOf(slot) < 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  const keys = countKeysInShard(gateway, database, slot, command, args);
  if (keys >= 0) c.submit(slot, keys);
  else if (c.routing.isAtomic) c.submit(ACROSS_SHARDS, countKeys(command, args));
  else c.replyLimitError(withPlacementHint(SEVERAL_SHARDS, command, args, database));
}

/** Sends one part per shard. The command's arguments must all be keys, each followed by the same number of values. */
function sendInParts(c: CommandContext, command: Command, join: Join): void {
  const { args, server } = c;
  const { splitter, scratch } = server;
  const { step } = command.keys[0] as KeySpec;
  splitter.split(server.gateway, c.client.database, args, 1, step);
  if (splitter.partCount === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  const isWhole = splitter.partCount === 1 || c.routing.isAtomic;
  if (isWhole || join === 'array') encodeCall(scratch, command, args);
  if (isWhole) return c.submit(splitter.wholeSlot, splitter.keyCount);
  const partOfKey = join === 'array' ? splitter.takePartOfKey() : null;
  c.beginScatterGather(join, splitter.partCount, splitter.keyCount, partOfKey);
  for (let part = 0; part < splitter.partCount; part++) {
    scratch.reset();
    encodePart(scratch, command, args, 1, splitter, part);
    c.submitPart(splitter.slotOf(part));
  }
}

/**
 * Encodes one part of the command that `splitter` split most recently. The command's keys start at argument `first`.
 */
export function encodePart(
  w: ByteWriter,
  command: Command,
  args: Arguments,
  first: number,
  splitter: KeySplitter,
  part: number,
): void {
  const { step } = command.keys[0] as KeySpec;
  beginCall(w, command);
  for (let key = splitter.headOf(part); key >= 0; key = splitter.nextOf(key)) {
    for (let at = first + key * step, end = at + step; at < end; at++)
      putValue(w, args.bytes, args.start(at), args.end(at));
  }
}

function sendToAllShards(c: CommandContext, command: Command, join: Join): void {
  const shards = c.routing.keyspaceShards();
  const [first] = shards;
  if (first === undefined) return replyForNoShard(c, join);
  const { gateway, scratch } = c.server;
  if (!c.client.transaction.isOpen)
    return c.startScan(new AllShardsCommand(gateway, c.routing, command, copyBytes(scratch.view()), shards));
  if (shards.length === 1) return c.submit(first.firstSlot, 0);
  c.beginScatterGather(join, shards.length, 0, null);
  for (const shard of shards) c.submitPart(shard.firstSlot);
}

/**
 * Replies when there is no shard to send the command to. Either the shard map is unknown, or this node leads no shard
 * and the listener is in `moved` mode. Such a listener covers only the shards that its node leads, so its keyspace is
 * then empty.
 */
function replyForNoShard(c: CommandContext, join: Join): void {
  if (c.server.gateway.shards().length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  if (join !== 'sum') return c.replyOk();
  writeInt(c.beginReply(), 0);
  c.endReply(Outcome.ok);
}
