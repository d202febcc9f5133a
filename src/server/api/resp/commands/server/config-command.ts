/**
 * The CONFIG command, which shows settings under their Redis names, and changes those that can be changed at run time.
 */
import { ACTIONS } from '../../../../access/index.js';
import { encodeUtf8, Glob, MatchBudget } from '../../../../../foundation/base/index.js';
import {
  Outcome,
  quoted,
  SYNTAX_ERROR,
  textOf,
  writeBulkBytes,
  writeBulkText,
  writeError,
  writeMap,
  writeSimple,
} from '../../../../../shard/protocol/index.js';
import { commandDeniedText } from '../../../command-checks.js';
import {
  helpSubcommand,
  type CommandContext,
  type ConnectionLogin,
  type NodeCommand,
  type Subcommand,
} from '../../command-context.js';
import type { ConfigRow } from '../../node-operations.js';
import { fixedRows, HIDDEN_ROWS, PARAMETERS, type Change, type Parameter } from './config-parameters.js';

const VALUE_BYTES_MAX = 4096;
const TOO_MUCH_WORK = 'ERR matching these patterns takes too much work; send fewer or simpler patterns';

/** Whether a name matches a pattern, ignoring case. */
export function matchesGlob(pattern: string, text: string): boolean {
  return new Glob(encodeUtf8(pattern), 0, undefined, true).matches(encodeUtf8(text));
}

function allRows(c: CommandContext): readonly ConfigRow[] {
  const own = PARAMETERS.flatMap(({ name, read }): ConfigRow[] => {
    const value = read?.(c.server) ?? null;
    return value === null ? [] : [[name, value]];
  });
  return [...fixedRows(c), ...own];
}

function runGet(c: CommandContext): void {
  const rows = allRows(c);
  const found = new Map<string, ConfigRow>();
  const names = rows.map(([name]) => encodeUtf8(name));
  const budget = new MatchBudget();
  for (let i = 2; i < c.args.count; i++) {
    const pattern = textOf(c.args, i);
    const glob = new Glob(encodeUtf8(pattern), 0, undefined, true);
    for (const [at, [name, value]] of rows.entries()) {
      if (found.has(name) || !budget.matches(glob, names[at] as Uint8Array)) continue;
      if (pattern.toLowerCase() !== name && HIDDEN_ROWS.some(([hidden]) => hidden === name)) continue;
      // Redis repeats a name as the client wrote it.
      found.set(name, [pattern.toLowerCase() === name ? pattern : name, value]);
    }
  }
  if (budget.isSpent) return c.replyError(TOO_MUCH_WORK);
  const w = c.beginReply();
  writeMap(w, c.client.version, found.size);
  for (const [name, value] of found.values()) {
    writeBulkBytes(w, name);
    writeBulkText(w, value);
  }
  c.endReply(Outcome.ok);
}

/** Validates all names and then all values before it changes any setting. */
function runSet(c: CommandContext): void {
  const { args, server } = c;
  if (args.count % 2 !== 0) return c.replyError(SYNTAX_ERROR);
  const values = new Map<string, string>();
  for (let i = 2; i < args.count; i += 2) {
    const name = textOf(args, i).toLowerCase();
    const value = textOf(args, i + 1, VALUE_BYTES_MAX);
    if (args.end(i + 1) - args.start(i + 1) > VALUE_BYTES_MAX)
      return c.replyErrorBytes(failedText(name, 'the value is too long'));
    if (name === 'requirepass' && c.client.user?.permissions.allows(ACTIONS.changeAccess) !== true) {
      return c.replyError(`NOPERM ${commandDeniedText(c.client.userName, ACTIONS.changeAccess.name)}`);
    }
    const problem = values.has(name) ? 'duplicate parameter' : problemOfName(c, name, value);
    if (problem === null) {
      return c.replyErrorBytes(
        `ERR Unknown option or number of arguments for CONFIG SET - '${quoted(args, i)}'`,
      );
    }
    if (problem !== '') return c.replyErrorBytes(failedText(name, problem));
    values.set(name, value);
  }
  const changes: [string, Change][] = [];
  for (const [name, value] of values) {
    const change = parameterOf(name)?.prepare(server, value);
    if (typeof change === 'string') return c.replyErrorBytes(failedText(name, change));
    if (change !== undefined) changes.push([name, change]);
  }
  makeChanges(changes, c.login, c.replyOnceDone());
}

function parameterOf(name: string): Parameter | undefined {
  return PARAMETERS.find((parameter) => parameter.name === name);
}

/**
 * Returns the reason why the setting can't be changed. Returns '' if it can be changed or already has this value, and
 * null if there is no such setting.
 */
function problemOfName(c: CommandContext, name: string, value: string): string | null {
  if (parameterOf(name) !== undefined) return '';
  const fixed = fixedRows(c).find(([fixedName]) => fixedName === name);
  if (fixed === undefined) return null;
  return fixed[1] === value ? '' : "can't set immutable config";
}

/** Applies the changes one by one, and replies. */
function makeChanges(
  changes: readonly (readonly [string, Change])[],
  login: ConnectionLogin,
  reply: ReturnType<CommandContext['replyOnceDone']>,
): void {
  const [first, ...others] = changes;
  if (first === undefined) {
    reply((w) => {
      writeSimple(w, 'OK');
      return Outcome.ok;
    });
    return;
  }
  const [name, change] = first;
  change((problem, reason) => {
    if (problem === '') return makeChanges(others, login, reply);
    reply((w) => {
      const isUnknown = reason === 'OUTCOME_UNKNOWN';
      writeError(
        w,
        isUnknown ? `OUTCOMEUNKNOWN '${name}' may have been set: ${problem}` : failedText(name, problem),
      );
      return Outcome.error;
    });
  }, login);
}

function failedText(name: string, problem: string): string {
  return `ERR CONFIG SET failed (possibly related to argument '${name}') - ${problem}`;
}

function runResetStat(c: CommandContext): void {
  c.server.statistics.reset();
  c.replyOk();
}

const SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'get', run: runGet },
  { name: 'set', run: runSet },
  { name: 'resetstat', run: runResetStat },
  { name: 'rewrite', run: (c) => c.replyError('ERR The server is running without a config file') },
  helpSubcommand('config', [
    'GET <pattern>',
    '    Get the settings whose names match a glob pattern.',
    'SET <directive> <value>',
    '    Change a setting.',
    'RESETSTAT',
    "    Clear this node's command statistics.",
    'REWRITE',
    '    Always fails, because Quorate has no redis.conf file to update.',
  ]),
];

export const CONFIG_COMMAND: NodeCommand = {
  name: 'config',
  group: 'server',
  since: '2.0.0',
  complexity: 'O(N) for N settings',
  summary: 'Get and change settings',
  subcommands: SUBCOMMANDS,
};
