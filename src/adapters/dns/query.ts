/** Asks the name servers for the addresses of exactly one name (docs/design/cluster.md#host-names). */
import dns from 'node:dns';
import type { DnsProblemKind } from '../../foundation/ports/index.js';
import type { ResolverOptions } from './rules.js';

/** The addresses, of which there is at least one, or why there are none. */
export type Answer = readonly string[] | Exclude<DnsProblemKind, 'slow'>;
/** The reply to one query. With `no_data`, the name exists, and may have addresses of the other family. */
type Reply = Answer | 'no_data';
type Method = 'resolve4' | 'resolve6';

/** A query is sent again after at most this long, to the next server. The earlier ones can still be answered. */
const RESEND_MS_MAX = 2000;
/**
 * Some networks drop all queries for IPv6 addresses. Such a query gets only this long once the IPv4 query
 * has found addresses, or that the name doesn't exist.
 */
const IPV6_MS = 250;
/** The system's resolver ignores further servers. */
const SERVERS_MAX = 3;
const LINK_LOCAL = /^fe[89ab]\w:/;

/** Counts the queries of the process that use the option `rotate`. */
let rotations = 0;

/** Asks for the IPv4 and IPv6 addresses. IPv4 addresses come first. Never rejects. */
export async function query(name: string, options: ResolverOptions, signal: AbortSignal): Promise<Answer> {
  const servers = serversOf(options);
  const ipv6Late = new AbortController();
  const ipv6Signal = AbortSignal.any([signal, ipv6Late.signal]);
  const askedIpv4 = askServers(name, 'resolve4', servers, options, signal);
  const askedIpv6 = options.asksForIpv6
    ? askServers(name, 'resolve6', servers, options, ipv6Signal)
    : 'no_data';
  const ipv4 = await askedIpv4;
  const needsIpv6 = typeof ipv4 === 'string' && ipv4 !== 'not_found';
  const timer = needsIpv6 ? undefined : setTimeout(() => ipv6Late.abort(), IPV6_MS);
  const ipv6 = await askedIpv6;
  clearTimeout(timer);
  const answers = [ipv4, ipv6Late.signal.aborted ? 'no_data' : ipv6].map(answerOf);
  const addresses = answers.flatMap((answer) => (typeof answer === 'string' ? [] : answer));
  return addresses.length > 0 ? addresses : (answers.find((answer) => answer !== 'not_found') ?? 'not_found');
}

/** The servers in the order to ask them, or none if the DNS client can't start. */
function serversOf({ rotates }: ResolverOptions): string[] {
  try {
    const servers = new dns.promises.Resolver().getServers().slice(0, SERVERS_MAX);
    const first = rotates ? rotations++ % servers.length : 0;
    return [...servers.slice(first), ...servers.slice(0, first)];
  } catch {
    return [];
  }
}

/**
 * Asks the servers in turn, until one has an answer. The DNS client of Node.js can't be left to do this, because it takes
 * an error such as `SERVFAIL` or `REFUSED` for the final reply.
 */
function askServers(
  name: string,
  method: Method,
  servers: readonly string[],
  { timeoutMs, attempts }: ResolverOptions,
  signal: AbortSignal,
): Promise<Reply> {
  if (signal.aborted) return Promise.resolve('no_answer');
  const resendMs = Math.min(RESEND_MS_MAX, timeoutMs);
  // Even the last server gets its full time.
  const totalMs = Math.max(timeoutMs * attempts, resendMs * (servers.length - 1) + timeoutMs);
  const { promise, resolve } = Promise.withResolvers<Reply>();
  /** The servers that may be asked again, with the next one first. */
  let turns = servers.map((server) => ({ server, failures: 0 }));
  const resolvers: dns.promises.Resolver[] = [];
  let withoutAnswer: Reply = 'no_answer';
  let isOver = false;
  let resending: NodeJS.Timeout | undefined;
  const finish = (reply: Reply): void => {
    isOver = true;
    clearTimeout(resending);
    clearTimeout(deadline);
    signal.removeEventListener('abort', giveUp);
    for (const resolver of resolvers) resolver.cancel();
    resolve(reply);
  };
  const giveUp = (): void => finish(withoutAnswer);
  const send = (): void => {
    const [turn, ...others] = turns;
    if (turn === undefined) return finish('failed');
    turns = [...others, turn];
    clearTimeout(resending);
    resending = setTimeout(send, resendMs);
    void replyOf(() => {
      const resolver = createResolver(turn.server, totalMs);
      resolvers.push(resolver);
      return resolver[method](name);
    }).then((reply) => {
      if (isOver || reply === 'no_answer') return;
      if (reply !== 'failed') return finish(reply);
      withoutAnswer = 'failed';
      if (++turn.failures >= attempts) turns = turns.filter((other) => other !== turn);
      send();
    });
  };
  const deadline = setTimeout(giveUp, totalMs);
  signal.addEventListener('abort', giveUp);
  send();
  return promise;
}

/**
 * Each attempt has its own resolver. A resolver that retries ignores late answers to its earlier attempts, and one that
 * is reused shortens its timeout after fast answers. Either would turn a slow server into a silent one.
 */
function createResolver(server: string, timeoutMs: number): dns.promises.Resolver {
  // Without `maxTimeout`, a resolver waits for at most 5 s.
  const resolver = new dns.promises.Resolver({ tries: 1, timeout: timeoutMs, maxTimeout: timeoutMs });
  // Node.js can't be given the interface of a link-local server, so only the list that it has read itself can reach one.
  if (!LINK_LOCAL.test(server)) resolver.setServers([server]);
  return resolver;
}

export function answerOf(reply: Reply): Answer {
  return reply === 'no_data' ? 'not_found' : reply;
}

export async function replyOf(ask: () => Promise<string[]>): Promise<Reply> {
  try {
    const addresses = await ask();
    return addresses.length > 0 ? addresses : 'no_data';
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    // Node.js hides whether an empty answer comes from a server without recursion, so the next server isn't asked.
    if (code === dns.NODATA) return 'no_data';
    if (code === dns.NOTFOUND || code === dns.BADNAME) return 'not_found';
    return code === dns.TIMEOUT ? 'no_answer' : 'failed';
  }
}
