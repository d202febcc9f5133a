/** CLIENT: what a connection tells of itself, and the connections of all Redis clients. */
import {
  isWord,
  NOT_AN_INTEGER,
  Outcome,
  parseInteger,
  SYNTAX_ERROR,
  textOf,
  writeBulkText,
  writeInt,
  writeNull,
  writeSimple,
  writeVerbatim,
  writeVerbatimPieces,
} from '../../../kv/index.js';
import { replyForClients } from '../dispatch/clients-reply.js';
import { ClientsAction } from '../cluster-clients.js';
import {
  helpSubcommand,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../command-context.js';
import { runKill } from './client-kill.js';
import { CLIENT_TYPES, describeClient, FilterKind, type ClientFilter } from './client-list.js';
import { isPrintable, replySetName } from './connection-commands.js';
import { findRedirect, TRACKING_SUBCOMMANDS } from './tracking-commands.js';

function runId(c: CommandContext): void {
  writeInt(c.beginReply(), c.id);
  c.endReply(Outcome.ok);
}

function runGetName(c: CommandContext): void {
  const w = c.beginReply();
  if (c.client.name === '') writeNull(w, c.client.version);
  else writeBulkText(w, c.client.name);
  c.endReply(Outcome.ok);
}

/** Client libraries send their name and version here; CLIENT LIST shows them. */
function runSetInfo(c: CommandContext): void {
  const { args, client } = c;
  const isName = isWord(args, 2, 'lib-name');
  if (!isName && !isWord(args, 2, 'lib-ver')) {
    return c.replyErrorBytes(`ERR Unrecognized option '${textOf(args, 2)}'`);
  }
  if (!isPrintable(args, 3)) {
    const what = isName ? 'lib-name' : 'lib-ver';
    return c.replyError(`ERR ${what} cannot contain spaces, newlines or special characters.`);
  }
  if (isName) client.libraryName = textOf(args, 3);
  else client.libraryVersion = textOf(args, 3);
  c.replyOk();
}

/** Clients are never evicted here, and reads count for the eviction of keys whatever NO-TOUCH says. */
function runSwitch(c: CommandContext): void {
  if (isWord(c.args, 2, 'on') || isWord(c.args, 2, 'off')) return c.replyOk();
  c.replyError(SYNTAX_ERROR);
}

/** The replies to OFF and SKIP are the first that the client doesn't get. */
function runReply(c: CommandContext): void {
  const { args, client } = c;
  if (isWord(args, 2, 'on')) client.wantedReplies = 'on';
  else if (isWord(args, 2, 'off')) client.wantedReplies = 'off';
  else if (!isWord(args, 2, 'skip')) return c.replyError(SYNTAX_ERROR);
  else if (client.wantedReplies !== 'off') client.wantedReplies = 'skip';
  c.replyOk();
}

function runInfo(c: CommandContext): void {
  const connection = c.server.client(c.id);
  const line = connection === undefined ? '' : describeClient(connection, 'client|info', c.nowMs);
  writeVerbatim(c.beginReply(), c.client.version, `${line}\n`);
  c.endReply(Outcome.ok);
}

function runList(c: CommandContext): void {
  const { args } = c;
  const filters: ClientFilter[] = [];
  if (args.count === 4 && isWord(args, 2, 'type')) {
    const type = textOf(args, 3).toLowerCase();
    if (!CLIENT_TYPES.has(type)) return c.replyErrorBytes(`ERR Unknown client type '${textOf(args, 3)}'`);
    filters.push({ kind: FilterKind.type, value: type });
  } else if (args.count > 3 && isWord(args, 2, 'id')) {
    const ids: number[] = [];
    for (let at = 3; at < args.count; at++) ids.push(parseInteger(args.bytes, args.start(at), args.end(at)));
    if (ids.some((id) => !(id > 0))) return c.replyError('ERR Invalid client ID');
    filters.push({ kind: FilterKind.ids, value: ids.join(' ') });
  } else if (args.count > 2) return c.replyError(SYNTAX_ERROR);
  const { version } = c.client;
  replyForClients(c, { action: ClientsAction.list, filters }, (w, { pieces }) =>
    writeVerbatimPieces(w, version, pieces),
  );
}

function runPause(c: CommandContext): void {
  const { args } = c;
  const timeoutMs = parseInteger(args.bytes, args.start(2), args.end(2));
  const isWrite = args.count > 3 && isWord(args, 3, 'write');
  if (args.count > 4) return c.replyError(SYNTAX_ERROR);
  if (args.count === 4 && !isWrite && !isWord(args, 3, 'all')) {
    return c.replyError('ERR CLIENT PAUSE mode must be WRITE or ALL');
  }
  if (Number.isNaN(timeoutMs)) return c.replyError('ERR timeout is not an integer or out of range');
  if (timeoutMs < 0) return c.replyError('ERR timeout is negative');
  const action = isWrite ? ClientsAction.pauseWrites : ClientsAction.pauseAll;
  replyForClients(c, { action, durationMs: timeoutMs }, (w) => writeSimple(w, 'OK'));
}

function runUnpause(c: CommandContext): void {
  replyForClients(c, { action: ClientsAction.unpause }, (w) => writeSimple(w, 'OK'));
}

/** No command that is served blocks its client. */
function runUnblock(c: CommandContext): void {
  const { args } = c;
  if (args.count > 4) return c.replyError(SYNTAX_ERROR);
  if (args.count === 4 && !isWord(args, 3, 'timeout') && !isWord(args, 3, 'error')) {
    return c.replyError('ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR');
  }
  if (Number.isNaN(parseInteger(args.bytes, args.start(2), args.end(2)))) return c.replyError(NOT_AN_INTEGER);
  writeInt(c.beginReply(), 0);
  c.endReply(Outcome.ok);
}

const SERVED: readonly Subcommand[] = [
  { name: 'id', run: runId },
  { name: 'getname', run: runGetName },
  { name: 'setname', run: (c) => replySetName(c, 2) },
  { name: 'setinfo', run: runSetInfo },
  { name: 'info', run: runInfo },
  { name: 'list', run: runList },
  ...TRACKING_SUBCOMMANDS,
  { name: 'kill', run: runKill },
  { name: 'pause', run: runPause },
  { name: 'unpause', run: runUnpause },
  { name: 'reply', run: runReply },
  { name: 'no-evict', run: runSwitch },
  { name: 'no-touch', run: runSwitch },
  { name: 'unblock', run: runUnblock },
  helpSubcommand('client', [
    'CACHING (YES|NO)',
    '    Enable/disable tracking of the keys for next command in OPTIN/OPTOUT modes.',
    'GETREDIR',
    '    Return the client ID we are redirecting to when tracking is enabled.',
    'GETNAME',
    '    Return the name of the current connection.',
    'ID',
    '    Return the ID of the current connection.',
    'INFO',
    '    Return information about the current client connection.',
    'KILL <ip:port>',
    '    Kill connection made from <ip:port>.',
    'KILL <option> <value> [<option> <value> [...]]',
    '    Kill connections. Options are:',
    '    * ADDR <ip:port>, LADDR <ip:port>, ID <client-id>, MAXAGE <seconds>',
    '    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)',
    '    * USER <username>',
    '    * SKIPME (YES|NO)',
    '      Skip killing current connection (default: yes).',
    'LIST [TYPE (NORMAL|MASTER|REPLICA|PUBSUB)] [ID <client-id> [...]]',
    '    Return information about client connections.',
    'UNPAUSE',
    '    Stop the current client pause, resuming traffic.',
    'PAUSE <timeout> [WRITE|ALL]',
    '    Suspend all, or just write, clients for <timeout> milliseconds.',
    'REPLY (ON|OFF|SKIP)',
    '    Control the replies sent to the current connection.',
    'SETNAME <name>',
    '    Assign the name <name> to the current connection.',
    'SETINFO (LIB-NAME|LIB-VER) <value>',
    '    Tell the name or the version of the client library.',
    'UNBLOCK <clientid> [TIMEOUT|ERROR]',
    '    Unblock the specified blocked client.',
    'TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]',
    '         [OPTIN] [OPTOUT] [NOLOOP]',
    '    Control server assisted client side caching.',
    'TRACKINGINFO',
    '    Report tracking status for the current connection.',
    'NO-EVICT (ON|OFF)',
    '    Protect current client connection from eviction.',
    'NO-TOUCH (ON|OFF)',
    '    Accepted, without an effect.',
  ]),
];

export const CLIENT_COMMAND: NodeCommand = {
  name: 'client',
  group: 'connection',
  since: '2.4.0',
  complexity: 'O(1); O(N) for LIST and KILL with N connections',
  summary: 'Name this connection, and list or disconnect others',
  subcommands: SERVED,
  prepare: findRedirect,
};
