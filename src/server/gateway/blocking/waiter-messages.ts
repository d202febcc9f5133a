/**
 * The messages between a node with blocked clients and the leaders of their shards
 * (docs/design/sessions.md#blocking-commands).
 *
 *   waiterPark     u32 waiter | u32 shard | u8 database | u64 rank | u32 count | value argument…
 *   waiterLeave    u32 waiter
 *   waiterUpdate   u32 waiter | u8 update | u64 rank | u32 index of a key
 *   waitersRenew   u32 digest of all the waiters that the sender has with the receiver
 *   waitersDiffer  no fields; the response to a renewal if the receiver has other waiters
 *
 * A waiter represents a blocked client (waiters.ts). Parking a waiter registers it with the shard's leader, which keeps
 * the waiters in line, lowest rank first. A new waiter has rank 0 until the leader assigns one. The arguments are those
 * of the `readiness` read, which checks whether the client can be served.
 */
import { copyBytes, type ByteWriter, type NodeId } from '../../../foundation/base/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import type { BusListener, BusTopic, MessageBus } from '../../../cluster/bus/index.js';

/**
 * The values of the `update` byte. The numbers are sent on the wire, and must never be reused. After any value except
 * `parked`, the waiter is no longer waiting in line on the leader.
 */
export const WaiterUpdate = {
  parked: 0,
  /** The key has elements available. */
  ready: 1,
  /** The key's stream or group is gone. */
  failed: 2,
  /** The node doesn't lead the shard. */
  rejected: 3,
  /** The node can't hold more waiters. */
  full: 4,
} as const;
export type WaiterUpdate = (typeof WaiterUpdate)[keyof typeof WaiterUpdate];

/** A node renews its waiters at this interval, with one message for each node that has some. */
export const WAITER_RENEWAL_MS = 5000;

/** Adds a waiter to a digest, which starts at 0. The order doesn't matter. IDs are consecutive, so they are mixed first. */
export function addToDigest(digest: number, id: number): number {
  const mixed = Math.imul(id ^ (id >>> 16), 0x9e3779b1);
  return (digest + Math.imul(mixed ^ (mixed >>> 15), 0x9e3779b1)) >>> 0;
}

/** A waiter with longer arguments isn't parked, and its client polls instead. */
export const WAITER_BYTES_MAX = 256 * 1024;

/** A wrapper around the cluster bus that can also send messages to the local node. */
export class WaiterBus {
  private readonly listeners = new Map<BusTopic, BusListener>();

  constructor(
    private readonly bus: MessageBus,
    private readonly nodeId: NodeId,
    private readonly timers: Timers,
  ) {}

  listen(topics: readonly BusTopic[], listener: BusListener): void {
    this.bus.listen(topics, listener);
    for (const topic of topics) this.listeners.set(topic, listener);
  }

  reaches(node: NodeId): boolean {
    return node === this.nodeId || this.bus.isUp(node);
  }

  /** Copies the message. It is never delivered during this call. */
  send(to: NodeId, topic: BusTopic, { buffer, length }: ByteWriter): void {
    if (to !== this.nodeId) return this.bus.send(to, topic, buffer, 0, length);
    const bytes = copyBytes(buffer, 0, length);
    this.timers.soon(() => this.listeners.get(topic)?.onMessage(to, topic, bytes, 0, length));
  }
}
