/**
 * The public watch, which queues events for a `for await` loop.
 *
 * The queue is bounded. When it is full, the watch closes its stream from the server, and further changes wait in the
 * cluster. Once the loop has consumed half of the queue, the stream resumes where it stopped.
 */
/// <reference lib="esnext.disposable" preserve="true" />
import { decodeExactUtf8, EMPTY_BYTES, QuorateError, type GroupId } from '../../foundation/base/index.js';
import {
  decodeEntry,
  EntryKind,
  EventType,
  positionsFromText,
  positionsToText,
  type EventMessage,
  type PositionMessage,
  type ShardChangesMessage,
  type StoredEntry,
} from '../../foundation/cache-codec/index.js';
import type { AgeMs } from '../age-clock.js';
import { checkOptions, invalidArgument, readFlag } from '../arguments.js';
import type { AbortSource } from '../calls/waits.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, readSignal, type CallOptions } from '../client-options.js';
import { encodeKey, type Key } from '../keys-and-values.js';
import { decodeInForm, readForm, type ValueForm } from '../value-forms.js';
import { WatchStream, type WatchStreamOwner } from './watch-stream.js';

/** The options of `cache.watch`. */
export interface WatchOptions {
  /**
   * Watches the keys that start with any of these prefixes. Without `prefix` and `key`, it watches all keys. At most 64
   * prefixes and keys in total.
   */
  readonly prefix?: Key | readonly Key[];
  /** Watches exactly these keys. */
  readonly key?: Key | readonly Key[];
  /**
   * Where to start: `'now'` (default), the `position` of an earlier event or watch, or `'oldest'` for the oldest
   * retained change. `'oldest'` goes back no further than the last time that the keys moved between shards.
   */
  readonly from?: string | undefined;
  /** Whether `set` events include the value. Default true. */
  readonly values?: boolean;
  /** The format of the values. By default, they have the type that they were written with. */
  readonly as?: ValueForm;
  /** Ends the loop with the signal's reason. */
  readonly signal?: AbortSource;
}

interface EventOfShard {
  /** The ID of the shard in which the change happened. */
  readonly shard: number;
  /**
   * Increases with each change in the shard, and keeps increasing for a key that moves between shards. For `set` and
   * `touched`, it is the key's version.
   */
  readonly version: number;
  /** Pass this as `from` to resume after this event. It is computed on access. */
  readonly position: string;
}

/** A change to one key. */
export interface KeyEvent<T> extends EventOfShard {
  /** How the key changed. `touched` means that only its TTL changed. */
  readonly type: 'set' | 'touched' | 'deleted' | 'expired' | 'evicted';
  /**
   * The event's name in Redis keyspace notifications, such as `lpush` or `rename_to`. It isn't set for string writes,
   * deletes or expirations.
   */
  readonly name?: string;
  /**
   * If the key isn't valid UTF-8, each of its non-ASCII bytes appears as an unpaired surrogate. Such a string can't be
   * mistaken for another key, and the client's methods reject it. Pass them `keyBytes` instead.
   */
  readonly key: string;
  /** The key as bytes. */
  readonly keyBytes: Uint8Array;
  /**
   * The new value. It is undefined in these cases:
   * - The watch has `values: false`.
   * - The key has already changed again (a later event follows), or has moved to another shard.
   * - The value is a collection, is larger than 64 KiB, or can't be decoded.
   */
  readonly value: T | undefined;
}

/** An event that concerns all watched keys in a shard. */
export interface ShardEvent extends EventOfShard {
  /**
   * `cleared` means that all keys in the shard were deleted. `resync` means that some of the shard's changes were
   * missed, so reread the keys that you need. The watch continues automatically from `position`.
   */
  readonly type: 'cleared' | 'resync';
}

/** What a watch yields. Use `type` to tell the two kinds apart. */
export type WatchEvent<T = unknown> = KeyEvent<T> | ShardEvent;

/** A stream of key changes for one `for await` loop. Leaving the loop closes the watch. */
export interface Watch<T = unknown> extends AsyncIterable<WatchEvent<T>> {
  /**
   * Resolves once the watch has received every change that was acknowledged before this call. From then on, it is
   * active on all shards and reports every later change. Rejects with UNAVAILABLE at the deadline, while the watch
   * keeps trying.
   */
  ready(options?: CallOptions): Promise<void>;
  /** The number of events that the loop hasn't consumed yet. */
  readonly pendingCount: number;
  /**
   * Pass this as `from` to resume after the consumed events. Unlike an event's position, it also advances while no
   * events arrive.
   */
  readonly position: string;
  /** Ends the loop, and drops unconsumed events. Closing the client also closes its watches. */
  close(): void;
  /** Closes the watch at the end of a `using` block. */
  [Symbol.dispose](): void;
  /** Closes the watch at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void>;
}

/** How a namespace presents the events of its keys. */
export interface WatchScope {
  /** Removed from the start of each key. */
  readonly prefix: string;
  /** Returns the entry that the namespace's version reads. */
  entryOf(stored: Uint8Array): StoredEntry;
  decode(entry: StoredEntry): Promise<unknown>;
}

/**
 * Matches the SDK's internal keys: the markers that it uses to invalidate tags, and the leases that it holds while it
 * reloads values in the background. A watch reports these keys only if it asks for `quorate:` keys explicitly.
 */
const INTERNAL_KEY = /^quorate:(tag|lease):/;
/**
 * While a client loads a missing value, it stores a placeholder (a lease) in the value's own key. The event for that
 * write has this name.
 */
const LEASE_EVENT = 'lease';

/** The queue's size limit. Each item counts `ITEM_BYTES` in addition to its key and value. */
const QUEUE_BYTES_MAX = 8 * 1024 * 1024;
const ITEM_BYTES = 256;
const FILTERS_MAX = 64;
/** Events share their getters, because V8 keeps an object with a getter of its own until its next full collection. */
const SOURCE = Symbol('source');
interface HasSource {
  readonly [SOURCE]: { readonly taken: WatchPosition; readonly clusterId: string; readonly key: Uint8Array };
}
const POSITION: PropertyDescriptor = {
  get(this: HasSource): string {
    return this[SOURCE].taken.toText(this[SOURCE].clusterId);
  },
};
const KEY_BYTES: PropertyDescriptor = {
  get(this: HasSource): Uint8Array {
    return this[SOURCE].key.slice();
  },
};
const TYPE_NAMES = new Map<number, string>(Object.entries(EventType).map(([name, number]) => [number, name]));

/** An entry in the queue. It holds an event, a gap (`resync`), or only a new position. */
interface Item {
  readonly clusterId: string;
  readonly shard: GroupId;
  readonly position: PositionMessage;
  readonly event: EventMessage | 'resync' | null;
  /** The shard no longer has any watched keys. */
  readonly hasEnded: boolean;
  next: Item | null;
}

export class KeyWatch<T> implements Watch<T>, WatchStreamOwner {
  pendingCount = 0;
  private first: Item | null = null;
  private last: Item | null = null;
  private queuedBytes = 0;
  private isSuspended = false;

  private stream: WatchStream | null = null;
  private readonly form: WatchOptions['as'];
  private readonly showsInternalKeys: boolean;
  /**
   * The keys that currently hold a loader's lease, each with its shard. The watch reports neither the start nor the end
   * of a lease.
   */
  private readonly leases = new Map<string, GroupId>();
  /** The position after the events that the loop has consumed. */
  private taken = new WatchPosition();
  /** The cluster that the position in `taken` belongs to, or empty while that is unknown. */
  private clusterId = '';
  /**
   * If the application passed a position as `from`, each shard that is missing from that position is reported once as
   * `resync`. This set holds the shards that need no such report, or have already had it. Null if no position was
   * passed.
   */
  private resumed: Set<GroupId> | null = null;
  private readonly announced = new Set<GroupId>();
  private completeAt: AgeMs = -Infinity;

  /** Null while the watch is open. */
  private end: { readonly error?: unknown } | null = null;
  /** Callbacks that are waiting for this object's next change. */
  private waiting: (() => void)[] = [];
  private readonly stops: (() => void)[] = [];

  /** Throws INVALID_ARGUMENT. */
  constructor(
    private readonly deps: ClientDeps,
    options: WatchOptions = {},
    private readonly scope: WatchScope | null = null,
  ) {
    checkOptions(options, ['prefix', 'key', 'from', 'values', 'as', 'signal']);
    const { from = 'now' } = options;
    const withValues = readFlag('values', options.values, true);
    const hasFilter = options.prefix !== undefined || options.key !== undefined;
    const prefixes = hasFilter ? keysOf('prefix', options.prefix) : [EMPTY_BYTES];
    const keys = keysOf('key', options.key);
    const count = prefixes.length + keys.length;
    if (count === 0 || count > FILTERS_MAX)
      throw invalidArgument('prefix and key', count, `1 to ${FILTERS_MAX} prefixes and keys in total`);
    this.form = readForm(options.as);
    this.showsInternalKeys = [...prefixes, ...keys].some((key) => textOf(key).startsWith('quorate:'));
    if (from !== 'now' && from !== 'oldest') {
      ({ clusterId: this.clusterId, position: this.taken } = parsePosition(from));
      this.resumed = new Set();
    }
    const signal = readSignal(options.signal);

    const closed = new Promise<void>((resolve) => this.stops.push(resolve));
    deps.waits
      .race(closed, signal)
      .catch((error: unknown) => this.stop(deps.waits.isClosed ? {} : { error }));
    const begin = (): void => {
      if (this.end !== null) return;
      this.enterCluster(deps.dispatcher.routes.clusterId);
      const positions = this.taken.toMap();
      for (const shard of positions.keys()) this.resumed?.add(shard);
      const watched = { prefixes, keys, withValues, fromOldest: from === 'oldest' };
      this.stream = new WatchStream(deps, watched, positions, this);
      this.stream.open();
    };
    if (deps.dispatcher.routes.isKnown) begin();
    else void deps.mapIsKnown.then(begin);
  }

  get position(): string {
    return this.taken.toText(this.clusterId);
  }

  async ready(options?: CallOptions): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    const { ageClock, runner, waits, dispatcher } = this.deps;
    const timeoutMs = runner.timeoutOf(options);
    const signal = readSignal(options?.signal);
    // A probe asks the shards to confirm that they have sent all changes up to the probe's time, which must not be
    // earlier than this call. That time is rounded down to a whole millisecond, so sleep briefly before probing.
    const calledAt = Math.ceil(ageClock.nowMs());
    await waits.sleep(2, signal);
    this.stream?.probe([]);
    const late = (): Error => {
      const why = this.isSuspended
        ? 'its events are not being consumed'
        : (this.stream ?? dispatcher).lastFailure;
      return new QuorateError(
        'UNAVAILABLE',
        `the watch did not become ready within ${timeoutMs} ms (${why})`,
      );
    };
    await waits.within(this.completeUpTo(calledAt), timeoutMs, late, signal);
  }

  close(): void {
    this.stop({});
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<WatchEvent<T>> {
    try {
      for (;;) {
        const event = this.take();
        if (event !== null) yield event;
        else if (this.end === null) await this.nextChange();
        else if ('error' in this.end) throw this.end.error;
        else return;
      }
    } finally {
      this.close();
    }
  }

  onChanges({ shard, events, position, resync, migrated, ended }: ShardChangesMessage): void {
    if (this.end !== null) return;
    const hasMoved = migrated || ended;
    const isUnknownStart = this.resumed !== null && !this.resumed.has(shard) && !hasMoved;
    this.resumed?.add(shard);
    if (resync) this.forgetLeases(shard);
    for (const event of events) if (this.isVisible(shard, event)) this.add(shard, event.position, event);
    // A shard's first position bypasses the queue, so that every event's position includes that shard. The position's
    // epoch (a shard map version) is stored as 0. A resumed watch continues from the highest epoch in its positions, so
    // the real epoch could put it ahead of the events that are still queued.
    const isFirst = !this.announced.has(shard) && events.length === 0 && !hasMoved;
    this.announced.add(shard);
    if (resync || isUnknownStart) this.add(shard, position, 'resync');
    else if (this.first === null) this.taken = this.taken.with(shard, ended ? null : position);
    else if (isFirst) this.taken = this.taken.with(shard, { ...position, epoch: 0 });
    else this.add(shard, position, null, ended);
    if (this.queuedBytes > QUEUE_BYTES_MAX) {
      this.isSuspended = true;
      this.stream?.close();
    }
    this.wake();
  }

  onComplete(completeAt: AgeMs): void {
    this.completeAt = Math.max(this.completeAt, completeAt);
    this.wake();
  }

  /** The loop gets the error after the events that preceded it. */
  onFailure(error: QuorateError): void {
    this.end = { error };
    this.wake();
  }

  private async completeUpTo(time: AgeMs): Promise<void> {
    while (this.completeAt < time) {
      if (this.end !== null) throw this.end.error ?? new QuorateError('UNAVAILABLE', 'the watch is closed');
      await this.nextChange();
    }
  }

  private isVisible(shard: GroupId, { type, name, key }: EventMessage): boolean {
    if (type === EventType.cleared) this.forgetLeases(shard);
    if (!this.showsInternalKeys && INTERNAL_KEY.test(textOf(key))) return false;
    if (name === LEASE_EVENT) {
      this.leases.set(key.toHex(), shard);
      return false;
    }
    if (this.leases.size === 0 || !this.leases.has(key.toHex())) return TYPE_NAMES.has(type);
    if (type !== EventType.touched) this.leases.delete(key.toHex());
    return type === EventType.set;
  }

  private forgetLeases(shard: GroupId): void {
    for (const [key, owner] of this.leases) if (owner === shard) this.leases.delete(key);
  }

  private add(shard: GroupId, position: PositionMessage, event: Item['event'], hasEnded = false): void {
    const { clusterId } = this.deps.dispatcher.routes;
    const item = { clusterId, shard, position, event, hasEnded, next: null };
    if (this.last === null) this.first = item;
    else this.last.next = item;
    this.last = item;
    this.queuedBytes += bytesOf(item);
    if (event !== null) this.pendingCount++;
  }

  private take(): WatchEvent<T> | Promise<WatchEvent<T>> | null {
    for (let item = this.first; item !== null; item = this.first) {
      this.first = item.next;
      if (this.first === null) this.last = null;
      this.queuedBytes -= bytesOf(item);
      this.enterCluster(item.clusterId);
      this.taken = this.taken.with(item.shard, item.hasEnded ? null : item.position);
      if (this.isSuspended && this.queuedBytes <= QUEUE_BYTES_MAX / 2) {
        this.isSuspended = false;
        this.stream?.open();
      }
      if (item.event === null) continue;
      this.pendingCount--;
      return this.eventOf(item.shard, item.position.version, item.event);
    }
    return null;
  }

  /** One cluster's positions are meaningless in another cluster. */
  private enterCluster(clusterId: string): void {
    if (clusterId !== this.clusterId) this.taken = new WatchPosition();
    this.clusterId = clusterId;
  }

  private eventOf(
    shard: GroupId,
    version: number,
    message: EventMessage | 'resync',
  ): WatchEvent<T> | Promise<WatchEvent<T>> {
    const { taken, clusterId, scope } = this;
    const type = message === 'resync' ? message : TYPE_NAMES.get(message.type);
    const event = { type, shard, version } as WatchEvent<T>;
    const source = { taken, clusterId, key: EMPTY_BYTES as Uint8Array };
    Object.defineProperty(event, SOURCE, { value: source });
    Object.defineProperty(event, 'position', POSITION);
    if (message === 'resync' || message.type === EventType.cleared) return event;

    const { name, hasValue, value } = message;
    const key = scope === null ? message.key : message.key.subarray(encodeKey(scope.prefix).length);
    Object.assign(event, { ...(name !== '' && { name }), key: textOf(key), value: undefined });
    source.key = key;
    Object.defineProperty(event, 'keyBytes', KEY_BYTES);
    if (!hasValue) return event;
    if (this.form === 'raw') return Object.assign(event, { value: value.slice() });
    try {
      const entry = scope === null ? decodeEntry(value) : scope.entryOf(value);
      // A cached "not found" result replaces the old value, so the key now reads as missing.
      if (entry.kind !== EntryKind.value)
        return type === 'set' ? Object.assign(event, { type: 'deleted' }) : event;
      if (scope === null)
        return Object.assign(event, { value: decodeInForm(this.deps.formats, entry, this.form) });
      return scope.decode(entry).then(
        (decoded) => Object.assign(event, { value: decoded }),
        () => event,
      );
    } catch {
      return event; // An unreadable value doesn't end the watch.
    }
  }

  private nextChange(): Promise<void> {
    return new Promise((resolve) => this.waiting.push(resolve));
  }

  private wake(): void {
    for (const resolve of this.waiting.splice(0)) resolve();
  }

  private stop(end: { readonly error?: unknown }): void {
    this.end ??= end;
    this.stream?.close();
    this.first = this.last = null;
    this.pendingCount = 0;
    for (const stop of this.stops.splice(0)) stop();
    this.wake();
  }
}

function textOf(key: Uint8Array): string {
  return (
    decodeExactUtf8(key) ??
    Array.from(key, (byte) => String.fromCharCode(byte < 0x80 ? byte : 0xdc00 + byte)).join('')
  );
}

function keysOf(name: string, given: WatchOptions['key']): Uint8Array[] {
  if (given === undefined) return [];
  return (Array.isArray(given) ? (given as unknown[]) : [given]).map((key) => encodeKey(key, name));
}

function bytesOf({ event }: Item): number {
  return ITEM_BYTES + (event === null || event === 'resync' ? 0 : event.key.length + event.value.length);
}

type Positions = ReadonlyMap<GroupId, PositionMessage>;

/**
 * A `WatchPosition` (below) is a map of shards plus a list of later changes. The two are merged into a new map once
 * the length of the list exceeds `CHANGES_MIN + base.size`.
 */
const CHANGES_MIN = 64;

interface Change {
  readonly shard: GroupId;
  /** The shard's new position, or null if the shard no longer has any watched keys. */
  readonly position: PositionMessage | null;
  readonly before: Change | null;
  readonly count: number;
}

/**
 * A watch's position in each shard. Every event has its own `WatchPosition`, so creating one must be cheap. It is
 * therefore stored as a change to the previous position, and is converted to text only on demand.
 */
class WatchPosition {
  constructor(
    private readonly base: Positions = new Map(),
    private readonly last: Change | null = null,
  ) {}

  with(shard: GroupId, position: PositionMessage | null): WatchPosition {
    const count = (this.last?.count ?? 0) + 1;
    const next = new WatchPosition(this.base, { shard, position, before: this.last, count });
    return count > CHANGES_MIN + this.base.size ? new WatchPosition(next.toMap()) : next;
  }

  toMap(): Map<GroupId, PositionMessage> {
    const changes: Change[] = [];
    for (let change = this.last; change !== null; change = change.before) changes.push(change);
    const positions = new Map(this.base);
    for (const { shard, position } of changes.reverse()) {
      if (position === null) positions.delete(shard);
      else positions.set(shard, position);
    }
    return positions;
  }

  toText(clusterId: string): string {
    return positionsToText(clusterId, this.toMap());
  }
}

/** Throws INVALID_ARGUMENT. */
function parsePosition(text: unknown): { clusterId: string; position: WatchPosition } {
  const read = typeof text === 'string' ? positionsFromText(text) : null;
  if (read === null)
    throw invalidArgument('from', text, "the position of an event or a watch, 'now' or 'oldest'");
  return { clusterId: read.clusterId, position: new WatchPosition(read.positions) };
}
