/** The CLIENT command, which names and describes this connection, and lists and controls all Redis clients. */
import type { ByteWriter } from '../../../../foundation/base/index.js';
import {
  isWord,
  NOT_AN_INTEGER,
  Outcome,
  parseInteger,
  quoted,
  SYNTAX_ERROR,
  textOf,
  writeBulkText,
  writeError,
  writeInt,
  writeNull,
  writeSimple,
  writeVerbatim,
  writeVerbatimPieces,
} from '../../../../shard/protocol/index.js';
import { nodeOfClient } from '../client-state.js';
import { ClientsAction, ClientsStatus, type ClientsRequest, type ClientsResult } from '../cluster-clients.js';
import {
  helpSubcommand,
  replyTooManyArguments,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../command-context.js';
import { LISTING_BYTES_MAX } from '../limits.js';
import { CLIENT_TYPES, describeClient, FilterKind, matcherOf, type ClientFilter } from './client-list.js';
import { isPrintable, replySetName } from './connection-commands.js';
import { findRedirect, TRACKING_SUBCOMMANDS } from './tracking-commands.js';

// Helpers that run a CLIENT subcommand on all nodes, and reply once they have all responded. On a listener with
// `routing=moved`, the subcommand runs only on this node.

/**
 * Runs the request, and replies. If no node failed, `write` writes the reply and may return its outcome, which defaults
 * to `ok`.
 */
function replyForClients(
  c: CommandContext,
  request: ClientsRequest,
  write: (w: ByteWriter, result: ClientsResult) => Outcome | void,
): void {
  const finish = (w: ByteWriter, result: ClientsResult): Outcome => {
    const error = errorOf(request.action, result.status);
    if (error === '') return write(w, result) ?? Outcome.ok;
    writeError(w, error);
    return Outcome.error;
  };
  let isDone = false;
  let reply: ReturnType<CommandContext['replyOnceDone']> | null = null;
  c.server.clusterClients.run(request, c.routing.scope, c.id, (result) => {
    isDone = true;
    if (reply === null) c.endReply(finish(c.beginReply(), result));
    else reply((w) => finish(w, result));
  });
  if (!isDone) reply = c.replyOnceDone();
}

function errorOf(action: number, status: number): string {
  if (status === ClientsStatus.ok) return '';
  if (action !== ClientsAction.list)
    return "OUTCOMEUNKNOWN a node did not confirm the command, so it may not have affected that node's clients";
  if (status === ClientsStatus.tooLarge)
    return `ERR the client list is larger than ${LISTING_BYTES_MAX} bytes; filter it with TYPE or ID`;
  return status === ClientsStatus.overloaded
    ? 'TRYAGAIN too many CLIENT LIST commands are in progress'
    : "TRYAGAIN a node didn't list its clients in time";
}

// CLIENT KILL disconnects clients by address, or by filters that must all match.

const NO_SUCH_CLIENT = 'ERR No such client';
const BAD_ID = 'ERR client-id should be greater than 0';
const ADDRESS_BYTES_MAX = 512;

function runKill(c: CommandContext): void {
  const { args } = c;
  if (args.count === 3) return killByAddress(c);
  if (args.count % 2 !== 0) return c.replyError(SYNTAX_ERROR);
  const filters: ClientFilter[] = [];
  let sparesCaller = true;
  for (let at = 2; at < args.count; at += 2) {
    if (isWord(args, at, 'skipme')) {
      const isYes = isWord(args, at + 1, 'yes');
      if (!isYes && !isWord(args, at + 1, 'no')) return c.replyError(SYNTAX_ERROR);
      sparesCaller = isYes;
      continue;
    }
    const filter = readFilter(c, at);
    if (typeof filter === 'string') return c.replyErrorBytes(filter);
    filters.push(filter);
  }
  const own = sparesCaller ? 0 : killCaller(c, filters);
  replyForClients(c, { action: ClientsAction.kill, filters }, (w, { count }) => writeInt(w, count + own));
}

/** The old syntax, which can also disconnect the caller. */
function killByAddress(c: CommandContext): void {
  const filters = [{ kind: FilterKind.address, value: textOf(c.args, 2, ADDRESS_BYTES_MAX) }];
  const own = killCaller(c, filters);
  replyForClients(c, { action: ClientsAction.kill, filters }, (w, { count }) => {
    if (count + own > 0) return writeSimple(w, 'OK');
    writeError(w, NO_SUCH_CLIENT);
    return Outcome.error;
  });
}

/**
 * Closes the caller's own connection if it matches the filters, and returns 1 if so. The caller still gets the reply.
 */
function killCaller(c: CommandContext, filters: readonly ClientFilter[]): number {
  const caller = c.server.client(c.id);
  if (caller === undefined || !matcherOf(filters, c.nowMs)(caller)) return 0;
  caller.kill(true);
  return 1;
}

/** Returns the filter at argument `at`, or an error text. */
function readFilter(c: CommandContext, at: number): ClientFilter | string {
  const { args } = c;
  const value = textOf(args, at + 1, ADDRESS_BYTES_MAX);
  const number = parseInteger(args.bytes, args.start(at + 1), args.end(at + 1));
  if (isWord(args, at, 'id')) return number > 0 ? { kind: FilterKind.ids, value } : BAD_ID;
  if (isWord(args, at, 'addr')) return { kind: FilterKind.address, value };
  if (isWord(args, at, 'laddr')) return { kind: FilterKind.localAddress, value };
  if (isWord(args, at, 'maxage')) {
    if (Number.isNaN(number)) return 'ERR maxage is not an integer or out of range';
    return number > 0 ? { kind: FilterKind.minAgeSeconds, value } : 'ERR maxage should be greater than 0';
  }
  if (isWord(args, at, 'user')) {
    const isUser = c.server.access.principal(value) !== undefined;
    return isUser ? { kind: FilterKind.user, value } : `ERR No such user '${value}'`;
  }
  if (!isWord(args, at, 'type')) return SYNTAX_ERROR;
  const type = value.toLowerCase();
  return CLIENT_TYPES.has(type)
    ? { kind: FilterKind.type, value: type }
    : `ERR Unknown client type '${value}'`;
}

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

/** Client libraries send their name and version with this subcommand, and CLIENT LIST shows them. */
function runSetInfo(c: CommandContext): void {
  const { args, client } = c;
  const isName = isWord(args, 2, 'lib-name');
  if (!isName && !isWord(args, 2, 'lib-ver')) {
    return c.replyErrorBytes(`ERR Unrecognized option '${quoted(args, 2)}'`);
  }
  if (!isPrintable(args, 3))
    return c.replyError(`ERR ${textOf(args, 2)} cannot contain spaces, newlines or special characters.`);
  if (isName) client.libraryName = textOf(args, 3);
  else client.libraryVersion = textOf(args, 3);
  c.replyOk();
}

/** Returns the `run` function of a subcommand that takes ON or OFF. */
function switchOf(field: 'isNoTouch' | 'isNoOrder'): (c: CommandContext) => void {
  return (c) => {
    const isOn = isWord(c.args, 2, 'on');
    if (!isOn && !isWord(c.args, 2, 'off')) return c.replyError(SYNTAX_ERROR);
    c.client[field] = isOn;
    c.replyOk();
  };
}

/** NO-EVICT has no effect, because the limit on the clients' memory has no exceptions. */
function runSwitch(c: CommandContext): void {
  if (isWord(c.args, 2, 'on') || isWord(c.args, 2, 'off')) return c.replyOk();
  c.replyError(SYNTAX_ERROR);
}

/** CLIENT REPLY. OFF and SKIP take effect at once, so they also suppress this command's own OK. */
function runReply(c: CommandContext): void {
  const { args, client } = c;
  if (isWord(args, 2, 'on')) client.wantedReplies = 'on';
  else if (!isWord(args, 2, 'off') && !isWord(args, 2, 'skip')) return c.replyError(SYNTAX_ERROR);
  else if (client.resumable !== null)
    return c.replyError('ERR a resumable connection needs all of its replies');
  else if (isWord(args, 2, 'off')) client.wantedReplies = 'off';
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
    if (!CLIENT_TYPES.has(type)) return c.replyErrorBytes(`ERR Unknown client type '${quoted(args, 3)}'`);
    filters.push({ kind: FilterKind.type, value: type });
  } else if (args.count > 3 && isWord(args, 2, 'id')) {
    const ids: number[] = [];
    for (let at = 3; at < args.count; at++) ids.push(parseInteger(args.bytes, args.start(at), args.end(at)));
    if (ids.some(Number.isNaN)) return c.replyError('ERR Invalid client ID');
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
  if (args.count > 4) return replyTooManyArguments(c);
  if (args.count === 4 && !isWrite && !isWord(args, 3, 'all')) {
    return c.replyError('ERR CLIENT PAUSE mode must be WRITE or ALL');
  }
  if (Number.isNaN(timeoutMs)) return c.replyError('ERR timeout is not an integer or out of range');
  if (timeoutMs < 0) return c.replyError('ERR timeout is negative');
  if (c.server.clock.wallMs() + timeoutMs >= 2 ** 63) return c.replyError('ERR timeout is out of range');
  const action = isWrite ? ClientsAction.pauseWrites : ClientsAction.pauseAll;
  replyForClients(c, { action, durationMs: timeoutMs }, (w) => writeSimple(w, 'OK'));
}

function runUnpause(c: CommandContext): void {
  replyForClients(c, { action: ClientsAction.unpause }, (w) => writeSimple(w, 'OK'));
}

function runUnblock(c: CommandContext): void {
  const { args } = c;
  if (args.count > 4) return replyTooManyArguments(c);
  if (args.count === 4 && !isWord(args, 3, 'timeout') && !isWord(args, 3, 'error')) {
    return c.replyError('ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR');
  }
  const id = parseInteger(args.bytes, args.start(2), args.end(2));
  if (Number.isNaN(id)) return c.replyError(NOT_AN_INTEGER);
  const action =
    args.count === 4 && isWord(args, 3, 'error') ? ClientsAction.unblockWithError : ClientsAction.unblock;
  const filters = [{ kind: FilterKind.ids, value: String(id) }];
  replyForClients(c, { action, filters, onlyNode: nodeOfClient(id) }, (w, { count }) => writeInt(w, count));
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
  { name: 'no-order', run: switchOf('isNoOrder') },
  { name: 'no-touch', run: switchOf('isNoTouch') },
  { name: 'unblock', run: runUnblock },
  helpSubcommand('client', [
    'CACHING (YES|NO)',
    "    Choose whether the next command's keys are tracked. YES requires OPTIN mode, and NO requires OPTOUT mode.",
    'GETREDIR',
    "    Get the ID of the client that receives this connection's invalidation messages.",
    'GETNAME',
    "    Get this connection's name.",
    'ID',
    "    Get this connection's ID, which is unique in the cluster.",
    'INFO',
    '    Describe this connection in the format of CLIENT LIST.',
    'KILL <ip:port>',
    '    Disconnect the client that has this address.',
    'KILL <option> <value> [<option> <value> [...]]',
    '    Disconnect the clients that match all of these filters:',
    '    * ADDR <ip:port>, LADDR <ip:port>, ID <client-id>, MAXAGE <seconds>',
    '    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)',
    '    * USER <username>',
    '    * SKIPME (YES|NO)',
    '      Your own connection stays open unless you pass NO.',
    'LIST [TYPE (NORMAL|MASTER|REPLICA|PUBSUB)] [ID <client-id> [...]]',
    '    List the connected Redis clients, one per line.',
    'UNPAUSE',
    '    End a CLIENT PAUSE early.',
    'PAUSE <timeout> [WRITE|ALL]',
    '    Delay all commands, or only writes, until <timeout> milliseconds have passed.',
    'REPLY (ON|OFF|SKIP)',
    "    Turn this connection's replies on or off, or omit only the next reply.",
    'SETNAME <name>',
    '    Name this connection. The name appears in CLIENT LIST and in the slow log.',
    'SETINFO (LIB-NAME|LIB-VER) <value>',
    "    Set the client library's name or version.",
    'UNBLOCK <clientid> [TIMEOUT|ERROR]',
    "    End a client's blocking command, either as if it had timed out or with an error.",
    'TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]',
    '         [OPTIN] [OPTOUT] [NOLOOP]',
    '    Turn invalidation messages for client-side caching on or off.',
    'TRACKINGINFO',
    "    Get this connection's tracking mode, redirect target and prefixes.",
    'NO-EVICT (ON|OFF)',
    '    Accepted, but has no effect.',
    'NO-ORDER (ON|OFF)',
    "    Let this connection's pipelined commands take effect in any order if their keys are in different shards.",
    'NO-TOUCH (ON|OFF)',
    "    Keep this connection's commands, except TOUCH, from counting as uses of their keys.",
  ]),
];

export const CLIENT_COMMAND: NodeCommand = {
  name: 'client',
  group: 'connection',
  since: '2.4.0',
  complexity: 'O(1); O(N) for LIST and KILL with N connections',
  summary: 'Name this connection, or list and manage client connections',
  subcommands: SERVED,
  prepare: findRedirect,
};
