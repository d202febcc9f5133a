/**
 * Decides whether a command may run: it is in the table, has the right number of arguments, and is allowed in the state
 * of its connection.
 *
 * Clients send several commands at once, and most don't look at the reply to MULTI before they send the next. So
 * commands that were meant for a transaction must not run as if nothing had been asked. A command that is refused here was not sent to any shard.
 */
import { firstKeyAt, lastKeyAt, type CommandRights } from '../access/command-rights.js';
import {
  DATA_ARGUMENTS_MAX,
  LOOKUP_ARGUMENTS_MAX,
  LOOKUP_BYTES_MAX,
  NAMES_BYTES_MAX,
  NAMES_MAX,
  OTHER_ARGUMENTS_MAX,
} from '../limits.js';
import type { Arguments } from '../protocol/parser.js';
import { fitsArity, isWord, textOf, wrongArityText } from './arguments.js';
import type { ClientState } from './client-state.js';
import type { CommandSpec } from './command-spec.js';
import { isRedisCommand, notServedText } from './redis-command-names.js';
import { subcommandRefusalOf } from './subcommands.js';

/** Redis treats a client that monitors like one of its replicas. */
const IS_MONITOR = "ERR Replica can't interact with the keyspace";
const NOT_IN_TRANSACTION = 'ERR Command not allowed inside a transaction';
const SCRIPTS_DISABLED =
  'ERR scripts are disabled in this cluster; enable them with: quorate config set scripts.enabled true';
const DATA_GROUPS: ReadonlySet<CommandSpec['group']> = new Set([
  'string',
  'bitmap',
  'generic',
  'transactions',
  'scripting',
  'pubsub',
]);

/** Redis quotes this much of an unknown command's arguments. */
const QUOTED_BYTES_MAX = 128;

/** The text of the error for a command that may not run now; '' for one that may. */
export function refusalOf(spec: CommandSpec | undefined, args: Arguments, client: ClientState): string {
  if (client.isMonitor && spec !== undefined && touchesKeys(spec)) return IS_MONITOR;
  if (spec === undefined) return unknownCommandText(args);
  if (!fitsArity(spec.arity, args.count)) return wrongArityText(spec.name);
  if (client.transaction.isOpen && (spec.flags.includes('no_multi') || isLogin(spec, args)))
    return NOT_IN_TRANSACTION;
  // A transaction that can't run as it was sent is refused as a whole, so its errors have to be found before EXEC.
  if (client.transaction.isOpen && spec.subcommands !== undefined && args.count > 1) {
    const refusal = subcommandRefusalOf(spec.name, spec.subcommands, args);
    if (refusal !== '') return refusal;
  }
  return client.subscriptions === null ? '' : subscriberRefusalOf(spec, client);
}

/** The error for a command with more arguments, keys or channels than one turn can handle; else ''. */
export function sizeRefusalOf(
  spec: CommandSpec,
  { keys }: CommandRights,
  args: Arguments,
  client: ClientState,
): string {
  if (args.count <= OTHER_ARGUMENTS_MAX && args.end(args.count - 1) - args.start(0) <= LOOKUP_BYTES_MAX)
    return '';
  const countMax = argumentsMaxOf(spec, client);
  if (args.count > countMax)
    return `ERR too many arguments for '${spec.name}' command: the limit is ${countMax}`;
  const bytesMax = countMax === LOOKUP_ARGUMENTS_MAX ? LOOKUP_BYTES_MAX : NAMES_BYTES_MAX;
  if (spec.group === 'pubsub')
    return namesRefusalOf(args, 1, spec.name.endsWith('publish') ? 1 : args.count - 1, 1, bytesMax);
  for (const key of keys) {
    const refusal = namesRefusalOf(args, firstKeyAt(key), lastKeyAt(key, args), key.step, bytesMax);
    if (refusal !== '') return refusal;
  }
  return '';
}

function argumentsMaxOf({ group, subcommands, flags }: CommandSpec, { tracking }: ClientState): number {
  if (!DATA_GROUPS.has(group)) return OTHER_ARGUMENTS_MAX;
  const isTracked =
    tracking?.options.isBroadcast === false && (flags.includes('readonly') || group === 'scripting');
  return subcommands === undefined && !isTracked ? DATA_ARGUMENTS_MAX : LOOKUP_ARGUMENTS_MAX;
}

function namesRefusalOf(
  args: Arguments,
  first: number,
  last: number,
  step: number,
  bytesMax: number,
): string {
  if ((last - first) / step >= NAMES_MAX)
    return `ERR too many keys or channels in one command: the limit is ${NAMES_MAX}`;
  let bytes = 0;
  for (let at = first; at <= last; at += step) bytes += args.end(at) - args.start(at);
  return bytes > bytesMax
    ? `ERR the keys or channels of this command are too long: the limit is ${bytesMax} bytes in total`
    : '';
}

/** The error for a command that loads or runs a script while the setting `scripts.enabled` is false; else ''. */
export function scriptRefusalOf(
  spec: CommandSpec,
  args: Arguments,
  server: { scriptsEnabled(): boolean },
): string {
  if (spec.group !== 'scripting' || server.scriptsEnabled()) return '';
  return spec.name !== 'script' || isWord(args, 1, 'load') ? SCRIPTS_DISABLED : '';
}

/** A subscriber of RESP2 couldn't tell replies from messages, so it may only ask what is answered in their form. */
function subscriberRefusalOf({ name, runsWhenSubscribed }: CommandSpec, client: ClientState): string {
  if (runsWhenSubscribed === true || !client.isSubscriber) return '';
  return (
    `ERR Can't execute '${name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET ` +
    'are allowed in this context'
  );
}

/** The commands of a transaction are checked when they are queued, so its user must stay the same. */
function isLogin({ name }: CommandSpec, args: Arguments): boolean {
  if (name === 'hello') for (let at = 2; at < args.count; at++) if (isWord(args, at, 'auth')) return true;
  return name === 'auth';
}

function touchesKeys(spec: CommandSpec): boolean {
  return spec.flags.includes('readonly') || spec.flags.includes('write');
}

/** For a command that the cluster has only once its upgrade is finished. */
export function notServedYetText(name: string): string {
  return `ERR '${name}' is served once the upgrade of the cluster is finished (quorate upgrade finish)`;
}

function unknownCommandText(args: Arguments): string {
  const name = textOf(args, 0);
  if (isRedisCommand(name.toLowerCase())) return notServedText(name.toLowerCase());
  let quoted = '';
  for (let i = 1; i < args.count && quoted.length < QUOTED_BYTES_MAX; i++) {
    quoted += `'${textOf(args, i, QUOTED_BYTES_MAX - quoted.length)}' `;
  }
  return `ERR unknown command '${name}', with args beginning with: ${quoted}`;
}
