/** CLIENT KILL: disconnects clients, by their address or by filters that must all fit. */
import {
  isWord,
  Outcome,
  parseInteger,
  SYNTAX_ERROR,
  textOf,
  writeError,
  writeInt,
  writeSimple,
} from '../../../kv/index.js';
import { replyForClients } from '../dispatch/clients-reply.js';
import { ClientsAction } from '../cluster-clients.js';
import type { CommandContext } from '../command-context.js';
import { CLIENT_TYPES, FilterKind, matcherOf, type ClientFilter } from './client-list.js';

const NO_SUCH_CLIENT = 'ERR No such client';
const BAD_ID = 'ERR client-id should be greater than 0';
const ADDRESS_BYTES_MAX = 512;

export function runKill(c: CommandContext): void {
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

/** The old form. It also disconnects the caller. */
function killByAddress(c: CommandContext): void {
  const filters = [{ kind: FilterKind.address, value: textOf(c.args, 2, ADDRESS_BYTES_MAX) }];
  const own = killCaller(c, filters);
  replyForClients(c, { action: ClientsAction.kill, filters }, (w, { count }) => {
    if (count + own > 0) return writeSimple(w, 'OK');
    writeError(w, NO_SUCH_CLIENT);
    return Outcome.error;
  });
}

/** Returns 1 if the caller matches. It still gets the reply. */
function killCaller(c: CommandContext, filters: readonly ClientFilter[]): number {
  const caller = c.server.client(c.id);
  if (caller === undefined || !matcherOf(filters, c.nowMs)(caller)) return 0;
  c.quit();
  return 1;
}

/** The filter at argument `at`, or the text of an error. */
function readFilter(c: CommandContext, at: number): ClientFilter | string {
  const { args } = c;
  const value = textOf(args, at + 1, ADDRESS_BYTES_MAX);
  const isPositive = parseInteger(args.bytes, args.start(at + 1), args.end(at + 1)) > 0;
  if (isWord(args, at, 'id')) return isPositive ? { kind: FilterKind.ids, value } : BAD_ID;
  if (isWord(args, at, 'addr')) return { kind: FilterKind.address, value };
  if (isWord(args, at, 'laddr')) return { kind: FilterKind.localAddress, value };
  if (isWord(args, at, 'maxage'))
    return isPositive ? { kind: FilterKind.minAgeSeconds, value } : SYNTAX_ERROR;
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
