/**
 * Releases the requests that clients' queues hold, in order (client-queue.ts).
 *
 * A request whose keys are moving waits for the responses to its client's requests in flight, and is then sent to its
 * new shards before any newer request (docs/design/moving-keys.md#rerouting). A cross-shard transaction starts once its
 * client has no other request in flight, and later requests wait for its result
 * (docs/design/transactions.md#across-shards). A request with `isInOrder` waits while its client has one in flight to
 * another shard. Those that have gathered by then run as one transaction (docs/design/requests.md#order-across-shards).
 *
 * Invariant: near the end of a slot migration, a shard is *sealed*: it rejects commands on the moving keys. If a sealed
 * shard might reject a command, the client's later commands aren't sent until that command finishes.
 */
import {
  ALL_SLOTS,
  assert,
  BUFFERS,
  copyBytes,
  holdCommand,
  isLarge,
  Slab,
  type Counter,
  type GroupId,
  type LargeBuffers,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { isInLog } from '../../../replication/group/index.js';
import {
  KvError,
  putRoutingEpoch,
  routingEpochOf,
  Tag,
  type KeysApart,
} from '../../../shard/protocol/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import {
  HeldRequest,
  SEVERAL_SHARDS as IN_SEVERAL_SHARDS,
  type ClientQueue,
  type WaitReason,
} from '../client-queue.js';
import { fixedResultOf, sealVerdictOf, type Origin, type Piece } from '../fan-out/division.js';
import type { CommandReplies } from '../pending/command-replies.js';
import { Mark, PendingState, type PendingTable } from '../pending/pending-table.js';
import type { Deadlines } from '../replies/deadline.js';
import type { GatewayClient, Request } from '../request.js';
import { NEVER, type ShardView } from '../shard-view.js';
import type { ResultStreams } from '../streams/result-streams.js';
import { BATCH_REQUESTS_MAX, isAcrossShards } from '../transactions/batches.js';
import type { Pipeline, Pipelines } from '../transactions/pipelines.js';
import type { TransactionRunner } from '../transactions/transaction-runner.js';
import { needOfTransaction, type Need, type PlacementWaits } from './placement-waits.js';
import type { ScriptTrials } from './script-trials.js';
import type { ShardViews } from './shard-views.js';

const SEVERAL_SHARDS = Uint8Array.of(Tag.error, KvError.severalShards);
/** This is the meta group's ID, which no shard has. */
const NO_SHARD: GroupId = 0;
/** `gather` waits for this share of the time that the transaction took, in whole milliseconds. */
const GATHER_RATIO = 0.5;
const GATHER_MS_MAX = 3;
const GATHER_COUNT_MIN = 3;
/** Enough for what a transaction's pieces and steps usually add to its request. */
const HEADERS_BYTES = 256 * 1024;
const KEYS_MOVED = 'keys moved to another shard after the command was routed';
const MOVED_TOGETHER = 'the keys of the request had to be moved into one shard first';

export interface SequencerDeps {
  readonly table: PendingTable;
  readonly deadlines: Deadlines;
  readonly replies: CommandReplies;
  readonly views: ShardViews;
  readonly transactions: TransactionRunner;
  readonly pipelines: Pipelines;
  readonly placements: PlacementWaits;
  readonly trials: ScriptTrials;
  readonly streams: Pick<ResultStreams, 'discard'>;
  readonly timers: Timers;
  readonly now: () => MonoMs;
  /**
   * Removes a request from `table`, and sends this piece instead. It inherits the request's deadline and its position among the
   * client's requests.
   */
  readonly replace: (pendingIndex: number, piece: Piece, view: ShardView, marks: number) => void;
  readonly rejections: Counter;
  readonly largeBuffers: LargeBuffers;
  readonly isStopped: () => boolean;
  /** Whether the shard seems to have no majority. */
  readonly isLost: (shard: GroupId) => boolean;
}

/**
 * What became of an attempt to send a held request:
 * - `done`: it has its result.
 * - `sent`: it was sent.
 * - `awaited`: it was sent, and the next request must wait for its response.
 * - `skipped`: it waits for a shard's routing epoch, or an earlier request for the same shard was skipped. That shard
 *   may be down, so requests for other shards continue.
 * - `transaction`: it is a cross-shard transaction, and its shards are ready.
 * - `responses`, `shard` or `client`: it waits for that reason, and so do all later requests.
 */
type Progress = 'done' | 'sent' | 'awaited' | 'skipped' | 'transaction' | 'responses' | 'shard' | 'client';

export class Sequencer {
  private readonly holding = new Set<ClientQueue>();
  private readonly slab = new Slab();
  private readonly due = new Set<ClientQueue>();

  constructor(private readonly deps: SequencerDeps) {}

  // Holding requests.

  /** Holds a command that was routed by a shard view, but can't be sent yet. */
  hold(pendingIndex: number, bytes: Uint8Array, start: number, end: number): HeldRequest {
    const { table } = this.deps;
    const { shard, keys } = table.viewOf(pendingIndex) as ShardView;
    const origin = {
      shard,
      keys,
      slot: table.slotOf(pendingIndex),
      ...optionsOf(table.clientOf(pendingIndex)),
    };
    return this.add(pendingIndex, holdCommand(bytes, start, end, this.slab), origin, false);
  }

  /** Holds a request until it can run as a cross-shard transaction. */
  holdTransaction(pendingIndex: number, { bytes, start, end, slots, home }: Request): void {
    const { table, views, largeBuffers } = this.deps;
    const { map } = views;
    const { placements } = map;
    const handle = table.handleOf(pendingIndex);
    // A request is copied when it is divided, and again into the transaction's steps.
    const memory = isLarge(end - start)
      ? largeBuffers.prepare(2 * (end - start) + HEADERS_BYTES, {
          isWanted: () => table.indexOf(handle) >= 0,
          onReady: () => this.poll(),
        })
      : undefined;
    // Spreading objects here would cost as much as planning the request.
    const origin: Origin = {
      scriptOf: optionsOf(table.clientOf(pendingIndex)).scriptOf,
      shard: 0,
      keys: { firstSlot: ALL_SLOTS.firstSlot, lastSlot: ALL_SLOTS.lastSlot, placements },
      slot: 0,
      slots: slots?.slice(),
      map,
      memory,
    };
    this.add(pendingIndex, holdCommand(bytes, start, end, this.slab), origin, true).home = home;
  }

  /** Holds a command whose shard rejected it with STALE_MAP or no longer exists. */
  onRejected(pendingIndex: number, bytes: Uint8Array, start: number, end: number): void {
    const { table, views, rejections } = this.deps;
    const routingEpoch = routingEpochOf(bytes, start);
    rejections.inc();
    // A stale read carries no epoch. The replica that rejected it may be lagging, so make it linearizable.
    if (routingEpoch !== 0) views.onRejected(table.viewOf(pendingIndex) as ShardView);
    else if (!isInLog(table.flagsOf(pendingIndex))) table.setLinearizable(pendingIndex);
    const held = this.hold(pendingIndex, bytes, start, end);
    held.rejectedBy = table.shardOf(pendingIndex);
    held.rejectedEpoch = routingEpoch;
  }

  /** Holds a request that needs keys of another shard, until they have been moved. */
  onKeysApart(pendingIndex: number, apart: KeysApart): void {
    const { table, replies, placements, trials } = this.deps;
    const handle = table.handleOf(pendingIndex);
    const [view, command] = [table.viewOf(pendingIndex), table.commandOf(pendingIndex)];
    if (apart.wasTogether || !placements.mayWait(apart.link)) {
      table.setQueued(pendingIndex);
      return void this.reply({ handle }, placements.errorOf(apart));
    }
    if (view === null || command === null) {
      // The client chose the shard, so it sends the request again itself.
      table.setQueued(pendingIndex);
      return placements.wait(handle, apart, () => replies.fail(handle, 'NOT_APPLIED', MOVED_TOGETHER));
    }
    // A follower may not know the placement yet.
    if (routingEpochOf(command, 0) === 0 && !isInLog(table.flagsOf(pendingIndex)))
      table.setLinearizable(pendingIndex);
    trials.onKeysApart(command);
    const held = this.hold(pendingIndex, command, 0, command.length);
    held.mayBeOvertaken = true;
    this.waitForPlacement(table.queueOf(pendingIndex), held, apart);
  }

  private waitForPlacement(queue: ClientQueue, held: HeldRequest, need: Need): void {
    queue.holdAll();
    // `need` may refer to the request's keys, and is kept beyond the request's deadline.
    BUFFERS.disown(held.request);
    held.waitsForPlacement = true;
    held.batchRequestsMax = 1;
    this.deps.placements.wait(held.handle, need, () => {
      held.waitsForPlacement = false;
      this.stepSoon(queue);
    });
  }

  private add(pendingIndex: number, request: Uint8Array, origin: Origin, isAtomic: boolean): HeldRequest {
    const { table } = this.deps;
    const queue = table.queueOf(pendingIndex);
    putRoutingEpoch(request, 0, 0);
    const held = new HeldRequest(
      table.handleOf(pendingIndex),
      table.sequenceOf(pendingIndex),
      request,
      origin,
    );
    held.isAtomic = isAtomic;
    held.isInOrder = table.has(pendingIndex, Mark.inOrder);
    this.beginHolding(queue);
    queue.hold(held);
    table.setQueued(pendingIndex);
    this.stepSoon(queue);
    return held;
  }

  /** Clients with commands that were routed by a replaced view must wait to see whether those are rejected. */
  onViewsReplaced(): void {
    const { table } = this.deps;
    for (let pendingIndex = 0; pendingIndex < table.indexEnd; pendingIndex++)
      if (table.viewOf(pendingIndex)?.isCurrent === false) this.beginHolding(table.queueOf(pendingIndex));
  }

  private beginHolding(queue: ClientQueue): void {
    if (queue.isHolding) return;
    queue.beginHolding(this.deps.views.openedCount);
    this.holding.add(queue);
  }

  private endHolding(queue: ClientQueue): void {
    queue.endHolding();
    this.holding.delete(queue);
    this.due.delete(queue);
  }

  /** The held requests are never released after this, but a running transaction may still read them. */
  stop(): void {
    for (const { held } of this.holding) for (const { request } of held) BUFFERS.disown(request);
  }

  // Deadlines.

  /** A lost shard fails only the requests that need it, and not those that wait in line behind them. */
  sweep(): void {
    const { table, deadlines, views, isLost } = this.deps;
    if (this.holding.size === 0 || !views.map.shards.some(({ id }) => isLost(id))) return;
    const lost = new Set(views.map.shards.map(({ id }) => id).filter(isLost));
    for (const queue of this.holding) {
      if (!queue.holdsAll) continue;
      let firstLost = Infinity;
      for (let at = queue.newestIndex; at >= 0; at = table.olderOf(at))
        if (lost.has(table.shardOf(at))) firstLost = Math.min(firstLost, table.sequenceOf(at));
      for (const held of queue.held) {
        const pendingIndex = table.indexOf(held.handle);
        if (pendingIndex < 0 || held.origin.memory?.isReady === false) continue;
        if (table.stateOf(pendingIndex) === PendingState.queued) queue.plan(held, views.map);
        if (held.shards.some((shard) => lost.has(shard))) firstLost = Math.min(firstLost, held.sequence);
        else if (held.sequence > firstLost) deadlines.onBehindLostShard(pendingIndex);
      }
    }
  }

  /** Fails a held request at its deadline. */
  failOverdue(pendingIndex: number): void {
    const { table, replies, views, isLost } = this.deps;
    const handle = table.handleOf(pendingIndex);
    const { waitingFor, held } = table.queueOf(pendingIndex);
    if (waitingFor === 'client') return replies.failUnread(handle);
    // The request is the first in line, or waits for that one.
    if (held[0]?.shards.some((shard) => replies.failIfLoading(handle, shard)) === true) return;
    if (this.deps.placements.has(handle))
      replies.fail(handle, 'DEADLINE_EXCEEDED', 'the keys are being moved into one shard');
    else if (
      isLost(table.shardOf(pendingIndex)) &&
      !held.some((each) => each.handle === handle && each.isAtomic)
    )
      replies.failUnsent(pendingIndex);
    else if (held.some(({ isAtomic }) => isAtomic))
      replies.fail(handle, 'DEADLINE_EXCEEDED', 'timed out waiting to start a cross-shard transaction');
    else if (waitingFor === 'responses' || waitingFor === 'transaction')
      replies.fail(handle, 'DEADLINE_EXCEEDED', "timed out waiting for the connection's earlier commands");
    else if (views.isAsking(table.shardOf(pendingIndex)) && !table.viewOf(pendingIndex)?.next)
      replies.failUnsent(pendingIndex);
    else replies.fail(handle, 'DEADLINE_EXCEEDED', 'keys are moving to another shard');
  }

  // Releasing requests.

  poll(): void {
    for (const queue of this.holding) this.stepSoon(queue);
  }

  /** Call this when one of a holding queue's requests has finished. */
  stepSoon(queue: ClientQueue): void {
    if (this.due.size === 0) this.deps.timers.soon(this.stepAll);
    this.due.add(queue);
  }

  private readonly stepAll = (): void => {
    const due = [...this.due];
    this.due.clear();
    for (const queue of due) {
      if (this.deps.isStopped() || !queue.isHolding || queue.waitingFor === 'transaction') continue;
      if (queue.held.length < (queue.gathering?.count ?? 0)) continue;
      queue.gathering = null;
      const next = this.step(queue);
      if (next === 'nothing') this.endHolding(queue);
      else if (typeof next === 'string') queue.waitingFor = next;
      else this.runTransaction(queue, next);
    }
    this.deps.transactions.startBatches();
  };

  /** Sends as many held requests as possible, and returns what the rest are waiting for, or those that can now run as a transaction. */
  private step(queue: ClientQueue): Exclude<WaitReason, 'transaction'> | Pipeline {
    if (this.mayGetRejections(queue)) return 'responses';
    const { pipelines } = this.deps;
    const { held } = queue;
    queue.sort();
    let inFlightTo = this.shardInFlightOf(queue);
    const pipeline = inFlightTo === NO_SHARD ? pipelines.inOrderOf(queue) : null;
    if (pipeline !== null) return pipeline;
    const waitingShards = new Set<GroupId>();
    let keptCount = 0;
    // Responding to a request here may make its client submit the next one, which is appended to `held`.
    for (const [index, next] of held.entries()) {
      const progress = this.send(queue, next, waitingShards, inFlightTo);
      if (progress === 'sent') inFlightTo = joinShards(inFlightTo, next.shards[0] as GroupId);
      if (progress === 'sent' || progress === 'done' || progress === 'awaited') BUFFERS.give(next.request);
      else held[keptCount++] = next;
      if (progress === 'sent' || progress === 'done') continue;
      if (progress === 'skipped') {
        for (const shard of next.shards) waitingShards.add(shard);
        continue;
      }
      held.splice(keptCount, index + 1 - keptCount);
      if (progress === 'awaited') return 'responses';
      if (progress !== 'transaction') return progress;
      if (keptCount > 1) return 'shard';
      return this.mayStart(next, queue) ? pipelines.ofTransaction(queue) : 'responses';
    }
    held.length = keptCount;
    return keptCount === 0 ? 'nothing' : 'shard';
  }

  /** Whether a request in flight may still be rejected. It would have to be resent before the held requests. */
  private mayGetRejections({ newestIndex }: ClientQueue): boolean {
    const { table } = this.deps;
    for (let pendingIndex = newestIndex; pendingIndex >= 0; pendingIndex = table.olderOf(pendingIndex)) {
      if (table.stateOf(pendingIndex) === PendingState.queued) continue;
      if (table.viewOf(pendingIndex)?.isCurrent === false || table.has(pendingIndex, Mark.mayBeResent))
        return true;
    }
    return false;
  }

  /**
   * Returns the shard of the requests in flight, `NO_SHARD` or `IN_SEVERAL_SHARDS`. It ignores a request that follows the held
   * ones and waits for its client to read, because the client may need their replies first.
   */
  private shardInFlightOf({ newestIndex, held: [first] }: ClientQueue): GroupId {
    const { table } = this.deps;
    let shard = NO_SHARD;
    for (let pendingIndex = newestIndex; pendingIndex >= 0; pendingIndex = table.olderOf(pendingIndex)) {
      if (table.stateOf(pendingIndex) === PendingState.queued) continue;
      const isLater = table.sequenceOf(pendingIndex) > (first?.sequence ?? Infinity);
      if (isLater && table.has(pendingIndex, Mark.waitsForClient)) continue;
      shard = joinShards(shard, isLater ? IN_SEVERAL_SHARDS : table.shardOf(pendingIndex));
    }
    return shard;
  }

  private send(
    queue: ClientQueue,
    held: HeldRequest,
    waitingShards: ReadonlySet<GroupId>,
    inFlightTo: GroupId,
  ): Progress {
    const { table, deadlines, replace, trials } = this.deps;
    const pendingIndex = table.indexOf(held.handle);
    if (pendingIndex < 0) return 'done';
    assert(table.stateOf(pendingIndex) === PendingState.queued, 'a held request is already in flight');
    if (held.waitsForPlacement || held.origin.memory?.isReady === false) return 'shard';
    // A later request may have used one of the script's keys, so the script must not run after it.
    if (held.mayBeOvertaken && queue.lastRepliedSequence > held.sequence)
      return this.failToRetry(held, MOVED_TOGETHER);
    if (held.sealedBy?.isCurrent === true) {
      this.deps.views.ask(held.sealedBy);
      return 'shard';
    }
    queue.plan(held, this.deps.views.map);
    const { division } = held;
    const slot = typeof division === 'string' ? 0 : (division.pieces[0]?.slot ?? 0);
    const isTrial = held.mayBeOvertaken || trials.isTrial(held.request, 0, held.request.length, slot);
    const mayBeSkipped = !isTrial && !held.isInOrder;
    if (held.shards.some((shard) => waitingShards.has(shard)) || (held.isInOrder && waitingShards.size > 0))
      return mayBeSkipped && !held.isAtomic ? 'skipped' : 'shard';
    if (division === 'severalShards') return this.reply(held, SEVERAL_SHARDS);
    if (division === 'otherKeys')
      return held.isAtomic ? this.failToRetry(held, KEYS_MOVED) : this.failStale(held);

    const { pieces } = division;
    const { home } = held;
    if (home !== null && !this.deps.views.map.shards.some(({ id }) => id === home.shard))
      return this.failStale(held);
    // Even if the keys are in one shard by now, the reply must be stored in the home shard.
    const isTransaction = isAcrossShards(division) || home !== null;
    if (pieces.length === 0) {
      const result = this.finalResultOf(queue, held, fixedResultOf(division));
      return result === null ? 'shard' : this.reply(held, result);
    }
    // Only `decide` can store the reply to a read whose keys a slot migration has separated.
    if (isTransaction && !table.isWrite(pendingIndex) && table.has(pendingIndex, Mark.tagged)) {
      held.isOrdered = true;
      if (held.isLong) table.untag(pendingIndex);
    }
    const views = held.shards.map((shard) => this.deps.views.of(shard));
    const hasRejected = ({ shard, routingEpoch }: ShardView): boolean =>
      shard === held.rejectedBy && routingEpoch === held.rejectedEpoch;
    const verdicts = pieces.map(({ request }, index) => {
      const view = views[index] as ShardView;
      if (view.routingEpoch === 0 || hasRejected(view)) return 'rejected';
      return view.next === null ? 'served' : sealVerdictOf(request, view.next);
    });
    const rejecting = views.filter((_, index) => verdicts[index] === 'rejected');
    // An open shard rejected the request even though it agrees with the map, so waiting for a later map wouldn't help.
    if (rejecting.some(({ openedAt }) => openedAt !== NEVER)) return this.failStale(held);
    for (const view of rejecting) this.deps.views.ask(view);
    held.sealedBy = rejecting.find(({ next }) => next !== null);
    if (rejecting.length > 0)
      return mayBeSkipped && !isTransaction && rejecting.every(({ routingEpoch }) => routingEpoch === 0)
        ? 'skipped'
        : 'shard';
    deadlines.of(pendingIndex);
    if (isTransaction) {
      const number = table.commandNumberOf(pendingIndex);
      const waits =
        number === 0 ? [] : held.shards.map((id) => table.connectionOf(pendingIndex, id).waitOf(number));
      if (!table.lacksRoomForReply(pendingIndex) && !waits.includes('client'))
        return waits.includes('shard') ? 'shard' : 'transaction';
      deadlines.onWaitingForClient(pendingIndex);
      return 'client';
    }

    if (held.isInOrder && inFlightTo !== NO_SHARD && inFlightTo !== held.shards[0]) return 'responses';
    if (isTrial) {
      trials.onTrial(held.request, slot);
      queue.holdAll();
      deadlines.onSuccess(pendingIndex);
    }
    const mayBeResent = isTrial || verdicts[0] === 'unknown';
    const marks = (mayBeResent ? Mark.mayBeResent : 0) | (held.isInOrder ? Mark.inOrder : 0);
    replace(pendingIndex, pieces[0] as Piece, views[0] as ShardView, marks);
    return mayBeResent ? 'awaited' : 'sent';
  }

  private reply({ handle }: Pick<HeldRequest, 'handle'>, result: Uint8Array): 'done' {
    const pendingIndex = this.deps.table.indexOf(handle);
    if (pendingIndex >= 0) this.deps.replies.reply(pendingIndex, result, 0, result.length);
    else this.deps.streams.discard(result, 0);
    return 'done';
  }

  private failToRetry({ handle }: HeldRequest, why: string): 'done' {
    this.deps.replies.fail(handle, 'NOT_APPLIED', why);
    return 'done';
  }

  private failStale({ handle }: HeldRequest): 'done' {
    this.deps.replies.fail(handle, 'STALE_MAP', KEYS_MOVED);
    return 'done';
  }

  // Cross-shard transactions.

  /**
   * A transaction starts when its client has no requests in flight. The exception is a later command that waits for the
   * client to read, because the client may need the transaction's reply first. Such a command uses other keys, but
   * other held requests may depend on it, so they can't share the transaction.
   */
  private mayStart(transaction: HeldRequest, { newestIndex }: ClientQueue): boolean {
    const { table } = this.deps;
    for (let pendingIndex = newestIndex; pendingIndex >= 0; pendingIndex = table.olderOf(pendingIndex)) {
      if (table.stateOf(pendingIndex) === PendingState.queued) continue;
      const isLater = table.sequenceOf(pendingIndex) >= transaction.sequence;
      if (!isLater || !table.has(pendingIndex, Mark.waitsForClient)) return false;
      transaction.batchRequestsMax = 1;
    }
    return true;
  }

  /** Makes one attempt to run the first held requests. */
  private runTransaction(queue: ClientQueue, pipeline: Pipeline): void {
    const { table, deadlines, transactions, now } = this.deps;
    assert(queue.holdsAll, 'new requests could overtake a transaction');
    queue.waitingFor = 'responses';
    const pendingIndex = table.indexOf((queue.held[0] as HeldRequest).handle);
    if (deadlines.of(pendingIndex) <= now()) return this.failOverdue(pendingIndex);
    queue.waitingFor = 'transaction';
    const startMs = now();
    transactions.run(queue, pipeline, (batch, results) => {
      assert(queue.held[0] === batch[0], 'a request overtook a running transaction');
      queue.waitingFor = 'responses';
      if (results !== null) this.gather(queue, pipeline, now() - startMs);
      if (results !== null) this.finishTransaction(queue, batch, results);
      if (queue.held.length > 0) this.stepSoon(queue);
    });
  }

  /**
   * Call this when a transaction has its results. Callers that share a connection answer replies with new requests. If the few
   * that have waited started at once, the callers would stay in two groups that take turns, at half the rate.
   */
  private gather(queue: ClientQueue, { requests, isRead }: Pipeline, tookMs: number): void {
    const waitMs = Math.min(Math.floor(GATHER_RATIO * tookMs), GATHER_MS_MAX);
    const count = queue.held.length;
    const isWorthIt = !isRead && requests.length >= GATHER_COUNT_MIN && count <= 2 * requests.length;
    if (!isWorthIt || waitMs === 0 || requests[0]?.isInOrder !== true) return;
    const gathering = (queue.gathering = { count: Math.min(count, BATCH_REQUESTS_MAX.write) });
    this.deps.timers.after(waitMs, () => {
      if (queue.gathering !== gathering) return;
      queue.gathering = null;
      this.stepSoon(queue);
    });
  }

  /** Returns a transaction's result for the client, or null if the request waits for its keys to be moved together. */
  private finalResultOf(queue: ClientQueue, held: HeldRequest, result: Uint8Array): Uint8Array | null {
    const { table, placements, trials } = this.deps;
    const pendingIndex = table.indexOf(held.handle);
    if (pendingIndex < 0 || result[0] !== Tag.error) return result;
    const need = needOfTransaction(held, copyBytes(result), table.clientOf(pendingIndex).linkOwner);
    if (need instanceof Uint8Array) return need;
    if (!placements.mayWait(need.link)) return placements.errorOf(need);
    if (need.text !== undefined) trials.onKeysApart(held.request);
    this.waitForPlacement(queue, held, need);
    return null;
  }

  private finishTransaction(queue: ClientQueue, batch: readonly HeldRequest[], results: Uint8Array[]): void {
    const first = this.finalResultOf(queue, batch[0] as HeldRequest, results[0] as Uint8Array);
    if (first === null) return;
    results[0] = first;
    queue.held.splice(0, batch.length);
    if (queue.held.length === 0 && queue.gathering === null) this.endHolding(queue);
    batch.forEach((held, at) => {
      queue.transactionShards = held.shards;
      this.reply(held, results[at] as Uint8Array);
      BUFFERS.give(held.request);
    });
    queue.transactionShards = null;
  }
}

function joinShards(inFlightTo: GroupId, shard: GroupId): GroupId {
  return inFlightTo === NO_SHARD || inFlightTo === shard ? shard : IN_SEVERAL_SHARDS;
}

function optionsOf(client: GatewayClient): Pick<Origin, 'mayCrossShards' | 'scriptOf'> {
  return { mayCrossShards: client.mayCrossShards, scriptOf: (digest) => client.scriptOf?.(digest) };
}
