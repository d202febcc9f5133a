/** CLIENT KILL: disconnects clients, by their address or by filters that must all fit. */
import { Outcome } from '../../front-end-metrics.js';
import { isWord, SYNTAX_ERROR, textOf } from '../dispatch/arguments.js';
import type { ClientConnection, CommandContext } from '../dispatch/command-context.js';
import { parseInteger } from '../protocol/integers.js';
import { writeInt } from '../protocol/reply-writer.js';
import { CLIENT_TYPES, clientTypeOf } from './client-list.js';

const NO_SUCH_CLIENT = 'ERR No such client';
const BAD_ID = 'ERR client-id should be greater than 0';
const ADDRESS_BYTES_MAX = 512;

type Fits = (connection: ClientConnection) => boolean;

export function runKill(c: CommandContext): void {
  const { args } = c;
  if (args.count === 3) return killByAddress(c);
  if (args.count % 2 !== 0) return c.replyError(SYNTAX_ERROR);
  const filters: Fits[] = [];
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
  const isMeant: Fits = (connection) => filters.every((fits) => fits(connection));
  const killed = [...c.server.clients()].filter(
    (connection) => isMeant(connection) && (connection.id !== c.id || !sparesCaller),
  );
  writeInt(c.beginReply(), killed.length);
  c.endReply(Outcome.ok);
  kill(c, killed);
}

/** The old form. It also disconnects the caller. */
function killByAddress(c: CommandContext): void {
  const address = textOf(c.args, 2, ADDRESS_BYTES_MAX);
  const killed = [...c.server.clients()].filter(({ remoteAddress }) => remoteAddress === address);
  if (killed.length === 0) return c.replyError(NO_SUCH_CLIENT);
  c.replyOk();
  kill(c, killed);
}

/** The caller's own connection still gets the reply. */
function kill(c: CommandContext, connections: readonly ClientConnection[]): void {
  for (const connection of connections) {
    if (connection.id === c.id) c.quit();
    else connection.destroy();
  }
}

/** The filter at argument `at`, or the text of an error. */
function readFilter(c: CommandContext, at: number): Fits | string {
  const { args, nowMs } = c;
  const text = textOf(args, at + 1, ADDRESS_BYTES_MAX);
  const number = parseInteger(args.bytes, args.start(at + 1), args.end(at + 1));
  if (isWord(args, at, 'id')) return number > 0 ? ({ id }) => id === number : BAD_ID;
  if (isWord(args, at, 'addr')) return ({ remoteAddress }) => remoteAddress === text;
  if (isWord(args, at, 'laddr')) return ({ localAddress }) => localAddress === text;
  if (isWord(args, at, 'maxage')) {
    return number > 0 ? ({ connectedMs }) => nowMs - connectedMs >= number * 1000 : SYNTAX_ERROR;
  }
  if (isWord(args, at, 'user')) {
    const isUser = c.server.access.principal(text) !== undefined;
    return isUser ? ({ client }) => client.userName === text : `ERR No such user '${text}'`;
  }
  if (!isWord(args, at, 'type')) return SYNTAX_ERROR;
  const type = text.toLowerCase();
  return CLIENT_TYPES.has(type)
    ? ({ client }) => clientTypeOf(client) === type
    : `ERR Unknown client type '${text}'`;
}
