/**
 * Invalidation for client-side caching (CLIENT TRACKING). A client is notified of changes to the keys that it has read,
 * and to the keys that match its prefixes.
 *
 * Invariant: a client with a stale copy of a value always gets an invalidation. To ensure that, a read is recorded
 * before it is sent to its shard, and the invalidation waits for the read's reply (reply-encoder.ts). Whenever changes
 * may have been missed, clients get an invalidation of all keys. The same happens if sending individual invalidations
 * would take too much work in one event loop turn. A write's reply waits for the invalidations that it causes for its
 * own client (write-invalidations.ts).
 */
import {
  ByteWriter,
  countLimitHit,
  type MemoryAccount,
  type MetricsRegistry,
  readU32,
} from '../../../../foundation/base/index.js';
import type { KeyChangeListener, KeyChanges } from '../../../../cluster/bus/index.js';
import type { CommandGateway } from '../../../gateway/port.js';
import {
  EventKind,
  firstKeyAt,
  lastKeyAt,
  type Command,
  type ScriptKeyUse,
} from '../../../../shard/kv/index.js';
import { hasWord, Tag, type Arguments } from '../../../../shard/protocol/index.js';
import type { Timers } from '../../../../foundation/ports/index.js';
import { MAPPED_NAME_BYTES_MAX, TRACKED_KEYS_BYTES_MAX } from '../limits.js';
import { TurnBudget, unitsToSend } from './sliced-work.js';
import { nameOfBytes } from './subscriptions.js';
import { encodeKeys, type TrackingClient, POSITIVE } from './tracking-client.js';
import { WriteInvalidations, type CatchUps } from './write-invalidations.js';

/** Each shard reports a FLUSHALL separately. This delay lets clients get a single invalidation for all of them. */
const FLUSH_DELAY_MS = 20;
/** The base cost of looking up a key or adding it to a set, in units of work (sliced-work.ts). */
const KEY_UNITS = 32;
/** The table's part of the memory for clients. It counts twice, because V8's heap grows between collections. */
const CLIENT_MEMORY_SHARE = 1 / 8;
const WRITTEN_KEYS_BYTES_MAX = 1024 * 1024;
/** A write with more keys is treated like a script, so that its keys needn't be looked up. */
const CHECKED_ARGUMENTS_MAX = 256;
const NOBODY: ReadonlySet<TrackingClient> = new Set();
const ABSOLUTE_EXPIRIES = ['exat', 'pxat'];

/** The clients that track one prefix, and the keys with that prefix that have just changed. */
interface PrefixAudience {
  readonly clients: Set<TrackingClient>;
  readonly changed: Set<string>;
}

export class Tracking implements KeyChangeListener {
  /** Redis' `tracking-table-max-keys`. With 0, only memory limits the table. */
  keysMax = 1_000_000;
  private readonly clients = new Set<TrackingClient>();
  private readonly keys: TrackedKeys;
  private readonly account: MemoryAccount;
  private readonly prefixes = new Map<string, PrefixAudience>();
  /** The audiences that have changed keys. */
  private readonly changedAudiences = new Set<PrefixAudience>();
  private isFlushScheduled = false;
  private readonly beforeFlush: (() => void)[] = [];
  private isTrimScheduled = false;
  /** Counts the reasons to invalidate all keys. What a client has read after the last one is still valid. */
  private lossCount = 0;
  /** A full `writers` table is swept once it has rejected as many entries as it has. */
  private rejectedWriters = 0;
  /** For each key, the NOLOOP clients that have written it recently. */
  private readonly writers = new TrackedKeys(WRITTEN_KEYS_BYTES_MAX);
  private readonly w = new ByteWriter(256);
  /** Buffers for encoding keys. One is for all clients of a prefix, and the other is for a single client. */
  private readonly ofAudience = new ByteWriter(256);
  private readonly ofOneClient = new ByteWriter(256);
  private readonly budget: TurnBudget;

  constructor(
    private readonly changes: KeyChanges,
    private readonly timers: Timers,
    private readonly metrics: MetricsRegistry,
    private readonly catchUps: CatchUps,
    memory: Pick<CommandGateway, 'clientBytesMin' | 'accountOf'>,
  ) {
    this.keys = new TrackedKeys(
      Math.min(TRACKED_KEYS_BYTES_MAX, memory.clientBytesMin * CLIENT_MEMORY_SHARE),
    );
    this.account = memory.accountOf({ readProgress: 0, graceMs: Infinity, evict: () => undefined });
    this.budget = new TurnBudget(timers);
    changes.listen(this);
    metrics.gaugeValue('tracking_clients', 'Clients with CLIENT TRACKING on', () => this.clients.size);
    metrics.gaugeValue(
      'tracked_keys',
      'Keys tracked for client-side caching (CLIENT TRACKING)',
      () => this.keys.count,
    );
  }

  /** For INFO. */
  get counts(): Readonly<Record<'clients' | 'keys' | 'pairs' | 'prefixes', number>> {
    const { clients, keys, prefixes } = this;
    return { clients: clients.size, keys: keys.count, pairs: keys.pairCount, prefixes: prefixes.size };
  }

  /**
   * Starts tracking for a client. Returns true if the client is ready, which means that it is guaranteed to get every
   * invalidation from now on. Otherwise returns false, and calls `done` when the client becomes ready.
   */
  add(client: TrackingClient, done: () => void): boolean {
    if (!this.clients.has(client)) this.changes.catchUp();
    this.clients.add(client);
    const { isBroadcast, prefixes } = client.options;
    if (isBroadcast) for (const prefix of prefixes) this.audienceOf(prefix).clients.add(client);
    const ready = (): void => {
      client.isReady = true;
      if (isBroadcast) this.onCaching(client);
      done();
    };
    client.isReady = this.changes.want(this, ready);
    if (isBroadcast && client.isReady) this.onCaching(client);
    return client.isReady;
  }

  /**
   * Call this when the client disconnects or turns tracking off. While other clients use tracking, each key that this
   * client has read stays tracked until the key changes or is evicted from the tracking table.
   */
  remove(client: TrackingClient): void {
    if (!this.clients.delete(client)) return;
    for (const prefix of client.options.prefixes) {
      const audience = this.prefixes.get(prefix);
      audience?.clients.delete(client);
      if (audience?.clients.size === 0) this.prefixes.delete(prefix);
    }
    if (this.clients.size > 0) return;
    this.keys.clear();
    this.writers.clear();
    this.reportMemory();
    this.changes.release(this);
  }

  /** Call this before the client runs a command, either by itself or in a transaction. */
  onCommand(client: TrackingClient, command: Command, args: Arguments): void {
    this.changes.catchUp();
    // Whether a script reads depends on its text (commands/script-commands.ts).
    if (command.readsKeys && !command.categories.includes('scripting')) this.onRead(client, command, args);
    if (command.isWrite && command.keys.length > 0) this.onWrite(client, command, args);
    else if (command.isWrite && command.id !== 0) this.onFlush(client);
  }

  /** Notes which of a write's keys the client may have cached. */
  private onWrite(client: TrackingClient, command: Command, args: Arguments): void {
    const { noLoop, redirect, isBroadcast, prefixes } = client.options;
    if (noLoop || !client.hasCached) return;
    if (client.hasScriptReads) return this.onScriptWrite(client);
    // Any invalidation of the key will do, provided that it follows the write's reply. These don't.
    const needsOwnChange = redirect !== null || command.flags.includes('blocking');
    for (const spec of command.keys) {
      if (!spec.isWritten) continue;
      const [first, last] = [firstKeyAt(spec, args), lastKeyAt(spec, args)];
      if (last - first > CHECKED_ARGUMENTS_MAX) return this.onScriptWrite(client);
      for (let at = first; at <= last; at += spec.step) {
        const key = trackedNameOf(args.bytes, args.start(at), args.end(at));
        const isCached = isBroadcast
          ? prefixes.some((each) => key.startsWith(each))
          : this.keys.has(key, client);
        if (isCached && !this.writesOf(client).expect(needsOwnChange ? null : key)) return;
      }
    }
  }

  /** The client's next request may change keys that it doesn't name. */
  onScriptWrite(client: TrackingClient): void {
    if (!client.options.noLoop) this.onFlush(client);
  }

  /** The client's next request changes whole databases. As in Redis, NOLOOP doesn't hide that. */
  onFlush(client: TrackingClient): void {
    if (client.hasCached) this.writesOf(client).expect(null);
  }

  private writesOf(client: TrackingClient): WriteInvalidations {
    return (client.writes ??= new WriteInvalidations(this.catchUps, {
      afterInvalidations: (done) => {
        const { redirect } = client.options;
        const next = redirect === null ? done : (): void => redirect.afterInvalidations(done);
        if (this.isFlushScheduled && client.cachesSince < this.lossCount) this.beforeFlush.push(next);
        else next();
      },
      invalidateAll: () => {
        if (this.clients.has(client)) client.invalidate(this.w, null);
      },
    }));
  }

  /** Tracks the keys in a command's arguments. */
  onRead(client: TrackingClient, { keys, id }: Command, args: Arguments): void {
    if (!client.remembersReads) return;
    if (id === 0 && keys.length > 0) {
      client.hasScriptReads = true;
      this.onCaching(client);
    }
    for (const spec of keys) {
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
        this.keys.add(trackedNameOf(args.bytes, args.start(at), args.end(at)), client);
        this.onCaching(client);
      }
    }
    this.trim();
  }

  private onCaching(client: TrackingClient): void {
    client.hasCached = true;
    client.cachesSince = Math.min(client.cachesSince, this.lossCount);
  }

  /** It may be called while a shard runs a request, so it sends nothing to clients. */
  onScriptKey(client: TrackingClient, use: ScriptKeyUse): void {
    if (use.kind === 'wrote') {
      const key = trackedNameOf(use.key, 0, use.key.length);
      if (this.addWriter(key, client))
        client.ownWrites?.addScriptWrite(key, use.afterVersion, use.lastVersion);
    } else if (use.kind === 'readMany') {
      client.cachesSince = -1;
      this.flushSoon();
    } else {
      this.keys.add(trackedNameOf(use.key, 0, use.key.length), client);
      this.onCaching(client);
      this.reportMemory();
      if (this.isTrimScheduled || !this.mustTrim) return;
      this.isTrimScheduled = true;
      this.timers.soon(() => {
        this.isTrimScheduled = false;
        this.trim();
      });
    }
  }

  /** Returns false if there is no room. The client then gets an invalidation for its own write. */
  private addWriter(key: string, client: TrackingClient): boolean {
    const { writers } = this;
    if (writers.isFull && ++this.rejectedWriters >= writers.count) {
      this.rejectedWriters = 0;
      for (const old of [...writers.oldestFirst()])
        this.visitWriters(old, (each) => each.ownWrites?.isAwaiting(old, Infinity) === true);
    }
    if (writers.isFull || key.length >= MAPPED_NAME_BYTES_MAX) return false;
    writers.add(key, client);
    return true;
  }

  /** Keeps the writers of the key for which `visit` returns true. */
  private visitWriters(key: string, visit: (client: TrackingClient) => boolean): void {
    this.writers.take(key, (client) => {
      if (this.clients.has(client) && visit(client)) this.writers.add(key, client);
    });
  }

  /** The clients that take this change for their own. They must see it even if they don't track the key. */
  private authorsOf(key: string, version: number): ReadonlySet<TrackingClient> {
    if (this.writers.count === 0) return NOBODY;
    const authors = new Set<TrackingClient>();
    this.visitWriters(key, (client) => {
      this.budget.charge(KEY_UNITS);
      if (client.ownWrites?.isOwn(key, version) === true) authors.add(client);
      return client.ownWrites?.isAwaiting(key, version) === true;
    });
    return authors;
  }

  /** Sets `keysMax`. */
  limitKeys(count: number): void {
    this.keysMax = count;
    this.trim();
  }

  private trim(): void {
    if (this.mustTrim) this.evictKeys();
    this.reportMemory();
  }

  private reportMemory(): void {
    this.account.set(2 * this.keys.bytes, false);
  }

  private evictKeys(): void {
    countLimitHit(this.metrics, 'tracked_keys');
    for (const key of this.keys.oldestFirst()) {
      this.invalidate(key);
      this.budget.charge(KEY_UNITS);
      if (!this.mustTrim) return;
    }
  }

  /**
   * Whether to evict a key from the tracking table now. After `keysMax` is lowered, one turn's budget may not be enough
   * to evict all excess keys. Later reads then evict the rest.
   */
  private get mustTrim(): boolean {
    const { keys, keysMax, budget } = this;
    return keys.isFull || (keysMax > 0 && keys.count > keysMax && !budget.isSpent);
  }

  /** Called just before a client's command is sent to its shard. `sequence` is the command's sequence number. */
  onSent(client: TrackingClient, sequence: number, command: Command, args: Arguments): void {
    const { ownWrites, isReady } = client;
    if (ownWrites === null || !isReady || !command.isWrite || command.firstKeyIn(args) !== 1) return;
    // The results of these commands don't show whether their first key has changed.
    if (
      command.onlyKeyAt === 0 ? args.count > 2 : command.name === 'set' && hasWord(args, 3, ABSOLUTE_EXPIRIES)
    )
      return;
    const key = trackedNameOf(args.bytes, args.start(1), args.end(1));
    if (!this.addWriter(key, client)) return;
    ownWrites.begin(sequence, command.name, key);
    this.onCaching(client);
  }

  /** Called when the command's result, which begins at `start`, arrives. */
  onResult(client: TrackingClient, sequence: number, bytes: Uint8Array, start: number): void {
    const isPositive = bytes[start] === Tag.int && bytes[start + 1] === 0 && readU32(bytes, start + 5) !== 0;
    const key = client.ownWrites?.end(sequence, isPositive ? POSITIVE : bytes[start]) ?? null;
    if (key !== null) client.invalidate(this.w, encodeKeys(this.ofOneClient, [key]));
  }

  onKeyChange(
    kind: EventKind,
    _database: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    _name: number,
    _prior: number,
    version: number,
  ): void {
    if (this.clients.size === 0) return;
    const { budget } = this;
    if (kind >= EventKind.flushed || budget.isSpent) return this.scheduleFlush();
    const key = nameOfBytes(bytes, start, end);
    budget.charge(KEY_UNITS + key.length);
    const authors = this.authorsOf(key, version);
    this.invalidate(key.slice(0, MAPPED_NAME_BYTES_MAX), authors);
    for (const [prefix, audience] of this.prefixes) {
      if (budget.charge(2 + (Math.min(prefix.length, key.length) >>> 2))) return this.scheduleFlush();
      if (!key.startsWith(prefix)) continue;
      const { clients, changed } = audience;
      changed.add(key);
      this.changedAudiences.add(audience);
      budget.charge(KEY_UNITS + clients.size);
      for (const client of clients) {
        if (client.ownWrites === null || authors.has(client)) continue;
        client.changedByOthers.add(key);
        budget.charge(KEY_UNITS);
      }
    }
  }

  onKeyChangesEnd(): void {
    for (const { clients, changed } of this.changedAudiences) {
      const keys = this.encode(this.ofAudience, changed);
      for (const client of clients) {
        const { ownWrites, changedByOthers } = client;
        if (ownWrites === null) this.sendInvalidation(client, keys, changed);
        else if (changedByOthers.size > 0)
          this.sendInvalidation(client, this.encode(this.ofOneClient, changedByOthers), changedByOthers);
        if (changedByOthers.size > 0) changedByOthers.clear();
      }
      changed.clear();
    }
    this.changedAudiences.clear();
    this.reportMemory();
    this.catchUps.checkSoon();
  }

  /** Returns null if the turn's budget is spent. */
  private encode(w: ByteWriter, keys: ReadonlySet<string>): ByteWriter | null {
    if (this.budget.isSpent) return null;
    const encoded = encodeKeys(w, [...keys]);
    this.budget.charge(encoded.length);
    return encoded;
  }

  /** If `keys` is null or the budget is spent, the client gets an invalidation of all keys shortly afterward. */
  private sendInvalidation(
    client: TrackingClient,
    keys: ByteWriter | null,
    names: ReadonlySet<string>,
  ): void {
    if (keys === null || this.budget.isSpent) return this.scheduleFlush();
    this.budget.charge(unitsToSend(keys.length));
    client.invalidate(this.w, keys);
    if (client.writes?.awaitsKeys !== true) return;
    this.budget.charge(KEY_UNITS * names.size);
    for (const name of names) client.writes.onInvalidated(name);
  }

  onChangesLost(): void {
    this.scheduleFlush();
    this.catchUps.checkSoon();
  }

  /** As in Redis, tracking doesn't distinguish between databases. */
  private invalidate(key: string, authors = NOBODY): void {
    const isCut = key.length >= MAPPED_NAME_BYTES_MAX;
    this.keys.take(key, (client) => {
      if (!this.clients.has(client)) return;
      // The client may have read the key again since its write.
      if (authors.has(client)) return this.keys.add(key, client);
      if (isCut) client.invalidate(this.w, null);
      else client.invalidate(this.w, encodeKeys(this.ofOneClient, [key]));
      client.writes?.onInvalidated(key);
      this.budget.charge(KEY_UNITS + unitsToSend(key.length));
    });
  }

  /**
   * Schedules an invalidation of all keys. Unlike in Redis, the keys stay in the tracking table. A value's reply may
   * arrive together with this invalidation, and some clients, such as node-redis, still cache that value. If its key
   * were removed from the table, the client would never get an invalidation for it.
   */
  private scheduleFlush(): void {
    this.lossCount++;
    this.flushSoon();
  }

  private flushSoon(): void {
    if (this.isFlushScheduled || this.clients.size === 0) return;
    this.isFlushScheduled = true;
    this.timers.after(FLUSH_DELAY_MS, () => {
      this.isFlushScheduled = false;
      // The replies go first, because a client with pending replies would get the invalidation twice.
      for (const deliver of this.beforeFlush.splice(0)) deliver();
      for (const client of this.clients) {
        if (client.cachesSince >= this.lossCount) continue;
        client.invalidate(this.w, null);
        client.cachesSince = client.options.isBroadcast ? this.lossCount : Infinity;
        client.ownWrites?.clear();
      }
    });
  }

  private audienceOf(prefix: string): PrefixAudience {
    let audience = this.prefixes.get(prefix);
    if (audience === undefined) {
      audience = { clients: new Set(), changed: new Set() };
      this.prefixes.set(prefix, audience);
    }
    return audience;
  }
}

/**
 * Returns the name under which a key is tracked. A very long key is truncated. When any key with the same truncated
 * name changes, the clients that read it get an invalidation of all keys.
 */
function trackedNameOf(bytes: Uint8Array, start: number, end: number): string {
  return nameOfBytes(bytes, start, Math.min(end, start + MAPPED_NAME_BYTES_MAX));
}

/** An entry's memory overhead for its map entries and string header. */
const ENTRY_BYTES = 120;

/**
 * Records which clients have read which keys. The table is bounded. When it is full, the oldest key is evicted, and its
 * clients get an invalidation for it.
 */
class TrackedKeys {
  bytes = 0;
  /** The number of (key, client) pairs. */
  pairCount = 0;
  /** Most keys have one client, which needs no set. */
  private readonly clients = new Map<string, TrackingClient | Set<TrackingClient>>();

  constructor(private readonly bytesMax: number) {}

  get count(): number {
    return this.clients.size;
  }

  /** Whether a key must be evicted before another can be added. */
  get isFull(): boolean {
    return this.bytes > this.bytesMax;
  }

  has(key: string, client: TrackingClient): boolean {
    const present = this.clients.get(key);
    return present === client || (present instanceof Set && present.has(client));
  }

  add(key: string, client: TrackingClient): void {
    const present = this.clients.get(key);
    if (present === client || (present instanceof Set && present.has(client))) return;
    this.bytes += ENTRY_BYTES;
    this.pairCount++;
    if (present instanceof Set) present.add(client);
    else if (present !== undefined) this.clients.set(key, new Set([present, client]));
    else {
      this.clients.set(key, client);
      this.bytes += key.length;
    }
  }

  /** Removes a key, and calls `visit` with each of its clients. */
  take(key: string, visit: (client: TrackingClient) => void): void {
    const present = this.clients.get(key);
    if (present === undefined) return;
    this.clients.delete(key);
    const count = present instanceof Set ? present.size : 1;
    this.pairCount -= count;
    this.bytes -= key.length + ENTRY_BYTES * count;
    if (present instanceof Set) present.forEach(visit);
    else visit(present);
  }

  /**
   * Iterates over the keys, which may be removed meanwhile. Creating an iterator is slow after many removals, so use a
   * single iterator to remove several keys.
   */
  oldestFirst(): Iterable<string> {
    return this.clients.keys();
  }

  clear(): void {
    this.clients.clear();
    this.bytes = this.pairCount = 0;
  }
}
