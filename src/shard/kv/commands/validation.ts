/**
 * The checks that a command must pass before it runs, whether it comes from a Redis client, a generic call or a script.
 *
 * Scripts can see which check failed first, and they run on every replica. So changing the order of the checks needs a
 * new cluster version.
 */
import { KNOWN_VERSIONS } from '../../../foundation/base/index.js';
import { quoted, wrongArityText, type Arguments } from '../../protocol/index.js';
import type { Command } from './command.js';
import { limitErrorOf } from './size-limits.js';

export interface CommandError {
  /** The check that failed. */
  readonly check: 'arity' | 'subcommand' | 'context' | 'size' | 'permission' | 'scripts' | 'version';
  /** The error for a Redis client, with one character per byte. */
  readonly text: string;
}

/** The client or script that sent a command. The methods that return an error text return '' if there is no error. */
export interface CommandCaller {
  /** True if the caller uses CLIENT TRACKING, which lowers the size limits of its reads. */
  readonly tracksKeys?: boolean;
  readonly scriptsEnabled: boolean;
  readonly clusterVersion: number;
  /** Why the command isn't available here, for example in a transaction or a script. */
  contextErrorOf(command: Command, args: Arguments): string;
  /** Why the caller's user may not run the command. */
  denialOf(command: Command, args: Arguments): string;
}

export const SCRIPTS_DISABLED =
  'ERR scripts are disabled in this cluster; enable them with: quorate config set scripts.enabled true';

/** Returns the first check that fails, or null. `command` is the result of `Command.resolve`. A valid command allocates nothing. */
export function validateCommand(
  command: Command,
  args: Arguments,
  caller: CommandCaller,
): CommandError | null {
  const { name, clusterVersion } = command;
  if (!command.fitsArity(args.count)) return { check: 'arity', text: wrongArityText(name) };
  if (command.subcommands.length > 0 && args.count > 1) {
    const text = `ERR unknown subcommand '${quoted(args, 1)}'. Try ${name.toUpperCase()} HELP.`;
    return { check: 'subcommand', text };
  }
  const error =
    errorOf('context', caller.contextErrorOf(command, args)) ??
    errorOf('size', command.sizeErrorOf(args, caller.tracksKeys)) ??
    errorOf('permission', caller.denialOf(command, args));
  if (error !== null) return error;
  if (needsScripts(command) && !caller.scriptsEnabled) return { check: 'scripts', text: SCRIPTS_DISABLED };
  if (clusterVersion <= KNOWN_VERSIONS.min || clusterVersion <= caller.clusterVersion) return null;
  const text = `ERR '${name}' is not available until the cluster upgrade is finished (quorate upgrade finish)`;
  return { check: 'version', text };
}

/**
 * The checks that a node makes just before it sends a data command to a shard. They are separate from
 * `validateCommand`, because in a transaction Redis reports these errors only when the command runs, and because
 * `valueBytesMax` is a node's setting, on which a script must not depend.
 */
export function validateData(command: Command, args: Arguments, valueBytesMax: number): CommandError | null {
  if (!command.hasWholeKeys(args.count)) return { check: 'arity', text: wrongArityText(command.name) };
  return errorOf('size', limitErrorOf(command, args, valueBytesMax));
}

const RUNS_LUA = /^(?:eval|fcall|script\|load|function\|(?:load|restore))/;

/** Whether the command loads or runs a script. */
export function needsScripts({ id, name }: Command): boolean {
  return id === 0 && RUNS_LUA.test(name);
}

function errorOf(check: CommandError['check'], text: string): CommandError | null {
  return text === '' ? null : { check, text };
}
