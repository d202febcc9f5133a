/**
 * Cluster-wide Pub/Sub. A message that is published on one node reaches the subscribers on every node, and the
 * publisher gets their count. PUBSUB also covers all nodes. A Redis Cluster client gets only this node's answer,
 * because it queries each node itself. A subscriber that may have missed a message is disconnected
 * (docs/design/reads.md#pubsub).
 *
 *   a message (cluster/bus/publications.ts)   u8 kind | its origin (resent-messages.ts) | u32 length + channel | message
 *
 * Nodes also send each other these requests:
 *
 *   subscriptionsQuery   u8 kind | u8 1 if names follow | (u32 length + name)…
 *   its reply            (u32 length + name | u32 subscribers)…
 *
 * The kinds are 0 for channels, 1 for patterns and 2 for shard channels. Only nodes with subscribers are asked. A
 * node that becomes unreachable during a request counts as having none.
 */
import {
  ByteReader,
  ByteWriter,
  type Glob,
  type MetricsRegistry,
  type MonoMs,
} from '../../../../foundation/base/index.js';
import type { CancelTimer, Clock, Logger, Timers } from '../../../../foundation/ports/index.js';
import {
  BusTopic,
  Interest,
  LINKED_REPLY_MS_MAX,
  type Interests,
  type MessageBus,
  type Publications,
  type ShardMessages,
  type SubscriberChecks,
  type WriteFields,
} from '../../../../cluster/bus/index.js';
import { LISTING_BYTES_MAX } from '../limits.js';
import type { ClientConnection, ClientState } from '../client-state.js';
import type { Scope } from '../listener-routing.js';
import { KeyspaceNotifications, type KeyspaceNotificationsDeps } from './keyspace-notifications.js';
import { putOrigin, readOrigin, ResentMessages, type MessageOrigin } from './resent-messages.js';
import { JobQueue, type Job } from './sliced-work.js';
import { SubscriberFacts } from './subscriber-facts.js';
import {
  bytesOfName,
  DELIVERED_LATER,
  nameOfBytes,
  Subscriptions,
  type ClientSubscriptions,
  type SubscriptionKind,
} from './subscriptions.js';

const KINDS: readonly SubscriptionKind[] = ['channel', 'pattern', 'shardChannel'];
const SWEEP_MS = 500;
/** The size limit of one node's list of subscriptions. A longer reply has been cut short. */
const REPLY_BYTES_MAX = LISTING_BYTES_MAX;
/** The fixed cost of listing one name, in units of work (sliced-work.ts). */
const NAME_UNITS = 128;
/** The bytes that each name adds to a listing's size, on top of its own length. */
const NAME_BYTES = 16;
/**
 * After its last subscriber leaves, a node keeps receiving published messages from the other nodes for this many
 * sweeps, because clients come and go. A sweep runs every `SWEEP_MS`.
 */
const IDLE_SWEEPS = 20;

/** A subscription that can't be confirmed within this time ends its connection. */
const CONFIRM_MS_MAX = 6_000;

export interface ClusterMessagesDeps extends KeyspaceNotificationsDeps {
  readonly checks: SubscriberChecks;
  readonly publications: Publications;
  readonly shardMessages: ShardMessages;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
}

/** A subscription whose reply is held back. */
interface Unconfirmed {
  readonly id: number;
  readonly subscriptions: ClientSubscriptions;
  readonly sinceMs: MonoMs;
  /** Whether the reachable nodes have acknowledged this node's interests. */
  isAnnounced: boolean;
  readonly done: () => void;
}

/** The names that were found, or why the listing failed. */
export type Listing = ReadonlySet<string> | 'tooLarge' | 'overloaded' | 'timedOut';

type Reply = (write: WriteFields) => void;

export class ClusterMessages {
  readonly subscriptions: Subscriptions;
  readonly facts: SubscriberFacts;
  /** Listings have their own queue, so that they don't delay messages. */
  private readonly listings: JobQueue;
  readonly notifications: KeyspaceNotifications;
  private readonly bus: MessageBus;
  private readonly interests: Interests;
  private readonly timers: Timers;
  private readonly resent = new ResentMessages();
  private readonly unconfirmed = new Set<Unconfirmed>();
  private cancelSweep: CancelTimer | null = null;
  private idleSweeps = 0;

  constructor(
    private readonly deps: ClusterMessagesDeps,
    private readonly connections: ReadonlyMap<number, ClientConnection>,
  ) {
    const { bus, timers, metrics, checks, publications, shardMessages } = deps;
    this.bus = bus;
    this.interests = deps.interests;
    this.timers = timers;
    this.subscriptions = new Subscriptions(timers);
    this.listings = new JobQueue(timers);
    metrics.gaugeValue(
      'subscriptions',
      "Pub/Sub subscriptions of this node's clients",
      () => this.subscriptions.count,
    );
    this.notifications = new KeyspaceNotifications(deps, this.subscriptions, (why) =>
      this.closeSubscribers(why, true),
    );
    checks.onMissed = shardMessages.onMissed = (why) => this.closeSubscribers(why, false);
    checks.onChecked = () => this.confirm();
    publications.deliver = (r, done) => this.onPublish(r, done);
    shardMessages.deliver = (messages, onCount) => {
      if (!this.subscriptions.isOverloaded) return this.subscriptions.deliverBatch(messages, onCount);
      this.closeSubscribers('too many messages are queued on this node', false);
      return false;
    };
    bus.handle(BusTopic.subscriptionsQuery, (r, reply) => this.onQuery(r, reply));
    this.facts = new SubscriberFacts(bus, deps.interests, this.subscriptions);
  }

  /** If true, PUBLISH must be rejected. */
  get isOverloaded(): boolean {
    return this.subscriptions.isOverloaded || this.deps.publications.isFull;
  }

  /**
   * Announces that the connection with this ID has subscribed. Returns true if it will get all messages from now on, or
   * else be closed. Otherwise calls `done` once that is so, or closes the connection. Its messages are queued in the
   * meantime, because many clients don't wait for the confirmation.
   */
  announce(id: number, subscriptions: ClientSubscriptions, done: () => void): boolean {
    this.scheduleSweep();
    const waiter = { id, subscriptions, sinceMs: this.deps.clock.monoMs(), isAnnounced: false, done };
    const onKnown = (): void => {
      waiter.isAnnounced = true;
      if (this.mayConfirm) this.release(waiter);
    };
    const isKnown = this.interests.add(Interest.messages, onKnown);
    // This node may ask the others for two things: published messages, and key changes (for keyspace notifications).
    // Every announcement lists all that the node wants, so it is enough to wait for one of the two.
    waiter.isAnnounced = this.notifications.update(isKnown ? onKnown : () => undefined) && isKnown;
    if (waiter.isAnnounced && this.mayConfirm) return (subscriptions.hasStarted = true);
    this.unconfirmed.add(waiter);
    return false;
  }

  private get mayConfirm(): boolean {
    const { checks, shardMessages } = this.deps;
    return checks.isCovered && shardMessages.positions.hasStarted && this.notifications.hasStarted;
  }

  private confirm(): void {
    if (this.unconfirmed.size === 0 || !this.mayConfirm) return;
    for (const waiter of this.unconfirmed) if (waiter.isAnnounced) this.release(waiter);
  }

  private release(waiter: Unconfirmed): void {
    if (!this.unconfirmed.delete(waiter)) return;
    waiter.subscriptions.hasStarted = waiter.subscriptions.count > 0;
    waiter.done();
  }

  private closeSubscribers(why: string, onlyKeyspace: boolean): void {
    if (this.subscriptions.count === 0) return;
    let count = 0;
    for (const connection of this.connections.values()) {
      const { subscriptions } = connection.client;
      if (subscriptions?.hasStarted !== true || (onlyKeyspace && subscriptions.keyspaceCount === 0)) continue;
      this.subscriptions.removeAll(subscriptions);
      connection.onMissedMessages();
      count++;
    }
    if (count > 0) this.deps.logger.warn('closing subscribers that may have missed messages', { count, why });
  }

  /** Clients ignore an error for SUBSCRIBE or exit on it, but they reconnect after a close. */
  private closeUnconfirmed(): void {
    const latestMs = this.deps.clock.monoMs() - CONFIRM_MS_MAX;
    let count = 0;
    for (const waiter of this.unconfirmed) {
      if (waiter.sinceMs > latestMs) break;
      this.unconfirmed.delete(waiter);
      const connection = this.connections.get(waiter.id);
      if (connection?.hasEnded !== false) continue;
      connection.interrupt('missed_messages');
      count++;
    }
    if (count > 0)
      this.deps.logger.warn("closing new subscribers, because other nodes' messages can't reach this node", {
        count,
      });
  }

  /**
   * Sends a message to the subscribers on all nodes, and returns how many received it. If it returns `DELIVERED_LATER`,
   * `done` gets that count later, never inside this call. It gets null if the message may not have reached all of them.
   */
  publish(
    kind: 'channel' | 'shardChannel',
    origin: MessageOrigin | null,
    channel: Uint8Array,
    message: Uint8Array,
    done: (count: number | null) => void,
  ): number {
    let count: number | null = 0;
    // Local delivery and the other nodes' responses can finish in any order.
    let missing = 0;
    const add = (more: number | null): void => {
      count = count === null || more === null ? null : count + more;
      if (--missing === 0) done(count);
    };
    const encode = (): Uint8Array => {
      const w = new ByteWriter(48 + channel.length + message.length);
      w.u8(KINDS.indexOf(kind));
      putOrigin(w, origin);
      w.u32(channel.length);
      w.bytes(channel);
      w.bytes(message);
      return w.view();
    };
    if (this.deps.publications.publish(encode, add)) missing++;
    const here = this.deliver(kind, origin, channel, message, add);
    if (here === DELIVERED_LATER) missing++;
    else count = here;
    return missing === 0 ? here : DELIVERED_LATER;
  }

  /** Like `Subscriptions.deliver`, but a resent message is delivered only once. */
  private deliver(
    kind: 'channel' | 'shardChannel',
    origin: MessageOrigin | null,
    channel: Uint8Array,
    message: Uint8Array,
    done: (count: number) => void,
  ): number {
    const { subscriptions } = this;
    if (origin === null || subscriptions.count === 0)
      return subscriptions.deliver(kind, channel, message, done);
    const record = this.resent.add(origin);
    if (typeof record === 'number') return record;
    const count = subscriptions.deliver(kind, channel, message, (later) => done((record.count = later)));
    if (count !== DELIVERED_LATER) record.count = count;
    return count;
  }

  /** Counts the subscribers of these names. `done` gets null if a reachable node didn't answer. */
  countSubscribers(
    scope: Scope,
    kind: SubscriptionKind,
    names: readonly string[],
    done: (counts: ReadonlyMap<string, number> | null) => void,
  ): void {
    const counts = new Map<string, number>();
    for (const name of names) counts.set(name, this.subscriptions.subscriberCount(kind, name));
    const take = (r: ByteReader): void => {
      while (r.remaining > 0) {
        const name = readName(r);
        counts.set(name, (counts.get(name) ?? 0) + r.u32());
      }
    };
    this.query(scope, kind, counts.keys(), take, (isComplete) => done(isComplete ? counts : null));
  }

  /** Lists the names with subscribers, or only those that match `glob`. */
  listNames(scope: Scope, kind: SubscriptionKind, glob: Glob | null, done: (listing: Listing) => void): void {
    const replies: Uint8Array[] = [];
    const take = (r: ByteReader): void => void replies.push(r.bytes(r.remaining));
    this.query(scope, kind, null, take, (isComplete) => {
      if (!isComplete) return done('timedOut');
      if (replies.some(({ length }) => length > REPLY_BYTES_MAX)) return done('tooLarge');
      if (this.listings.isFull) return done('overloaded');
      const bytes = replies.reduce((sum, { length }) => sum + length, 0);
      this.listings.add(this.collect(this.allNames(kind, replies), glob, done), bytes);
    });
  }

  private *allNames(kind: SubscriptionKind, replies: readonly Uint8Array[]): Generator<string> {
    yield* this.subscriptions.names(kind);
    for (const reply of replies) {
      for (const r = new ByteReader(reply); r.remaining > 0; r.u32()) yield readName(r);
    }
  }

  private *collect(names: Iterable<string>, glob: Glob | null, done: (listing: Listing) => void): Job {
    const found = new Set<string>();
    let bytes = 0;
    for (const name of names) {
      if (glob !== null) glob.steps = 0;
      if (!found.has(name) && (glob?.matches(bytesOfName(name)) ?? true)) {
        found.add(name);
        bytes += NAME_BYTES + name.length;
        if (bytes > LISTING_BYTES_MAX) return done('tooLarge');
      }
      if (this.listings.budget.charge(NAME_UNITS + 2 * name.length + (glob?.steps ?? 0))) yield;
    }
    this.listings.budget.charge(NAME_UNITS);
    done(found);
  }

  /** Queries the other nodes for their subscriber counts for these names, or for all names if `names` is null. */
  private query(
    scope: Scope,
    kind: SubscriptionKind,
    names: Iterable<string> | null,
    onReply: (r: ByteReader) => void,
    done: (isComplete: boolean) => void,
  ): void {
    const nodes = this.interests.nodesWanting(Interest.messages);
    if (scope === 'node' || nodes.length === 0) return done(true);
    const write = (w: ByteWriter): void => {
      w.u8(KINDS.indexOf(kind));
      w.u8(names === null ? 0 : 1);
      for (const name of names ?? []) putName(w, name);
    };
    this.bus.request(nodes, BusTopic.subscriptionsQuery, write, {
      timeoutMs: LINKED_REPLY_MS_MAX,
      onReply,
      done: (silent) => done(!silent.some((node) => this.bus.isUp(node))),
    });
  }

  /** Removes the subscriptions of a client that has disconnected or sent RESET. */
  leave(client: ClientState): void {
    if (client.subscriptions !== null) this.subscriptions.removeAll(client.subscriptions);
    client.subscriptions = null;
  }

  // Requests from other nodes.

  /** The sender's window limits how many of its messages wait here, so they are never dropped. */
  private onPublish(r: ByteReader, done: (count: number) => void): void {
    const kind = KINDS[r.u8()] === 'shardChannel' ? 'shardChannel' : 'channel';
    const count = this.deliver(kind, readOrigin(r), r.view(r.u32()), r.view(r.remaining), done);
    if (count !== DELIVERED_LATER) done(count);
  }

  /** An overloaded node doesn't respond, and the requester eventually times out. */
  private onQuery(r: ByteReader, reply: Reply): void {
    if (this.listings.isFull) return;
    const kind = KINDS[r.u8()] ?? 'channel';
    const asksForNames = r.u8() === 1;
    const asked = r.bytes(r.remaining);
    const names = asksForNames ? namesIn(asked) : this.allNames(kind, []);
    this.listings.add(this.handleQuery(kind, names, reply), asked.length);
  }

  private *handleQuery(kind: SubscriptionKind, names: Iterable<string>, reply: Reply): Job {
    const w = new ByteWriter(256);
    for (const name of names) {
      if (w.length > REPLY_BYTES_MAX) break;
      const count = this.subscriptions.subscriberCount(kind, name);
      if (count > 0) {
        putName(w, name);
        w.u32(count);
      }
      if (this.listings.budget.charge(NAME_UNITS + 2 * name.length)) yield;
    }
    this.listings.budget.charge(NAME_UNITS);
    reply((message) => message.bytes(w.view()));
  }

  private scheduleSweep(): void {
    this.cancelSweep ??= this.timers.after(SWEEP_MS, () => this.sweep());
  }

  private sweep(): void {
    this.cancelSweep = null;
    this.notifications.update();
    this.confirm();
    this.closeUnconfirmed();
    this.idleSweeps = this.subscriptions.count > 0 ? 0 : this.idleSweeps + 1;
    if (this.idleSweeps >= IDLE_SWEEPS) this.interests.remove(Interest.messages);
    if (this.interests.has(Interest.messages)) this.scheduleSweep();
  }
}

function putName(w: ByteWriter, name: string): void {
  w.u32(name.length);
  w.bytes(bytesOfName(name));
}

function readName(r: ByteReader): string {
  const length = r.u32();
  const start = r.position;
  r.skip(length);
  return nameOfBytes(r.buffer, start, start + length);
}

function* namesIn(bytes: Uint8Array): Generator<string> {
  for (const r = new ByteReader(bytes); r.remaining > 0;) yield readName(r);
}
