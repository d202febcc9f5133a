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
import { ByteReader, ByteWriter, EMPTY_BYTES, type NodeId } from '../../base/index.js';
import type { CancelTimer, Timers } from '../../ports/index.js';
import { BusTopic, type BusListener, type MessageBus } from './cluster-bus.js';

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
