/**
 * Sends writes under the node's own sessions, and finds out what became of those whose answers were lost
 * (docs/decisions/0106-kept-replies.md).
 *
 *   sent --answered--> done
 *     |\--refused--> sent again, with a new sequence
 *      \--answer lost--> in doubt --`resolve` returns the kept reply--> done
 *                                \--`resolve` returns `notApplied`--> refused
 *
 * A write in doubt is never sent again. So it can't come after a later write, and what follows a failover is only a list of
 * refused commands, which the route sends in their old order.
 *
 * Every forwarded write gets a session. In a shard that this node leads, the replica's own log tells the outcome, so only
 * writes that must not lose their replies pay for one.
 */
import {
  ByteReader,
  ByteWriter,
  reasonFromNumber,
  Slab,
  type Counter,
  type MonoMs,
  type NodeId,
} from '../base/index.js';
import { appendWithoutSession, COMMAND_HEADER_BYTES, hasSession, KvError, Op, Tag } from '../kv/index.js';
import type { NodeSession, NodeSessions } from './forwarding/sessions.js';
import { isSessionRefusal } from './forwarding/shard-forwarder.js';
import {
  Mark,
  PendingState,
  type CommandAnswers,
  type CommandSpans,
  type PendingTable,
  type ResultSink,
} from './pending-commands.js';

/** How long each further attempt may take to resolve a write whose deadline has passed. */
const LATE_ATTEMPT_MS = 5000;
const WRAPPED_BYTES_KEPT_MAX = 64 * 1024;
const RESOLVE = Uint8Array.of(Op.resolve, 0, 0, 0);

/** What is needed of `CommandRouter`. */
interface WriteRouter {
  sendAgain(row: number, suggested: NodeId | null, command: Uint8Array, start: number, end: number): void;
  resolveLater(row: number, suggested: NodeId): void;
  onMayHaveRun(row: number): void;
}

export interface SessionWritesDeps {
  readonly table: PendingTable;
  readonly answers: CommandAnswers;
  readonly spans: CommandSpans | null;
  readonly sessions: NodeSessions;
  readonly router: () => WriteRouter;
  /** See `Pops.abandoned`. */
  readonly abandoned: ResultSink;
  readonly repeated: Counter;
  readonly now: () => MonoMs;
  readonly isStopped: () => boolean;
}

export class SessionWrites {
  /** A command with its session, valid until the next call of `wrap` or `wrapResolve`. */
  wrapped = new ByteWriter(256);
  private readonly slab = new Slab();

  constructor(private readonly deps: SessionWritesDeps) {}

  /** Whether the write can't be sent before earlier ones are answered. */
  mustWait(row: number): boolean {
    const { table, sessions } = this.deps;
    return table.has(row, Mark.needsSession) && sessions.of(table.shardOf(row)).isFull;
  }

  /** Writes the command with a place in the node's session to `wrapped`. Returns false when it is to be sent as it is. */
  wrap(row: number, isLocal: boolean, bytes: Uint8Array, start: number, end: number): boolean {
    const { table, sessions } = this.deps;
    const isNeeded = table.has(row, Mark.needsSession);
    if (!isNeeded && (isLocal || !table.isWrite(row) || !mayGetSession(bytes, start, end))) return false;
    const session = sessions.of(table.shardOf(row));
    if (!isNeeded && (session.isFull || session.isRefused)) return false;
    table.setSession(row, session, session.begin());
    table.unmark(row, Mark.waitsForRoom);
    // The forwarder has the bytes of other commands until their deadlines.
    const mustKeep = isLocal || table.has(row, Mark.pop | Mark.awaitsOutcome);
    if (mustKeep && table.commandOf(row) === null) table.setCommand(row, this.slab.copy(bytes, start, end));
    this.wrapInSession(row, bytes, start, end);
    return true;
  }

  /** Writes the command that asks for the outcome of a write in doubt to `wrapped`. */
  wrapResolve(row: number): void {
    this.wrapInSession(row, RESOLVE, 0, RESOLVE.length);
  }

  private wrapInSession(row: number, bytes: Uint8Array, start: number, end: number): void {
    const { table } = this.deps;
    if (this.wrapped.buffer.length > WRAPPED_BYTES_KEPT_MAX) this.wrapped = new ByteWriter(256);
    this.wrapped.reset();
    (table.sessionOf(row) as NodeSession).append(
      this.wrapped,
      table.sessionSequenceOf(row),
      bytes,
      start,
      end,
    );
  }

  /** An attempt with these bytes has failed. Keeps the write, if it is in the node's session, since it may be sent again. */
  keep(row: number, sent: Uint8Array, start: number, end: number): void {
    const { table } = this.deps;
    if (table.sessionOf(row) === null || table.commandOf(row) !== null) return;
    const plain = new ByteWriter(end - start);
    appendWithoutSession(plain, sent, start, end);
    table.setCommand(row, plain.view());
  }

  /** The write needs its place in the session no more. */
  leaveSession(row: number): void {
    const { table } = this.deps;
    const session = table.sessionOf(row);
    if (session === null) return;
    session.end(table.sessionSequenceOf(row));
    table.setSession(row, null, 0);
  }

  /** A write in the node's session has a result. Returns false when that is its answer. */
  onResult(row: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { table, sessions, answers, router } = this.deps;
    const session = table.sessionOf(row) as NodeSession;
    if (bytes[start] === Tag.failed)
      return reasonFromNumber(bytes[start + 1] as number) === 'OUTCOME_UNKNOWN' && this.onLost(row);
    if (!isSessionRefusal(bytes, start)) {
      session.onReply(end - start);
      return false;
    }
    const error = bytes[start + 1];
    if (error === KvError.notApplied) {
      session.onReply(end - start);
      table.unmark(row, Mark.inDoubt);
    } else if (error === KvError.sessionExpired) {
      sessions.onExpired(session, end - start > 2 ? new ByteReader(bytes, start + 2, end).u64() : null);
    } else {
      if (error === KvError.sessionsFull) session.onRefused();
      table.mark(row, Mark.waitsForRoom);
    }
    if (table.has(row, Mark.inDoubt)) {
      if (error === KvError.sessionExpired || !this.onResolveRefused(row))
        answers.fail(table.handleOf(row), 'OUTCOME_UNKNOWN', 'the session of the node ended');
    } else if (this.mayRepeat(row)) {
      const command = table.commandOf(row) as Uint8Array;
      this.leaveSession(row);
      // A shard without room is left alone for a moment.
      router().sendAgain(row, error === KvError.notApplied ? null : 0, command, 0, command.length);
    } else answers.failUnsent(row);
    return true;
  }

  /** Whether a command that was certainly not applied may be sent again. */
  mayRepeat(row: number): boolean {
    const { table, isStopped, now } = this.deps;
    return !isStopped() && !table.has(row, Mark.late) && now() < table.deadlineOf(row);
  }

  /** The answer to the last attempt won't come. Returns false when the outcome can't be found out. */
  onLost(row: number, suggested: NodeId = 0): boolean {
    const { table, spans, router, isStopped, now } = this.deps;
    if (table.sessionOf(row) === null || isStopped()) return false;
    if (now() >= table.deadlineOf(row) && !this.outlastDeadline(row)) return false;
    if (!table.has(row, Mark.inDoubt)) this.deps.repeated.inc();
    table.mark(row, Mark.inDoubt);
    // A late answer to that attempt must not be taken for one to the next.
    const former = table.handleOf(row);
    spans?.onAttemptFailed(former, 'OUTCOME_UNKNOWN');
    table.renewHandle(row);
    spans?.rename(former, table.handleOf(row));
    router().resolveLater(row, suggested);
    return true;
  }

  /** The shard is overloaded, or refused `resolve` for another reason that may last. Returns false when the write is given up. */
  onResolveRefused(row: number): boolean {
    return this.outlastDeadline(row) && this.onLost(row);
  }

  /** The write's deadline has passed. Returns false when it is to fail. */
  onOverdue(row: number): boolean {
    const { table } = this.deps;
    if (table.sessionOf(row) === null) return false;
    const isLost = table.has(row, Mark.late) && table.stateOf(row) === PendingState.sent;
    return this.outlastDeadline(row) && (!isLost || this.onLost(row));
  }

  /** The write's caller is gone. Returns false when the write is to be dropped. */
  onForgotten(row: number): boolean {
    const { table, spans, abandoned } = this.deps;
    if (table.sessionOf(row) === null || !table.has(row, Mark.pop)) return false;
    table.mark(row, Mark.late);
    spans?.end(table.handleOf(row), 'CANCELLED');
    table.moveTo(row, abandoned);
    return true;
  }

  /**
   * Goes on looking for the outcome of a pop, or of a write whose caller awaits it. A pop's caller is told that the outcome is
   * unknown, and the elements will be put back. Returns false for other writes.
   */
  private outlastDeadline(row: number): boolean {
    const { table, answers, router, abandoned, now } = this.deps;
    if (!table.has(row, Mark.pop | Mark.awaitsOutcome)) return false;
    table.setDeadline(row, now() + LATE_ATTEMPT_MS);
    if (table.has(row, Mark.late)) return true;
    table.mark(row, Mark.late);
    router().onMayHaveRun(row);
    if (!table.has(row, Mark.awaitsOutcome)) answers.abandon(row, abandoned);
    return true;
  }
}

/** A malformed command is sent as it is, and `settle` can be repeated without a session. */
export function mayGetSession(bytes: Uint8Array, start: number, end: number): boolean {
  return end - start >= COMMAND_HEADER_BYTES && !hasSession(bytes, start) && bytes[start] !== Op.settle;
}
