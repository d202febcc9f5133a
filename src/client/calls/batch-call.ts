/**
 * One call for many keys (docs/decisions/0033-what-a-client-sends.md). Its items become operations of the dispatcher only as
 * earlier ones are answered, so a million of them neither stall the event loop nor fill the heap. Each shard has its own share of
 * the window: one that is away holds up no other.
 *
 * The call has its place in the order of calls all the same: `submitBefore` is called for each later operation.
 */
import { QuorateError, type GroupId } from '../../base/index.js';
import { OperationKind } from '../../codec/cache/index.js';
import type { Clock, Timers } from '../../ports/index.js';
import type { RouteTable } from '../connections/route-table.js';
import { notSentInTime } from '../dispatch/failures.js';
import type { OperationBatch } from '../dispatch/operation-table.js';
import { encodeKey, type Key } from '../keys/keys-and-values.js';
import { unwrapAll, type ItemResult } from './batch-error.js';
import type { Call } from './call.js';
import { KeyList, NO_ITEM } from './key-list.js';

/** Items that the dispatcher has at a time: enough to fill the windows of some streams. */
const WINDOW_ITEMS = 16_384;
const SHARD_WINDOW_ITEMS_MIN = 16;
/** `onProgress` is called after every so many items, and after the last. */
const PROGRESS_ITEMS = 1000;

/** The items of a call. Their arguments are checked: if `callOf` works for one of them, it does for all. */
export interface BatchItems<T> {
  readonly keys: readonly Key[];
  callOf(index: number): Call<T>;
}

export interface BatchCallDeps<T> {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly routes: RouteTable;
  /** Hands an item to the dispatcher, or throws. `hasAnswered`: its shard has answered an earlier item. */
  submit(call: Call<T>, timeoutMs: number, hasAnswered: boolean): void;
  onProgress(progress: { done: number; failed: number; total: number }): void;
  /** No item waits here any more. */
  onDrained(): void;
  resolve(values: T[]): void;
  reject(error: unknown): void;
}

interface ShardWindow {
  readonly shard: GroupId;
  openCount: number;
  hasAnswered: boolean;
}

export class BatchCall<T> {
  private readonly waiting: KeyList;
  private readonly windows = new Map<GroupId, ShardWindow>();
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
    this.waiting = new KeyList(items.keys, (slot) => deps.routes.shardOf(slot));
    for (const shard of this.waiting.shards)
      this.windows.set(shard, { shard, openCount: 0, hasAnswered: false });
    this.results = new Array<ItemResult<T>>(items.keys.length);
    this.beganAt = batch.answeredAt;
  }

  /** Items that the dispatcher doesn't have yet. */
  get waitingCount(): number {
    return this.waiting.count;
  }

  begin(): void {
    if (this.items.keys.length <= WINDOW_ITEMS) this.takeAll((item) => this.submit(item));
    else this.fillWindows();
  }

  /** Submits the items that must come before this later operation. A scan and a clearing concern all keys of their shard. */
  submitBefore({ kind, key, otherKeys }: Call<unknown>): void {
    if (kind === OperationKind.scan || kind === OperationKind.clear)
      return this.takeAll((item) => this.submit(item));
    for (const one of [key, ...otherKeys]) {
      for (let item = this.waiting.takeOfKey(one); item !== NO_ITEM; item = this.waiting.takeOfKey(one))
        this.submit(item);
    }
    if (this.waiting.count === 0) this.deps.onDrained();
  }

  /** The items that wait here fail with this error. Any other than a `QuorateError` is a signal's reason, and rejects the call. */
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
    this.deps.onDrained();
  }

  private fillWindows(): void {
    const { waiting, windows } = this;
    const openMax = Math.max(SHARD_WINDOW_ITEMS_MIN, WINDOW_ITEMS / windows.size);
    for (const { shard, openCount } of windows.values()) {
      for (let room = openMax - openCount; room > 0; room--) {
        const item = waiting.takeOfShard(shard);
        if (item === NO_ITEM) break;
        this.submit(item);
      }
    }
    if (waiting.count === 0) this.deps.onDrained();
  }

  /** Once for all answers of a turn. */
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
    const { isForAll, answeredAt, timeoutMs } = this.batch;
    return (isForAll ? this.beganAt : answeredAt) + timeoutMs - this.deps.clock.monoMs();
  }

  private submit(item: number): void {
    const window = this.windows.get(this.waiting.shardOf(item)) as ShardWindow;
    const call = this.items.callOf(item);
    const end = (result: ItemResult<T>): void => {
      window.openCount--;
      window.hasAnswered ||= result.ok;
      this.settle(item, result);
      this.scheduleFill();
    };
    const fail = (error: unknown): void =>
      QuorateError.is(error) ? end({ ok: false, error }) : this.failWaiting(error);
    call.settleWith((value) => end({ ok: true, value }), fail);
    window.openCount++;
    try {
      this.deps.submit(call, this.remainingMs(), window.hasAnswered);
    } catch (error) {
      fail(error);
    }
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
      deps.resolve(unwrapAll(results, (index) => encodeKey(this.items.keys[index])));
    } catch (error) {
      deps.reject(error);
    }
  }
}
