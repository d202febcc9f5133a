/**
 * A cluster bus for RESP server tests. It carries messages between several nodes' harnesses, and the test delivers
 * them.
 */
import { BusTopic, type BusListener, type MessageBus } from '../../../../../src/cluster/bus/cluster-bus.js';
import { BusRequests } from '../../../../../src/cluster/bus/requests.js';
import { copyBytes, must, type NodeId } from '../../../../../src/foundation/base/index.js';
import type { Timers } from '../../../../../src/foundation/ports/index.js';

export class FakeBuses {
  private readonly nodes = new Map<NodeId, FakeBus>();
  private queue: (() => void)[] = [];
  /** Everything that was sent. */
  readonly sent: { readonly topic: number; readonly bytes: Uint8Array }[] = [];
  /** Unreachable nodes. */
  readonly cutOff = new Set<NodeId>();

  /** Returns the node's bus. Repeated calls return the same object. */
  bus(node: NodeId): FakeBus {
    const bus = this.nodes.get(node) ?? new FakeBus(this, node);
    this.nodes.set(node, bus);
    return bus;
  }

  get members(): NodeId[] {
    return [...this.nodes.keys()];
  }

  others(node: NodeId): NodeId[] {
    if (this.cutOff.has(node)) return [];
    return [...this.nodes.keys()].filter((other) => other !== node && !this.cutOff.has(other));
  }

  post(from: NodeId, to: NodeId, topic: number, bytes: Uint8Array): void {
    this.sent.push({ topic, bytes });
    this.queue.push(() => {
      if (this.others(from).includes(to)) this.nodes.get(to)?.receive(from, topic, bytes);
    });
  }

  /** Delivers what was sent; returns false if there was nothing. */
  deliver(): boolean {
    const { queue } = this;
    this.queue = [];
    for (const deliver of queue) deliver();
    return queue.length > 0;
  }

  /** Drops the undelivered messages. */
  drop(): void {
    this.queue = [];
  }

  /** Breaks the links to this node. */
  cut(node: NodeId): void {
    const others = this.others(node);
    this.cutOff.add(node);
    for (const other of others) {
      this.nodes.get(other)?.linkDown(node);
      this.nodes.get(node)?.linkDown(other);
    }
  }
}

export class FakeBus implements MessageBus {
  private readonly listeners = new Map<number, BusListener>();
  private readonly all = new Set<BusListener>();
  private requests: BusRequests | null = null;

  constructor(
    readonly buses: FakeBuses,
    readonly node: NodeId,
  ) {}

  /** Enables requests, whose timeouts run on these timers. */
  withTimers(timers: Timers): this {
    this.requests = new BusRequests((...message) => this.send(...message), timers, 0);
    this.listen([BusTopic.reply], this.requests);
    return this;
  }

  readonly request: MessageBus['request'] = (...request) => must(this.requests, 'timers').request(...request);

  readonly handle: MessageBus['handle'] = (topic, handler) => {
    const requests = must(this.requests, 'timers');
    requests.handle(topic, handler);
    this.listen([topic], requests);
  };

  listen(topics: readonly number[], listener: BusListener): void {
    this.all.add(listener);
    for (const topic of topics) this.listeners.set(topic, listener);
  }

  linked(): NodeId[] {
    return this.buses.others(this.node);
  }

  isUp(node: NodeId): boolean {
    return this.linked().includes(node);
  }

  send(to: NodeId, topic: number, bytes: Uint8Array, start = 0, end = bytes.length): void {
    this.buses.post(this.node, to, topic, copyBytes(bytes, start, end));
  }

  receive(from: NodeId, topic: number, bytes: Uint8Array): void {
    this.listeners.get(topic)?.onMessage(from, topic, bytes, 0, bytes.length);
  }

  linkUp(node: NodeId): void {
    for (const listener of this.all) listener.onLinkUp?.(node);
  }

  linkDown(node: NodeId): void {
    for (const listener of this.all) {
      listener.onGap?.(node);
      listener.onLinkDown?.(node);
    }
  }
}
