/**
 * The `Watch` call. It decides when to read each shard's change feed, and sends the changes to the client
 * (docs/design/reads.md#watches).
 */
import { KeyUse } from '../../access/index.js';
import {
  ByteWriter,
  copyBytes,
  equalBytes,
  EMPTY_BYTES,
  ShortBytesError,
  SLOT_COUNT,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type Term,
} from '../../../foundation/base/index.js';
import {
  MalformedMessage,
  WATCH_REQUEST,
  WATCH_RESPONSE,
  type WatchRequest,
  type WatchResponse,
} from '../../../foundation/cache-codec/index.js';
import { ClientQueue, type GatewayClient } from '../../gateway/port.js';
import { type KeyChangeListener, type KeyChanges } from '../../../cluster/bus/index.js';
import {
  CHANGES_FILTERS_MAX,
  commandNamed,
  decodeChanges,
  encodeChanges,
  EventKind,
  type Changes,
  type ChangesFilter,
} from '../../../shard/kv/index.js';
import { Tag } from '../../../shard/protocol/index.js';
import type {
  CancelTimer,
  MessageStream,
  MessageStreamHandler,
  Timers,
} from '../../../foundation/ports/index.js';
import type { CallDeps } from './call-deps.js';
import { WATCH_FILTER_BYTES_MAX, WATCHES_MAX } from './limits.js';
import type { OperationGuard } from './operation-guard.js';
import { invalid, readOf, clusterRejection, type Rejection } from './operation.js';
import { WatchedShards, type WatchedShard } from './watched-shards.js';

/**
 * After this many changes in a shard, all watches read the shard, even if none of their keys changed. Otherwise their
 * positions could fall behind the oldest change that the feed still keeps.
 */
const CHANGES_UNREAD_MAX = 512;
/** Each watch reads each shard at least this often. */
const READ_ALL_MS = 5000;
/** Only this many bytes of a prefix are used to decide which watches to wake. */
const HASHED_BYTES_MAX = 64;
/** The maximum number of calls that wait for hot keys. */
const HOT_KEY_QUERIES_MAX = 64;
const HOT_KEY_PAUSE_MS = 20;
const HIT_KEYS_MAX = 1024;
/** How many `hit_dependencies` of one report are used. */
const HIT_DEPENDENCIES_MAX = 4 * HIT_KEYS_MAX;
/** A watch's reports of hits are ignored if they are more frequent than this. */
const HIT_REPORT_MS_MIN = 100;
/** All reported hits count for eviction. Only this many of a watch in each period count for the lists of hot keys. */
const HOT_HITS_MAX = 256;
const HOT_HITS_MS = 15_000;

const STOPPING: Rejection = { reason: 'UNAVAILABLE', message: 'the node is shutting down' };
const TOO_MANY: Rejection = {
  reason: 'OVERLOADED',
  message: `the node has reached its limit of ${WATCHES_MAX} watches`,
};
const TOO_MANY_QUERIES: Rejection = {
  reason: 'OVERLOADED',
  message: 'the node is busy listing hot keys; retry shortly',
};

/** Tracks which keys are read most (docs/design/clients.md#near-caches). The keys don't include the prefix. */
interface KeyUsage {
  hotKeys(prefix: Uint8Array, done: (keys: Uint8Array[]) => void): void;
  onNearHits(prefix: Uint8Array, keys: readonly Uint8Array[]): void;
}

export interface WatchesDeps {
  readonly keyUsage: () => KeyUsage;
  /** Counts reads of these keys for eviction. The keys don't include the prefix. */
  readonly countReads: (prefix: Uint8Array, keys: readonly Uint8Array[]) => void;
  readonly changes: Pick<KeyChanges, 'listen' | 'want' | 'release'>;
  readonly timers: Timers;
  readonly metrics: MetricsRegistry;
}

/**
 * All of a node's watches. A watch is woken to read a shard whenever one of its keys may have changed there. It is
 * also woken whenever notifications of such changes may have been lost. An unnecessary read costs time, but is never
 * incorrect.
 */
export class Watches implements WatchCallOwner, KeyChangeListener {
  private readonly calls = new Set<WatchCall>();
  /** The calls, indexed by the hashes of their prefixes and keys. */
  private readonly byHash = new Map<number, Set<WatchCall>>();
  /** How many watched prefixes and keys there are of each length. */
  private readonly lengthCounts = new Uint32Array(HASHED_BYTES_MAX + 1);
  /** The calls to wake after the current batch of changes, which all come from one shard. */
  private readonly callsToWake = new Set<Set<WatchCall>>();
  private changeCount = 0;
  private readonly unreadCounts = new Map<GroupId, number>();
  private readonly terms = new Map<GroupId, Term>();
  private cancelTimer: CancelTimer | null = null;
  private hotKeyQueries: { call: WatchCall; prefix: Uint8Array; limit: number }[] = [];
  private isListingHotKeys = false;
  private isStopped = false;

  constructor(
    private readonly callDeps: CallDeps,
    private readonly deps: WatchesDeps,
  ) {
    deps.changes.listen(this);
    callDeps.directory.onChange(() => {
      for (const call of this.calls) call.onMap();
      this.followLeaders();
    });
    deps.metrics.gaugeRow(
      'watches',
      'Open Watch calls, from watchers and near caches',
      {},
      () => this.calls.size,
    );
  }

  open(stream: MessageStream, guard: OperationGuard): WatchCall {
    const call = new WatchCall(stream, this.callDeps, this.deps.timers, guard, this);
    if (this.isStopped) call.end(STOPPING);
    else if (this.calls.size < WATCHES_MAX) this.calls.add(call);
    else {
      this.callDeps.limitHits.count('watches');
      call.end(TOO_MANY);
    }
    return call;
  }

  stop(): void {
    this.isStopped = true;
    this.hotKeyQueries = [];
    for (const call of this.calls) call.end(STOPPING);
  }

  onStarted(call: WatchCall): void {
    for (const bytes of hashedOf(call)) {
      const hash = bytes.reduce(mix, 0);
      this.byHash.set(hash, (this.byHash.get(hash) ?? new Set<WatchCall>()).add(call));
      this.lengthCounts[bytes.length] = (this.lengthCounts[bytes.length] as number) + 1;
    }
    // Read again once the shard leaders have started sending changes to this node, to catch the changes made before
    // that.
    this.deps.changes.want(this, () => call.wakeAll());
    if (this.cancelTimer === null) this.readAllLater();
  }

  onEnded(call: WatchCall): void {
    this.calls.delete(call);
    for (const bytes of hashedOf(call)) {
      const hash = bytes.reduce(mix, 0);
      const calls = this.byHash.get(hash);
      if (calls?.delete(call) === true && calls.size === 0) this.byHash.delete(hash);
      this.lengthCounts[bytes.length] = (this.lengthCounts[bytes.length] as number) - 1;
    }
    if (this.byHash.size > 0) return;
    this.deps.changes.release(this);
    this.cancelTimer?.();
    this.cancelTimer = null;
  }

  listHotKeys(call: WatchCall, prefix: Uint8Array, limit: number): void {
    if (this.hotKeyQueries.length === HOT_KEY_QUERIES_MAX) return call.end(TOO_MANY_QUERIES);
    this.hotKeyQueries.push({ call, prefix, limit });
    if (!this.isListingHotKeys) this.listNextPrefix();
  }

  /** Listing takes milliseconds on every node. Many at once would block them all long enough to cause elections. */
  private listNextPrefix(): void {
    const [first] = this.hotKeyQueries;
    this.isListingHotKeys = first !== undefined;
    if (first === undefined) return;
    this.deps.keyUsage().hotKeys(first.prefix, (keys) => {
      for (const query of this.hotKeyQueries.splice(0)) {
        if (equalBytes(query.prefix, first.prefix)) query.call.sendHotKeys(keys.slice(0, query.limit));
        else this.hotKeyQueries.push(query);
      }
      this.deps.timers.after(HOT_KEY_PAUSE_MS, () => this.listNextPrefix());
    });
  }

  onNearHits(prefix: Uint8Array, keys: readonly Uint8Array[], hotCount: number): void {
    this.deps.countReads(prefix, keys);
    this.deps.keyUsage().onNearHits(prefix, keys.slice(0, hotCount));
  }

  onKeyChange(kind: EventKind, database: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.byHash.size === 0) return;
    this.changeCount++;
    if (kind >= EventKind.flushed) this.callsToWake.add(this.calls);
    if (kind >= EventKind.flushed || database !== 0) return;
    const lengthMax = Math.min(end - start, HASHED_BYTES_MAX);
    let hash = 0;
    for (let length = 0; length <= lengthMax; length++) {
      if (length > 0) hash = mix(hash, bytes[start + length - 1] as number);
      const calls = this.lengthCounts[length] === 0 ? undefined : this.byHash.get(hash);
      if (calls !== undefined) this.callsToWake.add(calls);
    }
  }

  onKeyChangesEnd(shard: GroupId): void {
    if (this.changeCount === 0) return;
    const unread = (this.unreadCounts.get(shard) ?? 0) + this.changeCount;
    this.changeCount = 0;
    this.unreadCounts.set(shard, unread < CHANGES_UNREAD_MAX ? unread : 0);
    if (unread >= CHANGES_UNREAD_MAX) this.callsToWake.add(this.calls);
    for (const calls of this.callsToWake) for (const call of calls) call.wake(shard);
    this.callsToWake.clear();
  }

  onChangesLost(): void {
    for (const call of this.calls) call.wakeAll();
  }

  /**
   * Rereads each shard whose Raft term has changed, so that the watches' feed positions stay in the current term. This
   * matters if an idle shard moves to other nodes, where its feed may start after a watch's position. Such a feed
   * accepts the position only if no change or election lies between the position and the feed's start.
   */
  private followLeaders(): void {
    if (this.byHash.size === 0) return;
    const { gateway, directory } = this.callDeps;
    for (const { shard } of gateway.shards()) {
      const term = directory.leaderTermOf(shard);
      if (term === 0 || term === this.terms.get(shard)) continue;
      this.terms.set(shard, term);
      for (const call of this.calls) call.wake(shard);
    }
  }

  private readAllLater(): void {
    this.cancelTimer = this.deps.timers.after(READ_ALL_MS, () => {
      this.readAllLater();
      this.onChangesLost();
    });
  }
}

function hashedOf({ filter }: WatchCall): Uint8Array[] {
  if (filter === null) return [];
  return [...filter.prefixes, ...filter.keys].map((bytes) => bytes.subarray(0, HASHED_BYTES_MAX));
}

/** Adds a byte to a hash. The result stays a small integer, which a `Map` can look up without allocating. */
function mix(hash: number, byte: number): number {
  return (Math.imul(hash, 0x01000193) + byte + 1) & 0x3fffffff;
}

/** The limit on one watch's reads in flight, which bounds the memory that a slow client can take. */
const READS_MAX = 64;
/** A read that takes longer than this is retried. */
const READ_MS_MAX = 1000;
/** The delay before retrying a read that failed, or that the gateway's limit or the user's quota didn't allow. */
const RETRY_MS = 100;
/** A response is sent as soon as it reaches this size. */
const RESPONSE_BYTES_FLUSH = 64 * 1024;

/** Used only for the audit trail. A watch requires permission to `get` its keys. */
const WATCH = { name: 'watch', categories: [] };
const MAP_TOO_OLD: Rejection = {
  reason: 'UNAVAILABLE',
  message: 'the watch position is from a newer shard map than this node has; retry shortly',
};
const NO_FILTER = invalid('a watch needs a prefix or a key; use an empty prefix to watch all keys');
const FILTER_TOO_LARGE: Rejection = {
  reason: 'TOO_LARGE',
  message: `a watch can have at most ${CHANGES_FILTERS_MAX} prefixes and keys, totaling at most ${WATCH_FILTER_BYTES_MAX} bytes`,
};

interface WatchCallOwner {
  /** Called once the call has received its prefixes and keys. */
  onStarted(call: WatchCall): void;
  onEnded(call: WatchCall): void;
  listHotKeys(call: WatchCall, prefix: Uint8Array, limit: number): void;
  /** The first `hotCount` keys also count for the lists of hot keys. */
  onNearHits(prefix: Uint8Array, keys: readonly Uint8Array[], hotCount: number): void;
}

/**
 * One `Watch` call. It reads its shards' change feeds and sends the changes to the client. `Watches` decides when to
 * read a shard, and `WatchedShards` tracks the set of shards and interprets their results.
 *
 * Invariants:
 * - Each shard has at most one read in flight, so its events are sent in order.
 * - The client can send a number, called a probe, to check that it is up to date. The probe is echoed only when a later
 *   read has completed. Reads that were already in flight when it arrived don't count.
 * - Nothing is read while the client has unread responses.
 */
class WatchCall implements MessageStreamHandler, GatewayClient {
  readonly queue = new ClientQueue();
  /** The watched prefixes and keys, or null until the first message arrives. */
  filter: ChangesFilter | null = null;

  private shards: WatchedShards | null = null;
  /** The shards that need to be read, in the order in which they became due. */
  private readonly due = new Set<WatchedShard>();
  /** The reads in flight, by token. A shard may leave and rejoin the watch while its read is in flight. */
  private readonly reads = new Map<number, WatchedShard>();
  private lastToken = 0;
  private responseBytes = 0;
  private reportedAt: MonoMs = -Infinity;
  private hotHitsSince: MonoMs = -Infinity;
  private hotHitsLeft = 0;
  private isFull = false;
  private isOver = false;
  readonly correlationId: string;
  private isTurnScheduled = false;
  private cancelRetry: CancelTimer | null = null;
  private readonly retries = new Set<WatchedShard>();

  constructor(
    private readonly stream: MessageStream,
    private readonly deps: CallDeps,
    private readonly timers: Timers,
    private readonly guard: OperationGuard,
    private readonly owner: WatchCallOwner,
  ) {
    guard.streams.add(this.end);
    this.correlationId = stream.correlationId ?? guard.correlationIdOf(stream.traceParent ?? '');
  }

  /** Schedules a read, because the shard may have new changes. */
  wake(id: GroupId): void {
    const shard = this.shards?.byId.get(id);
    if (shard === undefined) return;
    this.due.add(shard);
    this.scheduleTurn();
  }

  wakeAll(): void {
    for (const id of this.shards?.byId.keys() ?? []) this.wake(id);
  }

  onMap(): void {
    if (this.shards?.isBehindMap === true) this.wakeAll();
  }

  /** Ends the call with this status. */
  readonly end = ({ reason, message }: Rejection): void => {
    if (this.isOver) return;
    this.onClose();
    this.stream.end(this.deps.encoder.callFailure(reason, message));
  };

  sendHotKeys(hotKeys: readonly Uint8Array[]): void {
    if (this.isOver || this.filter === null) return;
    // The permission may have been revoked during the query.
    const rejection = this.rejectionOf(this.filter);
    if (rejection !== null) return this.end(rejection);
    this.guard.chargeReply(hotKeys.reduce((sum, { length }) => sum + length, 0));
    this.send({ hotKeys, listsHotKeys: true });
  }

  // Stream events.

  onMessage(bytes: Uint8Array): void {
    if (this.isOver) return;
    this.deps.metrics.bytesIn.inc(bytes.length);
    let request: WatchRequest;
    try {
      request = WATCH_REQUEST.decode(bytes);
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      return this.end(invalid(`malformed request: ${error.message}`));
    }
    const rejection =
      this.filter === null
        ? (clusterRejection(request.clusterId, this.deps.directory) ?? this.start(request))
        : null;
    if (rejection !== null) return this.end(rejection);
    if (request.probe !== 0) this.shards?.probe(request.probe, request.probeShards);
    const prefix = this.filter?.prefixes[0];
    if (prefix === undefined || request.hitKeys.length === 0) return;
    const nowMs = this.deps.clock.monoMs();
    if (nowMs - this.reportedAt < HIT_REPORT_MS_MIN) return;
    this.reportedAt = nowMs;
    if (this.guard.charge(bytes.length, nowMs) !== null) return;
    if (nowMs - this.hotHitsSince >= HOT_HITS_MS)
      [this.hotHitsSince, this.hotHitsLeft] = [nowMs, HOT_HITS_MAX];
    const keys = request.hitKeys.slice(0, HIT_KEYS_MAX);
    this.owner.onNearHits(prefix, keys, this.hotHitsLeft);
    this.hotHitsLeft = Math.max(0, this.hotHitsLeft - keys.length);
    // The user has been allowed to read the watched keys, and no others.
    const isWatched = (key: Uint8Array): boolean =>
      this.filter?.prefixes.some(
        (each) => each.length <= key.length && each.every((byte, i) => byte === key[i]),
      ) === true;
    const dependencies = request.hitDependencies.slice(0, HIT_DEPENDENCIES_MAX).filter(isWatched);
    for (let at = 0; at < dependencies.length; at += HIT_KEYS_MAX)
      this.owner.onNearHits(EMPTY_BYTES, dependencies.slice(at, at + HIT_KEYS_MAX), 0);
  }

  onDrain(): void {
    this.isFull = false;
    this.scheduleTurn();
  }

  onHalfClose(): void {
    if (this.filter === null) this.end(NO_FILTER);
  }

  onClose(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.cancelRetry?.();
    this.guard.streams.delete(this.end);
    this.deps.gateway.forget(this);
    this.shards = null;
    this.owner.onEnded(this);
  }

  private start({
    prefixes,
    keys,
    withValues,
    allDatabases,
    from,
    fromOldest,
    hotKeysLimit,
  }: WatchRequest): Rejection | null {
    const { gateway, directory } = this.deps;
    const all = [...prefixes, ...keys];
    if (all.length === 0) return NO_FILTER;
    if (hotKeysLimit > 0 && prefixes.length === 0) return invalid('hot keys can only be listed for a prefix');
    const filterBytes = all.reduce((sum, { length }) => sum + length, 0);
    if (all.length > CHANGES_FILTERS_MAX || filterBytes > WATCH_FILTER_BYTES_MAX) {
      this.deps.limitHits.onError(FILTER_TOO_LARGE.message, 'Watch');
      return FILTER_TOO_LARGE;
    }
    if (gateway.shards().length === 0) return { reason: 'UNAVAILABLE', message: 'the node is starting' };
    if (from.length > SLOT_COUNT) return invalid('a watch can have only one position per shard');
    if (from.some(({ position }) => position.epoch > directory.map().routingVersion)) return MAP_TOO_OLD;

    // Make copies, because views would keep the whole request in memory.
    const copies = (list: readonly Uint8Array[]): Uint8Array[] => list.map((bytes) => copyBytes(bytes));
    const filter = { prefixes: copies(prefixes), keys: copies(keys), withValues, allDatabases };
    const rejection = this.rejectionOf(filter);
    if (rejection !== null) return rejection;
    for (const prefix of prefixes) this.guard.record(this.guard.samplePrefix(this, WATCH, prefix), null);
    for (const key of keys) this.guard.record(this.guard.sampleKey(this, WATCH, key), null);

    this.shards = new WatchedShards(filter, from, fromOldest, {
      map: () => directory.map(),
      readSoon: (id) => this.wake(id),
      readLater: (shard) => this.retryLater(shard),
    });
    this.filter = filter;
    this.owner.onStarted(this);
    this.wakeAll();
    if (hotKeysLimit === 0) return null;
    const excess = this.guard.charge(filterBytes, this.deps.clock.monoMs());
    if (excess === null) this.owner.listHotKeys(this, filter.prefixes[0] as Uint8Array, hotKeysLimit);
    return excess;
  }

  private rejectionOf({ prefixes, keys, allDatabases }: ChangesFilter): Rejection | null {
    this.guard.beginChecks();
    let rejection =
      this.guard.ended ??
      (allDatabases === true ? this.guard.checkAction(this, commandNamed('select')) : null);
    for (const prefix of prefixes)
      rejection ??= this.guard.checkPrefix(this, commandNamed('get'), KeyUse.read, prefix);
    for (const key of keys) rejection ??= this.guard.check(this, readOf(key), key);
    return rejection;
  }

  // Reads.

  private scheduleTurn(): void {
    if (this.isTurnScheduled || this.isOver) return;
    this.isTurnScheduled = true;
    this.timers.soon(() => {
      this.isTurnScheduled = false;
      this.shards?.followSlotMigrations();
      this.flush();
      this.readDue();
    });
  }

  private readDue(): void {
    const { filter, shards, deps } = this;
    if (shards === null || this.isFull || filter === null || this.due.size === 0) return;
    const rejection = this.rejectionOf(filter);
    if (rejection !== null) return this.end(rejection);
    const nowMs = deps.clock.monoMs();
    const mayRead = deps.gateway.hasRoom && this.guard.charge(0, nowMs) === null;
    const command = new ByteWriter(256);
    for (const shard of this.due) {
      if (this.reads.size === READS_MAX) return;
      if (shard.probeOfRead !== null) continue;
      this.due.delete(shard);
      if (!shards.isReadable(shard)) continue;
      if (!mayRead) {
        this.retryLater(shard);
        continue;
      }
      shard.probeOfRead = shard.probe;
      const token = (this.lastToken = (this.lastToken + 1) % 2 ** 30);
      this.reads.set(token, shard);
      command.reset();
      encodeChanges(command, shard.position, filter, shards.epochOf(shard));
      deps.request.reset(command.buffer, 0, command.length, token, nowMs + READ_MS_MAX);
      deps.gateway.submit(this, deps.request.toShard(shard.id));
    }
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    const shard = this.reads.get(token);
    this.reads.delete(token);
    if (this.shards === null || shard === undefined) return;
    const probe = shard.probeOfRead ?? 0;
    shard.probeOfRead = null;
    this.scheduleTurn();
    if (!this.shards.isReadable(shard)) return;
    const result = changesIn(bytes, start, end, this.filter?.allDatabases === true);
    if (result === null) return this.retryLater(shard);
    this.guard.chargeReply(end - start);
    this.shards.onResult(shard, result, probe);
    this.responseBytes += end - start;
    if (this.responseBytes > RESPONSE_BYTES_FLUSH) this.flush();
  }

  private retryLater(shard: WatchedShard): void {
    this.retries.add(shard);
    this.cancelRetry ??= this.timers.after(RETRY_MS, () => {
      this.cancelRetry = null;
      for (const { id } of this.retries) this.wake(id);
      this.retries.clear();
    });
  }

  private flush(): void {
    const response = this.shards?.takeResponse() ?? null;
    this.responseBytes = 0;
    if (response !== null) this.send(response);
  }

  private send(response: Partial<WatchResponse>): void {
    const bytes = WATCH_RESPONSE.encode(response);
    this.deps.metrics.bytesOut.inc(bytes.length);
    this.isFull = !this.stream.write(bytes);
  }
}

/** Returns null if the read failed, or if another node sent a truncated result. */
function changesIn(bytes: Uint8Array, start: number, end: number, allDatabases: boolean): Changes | null {
  if (bytes[start] !== Tag.bytes) return null;
  try {
    return decodeChanges(copyBytes(bytes, start, end), 0, end - start, allDatabases);
  } catch (error) {
    if (error instanceof ShortBytesError) return null;
    throw error;
  }
}
