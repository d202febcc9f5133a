/**
 * Validates the options of namespaces and their calls, and fills in defaults. Invalid options throw INVALID_ARGUMENT.
 */
import { CALL_OPTIONS, readSignal, type CallOptions } from '../client-options.js';
import type { AbortSource } from '../calls/waits.js';
import {
  readName,
  checkFunction,
  checkOptions,
  invalidArgument,
  parseDuration,
  readChoice,
  readInteger,
} from '../arguments.js';
import type { LoadOptions, MethodStats, NamespaceOptions } from './namespace.js';
import type { ValueCoderOptions } from './value-coder.js';

const STALENESS = ['maxStale', 'onUnavailable'];
export const LIFETIME = ['ttl', 'jitter', 'staleWhileRevalidate', 'staleIfError', 'tags'];
const LOADER = ['loadTimeout', 'wait', 'refreshAhead', 'negativeTtl'];
export const GET_OPTIONS = [...CALL_OPTIONS, ...STALENESS];
export const SET_OPTIONS = [...CALL_OPTIONS, ...LIFETIME];
export const LOAD_OPTIONS = [...GET_OPTIONS, ...LIFETIME, ...LOADER];
export const NAMESPACE_OPTIONS = [
  ...[...LIFETIME, ...STALENESS, ...LOADER],
  ...['version', 'codec', 'schema', 'onUnreadable', 'compressOver', 'near', 'prefetch', 'loaderBreaker'],
];

/**
 * An internal option of `getOrLoad`, set by `warm`: a value that is due for a refresh is loaded before the call
 * returns.
 */
export const WAITS_FOR_REFRESH = Symbol('waits for refresh');

/** An internal option of `getOrLoad`, set by `wrap`: the counters of the method that was called. */
export const METHOD_COUNTS = Symbol('method counts');
export type MethodCounts = Record<keyof MethodStats, number>;

const CODECS = ['structured', 'json', 'msgpack', 'bytes'] as const;
/** The names that a custom codec can't have. The default codec stores strings and numbers as `string` and `number`. */
const RESERVED_CODECS: readonly string[] = [...CODECS, 'string', 'number'];
export const TAGS_MAX = 16;
const NEAR_BYTES_DEFAULT = 32 * 1024 * 1024;
const DAY_MS = 86_400_000;
const UNIT_BYTES: Readonly<Record<string, number>> = { kb: 2 ** 10, mb: 2 ** 20, gb: 2 ** 30 };

/** The effective options of one call. Durations that aren't set are 0, except `ttlMs`, which is Infinity. */
export interface Policy {
  readonly ttlMs: number;
  readonly jitter: number;
  readonly revalidateMs: number;
  readonly ifErrorMs: number;
  readonly tags: readonly string[];
  readonly maxStaleMs: number;
  readonly onUnavailable: 'throw' | 'miss' | 'stale';
  readonly loadTimeoutMs: number;
  readonly waitMs: number;
  readonly refreshAheadMs: number;
  readonly negativeTtlMs: number;
  readonly waitsForRefresh: boolean;
  readonly methodCounts: MethodCounts | null;
  /** The options for requests to the cluster. */
  readonly call: CallOptions;
  readonly signal: AbortSource | null;
}

export const DEFAULT_POLICY: Policy = {
  ttlMs: Infinity,
  jitter: 0,
  revalidateMs: 0,
  ifErrorMs: 0,
  tags: [],
  maxStaleMs: 1000,
  onUnavailable: 'throw',
  loadTimeoutMs: 10_000,
  waitMs: 0,
  refreshAheadMs: 0,
  negativeTtlMs: 0,
  waitsForRefresh: false,
  methodCounts: null,
  call: {},
  signal: null,
};

export interface NamespaceSettings extends ValueCoderOptions {
  readonly policy: Policy;
  /** Empty if there is none. */
  readonly version: string;
  readonly onUnreadable: 'throw' | 'miss';
  /** 0 if there is no near cache. */
  readonly nearBytesMax: number;
  readonly prefetch: ((key: string, value: unknown) => unknown) | null;
  readonly loaderBreaker: { readonly failures: number; readonly pauseMs: number } | null;
}

export function readNamespaceOptions(options: NamespaceOptions<unknown> = {}): NamespaceSettings {
  checkOptions(options, NAMESPACE_OPTIONS);
  const { codec, schema, compressOver, prefetch, near = false, loaderBreaker = false } = options;
  if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function') {
    throw invalidArgument('schema', schema, 'a Standard Schema, such as a Zod, Valibot or ArkType schema');
  }
  const nearOptions = readSwitch('near', near, ['bytesMax']);
  if (prefetch !== undefined) {
    checkFunction('prefetch', prefetch);
    if (nearOptions === null) throw invalidArgument('near', near, 'a near cache, which prefetch needs');
  }
  const breaker = readSwitch('loaderBreaker', loaderBreaker, ['failures', 'pause']);
  return {
    policy: readPolicy(DEFAULT_POLICY, options),
    onUnreadable: readChoice('onUnreadable', options.onUnreadable, ['throw', 'miss']),
    version: readNamespaceVersion(options.version),
    codec: readCodec(codec),
    schema: schema ?? null,
    compressOverBytes: compressOver === undefined ? Infinity : parseSize('compressOver', compressOver),
    nearBytesMax:
      nearOptions === null ? 0 : parseSize('near.bytesMax', nearOptions['bytesMax'] ?? NEAR_BYTES_DEFAULT),
    prefetch: prefetch ?? null,
    loaderBreaker: breaker && {
      failures: readInteger('loaderBreaker.failures', breaker['failures'] ?? 5, 1),
      pauseMs: parseDuration('loaderBreaker.pause', breaker['pause'] ?? 10_000),
    },
  };
}

/** Applies the options on top of `base`. Tags are added to the tags of `base`. */
export function readPolicy(base: Policy, options: LoadOptions): Policy {
  const time = (name: keyof LoadOptions, byDefault: number, maxMs?: number): number =>
    options[name] === undefined ? byDefault : parseDuration(name, options[name], maxMs);
  const timeOrZero = (name: keyof LoadOptions, byDefault: number): number =>
    options[name] === 0 ? 0 : time(name, byDefault);
  const { jitter = base.jitter, onUnavailable = base.onUnavailable, tags, deadline } = options;
  if (typeof jitter !== 'number' || !(jitter >= 0 && jitter <= 1))
    throw invalidArgument('jitter', jitter, 'a number from 0 to 1');
  const policy = {
    ttlMs: time('ttl', base.ttlMs),
    jitter,
    revalidateMs: timeOrZero('staleWhileRevalidate', base.revalidateMs),
    ifErrorMs: timeOrZero('staleIfError', base.ifErrorMs),
    tags: tags === undefined ? base.tags : readTags(base.tags, tags),
    maxStaleMs: timeOrZero('maxStale', base.maxStaleMs),
    onUnavailable: readChoice('onUnavailable', onUnavailable, ['throw', 'miss', 'stale']),
    loadTimeoutMs: time('loadTimeout', base.loadTimeoutMs, DAY_MS),
    waitMs: time('wait', base.waitMs),
    refreshAheadMs: timeOrZero('refreshAhead', base.refreshAheadMs),
    negativeTtlMs: timeOrZero('negativeTtl', base.negativeTtlMs),
    waitsForRefresh: WAITS_FOR_REFRESH in options,
    methodCounts: METHOD_COUNTS in options ? (options[METHOD_COUNTS] as MethodCounts | null) : null,
    call: deadline === undefined ? base.call : { deadline: time('deadline', 0, DAY_MS) },
    signal: readSignal(options.signal),
  };
  const isAlwaysDue = policy.refreshAheadMs > 0 && policy.refreshAheadMs >= policy.ttlMs * (1 - jitter);
  if (isAlwaysDue)
    throw invalidArgument('refreshAhead', policy.refreshAheadMs, 'less than ttl minus its jitter');
  return policy;
}

export function readKey(key: unknown): string {
  if (typeof key === 'string' ? key.isWellFormed() : Number.isFinite(key)) return String(key);
  throw invalidArgument('key', key, 'a well-formed string or a finite number');
}

function readTags(base: readonly string[], given: unknown): string[] {
  if (!Array.isArray(given)) throw invalidArgument('tags', given, 'an array of strings');
  const tags = [...new Set([...base, ...given.map((tag) => readName('tags', tag))])];
  if (tags.length > TAGS_MAX) throw invalidArgument('tags', tags.length, `at most ${TAGS_MAX} tags`);
  return tags;
}

function readNamespaceVersion(given: unknown): string {
  if (given === undefined) return '';
  return typeof given === 'number' ? String(readInteger('version', given, 0)) : readName('version', given);
}

function readCodec(codec: NamespaceOptions<unknown>['codec']): ValueCoderOptions['codec'] {
  if (typeof codec !== 'object' || codec === null) return readChoice('codec', codec, CODECS);
  const isOwnName = !RESERVED_CODECS.includes(readName('codec.name', codec.name));
  if (isOwnName && typeof codec.encode === 'function' && typeof codec.decode === 'function') return codec;
  throw invalidArgument(
    'codec',
    codec,
    'an object with encode, decode, and a name that no built-in codec has',
  );
}

/**
 * Reads an option that is false, true, or an object. Returns null for false, an empty object for true, and otherwise
 * the object.
 */
function readSwitch(
  name: string,
  given: unknown,
  known: readonly string[],
): Readonly<Record<string, unknown>> | null {
  if (typeof given === 'boolean') return given ? {} : null;
  if (typeof given !== 'object' || given === null) {
    throw invalidArgument(name, given, `true, false, or an object with ${known.join(', ')}`);
  }
  checkOptions(given, known);
  return given as Readonly<Record<string, unknown>>;
}

function parseSize(name: string, given: unknown): number {
  const [, digits, unit = ''] =
    (typeof given === 'string' ? /^([0-9]{1,9})(kb|mb|gb)$/.exec(given) : null) ?? [];
  const bytes = digits === undefined ? given : Number(digits) * (UNIT_BYTES[unit] ?? NaN);
  if (typeof bytes === 'number' && Number.isSafeInteger(bytes) && bytes >= 0) return bytes;
  throw invalidArgument(
    name,
    given,
    "an integer number of bytes, or a size such as '512kb', '64mb' or '1gb'",
  );
}
