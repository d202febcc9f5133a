/**
 * Tracks the subscriptions of this node's clients, and delivers messages to them.
 *
 * A message is encoded once, however many clients get it. The RESP2 and RESP3 forms differ only in their first byte,
 * which each connection's `PushReceiver` sets. Messages are delivered in order. If there are many patterns or
 * subscribers, delivery is spread over several event loop turns (sliced-work.ts).
 */
import { assert, ByteReader, ByteWriter, copyBytes, Glob } from '../../../../foundation/base/index.js';
import type { Timers } from '../../../../foundation/ports/index.js';
import { SCRATCH_BYTES_KEPT_MAX } from '../../../gateway/port.js';
import { MAPPED_NAME_BYTES_MAX } from '../limits.js';
import {
  readMessage,
  writeArray,
  writeBulk,
  writeBulkBytes,
  writeBulkText,
} from '../../../../shard/protocol/index.js';
import { JobQueue, unitsToSend, type Job } from './sliced-work.js';

/** Receives push messages, which aren't replies to a command. */
export interface PushReceiver {
  /**
   * Sends the message `bytes[0, end)`, which is copied. It is a RESP2 array, and is converted to a push for RESP3. The
   * message is sent after the replies to all commands so far. With `isUrgent`, if replies are pending, the message is
   * normally sent twice: ahead of those replies, and again after them. Client-side caching uses this to invalidate all
   * keys without delay.
   */
  push(bytes: Uint8Array, end: number, isUrgent?: boolean): void;
}

/** The three kinds of subscriptions, which are independent of each other. */
export type SubscriptionKind = 'channel' | 'pattern' | 'shardChannel';

/** One client's subscriptions. Names have one character per byte. */
export class ClientSubscriptions {
  readonly names: Readonly<Record<SubscriptionKind, Set<string>>> = {
    channel: new Set(),
    pattern: new Set(),
    shardChannel: new Set(),
  };
  /** The approximate memory that the names use. */
  bytes = 0;
  /** The number of subscriptions that may match keyspace notifications. */
  keyspaceCount = 0;
  /** True once the client has got a confirmation or a message. From then on, it must not miss any. */
  hasStarted = false;

  /** `isClusterClient` is true if the client uses a `moved` listener, which serves Redis Cluster clients. */
  constructor(
    readonly receiver: PushReceiver,
    readonly isClusterClient = false,
  ) {}

  get count(): number {
    const { channel, pattern, shardChannel } = this.names;
    return channel.size + pattern.size + shardChannel.size;
  }

  /** The count that replies show. Channels and patterns are counted together, and shard channels separately. */
  countShownFor(kind: SubscriptionKind): number {
    const { channel, pattern, shardChannel } = this.names;
    return kind === 'shardChannel' ? shardChannel.size : channel.size + pattern.size;
  }
}

/** The prefixes of the keyspace notification channels. */
const KEYSPACE_CHANNELS = ['__keyspace@', '__keyevent@', '__subkeyspace', '__subkeyevent@'];

/** A subscription's memory overhead for its entries in a set and two maps, if it is its channel's only one. */
export const SUBSCRIPTION_BYTES = 400;

/** The fixed cost of each message and of each pattern check, in units of work (sliced-work.ts). */
const MESSAGE_UNITS = 128;
const PATTERN_UNITS = 8;
/** The further cost of a message in a batch, which no command or frame of its own has paid for. */
const BATCHED_MESSAGE_UNITS = 1024;
/** Limits the number of arguments to one `String.fromCharCode` call. */
const NAME_PIECE_BYTES = 4096;
/** Up to this length, V8 keeps a string flat when it is built one character at a time. */
const SHORT_NAME_BYTES = 12;

/** The subscribers of one channel or pattern. */
interface Audience {
  readonly name: string;
  /** Null unless the name is a pattern. */
  readonly glob: Glob | null;
  /** For each client, the value of `lastMessage` when it subscribed. The client gets only later messages. */
  readonly clients: Map<ClientSubscriptions, number>;
}

interface Delivery {
  readonly number: number;
  readonly kind: 'channel' | 'shardChannel';
  /**
   * True for a keyspace notification from a shard that another node leads. Cluster clients subscribe on every node, so
   * they already get the notification from that leader, and this node skips them.
   */
  readonly skipsClusterClients: boolean;
  /**
   * The channel and message are views of the caller's bytes. They are replaced by copies if the message has to wait.
   */
  channel: Uint8Array;
  message: Uint8Array;
  /** The number of clients that have received the message. */
  count: number;
  /** Receives the final count. It is null unless the message has to wait. */
  done: ((count: number) => void) | null;
}

/** Returned by `deliver` if the message has to wait. */
export const DELIVERED_LATER = -1;

export class Subscriptions {
  /** The total number of subscriptions. */
  count = 0;
  /** The number of subscriptions that may match keyspace notifications. */
  keyspaceCount = 0;
  private readonly audiences: Readonly<Record<SubscriptionKind, Map<string, Audience>>> = {
    channel: new Map(),
    pattern: new Map(),
    shardChannel: new Map(),
  };
  private w = new ByteWriter(256);
  private readonly deliveries: JobQueue;
  private lastMessage = 0;

  constructor(timers: Timers) {
    this.deliveries = new JobQueue(timers);
  }

  /** Whether so many messages are waiting that no more may be added. */
  get isOverloaded(): boolean {
    return this.deliveries.isFull;
  }

  add(client: ClientSubscriptions, kind: SubscriptionKind, name: string): void {
    const names = client.names[kind];
    if (names.has(name)) return;
    names.add(name);
    client.bytes += SUBSCRIPTION_BYTES + name.length;
    let audience = this.audiences[kind].get(name);
    if (audience === undefined) {
      audience = { name, glob: kind === 'pattern' ? new Glob(bytesOfName(name)) : null, clients: new Map() };
      this.audiences[kind].set(name, audience);
    }
    audience.clients.set(client, this.lastMessage);
    this.count++;
    if (!mayMatchKeyspace(kind, name)) return;
    this.keyspaceCount++;
    client.keyspaceCount++;
  }

  remove(client: ClientSubscriptions, kind: SubscriptionKind, name: string): void {
    if (!client.names[kind].delete(name)) return;
    client.bytes -= SUBSCRIPTION_BYTES + name.length;
    const audience = this.audiences[kind].get(name);
    assert(audience !== undefined, 'a client has a subscription that the node has no record of');
    audience.clients.delete(client);
    if (audience.clients.size === 0) this.audiences[kind].delete(name);
    this.count--;
    if (client.count === 0) client.hasStarted = false;
    if (!mayMatchKeyspace(kind, name)) return;
    this.keyspaceCount--;
    client.keyspaceCount--;
  }

  /** Removes all of a client's subscriptions. */
  removeAll(client: ClientSubscriptions): void {
    for (const kind of ['channel', 'pattern', 'shardChannel'] as const) {
      for (const name of client.names[kind]) this.remove(client, kind, name);
    }
  }

  /** All names of one kind. */
  names(kind: SubscriptionKind): IterableIterator<string> {
    return this.audiences[kind].keys();
  }

  subscriberCount(kind: SubscriptionKind, name: string): number {
    return this.audiences[kind].get(name)?.clients.size ?? 0;
  }

  /**
   * Sends a message to all matching subscribers, and returns how many times it was sent. If it returns
   * `DELIVERED_LATER`, `done` gets that count in a later turn.
   */
  deliver(
    kind: Delivery['kind'],
    channel: Uint8Array,
    message: Uint8Array,
    done: Delivery['done'] = null,
    skipsClusterClients = false,
  ): number {
    if (this.count === 0) return 0;
    const delivery: Delivery = {
      number: ++this.lastMessage,
      kind,
      skipsClusterClients,
      channel,
      message,
      count: 0,
      done: null,
    };
    if (this.deliveries.add(this.run(delivery), channel.length + message.length)) return delivery.count;
    delivery.channel = copyBytes(channel);
    delivery.message = copyBytes(message);
    delivery.done = done;
    return DELIVERED_LATER;
  }

  /** See `ShardMessages.deliver`. The whole batch is one job, so its messages wait in their encoded form. */
  deliverBatch(messages: Uint8Array, onCount: (receipt: number, count: number) => void): boolean {
    if (this.count === 0) return false;
    this.deliveries.add(this.runBatch(copyBytes(messages), ++this.lastMessage, onCount), messages.length);
    return true;
  }

  private *runBatch(
    messages: Uint8Array,
    number: number,
    onCount: (receipt: number, count: number) => void,
  ): Job {
    for (const r = new ByteReader(messages); r.remaining > 0;) {
      const { toShardChannel, receipt, channel, message } = readMessage(r);
      const kind = toShardChannel ? 'shardChannel' : 'channel';
      const delivery: Delivery = {
        number,
        kind,
        skipsClusterClients: false,
        channel,
        message,
        count: 0,
        done: null,
      };
      yield* this.run(delivery);
      if (receipt !== 0) onCount(receipt, delivery.count);
      if (this.deliveries.budget.charge(BATCHED_MESSAGE_UNITS)) yield;
    }
  }

  private *run(delivery: Delivery): Job {
    const { budget } = this.deliveries;
    const { length } = delivery.channel;
    budget.charge(MESSAGE_UNITS + length);
    if (length <= MAPPED_NAME_BYTES_MAX) {
      const audience = this.audiences[delivery.kind].get(nameOfBytes(delivery.channel, 0, length));
      if (audience !== undefined) yield* this.send(audience, delivery);
    }
    if (delivery.kind === 'channel') {
      const patterns = this.audiences.pattern.values();
      for (
        let found = this.nextMatch(patterns, delivery);
        found !== null;
        found = this.nextMatch(patterns, delivery)
      ) {
        if (found === 'paused') yield;
        else yield* this.send(found, delivery);
      }
    }
    delivery.done?.(delivery.count);
  }

  /** Advances to the next matching pattern. Returns null at the end. */
  private nextMatch(patterns: Iterator<Audience>, { channel }: Delivery): Audience | 'paused' | null {
    const { budget } = this.deliveries;
    while (!budget.isSpent) {
      const next = patterns.next();
      if (next.done === true) return null;
      const glob = next.value.glob as Glob;
      glob.steps = 0;
      const isMatch = glob.matches(channel);
      budget.charge(PATTERN_UNITS + glob.steps);
      if (isMatch) return next.value;
    }
    return 'paused';
  }

  private *send({ name, glob, clients }: Audience, delivery: Delivery): Job {
    const { kind, channel, message, number } = delivery;
    const { budget } = this.deliveries;
    if (this.w.buffer.length > SCRATCH_BYTES_KEPT_MAX) this.w = new ByteWriter(256);
    const { w } = this;
    w.reset();
    writeArray(w, glob === null ? 3 : 4);
    writeBulkText(w, glob !== null ? 'pmessage' : kind === 'channel' ? 'message' : 'smessage');
    if (glob !== null) writeBulkBytes(w, name);
    writeBulk(w, channel, 0, channel.length);
    writeBulk(w, message, 0, message.length);
    const { buffer, length } = w;
    const units = unitsToSend(length);
    budget.charge(units);
    // Clients may leave or join during the loop. One that leaves and joins again must not get the message twice.
    for (const [client, since] of clients) {
      if (since >= number || (client.isClusterClient && delivery.skipsClusterClients)) {
        if (budget.charge(1)) yield;
        continue;
      }
      client.hasStarted = true;
      client.receiver.push(buffer, length);
      delivery.count++;
      if (budget.charge(units)) yield;
    }
  }
}

/** Whether a channel name, or a pattern's literal prefix, can match keyspace notification channels. */
export function mayMatchKeyspace(kind: SubscriptionKind, name: string): boolean {
  if (kind === 'shardChannel') return false;
  const start = kind === 'pattern' ? (/^[^*?[\\]*/.exec(name)?.[0] ?? '') : name;
  return KEYSPACE_CHANNELS.some(
    (channel) => start.startsWith(channel) || (kind === 'pattern' && channel.startsWith(start)),
  );
}

/** Converts bytes to a string with one character per byte, for use as a Map key. */
export function nameOfBytes(bytes: Uint8Array, start: number, end: number): string {
  let name = '';
  if (end - start <= SHORT_NAME_BYTES) {
    for (let i = start; i < end; i++) name += String.fromCharCode(bytes[i] as number);
    return name;
  }
  for (let at = start; at < end; at += NAME_PIECE_BYTES) {
    const piece = bytes.subarray(at, Math.min(end, at + NAME_PIECE_BYTES));
    name += Reflect.apply(String.fromCharCode, null, piece) as string;
  }
  return name;
}

export function bytesOfName(name: string): Uint8Array {
  const bytes = new Uint8Array(name.length);
  for (let i = 0; i < name.length; i++) bytes[i] = name.charCodeAt(i);
  return bytes;
}
