/** Options of `connect` and of single calls: their types, checks and defaults. */
import { ANY_STALENESS_MS, decodeUtf8, isBytes, QuorateError } from '../base/index.js';
import type { LoginOptions } from '../ports/index.js';
import { Consistency as ConsistencyNumber, isClientName } from '../codec/cache/index.js';
import type { AbortSource } from './calls/waits.js';
import type { ClientLogger } from './client-events.js';
import {
  checkFunction,
  checkOptions,
  invalidArgument,
  parseDuration,
  readFlag,
  readInteger,
  type Duration,
} from './arguments.js';
import { PENDING_COUNT_LIMIT } from './dispatch/operation-table.js';

export interface ConnectOptions extends LoginOptions {
  /** gRPC addresses of nodes, `HOST:PORT`; some of the cluster's are enough, the others are learned. */
  readonly endpoints: readonly string[];
  /** Identifies this client in the console's client list and in the slow log. 1 to 128 printable ASCII characters, no spaces. */
  readonly name?: string;
  /** Time for `connect`, and for each call that does not say its own. Default 5 s, at most a day. */
  readonly deadline?: Duration;
  /** Calls without an answer; past it calls are refused with OVERLOADED. Default 100,000, at most 131,072. */
  readonly pendingCountMax?: number;
  /** Bytes of keys and values of calls without an answer, 64 more for each. Default 64 MiB. */
  readonly pendingBytesMax?: number;
  /**
   * Default true: writes are sent under a session of the client, and repeated without being applied twice when their outcome is
   * not known. With false, such a write fails with OUTCOME_UNKNOWN at once.
   */
  readonly sessions?: boolean;
  /** Encrypts all connections; `true` trusts the CAs that Node.js knows. Without it they are not encrypted. */
  readonly tls?: boolean | ClientTlsOptions;
  /** `connect` resolves at once, also without a cluster. Calls wait for it until their deadlines. Default false. */
  readonly lazy?: boolean;
  /** Default true: while a shard is known to be away, calls for it fail at once with UNAVAILABLE. */
  readonly breaker?: boolean;
  /** Gets a line when something goes wrong that no call is told, such as a load in the background. Default: none. */
  readonly logger?: ClientLogger;
  /** Makes an OpenTelemetry span for each call and loader, and sends its context along. Default false. */
  readonly tracing?: boolean;
}

/** Each is the path of a file in PEM, or its content as text or bytes. Files that change are used for new connections. */
export interface ClientTlsOptions {
  /** The CA that issued the certificates of the nodes. Default: the CAs that Node.js knows. */
  readonly ca?: string | Uint8Array;
  /** Certificate and key of this client, where nodes ask for them. */
  readonly cert?: string | Uint8Array;
  readonly key?: string | Uint8Array;
}

/**
 * How fresh a read is. `linearizable`, `quorum`, `lease` and `follower`: the last acknowledged value. `quorum` never
 * relies on clocks, also where the servers' setting `reads` is `lease`; `lease` is for such servers. `follower` is
 * answered by any replica, which asks the leader for no more than an index. `stale` is answered by any replica with what
 * was there at most `maxStaleness` ago.
 *
 * Reads with `follower` or `stale` see what was answered before they were called; they are not ordered with calls that
 * are still under way.
 */
export type Consistency = 'linearizable' | 'quorum' | 'lease' | 'follower' | 'stale';

export interface CallOptions {
  /** Time for the whole call, repetitions included. Default: that of `connect`. */
  readonly deadline?: Duration;
  /** Rejects the call with the signal's reason. A write may have taken effect then. */
  readonly signal?: AbortSource;
}

export const CALL_OPTIONS = ['deadline', 'signal'];

export interface ManyOptions extends CallOptions {
  /** Called after every thousand items, and after the last. `done` includes those that `failed`. */
  readonly onProgress?: (progress: {
    readonly done: number;
    readonly failed: number;
    readonly total: number;
  }) => void;
}

export interface ReadOptions extends CallOptions {
  /** Default `linearizable`. */
  readonly consistency?: Consistency;
  /**
   * With `stale`, and only then: how old the answer may be. Default: the server's, 10 s. At most a day. With `'any'` a replica
   * answers by what it knows, also while its shard has no leader.
   */
  readonly maxStaleness?: Duration | 'any';
}

/** When a value ends: at most one of the three; none: never. */
export interface ExpiryOptions {
  /** From now. */
  readonly ttl?: Duration;
  /** Milliseconds since the Unix epoch. */
  readonly expireAt?: number;
  /** Keep the time to live that the key has. */
  readonly keepTtl?: boolean;
}

export interface WriteOptions extends CallOptions, ExpiryOptions {}

export interface ClientSettings {
  readonly endpoints: readonly string[];
  readonly deadlineMs: number;
  readonly pendingCountMax: number;
  readonly pendingBytesMax: number;
  readonly sessions: boolean;
  readonly isLazy: boolean;
  readonly hasBreakers: boolean;
  readonly logger: ClientLogger | null;
}

const DEADLINE_MS_DEFAULT = 5000;
export const DEADLINE_MS_MAX = 86_400_000;
const MAX_STALENESS_MS_MAX = 86_400_000;
const PENDING_COUNT_DEFAULT = 100_000;
const PENDING_BYTES_DEFAULT = 64 * 1024 * 1024;
const CONNECT_OPTIONS = [
  'endpoints',
  'name',
  'deadline',
  'pendingCountMax',
  'pendingBytesMax',
  'sessions',
  'tls',
  'lazy',
  'breaker',
  'logger',
  'tracing',
  'user',
  'password',
  'token',
];
const ENDPOINT = /^(\[[0-9A-Fa-f:.]+\]|[^:@\s/[\]]+):([0-9]{1,5})$/;

/** Throws INVALID_ARGUMENT. */
export function readConnectOptions(options: ConnectOptions): ClientSettings {
  if (options === undefined) throw invalidArgument('options', options, 'an object with endpoints');
  checkOptions(options, CONNECT_OPTIONS);
  const { endpoints, deadline, pendingCountMax, pendingBytesMax, logger } = options;
  readFlag('tracing', options.tracing, false);
  if (logger !== undefined)
    for (const level of ['info', 'warn'] as const) checkFunction(`logger.${level}`, logger?.[level]);
  readClientName(options.name);
  // Checked first, because the errors below quote the value, and a URL may contain a password.
  if ([endpoints].flat().some((endpoint) => typeof endpoint === 'string' && /@|:\/\//.test(endpoint))) {
    const message = 'endpoints: expected HOST:PORT addresses; pass a URL as the first argument of connect()';
    throw new QuorateError('INVALID_ARGUMENT', message, { argument: 'endpoints' });
  }
  if (!Array.isArray(endpoints)) {
    throw invalidArgument('endpoints', endpoints, "an array of addresses such as ['127.0.0.1:7600']");
  }
  if (endpoints.length === 0) {
    throw invalidArgument('endpoints', endpoints, "at least one address, such as '127.0.0.1:7600'");
  }
  for (const endpoint of endpoints as readonly unknown[]) {
    if (!isEndpoint(endpoint)) throw invalidArgument('endpoints', endpoint, 'HOST:PORT for each');
  }
  return {
    endpoints: [...new Set(endpoints as readonly string[])],
    deadlineMs:
      deadline === undefined ? DEADLINE_MS_DEFAULT : parseDuration('deadline', deadline, DEADLINE_MS_MAX),
    pendingCountMax: readInteger(
      'pendingCountMax',
      pendingCountMax ?? PENDING_COUNT_DEFAULT,
      1,
      PENDING_COUNT_LIMIT,
    ),
    pendingBytesMax: readInteger('pendingBytesMax', pendingBytesMax ?? PENDING_BYTES_DEFAULT, 1),
    sessions: readFlag('sessions', options.sessions, true),
    isLazy: readFlag('lazy', options.lazy, false),
    hasBreakers: readFlag('breaker', options.breaker, true),
    logger: logger ?? null,
  };
}

export function isEndpoint(given: unknown): boolean {
  const port = typeof given === 'string' ? Number(ENDPOINT.exec(given)?.[2] ?? 0) : 0;
  return port >= 1 && port <= 65_535;
}

/** Returns an empty string if no name is given. Throws INVALID_ARGUMENT. */
export function readClientName(given: unknown): string {
  if (given === undefined) return '';
  if (typeof given === 'string' && isClientName(given)) return given;
  throw invalidArgument('name', given, '1 to 128 printable ASCII characters without spaces');
}

/** Throws INVALID_ARGUMENT, without the value: errors get into logs. */
export function readLoginOptions(options: LoginOptions | undefined): LoginOptions {
  const { user, password, token } = options ?? {};
  const refuse = (message: string): never => {
    throw new QuorateError('INVALID_ARGUMENT', message);
  };
  for (const [name, value] of Object.entries({ user, password, token })) {
    if (value !== undefined && (typeof value !== 'string' || value === ''))
      refuse(`${name}: expected a string that is not empty`);
  }
  if (password !== undefined && token !== undefined) refuse('password and token: expected only one of them');
  if (user !== undefined && (password ?? token) === undefined) refuse('user: expected a password with it');
  return { user, password, token };
}

/** Null: without TLS. Throws INVALID_ARGUMENT. */
export function readTlsOptions(tls: unknown): { ca?: string; cert?: string; key?: string } | null {
  if (tls === undefined || tls === false) return null;
  if (tls === true) return {};
  if (typeof tls !== 'object' || tls === null)
    throw invalidArgument('tls', tls, 'true, or an object with ca');
  checkOptions(tls, ['ca', 'cert', 'key']);
  const { ca, cert, key } = tls as Readonly<Record<string, unknown>>;
  if ((cert === undefined) !== (key === undefined)) {
    throw invalidArgument('tls', Object.keys(tls), 'cert and key together');
  }
  const given = Object.entries({ ca, cert, key }).filter(([, value]) => value !== undefined);
  return Object.fromEntries(given.map(([name, value]) => [name, readPathOrPem(`tls.${name}`, value)]));
}

/** Throws INVALID_ARGUMENT, without the value: it may be a private key. */
function readPathOrPem(name: string, given: unknown): string {
  const text = isBytes(given) ? decodeUtf8(given) : typeof given === 'string' ? given : '';
  // OpenSSL writes comments before the first block.
  const begin = text.indexOf('-----BEGIN');
  if (begin >= 0) return text.slice(begin);
  if (typeof given === 'string' && given !== '') return given;
  const message = `${name}: expected the path of a file in PEM, or its content as a string or Buffer`;
  throw new QuorateError('INVALID_ARGUMENT', message, { argument: name });
}

const CONSISTENCIES: ReadonlyMap<unknown, ConsistencyNumber> = new Map([
  ['linearizable', ConsistencyNumber.linearizable],
  ['lease', ConsistencyNumber.lease],
  ['stale', ConsistencyNumber.stale],
  ['follower', ConsistencyNumber.follower],
  ['quorum', ConsistencyNumber.quorum],
]);

/** Throws INVALID_ARGUMENT. */
export function readConsistency(given: unknown): ConsistencyNumber {
  if (given === undefined) return ConsistencyNumber.linearizable;
  const consistency = CONSISTENCIES.get(given);
  if (consistency === undefined) {
    throw invalidArgument('consistency', given, "'linearizable', 'quorum', 'lease', 'follower' or 'stale'");
  }
  return consistency;
}

/** In milliseconds; 0: not given. Throws INVALID_ARGUMENT. */
export function readMaxStaleness(given: unknown, consistency: ConsistencyNumber): number {
  if (given === undefined) return 0;
  if (consistency !== ConsistencyNumber.stale) {
    throw invalidArgument('maxStaleness', given, "no value unless consistency is 'stale'");
  }
  return given === 'any' ? ANY_STALENESS_MS : parseDuration('maxStaleness', given, MAX_STALENESS_MS_MAX);
}

/** Deadline and signal alone, for the calls that a method makes. */
export function callOptionsOf({ deadline, signal }: CallOptions = {}): CallOptions {
  return { ...(deadline !== undefined && { deadline }), ...(signal !== undefined && { signal }) };
}

/** Throws INVALID_ARGUMENT if it is no signal. */
export function readSignal(given: unknown): AbortSource | null {
  if (given === undefined) return null;
  const isSignal =
    typeof given === 'object' && given !== null && 'aborted' in given && 'addEventListener' in given;
  if (!isSignal) throw invalidArgument('signal', given, 'an AbortSignal');
  return given as AbortSource;
}
