/**
 * Hears a Redis server's changes through keyspace notifications, where it refuses PSYNC, as most managed services do. They are lost
 * with the connection, so each run scans all keys. FLUSHALL, FLUSHDB and SWAPDB send none: their counters in INFO show them.
 */
import { QuorateError } from '../../../../base/errors/index.js';
import { ErrorReply, listOf, textOf, type RedisConnection, type Reply } from './redis-connection.js';
import type { ServerFeed, ServerFeedDeps } from './server-feed.js';

const SETTING = 'notify-keyspace-events';
const UNNOTIFIED = ['cmdstat_flushall', 'cmdstat_flushdb', 'cmdstat_swapdb'];
const CHANNEL = /^__key(event|space)@(\d+)__:/;

export class NotificationFeed implements ServerFeed {
  readonly position = null;
  completeAtMs = 0;
  /** How often the commands that send no notifications have run. */
  private unnotified = '';
  private isScanDue = true;
  /** Whether the server is known to send notifications. */
  private isProven = false;
  /** The server's count of changes at the first poll; null before it. */
  private firstChanges: number | null = null;
  /** The PING whose answer is awaited. All notifications of earlier writes come before that. */
  private ping: { readonly atMs: number; readonly isAfterWrites: boolean } | null = null;

  private constructor(
    private readonly deps: ServerFeedDeps,
    private readonly control: RedisConnection,
    private readonly subscriber: RedisConnection,
  ) {}

  /** Rejects with INVALID_ARGUMENT if the server sends too few notifications. It changes no setting of the server. */
  static async open(deps: ServerFeedDeps): Promise<NotificationFeed> {
    const control = await deps.servers.at(deps.address);
    const feed = new NotificationFeed(deps, control, await deps.servers.connectTo(deps.address));
    const [reply] = await control.pipeline([['CONFIG', 'GET', SETTING]]);
    const classes =
      reply instanceof ErrorReply || listOf(reply).length === 0 ? null : textOf(listOf(reply)[1]);
    if (classes === null)
      deps.note(`${deps.address} does not show its settings: make sure that ${SETTING} is EA`);
    else if (!/[KE]/.test(classes) || !classes.includes('A'))
      throw feed.notNotified(`has ${SETTING} "${classes}"`);
    feed.isProven = classes !== null;
    if (classes?.includes('E') !== false) await feed.subscriber.call('PSUBSCRIBE', '__keyevent@*__:*');
    if (classes?.includes('E') !== true) feed.subscriber.send([['PSUBSCRIBE', '__keyspace@*__:*']]);
    return feed;
  }

  async run(): Promise<never> {
    const { subscriber, deps } = this;
    for (;;) {
      for (let reply = subscriber.nextReply(); reply !== undefined; reply = subscriber.nextReply())
        this.onReply(reply);
      await deps.mirror.untilNotFull(deps.signal);
      await subscriber.receive();
    }
  }

  async poll(): Promise<void> {
    if (this.ping !== null) return;
    const atMs = Date.now();
    const calls = await this.control.info('commandstats');
    const unnotified = UNNOTIFIED.map((name) => calls.get(name)?.split(',')[0]).join();
    if (unnotified !== this.unnotified) [this.isScanDue, this.firstChanges] = [true, null];
    this.unnotified = unnotified;
    const changes = this.isProven
      ? 0
      : Number((await this.control.info('persistence')).get('rdb_changes_since_last_save'));
    this.firstChanges = Math.min(this.firstChanges ?? changes, changes);
    this.ping = { atMs, isAfterWrites: changes > this.firstChanges };
    this.subscriber.send([['PING']]);
  }

  private onReply(reply: Reply): void {
    const { deps, ping } = this;
    if (reply instanceof ErrorReply) throw this.subscriber.refusal('PSUBSCRIBE or PING', reply);
    const [kind, , channel, message] = listOf(reply) as readonly Buffer[];
    if (textOf(kind) === 'pong' && ping !== null) {
      if (ping.isAfterWrites && !this.isProven)
        throw this.notNotified('has taken writes, and sent no notification');
      // The scan begins when the subscriptions are known to be in force.
      if (this.isScanDue) {
        deps.prune();
        deps.copyAll();
      }
      [this.isScanDue, this.completeAtMs, this.ping] = [false, ping.atMs, null];
    } else if (channel !== undefined && message !== undefined) {
      const [head, form, database] = CHANNEL.exec(channel.toString('latin1')) ?? [];
      if (head !== undefined)
        deps.mirror.onChanged(Number(database), form === 'event' ? message : channel.subarray(head.length));
      this.isProven = true;
    }
  }

  private notNotified(problem: string): QuorateError {
    return new QuorateError(
      'INVALID_ARGUMENT',
      `${this.deps.address} ${problem}, so its changes cannot be followed`,
      {
        next: `switch notifications on: CONFIG SET ${SETTING} EA, or the same in the parameters of the managed service`,
      },
    );
  }
}
