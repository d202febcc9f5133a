/**
 * Gives each command its one answer, and tells front ends when the gateway has room for more commands.
 *
 * An answer never comes from inside `submit`. A command in doubt (an earlier attempt may have run) is never called refused.
 */
import { ByteWriter, ERROR_REASONS, type Counter, type ErrorReason, type NodeId } from '../base/index.js';
import { putFailed } from '../kv/index.js';
import type { Timers } from '../ports/index.js';
import type { CommandSpans } from './forwarding/command-spans.js';
import type { ResultSink } from './gateway-port.js';
import type { PendingTable } from './pending-table.js';

/** Front ends that had to stop go on when no more than this part of the limit is in use. */
const ROOM_AGAIN = 0.8;

export interface CommandAnswersDeps {
  readonly table: PendingTable;
  readonly spans: CommandSpans | null;
  readonly timers: Timers;
  /** Counts commands that found no row in the table. */
  readonly overloaded: () => Counter;
  /** Bytes of commands without an answer; past it `hasRoom` is false. */
  readonly pendingBytesMax: number;
  /** Frees the command's row, and its places in its route and in the node's session. */
  readonly release: (row: number) => void;
}

interface Failure {
  readonly handle: number;
  readonly reason: ErrorReason;
  readonly message: string;
}

export class CommandAnswers {
  private readonly scratch = new ByteWriter(256);
  /** To be answered at the end of the turn. */
  private failures: Failure[] = [];
  private readonly roomListeners: (() => void)[] = [];
  private hadRoom = true;

  constructor(private readonly deps: CommandAnswersDeps) {}

  get hasRoom(): boolean {
    const { table, pendingBytesMax } = this.deps;
    const hasRoom = table.bytes < pendingBytesMax && !table.nearlyFull;
    if (!hasRoom) this.hadRoom = false;
    return hasRoom;
  }

  onRoom(listener: () => void): void {
    this.roomListeners.push(listener);
  }

  /** Calls the `onRoom` listeners after `hasRoom` was false, once there is enough room again. */
  announceRoom(): void {
    const { table, pendingBytesMax } = this.deps;
    if (this.hadRoom || table.bytes > pendingBytesMax * ROOM_AGAIN) return;
    this.hadRoom = true;
    for (const listener of this.roomListeners) listener();
  }

  answer(row: number, bytes: Uint8Array, start: number, end: number): void {
    const { table, release } = this.deps;
    const sink = table.sinkOf(row);
    const token = table.tokenOf(row);
    this.deps.spans?.onAnswer(table.handleOf(row), bytes, start);
    release(row);
    sink.onResult(token, bytes, start, end);
    this.announceRoom();
  }

  /** Does nothing when the command was answered already. `leaderNode`: who leads the shard, if that is known. */
  fail(handle: number, reason: ErrorReason, message: string, leaderNode: NodeId = 0): void {
    const { table } = this.deps;
    const row = table.rowOf(handle);
    if (row < 0) return;
    const isUnknown = table.isInDoubt(row) && ERROR_REASONS[reason].definite;
    this.scratch.reset();
    putFailed(this.scratch, isUnknown ? 'OUTCOME_UNKNOWN' : reason, message, leaderNode);
    this.answer(row, this.scratch.buffer, 0, this.scratch.length);
  }

  /** The same, for calls from inside `submit`. */
  failSoon(handle: number, reason: ErrorReason, message: string): void {
    this.failures.push({ handle, reason, message });
    if (this.failures.length > 1) return;
    this.deps.timers.soon(() => {
      const failures = this.failures;
      this.failures = [];
      for (const failure of failures) this.fail(failure.handle, failure.reason, failure.message);
    });
  }

  /** Refuses a command for which the table has no free row. Only a flood of commands in many parts fills the table. */
  refuseSoon(sink: ResultSink, token: number): void {
    this.deps.overloaded().inc();
    this.deps.timers.soon(() => {
      this.scratch.reset();
      putFailed(this.scratch, 'OVERLOADED', 'too many commands wait for an answer here', 0);
      sink.onResult(token, this.scratch.buffer, 0, this.scratch.length);
    });
  }
}
