/**
 * Carries out what replies/pops.ts decides (docs/design/sessions.md#pops). It tells the shard of a pop that was
 * delivered, and returns the elements of a requeued one to their key.
 *
 * Invariant: either the node or the shard can undo a pop, never both. So it is undone at most once.
 */
import {
  ByteWriter,
  EMPTY_BYTES,
  Slab,
  type Counter,
  type GroupId,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  appendRequeue,
  hasElements,
  keyOfUndo,
  readRequeueResult,
  REQUEUE_UNLESS_CLAIMED,
  UNDO_PIECE_BYTES,
  UndoPieces,
} from '../../../shard/kv/index.js';
import { beginCommand, isLockedResult, keepResult, Op, Tag } from '../../../shard/protocol/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { NodeSession, SubmitOwnWrite } from './sessions.js';
import { ClientQueue, type Home } from '../client-queue.js';
import { isDefiniteFailure } from '../pending/command-replies.js';
import type { PendingTable } from '../pending/pending-table.js';
import type { GatewayClient, Pop } from '../request.js';

/**
 * To restore a list's order, a connection's pops are undone last to first. Undoing a pop therefore waits for the
 * results of the connection's later pops, but no longer than this.
 */
const ORDER_WAIT_MS_MAX = 1000;
const RETRY_MS = 20;
/** A `requeue` that achieves nothing is retried less and less often, because each attempt is written to the log. */
const RETRY_MS_MAX = 500;
/** The approximate size limit of a `requeue` command that contains several pops. A longer pop goes in pieces. */
export const REQUEUE_BYTES = UNDO_PIECE_BYTES;

export interface PopsDeps {
  readonly table: PendingTable;
  readonly timers: Timers;
  readonly now: () => MonoMs;
  readonly map: () => ShardMap;
  readonly submit: SubmitOwnWrite;
  readonly requeue: Counter;
  readonly isStopped: () => boolean;
}

/** Returns the shard to which a pop's elements must be requeued. */
export function ownerOfUndo(map: ShardMap, undo: Uint8Array): GroupId {
  const { database, key } = keyOfUndo(undo);
  return map.shardIdOfSlot(map.placements.slotOf(database, key));
}

class TakenPop implements Pop {
  readonly session: NodeSession;
  readonly sequence: number;
  /** The pop's position in the order of its shard's commands. */
  readonly order: number;
  readonly queue: ClientQueue;
  readonly command: Uint8Array;
  /** What remains to be requeued, once that has begun. Always null if `result` is. */
  pieces: UndoPieces | null = null;

  constructor(
    private readonly pops: Pops,
    table: PendingTable,
    pendingIndex: number,
    readonly bytes: number,
    /** The pop's result, which is needed to undo it. Null if the shard knows how to undo the pop. */
    readonly result: Uint8Array | null,
    /** Set if the shard undoes the pop from its client's session, unless the client has claimed it. */
    readonly home: Home | null,
  ) {
    this.session = table.sessionOf(pendingIndex) as NodeSession;
    this.sequence = table.sessionSequenceOf(pendingIndex);
    this.order = table.sequenceOf(pendingIndex);
    this.queue = table.queueOf(pendingIndex);
    this.command = table.commandOf(pendingIndex) as Uint8Array;
  }

  /** Whether the shard has recorded the pop as unacknowledged, as it does under a `redeliver` rule. */
  get isRecorded(): boolean {
    return this.result === null && this.home === null;
  }

  acknowledge(): void {
    this.pops.undeliveredBytes -= this.bytes;
    if (this.isRecorded) this.session.onPopEnded(this.sequence);
  }

  requeue(): void {
    this.pops.undeliveredBytes -= this.bytes;
    this.pops.requeue(this);
  }
}

export class Pops {
  /** The client for pops whose callers have stopped waiting. It puts back any elements that those pops took. */
  readonly abandoned: GatewayClient = {
    queue: new ClientQueue(),
    window: { hasRoomFor: () => true, addPop: (_token, pop) => pop.requeue() },
    onResult: () => undefined,
  };
  /** When the requeueing of a long pop last advanced. */
  advancedMs: MonoMs = -Infinity;
  undeliveredBytes = 0;
  private readonly queues = new Map<GroupId, RequeueBacklog>();
  private readonly slab = new Slab();

  constructor(private readonly deps: PopsDeps) {}

  /** Whether any elements are being requeued, or may have to be. */
  get isBusy(): boolean {
    return (
      this.undeliveredBytes + this.abandoned.queue.total > 0 ||
      [...this.queues.values()].some(({ isBusy }) => isBusy)
    );
  }

  /** Call this before delivering the result of a pending pop. If it took anything, its client's window gets a `Pop`. */
  onResult(pendingIndex: number, bytes: Uint8Array, start: number, end: number): void {
    const { table } = this.deps;
    const isUnacknowledged = bytes[start] === Tag.unacknowledged;
    const { window } = table.clientOf(pendingIndex);
    if (!isUnacknowledged && (window?.addPop === undefined || !hasElements(bytes, start))) return;
    const home = isUnacknowledged ? null : table.homeOf(pendingIndex);
    const isStored = home?.call !== undefined;
    const result = isUnacknowledged || isStored ? null : this.keep(bytes, start, end);
    const pop = new TakenPop(this, table, pendingIndex, end - start, result, isStored ? home : null);
    this.undeliveredBytes += pop.bytes;
    if (isUnacknowledged) pop.session.onPopBegun();
    if (window?.addPop === undefined) pop.acknowledge();
    else window.addPop(table.tokenOf(pendingIndex), pop);
  }

  private keep(bytes: Uint8Array, start: number, end: number): Uint8Array {
    return end - start > REQUEUE_BYTES ? keepResult(bytes, start, end) : this.slab.copy(bytes, start, end);
  }

  requeue(pop: TakenPop): void {
    const { shard } = pop.session;
    let queue = this.queues.get(shard);
    if (queue === undefined) this.queues.set(shard, (queue = new RequeueBacklog(shard, this, this.deps)));
    queue.add(pop);
  }
}

/**
 * One shard's pops that have to be undone. One command is in flight at a time, and is retried until a shard has applied
 * it. If the shard has recorded a pop as unacknowledged, or stores it for its client, the command goes to that shard.
 * Otherwise, it goes to the shard that now owns the pop's key.
 */
class RequeueBacklog implements GatewayClient {
  readonly queue = new ClientQueue();
  private waiting: TakenPop[] = [];
  private waitingSinceMs: MonoMs = 0;
  private sent: TakenPop[] = [];
  private sentTo: GroupId = 0;
  private isScheduled = false;
  private retryMs = RETRY_MS;

  constructor(
    private readonly shard: GroupId,
    private readonly pops: Pops,
    private readonly deps: PopsDeps,
  ) {}

  get isBusy(): boolean {
    return this.waiting.length + this.sent.length > 0;
  }

  add(pop: TakenPop): void {
    if (this.waiting.length === 0) this.waitingSinceMs = this.deps.now();
    this.waiting.push(pop);
    this.schedule(0);
  }

  private schedule(delayMs: number): void {
    if (this.isScheduled || this.sent.length > 0 || this.waiting.length === 0) return;
    this.isScheduled = true;
    const { timers } = this.deps;
    const run = (): void => {
      this.isScheduled = false;
      if (!this.deps.isStopped()) this.send();
    };
    if (delayMs === 0) timers.soon(run);
    else timers.after(delayMs, run);
  }

  private send(): void {
    const { waiting, shard, deps } = this;
    const mayGetMore = ({ queue }: { queue: ClientQueue }): boolean => queue.orderedOf(shard) > 0;
    const mustWait = mayGetMore(this.pops.abandoned) || waiting.some(mayGetMore);
    if (mustWait && deps.now() - this.waitingSinceMs < ORDER_WAIT_MS_MAX) return this.schedule(RETRY_MS);
    // The last pop is undone first, which restores a list's order.
    waiting.sort((a, b) => a.order - b.order);
    const w = new ByteWriter(256);
    beginCommand(w, Op.requeue);
    for (let pop = waiting.at(-1); pop !== undefined; pop = waiting.at(-1)) {
      if (this.sent.length > 0 && w.length + (pop.isRecorded ? 0 : pop.bytes) > REQUEUE_BYTES) break;
      const { result, home } = pop;
      const pieces = result === null ? null : (pop.pieces ??= UndoPieces.of(pop.command, result));
      // Only a long pop takes several steps to divide, and it is always the first in its command.
      if (pieces?.divide() === false) {
        this.pops.advancedMs = deps.now();
        return this.schedule(0);
      }
      const undo = pieces?.current() ?? (home === null ? EMPTY_BYTES : REQUEUE_UNLESS_CLAIMED);
      const to = pieces === null ? shard : ownerOfUndo(deps.map(), undo);
      if (this.sent.length > 0 && to !== this.sentTo) break;
      this.sentTo = to;
      appendRequeue(w, home?.session ?? pop.session.number, (home ?? pop).sequence, undo);
      this.sent.push(pop);
      waiting.pop();
      if (pieces?.isLast === false) break;
    }
    deps.submit(this.sentTo, w, this);
  }

  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    const { sent, deps } = this;
    this.sent = [];
    const counts = readRequeueResult(bytes, start, end, sent.length);
    if (counts !== null && sent[0]?.pieces?.isLast !== false) deps.requeue.inc(counts.undoneCount);
    // A `requeue` command with an unknown outcome isn't retried. Its outcome is unknown only if the session has
    // expired. In that case, the shard itself undoes the pops that it has recorded.
    const doneCount =
      counts?.doneCount ??
      (isDefiniteFailure(bytes, start) || isLockedResult(bytes, start) ? 0 : sent.length);
    // A retired shard has nothing left to undo. Its recorded pops are gone, and its clients' sessions have ended.
    const isRetired = deps.map().shard(this.shard) === null;
    for (const [i, pop] of sent.entries()) {
      if (i >= doneCount && !(pop.result === null && isRetired)) this.waiting.push(pop);
      else if (pop.isRecorded) pop.session.onPopEnded(0);
      else if (pop.pieces?.advance() === true) {
        this.pops.advancedMs = deps.now();
        this.waiting.push(pop);
      }
    }
    this.retryMs = counts?.doneCount === 0 ? Math.min(2 * this.retryMs, RETRY_MS_MAX) : RETRY_MS;
    this.schedule(doneCount < sent.length ? this.retryMs : 0);
  }
}
