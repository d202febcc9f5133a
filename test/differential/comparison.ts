/** Sends a stream of commands to Redis and to Quorate, and returns the first reply that differs. */
import { hashTagOf } from '../../src/client/keys-and-values.js';
import { slotRanges } from '../../src/foundation/topology/index.js';
import { Verdict, type AllowedDifferences } from './allowed-differences.js';
import { EVENTS_PREFIX } from './collection-streams.js';
import type { Command } from './raw-client.js';
import { elementsOf, RawClient } from './raw-client.js';
import type { Stream } from './streams.js';
import { letExpire } from '../support/real-time.mjs';

export interface Difference {
  readonly command: Command;
  readonly redis: string;
  readonly quorate: string;
}

/** The TTL of keys that must expire, and the wait before the next batch. */
const ENDS_MS = 5;
const ENDED_MS = 25;

/** Each shard has a key with this prefix. Its notification arrives after all of the shard's other notifications. */
const LAST_KEY = `${EVENTS_PREFIX}last`;
/** Collection events and generic events. String events have different names in Quorate. */
const EVENT_CLASSES = 'Kglshzt';
/** An error, null, or an empty aggregate. */
const SHOWS_NOTHING = /^(-|[$*]-1|_|[*~%]0|\+QUEUED)/;

export class Comparison {
  /** The commands that got a non-empty reply, as `name` and as `name|first argument`. */
  readonly replied = new Set<string>();
  private subscribers: RawClient[] = [];
  /** The commands since MULTI; null outside a transaction. */
  private queued: Command[] | null = null;

  /** The ports of the two servers, which have no other clients. */
  constructor(
    private readonly redis: number,
    private readonly quorate: number,
    private readonly allowed: AllowedDifferences,
  ) {}

  /** Returns null if all replies match. */
  async play(stream: Stream): Promise<Difference | null> {
    if (stream.comparesEvents !== true) {
      const difference = await this.playCommands(stream);
      return difference === Verdict.ends ? null : difference;
    }
    if (this.subscribers.length === 0) await this.subscribe();
    const difference = await this.playCommands(stream);
    const [redis = [], quorate = []] = await Promise.all(
      [this.redis, this.quorate].map((port, i) =>
        takeEvents(port, this.subscribers[i] as RawClient, this.allowed.shards),
      ),
    );
    if (difference !== null) return difference === Verdict.ends ? null : difference;
    if (differInUnstoredHashes(stream, redis, quorate)) return null;
    const at = [...redis, ''].findIndex((event, i) => event !== (quorate[i] ?? ''));
    const around = (events: string[]): string => events.slice(Math.max(0, at - 2), at + 3).join(', ');
    return at < 0 ? null : { command: ['(notifications)'], redis: around(redis), quorate: around(quorate) };
  }

  /** The subscribers stay connected until the servers exit. */
  private async subscribe(): Promise<void> {
    this.subscribers = await Promise.all([this.redis, this.quorate].map((port) => RawClient.connect(port)));
    for (const subscriber of this.subscribers) {
      await subscriber.ask([['CONFIG', 'SET', 'notify-keyspace-events', EVENT_CLASSES]]);
      await subscriber.ask([['PSUBSCRIBE', `__keyspace@0__:${EVENTS_PREFIX}*`]]);
    }
  }

  private async playCommands(stream: Stream): Promise<Difference | typeof Verdict.ends | null> {
    this.queued = null;
    const startMs = performance.now();
    const clients = await Promise.all([this.redis, this.quorate].map((port) => RawClient.connect(port)));
    try {
      const ask = async (commands: readonly Command[]): Promise<string[][]> =>
        Promise.all(clients.map((client) => client.ask(commands)));
      let first: readonly Command[] = [
        ['FLUSHALL'],
        ['SCRIPT', 'FLUSH'],
        ['FUNCTION', 'FLUSH'],
        ['HELLO', String(stream.version)],
      ];
      for (const { commands, ending } of stream.batches) {
        const [redis = [], quorate = []] = (await ask([...first, ...commands])).map((replies) =>
          replies.slice(first.length),
        );
        first = [];
        const difference = this.firstDifference(commands, redis, quorate, performance.now() - startMs);
        if (difference !== null) return difference;
        // In a transaction PEXPIRE would be queued, and the keys would expire in the middle of the next batch.
        if (ending.length === 0 || this.queued !== null) continue;
        await ask(ending.map((key) => ['PEXPIRE', key, String(ENDS_MS)]));
        await letExpire(ENDED_MS);
      }
      return null;
    } finally {
      for (const client of clients) client.close();
    }
  }

  /** `ends` means that the replies after the first difference are meaningless. */
  private firstDifference(
    commands: readonly Command[],
    redis: readonly string[],
    quorate: readonly string[],
    elapsedMs: number,
  ): Difference | typeof Verdict.ends | null {
    for (const [i, command] of commands.entries()) {
      const [theirs = 'closed', ours = 'closed'] = [redis[i], quorate[i]];
      const verdict = this.allowed.compare(
        { command, redis: theirs, quorate: ours, elapsedMs },
        this.queued ?? [],
      );
      if (verdict === Verdict.ends) return verdict;
      if (verdict === Verdict.different) return { command, redis: theirs, quorate: ours };
      const [name = '', first = ''] = command;
      if (!SHOWS_NOTHING.test(theirs))
        this.replied.add(name.toLowerCase()).add(`${name}|${first.slice(0, 20)}`.toLowerCase());
      this.followTransaction(command, theirs);
    }
    return null;
  }

  /** EXEC always ends a transaction, even if it has wrong arguments. */
  private followTransaction(command: Command, reply: string): void {
    const name = command[0]?.toLowerCase();
    if (reply === '+QUEUED\r\n') this.queued?.push(command);
    else if (name === 'multi' && reply === '+OK\r\n') this.queued = [];
    else if (name === 'exec' || (name === 'discard' && reply === '+OK\r\n')) this.queued = null;
  }
}

/**
 * Returns the notifications since the last call as `key event`. They are sorted by key, because RENAME reports its two
 * keys in a different order than Redis does.
 */
async function takeEvents(port: number, subscriber: RawClient, shards: number): Promise<string[]> {
  const client = await RawClient.connect(port);
  await client.ask(
    slotRanges(shards).map(({ firstSlot }) => ['LPUSH', LAST_KEY + hashTagOf(firstSlot), 'x']),
  );
  client.close();
  const events: string[] = [];
  const keyOf = (event: string): string => event.slice(0, event.lastIndexOf(' '));
  for (let left = shards; left > 0;) {
    const message = await subscriber.nextMessage();
    if (message === undefined) return [...events, 'closed'];
    const [channel = '', name = ''] = elementsOf(message)
      .slice(2)
      .map((bulk) => bulk.split('\r\n')[1]);
    if (channel.includes(LAST_KEY)) left--;
    // Quorate reports PERSIST as `expire`.
    else events.push(`${channel.slice(channel.indexOf(':') + 1)} ${name === 'persist' ? 'expire' : name}`);
  }
  return events.sort((a, b) => keyOf(a).localeCompare(keyOf(b)));
}

/** An HSETEX whose expiry has passed doesn't create its key in Quorate, and so has no events. */
function differInUnstoredHashes({ batches }: Stream, redis: string[], quorate: string[]): boolean {
  const keys = batches.flatMap(({ commands }) =>
    commands.flatMap((words) => words.filter((_, i) => words[i - 1] === 'HSETEX')),
  );
  const without = (events: string[]): string =>
    keys.reduce(
      (text, key) => text.replaceAll(`${key} hset,${key} hdel,${key} del,`, ''),
      [...events, ''].join(),
    );
  return without(redis) === without(quorate);
}
