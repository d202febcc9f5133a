/**
 * Keyspace notifications, which are Redis-compatible messages about key changes. The `notify.keyspaceEvents` setting
 * selects which ones are sent (settings/cluster-values.ts).
 *
 *   __keyspace@0__:KEY     what happened, such as `set` or `expired`
 *   __keyevent@0__:EVENT   the key
 *
 * All shard leaders send their changes to a node, which turns them into notifications for its own clients. A listener
 * with `routing=moved` serves Redis Cluster clients, which subscribe on every node. To avoid duplicates, those clients
 * get only the notifications of the shards that this node leads.
 */
import { ByteReader, ByteWriter, encodeUtf8, type GroupId } from '../../../base/index.js';
import { EVENT_CLASSES, EventKind, EventName } from '../../../kv/index.js';
import type { Timers } from '../../../ports/index.js';
import { wantsKeyspaceEvents } from '../../../settings/index.js';
import type { KeyChangeListener, KeyChanges } from '../../../bus/index.js';
import { JobQueue, type Job } from './sliced-work.js';
import type { Subscriptions } from './subscriptions.js';

/**
 * Generating one change's notifications costs this many units of work (sliced-work.ts), plus one unit per byte of the
 * key.
 */
const CHANGE_UNITS = 1024;

interface Notification {
  readonly name: Uint8Array;
  readonly eventClass: string;
}

const notification = (name: string, eventClass: string): Notification => ({
  name: encodeUtf8(name),
  eventClass,
});
const DEL = notification('del', 'g');

/**
 * The notifications by kind of change, used if a change has no event name of its own. As in Redis, a flush has no
 * notification.
 */
const BY_KIND: ReadonlyMap<number, readonly Notification[]> = new Map([
  [EventKind.set, [notification('set', '$')]],
  [EventKind.expiry, [notification('expire', 'g')]],
  [EventKind.deleted, [DEL]],
  [EventKind.expired, [notification('expired', 'x')]],
  [EventKind.evicted, [notification('evicted', 'e')]],
]);

const BY_NAME: ReadonlyMap<number, readonly Notification[]> = new Map(
  Object.entries(EventName).map(([names, number]) => [
    number,
    number === EventName.silent
      ? []
      : names.split(' ').map((name) => notification(name, EVENT_CLASSES.charAt(number / 10))),
  ]),
);

/**
 * Returns a change's notifications. A command that removes a collection's last element deletes the key, so it also gets
 * a `del` notification.
 */
function notificationsOf(kind: number, name: number): readonly Notification[] {
  if (name === EventName.ofKind || name === EventName.lease) return BY_KIND.get(kind) ?? [];
  const named = BY_NAME.get(name) ?? [];
  return kind === EventKind.deleted && named[0]?.eventClass !== 'g' ? [...named, DEL] : named;
}

export class KeyspaceNotifications implements KeyChangeListener {
  private readonly w = new ByteWriter(64);
  /** The current batch of changes: (u8 kind | u8 name | u8 database | u16 length | key)… */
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
   * Requests key changes from the shard leaders if a client is subscribed to notifications and the setting enables any.
   * Otherwise withdraws the request. Returns false if the leaders have yet to acknowledge the request, in which case
   * `done` is called once they have.
   */
  update(done: () => void = () => undefined): boolean {
    if (this.subscriptions.keyspaceCount > 0 && /[KE]/.test(this.events()))
      return this.changes.want(this, done);
    this.changes.release(this);
    return true;
  }

  onKeyChange(
    kind: EventKind,
    database: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    name: EventName,
  ): void {
    if (this.subscriptions.keyspaceCount === 0) return;
    const events = this.events();
    if (!notificationsOf(kind, name).some(({ eventClass }) => wantsKeyspaceEvents(events, eventClass)))
      return;
    if (this.batches.isFull) return this.subscriptions.lost.inc();
    this.batch.u8(kind);
    this.batch.u8(name);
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
      const notifications = notificationsOf(r.u8(), r.u8());
      const database = r.u8();
      const key = r.view(r.u16());
      for (const { name, eventClass } of notifications) {
        if (!wantsKeyspaceEvents(events, eventClass)) continue;
        if (events.includes('K')) deliver(this.channel('keyspace', database, key), name);
        if (events.includes('E')) deliver(this.channel('keyevent', database, name), key);
      }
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
