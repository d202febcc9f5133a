/**
 * Runs clients' held requests as cross-shard transactions (docs/design/transactions.md#across-shards), in batches
 * where possible (docs/design/transactions.md#batches). If an attempt applies nothing, it prepares the next one.
 *
 * While an attempt runs, the gateway doesn't time its requests out, because only the coordinator can know the outcome.
 * The coordinator gets the deadline instead, and aborts the transaction if it passes before the decision is sent.
 *
 * Invariant: a request gets the error of an aborted attempt only if it ran alone, or would have had to wait just as
 * long alone.
 */
import { BUFFERS, type GroupId, type MonoMs } from '../../../foundation/base/index.js';
import {
  isLockedResult,
  isSliced,
  isWriteOp,
  KvError,
  putFailed,
  Tag,
} from '../../../shard/protocol/index.js';
import type { Span, Timers } from '../../../foundation/ports/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { ClientQueue, HeldRequest, QueueSession } from '../client-queue.js';
import type { Piece } from '../fan-out/division.js';
import { resultOf } from '../fan-out/results.js';
import type { GatewayMetrics } from '../gateway-metrics.js';
import { isDefiniteFailure } from '../pending/command-replies.js';
import type { CommandSpans } from '../pending/command-spans.js';
import type { PendingTable } from '../pending/pending-table.js';
import type { Deadlines } from '../replies/deadline.js';
import { AWAITS_OUTCOME } from '../request.js';
import type { ShardView } from '../shard-view.js';
import { Batcher, type Batch, type Member } from './batcher.js';
import { BATCH_REQUESTS_MAX, combine, footprintOf, shardsWithSameKeys, type BatchKind } from './batches.js';
import {
  mayStreamAcrossShards,
  type Attempt,
  type Outcome,
  type TaggedRequest,
  type TransactionCoordinator,
} from './coordinator.js';
import { bytesOf, isInOneShard, planInBatchOf, TIME_LEFT_MS_MIN, type Pipeline } from './pipelines.js';
import type { Round } from './plans.js';
import { Wave } from './wave.js';

/** How long a transaction waits for this node's earlier transactions before it starts anyway. */
const WAIT_MS_MAX = 1000;
/**
 * How long a batch waits for a shard in which its requests have different keys. It is longer than the batch may wait for
 * a lock there (replication/shard-replica/locks/lock-queue.ts).
 */
const BATCH_STEP_MS_MAX = 500;
/**
 * A request that has waited for a lock as long as it may has less time left than this
 * (replication/shard-replica/locks/lock-queue.ts).
 */
const LEFT_AFTER_LOCK_MS_MAX = 1000;
/** The requests of a failed batch are tried again in this many batches. */
const SPLIT_COUNT = 4;
/** Taking shared locks costs a commit in each shard, which takes about as long as this many reads in turn. */
const READS_PER_COMMIT = 3;
/** See `Batcher`. Reads gather sooner, because they don't have to wait for a disk. */
const READ_LOAD_MAX = 25;
const WRITE_LOAD_MAX = 100;
const TIMED_OUT = resultOf((w) => putFailed(w, 'OUTCOME_UNKNOWN', 'timed out waiting for a reply', 0));
/** A read among writes has changed nothing, whatever became of them. */
const READ_LOST = resultOf((w) => putFailed(w, 'UNAVAILABLE', 'the reply was lost', 0));

export interface TransactionRunnerDeps {
  readonly table: PendingTable;
  readonly deadlines: Deadlines;
  readonly spans: CommandSpans | null;
  readonly coordinator: Pick<TransactionCoordinator, 'run' | 'isInDoubt'>;
  /** See routing/shard-views.ts. */
  readonly views: {
    readonly map: ShardMap;
    of(shard: GroupId): ShardView;
    onRejected(view: ShardView): void;
  };
  /** See `Pipelines.slowShards`. */
  readonly slowShards: Map<GroupId, MonoMs>;
  readonly metrics: GatewayMetrics;
  readonly timers: Timers;
  readonly now: () => MonoMs;
}

/** Receives one result per request, or null if nothing was applied and the requests should be tried again. */
type OnResults = (requests: readonly HeldRequest[], results: Uint8Array[] | null) => void;

class ClientMember implements Member {
  readonly requests: HeldRequest[] = [];
  /** The view of each piece's shard when the request was found ready. */
  readonly views: ShardView[] = [];
  readonly keys: number[] = [];
  group = '';
  bytes = 0;
  requestsMax: number;
  startByMs: MonoMs = -Infinity;
  /** The earliest deadline of its requests, as last seen. */
  deadline: MonoMs = Infinity;
  isDone = false;

  constructor(
    readonly queue: ClientQueue,
    readonly kind: BatchKind | null,
    readonly isRead: boolean,
    /** See `Attempt.flags`. */
    readonly flags: number,
    readonly onResults: OnResults,
  ) {
    this.requestsMax = kind === null ? 1 : BATCH_REQUESTS_MAX[kind];
  }

  get requestCount(): number {
    return this.requests.length;
  }

  get load(): number {
    return this.views.length - this.requests.length;
  }

  get waitsForKeys(): boolean {
    return this.requests[0]?.isOrdered === false;
  }

  /** It takes no locks, and its client's later requests would wait for a slow shard anyway. */
  get holdsUpNobody(): boolean {
    return this.isRead && this.requests[0]?.isInOrder === true && !this.requests[0].isOrdered;
  }

  /** Unrelated scripts would have more of their values copied together than alone. */
  get needsCommonKey(): boolean {
    return this.kind === 'script';
  }

  /**
   * Returns the requests that wait for locks in their next attempt. A batch of reads is divided instead, except for a long
   * pipeline, which would end up running one read at a time for as long as its keys keep changing.
   */
  toLockAfterConflict(isBatch: boolean): readonly HeldRequest[] {
    if (!this.isRead || !isBatch) return this.requests;
    const reads = this.requests.filter((held) => isInOneShard(held) && !held.isOrdered);
    return reads.length > READS_PER_COMMIT * new Set(this.views).size ? reads : [];
  }
}

export class TransactionRunner {
  private readonly reads = new Batcher<ClientMember>(READ_LOAD_MAX);
  private readonly writes = new Batcher<ClientMember>(WRITE_LOAD_MAX);
  /** The running batches of writes. */
  private readonly running = new Map<Attempt, readonly ClientMember[]>();
  /** Committed pipelines whose `finish` waits until a connection's next requests have gathered, and shares their log entries. */
  private readonly lingering = new Map<Batch<ClientMember>, Wave>();
  private isStartDue = false;

  constructor(private readonly deps: TransactionRunnerDeps) {}

  /**
   * Makes one attempt at the queue's first held requests. Call `startBatches` afterward. `onResults` is never called from inside
   * this call.
   */
  run(queue: ClientQueue, pipeline: Pipeline, onResults: OnResults): void {
    const { table, now } = this.deps;
    const { requests, kind, isRead, flags, slowKeys } = pipeline;
    const nowMs = now();
    const first = requests[0] as HeldRequest;
    const leftMs = table.deadlineOf(table.indexOf(first.handle)) - nowMs;
    const member = new ClientMember(queue, kind, isRead, flags, onResults);
    for (const held of requests) this.append(member, held, table.indexOf(held.handle));
    if (
      kind === null &&
      (member.isRead || leftMs < TIME_LEFT_MS_MIN || (hasOnePrepare(first) && !storesReply(queue, first)))
    )
      return this.attempt([member], null);
    const primary =
      first.home === null
        ? member.views.reduce((highest, { shard }) => Math.max(highest, shard), 0)
        : `home ${first.home.shard}`;
    if (kind !== null) member.group = `${kind} ${isRead ? flags : primary} ${first.isOrdered}${slowKeys}`;
    member.startByMs = nowMs + Math.min(WAIT_MS_MAX, leftMs / 4);
    this.batcherOf(member).add(member);
  }

  private append(member: ClientMember, held: HeldRequest, pendingIndex: number): void {
    const { table, views } = this.deps;
    table.beginTransaction(pendingIndex);
    member.requests.push(held);
    member.bytes += bytesOf(held);
    member.requestsMax = Math.min(member.requestsMax, held.batchRequestsMax);
    member.deadline = Math.min(member.deadline, table.deadlineOf(pendingIndex));
    for (const shard of held.shards) member.views.push(views.of(shard));
    if (held.home !== null && !held.shards.includes(held.home.shard))
      member.views.push(views.of(held.home.shard));
    if (member.isRead) return;
    const request =
      member.queue.held.length === 1 && !storesReply(member.queue, held) ? lockingPartOf(held) : held.request;
    for (const key of footprintOf(request).locks) member.keys.push(key);
  }

  private batcherOf({ isRead }: ClientMember): Batcher<ClientMember> {
    return isRead ? this.reads : this.writes;
  }

  /** Starts the members that no longer have to wait. */
  readonly startBatches = (): void => {
    this.isStartDue = false;
    const { timers, now } = this.deps;
    if (this.lingering.size > 0) this.endLingering();
    if (this.reads.hasWaiting) for (const batch of this.reads.take(now())) this.start(batch);
    if (!this.writes.hasWaiting) return;
    const batches = this.writes.take(now());
    const load = batches.reduce((sum, batch) => sum + batch.load, 0);
    const wave = load >= WRITE_LOAD_MAX ? new Wave(timers, now()) : undefined;
    for (const batch of batches) this.start(batch, wave);
  };

  /** The next `prepare` follows the `finish` into the log, so it needn't wait for the reply. */
  private endLingering(): void {
    for (const [batch, wave] of this.lingering) {
      if (batch.members.every(({ queue }) => queue.gathering !== null)) continue;
      this.lingering.delete(batch);
      wave.onOutcome();
      this.writes.release(batch);
    }
  }

  private start(batch: Batch<ClientMember>, wave?: Wave): void {
    const { table, views } = this.deps;
    const isReady = ({ handle, map }: HeldRequest): boolean =>
      map === views.map && table.indexOf(handle) >= 0;
    // While a member was waiting, its keys may have moved, or its client may have left.
    for (const member of batch.members)
      if (!member.requests.every(isReady) || !member.views.every(({ isCurrent }) => isCurrent))
        this.finish(member, null);
    const members = batch.members.filter(({ isDone }) => !isDone);
    if (members.length === 0) this.release(batch);
    else this.attempt(members, batch, wave);
  }

  private release(batch: Batch<ClientMember> | null): void {
    if (batch === null) return;
    const batcher = this.batcherOf(batch.members[0] as ClientMember);
    batcher.release(batch);
    if (this.isStartDue || !batcher.hasWaiting) return;
    this.isStartDue = true;
    this.deps.timers.soon(this.startBatches);
  }

  /** A batch waits for its outcome indefinitely. This lets each member give up at its own deadline. */
  failOverdue(nowMs: MonoMs): void {
    for (const [attempt, members] of this.running) {
      if (!this.deps.coordinator.isInDoubt(attempt)) continue;
      for (const member of members)
        if (member.deadline <= nowMs && this.deadlineOf(member) <= nowMs) this.fail(member, TIMED_OUT);
    }
  }

  /** Deadlines move while a shard is busy. */
  private deadlineOf(member: ClientMember): MonoMs {
    const { table } = this.deps;
    let deadline = Infinity;
    for (const { handle } of member.requests) {
      const pendingIndex = table.indexOf(handle);
      deadline = Math.min(deadline, pendingIndex < 0 ? member.deadline : table.deadlineOf(pendingIndex));
    }
    return (member.deadline = deadline);
  }

  private attempt(members: readonly ClientMember[], batch: Batch<ClientMember> | null, wave?: Wave): void {
    const { table, coordinator, metrics, slowShards } = this.deps;
    const { map } = this.deps.views;
    const member = members[0] as ClientMember;
    const { isRead } = member;
    const requests = members.flatMap((each) => each.requests);
    const first = requests[0] as HeldRequest;
    const firstIndex = table.indexOf(first.handle);
    const isBatch = requests.length > 1;
    const views = new Map<GroupId, ShardView>();
    for (const each of members) for (const view of each.views) views.set(view.shard, view);
    // A batch of scripts runs in any of its shards, which may be one that only another member uses.
    if (isBatch && member.kind === 'script')
      for (const { queue } of members) for (const shard of views.keys()) queue.plannedShards?.add(shard);
    const sameKeysIn = isBatch && !isRead ? shardsWithSameKeys(requests) : [];
    const allowsSlices = !isBatch && isSliced(first.request, 0);
    const mayLinger = isBatch && !isRead && first.isInOrder && batch !== null && wave === undefined;
    const ownWave = mayLinger ? new Wave(this.deps.timers, this.deps.now()) : undefined;
    ownWave?.onStart();
    let extendedMs = 0;
    const attempt: Attempt = {
      plan: isBatch ? combine(requests.map(planInBatchOf), map) : (first.division as Round),
      map,
      views,
      isRead,
      isBatch,
      isSliced: allowsSlices,
      mayStream: allowsSlices && mayStreamAcrossShards(first.request),
      isLong: first.isLong,
      sameKeysIn,
      isOrdered: first.isOrdered,
      span: this.spanOf(requests),
      tagged: this.taggedOf(requests),
      home: first.home?.shard,
      queues: members.map(({ queue }) => queue),
      deadline: (shard) =>
        isBatch ? this.stepDeadlineOf(members, sameKeysIn.includes(shard)) : this.deadlineOf(member),
      deadlineMax: isBatch ? -Infinity : table.deadlineMaxOf(firstIndex),
      renewalMs: isBatch ? 0 : table.renewalMsOf(firstIndex),
      flags: isBatch && !isRead ? AWAITS_OUTCOME : member.flags,
      wave: wave ?? ownWave,
      memory: first.origin.memory,
      onUnlocked: () => this.release(batch),
      onProgress: isBatch ? undefined : () => void (extendedMs += this.onProgress(first)),
    };
    if (isBatch && !isRead) this.running.set(attempt, members);
    // A member may give up, and leave its queue, before the attempt ends.
    for (const { request } of requests) BUFFERS.hold(request);
    coordinator.run(attempt, (outcome) => {
      this.running.delete(attempt);
      if (batch !== null && outcome.kind === 'done') this.batcherOf(member).onSuccess(batch, this.deps.now());
      else if (batch !== null) this.batcherOf(member).onFailure(batch);
      const slowShard = slowShardOf(outcome);
      if (isRead || slowShard !== null) this.release(batch);
      if (outcome.kind === 'done') {
        if (isBatch) metrics.transactionsBatched.inc(requests.length);
        if (slowShards.size > 0) for (const shard of views.keys()) slowShards.delete(shard);
        let at = 0;
        for (const each of members) this.finish(each, outcome.results.slice(at, (at += each.requestCount)));
        if (mayLinger && members.every(({ queue }) => queue.gathering !== null))
          this.lingering.set(batch, ownWave as Wave);
        else ownWave?.onOutcome();
      } else if (outcome.kind === 'failed' && !isBatch && isNotStored(outcome.result)) {
        member.queue.session?.in(outcome.shard as GroupId).onNoRoom();
        this.finish(member, null);
      } else if (
        outcome.kind === 'unknown' ||
        (outcome.kind === 'failed' && !isBatch && !this.mayRetry(member, outcome, extendedMs))
      ) {
        for (const each of members) this.fail(each, outcome.result);
      } else {
        // Attempts that take locks or lose a reply can fail any number of times, so their long replies must not keep
        // moving the deadline.
        if ((attempt.isOrdered || outcome.kind === 'failed') && extendedMs > 0)
          this.shortenDeadline(first, extendedMs);
        this.prepareRetry(members, views, outcome);
        if (outcome.kind === 'failed' && slowShard !== null && sameKeysIn.includes(slowShard))
          this.failAfterWait(members, outcome.result);
        for (const each of members) this.finish(each, null);
      }
      for (const { request } of requests) BUFFERS.give(request);
    });
  }

  private mayRetry(
    member: ClientMember,
    { isLost }: Outcome & { readonly kind: 'failed' },
    extendedMs: number,
  ): boolean {
    return isLost === true && this.deadlineOf(member) - extendedMs - this.deps.now() >= TIME_LEFT_MS_MIN;
  }

  private taggedOf(requests: readonly HeldRequest[]): TaggedRequest[] | undefined {
    const { table } = this.deps;
    let tagged: TaggedRequest[] | undefined;
    requests.forEach(({ handle, home }, index) => {
      if (home !== null) return void (tagged ??= []).push({ index, home });
      const pendingIndex = table.indexOf(handle);
      const number = table.commandNumberOf(pendingIndex);
      if (number !== 0)
        (tagged ??= []).push({
          index,
          number,
          shape: table.shapeOf(pendingIndex),
          session: table.queueOf(pendingIndex).session as QueueSession,
        });
    });
    return tagged;
  }

  /** Returns how far the request's deadline has moved. */
  private onProgress({ handle }: HeldRequest): number {
    const { table, deadlines } = this.deps;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return 0;
    const before = table.deadlineOf(pendingIndex);
    deadlines.onSlice(pendingIndex);
    return table.deadlineOf(pendingIndex) - before;
  }

  private shortenDeadline({ handle }: HeldRequest, ms: number): void {
    const { table } = this.deps;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex >= 0) table.moveDeadline(pendingIndex, -ms);
  }

  /** A batch's steps appear in the trace of its first traced request. */
  private spanOf(requests: readonly HeldRequest[]): Span | null {
    const { spans } = this.deps;
    let span: Span | null = null;
    if (spans !== null) for (const { handle } of requests) span ??= spans.spanOf(handle) ?? null;
    return span;
  }

  /** Leaves each member time for another attempt, unless that would have to wait for the same keys. */
  private stepDeadlineOf(members: readonly ClientMember[], hasSameKeys: boolean): MonoMs {
    const nowMs = this.deps.now();
    const earliest = members.reduce((least, { deadline }) => Math.min(least, deadline), Infinity);
    const waitMsMax =
      members.length === 1 && members[0]?.holdsUpNobody === true ? Infinity : BATCH_STEP_MS_MAX;
    return hasSameKeys ? earliest : nowMs + Math.min(waitMsMax, (earliest - nowMs) / 2);
  }

  private prepareRetry(
    members: readonly ClientMember[],
    views: ReadonlyMap<GroupId, ShardView>,
    outcome: Outcome,
  ): void {
    const requests = members.flatMap((each) => each.requests);
    const first = requests[0] as HeldRequest;
    const isBatch = requests.length > 1;
    const slowShard = slowShardOf(outcome);
    if (outcome.kind === 'stale') {
      const view = views.get(outcome.shard) as ShardView;
      this.deps.metrics.rerouted.inc();
      if (!isBatch) [first.rejectedBy, first.rejectedEpoch] = [view.shard, view.routingEpoch];
      this.deps.views.onRejected(view);
    }
    if (outcome.kind === 'conflict' && !isBatch) first.isLong ||= outcome.isLong;
    if (slowShard !== null) this.deps.slowShards.set(slowShard, this.deps.now());
    const locking = new Set(
      outcome.kind === 'conflict' ? members.flatMap((each) => each.toLockAfterConflict(isBatch)) : [],
    );
    for (const held of requests) {
      if (locking.has(held)) held.isOrdered = true;
      else if (
        slowShard !== null &&
        held.shards.includes(slowShard) &&
        (held.slowShard === null || isInOneShard(held))
      ) {
        held.slowShard = slowShard;
        held.slowAtMs = this.deps.now();
      } else if (isBatch) held.batchRequestsMax = Math.ceil(requests.length / SPLIT_COUNT);
    }
  }

  /**
   * Fails the members that have waited for their own keys about as long as they would have alone. A batch stops waiting for
   * a lock shortly before its earliest deadline, so the members with much more time try again.
   */
  private failAfterWait(members: readonly ClientMember[], result: Uint8Array): void {
    const nowMs = this.deps.now();
    const earliest = members.reduce((least, member) => Math.min(least, this.deadlineOf(member)), Infinity);
    const leftMsMax = isLockedResult(result, 0)
      ? Math.min(2 * Math.max(0, earliest - nowMs), LEFT_AFTER_LOCK_MS_MAX)
      : 0;
    for (const member of members) if (this.deadlineOf(member) - nowMs <= leftMsMax) this.fail(member, result);
  }

  private fail(member: ClientMember, result: Uint8Array): void {
    const isUnknown = !member.isRead && result[0] === Tag.failed && !isDefiniteFailure(result, 0);
    const resultFor = ({ request }: HeldRequest): Uint8Array =>
      isUnknown && !isWriteOp(request[0] as number) ? READ_LOST : result;
    this.finish(member, member.requests.map(resultFor));
  }

  private finish(member: ClientMember, results: Uint8Array[] | null): void {
    const { table } = this.deps;
    if (member.isDone) return;
    member.isDone = true;
    for (const { handle } of member.requests) {
      const pendingIndex = table.indexOf(handle);
      if (pendingIndex >= 0) table.endTransaction(pendingIndex);
    }
    member.onResults(member.requests, results);
  }
}

function isNotStored([tag, error]: Uint8Array): boolean {
  return tag === Tag.error && error === KvError.notStored;
}

/** Whether `decide` stores the request's reply, in which case the primary shard's part is prepared too. */
function storesReply({ session }: ClientQueue, { home }: HeldRequest): boolean {
  return session !== null || home !== null;
}

/** A single `prepare` waits for locks instead of being rejected, so its transaction needn't take turns on this node. */
function hasOnePrepare({ division, shards }: HeldRequest): boolean {
  return (division as Round).next === undefined && new Set(shards).size <= 2;
}

/** The primary shard of a transaction with one `prepare` takes no locks, so only the other shard's piece counts. */
function lockingPartOf({ request, division, shards: [first = 0, second = 0] }: HeldRequest): Uint8Array {
  const { pieces, next } = division as Round;
  return pieces.length === 2 && next === undefined
    ? (pieces[first < second ? 0 : 1] as Piece).request
    : request;
}

/** The shard that made an attempt fail because it was unavailable or a key stayed locked, or null. */
function slowShardOf(outcome: Outcome): GroupId | null {
  if (outcome.kind !== 'failed') return null;
  return outcome.result[0] === Tag.failed || isLockedResult(outcome.result, 0)
    ? (outcome.shard ?? null)
    : null;
}
