/**
 * Resolves host names for every connection and listener (docs/design/cluster.md#host-names).
 *
 * Each new connection looks its name up again. If DNS is slow or fails, the connection uses the name's last known
 * addresses, and the lookup continues for the connections after it.
 *
 * The AWS SDK's own calls for credentials may still use the system's resolver. They run in the CLI, and never in a node.
 */
import { isIP, type LookupFunction } from 'node:net';
import type { DnsProblem, DnsProblemKind, Logger } from '../../foundation/ports/index.js';
import { lookUp, type Answer } from './look-up.js';

/** How long a lookup may hold up a connection that could use a known address. */
const WAIT_MS = 100;
const SLOW_MS = 1000;
/** For this long, an answer counts as what DNS says now. It is longer than the delay between two reconnects. */
const CURRENT_MS = 2000;
/** A name that is no longer looked up may have recovered, so its problem is reported only for this long. */
const PROBLEM_MS = 15_000;
const WARN_EVERY_MS = 60_000;
/** Above this, the least recently used name is forgotten. */
const NAMES_MAX = 4096;

const PROBLEM_TEXTS: Readonly<Record<DnsProblemKind, (host: string) => string>> = {
  not_found: (host) => `DNS has no address for ${host}`,
  no_answer: (host) => `DNS doesn't answer for ${host}`,
  failed: (host) => `the DNS server is unreachable or reports an error for ${host}`,
  slow: (host) => `DNS didn't answer for ${host} within ${SLOW_MS / 1000} s`,
};

/** Has the codes of `dns.lookup`, which libraries use to decide whether to retry. */
export class DnsError extends Error {
  readonly code: 'ENOTFOUND' | 'EAI_AGAIN';

  constructor(host: string, kind: DnsProblemKind) {
    super(PROBLEM_TEXTS[kind](host));
    this.code = kind === 'not_found' ? 'ENOTFOUND' : 'EAI_AGAIN';
  }
}

interface Lookup {
  /** Resolves when connections should stop waiting. */
  readonly ready: Promise<void>;
  readonly ended: Promise<void>;
  /** Resolves `ready` if there is a known address and the lookup has had its time. */
  releaseIfDue(): void;
  cancel(): void;
}

interface Name {
  /** From the last answer. */
  addresses: readonly string[];
  /** From `suggest`, since the last answer. */
  suggested: string | null;
  problem: DnsProblemKind | null;
  lookup: Lookup | null;
  answeredMs: number;
  endedMs: number;
  readonly warnedMs: Partial<Record<DnsProblemKind, number>>;
}

export class NameResolver {
  /** Least recently used first. */
  private readonly names = new Map<string, Name>();

  constructor(
    private readonly logger: Pick<Logger, 'warn'> | null = null,
    private readonly ask: (host: string, signal: AbortSignal) => Promise<Answer> = lookUp,
  ) {}

  /** Resolves to at least one address, or rejects with a `DnsError`. */
  async resolve(host: string): Promise<readonly string[]> {
    if (isIP(host) !== 0) return [host];
    const name = this.use(host);
    name.lookup ??= this.startLookup(host, name);
    await name.lookup.ready;
    const known = knownAddresses(name);
    if (known.length === 0) throw new DnsError(host, name.problem ?? 'no_answer');
    return known;
  }

  /** `resolve` as the `lookup` option of sockets and HTTP agents. */
  readonly lookup: LookupFunction = (host, { all }, done) => {
    // The callback runs outside of the promise, so that an exception in it isn't swallowed.
    this.resolve(host).then(
      (addresses) => {
        const found = addresses.map((address) => ({ address, family: isIP(address) }));
        if (all === true) process.nextTick(done, null, found);
        else process.nextTick(done, null, found[0]?.address, found[0]?.family);
      },
      (error: unknown) => process.nextTick(done, error),
    );
  };

  /** Waits for the lookup that `resolve` has left running. Resolves to the known addresses, or null if there is no lookup. */
  async lateAnswer(host: string): Promise<readonly string[] | null> {
    const name = this.names.get(host);
    if (!name?.lookup) return null;
    await name.lookup.ended;
    return knownAddresses(name);
  }

  /**
   * Adds the address from which the host has connected to its known addresses. A node that starts while DNS is down has
   * no other way to reach its peers.
   */
  suggest(host: string, address: string): void {
    if (isIP(host) !== 0 || isIP(address) === 0) return;
    const name = this.use(host);
    name.suggested = address.replace(/^::ffff:(?=.*\.)/, '');
    name.lookup?.releaseIfDue();
  }

  /** Whether DNS has just given this address for the host. A known address may belong to another machine by now. */
  isCurrent(host: string, address: string): boolean {
    if (isIP(host) !== 0) return true;
    const name = this.names.get(host);
    return name?.addresses.includes(address) === true && performance.now() - name.answeredMs < CURRENT_MS;
  }

  /** What is wrong with the host's recent lookups, or ''. */
  problemOf(host: string): string {
    const name = this.names.get(host);
    return (name && describe(host, name)?.text) ?? '';
  }

  problems(): DnsProblem[] {
    return [...this.names].flatMap(([host, name]) => describe(host, name) ?? []);
  }

  /** Ends all running lookups, so that the process can exit. */
  cancel(): void {
    for (const { lookup } of this.names.values()) lookup?.cancel();
  }

  private use(host: string): Name {
    const name = this.names.get(host) ?? {
      addresses: [],
      suggested: null,
      problem: null,
      lookup: null,
      answeredMs: -Infinity,
      endedMs: -Infinity,
      warnedMs: {},
    };
    this.names.delete(host);
    this.names.set(host, name);
    const [oldest] = this.names.keys();
    if (this.names.size > NAMES_MAX && oldest !== undefined) this.names.delete(oldest);
    return name;
  }

  private startLookup(host: string, name: Name): Lookup {
    if (describe(host, name) === null) name.problem = null;
    const abort = new AbortController();
    const [ready, release] = signalPair();
    const [ended, markEnded] = signalPair();
    let stage: 'new' | 'waited' | 'slow' | 'ended' = 'new';
    const releaseIfDue = (): void => {
      if (stage !== 'new' && knownAddresses(name).length > 0) release();
    };
    const markSlow = (): void => {
      if (stage === 'ended') return;
      stage = 'slow';
      if (name.problem === null || name.problem === 'slow') this.report(host, name, 'slow');
    };
    let timer = setTimeout(() => {
      stage = 'waited';
      releaseIfDue();
      // If this process was stalled, the answer is waiting in the socket, and is read before `markSlow` runs.
      timer = setTimeout(() => setImmediate(markSlow), SLOW_MS - WAIT_MS);
    }, WAIT_MS);
    const end = (): void => {
      stage = 'ended';
      clearTimeout(timer);
      abort.abort();
      name.lookup = null;
      release();
      markEnded();
    };
    void this.ask(host, abort.signal).then((answer) => {
      if (stage === 'ended') return;
      this.record(host, name, answer, stage === 'slow');
      end();
    });
    return { ready, ended, releaseIfDue, cancel: end };
  }

  private record(host: string, name: Name, answer: Answer, wasSlow: boolean): void {
    name.endedMs = performance.now();
    // The address of a name that no longer exists may be given to another machine, so it is forgotten.
    if (typeof answer !== 'string' || answer === 'not_found') {
      name.addresses = answer === 'not_found' ? [] : answer;
      name.suggested = null;
      name.answeredMs = name.endedMs;
    }
    if (typeof answer === 'string') this.report(host, name, answer);
    else name.problem = wasSlow ? 'slow' : null;
  }

  private report(host: string, name: Name, kind: DnsProblemKind): void {
    name.problem = kind;
    const nowMs = performance.now();
    if (nowMs - (name.warnedMs[kind] ?? -Infinity) < WARN_EVERY_MS) return;
    name.warnedMs[kind] = nowMs;
    this.logger?.warn(kind === 'slow' ? 'a DNS lookup is slow' : 'a DNS lookup failed', {
      host,
      reason: PROBLEM_TEXTS[kind](host),
      knownAddresses: knownAddresses(name),
    });
  }
}

function knownAddresses({ addresses, suggested }: Name): readonly string[] {
  return suggested === null || addresses.includes(suggested) ? addresses : [...addresses, suggested];
}

function describe(host: string, { problem, lookup, endedMs }: Name): DnsProblem | null {
  if (problem === null || (lookup === null && performance.now() - endedMs > PROBLEM_MS)) return null;
  return { host, kind: problem, text: PROBLEM_TEXTS[problem](host) };
}

/** A promise, and the function that resolves it. */
function signalPair(): [Promise<void>, () => void] {
  let fire = (): void => undefined;
  const promise = new Promise<void>((resolve) => (fire = resolve));
  return [promise, fire];
}
