/**
 * One lookup of a host name (docs/design/cluster.md#host-names).
 *
 * `dns.lookup` blocks one of libuv's threads until DNS answers. Only two such calls run at a time, they can't be
 * canceled, and the process can't exit until they return. So the queries are sent from the event loop, and
 * `dns.lookup` is called only for names that need the system's resolver.
 */
import dns from 'node:dns';
import { setMaxListeners } from 'node:events';
import { readResolverFiles, type ResolverFiles } from '../platform/resolver-files.js';
import { answerOf, query, replyOf, type Answer } from './query.js';
import {
  hasScopedServer,
  isLocalhost,
  listedAddressesOf,
  optionsOf,
  queryNamesOf,
  sourcesOf,
  type Source,
} from './rules.js';

export type { Answer };

/** After this long, all search domains are asked at once, so that a slow server's delays don't add up. */
const SEARCH_IN_TURN_MS = 500;
const LOOPBACK = ['127.0.0.1', '::1'];
/** Short forms of IPv4 addresses, such as `0` and `127.1`. */
const NUMERIC = /^[\d.]+$/;

/** Never rejects. */
export async function lookUp(
  host: string,
  signal: AbortSignal,
  files = readResolverFiles(),
): Promise<Answer> {
  if (files === null || NUMERIC.test(host)) return askSystem(host);
  if (isLocalhost(host)) {
    const listed = listedAddressesOf(host, files);
    return listed.length > 0 ? listed : LOOPBACK;
  }
  const sources = sourcesOf(files);
  const answer = await askSources(host, sources, files, signal);
  // The system would ask the same silent servers, and block a thread meanwhile.
  if (typeof answer !== 'string' || answer === 'no_answer') return answer;
  const hasOtherSources = sources.some(({ name }) => name !== 'files' && name !== 'dns');
  const hasOtherServers = answer === 'failed' && hasScopedServer(files);
  if (!hasOtherSources && !hasOtherServers) return answer;
  const other = await askSystemInTurn(host, signal);
  // The system reports only its last source's result. That source's "not found" mustn't hide that DNS has failed.
  return other === 'not_found' ? answer : other;
}

/** Asks the hosts file and DNS, in the order of `sources`. */
async function askSources(
  host: string,
  sources: readonly Source[],
  files: ResolverFiles,
  signal: AbortSignal,
): Promise<Answer> {
  let fromDns: Answer | null = null;
  for (const { name, returnsOn } of sources) {
    // The source `resolve` is systemd-resolved, which uses both.
    const usesHosts = name === 'files' || name === 'resolve';
    const usesDns = name === 'dns' || name === 'resolve';
    if (!usesHosts && !usesDns) continue;
    const listed = usesHosts ? listedAddressesOf(host, files) : [];
    if (listed.length > 0) return listed;
    const answer: Answer = usesDns ? (fromDns ??= await search(host, files, signal)) : 'not_found';
    if (typeof answer !== 'string') return answer;
    if (returnsOn[answer === 'not_found' ? 'notfound' : 'unavail']) break;
  }
  return fromDns ?? 'not_found';
}

/** Returns the answer for the first name that has addresses. */
async function search(host: string, files: ResolverFiles, signal: AbortSignal): Promise<Answer> {
  const names = queryNamesOf(host, files);
  const options = optionsOf(files);
  const unneeded = new AbortController();
  const stop = (): void => unneeded.abort();
  setMaxListeners(names.length, unneeded.signal);
  signal.addEventListener('abort', stop);
  const queries = new Map<string, Promise<Answer>>();
  const ask = (name: string): Promise<Answer> => {
    const asked = queries.get(name) ?? query(name, options, unneeded.signal);
    queries.set(name, asked);
    return asked;
  };
  const timer = setTimeout(() => names.forEach((name) => void ask(name)), SEARCH_IN_TURN_MS);
  try {
    let failure: Answer = 'not_found';
    let isDomainSilent = false;
    for (const name of names) {
      // The name may exist in the domain that didn't answer, so a later domain could lead to a different host.
      if (isDomainSilent && name !== host) continue;
      const answer = await ask(name);
      if (typeof answer !== 'string') return answer;
      isDomainSilent ||= answer === 'no_answer' && name !== host;
      if (failure !== 'no_answer' && answer !== 'not_found') failure = answer;
    }
    return failure;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener('abort', stop);
    stop();
  }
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
  return answerOf(await replyOf(ask));
}
