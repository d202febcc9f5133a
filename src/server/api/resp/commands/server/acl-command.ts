/**
 * The ACL command, which presents the cluster's users in Redis' terms. A change applies to all nodes, and is durable
 * when the reply is sent.
 *
 * ACL LOG omits denials inside scripts, because the replicas that run a script know its rules, but not its user or
 * client. A rule for a first argument, such as `+select|0`, counts only if it follows the last rule for the whole
 * command, and checks without arguments, such as those of gRPC operations, ignore it.
 */
import {
  DEFAULT_USER,
  describeUser,
  isChannelRule,
  isCommandRule,
  isKeyRule,
  otherGrantsOf,
  UNMATCHED_PARENTHESIS,
  usersOf,
} from '../../../../access/index.js';
import { decodeExactUtf8, type ByteWriter, type QuorateError } from '../../../../../foundation/base/index.js';
import {
  argumentsFrom,
  isWord,
  NOT_AN_INTEGER,
  Outcome,
  parseInteger,
  quoted,
  textOf,
  writeArray,
  writeBulkBytes,
  writeBulkText,
  writeError,
  writeInt,
  writeMap,
  writeNull,
  writeSet,
  writeSimple,
  wrongArityText,
} from '../../../../../shard/protocol/index.js';
import { CATEGORIES, Verdict } from '../../../../../shard/kv/index.js';
import { ACL_TOO_MUCH_WORK, commandDeniedText } from '../../../command-checks.js';
import {
  helpSubcommand,
  replyTooManyArguments,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../../command-context.js';
import { commandIn, commandsOf } from './command-command.js';

const WORD_BYTES_MAX = 4096;
const PASSWORD_BITS_MAX = 4096;
/** Every user has this flag, because RESTORE always checks its payload. */
const SANITIZES = 'sanitize-payload';
const NO_FILE =
  'ERR This Redis instance is not configured to use an ACL file. Users are stored in the cluster; change them with ACL SETUSER';

function writeTexts(w: ByteWriter, texts: readonly string[]): void {
  writeArray(w, texts.length);
  for (const text of texts) writeBulkText(w, text);
}

function replyTexts(c: CommandContext, texts: readonly string[]): void {
  writeTexts(c.beginReply(), texts);
  c.endReply(Outcome.ok);
}

function replyText(c: CommandContext, text: string): void {
  writeBulkBytes(c.beginReply(), text);
  c.endReply(Outcome.ok);
}

/**
 * A password may contain any bytes, so it is passed on as its SHA-256 hash. Any other rule must be UTF-8 of
 * limited length, or the result is null.
 */
function ruleAt({ args, server }: CommandContext, at: number): string | null {
  const [start, end] = [args.start(at), args.end(at)];
  const sign = { '>': '#', '<': '!' }[textOf(args, at, 1)];
  if (sign !== undefined) return sign + server.access.passwords.sha256(args.bytes.subarray(start + 1, end));
  return end - start > WORD_BYTES_MAX ? null : decodeExactUtf8(args.bytes, start, end);
}

function writeFailure(w: ByteWriter, { code, message, details }: QuorateError): Outcome {
  const { rule, problem } = details;
  let text = rule === undefined ? message : `Error in ACL SETUSER modifier '${rule}': ${problem}`;
  if (problem === UNMATCHED_PARENTHESIS) text = `${problem} starting at '${String(rule).split(' ')[0]}'.`;
  writeError(w, `${code === 'OUTCOME_UNKNOWN' ? 'OUTCOMEUNKNOWN' : 'ERR'} ${text}`);
  return Outcome.error;
}

function runSetUser(c: CommandContext): void {
  const rules = Array.from({ length: c.args.count - 3 }, (_, i) => ruleAt(c, i + 3));
  if (!rules.every((rule) => rule !== null))
    return c.replyError(
      `ERR Error in ACL SETUSER: a rule must be valid UTF-8 of at most ${WORD_BYTES_MAX} bytes`,
    );
  const name = textOf(c.args, 2);
  if (name.includes(' ') || name.includes('\0'))
    return c.replyError("ERR Usernames can't contain spaces or null characters");
  const reply = c.replyOnceDone();
  c.login.setUser(name, rules, (error) =>
    reply((w) => {
      if (error !== null) return writeFailure(w, error);
      writeSimple(w, 'OK');
      return Outcome.ok;
    }),
  );
}

function runDeleteUsers(c: CommandContext): void {
  const { args, server } = c;
  const names = Array.from({ length: args.count - 2 }, (_, i) => textOf(args, i + 2));
  if (names.includes(DEFAULT_USER)) return c.replyError("ERR The 'default' user cannot be removed");
  const reply = c.replyOnceDone();
  const removeFrom = (at: number, removed: number): void => {
    const name = names[at];
    if (name === undefined) {
      return reply((w) => {
        writeInt(w, removed);
        return Outcome.ok;
      });
    }
    server.node.changeUsers({ action: 'removeUser', name }, (error) => {
      // A user that doesn't exist isn't an error.
      if (error === null || error.code === 'INVALID_ARGUMENT') removeFrom(at + 1, removed + (error ? 0 : 1));
      else reply((w) => writeFailure(w, error));
    });
  };
  removeFrom(0, 0);
}

/**
 * Redis has no roles, so each of the user's roles is shown as a selector, Redis' term for an additional set of rules.
 */
function runGetUser(c: CommandContext): void {
  const { access } = c.server;
  const { version } = c.client;
  const user = access.principal(textOf(c.args, 2))?.user;
  const w = c.beginReply();
  if (user === undefined) {
    writeNull(w, version);
    return c.endReply(Outcome.ok);
  }
  writeMap(w, version, 6);
  writeBulkText(w, 'flags');
  const flags = [user.isEnabled ? 'on' : 'off', ...(user.acceptsAnyPassword ? ['nopass'] : []), SANITIZES];
  writeSet(w, version, flags.length);
  for (const flag of flags) writeBulkText(w, flag);
  writeBulkText(w, 'passwords');
  writeTexts(
    w,
    user.passwordHashes.map(() => '(redacted)'),
  );
  writeRules(w, user.rules);
  const selectors = otherGrantsOf(access.table, user);
  writeBulkText(w, 'selectors');
  writeArray(w, selectors.length);
  for (const rules of selectors) {
    writeMap(w, version, 3);
    writeRules(w, rules);
  }
  c.endReply(Outcome.ok);
}

function writeRules(w: ByteWriter, rules: readonly string[]): void {
  const commands = [...(rules.includes('+@all') ? [] : ['-@all']), ...rules.filter(isCommandRule)];
  const fields = { commands, keys: rules.filter(isKeyRule), channels: rules.filter(isChannelRule) };
  for (const [name, words] of Object.entries(fields)) {
    writeBulkText(w, name);
    writeBulkText(w, words.join(' '));
  }
}

function runCategories(c: CommandContext): void {
  if (c.args.count === 2) return replyTexts(c, CATEGORIES);
  if (c.args.count > 3) return replyTooManyArguments(c);
  const category = textOf(c.args, 2).toLowerCase();
  if (!CATEGORIES.includes(category)) return c.replyErrorBytes(`ERR Unknown category '${quoted(c.args, 2)}'`);
  const all = commandsOf(c).flatMap(({ command, subcommands }) => [command, ...subcommands]);
  replyTexts(
    c,
    all.filter(({ categories }) => categories.includes(category)).map(({ name }) => name),
  );
}

function runDryRun(c: CommandContext): void {
  const { args } = c;
  const principal = c.server.access.principal(textOf(args, 2));
  if (principal === undefined) return c.replyErrorBytes(`ERR User '${quoted(args, 2)}' not found`);
  const tried = argumentsFrom(args, 3);
  const command = commandIn(c, tried);
  if (command === undefined) return c.replyErrorBytes(`ERR Command '${quoted(args, 3)}' not found`);
  if (!command.fitsArity(tried.count)) return c.replyError(wrongArityText(command.name));
  const verdict = command.check(principal.permissions, tried);
  if (verdict === Verdict.allowed) return c.replyOk();
  if (verdict === Verdict.tooMuchWork) return c.replyError(ACL_TOO_MUCH_WORK);
  if (verdict === Verdict.commandDenied) return replyText(c, commandDeniedText(principal.name, command.name));
  const what = `'${verdict > 0 ? textOf(tried, verdict) : '*'}' ${command.reasonOf(verdict)}`;
  replyText(c, `User ${principal.name} has no permissions to access the ${what}`);
}

function numberOr({ args }: CommandContext, otherwise: number): number {
  return args.count > 2 ? parseInteger(args.bytes, args.start(2), args.end(2)) : otherwise;
}

function runGeneratePassword(c: CommandContext): void {
  if (c.args.count > 3) return replyTooManyArguments(c);
  const bits = numberOr(c, 256);
  if (Number.isNaN(bits)) return c.replyError(NOT_AN_INTEGER);
  if (bits < 1 || bits > PASSWORD_BITS_MAX) {
    return c.replyError(
      `ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to ${PASSWORD_BITS_MAX}`,
    );
  }
  replyText(
    c,
    c.server.entropy
      .bytes(Math.ceil(bits / 8))
      .toHex()
      .slice(0, Math.ceil(bits / 4)),
  );
}

function runLog(c: CommandContext): void {
  if (c.args.count > 3) return replyTooManyArguments(c);
  const { clock } = c.server;
  const { aclLog } = c.server.access;
  if (c.args.count > 2 && isWord(c.args, 2, 'reset')) {
    aclLog.reset();
    return c.replyOk();
  }
  const wanted = numberOr(c, 10);
  if (Number.isNaN(wanted)) return c.replyError(NOT_AN_INTEGER);
  const entries = aclLog.newest(Math.max(0, wanted));
  const w = c.beginReply();
  writeArray(w, entries.length);
  for (const {
    count,
    reason,
    context,
    object,
    user,
    atMs,
    clientInfo,
    id,
    createdMs,
    updatedMs,
  } of entries) {
    const fields = Object.entries({
      count,
      reason,
      context,
      object,
      username: user,
      'age-seconds': ((clock.monoMs() - atMs) / 1000).toFixed(3),
      'client-info': clientInfo,
      'entry-id': id,
      'timestamp-created': createdMs,
      'timestamp-last-updated': updatedMs,
    });
    writeMap(w, c.client.version, fields.length);
    for (const [name, value] of fields) {
      writeBulkText(w, name);
      if (typeof value === 'number') writeInt(w, value);
      else if (name === 'age-seconds' && c.client.version === 3) w.utf8(`,${value}\r\n`);
      else writeBulkBytes(w, value);
    }
  }
  c.endReply(Outcome.ok);
}

function runList(c: CommandContext): void {
  const lines = usersOf(c.server.access.table).map((user) => {
    const rules = describeUser(user).toSpliced(user.acceptsAnyPassword ? 2 : 1, 0, SANITIZES);
    return ['user', user.name, ...rules].join(' ');
  });
  replyTexts(c, lines);
}

const HELP = [
  ['CAT [<category>]', 'List the categories, or the commands in one category.'],
  ['DELUSER <username> [<username> ...]', 'Delete users, and close their connections on all nodes.'],
  ['DRYRUN <username> <command> [<arg> ...]', 'Check whether a user may run a command.'],
  ['GENPASS [<bits>]', 'Generate a random password.'],
  ['GETUSER <username>', 'Show one user.'],
  ['LIST', 'Show all users with their rules.'],
  ['LOG [<count> | RESET]', 'Show the recent access denials on this node.'],
  ['SETUSER <username> [<rule> ...]', 'Create or change a user.'],
  ['USERS', 'List the names of all users.'],
  ['WHOAMI', 'Show the user of this connection.'],
].flatMap(([usage = '', text]) => [usage, `    ${text}`]);

const SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'cat', run: runCategories },
  { name: 'deluser', run: runDeleteUsers },
  { name: 'dryrun', run: runDryRun },
  { name: 'genpass', run: runGeneratePassword },
  { name: 'getuser', run: runGetUser },
  { name: 'list', run: runList },
  { name: 'load', run: (c) => c.replyError(NO_FILE) },
  { name: 'log', run: runLog },
  // Every change is already saved.
  { name: 'save', run: (c) => c.replyOk() },
  { name: 'setuser', run: runSetUser },
  {
    name: 'users',
    run: (c) =>
      replyTexts(
        c,
        usersOf(c.server.access.table).map(({ name }) => name),
      ),
  },
  { name: 'whoami', run: (c) => replyText(c, c.client.userName) },
  helpSubcommand('acl', HELP),
];

export const ACL_COMMAND: NodeCommand = {
  name: 'acl',
  group: 'server',
  since: '6.0.0',
  complexity: 'O(N) for N users',
  summary: "List and manage the cluster's users",
  subcommands: SUBCOMMANDS,
};
