/**
 * Chooses which of a client's held requests run together as one transaction (docs/design/requests.md#order-across-shards).
 * They are always the first ones, so the transaction keeps their order.
 */
import { Consistency, type GroupId, type MonoMs } from '../../../foundation/base/index.js';
import { consistencyOf, isInLog, readFlags } from '../../../replication/group/index.js';
import { isMarkerCall, isScript, isTransaction } from '../../../shard/protocol/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { ClientQueue, HeldRequest } from '../client-queue.js';
import { parse, transactionOf, usesWholeShard, withText, type Piece } from '../fan-out/division.js';
import { Mark, type PendingTable } from '../pending/pending-table.js';
import type { Deadlines } from '../replies/deadline.js';
import { AWAITS_OUTCOME } from '../request.js';
import { NEVER, type ShardView } from '../shard-view.js';
import {
  BATCH_BYTES_MAX,
  BATCH_REQUESTS_MAX,
  batchKindOf,
  createRemovalCheck,
  footprintOf,
  hashOfKeysIn,
  isAcrossShards,
  type BatchKind,
} from './batches.js';
import type { Round } from './plans.js';

/** A request with less time left starts at once, and alone. */
export const TIME_LEFT_MS_MIN = 200;
/** A transaction takes two rounds, and so do requests that change shards only once if they are sent in turn. */
const SHARD_CHANGES_MIN = 2;
/** Reads among writes lock their keys. This many in a row are worth a batch of their own, which takes no locks. */
const READS_APART = 32;
/** For this long after a shard has kept a batch waiting, a request for only that shard runs alone. */
const SLOW_MS = 1000;

export interface PipelinesDeps {
  readonly table: PendingTable;
  readonly deadlines: Deadlines;
  readonly views: { readonly map: ShardMap; of(shard: GroupId): ShardView };
  readonly trials: { isTrial(bytes: Uint8Array, start: number, end: number, slot: number): boolean };
  /** Whether the shard seems to have no majority. */
  readonly isLost: (shard: GroupId) => boolean;
  readonly now: () => MonoMs;
}

/** One or more of a queue's first held requests. */
export interface Pipeline {
  readonly requests: readonly HeldRequest[];
  /** Null if its only request can't share a transaction. */
  readonly kind: BatchKind | null;
  readonly isRead: boolean;
  /** See `Attempt.flags`. */
  readonly flags: number;
  /** See `slowKeysOf`. */
  readonly slowKeys: string | null;
}

export class Pipelines {
  /** The shards that have kept a batch waiting and haven't completed a transaction since, and when that last happened. */
  readonly slowShards = new Map<GroupId, MonoMs>();

  constructor(private readonly deps: PipelinesDeps) {}

  /** Returns the first held request, which is a cross-shard transaction, with those that can share it. */
  ofTransaction(queue: ClientQueue): Pipeline {
    const { table } = this.deps;
    const first = queue.held[0] as HeldRequest;
    const pendingIndex = table.indexOf(first.handle);
    return (
      this.longestOf(queue) ?? {
        requests: [first],
        kind: null,
        isRead: !table.isWrite(pendingIndex),
        flags: this.flagsOf(pendingIndex),
        slowKeys: null,
      }
    );
  }

  /** Returns the first held requests if they begin in one shard, and are faster as a transaction than in turn. */
  inOrderOf(queue: ClientQueue): Pipeline | null {
    const [first] = queue.held;
    if (queue.held.length <= SHARD_CHANGES_MIN || first?.isInOrder !== true) return null;
    queue.plan(first, this.deps.views.map);
    const pipeline = isInOneShard(first) ? this.longestOf(queue) : null;
    return pipeline !== null && changesShardsOften(pipeline.requests) ? pipeline : null;
  }

  /** Returns null if the first request can't share a transaction. */
  private longestOf(queue: ClientQueue): Pipeline | null {
    const { table, views, now } = this.deps;
    const nowMs = now();
    const first = queue.held[0] as HeldRequest;
    const firstKind = this.kindOf(first, nowMs);
    if (firstKind === null) return null;
    const slowKeys = this.slowKeysOf(first);
    const flags = this.flagsOf(table.indexOf(first.handle));
    const removesAdded = createRemovalCheck();
    let kind = firstKind;
    let countMax = Math.min(queue.held.length, BATCH_REQUESTS_MAX[kind]);
    let [count, bytes, readsInRow] = [0, 0, 0];
    for (; count < countMax; count++) {
      const next = queue.held[count] as HeldRequest;
      if (count > 0) queue.plan(next, views.map);
      const nextKind = count === 0 ? firstKind : this.kindOf(next, nowMs);
      if (nextKind === null || next.batchRequestsMax <= count) break;
      bytes += bytesOf(next);
      if (count > 0) {
        if (bytes > BATCH_BYTES_MAX || this.slowKeysOf(next) !== slowKeys) break;
        if (next.origin.memory !== undefined || next.home?.shard !== first.home?.shard) break;
        const mayMix = first.isInOrder && next.isInOrder && kind !== 'script' && nextKind !== 'script';
        if (!mayMix && (nextKind !== kind || this.flagsOf(table.indexOf(next.handle)) !== flags)) break;
      }
      if (nextKind === 'write') {
        if (readsInRow >= READS_APART || removesAdded(next.request)) break;
        kind = 'write';
      }
      readsInRow = nextKind === 'read' ? readsInRow + 1 : 0;
      countMax = Math.min(countMax, next.batchRequestsMax);
    }
    if (kind === 'write' && readsInRow >= READS_APART) count -= readsInRow;
    const isRead = kind === 'read';
    return { requests: queue.held.slice(0, count), kind, isRead, flags: isRead ? flags : 0, slowKeys };
  }

  /** Returns null if the request must run alone. */
  private kindOf(held: HeldRequest, nowMs: MonoMs): BatchKind | null {
    const { table, deadlines, views } = this.deps;
    const { request, division, shards } = held;
    const pendingIndex = table.indexOf(held.handle);
    if (pendingIndex < 0 || typeof division === 'string' || held.batchRequestsMax <= 1) return null;
    if (deadlines.of(pendingIndex) - nowMs < TIME_LEFT_MS_MIN) return null;
    if (table.has(pendingIndex, Mark.awaitsOutcome) || table.lacksRoomForReply(pendingIndex)) return null;
    if (table.queueOf(pendingIndex).session?.hasUnknownPops === true) return null;
    if (bytesOf(held) > BATCH_BYTES_MAX) return null;
    if (shards.some((shard) => views.of(shard).openedAt === NEVER)) return null;
    if (isInOneShard(held)) return this.kindInOneShard(held, pendingIndex, nowMs);
    if (table.has(pendingIndex, Mark.tagged) && !table.isWrite(pendingIndex)) return null;
    const kind = batchKindOf(request, division);
    if (kind === null) return null;
    const slowKeys = this.slowKeysOf(held);
    return slowKeys === null || (kind === 'read' && (held.isOrdered || slowKeys !== '')) ? null : kind;
  }

  private kindInOneShard(held: HeldRequest, pendingIndex: number, nowMs: MonoMs): BatchKind | null {
    const { table, trials, isLost } = this.deps;
    const { request, origin } = held;
    const shard = held.shards[0] as GroupId;
    // Only a pop that runs by itself can be requeued.
    if (!held.isInOrder || held.mayBeOvertaken || table.has(pendingIndex, Mark.pop)) return null;
    // If the request ran alone for good, a connection with a backlog would never catch up after its shard has recovered.
    if (nowMs - Math.max(held.slowAtMs, this.slowShards.get(shard) ?? -Infinity) < SLOW_MS) return null;
    if (isLost(shard) || trials.isTrial(request, 0, request.length, origin.slot)) return null;
    held.part ??= partOf(held);
    if (held.part === 'alone' || bytesOf(held) > BATCH_BYTES_MAX) return null;
    return isInLog(table.flagsOf(pendingIndex)) ? 'write' : 'read';
  }

  /**
   * Identifies a cross-shard request's keys in slow shards, or returns null if they aren't known. Requests share a batch only
   * if these keys are the same. If they all ran alone, the queue for a hot key would grow, and keep its shard slow.
   */
  private slowKeysOf(held: HeldRequest): string | null {
    if ((this.slowShards.size === 0 && held.slowShard === null) || isInOneShard(held)) return '';
    let keys = '';
    for (const shard of new Set(held.shards)) {
      if (shard !== held.slowShard && !this.slowShards.has(shard)) continue;
      const hash = hashOfKeysIn(held, shard);
      if (hash === null) return null;
      keys += ` ${hash}`;
    }
    return keys;
  }

  private flagsOf(pendingIndex: number): number {
    const { table } = this.deps;
    if (table.isWrite(pendingIndex)) return table.has(pendingIndex, Mark.awaitsOutcome) ? AWAITS_OUTCOME : 0;
    const asksQuorum = consistencyOf(table.flagsOf(pendingIndex)) === Consistency.quorum;
    return readFlags(asksQuorum ? Consistency.quorum : Consistency.linearizable);
  }
}

/** Whether a planned request could be sent to one shard, without a transaction. */
export function isInOneShard({ division, home }: HeldRequest): boolean {
  return typeof division !== 'string' && !isAcrossShards(division) && home === null;
}

function changesShardsOften(requests: readonly HeldRequest[]): boolean {
  let changes = -1;
  let previous = 0;
  for (const { shards } of requests) {
    for (const shard of shards) if (shard !== previous) [changes, previous] = [changes + 1, shard];
    if (changes >= SHARD_CHANGES_MIN) return true;
  }
  return false;
}

/** A part runs twice, so it includes the text of its scripts, which the shard could drop in between. */
function partOf({ request, division, origin }: HeldRequest): Round | 'alone' {
  const { slot } = (division as Round).pieces[0] as Piece;
  const op = request[0] as number;
  if (isMarkerCall(request, 0, request.length)) return 'alone';
  if (isScript(op)) return { pieces: [{ slot, request: withText(request, origin) }], join: null };
  if (!isTransaction(op)) return footprintOf(request).isWholeShard ? 'alone' : (division as Round);
  const { keys: watched, nested = [] } = parse(request);
  if (watched.length > 0 || nested.some(usesWholeShard)) return 'alone';
  return { pieces: [transactionOf(slot, [], nested, origin)], join: null };
}

/** A planned request's plan in a batch. */
export function planInBatchOf({ part, division }: HeldRequest): Round {
  return part === null || part === 'alone' ? (division as Round) : part;
}

/** The size of a planned request, including its script's text. */
export function bytesOf({ request, division, part }: HeldRequest): number {
  if (part !== null && part !== 'alone') return (part.pieces[0] as Piece).request.length;
  return ((division as Round).remote?.request ?? request).length;
}
