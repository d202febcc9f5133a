/**
 * The cluster bus carries small, best-effort messages between nodes. Messages to one node arrive in order and at most
 * once, and lost messages aren't resent (docs/design/reads.md#the-cluster-bus).
 *
 * All messages from one event loop turn go out in one frame per node. Frames are numbered, so a receiver can detect
 * that it missed some because the link broke, a queue was full or the sender restarted. It then calls `onGap`.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  type Counter,
  type MetricsRegistry,
  type NodeId,
} from '../../foundation/base/index.js';
import { BusFrameWriter } from '../../replication/codec/index.js';
import type { CancelTimer, PeerNetwork, Timers } from '../../foundation/ports/index.js';
import {
  BusRequests,
  REPLY_TOPIC,
  type ReplyOptions,
  type RequestHandler,
  type WriteFields,
} from './requests.js';

/** Message topics. The numbers are sent on the wire, and must never be reused. Retired: 4, 6, 10, 17, 18, 21 to 23. */
export const BusTopic = {
  // `Interests`
  interests: 1,
  interestsKnown: 2,
  // requests.ts
  reply: REPLY_TOPIC,
  // server/api/script-store.ts
  script: 16,
  scriptQuery: 12,
  scriptsFlushed: 19,
  // server/api/function-lease.ts
  functionsChanged: 40,
  // publications.ts
  publish: 3,
  published: 50,
  // skip-permits.ts
  skipPermit: 51,
  // subscriber-checks.ts
  subscriberCheck: 52,
  // server/api/resp/pubsub/cluster-messages.ts
  subscriptionsQuery: 5,
  // server/api/resp/pubsub/subscriber-facts.ts
  subscriberFacts: 42,
  // shard-messages.ts
  shardMessages: 29,
  shardMessagesSync: 30,
  // key-changes.ts
  keyChangesFrom: 7,
  keyChanges: 8,
  keyChangesAgain: 53,
  // server/api/resp/pubsub/keyspace-notifications.ts
  keyMisses: 43,
  // server/api/resp/pubsub/script-keys.ts
  scriptKey: 41,
  // server/admin/database-survey.ts
  databasesQuery: 9,
  // server/api/resp/cluster-clients.ts
  clientsRequest: 20,
  // server/api/resp/pubsub/redirects.ts
  redirectQuery: 13,
  redirectClosed: 14,
  invalidation: 24,
  // server/api/resp/stats/monitor-feed.ts
  monitorLine: 25,
  // server/gateway/blocking/waiter-messages.ts
  waiterPark: 26,
  waiterLeave: 27,
  waiterUpdate: 28,
  waitersRenew: 54,
  waitersDiffer: 55,
  // server/gateway/busy-shards.ts
  shardBusy: 31,
  transactionWaiting: 32,
  // server/admin/automatic-placements.ts
  placementRequest: 33,
  // server/api/resp/discovery/sentinel.ts
  primarySurvey: 34,
  // server/node/loading-nodes.ts
  nodeLoading: 60,
} as const;
export type BusTopic = (typeof BusTopic)[keyof typeof BusTopic];

/** A frame that reaches this size is sent without waiting for the end of the turn. */
const FRAME_BYTES_ENOUGH = 64 * 1024;
/**
 * A node's frame numbers and request numbers start at `bootNumber` times this value, so that the numbers before and
 * after a restart are far apart. The value is odd, so its multiples cover the whole 32-bit range.
 */
const NUMBERS_PER_START = 0x9e3779b1;

/** A component that receives the messages of some topics. */
export interface BusListener {
  /** `bytes[start, end)` is valid during the call. */
  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void;
  /** Messages from the given node were, or may have been, lost. */
  onGap?(from: NodeId): void;
  /** Messages to the given node were dropped, because its link is full or down. */
  onDropped?(to: NodeId): void;
  /** Messages can now be sent to the given node. Earlier messages may have been lost. */
  onLinkUp?(node: NodeId): void;
  /** The given node is unreachable for now. `onGap` has already been called. */
  onLinkDown?(node: NodeId): void;
}

/** The part of the bus that other components use. */
export type MessageBus = Pick<ClusterBus, 'listen' | 'linked' | 'isUp' | 'send' | 'request' | 'handle'>;

export interface ClusterBusDeps {
  readonly peers: Pick<PeerNetwork, 'send'>;
  readonly timers: Timers;
  /** All other nodes of the cluster. */
  readonly nodes: () => readonly NodeId[];
  /** Increases each time this node starts. */
  readonly bootNumber: number;
  readonly metrics: MetricsRegistry;
}

/** The outgoing messages for one node. */
interface Outbox {
  readonly writer: BusFrameWriter;
  /** Number of the next frame. */
  number: number;
  isOpen: boolean;
  /** A frame may have been lost. The receiver can't detect the gap until another frame is sent. */
  hasUnreportedLoss: boolean;
}

export class ClusterBus {
  private readonly listeners = new Set<BusListener>();
  /** A newer build may send topics that this build doesn't recognize. Those have no listener. */
  private readonly byTopic = new Map<number, BusListener>();
  private readonly outboxes = new Map<NodeId, Outbox>();
  private readonly up = new Set<NodeId>();
  /** The expected number of each sender's next frame. */
  private readonly expected = new Map<NodeId, number>();
  private readonly firstNumber: number;
  private readonly requests: BusRequests;
  private isFlushScheduled = false;
  private isStopped = false;
  private readonly sent: Counter;
  private readonly dropped: Counter;
  private readonly gaps: Counter;

  constructor(private readonly deps: ClusterBusDeps) {
    const { metrics } = deps;
    this.firstNumber = Math.imul(deps.bootNumber, NUMBERS_PER_START) >>> 0;
    this.requests = new BusRequests(
      (to, topic, bytes, start, end) => this.send(to, topic as BusTopic, bytes, start, end),
      deps.timers,
      this.firstNumber,
    );
    this.listen([BusTopic.reply], this.requests);
    this.sent = metrics.counter(
      'bus_messages_sent_total',
      'Messages sent to other nodes over the cluster bus',
    );
    this.dropped = metrics.counter(
      'bus_messages_dropped_total',
      'Cluster bus messages dropped because the link to a node was full or down',
    );
    this.gaps = metrics.counter(
      'bus_gaps_total',
      'Times that cluster bus messages from another node were lost or may have been lost',
    );
  }

  /** Subscribes `listener` to these topics. Each topic has one listener. */
  listen(topics: readonly BusTopic[], listener: BusListener): void {
    this.listeners.add(listener);
    for (const topic of topics) this.byTopic.set(topic, listener);
  }

  /** Whether messages can be sent to the given node. */
  isUp(node: NodeId): boolean {
    return this.up.has(node);
  }

  /** The nodes to which messages can be sent. */
  linked(): NodeId[] {
    return this.deps.nodes().filter((node) => this.isUp(node));
  }

  /** Sends a copy of `bytes[start, end)`. The message is lost if the node is unreachable or reads too slowly. */
  send(to: NodeId, topic: BusTopic, bytes: Uint8Array, start = 0, end = bytes.length): void {
    if (this.isStopped) return;
    const outbox = this.outboxOf(to);
    if (!outbox.isOpen) {
      outbox.isOpen = true;
      outbox.writer.begin(outbox.number);
      this.scheduleFlush();
    }
    outbox.writer.add(topic, bytes, start, end);
    if (outbox.writer.bytes >= FRAME_BYTES_ENOUGH) this.flushOutbox(to, outbox);
  }

  /**
   * Sends a request to each of `nodes`, and collects their replies. It isn't resent. `options.done` is always called
   * once, and never inside this call.
   */
  request(nodes: readonly NodeId[], topic: BusTopic, write: WriteFields, options: ReplyOptions): void {
    this.requests.request(nodes, topic, write, options);
  }

  /** Sets the handler for other nodes' requests on this topic. */
  handle(topic: BusTopic, handler: RequestHandler): void {
    this.requests.handle(topic, handler);
    this.listen([topic], this.requests);
  }

  // Incoming frames.

  onFrame(from: NodeId, number: number): void {
    const expected = this.expected.get(from);
    this.expected.set(from, (number + 1) >>> 0);
    if (expected !== number) this.reportGap(from);
  }

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    this.byTopic.get(topic)?.onMessage(from, topic, bytes, start, end);
  }

  // Link events.

  onLinkUp(node: NodeId): void {
    this.up.add(node);
    // Send a frame right away, so that the node can detect whether it missed any.
    this.outboxOf(node).hasUnreportedLoss = true;
    this.reportLosses();
    for (const listener of this.listeners) listener.onLinkUp?.(node);
  }

  onLinkDown(node: NodeId): void {
    if (!this.up.delete(node)) return;
    this.reportGap(node);
    for (const listener of this.listeners) listener.onLinkDown?.(node);
  }

  /** Drops the state of nodes that left the cluster, and lets the remaining nodes detect any dropped frames. */
  poll(): void {
    const nodes = new Set(this.deps.nodes());
    for (const node of this.outboxes.keys()) {
      if (nodes.has(node)) continue;
      this.outboxes.delete(node);
      this.expected.delete(node);
    }
    this.reportLosses();
  }

  stop(): void {
    this.isStopped = true;
  }

  private reportGap(node: NodeId): void {
    this.gaps.inc();
    for (const listener of this.listeners) listener.onGap?.(node);
  }

  private reportLosses(): void {
    if (this.isStopped) return;
    for (const [node, outbox] of this.outboxes) {
      if (!outbox.hasUnreportedLoss || outbox.isOpen || !this.up.has(node)) continue;
      outbox.writer.begin(outbox.number);
      this.flushOutbox(node, outbox);
    }
  }

  private outboxOf(node: NodeId): Outbox {
    let outbox = this.outboxes.get(node);
    if (outbox === undefined) {
      // Frames from before and after a restart must not look like one continuous sequence.
      const number = this.firstNumber;
      outbox = { writer: new BusFrameWriter(), number, isOpen: false, hasUnreportedLoss: false };
      this.outboxes.set(node, outbox);
    }
    return outbox;
  }

  private scheduleFlush(): void {
    if (this.isFlushScheduled) return;
    this.isFlushScheduled = true;
    this.deps.timers.soon(() => {
      this.isFlushScheduled = false;
      for (const [node, outbox] of this.outboxes) if (outbox.isOpen) this.flushOutbox(node, outbox);
    });
  }

  private flushOutbox(node: NodeId, outbox: Outbox): void {
    outbox.isOpen = false;
    const { count } = outbox.writer;
    const isSent = !this.isStopped && this.deps.peers.send(node, 'forward', outbox.writer.finish());
    outbox.number = (outbox.number + 1) >>> 0;
    outbox.hasUnreportedLoss = !isSent;
    (isSent ? this.sent : this.dropped).inc(count);
    if (!isSent && count > 0) for (const listener of this.listeners) listener.onDropped?.(node);
  }
}

/** The kinds of messages that a node can request. The values are bit flags in a byte that is sent on the wire. */
export const Interest = {
  /** Messages that clients publish. */
  messages: 1,
  /** Key changes in any shard. */
  keyChanges: 2,
  /** The commands of all Redis clients, for MONITOR. */
  commands: 4,
} as const;
export type Interest = (typeof Interest)[keyof typeof Interest];

const RETRY_MS = 250;
/** After this many retries, `Interests.add` calls `done` even if some node hasn't acknowledged the interest. */
const WAIT_TRIES_MAX = 4;

interface Waiter {
  tries: number;
  readonly done: () => void;
}

/**
 * Tracks which messages each node wants. Published messages aren't sent to a node without subscribers, and a shard's
 * leader reads its change feed only while some node wants key changes.
 *
 *   interests        u32 number | u8 interests      sent to all other nodes whenever a node's interests change
 *   interestsKnown   u32 number | u8 interests      the acknowledgment, with the interests of its sender
 *
 * A node keeps resending its interests until every other node has acknowledged them. The node confirms a client's
 * subscription only after those acknowledgments, or after `WAIT_TRIES_MAX` retries. So by then, all reachable nodes are
 * normally sending their messages to this node.
 */
export class Interests implements BusListener {
  private own = 0;
  private number = 0;
  private readonly interestsOf = new Map<NodeId, number>();
  /** The number of the latest update that each node has acknowledged. */
  private readonly knownBy = new Map<NodeId, number>();
  private waiters: Waiter[] = [];
  private cancelRetry: CancelTimer | null = null;
  private readonly changeListeners: ((node: NodeId) => void)[] = [];
  /** Caches which nodes have each interest. Cleared after every change. */
  private readonly wantedBy = new Map<Interest, readonly NodeId[]>();
  private readonly w = new ByteWriter(8);
  private readonly reader = new ByteReader(EMPTY_BYTES);

  constructor(
    private readonly bus: MessageBus,
    private readonly timers: Timers,
  ) {
    bus.listen([BusTopic.interests, BusTopic.interestsKnown], this);
  }

  /**
   * Calls `listener` whenever a node's interests may have changed, before the change is acknowledged. 0 stands for this
   * node.
   */
  onChange(listener: (node: NodeId) => void): void {
    this.changeListeners.push(listener);
  }

  /** The other reachable nodes that have this interest. */
  nodesWanting(interest: Interest): readonly NodeId[] {
    let nodes = this.wantedBy.get(interest);
    if (nodes === undefined) {
      nodes = this.bus.linked().filter((node) => ((this.interestsOf.get(node) ?? 0) & interest) !== 0);
      this.wantedBy.set(interest, nodes);
    }
    return nodes;
  }

  /** Whether another node has this interest, or hasn't told its interests since the link to it came up. */
  mayWant(node: NodeId, interest: Interest): boolean {
    return !this.knownBy.has(node) || ((this.interestsOf.get(node) ?? 0) & interest) !== 0;
  }

  has(interest: Interest): boolean {
    return (this.own & interest) !== 0;
  }

  /** Whether this node has the interest, and all other reachable nodes have acknowledged it. */
  isKnown(interest: Interest): boolean {
    return this.has(interest) && this.isKnownByAll;
  }

  /**
   * Adds an interest. Returns true if all other nodes have already acknowledged it. Otherwise calls `done` once they
   * have, or after `WAIT_TRIES_MAX` retries.
   */
  add(interest: Interest, done: () => void): boolean {
    if (!this.has(interest)) this.change(this.own | interest);
    if (this.isKnown(interest)) return true;
    this.waiters.push({ tries: 0, done });
    return false;
  }

  remove(interest: Interest): void {
    if (this.has(interest)) this.change(this.own & ~interest);
  }

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    const r = this.reader.reset(bytes, start, end);
    const number = r.u32();
    const interests = r.u8();
    const isNews = !this.knownBy.has(from) || interests !== this.interestsOf.get(from);
    this.interestsOf.set(from, interests);
    if (topic === BusTopic.interestsKnown) {
      this.knownBy.set(from, number);
      if (isNews) this.changed(from);
      this.settle();
      return;
    }
    this.changed(from);
    this.w.reset();
    this.w.u32(number);
    this.w.u8(this.own);
    this.bus.send(from, BusTopic.interestsKnown, this.w.buffer, 0, this.w.length);
  }

  onLinkUp(node: NodeId): void {
    this.knownBy.delete(node);
    this.sendInterests(node);
    this.changed(node);
  }

  onLinkDown(node: NodeId): void {
    this.changed(node);
    this.settle();
  }

  private change(own: number): void {
    this.own = own;
    this.number = (this.number + 1) >>> 0;
    this.changed(0);
    for (const node of this.bus.linked()) this.sendInterests(node);
  }

  private changed(node: NodeId): void {
    this.wantedBy.clear();
    for (const listener of this.changeListeners) listener(node);
  }

  private sendInterests(node: NodeId): void {
    this.w.reset();
    this.w.u32(this.number);
    this.w.u8(this.own);
    this.bus.send(node, BusTopic.interests, this.w.buffer, 0, this.w.length);
    this.cancelRetry ??= this.timers.after(RETRY_MS, () => this.retry());
  }

  private retry(): void {
    this.cancelRetry = null;
    for (const node of this.bus.linked()) if (!this.isKnownBy(node)) this.sendInterests(node);
    for (const waiter of this.waiters) waiter.tries++;
    this.settle();
  }

  private get isKnownByAll(): boolean {
    return this.bus.linked().every((node) => this.isKnownBy(node));
  }

  private isKnownBy(node: NodeId): boolean {
    return this.knownBy.get(node) === this.number;
  }

  /** Calls the waiters that are finished or have timed out. */
  private settle(): void {
    if (this.waiters.length === 0) return;
    const isKnown = this.isKnownByAll;
    const isOver = ({ tries }: Waiter): boolean => isKnown || tries >= WAIT_TRIES_MAX;
    const over = this.waiters.filter(isOver);
    this.waiters = this.waiters.filter((waiter) => !isOver(waiter));
    for (const { done } of over) done();
  }
}
