/**
 * Keyspace notifications: messages about the keys that change, as Redis sends them. The setting says which
 * (settings/cluster-values.ts).
 *
 *   __keyspace@0__:KEY     what happened, such as `set` or `expired`
 *   __keyevent@0__:EVENT   the key
 *
 * Each node makes them for its own clients, from the changes that the leaders of all shards send. Clients of a `moved`
 * listener get only those of the shards that this node leads, because cluster clients subscribe at every node.
 */
import { ByteReader, ByteWriter, encodeUtf8, type GroupId } from '../../../base/index.js';
import { EventKind } from '../../../kv/index.js';
import type { Timers } from '../../../ports/index.js';
import { wantsKeyspaceEvents } from '../../../settings/index.js';
import type { KeyChangeListener, KeyChanges } from '../../../gateway/index.js';
import { JobQueue, type Job } from './sliced-work.js';
import type { Subscriptions } from './subscriptions.js';

/** The work of making the notifications for one change, besides the bytes of its key. */
const CHANGE_UNITS = 1024;

interface EventName {
  readonly name: Uint8Array;
  readonly eventClass: string;
}

const eventName = (name: string, eventClass: string): EventName => ({ name: encodeUtf8(name), eventClass });

/** The changes for which there are notifications. A flush has none in Redis, either. */
const NAMES: ReadonlyMap<EventKind, EventName> = new Map([
  [EventKind.set, eventName('set', '$')],
  [EventKind.expiry, eventName('expire', 'g')],
  [EventKind.deleted, eventName('del', 'g')],
  [EventKind.expired, eventName('expired', 'x')],
  [EventKind.evicted, eventName('evicted', 'e')],
]);

export class KeyspaceNotifications implements KeyChangeListener {
  private readonly w = new ByteWriter(64);
  /** The current batch of changes: (u8 kind | u8 database | u16 length | key)… */
  private readonly batch = new ByteWriter(64);
  private readonly batches: JobQueue;

  constructor(
    private readonly changes: KeyChanges,
    private readonly subscriptions: Subscriptions,
    /** The setting's value. */
    private readonly events: () => string,
    timers: Timers,
  ) {
    this.batches = new JobQueue(timers);
    changes.listen(this);
  }

  /**
   * Wants changes while there are clients that wait for notifications, and the setting has some. Returns false if `done` will be
   * called, once the leaders of all shards know.
   */
  update(done: () => void = () => undefined): boolean {
    if (this.subscriptions.keyspaceCount > 0 && /[KE]/.test(this.events()))
      return this.changes.want(this, done);
    this.changes.release(this);
    return true;
  }

  onKeyChange(kind: EventKind, database: number, bytes: Uint8Array, start: number, end: number): void {
    const event = NAMES.get(kind);
    const events = this.events();
    if (this.subscriptions.keyspaceCount === 0 || event === undefined) return;
    if (!wantsKeyspaceEvents(events, event.eventClass)) return;
    if (this.batches.isFull) return this.subscriptions.lost.inc();
    this.batch.u8(kind);
    this.batch.u8(database);
    this.batch.u16(end - start);
    this.batch.bytes(bytes, start, end);
  }

  onKeyChangesEnd(_shard: GroupId, isLedHere: boolean): void {
    if (this.batch.length === 0) return;
    const changes = this.batch.take();
    this.batch.reset();
    this.batches.add(this.notify(changes, this.events(), isLedHere), changes.length);
  }

  private *notify(changes: Uint8Array, events: string, isLedHere: boolean): Job {
    const deliver = (channel: Uint8Array, message: Uint8Array): void =>
      void this.subscriptions.deliver('channel', channel, message, null, !isLedHere);
    for (const r = new ByteReader(changes); r.remaining > 0;) {
      const { name } = NAMES.get(r.u8() as EventKind) as EventName;
      const database = r.u8();
      const key = r.view(r.u16());
      if (events.includes('K')) deliver(this.channel('keyspace', database, key), name);
      if (events.includes('E')) deliver(this.channel('keyevent', database, name), key);
      if (this.batches.budget.charge(CHANGE_UNITS + key.length)) yield;
    }
  }

  private channel(type: string, database: number, last: Uint8Array): Uint8Array {
    this.w.reset();
    this.w.utf8(`__${type}@${database}__:`);
    this.w.bytes(last);
    return this.w.view();
  }
}
