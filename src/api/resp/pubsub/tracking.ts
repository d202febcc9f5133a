/**
 * Invalidation for clients that keep values themselves (CLIENT TRACKING). A client is told when a key changes that it has read,
 * or that has one of its prefixes.
 *
 * Invariant: a client whose copy of a value is old will be told to forget it. So a read is noted before it is sent to its shard,
 * and the message waits for the reply to it (reply-queue.ts). Whenever changes may have been missed, clients are told to forget
 * everything. The same happens when telling them of each key would take too much work in one turn.
 */
import { ByteWriter, type MetricsRegistry } from '../../../base/index.js';
import type { KeyChangeListener, KeyChanges } from '../../../gateway/index.js';
import type { Command } from '../../../kv/index.js';
import { EventKind, firstKeyAt, lastKeyAt, type Arguments } from '../../../kv/index.js';
import type { Timers } from '../../../ports/index.js';
import { MAPPED_NAME_BYTES_MAX, TRACKED_KEYS_BYTES_MAX } from '../limits.js';
import { TurnBudget, unitsToSend } from './sliced-work.js';
import { nameOfBytes } from './subscriptions.js';
import { encodeKeys, type TrackingClient } from './tracking-client.js';

/** FLUSHALL empties one shard after the other. Clients are told once for all of them. */
const FLUSH_DELAY_MS = 20;
/** The work of looking a key up or adding it to a set, besides its bytes. */
const KEY_UNITS = 32;

/** The clients that are told of all keys with one prefix, and the keys that have just changed. */
interface PrefixAudience {
  readonly clients: Set<TrackingClient>;
  readonly changed: Set<string>;
}

export class Tracking implements KeyChangeListener {
  /** Redis' `tracking-table-max-keys`; 0: only memory limits the table. */
  keysMax = 1_000_000;
  private readonly clients = new Set<TrackingClient>();
  private readonly keys = new TrackedKeys(TRACKED_KEYS_BYTES_MAX);
  private readonly prefixes = new Map<string, PrefixAudience>();
  /** Those with changed keys. */
  private readonly changedAudiences = new Set<PrefixAudience>();
  private isFlushScheduled = false;
  private readonly w = new ByteWriter(256);
  /** Encoded keys: those for all clients of a prefix, and those for a single client. */
  private readonly ofAudience = new ByteWriter(256);
  private readonly ofOneClient = new ByteWriter(256);
  private readonly budget: TurnBudget;

  constructor(
    private readonly changes: KeyChanges,
    private readonly timers: Timers,
    metrics: MetricsRegistry,
  ) {
    this.budget = new TurnBudget(timers);
    changes.listen(this);
    metrics.gaugeValue('tracking_clients', 'Clients that are told of changed keys', () => this.clients.size);
    metrics.gaugeValue('tracked_keys', 'Keys whose changes some clients are told of', () => this.keys.count);
  }

  /** For INFO. */
  get counts(): Readonly<Record<'clients' | 'keys' | 'pairs' | 'prefixes', number>> {
    const { clients, keys, prefixes } = this;
    return { clients: clients.size, keys: keys.count, pairs: keys.pairCount, prefixes: prefixes.size };
  }

  /** Returns false if `done` will be called, once the client hears of every change. */
  add(client: TrackingClient, done: () => void): boolean {
    this.clients.add(client);
    const { isBroadcast, prefixes } = client.options;
    if (isBroadcast) for (const prefix of prefixes) this.audienceOf(prefix).clients.add(client);
    const ready = (): void => {
      client.isReady = true;
      done();
    };
    client.isReady = this.changes.want(this, ready);
    return client.isReady;
  }

  /** The client is gone, or wants no more messages. Its keys leave the table when they change. */
  remove(client: TrackingClient): void {
    if (!this.clients.delete(client)) return;
    for (const prefix of client.options.prefixes) {
      const audience = this.prefixes.get(prefix);
      audience?.clients.delete(client);
      if (audience?.clients.size === 0) this.prefixes.delete(prefix);
    }
    if (this.clients.size > 0) return;
    this.keys.clear();
    this.changes.release(this);
  }

  /** The client is about to run a command, by itself or in a transaction. */
  onCommand(client: TrackingClient, { keys, readsKeys }: Command, args: Arguments): void {
    if (!readsKeys || !client.remembersReads) return;
    for (const spec of keys) {
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
        this.keys.add(trackedNameOf(args.bytes, args.start(at), args.end(at)), client);
        client.hasKeys = true;
      }
    }
    this.trim();
  }

  /** Sets `keysMax`. */
  limitKeys(count: number): void {
    this.keysMax = count;
    this.trim();
  }

  private trim(): void {
    if (!this.mustTrim) return;
    for (const key of this.keys.oldestFirst()) {
      this.invalidate(key);
      this.budget.charge(KEY_UNITS);
      if (!this.mustTrim) return;
    }
  }

  /** After `keysMax` was lowered, later reads remove the keys that one turn could not. */
  private get mustTrim(): boolean {
    const { keys, keysMax, budget } = this;
    return keys.isFull || (keysMax > 0 && keys.count > keysMax && !budget.isSpent);
  }

  /** The client's command `sequence` was sent. */
  onSent({ ownWrites }: TrackingClient, sequence: number, name: string, args: Arguments): void {
    if (ownWrites === null || args.count < 2) return;
    ownWrites.begin(sequence, name, nameOfBytes(args.bytes, args.start(1), args.end(1)));
  }

  /** The command has a result, which begins with `tag`. */
  onResult(client: TrackingClient, sequence: number, tag: number | undefined): void {
    const key = client.ownWrites?.end(sequence, tag) ?? null;
    if (key !== null) client.tell(this.w, encodeKeys(this.ofOneClient, [key]));
  }

  onKeyChange(kind: EventKind, _database: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.clients.size === 0) return;
    const { budget } = this;
    if (kind >= EventKind.flushed || budget.isSpent) return this.scheduleFlush();
    const key = nameOfBytes(bytes, start, end);
    budget.charge(KEY_UNITS + key.length);
    this.invalidate(key.slice(0, MAPPED_NAME_BYTES_MAX));
    for (const [prefix, audience] of this.prefixes) {
      if (budget.charge(2 + (Math.min(prefix.length, key.length) >>> 2))) return this.scheduleFlush();
      if (!key.startsWith(prefix)) continue;
      const { clients, changed } = audience;
      changed.add(key);
      this.changedAudiences.add(audience);
      budget.charge(KEY_UNITS + clients.size);
      for (const client of clients) {
        if (client.ownWrites?.isOwn(key) !== false) continue;
        client.changedByOthers.add(key);
        budget.charge(KEY_UNITS);
      }
    }
  }

  onKeyChangesEnd(): void {
    for (const { clients, changed } of this.changedAudiences) {
      const keys = this.encode(this.ofAudience, changed);
      changed.clear();
      for (const client of clients) {
        const { ownWrites, changedByOthers } = client;
        if (ownWrites === null) this.tell(client, keys);
        else if (changedByOthers.size > 0) this.tell(client, this.encode(this.ofOneClient, changedByOthers));
        if (changedByOthers.size > 0) changedByOthers.clear();
      }
    }
    this.changedAudiences.clear();
  }

  /** Null if the turn has no budget left for it. */
  private encode(w: ByteWriter, keys: ReadonlySet<string>): ByteWriter | null {
    if (this.budget.isSpent) return null;
    const encoded = encodeKeys(w, [...keys]);
    this.budget.charge(encoded.length);
    return encoded;
  }

  /** Without `keys`, or without budget, the client is told to forget everything a little later. */
  private tell(client: TrackingClient, keys: ByteWriter | null): void {
    if (keys === null || this.budget.isSpent) return this.scheduleFlush();
    this.budget.charge(unitsToSend(keys.length));
    client.tell(this.w, keys);
  }

  onChangesLost(): void {
    this.scheduleFlush();
  }

  /** Keys are the same in all databases here, as in Redis. */
  private invalidate(key: string): void {
    const isCut = key.length >= MAPPED_NAME_BYTES_MAX;
    this.keys.take(key, (client) => {
      if (!this.clients.has(client) || (!isCut && client.ownWrites?.isOwn(key) === true)) return;
      if (isCut) client.tell(this.w, null);
      else client.tell(this.w, encodeKeys(this.ofOneClient, [key]));
      this.budget.charge(KEY_UNITS + unitsToSend(key.length));
    });
  }

  /**
   * The keys stay in the table, where Redis drops them. A client may keep a value whose reply it gets together with this message,
   * as node-redis does. It would never hear of that key again.
   */
  private scheduleFlush(): void {
    if (this.isFlushScheduled || this.clients.size === 0) return;
    this.isFlushScheduled = true;
    this.timers.after(FLUSH_DELAY_MS, () => {
      this.isFlushScheduled = false;
      for (const client of this.clients) {
        if (client.options.isBroadcast ? client.isReady : client.hasKeys) client.tell(this.w, null);
        client.hasKeys = false;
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

/** A very long key is tracked by its beginning. When any key with that beginning changes, its clients forget everything. */
function trackedNameOf(bytes: Uint8Array, start: number, end: number): string {
  return nameOfBytes(bytes, start, Math.min(end, start + MAPPED_NAME_BYTES_MAX));
}

/** What an entry takes besides its key: places in maps, and a string's head. */
const ENTRY_BYTES = 120;

/**
 * Which clients have read which keys, so that they are told when one changes. The table is bounded: when it is full, the key
 * that is in it for longest leaves, and its clients are told that it has changed.
 */
class TrackedKeys {
  bytes = 0;
  /** Pairs of a key and a client. */
  pairCount = 0;
  /** Most keys have one client, which needs no set. */
  private readonly clients = new Map<string, TrackingClient | Set<TrackingClient>>();

  constructor(private readonly bytesMax: number) {}

  get count(): number {
    return this.clients.size;
  }

  /** Whether a key must leave before another one comes. */
  get isFull(): boolean {
    return this.bytes > this.bytesMax;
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

  /** Keys may be removed while this is iterated. Starting it is slow after many removals, so use one for all of them. */
  oldestFirst(): Iterable<string> {
    return this.clients.keys();
  }

  clear(): void {
    this.clients.clear();
    this.bytes = this.pairCount = 0;
  }
}
