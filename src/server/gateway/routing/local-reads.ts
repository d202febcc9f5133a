/**
 * Gives reads to this node's follower instead of sending them to the leader (docs/decisions/0187-local-reads.md).
 *
 * Invariant: a client's linearizable reads on a shard are either all here or all on their way to the leader, so
 * they keep their order. Before any other command of the client enters the shard's route, its reads are *recalled*, and
 * enter the route first.
 *
 * A read that follows reads at the leader waits for their replies. If it followed them to the leader instead, a client
 * that always has a read pending would never return to its own node.
 */
import {
  Consistency,
  keepCommand,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import {
  CommandFlag,
  consistencyOf,
  hasFlag,
  isInLog,
  NO_QUEUE,
  type CommandSink,
  type Replica,
} from '../../../replication/group/index.js';
import type { Host } from '../../../replication/host/index.js';
import type { Clock } from '../../../foundation/ports/index.js';
import { Op } from '../../../shard/protocol/index.js';
import type { ClientQueue } from '../client-queue.js';
import type { Relays } from '../forwarding/relays.js';
import type { CommandSpans } from '../pending/command-spans.js';
import { Mark, type PendingTable } from '../pending/pending-table.js';

/**
 * How long reads wait for their client's reads at the leader. Their replies would have to wait for those anyway.
 * Independent reads wait only as long as they would for the local replica (`Replica.readWaitMsMax`).
 */
const ORDERED_WAIT_MS_MAX = 250;

export interface LocalReadsDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'replica'>;
  readonly clock: Clock;
  readonly relays: Relays;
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
  private readonly waiting = new Map<ClientQueue, Map<GroupId, Waiting>>();

  constructor(
    private readonly deps: LocalReadsDeps,
    /** Sends a read that had been waiting to the leader, behind its client's pending commands. */
    private readonly forward: (pendingIndex: number, bytes: Uint8Array) => void,
  ) {}

  /** Returns false if the new command must go to the leader. The caller then calls `recall`. */
  take(pendingIndex: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { table, nodeId, clock } = this.deps;
    const flags = table.flagsOf(pendingIndex);
    // Only the route can make a repeated read wait for room, and only the log stores a tagged read's reply.
    if (isInLog(flags) || table.has(pendingIndex, Mark.tagged | Mark.repeat)) return false;
    const shard = table.shardOf(pendingIndex);
    const replica = this.followerOf(shard);
    if (replica === null || !readsData(bytes[start] as number)) return false;
    if (consistencyOf(flags) === Consistency.stale || table.clientOf(pendingIndex).readsAtLeader)
      return false;
    const queue = table.queueOf(pendingIndex);
    let waiting = this.waiting.size === 0 ? undefined : this.waiting.get(queue)?.get(shard);
    // The count includes the new read.
    if (waiting === undefined && queue.routedOf(shard) === 1) {
      table.setLocal(pendingIndex, nodeId);
      this.submit(replica, pendingIndex, bytes, start, end);
      return true;
    }
    if (queue.isHolding || (queue.writes > 0 && queue.orderedOf(shard) > 0)) return false;
    if (waiting === undefined) {
      const waitMs = hasFlag(flags, CommandFlag.independent) ? replica.readWaitMsMax : ORDERED_WAIT_MS_MAX;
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
    const replica = host.replica(table.shardOf(pendingIndex));
    if (replica === null || replica.accepts || !replica.servesAnyReads) return false;
    table.setLocal(pendingIndex, nodeId);
    this.submit(replica, pendingIndex, bytes, start, end);
    return true;
  }

  /** Sends the client's unanswered linearizable reads on the shard to the leader, in order. */
  recall(queue: ClientQueue, shard: GroupId): void {
    if (queue.localOf(shard) === 0) return;
    this.deps.host.replica(shard)?.withdrawReads(queue.id);
    this.endWait(queue, shard, null);
  }

  /** Call this after one of the client's commands has finished. */
  onFinished(queue: ClientQueue): void {
    const shards = this.waiting.size === 0 ? undefined : this.waiting.get(queue);
    if (shards === undefined) return;
    for (const shard of shards.keys()) {
      if (queue.routedOf(shard) !== 0) continue;
      const replica = this.followerOf(shard);
      if (replica === null) this.recall(queue, shard);
      this.endWait(queue, shard, replica);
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

  /** Passes the waiting reads to `replica`, or to the leader if it is null. */
  private endWait(queue: ClientQueue, shard: GroupId, replica: Replica | null): void {
    const shards = this.waiting.get(queue);
    const waiting = shards?.get(shard);
    if (shards === undefined || waiting === undefined) return;
    shards.delete(shard);
    if (shards.size === 0) this.waiting.delete(queue);
    for (const { handle, bytes } of waiting.reads) {
      const pendingIndex = this.deps.table.indexOf(handle);
      if (pendingIndex < 0) continue;
      if (replica === null) this.forward(pendingIndex, bytes);
      else this.submit(replica, pendingIndex, bytes, 0, bytes.length);
    }
  }

  private followerOf(shard: GroupId): Replica | null {
    const { host, relays } = this.deps;
    const replica = host.replica(shard);
    // Commands can reach the leader through a relay, but Raft's messages can't.
    return replica?.servesFollowerReads === true && relays.viaOf(replica.leaderNode) === 0 ? replica : null;
  }

  private submit(
    replica: Replica,
    pendingIndex: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    const { table, spans, sink } = this.deps;
    const handle = table.handleOf(pendingIndex);
    const flags = table.flagsOf(pendingIndex);
    spans?.onSubmitted(handle, replica, flags);
    const queueId = consistencyOf(flags) === Consistency.stale ? NO_QUEUE : table.queueOf(pendingIndex).id;
    replica.submitRead(bytes, start, end, sink, handle, flags, queueId);
  }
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
