/**
 * Invalidation for clients that keep values themselves (CLIENT TRACKING). A client is told when a key changes that it has read,
 * or that has one of its prefixes.
 *
 * Invariant: a client whose copy of a value is old will be told to forget it. So a read is noted before it is sent to its shard,
 * and the message waits for the reply to it (reply-queue.ts). Whenever changes may have been missed, clients are told to forget
 * everything.
 */
import { ByteWriter, type MetricsRegistry } from '../../../base/index.js';
import { EventKind } from '../../../kv/index.js';
import type { Timers } from '../../../ports/index.js';
import type { KeyChangeListener, KeyChanges } from '../../forwarding/key-changes.js';
import { TRACKED_KEYS_BYTES_MAX } from '../limits.js';
import type { Arguments, KeyPositions } from '../protocol/parser.js';
import { nameOfBytes } from './subscriptions.js';
import { TrackedKeys } from './tracked-keys.js';
import type { TrackingClient } from './tracking-client.js';

/** FLUSHALL empties one shard after the other. Clients are told once for all of them. */
const FLUSH_DELAY_MS = 20;

/** What counts of a command here (dispatch/command-spec.ts). */
interface CommandFacts {
  readonly flags: readonly string[];
  readonly keys: KeyPositions;
}

/** The clients that are told of all keys with one prefix, and the keys that have just changed. */
interface PrefixAudience {
  readonly clients: Set<TrackingClient>;
  readonly changed: Set<string>;
}

export class Tracking implements KeyChangeListener {
  private readonly clients = new Set<TrackingClient>();
  private readonly keys = new TrackedKeys(TRACKED_KEYS_BYTES_MAX);
  private readonly prefixes = new Map<string, PrefixAudience>();
  private isFlushScheduled = false;
  private readonly w = new ByteWriter(256);

  constructor(
    private readonly changes: KeyChanges,
    private readonly timers: Timers,
    metrics: MetricsRegistry,
  ) {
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
  onCommand(client: TrackingClient, { flags, keys }: CommandFacts, args: Arguments): void {
    const [first, last, step] = keys;
    if (first === 0 || !flags.includes('readonly')) return;
    this.rememberKeys(client, args, first, last < 0 ? args.count + last : last, step);
  }

  /** The client is about to read the keys in the arguments from `first` to `last`. */
  rememberKeys(client: TrackingClient, args: Arguments, first: number, last: number, step = 1): void {
    if (!client.remembersReads || last < first) return;
    for (let i = first; i <= last; i += step) {
      this.keys.add(nameOfBytes(args.bytes, args.start(i), args.end(i)), client);
    }
    client.hasKeys = true;
    while (this.keys.isFull) this.invalidate(this.keys.oldest() ?? '');
  }

  /** The client's command `sequence` was sent. */
  onSent({ ownWrites }: TrackingClient, sequence: number, name: string, args: Arguments): void {
    if (ownWrites === null || args.count < 2) return;
    ownWrites.begin(sequence, name, nameOfBytes(args.bytes, args.start(1), args.end(1)));
  }

  /** The command has a result, which begins with `tag`. */
  onResult(client: TrackingClient, sequence: number, tag: number | undefined): void {
    const key = client.ownWrites?.end(sequence, tag) ?? null;
    if (key !== null) client.tell(this.w, [key]);
  }

  onKeyChange(kind: EventKind, _database: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.clients.size === 0) return;
    if (kind >= EventKind.flushed) return this.scheduleFlush();
    const key = nameOfBytes(bytes, start, end);
    this.invalidate(key);
    for (const [prefix, { clients, changed }] of this.prefixes) {
      if (!key.startsWith(prefix)) continue;
      changed.add(key);
      for (const client of clients) {
        if (client.ownWrites?.isOwn(key) === false) client.changedByOthers.add(key);
      }
    }
  }

  onKeyChangesEnd(): void {
    for (const { clients, changed } of this.prefixes.values()) {
      if (changed.size === 0) continue;
      const keys = [...changed];
      changed.clear();
      for (const client of clients) {
        const { ownWrites, changedByOthers } = client;
        if (ownWrites === null) client.tell(this.w, keys);
        else if (changedByOthers.size > 0) client.tell(this.w, [...changedByOthers]);
        changedByOthers.clear();
      }
    }
  }

  onChangesLost(): void {
    this.scheduleFlush();
  }

  /** Keys are the same in all databases here, as in Redis. */
  private invalidate(key: string): void {
    this.keys.take(key, (client) => {
      if (this.clients.has(client) && client.ownWrites?.isOwn(key) !== true) client.tell(this.w, [key]);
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
