/** The gateway's unanswered commands. `PendingTable` stores them, and `CommandAnswers` answers each exactly once. */
import {
  assert,
  ByteWriter,
  Consistency,
  ERROR_REASONS,
  type Counter,
  type ErrorReason,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../base/index.js';
import { CommandFlag, hasFlag, isInLog, withFlag } from '../group/index.js';
import { putFailed } from '../kv/index.js';
import type { Timers } from '../ports/index.js';
import type { CommandSpans } from './forwarding/command-spans.js';
import type { ResultSink } from './gateway-port.js';

const ROW_BITS = 20;
const ROWS_MAX = 1 << ROW_BITS;
const ROWS_RESERVED = 1 << 16;

/** `local`: the read was handed to the replica here, which does not lead; the shard's route does not count it. */
export const PendingState = { free: 0, held: 1, sent: 2, local: 3 } as const;
export type PendingState = (typeof PendingState)[keyof typeof PendingState];

/**
 * The gateway's commands without an answer, one row each, as parallel arrays: a command costs no object.
 *
 * A handle is row + generation * 2^20, and the generation grows each time the row is freed. So an answer that comes after the
 * deadline finds no command under its handle, and is dropped.
 */
export class PendingTable {
  private capacity = 1024;
  private sinks: (ResultSink | null)[] = [];
  private tokens = new Float64Array(this.capacity);
  private shards = new Int32Array(this.capacity);
  private states = new Uint8Array(this.capacity);
  /** `write`, or what was asked of a read; and `readInLog` once the read was sent through the log (commands.ts). */
  private flags = new Float64Array(this.capacity);
  private deadlines = new Float64Array(this.capacity);
  private sequences = new Float64Array(this.capacity);
  private generations = new Float64Array(this.capacity);
  private sizes = new Float64Array(this.capacity);
  private targets = new Int32Array(this.capacity);
  /** Sequences in the node's own session; 0: none. */
  private sessionSequences = new Float64Array(this.capacity);
  /** 1: an attempt may have run, and its answer was lost. */
  private doubts = new Uint8Array(this.capacity);
  /** The rows of each sink are a list, whose first row the sink knows: so a closed connection's commands are found at once. */
  private nextOfSink = new Int32Array(this.capacity);
  private previousOfSink = new Int32Array(this.capacity);
  private readonly freeRows: number[] = [];
  private used = 0;
  /** Commands without an answer, and their bytes. */
  count = 0;
  bytes = 0;

  /** No row is free: a command must be refused. */
  get full(): boolean {
    return this.count >= ROWS_MAX;
  }

  /** Front ends should send no new commands: the rows that are left are for further parts of commands under way. */
  get nearlyFull(): boolean {
    return this.count >= ROWS_MAX - ROWS_RESERVED;
  }

  add(
    sink: ResultSink,
    token: number,
    shard: GroupId,
    flags: number,
    deadline: MonoMs,
    sequence: number,
    bytes: number,
  ): number {
    let row = this.freeRows.pop();
    if (row === undefined) {
      assert(this.used < ROWS_MAX, 'pending table is full');
      if (this.used === this.capacity) this.grow();
      row = this.used++;
    }
    this.sinks[row] = sink;
    this.link(row, sink);
    this.tokens[row] = token;
    this.shards[row] = shard;
    this.states[row] = PendingState.held;
    this.flags[row] = flags;
    this.deadlines[row] = deadline;
    this.sequences[row] = sequence;
    this.sizes[row] = bytes;
    this.targets[row] = 0;
    this.sessionSequences[row] = 0;
    this.doubts[row] = 0;
    this.count++;
    this.bytes += bytes;
    sink.unanswered.add(shard, isInLog(flags));
    return row + (this.generations[row] as number) * ROWS_MAX;
  }

  /** The row of a handle, or -1 when the command was answered already. */
  rowOf(handle: number): number {
    const row = handle % ROWS_MAX;
    const generation = (handle - row) / ROWS_MAX;
    return this.generations[row] === generation && this.states[row] !== PendingState.free ? row : -1;
  }

  handleOf(row: number): number {
    return row + (this.generations[row] as number) * ROWS_MAX;
  }

  free(row: number): void {
    assert(this.states[row] !== PendingState.free, 'row freed twice');
    const sink = this.sinks[row] as ResultSink;
    sink.unanswered.remove(this.shardOf(row), isInLog(this.flagsOf(row)));
    this.count--;
    this.bytes -= this.sizes[row] as number;
    this.unlink(row, sink);
    this.sinks[row] = null;
    this.states[row] = PendingState.free;
    this.generations[row] = ((this.generations[row] as number) + 1) % 4294967296;
    this.freeRows.push(row);
  }

  /** The read goes through the log: what its connection sends after it must wait for it as for a write. */
  setReadInLog(row: number): void {
    const flags = this.flagsOf(row);
    if (isInLog(flags)) return;
    this.flags[row] = withFlag(flags, CommandFlag.readInLog);
    const sink = this.sinks[row] as ResultSink;
    sink.unanswered.remove(this.shardOf(row), false);
    sink.unanswered.add(this.shardOf(row), true);
  }

  setSent(row: number, target: NodeId): void {
    this.states[row] = PendingState.sent;
    this.targets[row] = target;
  }

  setLocal(row: number, target: NodeId): void {
    this.states[row] = PendingState.local;
    this.targets[row] = target;
  }

  flagsOf(row: number): number {
    return this.flags[row] as number;
  }

  /** Only the leader may answer the read from now on. */
  setLinearizable(row: number): void {
    this.flags[row] = Consistency.linearizable;
  }

  setHeld(row: number): void {
    this.states[row] = PendingState.held;
  }

  /** The write's sequence in the node's own session; 0: it has none. */
  sessionSequenceOf(row: number): number {
    return this.sessionSequences[row] as number;
  }

  setSessionSequence(row: number, sequence: number): void {
    this.sessionSequences[row] = sequence;
  }

  /** An earlier attempt may have run: no refusal of a later one says that the command had no effect. */
  isInDoubt(row: number): boolean {
    return this.doubts[row] === 1;
  }

  setInDoubt(row: number): void {
    this.doubts[row] = 1;
  }

  /** All commands are in rows below this one. */
  get rows(): number {
    return this.used;
  }

  sinkOf(row: number): ResultSink {
    return this.sinks[row] as ResultSink;
  }

  tokenOf(row: number): number {
    return this.tokens[row] as number;
  }

  shardOf(row: number): GroupId {
    return this.shards[row] as number;
  }

  stateOf(row: number): number {
    return this.states[row] as number;
  }

  isWrite(row: number): boolean {
    return hasFlag(this.flagsOf(row), CommandFlag.write);
  }

  deadlineOf(row: number): MonoMs {
    return this.deadlines[row] as number;
  }

  sequenceOf(row: number): number {
    return this.sequences[row] as number;
  }

  targetOf(row: number): NodeId {
    return this.targets[row] as number;
  }

  private link(row: number, sink: ResultSink): void {
    const { unanswered } = sink;
    const next = unanswered.firstRow;
    this.nextOfSink[row] = next;
    this.previousOfSink[row] = -1;
    if (next >= 0) this.previousOfSink[next] = row;
    unanswered.firstRow = row;
  }

  private unlink(row: number, sink: ResultSink): void {
    const next = this.nextOfSink[row] as number;
    const previous = this.previousOfSink[row] as number;
    if (next >= 0) this.previousOfSink[next] = previous;
    if (previous >= 0) this.nextOfSink[previous] = next;
    else sink.unanswered.firstRow = next;
  }

  private grow(): void {
    this.capacity *= 2;
    const f64 = (old: Float64Array): Float64Array<ArrayBuffer> => {
      const grown = new Float64Array(this.capacity);
      grown.set(old);
      return grown;
    };
    const i32 = (old: Int32Array): Int32Array<ArrayBuffer> => {
      const grown = new Int32Array(this.capacity);
      grown.set(old);
      return grown;
    };
    const u8 = (old: Uint8Array): Uint8Array<ArrayBuffer> => {
      const grown = new Uint8Array(this.capacity);
      grown.set(old);
      return grown;
    };
    this.tokens = f64(this.tokens);
    this.deadlines = f64(this.deadlines);
    this.sequences = f64(this.sequences);
    this.sessionSequences = f64(this.sessionSequences);
    this.doubts = u8(this.doubts);
    this.generations = f64(this.generations);
    this.sizes = f64(this.sizes);
    this.shards = i32(this.shards);
    this.targets = i32(this.targets);
    this.flags = f64(this.flags);
    this.nextOfSink = i32(this.nextOfSink);
    this.previousOfSink = i32(this.previousOfSink);
    this.states = u8(this.states);
  }
}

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

/**
 * Gives each command its one answer, and tells front ends when the gateway has room for more commands.
 *
 * An answer never comes from inside `submit`. A command in doubt (an earlier attempt may have run) is never called refused.
 */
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
