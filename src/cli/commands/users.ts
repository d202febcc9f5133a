/**
 * `quorate user`, `role` and `token`: manage users and their access. All three use the same call of the control API.
 */
import { InvalidArgumentError, Option, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { orFailure } from '../../operations/cluster.js';
import { count } from '../../operations/text.js';
import type { UsersRequest, UsersResponse } from '../../foundation/ports/index.js';
import { alignColumns } from '../output/tables.js';
import { durationMs, repeated } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { readPasswordFile } from '../runtime/user-files.js';

const NEW_PASSWORD = [
  '--new-password-file <FILE>',
  'file with the new password (default: QUORATE_NEW_PASSWORD, or prompt for it)',
] as const;
const STILL_OPEN =
  'Clients can still connect without logging in. Once every client has a user, including Prometheus and backups, run: quorate user disable default';
const ALSO_STOPPED =
  'Everything that connects without logging in will stop, including scrapes of /metrics, `quorate backup archive`, scheduled backups and `quorate follow` (docs/operations/security.md)';
const CLIENTS_MAX = 10_000;
const SHOWN_HOSTS_MAX = 10;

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
  readonly replace?: boolean;
}

export function defineUser(user: Command, { cluster }: CommandSetup): void {
  const named = (name: string, description: string): Command =>
    user.command(name).description(description).argument('<NAME>', 'name of the user');

  cluster.define(user.command('list').description('show all users and their permissions'), listUsers, {
    examples: ['quorate user list'],
  });
  cluster.define(
    withUserOptions(named('add', 'add a user'))
      .option(...NEW_PASSWORD)
      .option('--no-password', 'allow login only with tokens or certificates')
      .option(
        '--replace',
        'if the user exists, replace their passwords, permissions and quotas, and revoke their tokens',
      ),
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
      named(
        'set',
        'change a user; the roles, patterns or subjects that you specify replace the existing ones',
      ),
    ),
    async (run, name: string, options: UserOptions) => change(run, name, await userRulesOf(options)),
    { examples: ['quorate user set shop --max-requests 5000 --max-bytes 10mb'] },
  );
  cluster.define(
    named('password', "change a user's password, and close connections that used an old password")
      .option(...NEW_PASSWORD)
      .option('--keep-old', 'keep the old passwords valid until you rerun without --keep-old'),
    changePassword,
    { examples: ['quorate user password shop'], asks: true },
  );
  cluster.define(
    named('disable', "block a user's logins and close their connections"),
    async (run, name: string) => {
      await confirmLogout(run, name, `user ${name} will be disabled`);
      await change(run, name, ['off']);
    },
    {
      asks: true,
      examples: ['quorate user disable default   # require every client to log in'],
    },
  );
  cluster.define(
    named('enable', 'let a disabled user log in again'),
    (run, name: string) => change(run, name, ['on']),
    {
      examples: ['quorate user enable shop'],
    },
  );
  cluster.define(named('remove', 'remove a user and close their connections'), removeUser, {
    examples: ['quorate user remove shop'],
    asks: true,
  });
}

function withUserOptions(command: Command): Command {
  command.option(
    '--role <ROLE>',
    'admin, operator, writer, reader, monitor, or a custom role; can be repeated',
    repeated,
  );
  return withRightOptions(command)
    .option(
      '--subject <SUBJECT>',
      'a certificate subject that logs in as this user, such as CN=alice',
      repeated,
    )
    .option('--max-connections <COUNT>', 'maximum connections per node; 0 means no limit')
    .option('--max-requests <COUNT>', 'maximum requests per second per node; 0 means no limit')
    .option('--max-bytes <SIZE>', 'maximum request and reply bytes per second per node; 0 means no limit');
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
  const variable = 'QUORATE_NEW_PASSWORD';
  const given =
    newPasswordFile === undefined ? process.env[variable] : readPasswordFile(newPasswordFile, variable);
  if (given) return `>${given}`;
  const { ask } = run.deps.tty;
  if (ask === null) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `can't prompt for a new password for ${name} without a terminal`,
      {
        next: 'pass it with --new-password-file FILE, or in QUORATE_NEW_PASSWORD',
      },
    );
  }
  const password = await ask(`New password for ${name}: `, 'hidden');
  if (password !== '' && password === (await ask('Confirm password: ', 'hidden'))) return `>${password}`;
  throw new QuorateError('INVALID_ARGUMENT', "the password is empty, or the passwords don't match", {
    next: 'run the command again',
  });
}

async function listUsers(run: CommandRun): Promise<void> {
  const { users } = await callUsers(run, 'list');
  run.print({ users }, await linesOf(users));
}

async function add(run: CommandRun, name: string, options: UserOptions): Promise<void> {
  const password = options.password === false ? [] : [await passwordRule(run, name, options)];
  const rules = ['on', ...password, ...(await userRulesOf(options))];
  const { users } = options.replace
    ? await callUsers(run, 'setUser', { name, rules: ['reset', ...rules] })
    : await callUsers(run, 'addUser', { name, rules });
  await show(run, users, name);
  if (isOpen(users)) run.printNote(STILL_OPEN);
}

/** Whether clients can connect without logging in. */
function isOpen(users: UsersResponse['users']): boolean {
  const rules = users.find((user) => user.name === 'default')?.rules ?? [];
  return rules.includes('on') && rules.includes('nopass');
}

async function changePassword(run: CommandRun, name: string, options: UserOptions): Promise<void> {
  if (name === 'default' && isOpen((await callUsers(run, 'list')).users))
    await confirmLogout(run, name, 'user default will need a password');
  await change(run, name, [
    ...(options.keepOld ? [] : ['resetpass']),
    await passwordRule(run, name, options),
  ]);
}

/** Names what a change to this user will stop, also with `--yes`, and asks for confirmation. */
async function confirmLogout(run: CommandRun, name: string, what: string): Promise<void> {
  if (name === 'default') run.printNote(ALSO_STOPPED);
  const reply = await orFailure(run.call('clients', { limit: CLIENTS_MAX, forwarded: false }));
  if (QuorateError.is(reply)) run.printNote(`The connected clients can't be listed: ${reply.message}`);
  else {
    const counts = new Map<string, number>();
    for (const { user, protocol, address } of reply.clients) {
      const from = `${protocol} from ${address.replace(/:\d+$/, '')}`;
      if (user === name) counts.set(from, (counts.get(from) ?? 0) + 1);
    }
    const hosts = [...counts].map(([from, connections]) => `${from} (${count(connections, 'connection')})`);
    const isPartial =
      hosts.length > SHOWN_HOSTS_MAX || reply.total > reply.clients.length || reply.silentNodes.length > 0;
    const listed = hosts.slice(0, SHOWN_HOSTS_MAX).join(', ') || 'none';
    run.printNote(
      `Connected as ${name}: ${listed}${isPartial ? ', and possibly more; see `quorate clients`' : ''}`,
    );
  }
  await run.confirm(`${what}, and their connections will be closed`);
}

async function change(run: CommandRun, name: string, rules: readonly string[]): Promise<void> {
  await show(run, (await callUsers(run, 'changeUser', { name, rules })).users, name);
}

async function removeUser(run: CommandRun, name: string): Promise<void> {
  await confirmLogout(run, name, `user ${name} and their tokens will be removed`);
  await callUsers(run, 'removeUser', { name });
  run.print({ removed: name }, [`removed user ${name}`]);
}

async function show(run: CommandRun, users: UsersResponse['users'], name: string): Promise<void> {
  const shown = users.filter((user) => user.name === name);
  run.print(shown[0], await linesOf(shown));
}

/** `quorate role`: manages named sets of permissions that several users can share. */
export function defineRole(role: Command, { cluster }: CommandSetup): void {
  const named = (name: string, description: string): Command =>
    role.command(name).description(description).argument('<NAME>', 'name of the role');

  cluster.define(role.command('list').description('show all roles with their rules'), listRoles, {
    examples: ['quorate role list'],
  });
  cluster.define(withRightOptions(named('set', 'add a role, or replace its rules')), setRole, {
    examples: ["quorate role set sessions --read 'session:*'"],
  });
  cluster.define(named('remove', "remove a role that isn't assigned to any user"), removeRole, {
    examples: ['quorate role remove sessions'],
  });
}

async function listRoles(run: CommandRun): Promise<void> {
  const { roles } = await callUsers(run, 'list');
  run.print({ roles }, await linesOf(roles));
}

async function setRole(run: CommandRun, name: string, options: RightOptions): Promise<void> {
  const { roles } = await callUsers(run, 'setRole', { name, rules: await rulesOf(options) });
  const shown = roles.filter((role) => role.name === name);
  run.print(shown[0], await linesOf(shown));
}

async function removeRole(run: CommandRun, name: string): Promise<void> {
  await callUsers(run, 'removeRole', { name });
  run.print({ removed: name }, [`removed role ${name}`]);
}

const DEFAULT_TTL = '90d';

/** `quorate token`: manages named, expiring random secrets that programs use to log in as a user. */
export function defineToken(token: Command, { cluster }: CommandSetup): void {
  const named = (name: string, description: string): Command =>
    token
      .command(name)
      .description(description)
      .argument('<USER>', 'the user that the token logs in as')
      .argument('<NAME>', 'name of the token');

  cluster.define(token.command('list').description('show all tokens and when they expire'), listTokens, {
    examples: ['quorate token list'],
  });
  cluster.define(
    named('create', "create a token and print it; it can't be shown again").addOption(
      new Option('--ttl <DURATION>', 'how long the token is valid')
        .argParser(durationMs)
        .default(durationMs(DEFAULT_TTL), DEFAULT_TTL),
    ),
    create,
    { examples: ['quorate token create shop checkout --ttl 30d'] },
  );
  cluster.define(named('revoke', 'revoke a token immediately and close its connections'), revoke, {
    examples: ['quorate token revoke shop checkout'],
  });
}

async function listTokens(run: CommandRun): Promise<void> {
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
  // Bypasses `run.print`, which would wrap the token on a narrow terminal.
  if (run.options.json === true) run.printData({ user, name, token });
  else run.deps.print(token);
}

async function revoke(run: CommandRun, user: string, name: string): Promise<void> {
  await callUsers(run, 'revokeToken', { name: user, tokenName: name });
  run.print({ user, revoked: name }, [`revoked token ${name} of user ${user}`]);
}

function callUsers(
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

function withRightOptions(command: Command): Command {
  return command
    .option('--read <PATTERN>', 'keys that can be read; can be repeated', repeated)
    .option('--write <PATTERN>', 'keys that can be read and written; can be repeated', repeated)
    .option('--channel <PATTERN>', 'channels to publish and subscribe to; can be repeated', repeated)
    .option(
      '--rules <WORDS>',
      "additional rules in the syntax of Redis' ACL SETUSER, such as '+get -keys ~a:*'",
      ruleWords,
    );
}

function ruleWords(text: string): string[] {
  const words = text.match(/\S+/g) ?? [];
  if (words.some((word) => /^[><]/.test(word))) {
    throw new InvalidArgumentError(
      'Other users can see command lines, so set passwords with `quorate user password`.',
    );
  }
  return words;
}

/**
 * Converts the options to ACL rules. With `--read`, `--write` or `--channel`, the result replaces the existing key,
 * channel and command rules. With only `--rules`, it adds to them.
 */
async function rulesOf({ read = [], write = [], channel = [], rules = [] }: RightOptions): Promise<string[]> {
  const patterns = [
    ...read.map((keys) => `%R~${keys}`),
    ...write.map((keys) => `~${keys}`),
    ...channel.map((name) => `&${name}`),
  ];
  if (patterns.length === 0) return [...rules];
  const { DATA_COMMANDS } = await import('../../server/access/index.js');
  return ['resetkeys', 'resetchannels', '-@all', ...patterns, ...DATA_COMMANDS, ...rules];
}

/** One line per user or role. Omits rules that grant nothing, and abbreviates the usual set of data commands. */
async function linesOf(all: readonly { name: string; rules: readonly string[] }[]): Promise<string[]> {
  const { DATA_COMMANDS } = await import('../../server/access/index.js');
  const describe = (rules: readonly string[]): string =>
    rules
      .filter((rule) => rule !== 'resetchannels' && rule !== '-@all')
      .map((rule) => (rule.startsWith('#') ? 'password' : rule))
      .join(' ')
      .replace(DATA_COMMANDS.join(' '), '(data commands)');
  return alignColumns(all.map(({ name, rules }) => [name, describe(rules)]));
}
