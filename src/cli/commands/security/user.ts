/** `quorate user`: lists, adds, changes and removes the users of a cluster. */
import type { Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import type { UsersResponse } from '../../../ports/index.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { readSecret } from '../../runtime/security/secrets.js';
import { callUsers, linesOf, repeated, rulesOf, withRightOptions, type RightOptions } from './users-call.js';

const NEW_PASSWORD = [
  '--new-password-file <FILE>',
  'file with the new password (default: QUORATE_NEW_PASSWORD, or it is asked for)',
] as const;
const STILL_OPEN = 'Clients still need no login. Once all of them have a user: quorate user disable default';

interface UserOptions extends RightOptions {
  readonly role?: readonly string[];
  readonly subject?: readonly string[];
  readonly maxConnections?: string;
  readonly maxRequests?: string;
  readonly maxBytes?: string;
  readonly newPasswordFile?: string;
  /** False after `--no-password`. */
  readonly password?: boolean;
  readonly keepOld?: boolean;
}

export function define(user: Command, { cluster }: CommandSetup): void {
  const named = (name: string, description: string): Command =>
    user.command(name).description(description).argument('<NAME>', 'name of the user');

  cluster.define(user.command('list').description('show all users with their rights'), list, {
    examples: ['quorate user list'],
  });
  cluster.define(
    withUserOptions(named('add', 'add a user'))
      .option(...NEW_PASSWORD)
      .option('--no-password', 'the user logs in by tokens or certificates alone'),
    add,
    {
      examples: [
        'quorate user add alice --role admin',
        "quorate user add shop --write 'cart:*' --read 'price:*'",
      ],
    },
  );
  cluster.define(
    withUserOptions(
      named('set', 'change a user: roles, patterns or subjects that are given replace the earlier ones'),
    ),
    async (run, name: string, options: UserOptions) => change(run, name, await userRulesOf(options)),
    { examples: ['quorate user set shop --max-requests 5000 --max-bytes 10mb'] },
  );
  cluster.define(
    named('password', "change a user's password, and close the connections that used another one")
      .option(...NEW_PASSWORD)
      .option('--keep-old', 'the old passwords stay valid, until this is repeated without the option'),
    async (run, name: string, options: UserOptions) =>
      change(run, name, [...(options.keepOld ? [] : ['resetpass']), await passwordRule(run, name, options)]),
    { examples: ['quorate user password shop'] },
  );
  cluster.define(
    named('disable', "refuse a user's logins, and close its connections"),
    (run, name: string) => change(run, name, ['off']),
    {
      examples: ['quorate user disable default   # from now on every client has to log in'],
    },
  );
  cluster.define(
    named('enable', 'let a disabled user log in again'),
    (run, name: string) => change(run, name, ['on']),
    {
      examples: ['quorate user enable shop'],
    },
  );
  cluster.define(named('remove', 'remove a user, and close its connections'), remove, {
    examples: ['quorate user remove shop'],
    asks: true,
  });
}

function withUserOptions(command: Command): Command {
  command.option(
    '--role <ROLE>',
    'admin, operator, writer, reader, monitor, or one of your own; may be repeated',
    repeated,
  );
  return withRightOptions(command)
    .option(
      '--subject <SUBJECT>',
      'a certificate with this subject logs in as the user, such as CN=alice',
      repeated,
    )
    .option('--max-connections <COUNT>', 'connections at each node; 0: no limit')
    .option('--max-requests <COUNT>', 'requests a second at each node; 0: no limit')
    .option('--max-bytes <SIZE>', 'bytes of requests and replies a second at each node; 0: no limit');
}

async function userRulesOf(options: UserOptions): Promise<string[]> {
  const { role, subject, maxConnections: connections, maxRequests: requests, maxBytes: bytes } = options;
  const quotas = Object.entries({ connections, requests, bytes }).filter(
    ([, amount]) => amount !== undefined,
  );
  return [
    ...(role === undefined ? [] : ['resetroles', ...role.map((name) => `role=${name}`)]),
    ...(subject === undefined ? [] : ['resetsubjects', ...subject.map((name) => `subject=${name}`)]),
    ...quotas.map(([name, amount]) => `${name}=${amount}`),
    ...(await rulesOf(options)),
  ];
}

async function passwordRule(
  run: CommandRun,
  name: string,
  { newPasswordFile }: UserOptions,
): Promise<string> {
  const given =
    newPasswordFile === undefined ? process.env['QUORATE_NEW_PASSWORD'] : readSecret(newPasswordFile);
  if (given) return `>${given}`;
  const { ask } = run.deps.tty;
  if (ask === null) {
    throw new QuorateError('INVALID_ARGUMENT', `there is no terminal to ask for a new password of ${name}`, {
      next: 'give it by --new-password-file FILE, or in QUORATE_NEW_PASSWORD',
    });
  }
  const password = await ask(`New password of ${name}: `, 'hidden');
  if (password !== '' && password === (await ask('Once more: ', 'hidden'))) return `>${password}`;
  throw new QuorateError('INVALID_ARGUMENT', 'the password is empty, or the two differ', {
    next: 'repeat the command',
  });
}

async function list(run: CommandRun): Promise<void> {
  const { users } = await callUsers(run, 'list');
  run.print({ users }, await linesOf(users));
}

async function add(run: CommandRun, name: string, options: UserOptions): Promise<void> {
  const password = options.password === false ? [] : [await passwordRule(run, name, options)];
  const { users } = await callUsers(run, 'addUser', {
    name,
    rules: ['on', ...password, ...(await userRulesOf(options))],
  });
  await show(run, users, name);
  const ofDefault = users.find((user) => user.name === 'default')?.rules ?? [];
  if (ofDefault.includes('on') && ofDefault.includes('nopass')) run.printNote(STILL_OPEN);
}

async function change(run: CommandRun, name: string, rules: readonly string[]): Promise<void> {
  await show(run, (await callUsers(run, 'changeUser', { name, rules })).users, name);
}

async function remove(run: CommandRun, name: string): Promise<void> {
  await run.confirm(`user ${name} is removed with its tokens, and its connections are closed`);
  await callUsers(run, 'removeUser', { name });
  run.print({ removed: name }, [`user ${name} is removed`]);
}

async function show(run: CommandRun, users: UsersResponse['users'], name: string): Promise<void> {
  const shown = users.filter((user) => user.name === name);
  run.print(shown[0], await linesOf(shown));
}
