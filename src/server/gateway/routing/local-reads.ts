/**
 * Gives reads to this node's follower instead of sending them to the leader (docs/design/reads.md#order).
 * If this node has no replica of the shard, a neighbor's follower takes its place (neighbors.ts).
 *
 * Invariant: a client's linearizable reads on a shard are either all at one follower or all on their way to the leader, so
 * they keep their order. Before any other command of the client enters the shard's route, its reads are *recalled*, and
 * enter the route first.
 *
 * A read that follows reads at the leader waits for their replies. If it followed them to the leader instead, a client
 * that always has a read pending would never return to its own node.
 *
 * A recall never produces a reply, which could make the client submit a write ahead of the remaining reads.
 */
import {
  Consistency,
  isLarge,
  keepCommand,
  type ErrorReason,
  type GroupId,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  CommandFlag,
  consistencyOf,
  hasFlag,
  isInLog,
  NO_QUEUE,
  type CommandSink,
} from '../../../replication/group/index.js';
import type { ShardReplica } from '../../../replication/shard-replica/index.js';
import type { Host } from '../../../replication/host/index.js';
import { Op } from '../../../shard/protocol/index.js';
import type { ClientQueue } from '../client-queue.js';
import { servesReads } from '../forwarding/forward-server.js';
import type { ShardForwarder } from '../forwarding/shard-forwarder.js';
import type { CommandSpans } from '../pending/command-spans.js';
import { Mark, type PendingTable } from '../pending/pending-table.js';
import { Neighbor, Neighbors, type NeighborsDeps } from './neighbors.js';

/**
 * How long reads wait for their client's reads at the leader. Their replies would have to wait for those anyway.
 * Independent reads wait only as long as they would for the local replica (`ShardReplica.readWaitMsMax`).
 */
const ORDERED_WAIT_MS_MAX = 250;

type Follower = ShardReplica | Neighbor;

export interface LocalReadsDeps extends NeighborsDeps {
  readonly host: Pick<Host, 'shard'>;
  readonly forwarder: ShardForwarder;
  readonly table: PendingTable;
  readonly spans: CommandSpans | null;
  readonly sink: CommandSink;
}

/** One client's reads on one shard that wait for its reads at the leader. */
interface Waiting {
  readonly untilMs: MonoMs;
  readonly reads: { readonly handle: number; readonly bytes: Uint8Array }[];
}

export class LocalReads {
  readonly neighbors: Neighbors;
  private readonly waiting = new Map<ClientQueue, Map<GroupId, Waiting>>();

  constructor(
    private readonly deps: LocalReadsDeps,
    /** See `CommandRouter.sendToLeader`. */
    private readonly forward: (pendingIndex: number, bytes: Uint8Array, mayFollowLog: boolean) => void,
  ) {
    this.neighbors = new Neighbors(deps);
  }

  /** Returns false if the new command must go to the leader. The caller then calls `recall`. */
  take(pendingIndex: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { table, nodeId, clock } = this.deps;
    const flags = table.flagsOf(pendingIndex);
    // Only the route can make a repeated read wait for room, and only the log stores a tagged read's reply.
    if (isInLog(flags) || table.has(pendingIndex, Mark.tagged | Mark.repeat)) return false;
    const shard = table.shardOf(pendingIndex);
    const follower = this.followerOf(shard);
    if (follower === null || !readsData(bytes[start] as number)) return false;
    // Only the route copies a large command in slices. A neighbor gets a stale read as a linearizable one.
    const needsRoute =
      follower instanceof Neighbor ? isLarge(end - start) : consistencyOf(flags) === Consistency.stale;
    if (needsRoute || table.clientOf(pendingIndex).readsAtLeader) return false;
    const queue = table.queueOf(pendingIndex);
    if (!turnTo(follower, queue, shard)) return false;
    let waiting = this.waiting.size === 0 ? undefined : this.waiting.get(queue)?.get(shard);
    // The count includes the new read. If that keeps its place in the client's order, the held reads all follow it.
    const laterCount = table.has(pendingIndex, Mark.inOrder) ? queue.heldReadsOf(shard) : 0;
    if (waiting === undefined && queue.routedOf(shard) - laterCount === 1) {
      table.setLocal(pendingIndex, nodeId);
      this.submit(follower, pendingIndex, bytes, start, end);
      return true;
    }
    if (queue.isHolding || (queue.writes > 0 && queue.orderedOf(shard) > 0)) return false;
    if (waiting === undefined) {
      const waitMs = hasFlag(flags, CommandFlag.independent) ? follower.readWaitMsMax : ORDERED_WAIT_MS_MAX;
      waiting = { untilMs: clock.monoMs() + waitMs, reads: [] };
      this.waiting.set(queue, (this.waiting.get(queue) ?? new Map<GroupId, Waiting>()).set(shard, waiting));
    }
    table.setLocal(pendingIndex, nodeId);
    waiting.reads.push({ handle: table.handleOf(pendingIndex), bytes: keepCommand(bytes, start, end) });
    return true;
  }

  /**
   * Submits a stale read, which keeps no order. Returns false if there is no local replica, if it can't serve the read,
   * or if it is the leader. Reads on the leader must stay in order with its other commands.
   */
  takeStale(pendingIndex: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { table, host, nodeId } = this.deps;
    const replica = host.shard(table.shardOf(pendingIndex));
    if (replica === null || replica.accepts || !replica.servesAnyReads) return false;
    table.setLocal(pendingIndex, nodeId);
    this.submit(replica, pendingIndex, bytes, start, end);
    return true;
  }

  /** Sends the client's unanswered linearizable reads on the shard to the leader, in order. */
  recall(queue: ClientQueue, shard: GroupId): void {
    if (queue.localOf(shard) === 0) return;
    if (queue.neighborOf(shard) !== 0) this.withdrawFromNeighbor(queue, shard);
    else this.deps.host.shard(shard)?.withdrawReads(queue.id);
    this.endWait(queue, shard, null);
  }

  /** A neighbor won't answer this read. `NOT_LEADER` means that it still serves other reads. */
  onNeighborFailed(pendingIndex: number, reason: ErrorReason): void {
    const { table } = this.deps;
    const shard = table.shardOf(pendingIndex);
    if (reason !== 'NOT_LEADER') this.neighbors.onRefused(shard);
    this.recall(table.queueOf(pendingIndex), shard);
  }

  /** The neighbor isn't told. It may still run the reads, and see later writes, so its responses must be dropped. */
  private withdrawFromNeighbor(queue: ClientQueue, shard: GroupId): void {
    const { table, nodeId, forwarder, spans } = this.deps;
    const reads: number[] = [];
    const count = queue.localOf(shard);
    for (let at = queue.newestIndex; at >= 0 && reads.length < count; at = table.olderOf(at))
      if (table.shardOf(at) === shard && table.isAtNeighbor(at, nodeId)) reads.push(at);
    for (const pendingIndex of reads.reverse()) {
      if (table.isOvertaken(pendingIndex)) {
        table.setDetached(pendingIndex);
        continue;
      }
      const former = table.handleOf(pendingIndex);
      spans?.onAttemptFailed(former, 'NOT_LEADER');
      table.renewHandle(pendingIndex);
      spans?.rename(former, table.handleOf(pendingIndex));
      this.forward(pendingIndex, forwarder.copyOf(table.forwardIdOf(pendingIndex)), false);
    }
  }

  /** Call this after one of the client's commands has finished. */
  onFinished(queue: ClientQueue): void {
    const shards = this.waiting.size === 0 ? undefined : this.waiting.get(queue);
    if (shards === undefined) return;
    for (const shard of shards.keys()) {
      if (queue.routedOf(shard) !== 0) continue;
      const follower = this.followerOf(shard);
      if (follower === null || !turnTo(follower, queue, shard)) this.recall(queue, shard);
      else this.endWait(queue, shard, follower);
    }
  }

  /** Ends the waits that are overdue. A holding queue may itself be waiting for these reads. */
  poll(): void {
    if (this.waiting.size === 0) return;
    const nowMs = this.deps.clock.monoMs();
    for (const [queue, shards] of this.waiting) {
      for (const [shard, { untilMs }] of shards) {
        if (!queue.isHolding && nowMs < untilMs) continue;
        this.recall(queue, shard);
        this.endWait(queue, shard, null);
      }
    }
  }

  /** Passes the waiting reads to `follower`, or to the leader if it is null. */
  private endWait(queue: ClientQueue, shard: GroupId, follower: Follower | null): void {
    const shards = this.waiting.get(queue);
    const waiting = shards?.get(shard);
    if (shards === undefined || waiting === undefined) return;
    shards.delete(shard);
    if (shards.size === 0) this.waiting.delete(queue);
    for (const { handle, bytes } of waiting.reads) {
      const pendingIndex = this.deps.table.indexOf(handle);
      if (pendingIndex < 0) continue;
      if (follower === null) this.forward(pendingIndex, bytes, true);
      else this.submit(follower, pendingIndex, bytes, 0, bytes.length);
    }
  }

  private followerOf(shard: GroupId): Follower | null {
    const { host, relays } = this.deps;
    const replica = host.shard(shard);
    if (replica === null) return this.neighbors.of(shard);
    return servesReads(replica, relays) ? replica : null;
  }

  private submit(
    follower: Follower,
    pendingIndex: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    const { table, spans, sink } = this.deps;
    const flags = table.flagsOf(pendingIndex);
    if (follower instanceof Neighbor) {
      const id = this.deps.forwarder.send(follower, pendingIndex, flags, bytes, start, end);
      return table.setAtNeighbor(pendingIndex, follower.target, id);
    }
    const handle = table.handleOf(pendingIndex);
    spans?.onSubmitted(handle, follower, flags);
    const queueId = consistencyOf(flags) === Consistency.stale ? NO_QUEUE : table.queueOf(pendingIndex).id;
    follower.submitRead(bytes, start, end, sink, handle, flags, queueId);
  }
}

/** Makes this the client's follower for the shard. Returns false if the client still has reads for another one. */
function turnTo(follower: Follower, queue: ClientQueue, shard: GroupId): boolean {
  const neighbor = follower instanceof Neighbor ? follower.target : 0;
  if (neighbor === queue.neighborOf(shard)) return true;
  if (queue.localOf(shard) > 0) return false;
  queue.setNeighbor(shard, neighbor);
  return true;
}

/** The other reads ask about the leader's own state, or are steps of a protocol that the leader takes part in. */
function readsData(op: number): boolean {
  return (
    op === Op.callRead ||
    op === Op.readTransaction ||
    op === Op.evalRead ||
    op === Op.readPart ||
    op === Op.validate
  );
}
