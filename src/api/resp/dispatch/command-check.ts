/**
 * Decides whether a command may run: it is in the table, has the right number of arguments, and is allowed in the state
 * of its connection.
 *
 * Clients send several commands at once, and most don't look at the reply to MULTI before they send the next. So
 * commands that were meant for a transaction must not run as if nothing had been asked. A command that is refused here was not sent to any shard.
 */
import { Command, isWord, notServedText, wrongArityText, type Arguments } from '../../../kv/index.js';
import { unknownSubcommandText } from '../../command-checks.js';
import type { ClientState } from '../client-state.js';
import { CommandSpec, ShardAccess } from '../command-context.js';

/** Redis treats a client that monitors like one of its replicas. */
const IS_MONITOR = "ERR Replica can't interact with the keyspace";
const NOT_IN_TRANSACTION = 'ERR Command not allowed inside a transaction';
const SCRIPTS_DISABLED =
  'ERR scripts are disabled in this cluster; enable them with: quorate config set scripts.enabled true';

/** The error for a command that may not run now; '' for one that may. `command` is the row's, or its subcommand. */
export function refusalOf(spec: CommandSpec, command: Command, args: Arguments, client: ClientState): string {
  if (client.isMonitor && spec.access !== ShardAccess.none && !spec.node?.runsCommands) return IS_MONITOR;
  if (!command.fitsArity(args.count)) return wrongArityText(command.name);
  if (client.transaction.isOpen && (spec.flags.includes('no_multi') || isLogin(spec, args)))
    return NOT_IN_TRANSACTION;
  if (command.subcommands.length > 0 && args.count > 1) return unknownSubcommandText(command, args);
  if (command !== spec.command && !spec.subcommands.includes(command)) return notServedText(command.name);
  return client.subscriptions === null ? '' : subscriberRefusalOf(spec, client);
}

/** The error for a command that loads or runs a script while the setting `scripts.enabled` is false; else ''. */
export function scriptRefusalOf(
  spec: CommandSpec,
  args: Arguments,
  server: { scriptsEnabled(): boolean },
): string {
  if (spec.docs.group !== 'scripting' || server.scriptsEnabled()) return '';
  return spec.name !== 'script' || isWord(args, 1, 'load') ? SCRIPTS_DISABLED : '';
}

/** A subscriber of RESP2 couldn't tell replies from messages, so it may only ask what is answered in their form. */
function subscriberRefusalOf({ name, node }: CommandSpec, client: ClientState): string {
  if (node?.runsWhenSubscribed === true || !client.isSubscriber) return '';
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
