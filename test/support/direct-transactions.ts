/**
 * Runs cross-shard transactions step by step on in-memory state machines, using the real plans and the real
 * coordinator.
 */
import assert from 'node:assert/strict';

import {
  ALL_SLOTS,
  ClientMemory,
  InputBudget,
  MetricsRegistry,
  type KeyPlacements,
  type Slot,
} from '../../src/foundation/base/index.js';
import { createGatewayMetrics } from '../../src/server/gateway/gateway-metrics.js';
import type { ShardRange } from '../../src/server/gateway/index.js';
import { fixedResultOf, type Origin } from '../../src/server/gateway/fan-out/division.js';
import { isAcrossShards } from '../../src/server/gateway/transactions/batches.js';
import {
  mayStreamAcrossShards,
  TransactionCoordinator,
  type TransactionCoordinatorDeps,
} from '../../src/server/gateway/transactions/coordinator.js';
import { planOf } from '../../src/server/gateway/transactions/plans.js';
import { isSliced, isWriteOp, keepResult } from '../../src/shard/protocol/index.js';
import type { Clock, Timers } from '../../src/foundation/ports/index.js';
import { ShardMap, type ShardEntry } from '../../src/foundation/topology/index.js';

type LongReplyDeps = Pick<TransactionCoordinatorDeps, 'streams' | 'memory' | 'slicedReplyBytesMax'>;

/** With slices this short, joining pauses at almost every element. */
const WITHOUT_STREAMS: LongReplyDeps = {
  streams: {
    sliceBytes: 3,
    isLong: () => false,
    openHandle: () => assert.fail(),
    join: () => assert.fail(),
    discard: () => assert.fail(),
  },
  memory: new ClientMemory(Infinity, new InputBudget(Infinity, () => undefined), () => undefined),
  slicedReplyBytesMax: Infinity,
};

export class DirectTransactions {
  private readonly tasks: (() => void)[] = [];
  private readonly coordinator: TransactionCoordinator;
  private map: ShardMap | null = null;

  /** @param runStep Returns the result of a request in a shard. */
  constructor(
    private readonly ranges: readonly ShardRange[],
    private readonly runStep: (shard: number, request: Uint8Array) => Uint8Array,
    longReplies = WITHOUT_STREAMS,
  ) {
    const { tasks } = this;
    const soon = (run: () => void): void => void tasks.push(run);
    this.coordinator = new TransactionCoordinator({
      ...longReplies,
      holders: new Set(),
      clock: { monoMs: () => 0, wallMs: () => 1 } as Clock,
      timers: { after: (_ms: number, run: () => void) => soon(run), soon } as unknown as Timers,
      metrics: createGatewayMetrics(new MetricsRegistry()),
      coordinatorId: 1,
      submit: (client, request) => {
        const { shard, token } = request;
        const copy = request.view().slice();
        tasks.push(() => {
          const result = runStep(shard, copy);
          client.onResult(token, result, 0, result.length);
        });
      },
    });
  }

  /** Like `ShardDispatcher.submitTransaction`, but returns the result once all shards have finished. */
  run(
    request: Uint8Array,
    placements: KeyPlacements,
    slots: readonly Slot[] | null = null,
    scriptOf: Origin['scriptOf'] = () => undefined,
  ): Uint8Array {
    const map = this.mapWith(placements);
    const keys = { ...ALL_SLOTS, placements };
    const plan = planOf(
      request,
      {
        shard: 0,
        keys,
        slot: 0,
        scriptOf,
        slots: slots ?? undefined,
        map,
      },
      map,
    );
    if (plan === 'otherKeys') throw new Error('the map has not changed');
    const [first] = plan.pieces;
    if (first === undefined) return fixedResultOf(plan);
    if (!isAcrossShards(plan)) return this.runStep(map.shardIdOfSlot(first.slot), first.request);
    for (const isOrdered of [false, true]) {
      const results: Uint8Array[] = [];
      const isRead = !isWriteOp(request[0] as number);
      const attempt = {
        plan,
        map,
        views: new Map(),
        isRead,
        isBatch: false,
        isSliced: isSliced(request, 0),
        mayStream: mayStreamAcrossShards(request),
        isLong: false,
        isOrdered,
        deadline: () => 0,
        flags: 0,
      };
      this.coordinator.run(attempt, (outcome) => {
        const result =
          outcome.kind === 'done' ? outcome.results[0] : 'result' in outcome ? outcome.result : undefined;
        if (result !== undefined) results.push(keepResult(result, 0, result.length));
      });
      while (this.tasks.length > 0) this.tasks.shift()?.();
      if (results[0] !== undefined) return results[0];
    }
    throw new Error('the transaction has no result after two attempts');
  }

  private mapWith(placements: KeyPlacements): ShardMap {
    if (this.map?.placements === placements) return this.map;
    const shards = this.ranges.map(
      ({ shard, ...range }) => ({ id: shard, replicas: [], ...range }) as unknown as ShardEntry,
    );
    return (this.map = new ShardMap(1, [], shards, placements));
  }
}
