/**
 * Delivers exactly one result per pending command, and notifies front ends when the gateway can accept more commands.
 *
 * A result is never delivered from inside `submit`. A command in doubt (an earlier attempt may have run) never gets a
 * definite failure.
 */
import {
  assert,
  ByteWriter,
  ERROR_REASONS,
  reasonFromNumber,
  type Counter,
  type ErrorReason,
  type GroupId,
  type NodeId,
} from '../../../foundation/base/index.js';
import { isLockedResult, putFailed, Tag } from '../../../shard/protocol/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import type { BusyShards } from '../busy-shards.js';
import { SEVERAL_SHARDS } from '../client-queue.js';
import type { GatewayMetrics } from '../gateway-metrics.js';
import type { GatewayClient } from '../request.js';
import type { CommandSpans } from './command-spans.js';
import { Mark, PendingState, type PendingTable } from './pending-table.js';

/** Paused front ends resume when usage drops to this fraction of the limit. */
const RESUME_RATIO = 0.8;
/** While large commands have used up the limit, small ones may take this fraction of it in addition. */
const SMALL_RATIO = 1 / 4;
export const SHARD_IS_BUSY = 'the shard is busy with a long request';
const UNREAD = 'the client has too many unread replies or large commands; read its replies, then retry';
/** The failures that say only that no leader was found in time. */
const UNEXPLAINED: readonly ErrorReason[] = [
  'SHARD_LEADER_UNKNOWN',
  'NOT_LEADER',
  'SHARD_NOT_LOCAL',
  'UNAVAILABLE',
  'DEADLINE_EXCEEDED',
];
const IN_DOUBT = 'a write that may have been applied got a definite failure';

export interface CommandRepliesDeps {
  readonly table: PendingTable;
  readonly spans: CommandSpans | null;
  readonly timers: Timers;
  readonly busy: BusyShards;
  readonly nodeId: NodeId;
  readonly clientReads: GatewayMetrics['clientReads'];
  /** See `DispatcherDeps`. */
  readonly whyLoading: (shard: GroupId) => string | null;
  /** Counts the commands that were rejected because the table was full. */
  readonly overloaded: () => Counter;
  /** The limit on the bytes of pending commands. Beyond it, `hasRoom` is false. */
  readonly pendingBytesMax: number;
  /** See `Deadlines.onSuccess`. */
  readonly onSuccess: (pendingIndex: number) => void;
  /** Removes the command from the table, its route and the node's session. */
  readonly release: (pendingIndex: number) => void;
}

export class CommandReplies {
  private readonly scratch = new ByteWriter(256);
  /** The results to deliver at the end of the turn. */
  private readonly soon: { readonly handle: number; readonly result: Uint8Array }[] = [];
  private readonly roomListeners: (() => void)[] = [];
  private hadRoom = true;
  private hadRoomForSmall = true;

  constructor(private readonly deps: CommandRepliesDeps) {}

  get hasRoom(): boolean {
    const { table, pendingBytesMax } = this.deps;
    const hasRoom = table.bytes < pendingBytesMax && !table.nearlyFull;
    if (!hasRoom) this.hadRoom = false;
    return hasRoom;
  }

  get hasRoomForSmall(): boolean {
    const { table, pendingBytesMax } = this.deps;
    const hasRoom = table.cappedBytes < SMALL_RATIO * pendingBytesMax && !table.nearlyFull;
    if (!hasRoom) this.hadRoomForSmall = false;
    return hasRoom;
  }

  onRoom(listener: () => void): void {
    this.roomListeners.push(listener);
  }

  /** If there was no room and enough capacity is free again, calls the `onRoom` listeners. */
  announceRoom(): void {
    const { table, pendingBytesMax } = this.deps;
    if (this.hadRoom) return;
    const resumeBytes = pendingBytesMax * RESUME_RATIO;
    if (table.bytes <= resumeBytes) this.hadRoom = true;
    else if (this.hadRoomForSmall || table.cappedBytes > SMALL_RATIO * resumeBytes) return;
    this.hadRoomForSmall = true;
    for (const listener of this.roomListeners) listener();
  }

  reply(pendingIndex: number, bytes: Uint8Array, start: number, end: number): void {
    const { table, release } = this.deps;
    if (table.has(pendingIndex, Mark.inDoubt))
      assert(!table.isWrite(pendingIndex) || !isDefiniteFailure(bytes, start), IN_DOUBT);
    const client = table.clientOf(pendingIndex);
    const token = table.tokenOf(pendingIndex);
    const { queue } = client;
    queue.lastRepliedSequence = Math.max(queue.lastRepliedSequence, table.sequenceOf(pendingIndex));
    queue.resultShard =
      table.stateOf(pendingIndex) === PendingState.sent ? table.shardOf(pendingIndex) : SEVERAL_SHARDS;
    this.deps.spans?.onReply(table.handleOf(pendingIndex), bytes, start);
    if (queue.total > 1 && bytes[start] !== Tag.failed && !isLockedResult(bytes, start))
      this.deps.onSuccess(pendingIndex);
    // The node's own requests, such as the steps of a transaction, never cross shards.
    if (!table.isWrite(pendingIndex) && client.mayCrossShards === true && bytes[start] !== Tag.failed)
      this.countRead(pendingIndex);
    release(pendingIndex);
    client.onResult(token, bytes, start, end);
    this.announceRoom();
  }

  private countRead(pendingIndex: number): void {
    const { table, nodeId, clientReads } = this.deps;
    const state = table.stateOf(pendingIndex);
    // A read that is still held or queued was answered without any replica.
    if (table.queueOf(pendingIndex).transactionShards !== null) clientReads.crossShard.inc();
    else if (state === PendingState.held || state === PendingState.queued) return;
    else if (table.targetOf(pendingIndex) === nodeId) clientReads.local.inc();
    else (state === PendingState.local ? clientReads.neighbor : clientReads.forwarded).inc();
  }

  /** Does nothing if the command has already finished. `leaderNode` is the shard's leader, if known. */
  fail(handle: number, reason: ErrorReason, message: string, leaderNode: NodeId = 0): void {
    const { table } = this.deps;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return;
    if (UNEXPLAINED.includes(reason) && this.failIfLoading(handle, table.shardOf(pendingIndex))) return;
    if (table.has(pendingIndex, Mark.inDoubt) && ERROR_REASONS[reason].definite) reason = 'OUTCOME_UNKNOWN';
    // A resumable connection's reads are looked up like writes.
    if (reason === 'OUTCOME_UNKNOWN' && !table.isWrite(pendingIndex)) reason = 'UNAVAILABLE';
    this.scratch.reset();
    putFailed(this.scratch, reason, message, leaderNode);
    this.reply(pendingIndex, this.scratch.buffer, 0, this.scratch.length);
  }

  /** Fails the command and returns true if this shard waits for a node to load its data. */
  failIfLoading(handle: number, shard: GroupId): boolean {
    const why = this.deps.whyLoading(shard);
    if (why !== null) this.fail(handle, 'LOADING', why);
    return why !== null;
  }

  /** Fails a command that couldn't be sent in time. Its shard may have a leader that is new, or that this node can't reach. */
  failUnsent(pendingIndex: number): void {
    const { table, busy } = this.deps;
    const handle = table.handleOf(pendingIndex);
    const shard = table.shardOf(pendingIndex);
    const connection = table.queueOf(pendingIndex).session?.shards.get(shard);
    if (connection ? table.lacksRoomForReply(pendingIndex) : table.has(pendingIndex, Mark.waitsForClient))
      this.failUnread(handle);
    else if (table.has(pendingIndex, Mark.waitsForRoom) || connection?.lacksRoom === true)
      this.fail(handle, 'SESSIONS_FULL', 'the shard has reached its limit of session writes; retry later');
    else if (busy.has(shard)) this.fail(handle, 'OVERLOADED', SHARD_IS_BUSY);
    else this.fail(handle, 'SHARD_LEADER_UNKNOWN', `no leader of shard ${shard} took the command in time`);
  }

  /** Fails a command that timed out while waiting for room for its reply. */
  failUnread(handle: number): void {
    this.fail(handle, 'OVERLOADED', UNREAD);
  }

  /** Responds that a pop's outcome is unknown, and transfers the pop to `newClient`. */
  abandon(pendingIndex: number, newClient: GatewayClient): void {
    const { table, spans } = this.deps;
    const client = table.clientOf(pendingIndex);
    spans?.end(table.handleOf(pendingIndex), 'OUTCOME_UNKNOWN');
    table.moveTo(pendingIndex, newClient);
    this.scratch.reset();
    putFailed(
      this.scratch,
      'OUTCOME_UNKNOWN',
      'timed out waiting for a reply; any popped elements will be requeued',
      0,
    );
    client.onResult(table.tokenOf(pendingIndex), this.scratch.buffer, 0, this.scratch.length);
  }

  /** Like `fail`, but for a command that is being submitted. */
  failSoon(handle: number, reason: ErrorReason, message: string): void {
    const w = new ByteWriter(128);
    putFailed(w, reason, message, 0);
    this.replySoon(handle, w.view());
  }

  /** Like `reply`, but for a command that is being submitted. `result` must not change. */
  replySoon(handle: number, result: Uint8Array): void {
    if (this.soon.push({ handle, result }) > 1) return;
    this.deps.timers.soon(() => {
      for (const next of this.soon.splice(0)) {
        const pendingIndex = this.deps.table.indexOf(next.handle);
        if (pendingIndex >= 0) this.reply(pendingIndex, next.result, 0, next.result.length);
      }
    });
  }

  /** Rejects a command because the table is full. That happens only under a flood of commands with many parts. */
  rejectSoon(client: GatewayClient, token: number): void {
    this.deps.overloaded().inc();
    this.deps.timers.soon(() => {
      this.scratch.reset();
      putFailed(this.scratch, 'OVERLOADED', 'this node has too many pending commands', 0);
      client.onResult(token, this.scratch.buffer, 0, this.scratch.length);
    });
  }
}

/** Whether the result guarantees that the cluster didn't apply the command. */
export function isDefiniteFailure(bytes: Uint8Array, start: number): boolean {
  return bytes[start] === Tag.failed && ERROR_REASONS[reasonFromNumber(bytes[start + 1] as number)].definite;
}
