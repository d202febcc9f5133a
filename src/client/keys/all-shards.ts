/**
 * Calls that visit all shards: scanning, deleting by prefix, and clearing.
 *
 * Shards store their keys in hash order. So a sorted scan reads all keys with the prefix, and keeps the lowest ones. If
 * the caller wants more keys than one pass keeps, the scan reads all keys again.
 */
import { ALL_SLOTS, EMPTY_BYTES, QuorateError, type SlotRange } from '../../base/index.js';
import { BatchError } from '../calls/batch-call.js';
import type { ReplyReader } from '../calls/call.js';
import { sharedDeadline, sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, readSignal, type CallOptions } from '../client-options.js';
import { checkOptions, invalidArgument, readChoice, readFlag, readInteger } from '../arguments.js';
import { decodeString, exactTextOf, encodeKey, isLockValue, type Key } from '../keys-and-values.js';
import { clearCall, deleteCall, readCall } from './operations.js';
import { scanPages } from './scan-pages.js';

/** The number of keys that a shard examines for one page of a scan. */
const PAGE_KEYS = 5000;
/** The number of shards that are read concurrently. */
const SHARDS_AT_ONCE = 8;
/** The number of keys that a sorted scan keeps from one pass over the shards. */
const PASS_KEYS_MAX = 250_000;

export interface ScanOptions extends CallOptions {
  /** Default: all keys. */
  readonly prefix?: Key;
  /** The maximum number of keys to return. */
  readonly limit?: number;
  /** Resumes after this key, usually the last key of the previous scan. Not allowed with `order: 'none'`. */
  readonly after?: Key;
  /** `key` (default) sorts by bytes, ascending. `none` buffers nothing, and returns the first keys immediately. */
  readonly order?: 'key' | 'none';
  /** The format of the keys. Default `string`, which rejects with WRONG_TYPE at a key that isn't valid UTF-8. */
  readonly as?: 'string' | 'bytes';
}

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
  checkOptions(options, [...CALL_OPTIONS, 'prefix', 'limit', 'after', 'order', 'as']);
  const prefix = encodeKey(options.prefix ?? EMPTY_BYTES, 'prefix');
  const after = options.after === undefined ? null : sortable(encodeKey(options.after, 'after'));
  const isOrdered = readChoice('order', options.order, ['key', 'none']) === 'key';
  const isText = readChoice('as', options.as, ['string', 'bytes']) === 'string';
  let left = options.limit === undefined ? Infinity : readInteger('limit', options.limit, 1);
  if (after !== null && !isOrdered)
    throw invalidArgument('after', options.after, "no value when order is 'none'");

  const pages = (): AsyncIterable<readonly Uint8Array[]> => pagesOf(deps, prefix, options);
  for await (const keys of isOrdered ? inOrder(pages, after, left) : pages()) {
    for (const key of keys) {
      if (skipsBinaryKeys && exactTextOf(key) === null) continue;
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
    found && !isLockValue(bytes.subarray(valueStart, valueEnd));
  for await (const keys of pagesOf(deps, encodeKey(prefix, 'prefix'), call)) {
    const mayDelete = await deps.runner
      .runMany('clear', call, () => ({
        keys,
        callOf: (index) => readCall(keys[index] as Key, undefined, isNoLock),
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
  pages: () => AsyncIterable<readonly Uint8Array[]>,
  after: string | null,
  limit: number,
): AsyncGenerator<readonly Uint8Array[]> {
  const count = Math.min(limit, PASS_KEYS_MAX);
  for (;;) {
    let lowest: string[] = [];
    for await (const keys of pages()) {
      for (const key of keys.map(sortable)) if (after === null || key > after) lowest.push(key);
      if (lowest.length > 2 * count) lowest = lowest.sort().slice(0, count);
    }
    lowest = lowest.sort().slice(0, count);
    for (const key of lowest) yield [Uint8Array.from(key, (character) => character.charCodeAt(0))];
    if (lowest.length < count) return;
    after = lowest.at(-1) as string;
  }
}

/** Converts a key to a string with one character per byte. Such strings are compact, and sort in byte order. */
function sortable(key: Uint8Array): string {
  return String.fromCharCode.apply(null, key as unknown as number[]);
}
