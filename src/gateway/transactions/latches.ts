/**
 * Makes one node's transactions take turns on their keys, using latches: in-memory queues, one per key. A cross-shard
 * transaction may try to lock its keys in several shards in parallel. If a key is already locked, the transaction is
 * aborted, and its retry has to visit the shards one by one. Waiting here, before taking any locks, is much cheaper.
 *
 * Latches are only an optimization. The shards' locks provide isolation, so a transaction may stop waiting at any time.
 */
import { hashBytes } from '../../base/index.js';
import { Footprint, type KeyHasher } from '../../kv/index.js';
import type { CancelTimer, Timers } from '../../ports/index.js';
import type { Round } from './plans.js';

const HASHER: KeyHasher = { hash: hashBytes };
const footprint = new Footprint();

/** One transaction's place in the queues of its keys. */
export interface Latch {
  readonly keyHashes: readonly number[];
  /** The transactions that are next in the queue of one of its keys. */
  readonly successors: Set<Latch>;
  predecessorCount: number;
  /** Null once the transaction has started. */
  start: (() => void) | null;
  cancelTimer: CancelTimer | null;
}

export class Latches {
  /** The last transaction in the queue of each key. */
  private readonly tails = new Map<number, Latch>();

  constructor(private readonly timers: Timers) {}

  /**
   * Calls `start` as soon as all earlier transactions on the same keys have released their latches, or after
   * `waitMsMax`. The limit prevents a transaction that is stuck on an unavailable shard from blocking other
   * transactions.
   */
  acquire({ pieces }: Round, waitMsMax: number, start: (latch: Latch) => void): void {
    const keyHashes = pieces.flatMap(({ request }) => [
      ...footprint.read(HASHER, request, 0, request.length).locks,
    ]);
    const latch: Latch = {
      keyHashes,
      successors: new Set(),
      predecessorCount: 0,
      start: () => start(latch),
      cancelTimer: null,
    };
    for (const hash of keyHashes) {
      const tail = this.tails.get(hash);
      this.tails.set(hash, latch);
      if (tail === undefined || tail === latch || tail.successors.has(latch)) continue;
      tail.successors.add(latch);
      latch.predecessorCount++;
    }
    if (latch.predecessorCount === 0 || waitMsMax <= 0) startOnce(latch);
    else latch.cancelTimer = this.timers.after(waitMsMax, () => startOnce(latch));
  }

  /** Call this once, when the transaction's locks are released or this node is no longer responsible for them. */
  release(latch: Latch): void {
    for (const hash of latch.keyHashes) if (this.tails.get(hash) === latch) this.tails.delete(hash);
    for (const successor of latch.successors) if (--successor.predecessorCount === 0) startOnce(successor);
  }
}

function startOnce(latch: Latch): void {
  const { start } = latch;
  latch.start = null;
  latch.cancelTimer?.();
  start?.();
}
