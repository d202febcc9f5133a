/**
 * The one rule for deadlines (docs/design/requests.md#deadlines): a request times out after
 * `limits.requestTimeoutMs` without progress, or at its caller's own deadline. Each of these is progress:
 *
 * - Its shard is busy with a long request (busy-shards.ts).
 * - A slice of its result arrives.
 * - It waits for room in its client's window, or for a large command to be copied.
 * - It waits in line, and an earlier request of its client succeeds, waits for room, or needs a lost shard that it doesn't.
 *
 * A write that has waited for room also gets time to run, because it would lose its reply if it were sent at the last moment.
 */
import type { GroupId, MonoMs } from '../../../foundation/base/index.js';
import type { BusyShards } from '../busy-shards.js';
import { Mark, PendingState, type PendingTable } from '../pending/pending-table.js';

/** The interval at which a client hears that its request's shard is busy. */
const BUSY_REPORT_MS = 500;
/** The part of its caller's deadline that a write doesn't spend waiting for room. */
const RESERVED_RATIO = 0.2;
const RESERVED_MS_MAX = 1000;

export interface DeadlinesDeps {
  readonly table: PendingTable;
  readonly busy: BusyShards;
  readonly limits: { readonly requestTimeoutMs: number };
  readonly now: () => MonoMs;
  /** Whether the node is below its limit on pending commands. Unsent requests may wait only while others fit. */
  readonly hasRoom: () => boolean;
  /** If so, another node would do no better, and a client that gave up on this one wouldn't know what became of its writes. */
  readonly isAnyShardLoading: () => boolean;
  /** Whether this node leads the shard. */
  readonly leads: (shard: GroupId) => boolean;
}

export class Deadlines {
  /** The time of the last sweep. It saves reading the clock for every result. */
  private sweptAtMs: MonoMs = 0;
  private reportedAtMs: MonoMs = -Infinity;

  constructor(private readonly deps: DeadlinesDeps) {}

  /** A slice of the result has arrived. Not even the caller's deadline cuts it off, because it may be the only copy. */
  onSlice(pendingIndex: number): void {
    const { table, limits, now } = this.deps;
    table.raiseDeadline(pendingIndex, now() + limits.requestTimeoutMs);
    table.clientOf(pendingIndex).onWaiting?.(table.tokenOf(pendingIndex), 'slices');
    if (table.has(pendingIndex, Mark.pop)) table.sessionOf(pendingIndex)?.keepAlive();
  }

  /** The request has succeeded, which is progress for those that wait behind it. */
  onSuccess(pendingIndex: number): void {
    const { table } = this.deps;
    const queue = table.queueOf(pendingIndex);
    const sequence = table.sequenceOf(pendingIndex);
    if (queue.progressAtMs === this.sweptAtMs && queue.progressFrom <= sequence) return;
    queue.progressAtMs = this.sweptAtMs;
    queue.progressFrom = sequence;
  }

  /** Call this repeatedly while the request waits for its client to read, or for its copy. */
  onWaitingForClient(pendingIndex: number): void {
    if (this.deps.hasRoom()) this.onSuccess(pendingIndex);
  }

  onBehindLostShard(pendingIndex: number): void {
    if (this.deps.hasRoom()) this.restart(pendingIndex, this.sweptAtMs);
  }

  /** Call this whenever a request begins to wait for room, in its client's window or in its shard. */
  reserveTimeToRun(pendingIndex: number): void {
    const { table, limits, now } = this.deps;
    if (!table.has(pendingIndex, Mark.needsSession) || table.reservedMsOf(pendingIndex) !== 0) return;
    const deadline = table.deadlineOf(pendingIndex);
    const spareMs = Math.min(table.deadlineMaxOf(pendingIndex) - deadline, limits.requestTimeoutMs);
    const leastMs = Math.min(RESERVED_RATIO * Math.max(0, deadline - now()), RESERVED_MS_MAX);
    table.reserve(pendingIndex, Math.max(spareMs, leastMs));
    table.moveDeadline(pendingIndex, Math.min(0, spareMs - leastMs));
  }

  /** Whether the request's deadline moves while its shard is busy. */
  waitsForBusyShard(pendingIndex: number): boolean {
    const { table } = this.deps;
    return (
      table.renewalMsOf(pendingIndex) > 0 ||
      table.deadlineOf(pendingIndex) < table.deadlineMaxOf(pendingIndex)
    );
  }

  /** Returns the deadline of a request, including the progress of those ahead of it since the last sweep. */
  of(pendingIndex: number): MonoMs {
    const { table } = this.deps;
    const { progressAtMs, progressFrom, holdsAll } = table.queueOf(pendingIndex);
    const state = table.stateOf(pendingIndex);
    const isInLine =
      state === PendingState.queued
        ? holdsAll
        : state === PendingState.held && table.has(pendingIndex, Mark.waitsForClient | Mark.waitsForRoom);
    if (isInLine && progressFrom <= table.sequenceOf(pendingIndex)) this.restart(pendingIndex, progressAtMs);
    return table.deadlineOf(pendingIndex);
  }

  /** Restarts the clocks of the requests that make progress, and tells their clients why they wait. */
  sweep(nowMs: MonoMs): void {
    const { table, busy, leads } = this.deps;
    const hasRoom = !busy.hasAny || this.deps.hasRoom();
    const isReportDue = busy.hasAny && nowMs - this.reportedAtMs >= BUSY_REPORT_MS;
    if (isReportDue) this.reportedAtMs = nowMs;
    for (let pendingIndex = 0; table.count > 0 && pendingIndex < table.indexEnd; pendingIndex++) {
      const state = table.stateOf(pendingIndex);
      if (state === PendingState.free) continue;
      const isUnsent = state === PendingState.held || state === PendingState.queued;
      if (isUnsent) this.of(pendingIndex);
      const isBusy = busy.hasAny && (hasRoom || !isUnsent) && this.mayWaitForBusyShard(pendingIndex);
      if (isBusy) this.onBusy(pendingIndex, nowMs);
      const client = table.clientOf(pendingIndex);
      if (client.onWaiting === undefined) continue;
      // A long request may hold locks in other shards too.
      const isHeldUp =
        busy.hasAny ||
        this.deps.isAnyShardLoading() ||
        table.has(pendingIndex, Mark.waitsForClient | Mark.waitsForRoom) ||
        (state !== PendingState.transaction && leads(table.shardOf(pendingIndex)));
      if (isHeldUp) client.onWaiting(table.tokenOf(pendingIndex), isBusy && isReportDue ? 'busy' : 'here');
    }
    this.sweptAtMs = nowMs;
  }

  private mayWaitForBusyShard(pendingIndex: number): boolean {
    const { table, busy } = this.deps;
    const state = table.stateOf(pendingIndex);
    const { waitingFor } = table.queueOf(pendingIndex);
    // These wait for other requests, which have their own deadlines.
    const waitsForOthers =
      state === PendingState.transaction ||
      (state === PendingState.queued && (waitingFor === 'responses' || waitingFor === 'transaction'));
    return waitsForOthers || busy.has(table.shardOf(pendingIndex));
  }

  private onBusy(pendingIndex: number, nowMs: MonoMs): void {
    const { table } = this.deps;
    const renewalMs = table.renewalMsOf(pendingIndex);
    if (renewalMs > 0) table.raiseDeadlineMax(pendingIndex, nowMs + renewalMs);
    this.restart(pendingIndex, nowMs);
  }

  private restart(pendingIndex: number, atMs: MonoMs): void {
    const { table, limits } = this.deps;
    const reservedMs = Math.min(table.reservedMsOf(pendingIndex), RESERVED_MS_MAX);
    const deadline = Math.min(atMs + limits.requestTimeoutMs, table.deadlineMaxOf(pendingIndex) - reservedMs);
    table.raiseDeadline(pendingIndex, deadline);
  }
}
