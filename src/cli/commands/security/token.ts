/** `quorate token`: random secrets with a name and an end, by which programs log in as a user. */
import { Option, type Command } from 'commander';

import { alignColumns } from '../../../operations/text.js';
import { durationMs } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { callUsers } from './users-call.js';

const DEFAULT_TTL = '90d';

export function define(token: Command, { cluster }: CommandSetup): void {
  const named = (name: string, description: string): Command =>
    token
      .command(name)
      .description(description)
      .argument('<USER>', 'the user that it logs in as')
      .argument('<NAME>', 'name of the token');

  cluster.define(token.command('list').description('show the names and ends of all tokens'), list, {
    examples: ['quorate token list'],
  });
  cluster.define(
    named('create', 'make a token and print it; it is never shown again').addOption(
      new Option('--ttl <DURATION>', 'how long it is valid')
        .argParser(durationMs)
        .default(durationMs(DEFAULT_TTL), DEFAULT_TTL),
    ),
    create,
    { examples: ['quorate token create shop checkout --ttl 30d'] },
  );
  cluster.define(named('revoke', 'end a token now, and close its connections'), revoke, {
    examples: ['quorate token revoke shop checkout'],
  });
}

async function list(run: CommandRun): Promise<void> {
  const { users } = await callUsers(run, 'list');
  const tokens = users.flatMap(({ name: user, tokens: own }) =>
    own.map(({ name, expiresMs }) => ({ user, name, expires: new Date(expiresMs).toISOString() })),
  );
  const rows = tokens.map(({ user, name, expires }) => [user, name, expires]);
  run.print(
    { tokens },
    rows.length === 0 ? ['there are no tokens'] : alignColumns([['user', 'name', 'expires'], ...rows]),
  );
}

async function create(
  run: CommandRun,
  user: string,
  name: string,
  { ttl }: { readonly ttl: number },
): Promise<void> {
  const { token } = await callUsers(run, 'createToken', { name: user, tokenName: name, lifetimeMs: ttl });
  // Not as a line of text, which a narrow terminal would break.
  if (run.options.json === true) run.printData({ user, name, token });
  else run.deps.print(token);
}

async function revoke(run: CommandRun, user: string, name: string): Promise<void> {
  await callUsers(run, 'revokeToken', { name: user, tokenName: name });
  run.print({ user, revoked: name }, [`token ${name} of ${user} is revoked`]);
}
