/**
 * The cluster bus: small messages from this node to others, which nobody repeats when they are lost. Messages to one node
 * arrive in order and at most once (docs/decisions/0043-messages-between-clients.md).
 *
 * The messages of a turn of the event loop go out in one frame per node. Frames are numbered, so that a receiver learns that
 * it has missed some: the link broke, its queue was full, or the sender started again. Then `onGap` is called.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  type Counter,
  type MetricsRegistry,
  type NodeId,
} from '../../base/index.js';
import { BusFrameWriter } from '../../codec/index.js';
import type { CancelTimer, PeerNetwork, Timers } from '../../ports/index.js';

/** What messages are about. Numbers are sent on the wire, and must never be reused. */
export const BusTopic = {
  // `Interests`
  interests: 1,
  interestsKnown: 2,
  // api/resp/script-store.ts
  script: 16,
  scriptWanted: 17,
  scriptUnknown: 18,
  scriptsFlushed: 19,
  // api/resp/pubsub/cluster-messages.ts
  publish: 3,
  receivers: 4,
  subscriptionsQuery: 5,
  subscriptions: 6,
  // key-changes.ts
  keyChangesFrom: 7,
  keyChanges: 8,
  // node/listeners/info.ts
  databasesQuery: 9,
  databases: 10,
  // api/resp/cluster-clients.ts
  clientsRequest: 20,
  clientsAnswer: 21,
  // api/resp/pubsub/redirects.ts
  redirectWanted: 22,
  redirectState: 23,
  invalidation: 24,
  // api/resp/monitor-feed.ts
  monitorLine: 25,
  // gateway/waiting/ticket-messages.ts
  ticketPark: 26,
  ticketLeave: 27,
  ticketNews: 28,
} as const;
export type BusTopic = (typeof BusTopic)[keyof typeof BusTopic];

/** A larger frame is sent before the end of the turn. */
const FRAME_BYTES_ENOUGH = 64 * 1024;
/** The first numbers of two starts are far apart: multiples of an odd number fill the whole range. */
const NUMBERS_PER_START = 0x9e3779b1;

/** A part of the node that gets the messages of some topics. */
export interface BusListener {
  /** `bytes[start, end)` is valid during the call. */
  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void;
  /** Messages of this node to here were lost, or may have been. */
  onGap?(from: NodeId): void;
  /** Messages to this node were dropped, because its link is full or down. */
  onDropped?(to: NodeId): void;
  /** Messages can be sent to this node from now on. What it was sent before may be lost. */
  onLinkUp?(node: NodeId): void;
  /** Nothing can be sent to this node for now. `onGap` was called before. */
  onLinkDown?(node: NodeId): void;
}

/** What the users of the bus need of it. */
export type MessageBus = Pick<ClusterBus, 'listen' | 'linked' | 'isUp' | 'send'>;

export interface ClusterBusDeps {
  readonly peers: Pick<PeerNetwork, 'send'>;
  readonly timers: Timers;
  /** All other nodes of the cluster. */
  readonly nodes: () => readonly NodeId[];
  /** Grows with every start of this node. */
  readonly bootNumber: number;
  readonly metrics: MetricsRegistry;
}

/** What is to be sent to one node. */
interface Outbox {
  readonly writer: BusFrameWriter;
  /** Number of the next frame. */
  number: number;
  isOpen: boolean;
  /** A frame was dropped, and no later one has told the node so. */
  hasUntoldLoss: boolean;
}

export class ClusterBus {
  private readonly listeners = new Set<BusListener>();
  /** A newer build may send topics that this one doesn't know; they have no listener. */
  private readonly byTopic = new Map<number, BusListener>();
  private readonly outboxes = new Map<NodeId, Outbox>();
  private readonly up = new Set<NodeId>();
  /** By sender, the number that its next frame should have. */
  private readonly expected = new Map<NodeId, number>();
  private isFlushScheduled = false;
  private isStopped = false;
  private readonly sent: Counter;
  private readonly dropped: Counter;
  private readonly gaps: Counter;

  constructor(private readonly deps: ClusterBusDeps) {
    const { metrics } = deps;
    this.sent = metrics.counter(
      'bus_messages_sent_total',
      'Messages sent to other nodes over the cluster bus',
    );
    this.dropped = metrics.counter(
      'bus_messages_dropped_total',
      'Messages of the cluster bus dropped, because the link to a node was full or down',
    );
    this.gaps = metrics.counter(
      'bus_gaps_total',
      'Times that messages of another node were lost on the cluster bus, or may have been',
    );
  }

  /** From now on `listener` gets the messages of these topics. Each topic has one listener. */
  listen(topics: readonly BusTopic[], listener: BusListener): void {
    this.listeners.add(listener);
    for (const topic of topics) this.byTopic.set(topic, listener);
  }

  /** Whether messages can be sent to this node. */
  isUp(node: NodeId): boolean {
    return this.up.has(node);
  }

  /** The nodes to which messages can be sent. */
  linked(): NodeId[] {
    return this.deps.nodes().filter((node) => this.isUp(node));
  }

  /** Sends `bytes[start, end)`, which are copied. The message is lost if the node can't be reached, or reads too slowly. */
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

  /** Sends a message to all other nodes. */
  sendToAll(topic: BusTopic, bytes: Uint8Array, start = 0, end = bytes.length): void {
    for (const node of this.deps.nodes()) this.send(node, topic, bytes, start, end);
  }

  // Frames of other nodes.

  onFrame(from: NodeId, number: number): void {
    const expected = this.expected.get(from);
    this.expected.set(from, (number + 1) >>> 0);
    if (expected !== number) this.reportGap(from);
  }

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    this.byTopic.get(topic)?.onMessage(from, topic, bytes, start, end);
  }

  // Events of the node.

  onLinkUp(node: NodeId): void {
    this.up.add(node);
    // The node learns whether it has missed something.
    this.outboxOf(node).hasUntoldLoss = true;
    this.tellLosses();
    for (const listener of this.listeners) listener.onLinkUp?.(node);
  }

  onLinkDown(node: NodeId): void {
    if (!this.up.delete(node)) return;
    this.reportGap(node);
    for (const listener of this.listeners) listener.onLinkDown?.(node);
  }

  /** Forgets nodes that left the cluster, and tells the others what they have missed. */
  poll(): void {
    const nodes = new Set(this.deps.nodes());
    for (const node of this.outboxes.keys()) {
      if (nodes.has(node)) continue;
      this.outboxes.delete(node);
      this.expected.delete(node);
    }
    this.tellLosses();
  }

  stop(): void {
    this.isStopped = true;
  }

  private reportGap(node: NodeId): void {
    this.gaps.inc();
    for (const listener of this.listeners) listener.onGap?.(node);
  }

  private tellLosses(): void {
    if (this.isStopped) return;
    for (const [node, outbox] of this.outboxes) {
      if (!outbox.hasUntoldLoss || outbox.isOpen || !this.up.has(node)) continue;
      outbox.writer.begin(outbox.number);
      this.flushOutbox(node, outbox);
    }
  }

  private outboxOf(node: NodeId): Outbox {
    let outbox = this.outboxes.get(node);
    if (outbox === undefined) {
      // The frames of two starts must not be taken for one sequence.
      const number = Math.imul(this.deps.bootNumber, NUMBERS_PER_START) >>> 0;
      outbox = { writer: new BusFrameWriter(), number, isOpen: false, hasUntoldLoss: false };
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
    outbox.hasUntoldLoss = !isSent;
    (isSent ? this.sent : this.dropped).inc(count);
    if (!isSent && count > 0) for (const listener of this.listeners) listener.onDropped?.(node);
  }
}

/** Bits of a byte that is sent on the wire. */
export const Interest = {
  /** What clients publish. */
  messages: 1,
  /** The keys that change in any shard. */
  keyChanges: 2,
  /** The commands of all Redis clients, for MONITOR. */
  commands: 4,
} as const;
export type Interest = (typeof Interest)[keyof typeof Interest];

const RETRY_MS = 250;
/** A client waits no longer than this for a node that doesn't answer. */
const WAIT_TRIES_MAX = 4;

interface Waiter {
  tries: number;
  readonly done: () => void;
}

/**
 * Which messages each node wants. A node without subscribers isn't sent what clients publish, and the leader of a shard
 * follows its changes only while somebody wants to hear of them.
 *
 *   interests        u32 number | u8 interests      from a node to all others, whenever its interests change
 *   interestsKnown   u32 number                     the answer
 *
 * A node tells every other until it has its answer. So a client that is told "subscribed" can rely on it: all nodes that can
 * be reached know by then that there is somebody who listens.
 */
export class Interests implements BusListener {
  private own = 0;
  private number = 0;
  private readonly interestsOf = new Map<NodeId, number>();
  /** By node, the number of the last interests that it knows. */
  private readonly knownBy = new Map<NodeId, number>();
  private waiters: Waiter[] = [];
  private cancelRetry: CancelTimer | null = null;
  private readonly changeListeners: (() => void)[] = [];
  /** The nodes that want something, by interest; computed again after each change. */
  private readonly wantedBy = new Map<Interest, readonly NodeId[]>();
  private readonly w = new ByteWriter(8);
  private readonly reader = new ByteReader(EMPTY_BYTES);

  constructor(
    private readonly bus: MessageBus,
    private readonly timers: Timers,
  ) {
    bus.listen([BusTopic.interests, BusTopic.interestsKnown], this);
  }

  /** `listener` is called when other interests of this or another node are known, and before that is confirmed. */
  onChange(listener: () => void): void {
    this.changeListeners.push(listener);
  }

  /** The other nodes that want this, and can be reached. */
  nodesWanting(interest: Interest): readonly NodeId[] {
    let nodes = this.wantedBy.get(interest);
    if (nodes === undefined) {
      nodes = this.bus.linked().filter((node) => ((this.interestsOf.get(node) ?? 0) & interest) !== 0);
      this.wantedBy.set(interest, nodes);
    }
    return nodes;
  }

  has(interest: Interest): boolean {
    return (this.own & interest) !== 0;
  }

  /** Whether this node wants this, and all others that can be reached know so. */
  isKnown(interest: Interest): boolean {
    return this.has(interest) && this.isKnownByAll;
  }

  /** From now on this node wants this. Returns true if all others know it; else `done` is called once they do. */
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
    if (topic === BusTopic.interestsKnown) {
      this.knownBy.set(from, number);
      this.settle();
      return;
    }
    this.interestsOf.set(from, r.u8());
    this.changed();
    this.w.reset();
    this.w.u32(number);
    this.bus.send(from, BusTopic.interestsKnown, this.w.buffer, 0, this.w.length);
  }

  onLinkUp(node: NodeId): void {
    this.knownBy.delete(node);
    this.tell(node);
    this.changed();
  }

  onLinkDown(): void {
    this.changed();
    this.settle();
  }

  private change(own: number): void {
    this.own = own;
    this.number = (this.number + 1) >>> 0;
    this.changed();
    for (const node of this.bus.linked()) this.tell(node);
  }

  private changed(): void {
    this.wantedBy.clear();
    for (const listener of this.changeListeners) listener();
  }

  private tell(node: NodeId): void {
    this.w.reset();
    this.w.u32(this.number);
    this.w.u8(this.own);
    this.bus.send(node, BusTopic.interests, this.w.buffer, 0, this.w.length);
    this.cancelRetry ??= this.timers.after(RETRY_MS, () => this.retry());
  }

  private retry(): void {
    this.cancelRetry = null;
    for (const node of this.bus.linked()) if (!this.isKnownBy(node)) this.tell(node);
    for (const waiter of this.waiters) waiter.tries++;
    this.settle();
  }

  private get isKnownByAll(): boolean {
    return this.bus.linked().every((node) => this.isKnownBy(node));
  }

  private isKnownBy(node: NodeId): boolean {
    return this.knownBy.get(node) === this.number;
  }

  /** Calls those who need not wait any more. */
  private settle(): void {
    if (this.waiters.length === 0) return;
    const isKnown = this.isKnownByAll;
    const isOver = ({ tries }: Waiter): boolean => isKnown || tries >= WAIT_TRIES_MAX;
    const over = this.waiters.filter(isOver);
    this.waiters = this.waiters.filter((waiter) => !isOver(waiter));
    for (const { done } of over) done();
  }
}
