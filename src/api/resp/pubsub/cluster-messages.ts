/**
 * Cluster-wide Pub/Sub. A message that is published on one node reaches the subscribers on every node, and the
 * publisher gets their count. PUBSUB also covers all nodes. A Redis Cluster client gets only this node's answer,
 * because it queries each node itself. Nodes send each other these requests:
 *
 *   publish              u8 kind | u32 length + channel | message
 *   its reply            u32 how many clients got it
 *   subscriptionsQuery   u8 kind | u8 1 if names follow | (u32 length + name)…
 *   its reply            (u32 length + name | u32 subscribers)…
 *
 * The kinds are 0 for channels, 1 for patterns and 2 for shard channels. Only nodes with subscribers are contacted. A
 * node that becomes unreachable during a request counts as having none.
 */
import {
  ByteReader,
  ByteWriter,
  type Counter,
  type Glob,
  type MetricsRegistry,
  type NodeId,
} from '../../../base/index.js';
import type { CancelTimer, Timers } from '../../../ports/index.js';
import {
  BusTopic,
  Interest,
  LINKED_REPLY_MS_MAX,
  type Interests,
  type MessageBus,
  type WriteFields,
} from '../../../bus/index.js';
import { LISTING_BYTES_MAX } from '../limits.js';
import type { ClientState } from '../client-state.js';
import type { Scope } from '../listener-routing.js';
import type { KeyspaceNotifications } from './keyspace-notifications.js';
import { JobQueue, type Job } from './sliced-work.js';
import { SubscriberFacts } from './subscriber-facts.js';
import {
  bytesOfName,
  DELIVERED_LATER,
  nameOfBytes,
  Subscriptions,
  type SubscriptionKind,
} from './subscriptions.js';

const KINDS: readonly SubscriptionKind[] = ['channel', 'pattern', 'shardChannel'];
const SWEEP_MS = 500;
const REPLY_MS_MAX = 2_000;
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

/**
 * How many bytes of published messages another node may leave unacknowledged. Beyond this limit, messages to that node
 * are dropped. Otherwise a slow node would fill the link, which commands also use.
 */
const PENDING_BYTES_MAX = 4 * 1024 * 1024;

/** The names that were found, or why the listing failed. */
export type Listing = ReadonlySet<string> | 'tooLarge' | 'overloaded' | 'timedOut';

type Reply = (write: WriteFields) => void;

export class ClusterMessages {
  readonly subscriptions: Subscriptions;
  readonly facts: SubscriberFacts;
  /** Listings have their own queue, so that they don't delay messages. */
  private readonly listings: JobQueue;
  private readonly lost: Counter;
  readonly notifications: KeyspaceNotifications;
  /** The size of each node's unacknowledged messages. */
  private readonly pendingBytes = new Map<NodeId, number>();
  private cancelSweep: CancelTimer | null = null;
  private idleSweeps = 0;

  constructor(
    private readonly bus: MessageBus,
    private readonly interests: Interests,
    private readonly timers: Timers,
    /** Creates the keyspace notifications for this node's subscribers. */
    createNotifications: (subscriptions: Subscriptions) => KeyspaceNotifications,
    metrics: MetricsRegistry,
  ) {
    this.lost = metrics.counter(
      'published_lost_total',
      'Published messages that were dropped because a node is too slow to receive or deliver them',
    );
    this.subscriptions = new Subscriptions(timers, this.lost);
    this.listings = new JobQueue(timers);
    metrics.gaugeValue(
      'subscriptions',
      "Pub/Sub subscriptions of this node's clients",
      () => this.subscriptions.count,
    );
    this.notifications = createNotifications(this.subscriptions);
    bus.handle(BusTopic.publish, (r, reply) => this.onPublish(r, reply));
    bus.handle(BusTopic.subscriptionsQuery, (r, reply) => this.onQuery(r, reply));
    this.facts = new SubscriberFacts(bus, interests, this.subscriptions);
  }

  /**
   * Announces that this node has subscribers. Returns true if all other nodes are already sending it messages.
   * Otherwise calls `done` once they are.
   */
  announce(done: () => void): boolean {
    this.scheduleSweep();
    const isKnown = this.interests.add(Interest.messages, done);
    // This node may ask the others for two things: published messages, and key changes (for keyspace notifications).
    // Every announcement lists all that the node wants, so `done` needs to wait for only one of the two.
    return this.notifications.update(isKnown ? done : () => undefined) && isKnown;
  }

  /**
   * Sends a message to the subscribers on all nodes, and returns how many received it. If it returns `DELIVERED_LATER`,
   * `done` gets that count later, never inside this call.
   */
  publish(
    kind: 'channel' | 'shardChannel',
    channel: Uint8Array,
    message: Uint8Array,
    done: (count: number) => void,
  ): number {
    let count = 0;
    // Local delivery and the other nodes' responses can finish in any order.
    let missing = 0;
    const add = (more: number): void => {
      count += more;
      if (--missing === 0) done(count);
    };
    const here = this.subscriptions.deliver(kind, channel, message, add);
    if (here === DELIVERED_LATER) missing++;
    else count = here;
    const wanting = this.interests.nodesWanting(Interest.messages);
    const isSlow = (node: NodeId): boolean => (this.pendingBytes.get(node) ?? 0) > PENDING_BYTES_MAX;
    const nodes = wanting.some(isSlow) ? wanting.filter((node) => !isSlow(node)) : wanting;
    this.lost.inc(wanting.length - nodes.length);
    if (nodes.length === 0) return missing === 0 ? count : DELIVERED_LATER;
    const write = (w: ByteWriter): void => {
      w.u8(KINDS.indexOf(kind));
      w.u32(channel.length);
      w.bytes(channel);
      w.bytes(message);
    };
    missing++;
    const bytes = channel.length + message.length;
    for (const node of nodes) this.addPending(node, bytes);
    this.bus.request(nodes, BusTopic.publish, write, {
      timeoutMs: REPLY_MS_MAX,
      endsOnLoss: true,
      onReply: (r, from) => {
        count += r.u32();
        this.addPending(from, -bytes);
      },
      done: (silent) => {
        for (const node of silent) this.addPending(node, -bytes);
        add(0);
      },
    });
    return DELIVERED_LATER;
  }

  private addPending(node: NodeId, bytes: number): void {
    this.pendingBytes.set(node, (this.pendingBytes.get(node) ?? 0) + bytes);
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

  private onPublish(r: ByteReader, reply: Reply): void {
    const kind = KINDS[r.u8()] === 'shardChannel' ? 'shardChannel' : 'channel';
    const channel = r.view(r.u32());
    const onDelivered = (count: number): void => reply((w) => w.u32(count));
    const count = this.subscriptions.deliver(kind, channel, r.view(r.remaining), onDelivered);
    if (count !== DELIVERED_LATER) onDelivered(count);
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
