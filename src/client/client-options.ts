/** Types, validation and defaults for the options of `connect` and of individual calls. */
import { ANY_STALENESS_MS, decodeUtf8, isBytes, QuorateError } from '../foundation/base/index.js';
import type { LoginOptions } from '../foundation/ports/index.js';
import { Consistency as ConsistencyNumber, isClientName } from '../foundation/cache-codec/index.js';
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

/** The options of `connect`. An unknown or invalid option rejects with INVALID_ARGUMENT. */
export interface ConnectOptions extends LoginOptions {
  /** The gRPC addresses of one or more nodes, as `HOST:PORT`. The client discovers the other nodes. */
  readonly endpoints: readonly string[];
  /**
   * The zone that this client runs in, as in the nodes' `zone` label. Reads then go to that zone's replicas while they are
   * healthy. Default: reads go to the leaders.
   */
  readonly zone?: string;
  /**
   * Identifies this client in the console's client list and in the slow log. 1 to 128 printable ASCII characters, no
   * spaces.
   */
  readonly name?: string;
  /**
   * The timeout for `connect`, and the default for every call. Maximum 1 day. The default is 5 s, which doesn't include
   * the time that a call other than `get` waits for a long request in its shard.
   */
  readonly deadline?: Duration;
  /** The maximum number of pending calls. Further calls reject with OVERLOADED. Default 100,000, maximum 131,072. */
  readonly pendingCountMax?: number;
  /** The maximum total size of the keys and values in pending calls, plus 64 bytes per call. Default 64 MiB. */
  readonly pendingBytesMax?: number;
  /**
   * Sends writes in a session, so that a write with an unknown outcome can be retried without being applied twice. If
   * false, such a write fails immediately with OUTCOME_UNKNOWN. Default true.
   */
  readonly sessions?: boolean;
  /** Encrypts all connections. `true` trusts the CAs built into Node.js. Default: no encryption. */
  readonly tls?: boolean | ClientTlsOptions;
  /**
   * Makes `connect` resolve immediately, even if the cluster is down. Calls then wait for the cluster until their
   * deadlines. Default false.
   */
  readonly lazy?: boolean;
  /** Makes calls fail immediately with UNAVAILABLE while their shard is known to be unavailable. Default true. */
  readonly breaker?: boolean;
  /**
   * Receives connection changes, and failures that no call reports, such as a failed background load. Default: no
   * logging.
   */
  readonly logger?: ClientLogger;
  /**
   * Creates an OpenTelemetry span for each call and loader, and propagates its context to the cluster. Default false.
   */
  readonly tracing?: boolean;
}

/**
 * Each option is the path of a PEM file, or PEM content as text or bytes. New connections pick up changes to the files.
 */
export interface ClientTlsOptions {
  /** The CA that issued the nodes' certificates. Default: the CAs built into Node.js. */
  readonly ca?: string | Uint8Array;
  /** This client's certificate and private key, for clusters that require mutual TLS. */
  readonly cert?: string | Uint8Array;
  /** The private key of `cert`. */
  readonly key?: string | Uint8Array;
}

/**
 * The consistency of a read.
 *
 * - `linearizable` returns the last acknowledged value. It uses a lease if the cluster's `reads` setting is `lease`.
 * - `quorum` does too, but never relies on clocks.
 * - `stale` returns data that is out of date by at most `maxStaleness`. It isn't ordered with this client's calls that
 *   are still in flight.
 */
export type Consistency = 'linearizable' | 'quorum' | 'stale';

/** The options that every call accepts. */
export interface CallOptions {
  /** The timeout for the whole call, including retries. Default: the client's `deadline`. */
  readonly deadline?: Duration;
  /** Rejects the call with the signal's reason. An aborted write may still take effect. */
  readonly signal?: AbortSource;
}

/** Marks the options of a step whose `deadline` is what remains of the default deadline. */
export const DEFAULT_DEADLINE = Symbol('default deadline');

export const CALL_OPTIONS = ['deadline', 'signal'];

/** The options of `getMany`, `setMany` and `deleteMany`. */
export interface ManyOptions extends CallOptions {
  /** Called after every 1,000 items, and after the last item. `done` includes the `failed` items. */
  readonly onProgress?: (progress: {
    readonly done: number;
    readonly failed: number;
    readonly total: number;
  }) => void;
}

/** The options of a read outside a namespace. */
export interface ReadOptions extends CallOptions {
  /** Default `linearizable`. */
  readonly consistency?: Consistency;
  /**
   * How far out of date the value may be, for reads with `consistency: 'stale'`. Default 10 s (set by the server),
   * maximum 1 day. With `'any'`, a replica returns whatever it has, even while its shard has no leader.
   */
  readonly maxStaleness?: Duration | 'any';
}

/** When a value expires. Pass at most one of these options. Without any, the value doesn't expire. */
export interface ExpiryOptions {
  /** Expires the value after this duration. */
  readonly ttl?: Duration;
  /** Expires the value at this time, in milliseconds since the Unix epoch. */
  readonly expireAt?: number;
  /** Keeps the key's current TTL. */
  readonly keepTtl?: boolean;
}

export interface WriteOptions extends CallOptions, ExpiryOptions {}

export interface ClientSettings {
  readonly endpoints: readonly string[];
  readonly zone: string;
  readonly deadlineMs: number;
  /** True unless the application has chosen `deadlineMs`. */
  readonly hasDefaultDeadline: boolean;
  readonly pendingCountMax: number;
  readonly pendingBytesMax: number;
  readonly sessions: boolean;
  readonly isLazy: boolean;
  readonly hasBreakers: boolean;
  readonly logger: ClientLogger | null;
}

export const DEADLINE_MS_DEFAULT = 5000;
export const DEADLINE_MS_MAX = 86_400_000;
const MAX_STALENESS_MS_MAX = 86_400_000;
const PENDING_COUNT_DEFAULT = 100_000;
const PENDING_BYTES_DEFAULT = 64 * 1024 * 1024;
const CONNECT_OPTIONS = [
  'endpoints',
  'zone',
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
  if (options === undefined) throw invalidArgument('options', options, 'a URL, or an object with endpoints');
  checkOptions(options, CONNECT_OPTIONS);
  const { endpoints, deadline, pendingCountMax, pendingBytesMax, logger, zone = '' } = options;
  if (typeof zone !== 'string') throw invalidArgument('zone', zone, "the value of the nodes' zone label");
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
    if (!isEndpoint(endpoint))
      throw invalidArgument('endpoints', endpoint, 'an address in the form HOST:PORT');
  }
  return {
    endpoints: [...new Set(endpoints as readonly string[])],
    zone,
    hasDefaultDeadline: deadline === undefined,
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

/** Throws INVALID_ARGUMENT. The message leaves out the value, because errors end up in logs. */
export function readLoginOptions(options: LoginOptions | undefined): LoginOptions {
  const { user, password, token } = options ?? {};
  const reject = (message: string): never => {
    throw new QuorateError('INVALID_ARGUMENT', message);
  };
  for (const [name, value] of Object.entries({ user, password, token })) {
    if (value !== undefined && (typeof value !== 'string' || value === ''))
      reject(`${name}: expected a non-empty string`);
  }
  if (password !== undefined && token !== undefined) reject('password and token: expected only one of them');
  if (user !== undefined && (password ?? token) === undefined)
    reject('user: a password or token is required with a user name');
  return { user, password, token };
}

/** Returns null if TLS is off. Throws INVALID_ARGUMENT. */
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

/** Throws INVALID_ARGUMENT. The message leaves out the value, because it may be a private key. */
function readPathOrPem(name: string, given: unknown): string {
  const text = isBytes(given) ? decodeUtf8(given) : typeof given === 'string' ? given : '';
  // Skip the comments that OpenSSL writes before the first PEM block.
  const begin = text.indexOf('-----BEGIN');
  if (begin >= 0) return text.slice(begin);
  if (typeof given === 'string' && given !== '') return given;
  const message = `${name}: expected the path of a PEM file, or PEM content as a string or Buffer`;
  throw new QuorateError('INVALID_ARGUMENT', message, { argument: name });
}

const CONSISTENCIES: ReadonlyMap<unknown, ConsistencyNumber> = new Map([
  ['linearizable', ConsistencyNumber.linearizable],
  ['stale', ConsistencyNumber.stale],
  ['quorum', ConsistencyNumber.quorum],
]);

/** Throws INVALID_ARGUMENT. */
export function readConsistency(given: unknown): ConsistencyNumber {
  if (given === undefined) return ConsistencyNumber.linearizable;
  const consistency = CONSISTENCIES.get(given);
  if (consistency === undefined)
    throw invalidArgument('consistency', given, "'linearizable', 'quorum' or 'stale'");
  return consistency;
}

/** Returns milliseconds, or 0 if the option isn't set. Throws INVALID_ARGUMENT. */
export function readMaxStaleness(given: unknown, consistency: ConsistencyNumber): number {
  if (given === undefined) return 0;
  if (consistency !== ConsistencyNumber.stale) {
    throw invalidArgument('maxStaleness', given, "no value unless consistency is 'stale'");
  }
  return given === 'any' ? ANY_STALENESS_MS : parseDuration('maxStaleness', given, MAX_STALENESS_MS_MAX);
}

/** Extracts the deadline and signal, for the calls that a method makes internally. */
export function callOptionsOf(options: CallOptions = {}): CallOptions {
  const { deadline, signal } = options;
  return {
    ...(deadline !== undefined && { deadline }),
    ...(DEFAULT_DEADLINE in options && { [DEFAULT_DEADLINE]: true }),
    ...(signal !== undefined && { signal }),
  };
}

/** Throws INVALID_ARGUMENT if the value isn't a signal. */
export function readSignal(given: unknown): AbortSource | null {
  if (given === undefined) return null;
  const isSignal =
    typeof given === 'object' && given !== null && 'aborted' in given && 'addEventListener' in given;
  if (!isSignal) throw invalidArgument('signal', given, 'an AbortSignal');
  return given as AbortSource;
}
