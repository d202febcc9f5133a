/**
 * Receives a Redis server's changes through keyspace notifications, for servers that reject PSYNC, as most managed
 * services do. Notifications are lost when the connection drops, so all keys are scanned after every connect. Some
 * commands send no notifications, so they are detected from their counters in INFO
 * (docs/decisions/0058-import-and-follow.md).
 *
 * If the server hides its settings or those counters, some changes may go unreported. In that case, only a full scan
 * can prove that the copy is up to date.
 */
import { QuorateError } from '../../../foundation/base/errors/index.js';
import { ErrorReply, listOf, textOf, type RedisConnection, type Reply } from './redis-connection.js';
import type { ServerFeed, ServerFeedDeps } from './server-feed.js';

const SETTING = 'notify-keyspace-events';
/** Commands after which any key may have changed without a notification. */
const KEYSPACE_COMMANDS = [
  ...['flushall', 'flushdb', 'swapdb', 'sflush', 'trimslots', 'cluster|flushslot'],
  ...['replicaof', 'slaveof'],
];
/**
 * Commands that rarely change a key, but can hide changes. CONFIG SET may have turned notifications off for a moment,
 * and CONFIG RESETSTAT may have hidden a call of the other commands.
 */
const HIDING_COMMANDS = ['debug', 'config|set', 'config|resetstat'];
/** Commands that can change a stream's consumer groups or idempotent producers without a notification. */
const GROUP_COMMANDS = [
  'xreadgroup',
  'xack',
  'xclaim',
  'xautoclaim',
  'xackdel',
  'xdelex',
  'xnack',
  'xcfgset',
  'xidmprecord',
];
/**
 * If notifications may be incomplete, the keys are scanned again periodically. These scans are at least this far apart,
 * and take at most a tenth of the time.
 */
const RESCAN_MS_MIN = 30_000;
const RESCAN_FACTOR = 10;
const CHANNEL = /^__key(event|space)@(\d+)__:/;

export class NotificationFeed implements ServerFeed {
  readonly position = null;
  completeAtMs = 0;
  /** The server's call count for each command, at the last poll. */
  private calls = new Map<string, number>();
  private isScanDue = true;
  /** When `recheck` last requested a new scan. Only a scan that starts after this time satisfies the request. */
  private recheckedAtMs = 0;
  /** When the last scan started, and when it was last seen running. */
  private scan = { beganMs: 0, runningMs: 0 };
  /** Whether the server is known to send any notifications. */
  private isProven = false;
  /** The server's change count when it was first read. Null after a command that sends no notifications. */
  private firstChanges: number | null = null;
  /** The outstanding PING. All notifications for earlier writes arrive before its reply. */
  private ping: {
    readonly atMs: number;
    readonly isAfterWrites: boolean;
    readonly isVerified: boolean;
  } | null = null;

  private constructor(
    private readonly deps: ServerFeedDeps,
    private readonly control: RedisConnection,
    private readonly subscriber: RedisConnection,
    /** The server's notification classes; null if it hides them. */
    private readonly classes: string | null,
  ) {}

  /**
   * Rejects with INVALID_ARGUMENT if the required notifications aren't enabled. Never changes the server's settings.
   */
  static async open(deps: ServerFeedDeps): Promise<NotificationFeed> {
    const control = await deps.servers.at(deps.address);
    const classes = await classesOf(control);
    const feed = new NotificationFeed(deps, control, await deps.servers.connectTo(deps.address), classes);
    if (classes === null)
      deps.note(
        `can't check whether ${SETTING} is EA on ${deps.address}, so only full scans can prove that the copy is up to date`,
      );
    else if (!/[KE]/.test(classes) || !classes.includes('A'))
      throw feed.notNotified(`has ${SETTING} "${classes}"`);
    feed.isProven = classes !== null;
    deps.mirror.onGroupsChanged();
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
    if (this.classes !== null && (await classesOf(this.control)) !== this.classes)
      throw new QuorateError('UNAVAILABLE', `${SETTING} has changed on ${this.deps.address}`);
    // Read this before the call counts, so that they include every command that it has counted.
    const changes = this.isProven
      ? 0
      : Number((await this.control.info('persistence')).get('rdb_changes_since_last_save'));
    const { scan, calls: before } = this;
    const { mirror } = this.deps;
    const calls = (this.calls = await callsOf(this.control));
    const wasCalled = (name: string): boolean => ![before.get(name) ?? 0, 0].includes(calls.get(name) ?? 0);
    const wasReset = [...before].some(([name, count]) => (calls.get(name) ?? 0) < count);
    const isReplaced = KEYSPACE_COMMANDS.some(wasCalled);
    const isKeyspaceChanged = isReplaced || wasReset || HIDING_COMMANDS.some(wasCalled);
    const areGroupsChanged = GROUP_COMMANDS.some(wasCalled);
    this.isScanDue ||= mirror.target.isExclusive ? isKeyspaceChanged : isReplaced;
    // With `--merge`, a scan would overwrite what clients have written to the target, probably for nothing.
    if (isKeyspaceChanged && !this.isScanDue)
      mirror.target.counts.setWarning(
        'hidden changes',
        `CONFIG or DEBUG was run on ${this.deps.address}, so some of its changes may not have been reported; if so, import again`,
      );
    if (areGroupsChanged) mirror.onGroupsChanged();
    // The server counts these changes too. They must not be mistaken for writes whose notifications are turned off.
    this.firstChanges =
      isKeyspaceChanged || areGroupsChanged ? null : Math.min(this.firstChanges ?? changes, changes);
    const isVerified = this.classes !== null && calls.size > 0;
    if (mirror.isScanning) scan.runningMs = atMs;
    const pauseMs = Math.max(RESCAN_MS_MIN, RESCAN_FACTOR * (scan.runningMs - scan.beganMs));
    // Don't rescan if clients also write to the target (`--merge`), because the scan would overwrite their writes.
    if (!isVerified && mirror.target.isExclusive && atMs > scan.runningMs + pauseMs) this.isScanDue = true;
    this.ping = { atMs, isAfterWrites: changes > (this.firstChanges ?? changes), isVerified };
    this.subscriber.send([['PING']]);
  }

  recheck(): void {
    this.isScanDue = true;
    this.recheckedAtMs = Date.now();
  }

  private onReply(reply: Reply): void {
    const { deps, ping } = this;
    if (reply instanceof ErrorReply) throw this.subscriber.rejection('PSUBSCRIBE or PING', reply);
    const [kind, , channel, message] = listOf(reply) as readonly Buffer[];
    if (textOf(kind) === 'pong' && ping !== null) {
      if (ping.isAfterWrites && !this.isProven)
        throw this.notNotified('accepted writes but sent no notifications');
      // Start the scan only once the subscriptions are known to be active.
      if (this.isScanDue) {
        deps.prune();
        deps.copyAll();
        this.scan = { beganMs: ping.atMs, runningMs: ping.atMs };
      }
      if (this.isScanDue || ping.isVerified) this.completeAtMs = ping.atMs;
      this.isScanDue &&= ping.atMs <= this.recheckedAtMs;
      this.ping = null;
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
        next: `enable notifications with CONFIG SET ${SETTING} EA, or in the managed service's parameters`,
      },
    );
  }
}

/** How often each command has run. Empty if the server hides that. */
async function callsOf(connection: RedisConnection): Promise<Map<string, number>> {
  const lines = await connection.info('commandstats');
  return new Map(
    Array.from(lines, ([name, line]) => [
      name.replace('cmdstat_', ''),
      Number(/calls=(\d+)/.exec(line)?.[1] ?? 0),
    ]),
  );
}

async function classesOf(connection: RedisConnection): Promise<string | null> {
  const [, classes] = listOf(await connection.callIfAllowed('CONFIG', 'GET', SETTING));
  return classes === undefined ? null : textOf(classes);
}
