/** Calls that visit all shards: scanning, deleting by prefix, and clearing. */
import {
  ALL_SLOTS,
  decodeExactUtf8,
  EMPTY_BYTES,
  isLockValue,
  QuorateError,
  type SlotRange,
} from '../../foundation/base/index.js';
import { RangeScan, type RangeQuery } from '../../foundation/cache-codec/index.js';
import { BatchError } from '../calls/batch-call.js';
import type { ReplyReader } from '../calls/call.js';
import { Polling, sharedDeadline, sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, readSignal, type CallOptions } from '../client-options.js';
import { clusterWasReplaced, deadlinePassed } from '../connections/operation.js';
import { checkOptions, invalidArgument, readChoice, readFlag, readInteger } from '../arguments.js';
import { decodeString, encodeKey, type Key } from '../keys-and-values.js';
import { clearCall, deleteCall, pageCall, readCall } from './operations.js';
import { scanPages } from './scan-pages.js';

/** The number of keys that a shard examines for one page of a scan. */
const PAGE_KEYS = 5000;
/** The number of shards that are read concurrently. */
const SHARDS_AT_ONCE = 8;
/** The size of the keys that a sorted scan keeps from one pass over the shards. */
const PASS_BYTES = 32 * 1024 * 1024;
/** The options that need a sorted scan. */
export const RANGE_OPTIONS = ['start', 'end', 'after', 'direction'] as const;

/** The options of `cache.scan`. `deadline` applies to each page. */
export interface ScanOptions extends CallOptions {
  /** Default: all keys. */
  readonly prefix?: Key;
  /** The lowest key to return, in either direction. */
  readonly start?: Key;
  /** Returns only keys that sort before this one, in either direction. */
  readonly end?: Key;
  /** Default `ascending`. */
  readonly direction?: 'ascending' | 'descending';
  /** The maximum number of keys to return. */
  readonly limit?: number;
  /** Resumes after this key in the scan's direction. It is usually the last key of the previous scan. */
  readonly after?: Key;
  /**
   * `key` (default) sorts by bytes. `none` buffers nothing and returns the first keys immediately, but doesn't allow
   * `start`, `end`, `after` or `direction`.
   */
  readonly order?: 'key' | 'none';
  /** The format of the keys. Default `string`, which rejects with WRONG_TYPE at a key that isn't valid UTF-8. */
  readonly as?: 'string' | 'bytes';
}

/** The options of `cache.clear`. */
export interface ClearOptions extends CallOptions {
  /** Also deletes held locks. This takes only one write per shard, so it is much faster. Default false. */
  readonly locks?: boolean;
}

/** Rejects with UNAVAILABLE if no node has sent the shard map by the deadline. */
async function untilMapIsKnown(deps: ClientDeps, options: CallOptions | undefined): Promise<void> {
  const { dispatcher, runner, waits } = deps;
  if (dispatcher.routes.isKnown) return;
  const late = (): Error =>
    new QuorateError('UNAVAILABLE', `no cluster was found (${dispatcher.lastFailure})`);
  await waits.within(deps.mapIsKnown, runner.timeoutOf(options), late, readSignal(options?.signal));
}

/** Queries every shard. It starts over if keys move or the cluster is replaced in the meantime. */
export async function inAllShards<T>(
  { dispatcher: { routes } }: ClientDeps,
  ask: (shard: SlotRange) => Promise<T>,
): Promise<T[]> {
  for (;;) {
    const { changeCount } = routes;
    const replies = await Promise.all(routes.shards.map(ask));
    if (routes.changeCount === changeCount) return replies;
  }
}

/** `skipsBinaryKeys` is for a namespace, to which only keys that are text belong. */
export async function* scan(
  deps: ClientDeps,
  options: ScanOptions = {},
  skipsBinaryKeys = false,
): AsyncGenerator<string | Uint8Array> {
  checkOptions(options, [...CALL_OPTIONS, ...RANGE_OPTIONS, 'prefix', 'limit', 'order', 'as']);
  const prefix = encodeKey(options.prefix ?? EMPTY_BYTES, 'prefix');
  const [start, end, after] = (['start', 'end', 'after'] as const).map((name) =>
    options[name] === undefined ? undefined : encodeKey(options[name], name),
  );
  const isDescending =
    readChoice('direction', options.direction, ['ascending', 'descending']) === 'descending';
  const isOrdered = readChoice('order', options.order, ['key', 'none']) === 'key';
  const isText = readChoice('as', options.as, ['string', 'bytes']) === 'string';
  let left = options.limit === undefined ? Infinity : readInteger('limit', options.limit, 1);
  for (const name of RANGE_OPTIONS)
    if (!isOrdered && options[name] !== undefined)
      throw invalidArgument(name, options[name], "no value when order is 'none'");

  const query = { prefix, start, end, after, isDescending, count: left, passBytes: PASS_BYTES };
  for await (const keys of isOrdered ? inOrder(deps, query, options) : pagesOf(deps, prefix, options)) {
    for (const key of keys) {
      if (skipsBinaryKeys && decodeExactUtf8(key) === null) continue;
      yield isText ? decodeString(key, 0, key.length) : key.slice();
      if (--left === 0) return;
    }
  }
}

/** Returns how many keys it deleted. */
export async function deletePrefix(deps: ClientDeps, prefix: Key, options?: CallOptions): Promise<number> {
  checkOptions(options, CALL_OPTIONS);
  const bytes = encodeKey(prefix, 'prefix');
  if (bytes.length === 0)
    throw invalidArgument('prefix', prefix, 'a non-empty prefix (use clear() to delete all keys)');
  const call = sharedDeadlineIfGiven(deps, options);
  let count = 0;
  for await (const keys of pagesOf(deps, bytes, call))
    count += await deleteKeys(deps, 'deletePrefix', keys, call);
  return count;
}

/**
 * Deletes the keys with this prefix, except held locks. Shards can't distinguish locks from other keys, so this reads
 * each value.
 */
export async function deleteAllButLocks(deps: ClientDeps, prefix: Key, options?: CallOptions): Promise<void> {
  const call = sharedDeadlineIfGiven(deps, options);
  const isNoLock: ReplyReader<boolean> = ({ found, bytes, valueStart, valueEnd }) =>
    found && !isLockValue(bytes, valueStart, valueEnd);
  for await (const keys of pagesOf(deps, encodeKey(prefix, 'prefix'), call)) {
    const mayDelete = await deps.runner
      .runMany('clear', call, () => ({
        keys,
        callOf: (index) => readCall(keys[index] as Key, undefined, isNoLock).asUncounted(),
      }))
      .catch(allowUnreadable);
    await deleteKeys(
      deps,
      'clear',
      keys.filter((_, index) => mayDelete[index]),
      call,
    );
  }
}

/**
 * Takes the error of a batch read in which some keys failed, and returns whether each key may be deleted. A collection,
 * or a value that is too large to read, isn't a lock and may be deleted. Any other failure is rethrown.
 */
function allowUnreadable(error: unknown): boolean[] {
  if (!(error instanceof BatchError)) throw error;
  return error.results.map((result) => {
    if (!result.ok && result.error.code !== 'TOO_LARGE' && result.error.code !== 'WRONG_TYPE') throw error;
    return !result.ok || result.value === true;
  });
}

export async function clear(deps: ClientDeps, options?: ClearOptions): Promise<void> {
  checkOptions(options, [...CALL_OPTIONS, 'locks']);
  if (!readFlag('locks', options?.locks, false)) return deleteAllButLocks(deps, EMPTY_BYTES, options);
  const call = sharedDeadline(deps, options);
  const { dispatcher, runner } = deps;
  // Await only if the map is missing, because an `await` lets later calls be sent before this clear.
  if (!dispatcher.routes.isKnown) await untilMapIsKnown(deps, call);
  await runner.runAsBarrier((barrier) =>
    inAllShards(deps, ({ firstSlot }) => runner.run('clear', call, () => clearCall(firstSlot, barrier))),
  );
}

/** Returns how many of the keys existed. */
async function deleteKeys(
  deps: ClientDeps,
  name: string,
  keys: readonly Key[],
  options: CallOptions,
): Promise<number> {
  const existed = await deps.runner.runMany(name, options, () => ({
    keys,
    callOf: (index) => deleteCall(keys[index] as Key),
  }));
  return existed.filter(Boolean).length;
}

/** Yields each key with the prefix once, in non-empty pages. */
async function* pagesOf(
  deps: ClientDeps,
  prefix: Uint8Array,
  options: CallOptions | undefined,
): AsyncGenerator<readonly Uint8Array[]> {
  await untilMapIsKnown(deps, options);
  const query = { name: 'scan', slots: ALL_SLOTS, database: 0, prefix, count: PAGE_KEYS };
  yield* scanPages(deps, { ...query, pagesAtOnce: SHARDS_AT_ONCE }, options);
}

async function* inOrder(
  deps: ClientDeps,
  query: Omit<RangeQuery, 'shards'>,
  options: CallOptions,
): AsyncGenerator<readonly Uint8Array[]> {
  await untilMapIsKnown(deps, options);
  const { runner } = deps;
  const { routes } = deps.dispatcher;
  const { clusterId, shards } = routes;
  const range = new RangeScan({ ...query, shards });
  let retries: Polling | null = null;
  while (!range.isDone) {
    const pages = await Promise.all(
      range.requests(SHARDS_AT_ONCE).map((request) => runner.run('scan', options, () => pageCall(request))),
    );
    if (routes.clusterId !== clusterId) throw clusterWasReplaced();
    if (range.onPages(pages) === 'restarted') {
      retries ??= new Polling(deps, runner.timeoutOf(options), readSignal(options.signal));
      if (!(await retries.next())) throw deadlinePassed('while the key placements were changing', '');
    } else if (range.hasReadAllShards) retries = null;
    for (let key = range.take(); key !== null; key = range.take()) yield [key];
  }
}
