/**
 * One lookup of a host name (docs/decisions/0175-name-resolution.md).
 *
 * `dns.lookup` blocks one of libuv's threads until DNS answers. Only two such calls run at a time, they can't be
 * canceled, and the process can't exit until they return. So this file sends the queries from the event loop, and calls
 * `dns.lookup` only for names that need the system's resolver.
 */
import dns from 'node:dns';
import { setMaxListeners } from 'node:events';
import type { DnsProblemKind } from '../../foundation/ports/index.js';
import { readResolverFiles } from '../platform/resolver-files.js';
import { localAddressesOf, queryNamesOf, sourcesOf } from './rules.js';

/** The addresses, of which there is at least one, or why there are none. */
export type Answer = readonly string[] | Exclude<DnsProblemKind, 'slow'>;
/** The reply to one query. With `no_data`, the name exists, and may have addresses of the other family. */
type Reply = Answer | 'no_data';

/** A query is sent again after this long, to the next server. The earlier ones can still be answered. */
const RESEND_MS = 2000;
/** After this long, all search domains are asked at once, so that a slow server's delays don't add up. */
const SEARCH_IN_TURN_MS = 500;
/** The same as the system's default, which is two attempts of 5 s. */
const QUERY_MS_MAX = 10_000;
/**
 * Some networks drop all queries for IPv6 addresses. Such a query gets only this long once the IPv4 query
 * has found addresses, or that the name doesn't exist.
 */
const IPV6_MS = 250;
/** Short forms of IPv4 addresses, such as `0` and `127.1`. */
const NUMERIC = /^[\d.]+$/;

/** Never rejects. */
export async function lookUp(
  host: string,
  signal: AbortSignal,
  files = readResolverFiles(),
): Promise<Answer> {
  if (files === null || NUMERIC.test(host)) return askSystem(host);
  const local = localAddressesOf(host, files);
  if (local.length > 0) return local;
  const sources = sourcesOf(files);
  const usesDns = sources.includes('dns') || sources.includes('resolve');
  const answer = usesDns ? await search(host, queryNamesOf(host, files), signal) : 'not_found';
  // The system would ask the same silent servers, and block a thread meanwhile.
  if (typeof answer !== 'string' || answer === 'no_answer') return answer;
  if (sources.every((source) => source === 'files' || source === 'dns')) return answer;
  const other = await askSystemInTurn(host, signal);
  // The system reports only its last source's result. That source's "not found" mustn't hide that DNS has failed.
  return other === 'not_found' ? answer : other;
}

/** Returns the answer for the first name that has addresses. */
async function search(host: string, names: readonly string[], signal: AbortSignal): Promise<Answer> {
  const unneeded = new AbortController();
  const stop = (): void => unneeded.abort();
  setMaxListeners(names.length, unneeded.signal);
  signal.addEventListener('abort', stop);
  const queries = new Map<string, Promise<Answer>>();
  const ask = (name: string): Promise<Answer> => {
    const asked = queries.get(name) ?? query(name, unneeded.signal);
    queries.set(name, asked);
    return asked;
  };
  const timer = setTimeout(() => names.forEach((name) => void ask(name)), SEARCH_IN_TURN_MS);
  try {
    let failure: Answer = 'not_found';
    for (const name of names) {
      // The name may exist in the domain that didn't answer, so a later domain could lead to a different host.
      if (failure === 'no_answer' && name !== host) continue;
      const answer = await ask(name);
      if (typeof answer !== 'string') return answer;
      if (failure !== 'no_answer' && answer !== 'not_found') failure = answer;
    }
    return failure;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener('abort', stop);
    stop();
  }
}

/** Asks for the IPv4 and IPv6 addresses of exactly this name. IPv4 addresses come first. */
function query(name: string, signal: AbortSignal): Promise<Answer> {
  if (signal.aborted) return Promise.resolve('no_answer');
  return new Promise((resolve) => {
    const answers: [ipv4: Answer, ipv6: Answer] = ['no_answer', 'no_answer'];
    const attempts: dns.promises.Resolver[] = [];
    const finish = (): void => {
      clearInterval(resending);
      clearTimeout(deadline);
      signal.removeEventListener('abort', finish);
      for (const attempt of attempts.splice(0)) attempt.cancel();
      const addresses = answers.flatMap((answer) => (typeof answer === 'string' ? [] : answer));
      resolve(
        addresses.length > 0 ? addresses : (answers.find((answer) => answer !== 'not_found') ?? 'not_found'),
      );
    };
    const take = (family: 0 | 1, reply: Reply): void => {
      const answer = reply === 'no_data' ? 'not_found' : reply;
      if (attempts.length === 0 || answer === 'no_answer' || answers[family] !== 'no_answer') return;
      answers[family] = answer;
      if (!answers.includes('no_answer')) return finish();
      if (family === 1 || reply === 'no_data' || reply === 'failed') return;
      clearTimeout(deadline);
      deadline = setTimeout(() => take(1, 'no_data'), IPV6_MS);
    };
    const send = (): void => {
      try {
        const attempt = createAttempt(attempts.length);
        attempts.push(attempt);
        if (answers[0] === 'no_answer') void replyOf(attempt.resolve4(name)).then((reply) => take(0, reply));
        if (answers[1] === 'no_answer') void replyOf(attempt.resolve6(name)).then((reply) => take(1, reply));
      } catch {
        answers.fill('failed');
        finish();
      }
    };
    const resending = setInterval(send, RESEND_MS);
    let deadline = setTimeout(finish, QUERY_MS_MAX);
    signal.addEventListener('abort', finish);
    send();
  });
}

/**
 * Each attempt has its own resolver. A resolver that retries ignores late answers to its earlier attempts, and one that
 * is reused shortens its timeout after fast answers. Either would turn a slow server into a silent one.
 */
function createAttempt(earlierAttempts: number): dns.promises.Resolver {
  // Without `maxTimeout`, a resolver waits for at most 5 s.
  const options = { tries: 1, timeout: QUERY_MS_MAX, maxTimeout: QUERY_MS_MAX };
  const resolver = new dns.promises.Resolver(options);
  const servers = resolver.getServers();
  const first = earlierAttempts % servers.length;
  if (first > 0) resolver.setServers([...servers.slice(first), ...servers.slice(0, first)]);
  return resolver;
}

/** The end of the queue for `askSystemInTurn`. It is shared by the process, as the thread pool is. */
let lastTurn: Promise<unknown> = Promise.resolve();

/** Uses at most one thread, so that the others stay free for the disk. */
function askSystemInTurn(host: string, signal: AbortSignal): Promise<Answer> {
  const turn = lastTurn.then((): Answer | Promise<Answer> =>
    signal.aborted ? 'no_answer' : askSystem(host),
  );
  lastTurn = turn;
  return turn;
}

async function askSystem(host: string): Promise<Answer> {
  const ask = async (): Promise<string[]> =>
    (await dns.promises.lookup(host, { all: true })).map(({ address }) => address);
  const reply = await replyOf(ask());
  return reply === 'no_data' ? 'not_found' : reply;
}

async function replyOf(asked: Promise<string[]>): Promise<Reply> {
  try {
    const addresses = await asked;
    return addresses.length > 0 ? addresses : 'no_data';
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException;
    if (code === 'ENODATA') return 'no_data';
    if (code === 'ENOTFOUND' || code === 'EBADNAME') return 'not_found';
    return code === 'ETIMEOUT' ? 'no_answer' : 'failed';
  }
}
