/** Subscribes to a Redis server's keyspace notifications, and keeps the account of them (notification-ledger.ts). */
import { QuorateError } from '../../../foundation/base/errors/index.js';
import { NotificationLedger } from './notification-ledger.js';
import { ErrorReply, listOf, textOf, type RedisConnection } from './redis-connection.js';
import type { RedisServers } from './redis-servers.js';
import { ServerActivity, type Activity } from './server-activity.js';

export const NOTIFICATIONS_SETTING = 'notify-keyspace-events';
const CHANNEL = /^__key(event|space)@(\d+)__:/;

/** The time between two polls. All of its notifications have arrived. */
export interface Interval {
  /** When it ended, in milliseconds since the epoch. */
  readonly atMs: number;
  readonly activity: Activity;
  /** Whether the notifications account for the writes. */
  readonly isAccounted: boolean;
}

export interface NotificationListener {
  /** `isWrite` is false if the key has expired or was evicted. */
  onKey(database: number, key: Uint8Array, isWrite: boolean): void;
  onInterval(interval: Interval): void;
}

export class NotificationStream {
  readonly ledger: NotificationLedger;
  private readonly activity: ServerActivity;
  /** The outstanding PING. All notifications for earlier writes arrive before its reply. */
  private ping: Omit<Interval, 'isAccounted'> | null = null;
  /** If both forms of notifications are enabled, only the first one to arrive is counted. */
  private form: string | undefined;

  private constructor(
    private readonly control: RedisConnection,
    private readonly subscriber: RedisConnection,
    /** Null if the server hides it. */
    readonly setting: string | null,
  ) {
    this.ledger = new NotificationLedger(setting);
    this.activity = new ServerActivity(control);
  }

  /** Never changes the server's settings. */
  static async open(servers: RedisServers, address: string): Promise<NotificationStream> {
    const control = await servers.at(address);
    const setting = await settingOf(control);
    const subscriber = await servers.connectTo(address);
    const forms = setting === null ? ['event', 'space'] : [setting.includes('E') ? 'event' : 'space'];
    await subscriber.call('PSUBSCRIBE', ...forms.map((form) => `__key${form}@*__:*`));
    return new NotificationStream(control, subscriber, setting);
  }

  /** Passes on the notifications until the connection closes. `untilRoom` can pause that. */
  async run(listener: NotificationListener, untilRoom: () => Promise<void>): Promise<never> {
    const { subscriber } = this;
    for (;;) {
      for (let reply = subscriber.nextReply(); reply !== undefined; reply = subscriber.nextReply()) {
        if (reply instanceof ErrorReply) throw subscriber.rejection('PSUBSCRIBE or PING', reply);
        const [kind, , channel, message] = listOf(reply) as readonly Buffer[];
        if (channel !== undefined && message !== undefined) this.onMessage(channel, message, listener);
        else if (textOf(kind) === 'pong') this.onPong(listener);
      }
      await untilRoom();
      await subscriber.receive();
    }
  }

  /** Ends the current interval, unless the last one is still being reported. */
  async poll(): Promise<void> {
    if (this.ping !== null) return;
    const atMs = Date.now();
    if (this.setting !== null && (await settingOf(this.control)) !== this.setting)
      throw new QuorateError(
        'UNAVAILABLE',
        `${NOTIFICATIONS_SETTING} has changed on ${this.control.address}`,
      );
    this.ping = { atMs, activity: await this.activity.poll() };
    this.subscriber.send([['PING']]);
  }

  private onMessage(channel: Buffer, message: Buffer, listener: NotificationListener): void {
    const [head, form, database] = CHANNEL.exec(channel.toString('latin1')) ?? [];
    if (head === undefined) return;
    this.form ??= form;
    const [event, key] =
      form === 'event' ? [channel.subarray(head.length), message] : [message, channel.subarray(head.length)];
    if (form === this.form) listener.onKey(Number(database), key, this.ledger.hear(event.toString('latin1')));
  }

  private onPong(listener: NotificationListener): void {
    const { ping } = this;
    if (ping === null) return;
    this.ping = null;
    listener.onInterval({ ...ping, isAccounted: this.ledger.settle(ping.activity, ping.atMs) });
    // The other form may be the only one from now on. A write's two forms are never separated by the reply.
    this.form = undefined;
  }
}

async function settingOf(connection: RedisConnection): Promise<string | null> {
  const [, classes] = listOf(await connection.callIfAllowed('CONFIG', 'GET', NOTIFICATIONS_SETTING));
  return classes === undefined ? null : textOf(classes);
}
