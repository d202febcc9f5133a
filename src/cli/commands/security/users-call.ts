/** What `quorate user`, `role` and `token` share: their control call, and the options that give rights. */
import { InvalidArgumentError, type Command } from 'commander';

import type { UsersRequest, UsersResponse } from '../../../ports/index.js';
import type { CommandRun } from '../../runtime/command-run.js';
import { alignColumns } from '../../../operations/text.js';

export function callUsers(
  run: CommandRun,
  action: UsersRequest['action'],
  fields: Partial<UsersRequest> = {},
): Promise<UsersResponse> {
  return run.call('users', { action, name: '', rules: [], tokenName: '', lifetimeMs: 0, ...fields });
}

export interface RightOptions {
  readonly read?: readonly string[];
  readonly write?: readonly string[];
  readonly channel?: readonly string[];
  readonly rules?: readonly string[];
}

/** Collects the values of an option that may be repeated. */
export function repeated(value: string, earlier: readonly string[] = []): string[] {
  return [...earlier, value];
}

export function withRightOptions(command: Command): Command {
  return command
    .option('--read <PATTERN>', 'keys that may be read; may be repeated', repeated)
    .option('--write <PATTERN>', 'keys that may be read and written; may be repeated', repeated)
    .option('--channel <PATTERN>', 'channels to publish and subscribe to; may be repeated', repeated)
    .option(
      '--rules <WORDS>',
      "further rules in the words of Redis' ACL SETUSER, such as '+get -keys ~a:*'",
      ruleWords,
    );
}

function ruleWords(text: string): string[] {
  const words = text.match(/\S+/g) ?? [];
  if (words.some((word) => /^[><]/.test(word))) {
    throw new InvalidArgumentError(
      'Others can read a command line: set passwords by `quorate user password`.',
    );
  }
  return words;
}

/** Patterns replace all earlier rules; `--rules` alone adds to them. */
export async function rulesOf({
  read = [],
  write = [],
  channel = [],
  rules = [],
}: RightOptions): Promise<string[]> {
  const patterns = [
    ...read.map((keys) => `%R~${keys}`),
    ...write.map((keys) => `~${keys}`),
    ...channel.map((name) => `&${name}`),
  ];
  if (patterns.length === 0) return [...rules];
  const { DATA_COMMANDS } = await import('../../../access/index.js');
  return ['resetkeys', 'resetchannels', '-@all', ...patterns, ...DATA_COMMANDS, ...rules];
}

/** A line for each user or role: without the words that allow nothing, and with one name for the usual commands. */
export async function linesOf(all: readonly { name: string; rules: readonly string[] }[]): Promise<string[]> {
  const { DATA_COMMANDS } = await import('../../../access/index.js');
  const describe = (rules: readonly string[]): string =>
    rules
      .filter((rule) => rule !== 'resetchannels' && rule !== '-@all')
      .map((rule) => (rule.startsWith('#') ? 'password' : rule))
      .join(' ')
      .replace(DATA_COMMANDS.join(' '), '(commands on data)');
  return alignColumns(all.map(({ name, rules }) => [name, describe(rules)]));
}
