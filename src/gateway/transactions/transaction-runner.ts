/**
 * Runs a client's held requests as a cross-shard transaction (docs/decisions/0116-transactions-across-shards.md). It
 * chooses the requests that share an attempt, and prepares the next attempt if that one applies nothing.
 *
 * While an attempt runs, the gateway doesn't time its requests out, because only the coordinator can know the outcome.
 * The coordinator gets the deadline instead, and aborts the transaction if it passes before the decision is sent.
 */
import { Consistency, type Counter, type GroupId } from '../../base/index.js';
import { consistencyOf, readFlags } from '../../group/index.js';
import { Tag } from '../../kv/index.js';
import type { ShardMap } from '../../topology/index.js';
import type { ClientQueue, HeldRequest } from '../client-queue.js';
import { elementsOf } from '../fan-out/results.js';
import type { CommandSpans } from '../pending/command-spans.js';
import { Mark, type PendingTable } from '../pending/pending-table.js';
import { AWAITS_OUTCOME } from '../request.js';
import { NEVER, type ShardView } from '../shard-view.js';
import {
  BATCH_BYTES_MAX,
  BATCH_REQUESTS_MAX,
  combine,
  isAcrossShards,
  mayShareTransaction,
} from './batches.js';
import type { Attempt, Outcome, TransactionCoordinator } from './coordinator.js';
import type { Round } from './plans.js';

export interface TransactionRunnerDeps {
  readonly table: PendingTable;
  readonly spans: CommandSpans | null;
  readonly coordinator: Pick<TransactionCoordinator, 'run'>;
  /** See routing/shard-views.ts. */
  readonly views: {
    readonly map: ShardMap;
    of(shard: GroupId): ShardView;
    onRejected(view: ShardView): void;
  };
  readonly rejections: Counter;
}

export class TransactionRunner {
  constructor(private readonly deps: TransactionRunnerDeps) {}

  /** Returns the queue's first held request, and the following ones that can share its transaction. */
  batchOf(queue: ClientQueue): HeldRequest[] {
    const { table, views } = this.deps;
    const { held } = queue;
    const isOpen = (shard: GroupId): boolean => views.of(shard).openedAt !== NEVER;
    let count = 1;
    for (let at = 0, bytes = 0; held.length > 1 && at < Math.min(held.length, BATCH_REQUESTS_MAX); at++) {
      const next = held[at] as HeldRequest;
      const pendingIndex = table.indexOf(next.handle);
      if (pendingIndex < 0 || next.isAlone || table.has(pendingIndex, Mark.awaitsOutcome)) break;
      if ((bytes += next.request.length) > BATCH_BYTES_MAX) break;
      queue.plan(next, views.map);
      const { request, division, shards } = next;
      if (typeof division === 'string' || !mayShareTransaction(request, division) || !shards.every(isOpen))
        break;
      // Single-shard commands are included only if a cross-shard transaction follows them in the batch.
      if (next.isAtomic && isAcrossShards(division)) count = at + 1;
    }
    return held.slice(0, count);
  }

  /**
   * Makes one attempt. `done` gets one result per request, or null if nothing was applied and the requests should be
   * tried again. It is never called from inside this call.
   */
  run(batch: readonly HeldRequest[], done: (results: Uint8Array[] | null) => void): void {
    const { table, coordinator } = this.deps;
    const views = new Map<GroupId, ShardView>();
    for (const { shards } of batch) for (const shard of shards) views.set(shard, this.deps.views.of(shard));
    const attempt = this.attemptOf(batch, views);
    for (const { handle } of batch) table.beginTransaction(table.indexOf(handle));
    coordinator.run(attempt, (outcome) => {
      for (const { handle } of batch) {
        const pendingIndex = table.indexOf(handle);
        if (pendingIndex >= 0) table.endTransaction(pendingIndex);
      }
      done(this.resultsOf(batch, views, outcome));
    });
  }

  private attemptOf(batch: readonly HeldRequest[], views: ReadonlyMap<GroupId, ShardView>): Attempt {
    const { table, spans } = this.deps;
    const first = batch[0] as HeldRequest;
    const firstIndex = table.indexOf(first.handle);
    const indexes = batch.map(({ handle }) => table.indexOf(handle));
    const isRead = !indexes.some((pendingIndex) => table.isWrite(pendingIndex));
    const asksQuorum = indexes.some((index) => consistencyOf(table.flagsOf(index)) === Consistency.quorum);
    const writeFlags = table.has(firstIndex, Mark.awaitsOutcome) ? AWAITS_OUTCOME : 0;
    const plans = batch.map(({ division }) => division as Round);
    let deadline = table.deadlineOf(firstIndex);
    return {
      plan: plans.length === 1 ? (first.division as Round) : combine(plans),
      map: this.deps.views.map,
      routingEpochs: new Map([...views].map(([shard, { routingEpoch }]) => [shard, routingEpoch])),
      isRead,
      isOrdered: first.isOrdered,
      span: spans?.spanOf(first.handle) ?? null,
      queue: table.queueOf(firstIndex),
      get deadline() {
        const pendingIndex = table.indexOf(first.handle);
        return pendingIndex < 0 ? deadline : (deadline = table.deadlineOf(pendingIndex));
      },
      deadlineMax: table.deadlineMaxOf(firstIndex),
      flags: isRead ? readFlags(asksQuorum ? Consistency.quorum : Consistency.linearizable) : writeFlags,
    };
  }

  private resultsOf(
    batch: readonly HeldRequest[],
    views: ReadonlyMap<GroupId, ShardView>,
    outcome: Outcome,
  ): Uint8Array[] | null {
    const first = batch[0] as HeldRequest;
    if (outcome.kind === 'conflict') first.isOrdered = true;
    else if (outcome.kind === 'stale') {
      const view = views.get(outcome.shard) as ShardView;
      this.deps.rejections.inc();
      if (batch.length > 1) first.isAlone = true;
      else [first.rejectedBy, first.rejectedEpoch] = [view.shard, view.routingEpoch];
      this.deps.views.onRejected(view);
    } else if (outcome.kind === 'failed' && batch.length > 1) for (const held of batch) held.isAlone = true;
    else {
      const { result } = outcome;
      return batch.length > 1 && result[0] === Tag.array ? elementsOf(result) : batch.map(() => result);
    }
    return null;
  }
}
