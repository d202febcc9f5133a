/** A cluster and a proxy with publishers and subscribers of every kind, and the checker of what the subscribers get. */
import assert from 'node:assert/strict';

import { DEFAULT_FEED } from '../../../src/shard/kv/kv.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { ProxyWorld } from '../worlds/proxy-world.js';

const RECONNECT_MS = 300;
/** Enough for the slowest way in which a node finds out that it has missed messages. */
const SETTLE_MS = 8_000;

/** The commands that cause a message, by the way in which it travels. `key` is the publisher's own. */
const SOURCES = {
  publish: (text: string) => [['PUBLISH', 'news', text]],
  shardChannel: (text: string) => [['SPUBLISH', 'local', text]],
  script: (text: string, key: string) => [['EVAL', "redis.call('PUBLISH', 'news', ARGV[1])", '1', key, text]],
  transaction: (text: string, key: string) => [['MULTI'], ['INCR', key], ['PUBLISH', 'news', text], ['EXEC']],
  keyspace: (text: string) => [['SET', text, '']],
};
export type Source = keyof typeof SOURCES;
export const ALL_SOURCES = Object.keys(SOURCES) as Source[];

const SUBSCRIPTIONS = {
  channel: { words: ['SUBSCRIBE', 'news'], sources: ['publish', 'script', 'transaction'] },
  pattern: { words: ['PSUBSCRIBE', 'n*'], sources: ['publish', 'script', 'transaction'] },
  shardChannel: { words: ['SSUBSCRIBE', 'local'], sources: ['shardChannel'] },
  keyspace: { words: ['SUBSCRIBE', '__keyevent@0__:set'], sources: ['keyspace'] },
} satisfies Record<string, { words: string[]; sources: Source[] }>;
type Kind = keyof typeof SUBSCRIPTIONS;

export interface Subscriber {
  readonly address: string;
  readonly kind: Kind;
  readonly received: string[];
  confirmedMs: number;
  isClosed: boolean;
}

export interface Publisher {
  readonly source: Source;
  /** The messages whose commands have succeeded. */
  readonly confirmed: { readonly text: string; readonly sentMs: number }[];
  readonly errors: string[];
  /** The longest wait for a reply. */
  waitedMsMax: number;
  isStopped: boolean;
}

export class SubscriberWorld extends ProxyWorld {
  readonly subscribers: Subscriber[] = [];
  readonly publishers: Publisher[] = [];

  constructor(seed: number, feed = DEFAULT_FEED) {
    super({}, seed, feed);
    this.set('notify.keyspaceEvents', 'E$');
  }

  /** The three machines, beginning with one that depends on the seed. */
  rotated(seed: number): [Machine, Machine, Machine] {
    const { machines } = this.cluster;
    return [0, 1, 2].map((i) => machines[(seed + i) % 3]) as [Machine, Machine, Machine];
  }

  /** With `reconnects`, a new subscriber takes this one's place when it is closed. */
  subscribe(via: Machine | 'proxy', kind: Kind = 'channel', reconnects = false): Subscriber {
    const address = this.addressOf(via);
    const subscriber: Subscriber = { address, kind, received: [], confirmedMs: Infinity, isClosed: false };
    const onReply = (reply: RespReply): void => {
      const last = 'items' in reply ? reply.items.at(-1) : assert.fail(JSON.stringify(reply));
      if (last?.kind === 'bulk') subscriber.received.push(last.text ?? '');
      else subscriber.confirmedMs = this.loop.now();
    };
    const stream = this.open(address, onReply, () => {
      subscriber.isClosed = true;
      if (reconnects) this.after(RECONNECT_MS, () => this.subscribe(via, kind, true));
    });
    stream.write(encodeRequest(SUBSCRIPTIONS[kind].words));
    this.subscribers.push(subscriber);
    return subscriber;
  }

  /** Adds a reconnecting subscriber of each kind on each node and on the proxy. */
  subscribeEverywhere(): void {
    for (const via of [...this.cluster.machines, 'proxy' as const])
      for (const kind of Object.keys(SUBSCRIPTIONS) as Kind[]) this.subscribe(via, kind, true);
    this.untilConfirmed();
  }

  untilConfirmed(): void {
    this.until('confirmed', 20_000, () =>
      this.subscribers.every((each) => each.isClosed || each.confirmedMs < Infinity) ? null : 'not confirmed',
    );
  }

  /** Publishes at a steady rate without waiting for replies, and reconnects if it is closed. */
  publish(via: Machine | 'proxy', source: Source, everyMs = 200): Publisher {
    const publisher: Publisher = { source, confirmed: [], errors: [], waitedMsMax: 0, isStopped: false };
    const name = `p${this.publishers.push(publisher)}`;
    let waiting: { text: string; sentMs: number; replies: number }[] = [];
    let stream: ByteStream | null = null;
    let count = 0;
    const onReply = (reply: RespReply): void => {
      const message = waiting[0] ?? assert.fail('a reply to nothing');
      if (--message.replies > 0) return;
      waiting.shift();
      publisher.waitedMsMax = Math.max(publisher.waitedMsMax, this.loop.now() - message.sentMs);
      const error = ('items' in reply ? reply.items : [reply]).find(({ kind }) => kind === 'error');
      if (error === undefined) publisher.confirmed.push(message);
      else publisher.errors.push(JSON.stringify(error));
    };
    const sendNext = (): void => {
      if (publisher.isStopped) return;
      stream ??= this.open(this.addressOf(via), onReply, () => ([stream, waiting] = [null, []]));
      const text = `${name}:${++count}`;
      const commands = SOURCES[source](text, name);
      waiting.push({ text, sentMs: this.loop.now(), replies: commands.length });
      stream.write(Buffer.concat(commands.map((words) => encodeRequest(words))));
      this.after(everyMs, sendNext);
    };
    sendNext();
    return publisher;
  }

  publishEverywhere(): void {
    for (const via of [...this.cluster.machines, 'proxy' as const])
      for (const source of ALL_SOURCES) this.publish(via, source, 330 + this.publishers.length);
  }

  stopPublishers(): void {
    for (const publisher of this.publishers) publisher.isStopped = true;
  }

  /** Lets things settle, and checks that every subscriber has got each message once, or was closed. */
  check(): void {
    this.stopPublishers();
    this.run(SETTLE_MS);
    assert.equal(this.cluster.failure, null);
    assert.ok(this.publishers.some(({ confirmed }) => confirmed.length > 0));
    for (const { address, kind, received, confirmedMs, isClosed } of this.subscribers) {
      const who = `the ${kind} subscriber at ${address}, confirmed at ${confirmedMs} ms,`;
      const got = new Set(received);
      assert.equal(got.size, received.length, `${who} got a message twice`);
      for (const { source, confirmed } of this.publishers) {
        if (!(SUBSCRIPTIONS[kind].sources as Source[]).includes(source)) continue;
        const owed = confirmed.filter(({ sentMs }) => sentMs > confirmedMs).map(({ text }) => text);
        const gapAt = owed.findIndex((text) => !got.has(text));
        if (gapAt < 0) continue;
        assert.ok(isClosed, `${who} missed ${source} message ${owed[gapAt]}, and is still connected`);
      }
    }
  }

  /** Checks that the subscribers on these machines are all still connected. */
  checkConnected(machines: readonly (Machine | 'proxy')[], subscribers = this.subscribers): void {
    const addresses = machines.map((each) => this.addressOf(each));
    const closed = subscribers.find(({ address, isClosed }) => isClosed && addresses.includes(address));
    assert.equal(closed && `${closed.kind} at ${closed.address}`, undefined, 'a subscriber was closed');
  }

  restart(machine: Machine): void {
    this.cluster.start(machine);
    this.until('ready', 30_000, () => (this.cluster.ready ? null : 'not ready'));
  }

  private addressOf(via: Machine | 'proxy'): string {
    return via === 'proxy' ? this.sidecar.address : (via.settings.resp[0]?.address ?? '');
  }

  private after(ms: number, run: () => void): void {
    this.loop.schedule(this.loop.owner(), ms, run);
  }

  private open(address: string, onReply: (reply: RespReply) => void, onClose: () => void): ByteStream {
    const replies = new RespReplies();
    const onData = (bytes: Uint8Array): void => replies.push(bytes).forEach(onReply);
    return this.network.connectStream(this.loop.owner(), address, {
      onData,
      onDrain: () => undefined,
      onClose,
    });
  }
}
