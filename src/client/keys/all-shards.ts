/**
 * Calls that go through all shards: scans, deleting by prefix, and clearing.
 *
 * Shards keep their keys in the order of hashes. So a scan in the order of the keys reads all keys with the prefix, and keeps
 * the lowest ones. If more are wanted than it keeps, it reads them all again for the next ones.
 */
import { ALL_SLOTS, EMPTY_BYTES, QuorateError, type SlotRange } from '../../base/index.js';
import { BatchError } from '../calls/batch-call.js';
import type { AnswerReader } from '../calls/call.js';
import { sharedDeadline, sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, readSignal, type CallOptions } from '../client-options.js';
import { checkOptions, invalidArgument, readChoice, readFlag, readInteger } from '../arguments.js';
import { decodeString, encodeKey, isLockValue, type Key } from '../keys-and-values.js';
import { clearCall, deleteCall, readCall } from './operations.js';
import { scanPages } from './scan-pages.js';

/** Keys that one page looks at. */
const PAGE_KEYS = 5000;
/** Shards that are read at the same time. */
const SHARDS_AT_ONCE = 8;
/** Keys that an ordered scan keeps from one pass over the shards. */
const PASS_KEYS_MAX = 250_000;

export interface ScanOptions extends CallOptions {
  /** Default: all keys. */
  readonly prefix?: Key;
  /** At most so many keys. */
  readonly limit?: number;
  /** Only keys behind this one: the last key of the scan before. Not with the order `none`. */
  readonly after?: Key;
  /** `key` (default): ascending by bytes. `none` needs no memory, and returns its first keys at once. */
  readonly order?: 'key' | 'none';
  /** The form of the keys. Default `string`. */
  readonly as?: 'string' | 'bytes';
}

export interface ClearOptions extends CallOptions {
  /** Deletes held locks too. That takes only one write in each shard, so it is much faster. Default false. */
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

/** Asks every shard, and all of them again if keys have moved meanwhile, or the cluster was replaced. */
export async function inAllShards<T>(
  { dispatcher: { routes } }: ClientDeps,
  ask: (shard: SlotRange) => Promise<T>,
): Promise<T[]> {
  for (;;) {
    const { changeCount } = routes;
    const answers = await Promise.all(routes.shards.map(ask));
    if (routes.changeCount === changeCount) return answers;
  }
}

export async function* scan(
  deps: ClientDeps,
  options: ScanOptions = {},
): AsyncGenerator<string | Uint8Array> {
  checkOptions(options, [...CALL_OPTIONS, 'prefix', 'limit', 'after', 'order', 'as']);
  const prefix = encodeKey(options.prefix ?? EMPTY_BYTES, 'prefix');
  const after = options.after === undefined ? null : sortable(encodeKey(options.after, 'after'));
  const isOrdered = readChoice('order', options.order, ['key', 'none']) === 'key';
  const isText = readChoice('as', options.as, ['string', 'bytes']) === 'string';
  let left = options.limit === undefined ? Infinity : readInteger('limit', options.limit, 1);
  if (after !== null && !isOrdered)
    throw invalidArgument('after', options.after, "no value with the order 'none'");

  const pages = (): AsyncIterable<readonly Uint8Array[]> => pagesOf(deps, prefix, options);
  for await (const keys of isOrdered ? inOrder(pages, after, left) : pages()) {
    for (const key of keys) {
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
    throw invalidArgument('prefix', prefix, 'at least one character; clear() deletes all keys');
  const call = sharedDeadlineIfGiven(deps, options);
  let count = 0;
  for await (const keys of pagesOf(deps, bytes, call))
    count += await deleteKeys(deps, 'deletePrefix', keys, call);
  return count;
}

/** A shard doesn't know which keys are locks, so this reads each value. */
export async function deleteAllButLocks(deps: ClientDeps, prefix: Key, options?: CallOptions): Promise<void> {
  const call = sharedDeadlineIfGiven(deps, options);
  const isNoLock: AnswerReader<boolean> = ({ found, bytes, valueStart, valueEnd }) =>
    found && !isLockValue(bytes.subarray(valueStart, valueEnd));
  for await (const keys of pagesOf(deps, encodeKey(prefix, 'prefix'), call)) {
    const mayGo = await deps.runner
      .runMany('clear', call, () => ({
        keys,
        callOf: (index) => readCall(keys[index] as Key, undefined, isNoLock),
      }))
      .catch(allowUnreadable);
    await deleteKeys(
      deps,
      'clear',
      keys.filter((_, index) => mayGo[index]),
      call,
    );
  }
}

/** A collection, or a value that is too large to be read, isn't a lock. Any other failure is thrown again. */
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
  // Without a map only: an `await` would let the calls after this one go first.
  if (!dispatcher.routes.isKnown) await untilMapIsKnown(deps, call);
  await runner.runAsBarrier((barrier) =>
    inAllShards(deps, ({ firstSlot }) => runner.run('clear', call, () => clearCall(firstSlot, barrier))),
  );
}

/** Returns how many of them existed. */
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

/** All keys with the prefix, each once, in lists that are not empty. */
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

/** A character for each byte: such strings are small, and sort as the bytes do. */
function sortable(key: Uint8Array): string {
  return String.fromCharCode.apply(null, key as unknown as number[]);
}
