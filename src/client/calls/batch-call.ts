/**
 * A batch call, such as `getMany` (docs/design/clients.md#flow-control). The batch passes its items to the dispatcher,
 * which sends them to the nodes. Only a limited number of items (the window) is outstanding at a time. More items
 * follow as earlier items complete, so a million items neither stall the event loop nor fill the heap. Each shard has
 * its own share of the window, so an unavailable shard doesn't delay the others.
 *
 * A later call can't overtake a waiting item on the same key, because `submitBefore` submits that item first.
 */
import {
  count,
  encodeUtf8,
  isBytes,
  QuorateError,
  recognizeInAllCopies,
  type ErrorReason,
  type GroupId,
} from '../../foundation/base/index.js';
import { OperationKind } from '../../foundation/cache-codec/index.js';
import type { Clock, Timers } from '../../foundation/ports/index.js';
import { notSentInTime, type OperationReply } from '../connections/operation.js';
import type { RouteTable } from '../connections/routing.js';
import type { OperationBatch } from '../dispatch/operation-table.js';
import { encodeCallKey, type Key } from '../keys-and-values.js';
import type { Call, ReplyReader } from './call.js';
import { GetGroup, type GetGroupOwner } from './get-group.js';
import { KeyList, NO_ITEM, OrderedList, type ItemList } from './item-lists.js';

/**
 * The number of items that the dispatcher holds at a time. It is enough to fill the send windows of several streams.
 */
const WINDOW_ITEMS = 16_384;
const SHARD_WINDOW_ITEMS_MIN = 16;
/** `onProgress` is called each time this many items complete, and after the last item. */
export const PROGRESS_ITEMS = 1000;

/**
 * The items of a batch. Their keys and values are already validated. `callOf` only rejects invalid options, which all
 * items share, so if it succeeds for one item, it succeeds for all.
 */
export interface BatchItems<T> {
  readonly keys: readonly Key[];
  /** The errors of the items that are invalid, by index. They aren't sent, and their keys may be placeholders. */
  readonly invalid?: ReadonlyMap<number, QuorateError>;
  callOf(index: number): Call<T>;
  /** Set if the calls are gets. The items that it `includes` may be read together, and then need no call. */
  readonly gets?: { readonly read: ReplyReader<T>; includes(index: number): boolean };
}

export interface BatchCallDeps<T> {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly routes: RouteTable;
  /**
   * Passes an item to the dispatcher, or throws. `hasReplied` is true if the item's shard has responded to an earlier
   * item.
   */
  submit(call: Call<T>, timeoutMs: number, hasReplied: boolean): void;
  /** Like `submit`, for a get that the dispatcher separates from its group, and accepts with `add`. */
  adopt(call: Call<T>, add: (call: Call<T>) => number): void;
  /** See `RequestDispatcher.groupOf`. */
  groupOf(key: Uint8Array): number;
  onProgress(progress: { done: number; failed: number; total: number }): void;
  /** Called when no items are left to submit. */
  onDrained(): void;
  resolve(values: T[]): void;
  reject(error: unknown): void;
}

interface ShardWindow {
  readonly shard: GroupId;
  openCount: number;
  hasReplied: boolean;
}

export class BatchCall<T> implements GetGroupOwner {
  private readonly waiting: ItemList;
  private readonly windows = new Map<GroupId, ShardWindow>();
  /** The groups that are being filled. None stays here after the method that began it. */
  private readonly groups = new Map<number, GetGroup>();
  private readonly results: ItemResult<T>[];
  private readonly beganAt: number;
  private done = 0;
  private failed = 0;
  private isFillScheduled = false;

  constructor(
    private readonly items: BatchItems<T>,
    private readonly batch: OperationBatch,
    private readonly deps: BatchCallDeps<T>,
  ) {
    const { keys } = items;
    this.waiting =
      keys.length <= WINDOW_ITEMS ? new OrderedList(keys.length) : new KeyList(keys, deps.routes);
    for (const shard of this.waiting.shards)
      this.windows.set(shard, { shard, openCount: 0, hasReplied: false });
    this.results = new Array<ItemResult<T>>(items.keys.length);
    this.beganAt = batch.repliedAt;
  }

  /** The number of items not yet passed to the dispatcher. */
  get waitingCount(): number {
    return this.waiting.count;
  }

  begin(): void {
    if (this.items.keys.length <= WINDOW_ITEMS) this.submitAll();
    else this.fillWindows();
  }

  submitAll(): void {
    const remainingMs = this.remainingMs();
    this.takeAll((item) => this.add(item, remainingMs));
  }

  /**
   * Given a later call, first submits this batch's waiting items on the same keys, so that the call can't overtake
   * them. If the call is a scan, all items are submitted, because a scan may see any key.
   */
  submitBefore({ kind, key, otherKeys }: Pick<Call<unknown>, 'kind' | 'key' | 'otherKeys'>): void {
    if (kind === OperationKind.scan) return this.submitAll();
    for (const one of [key, ...otherKeys]) {
      for (let item = this.waiting.takeOfKey(one); item !== NO_ITEM; item = this.waiting.takeOfKey(one))
        this.submit(item, this.remainingMs());
    }
    if (this.waiting.count === 0) this.deps.onDrained();
  }

  /**
   * Fails the unsubmitted items with this error. An error that isn't a `QuorateError` is an abort reason, and rejects
   * the whole call.
   */
  failWaiting(error: unknown): void {
    if (!QuorateError.is(error)) {
      this.takeAll(() => undefined);
      return this.deps.reject(error);
    }
    const result = { ok: false, error } as const;
    this.takeAll((item) => this.settle(item, result));
  }

  private takeAll(visit: (item: number) => void): void {
    const { waiting } = this;
    for (const shard of this.windows.keys()) {
      for (let item = waiting.takeOfShard(shard); item !== NO_ITEM; item = waiting.takeOfShard(shard))
        visit(item);
    }
    this.submitGroups();
    this.deps.onDrained();
  }

  private fillWindows(): void {
    const { waiting, windows } = this;
    const openMax = Math.max(SHARD_WINDOW_ITEMS_MIN, WINDOW_ITEMS / windows.size);
    const remainingMs = this.remainingMs();
    for (const { shard, openCount } of windows.values()) {
      for (let room = openMax - openCount; room > 0; room--) {
        const item = waiting.takeOfShard(shard);
        if (item === NO_ITEM) break;
        this.add(item, remainingMs);
      }
    }
    this.submitGroups();
    if (waiting.count === 0) this.deps.onDrained();
  }

  /** Refills the shards' windows once per turn of the event loop, instead of after every response. */
  private scheduleFill(): void {
    if (this.isFillScheduled || this.waiting.count === 0) return;
    this.isFillScheduled = true;
    this.deps.timers.soon(() => {
      this.isFillScheduled = false;
      if (this.remainingMs() > 0) this.fillWindows();
      else this.failWaiting(notSentInTime(null));
    });
  }

  private remainingMs(): number {
    const { isForAll, repliedAt, timeoutMs } = this.batch;
    return (isForAll ? this.beganAt : repliedAt) + timeoutMs - this.deps.clock.monoMs();
  }

  /** Submits the item, or puts it in a group. */
  private add(item: number, remainingMs: number): void {
    const { gets, invalid, keys } = this.items;
    if (gets?.includes(item) !== true || invalid?.has(item) === true) return this.submit(item, remainingMs);
    const key = encodeCallKey(keys[item]);
    const id = this.deps.groupOf(key);
    if (id < 0) return this.submit(item, remainingMs);
    const group = this.groups.get(id);
    if (group === undefined) return void this.groups.set(id, new GetGroup(item, this));
    group.add(item, key);
    this.windowOf(item).openCount++;
    if (!group.isFull) return;
    this.groups.delete(id);
    this.submit(group.firstItem, remainingMs, group);
  }

  private submitGroups(): void {
    if (this.groups.size === 0) return;
    const groups = [...this.groups.values()];
    this.groups.clear();
    for (const group of groups) this.submit(group.firstItem, this.remainingMs(), group);
  }

  private submit(item: number, remainingMs: number, group: GetGroup | null = null): void {
    const window = this.windowOf(item);
    const call = this.callOf(item, group);
    window.openCount++;
    const invalid = this.items.invalid?.get(item);
    if (invalid !== undefined) return call.fail(invalid);
    try {
      this.deps.submit(call, remainingMs, window.hasReplied);
    } catch (error) {
      call.fail(error);
    }
  }

  /** If a group's get fails before its further items are separated, they fail too. */
  private callOf(item: number, group: GetGroup | null): Call<T> {
    const call = this.items.callOf(item);
    if (group !== null && group.keys.length > 0) {
      call.further = group;
      call.otherKeys = group.keys;
    }
    call.settleWith(
      (value) => this.end(item, { ok: true, value }),
      (error) => {
        this.fail(item, error);
        group?.takeRest((further) => this.fail(further, error));
      },
    );
    return call;
  }

  onItemReply(item: number, reply: OperationReply, key: Uint8Array): void {
    let value: T;
    try {
      value = this.items.gets?.read(reply, key) as T;
    } catch (error) {
      return this.fail(item, error);
    }
    this.end(item, { ok: true, value });
  }

  separateItem(item: number, add: (get: Call<unknown>) => number): void {
    this.deps.adopt(this.callOf(item, null), add);
  }

  private fail(item: number, error: unknown): void {
    if (QuorateError.is(error)) this.end(item, { ok: false, error });
    else this.failWaiting(error);
  }

  private end(item: number, result: ItemResult<T>): void {
    const window = this.windowOf(item);
    window.openCount--;
    window.hasReplied ||= result.ok;
    this.settle(item, result);
    this.scheduleFill();
  }

  private windowOf(item: number): ShardWindow {
    return this.windows.get(this.waiting.shardOf(item)) as ShardWindow;
  }

  private settle(item: number, result: ItemResult<T>): void {
    const { results, deps } = this;
    const total = results.length;
    results[item] = result;
    const done = ++this.done;
    if (!result.ok) this.failed++;
    if (done % PROGRESS_ITEMS === 0 || done === total) deps.onProgress({ done, failed: this.failed, total });
    if (done < total) return;
    try {
      deps.resolve(unwrapAll(results, this.items.keys));
    } catch (error) {
      deps.reject(error);
    }
  }
}

/** The outcome of one item of a batch: its value if `ok` is true, and otherwise its error. */
export type ItemResult<T> =
  | { readonly ok: true; readonly value: T }
  | { readonly ok: false; readonly error: QuorateError };

/** The error message lists this many keys for each error code, and shows this many bytes of each key. */
const KEYS_NAMED = 3;
const KEY_BYTES_SHOWN = 40;

/**
 * At least one item of `getMany`, `setMany` or `deleteMany` failed. `results` has the outcome of every item. `code` is
 * OUTCOME_UNKNOWN if any item has that code, and otherwise the code of the first failed item. The message summarizes
 * the failures by code.
 *
 * @hideconstructor
 */
export class BatchError<T = unknown> extends QuorateError {
  /**
   * One result for each item, in the order of the call. It isn't enumerable, so logging the error doesn't print
   * thousands of results.
   */
  declare readonly results: readonly ItemResult<T>[];

  constructor(results: readonly ItemResult<T>[], first: QuorateError, failedCount: number, summary: string) {
    super(
      first.code,
      `${failedCount} of ${count(results.length, 'item')} failed\n${summary}`,
      { failedCount, itemCount: results.length },
      { cause: first },
    );
    Object.defineProperty(this, 'results', { value: results, enumerable: false });
    // The error is created when the last response arrives, so its stack would show only the client's internals, not the
    // caller.
    this.stack = `BatchError: ${this.message}`;
  }

  /** What `console.log` and `util.inspect` show. */
  [Symbol.for('nodejs.util.inspect.custom')](): string {
    return `BatchError: ${this.message}`;
  }
}
recognizeInAllCopies(BatchError, 'BatchError');

interface FailuresOfReason {
  count: number;
  readonly first: QuorateError;
  readonly keys: string[];
}

/** Returns the values if all items succeeded, and throws `BatchError` otherwise. The keys may be invalid. */
export function unwrapAll<T>(results: readonly ItemResult<T>[], keys: readonly unknown[]): T[] {
  const values: T[] = [];
  const failures = new Map<ErrorReason, FailuresOfReason>();
  let failedCount = 0;
  for (let index = 0; index < results.length; index++) {
    const result = results[index] as ItemResult<T>;
    if (result.ok) {
      values.push(result.value);
      continue;
    }
    failedCount++;
    const { error } = result;
    let failed = failures.get(error.code);
    if (failed === undefined) {
      failed = { count: 0, first: error, keys: [] };
      failures.set(error.code, failed);
    }
    if (failed.count++ < KEYS_NAMED) failed.keys.push(shownKey(keys[index]));
  }
  if (failedCount === 0) return values;
  const all = [...failures.values()];
  const worst = failures.get('OUTCOME_UNKNOWN') ?? (all[0] as FailuresOfReason);
  throw new BatchError(results, worst.first, failedCount, all.map(describe).join('\n'));
}

function describe({ count, first, keys }: FailuresOfReason): string {
  const names = keys.join(', ') + (count > keys.length ? ', …' : '');
  return `  ${count} ${first.code} (${names}): ${first.message}`;
}

function shownKey(given: unknown): string {
  if (typeof given !== 'string' && typeof given !== 'number' && !isBytes(given)) return typeof given;
  const key = isBytes(given) ? given : encodeUtf8(String(given));
  const text = JSON.stringify(new TextDecoder().decode(key.subarray(0, KEY_BYTES_SHOWN)));
  return key.length > KEY_BYTES_SHOWN ? `${text}…` : text;
}
