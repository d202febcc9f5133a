/**
 * Sends writes in the node's own sessions, and looks up the outcome of writes whose responses were lost
 * (docs/design/sessions.md#node-sessions). A session is state in a shard that remembers the replies to one node's writes.
 *
 *   sent --response--> done
 *     |\--rejected--> resent with a new sequence
 *      \--response lost--> in doubt --`resolve` returns the stored reply--> done
 *                                  \--`resolve` returns `notApplied`--> rejected
 *
 * A write is never resent while it is in doubt, so it can't be applied after a later write. After a failover, the
 * gateway only has to resend the rejected commands in their original order.
 *
 * A forwarded write normally uses a session. If this node leads the shard, the replica's own log shows whether a write
 * was committed, so most writes need no session. The exceptions are writes whose replies must never be lost, such as
 * LPOP and other pops.
 *
 * A resumable connection's commands take the same steps in the connection's own session (connection-shard.ts).
 */
import {
  ByteWriter,
  reasonFromNumber,
  ScratchWriter,
  Slab,
  type Counter,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import {
  appendWithoutSession,
  appendWithSession,
  HeaderFlag,
  COMMAND_HEADER_BYTES,
  hasSession,
  isSessionRejection,
  KvError,
  mayBeResent,
  Op,
  Tag,
} from '../../../shard/protocol/index.js';
import type { ConnectionShard } from './connection-shard.js';
import type { NodeSession, NodeSessions } from './sessions.js';
import type { CommandReplies } from '../pending/command-replies.js';
import type { CommandSpans } from '../pending/command-spans.js';
import { Mark, PendingState, type PendingTable } from '../pending/pending-table.js';
import type { GatewayClient } from '../request.js';

/** The timeout of each additional attempt to resolve a write whose deadline has passed. */
const LATE_ATTEMPT_MS = 5000;
const FENCED = Uint8Array.of(Tag.error, KvError.fenced);
const RESOLVE = Uint8Array.of(Op.resolve, 0, 0, 0);

/** The part of `CommandRouter` that this module needs. */
interface WriteRouter {
  sendAgain(
    pendingIndex: number,
    suggested: NodeId | null,
    command: Uint8Array,
    start: number,
    end: number,
  ): void;
  sendInOrder(pendingIndex: number, command: Uint8Array): void;
  resolveLater(pendingIndex: number, suggested: NodeId): void;
  onMayHaveRun(pendingIndex: number): void;
}

export interface SessionWritesDeps {
  readonly table: PendingTable;
  readonly deadlines: { reserveTimeToRun(pendingIndex: number): void };
  readonly replies: CommandReplies;
  readonly spans: CommandSpans | null;
  readonly sessions: NodeSessions;
  readonly router: () => WriteRouter;
  /** See `Pops.abandoned`. */
  readonly abandoned: GatewayClient;
  readonly repeated: Counter;
  readonly now: () => MonoMs;
  readonly isStopped: () => boolean;
}

export class SessionWrites {
  /** A command with its session fields, from `wrap` or `wrapResolve`. Release it once the command is sent. */
  readonly wrapped = new ScratchWriter();
  private readonly inHome = new ScratchWriter();
  private readonly slab = new Slab();

  constructor(private readonly deps: SessionWritesDeps) {}

  /** Whether the write must wait for earlier writes to finish because the session is full. */
  mustWait(pendingIndex: number): boolean {
    const { table, sessions } = this.deps;
    if (table.has(pendingIndex, Mark.tagged)) return false;
    return table.has(pendingIndex, Mark.needsSession) && sessions.of(table.shardOf(pendingIndex)).isFull;
  }

  /**
   * Adds the command to the node's session and encodes it into `wrapped`. Returns false if the command should be sent
   * unchanged.
   */
  wrap(pendingIndex: number, isLocal: boolean, bytes: Uint8Array, start: number, end: number): boolean {
    const { table, sessions } = this.deps;
    if (table.has(pendingIndex, Mark.tagged)) return this.wrapWithTag(pendingIndex, bytes, start, end);
    const isNeeded = table.has(pendingIndex, Mark.needsSession);
    if (!isNeeded && (isLocal || !table.isWrite(pendingIndex) || !mayGetSession(bytes, start, end)))
      return false;
    const session = sessions.of(table.shardOf(pendingIndex));
    if (!isNeeded && session.isFull) return false;
    table.setSession(pendingIndex, session, session.begin());
    table.unmark(pendingIndex, Mark.waitsForRoom);
    // The forwarder keeps a command's bytes until the deadline. So a copy is needed only if the command isn't
    // forwarded, or is tracked past its deadline.
    const mustKeep = isLocal || table.has(pendingIndex, Mark.pop | Mark.awaitsOutcome);
    if (mustKeep && table.commandOf(pendingIndex) === null)
      table.setCommand(pendingIndex, this.slab.copy(bytes, start, end));
    const home = table.homeOf(pendingIndex);
    if (home?.call === undefined) this.wrapInSession(pendingIndex, bytes, start, end);
    else {
      const shard = table.shardOf(pendingIndex);
      const isExpected = home.call.shards.includes(shard);
      if (isExpected) home.call.used.add(shard);
      const w = this.inHome.writer;
      // Any other shard rejects the session, and the client sends the call again with its new map.
      appendWithSession(
        w,
        bytes,
        start,
        end,
        isExpected ? home : { ...home, session: 0 },
        HeaderFlag.connectionSession,
      );
      this.wrapInSession(pendingIndex, w.buffer, 0, w.length);
      this.inHome.release();
    }
    return true;
  }

  private wrapWithTag(pendingIndex: number, bytes: Uint8Array, start: number, end: number): true {
    const { table } = this.deps;
    const connection = table.connectionOf(pendingIndex);
    const number = table.commandNumberOf(pendingIndex);
    table.setSession(pendingIndex, connection, number);
    table.unmark(pendingIndex, Mark.waitsForRoom);
    connection.send(this.wrapped.writer, number, table.shapeOf(pendingIndex), bytes, start, end);
    return true;
  }

  /** Encodes the `resolve` command for a write in doubt into `wrapped`. */
  wrapResolve(pendingIndex: number): void {
    this.wrapInSession(pendingIndex, RESOLVE, 0, RESOLVE.length);
  }

  private wrapInSession(pendingIndex: number, bytes: Uint8Array, start: number, end: number): void {
    const { table } = this.deps;
    table
      .sessionOf(pendingIndex)
      ?.append(this.wrapped.writer, table.sessionSequenceOf(pendingIndex), bytes, start, end);
  }

  /** Call this when an attempt fails. If the write is in a session, this keeps a copy in case it is resent. */
  keep(pendingIndex: number, sent: Uint8Array, start: number, end: number): void {
    const { table } = this.deps;
    if (table.sessionOf(pendingIndex) === null || table.commandOf(pendingIndex) !== null) return;
    // What was sent is the lookup, and not the write.
    if (table.has(pendingIndex, Mark.inDoubt)) return;
    const plain = new ByteWriter(end - start);
    appendWithoutSession(plain, sent, start, end);
    table.setCommand(pendingIndex, plain.view());
  }

  /** Removes the write from its session. */
  leaveSession(pendingIndex: number): void {
    const { table } = this.deps;
    const session = table.sessionOf(pendingIndex);
    if (session === null) return;
    session.end(table.sessionSequenceOf(pendingIndex));
    table.setSession(pendingIndex, null, 0);
  }

  /** Like `leaveSession`, for a command that is being removed from the table. */
  onReleased(pendingIndex: number): void {
    const { table } = this.deps;
    // Any result or rejection takes a connection's command out of its session.
    if (table.sessionOf(pendingIndex) !== null && table.has(pendingIndex, Mark.tagged))
      this.connectionOf(pendingIndex).onUnknown(
        table.sessionSequenceOf(pendingIndex),
        table.has(pendingIndex, Mark.pop),
      );
    this.leaveSession(pendingIndex);
  }

  private connectionOf(pendingIndex: number): ConnectionShard {
    return this.deps.table.sessionOf(pendingIndex) as ConnectionShard;
  }

  /**
   * Handles the result of a write in a session. Returns false if the result should be delivered to the caller.
   */
  onResult(pendingIndex: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { table, sessions, replies, router } = this.deps;
    if (bytes[start] === Tag.failed)
      return reasonFromNumber(bytes[start + 1] as number) === 'OUTCOME_UNKNOWN' && this.onLost(pendingIndex);
    if (table.has(pendingIndex, Mark.tagged)) return this.onTaggedResult(pendingIndex, bytes, start, end);
    const session = table.sessionOf(pendingIndex) as NodeSession;
    if (!isSessionRejection(bytes, start)) {
      session.onReply(end - start);
      return false;
    }
    const error = bytes[start + 1];
    if (error === KvError.notApplied) {
      session.onReply(end - start);
      table.unmark(pendingIndex, Mark.inDoubt);
    } else if (error === KvError.sessionExpired) {
      sessions.onExpired(session);
    } else {
      // A lookup needs no room for a reply, so this error is the write's own stored reply.
      if (error !== KvError.sessionsFull) table.unmark(pendingIndex, Mark.inDoubt);
      table.mark(pendingIndex, Mark.waitsForRoom);
      if (!table.has(pendingIndex, Mark.inDoubt)) this.deps.deadlines.reserveTimeToRun(pendingIndex);
    }
    if (table.has(pendingIndex, Mark.inDoubt)) {
      if (error === KvError.sessionExpired || !this.onResolveRejected(pendingIndex))
        replies.fail(
          table.handleOf(pendingIndex),
          'OUTCOME_UNKNOWN',
          error === KvError.sessionExpired
            ? "the reply was lost, and the node's session has expired"
            : 'the reply was lost, and the shard is too busy to look up the outcome',
        );
    } else if (this.mayRepeat(pendingIndex)) {
      const command = table.commandOf(pendingIndex) as Uint8Array;
      this.leaveSession(pendingIndex);
      // If the shard had no room for the session or the reply, wait briefly before resending.
      router().sendAgain(pendingIndex, error === KvError.notApplied ? null : 0, command, 0, command.length);
    } else replies.failUnsent(pendingIndex);
    return true;
  }

  private onTaggedResult(pendingIndex: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { table, replies, router } = this.deps;
    const connection = this.connectionOf(pendingIndex);
    const error = bytes[start] === Tag.error ? bytes[start + 1] : undefined;
    const isLookup = table.has(pendingIndex, Mark.inDoubt);
    if (error === undefined) {
      // A lookup doesn't say whether the shard would redeliver a pop.
      const mayRedeliver = bytes[start] === Tag.unacknowledged || isLookup;
      connection.onStored(table.sessionSequenceOf(pendingIndex), mayRedeliver ? Infinity : end - start);
    }
    const isRejected = mayBeResent(bytes, start);
    if (isLookup && (isRejected ? error !== KvError.notApplied : error === KvError.connectionEnded)) {
      if (!isRejected || !this.onResolveRejected(pendingIndex))
        replies.fail(
          table.handleOf(pendingIndex),
          'OUTCOME_UNKNOWN',
          "the shard can't look up the lost reply",
        );
      return true;
    }
    this.leaveSession(pendingIndex);
    if (!isRejected) return false;
    table.unmark(pendingIndex, Mark.inDoubt);
    if (error === KvError.notStored) table.untag(pendingIndex);
    else if (error !== KvError.notApplied) {
      connection.onNoRoom(error !== KvError.sessionsFull);
      table.mark(pendingIndex, Mark.waitsForRoom);
    }
    const command = table.commandOf(pendingIndex);
    if (!this.mayRepeat(pendingIndex)) replies.failUnsent(pendingIndex);
    // Only the local replica had the command, and it is cut off from the new leader. The client has a copy.
    else if (command === null) replies.reply(pendingIndex, FENCED, 0, FENCED.length);
    else router().sendInOrder(pendingIndex, command);
    return true;
  }

  /** Whether a command that definitely wasn't applied may be resent. */
  mayRepeat(pendingIndex: number): boolean {
    const { table, isStopped, now } = this.deps;
    return !isStopped() && !table.has(pendingIndex, Mark.late) && now() < table.deadlineOf(pendingIndex);
  }

  /** The response to the last attempt is lost. Returns false if the outcome can't be determined. */
  onLost(pendingIndex: number, suggested: NodeId = 0): boolean {
    const { table, spans, router, isStopped, now } = this.deps;
    if (table.sessionOf(pendingIndex) === null || isStopped()) return false;
    if (now() >= table.deadlineOf(pendingIndex) && !this.extendDeadline(pendingIndex)) return false;
    if (!table.has(pendingIndex, Mark.inDoubt)) {
      this.deps.repeated.inc();
      if (table.has(pendingIndex, Mark.tagged)) this.connectionOf(pendingIndex).onLost();
    }
    table.mark(pendingIndex, Mark.inDoubt);
    // A late response to that attempt must not be mistaken for a response to the next one.
    const former = table.handleOf(pendingIndex);
    spans?.onAttemptFailed(former, 'OUTCOME_UNKNOWN');
    table.renewHandle(pendingIndex);
    spans?.rename(former, table.handleOf(pendingIndex));
    router().resolveLater(pendingIndex, suggested);
    return true;
  }

  /**
   * Called when the shard rejected `resolve` because of overload or another lasting condition. Returns false if the
   * lookup won't be retried.
   */
  onResolveRejected(pendingIndex: number): boolean {
    return this.extendDeadline(pendingIndex) && this.onLost(pendingIndex);
  }

  /** The write's deadline has passed. Returns false if the write should fail. */
  onOverdue(pendingIndex: number): boolean {
    const { table } = this.deps;
    if (table.sessionOf(pendingIndex) === null) return false;
    const isLost = table.has(pendingIndex, Mark.late) && table.stateOf(pendingIndex) === PendingState.sent;
    return this.extendDeadline(pendingIndex) && (!isLost || this.onLost(pendingIndex));
  }

  /** The write's caller is gone. Returns false if the write should be dropped. */
  onForgotten(pendingIndex: number): boolean {
    const { table, spans, abandoned } = this.deps;
    if (table.sessionOf(pendingIndex) === null || !this.isOwnPop(pendingIndex)) return false;
    table.mark(pendingIndex, Mark.late);
    spans?.end(table.handleOf(pendingIndex), 'CANCELLED');
    table.moveTo(pendingIndex, abandoned);
    return true;
  }

  /**
   * Keeps looking up the outcome of a pop, or of a write with `AWAITS_OUTCOME`, past its deadline. A pop's caller gets
   * OUTCOME_UNKNOWN now, but the lookup continues so that any elements that the pop removed can be requeued. Returns
   * false for all other writes.
   */
  private extendDeadline(pendingIndex: number): boolean {
    const { table, replies, router, abandoned, now } = this.deps;
    if (!this.isOwnPop(pendingIndex) && !table.has(pendingIndex, Mark.awaitsOutcome)) return false;
    table.replaceDeadline(pendingIndex, now() + LATE_ATTEMPT_MS);
    if (table.has(pendingIndex, Mark.late)) return true;
    table.mark(pendingIndex, Mark.late);
    router().onMayHaveRun(pendingIndex);
    if (!table.has(pendingIndex, Mark.awaitsOutcome)) replies.abandon(pendingIndex, abandoned);
    return true;
  }

  /** A resumable connection's pop isn't requeued here, because its client may ask another node for the reply. */
  private isOwnPop(pendingIndex: number): boolean {
    return this.deps.table.has(pendingIndex, Mark.pop) && !this.deps.table.has(pendingIndex, Mark.tagged);
  }
}

/**
 * Whether the node's session can be added to the write. False if the command is malformed or already has a session.
 * Also false for `acknowledge` (see requeues.ts) and `closeSessions`, which are safe to retry without one.
 */
export function mayGetSession(bytes: Uint8Array, start: number, end: number): boolean {
  const isIdempotent = bytes[start] === Op.acknowledge || bytes[start] === Op.closeSessions;
  return end - start >= COMMAND_HEADER_BYTES && !hasSession(bytes, start) && !isIdempotent;
}
