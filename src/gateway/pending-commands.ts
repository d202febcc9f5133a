/**
 * The gateway's unanswered commands. `PendingTable` stores them, `PendingCounts` counts them by connection, `CommandSpans`
 * traces the sampled ones, and `CommandAnswers` answers each exactly once.
 */
import {
  assert,
  ByteWriter,
  Consistency,
  ERROR_REASONS,
  reasonFromNumber,
  type Counter,
  type ErrorReason,
  type GroupId,
  type MonoMs,
  type MapVersion,
  type NodeId,
  type OwnedKeys,
  type Slot,
} from '../base/index.js';
import {
  CommandFlag,
  hasFlag,
  isInLog,
  withFlag,
  type CommandSink,
  type CommandStages,
  type FollowedCommand,
  type Replica,
} from '../group/index.js';
import { putFailed, Tag, type Script } from '../kv/index.js';
import type { Span, Timers } from '../ports/index.js';

const ROW_BITS = 20;
const ROWS_MAX = 1 << ROW_BITS;
const ROWS_RESERVED = 1 << 16;

/**
 * `local`: the read was handed to the replica here, which does not lead; the shard's route does not count it. `rerouted`: the
 * command waits in rerouting/rerouter.ts, and is in no route.
 */
export const PendingState = { free: 0, held: 1, sent: 2, local: 3, rerouted: 4 } as const;
export type PendingState = (typeof PendingState)[keyof typeof PendingState];

/** What is known of a write, as bits. */
export const Mark = {
  /** It is never sent without a session. */
  needsSession: 1,
  /** It is a plain pop, which can be undone. */
  pop: 2,
  /** See `AWAITS_OUTCOME`. */
  awaitsOutcome: 4,
  /** An attempt may have run, and its answer was lost. No refusal of `resolve` says that the write had no effect. */
  inDoubt: 8,
  /** Its deadline has passed, or its caller is gone. Its outcome is still wanted, but it isn't sent again. */
  late: 16,
  /** Its last attempt was refused because the shard had no room for its session or its reply. */
  waitsForRoom: 32,
  /** It was sent to a sealed shard, and may use a key that is moving. Reads get this mark too. */
  mayMeetSeal: 64,
} as const;

/** For `ShardView.openedAt` and `PendingCounts.heldFrom`. A small integer, which V8 compares fastest. */
export const NEVER = 2 ** 30 - 1;

/** What the gateway knows of a shard for as long as the shard serves the same keys (rerouting/rerouter.ts). */
export class ShardView {
  /** The shard's route tag; 0 until the shard has reported one that goes with `keys`. */
  tag = 0;
  /** Numbers the views in the order in which they were found to be neither sealed nor at odds with the map. */
  openedAt = NEVER;
  /** What the shard is about to own, if it is sealed. */
  next: OwnedKeys | null = null;
  /** The epoch that the shard has reported. */
  epoch: MapVersion = 0;
  /** False once another view has replaced it. */
  isCurrent = true;
  isAsking = false;
  askAtMs: MonoMs = -Infinity;

  constructor(
    readonly shard: GroupId,
    /** By this node's map. */
    readonly keys: OwnedKeys,
  ) {}
}

/** A session of the node (forwarding/sessions.ts), as far as the table is concerned. */
interface WriteSession {
  /** No answer to that write is expected any more. */
  end(sequence: number): void;
}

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
  private sessions: (WriteSession | null)[] = [];
  /** Copies of writes in the node's session that may have to be sent again or undone, without the session's fields. */
  private commands: (Uint8Array | null)[] = [];
  private marks = new Uint8Array(this.capacity);
  /** What the command was routed by. Without a view it is never rerouted. */
  private views: (ShardView | null)[] = [];
  private slots = new Int32Array(this.capacity);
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
    this.sessions[row] = this.commands[row] = this.views[row] = null;
    this.marks[row] = 0;
    this.count++;
    this.bytes += bytes;
    sink.unanswered.add(shard, isInLog(flags));
    return row + (this.generations[row] as number) * ROWS_MAX;
  }

  /** The row of a handle, or -1 when the command was answered already. */
  rowOf(handle: number): number {
    // Not `%`, which is a slow library call for numbers above 2^31.
    const row = handle & (ROWS_MAX - 1);
    return this.handleOf(row) === handle && this.states[row] !== PendingState.free ? row : -1;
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
    this.sinks[row] = this.commands[row] = this.views[row] = null;
    this.states[row] = PendingState.free;
    this.renewHandle(row);
    this.freeRows.push(row);
  }

  /** Answers under the row's present handle are dropped from now on. */
  renewHandle(row: number): void {
    this.generations[row] = ((this.generations[row] as number) + 1) >>> 0;
  }

  /** The write's result goes to another sink. */
  moveTo(row: number, sink: ResultSink): void {
    const former = this.sinkOf(row);
    former.unanswered.remove(this.shardOf(row), true);
    this.unlink(row, former);
    this.sinks[row] = sink;
    this.link(row, sink);
    sink.unanswered.add(this.shardOf(row), true);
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

  setRerouted(row: number): void {
    this.states[row] = PendingState.rerouted;
  }

  setRouting(row: number, view: ShardView, slot: Slot): void {
    this.views[row] = view;
    this.slots[row] = slot;
  }

  viewOf(row: number): ShardView | null {
    return this.views[row] as ShardView | null;
  }

  slotOf(row: number): Slot {
    return this.slots[row] as number;
  }

  /** The write's sequence in the node's own session; 0: it has none. */
  sessionSequenceOf(row: number): number {
    return this.sessionSequences[row] as number;
  }

  sessionOf(row: number): WriteSession | null {
    return this.sessions[row] as WriteSession | null;
  }

  setSession(row: number, session: WriteSession | null, sequence: number): void {
    this.sessions[row] = session;
    this.sessionSequences[row] = sequence;
  }

  commandOf(row: number): Uint8Array | null {
    return this.commands[row] as Uint8Array | null;
  }

  setCommand(row: number, command: Uint8Array): void {
    this.commands[row] = command;
  }

  /** Whether the row has any of these marks. */
  has(row: number, marks: number): boolean {
    return ((this.marks[row] as number) & marks) !== 0;
  }

  mark(row: number, marks: number): void {
    this.marks[row] = (this.marks[row] as number) | marks;
  }

  unmark(row: number, marks: number): void {
    this.marks[row] = (this.marks[row] as number) & ~marks;
  }

  /** Whether no earlier command of the same sink is unanswered. */
  isOldestOfSink(row: number): boolean {
    return (this.nextOfSink[row] as number) < 0;
  }

  /** The row that the same sink got before this one; -1: none. */
  olderOfSink(row: number): number {
    return this.nextOfSink[row] as number;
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

  setDeadline(row: number, deadline: MonoMs): void {
    this.deadlines[row] = deadline;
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
    this.marks = u8(this.marks);
    this.generations = f64(this.generations);
    this.sizes = f64(this.sizes);
    this.shards = i32(this.shards);
    this.targets = i32(this.targets);
    this.slots = i32(this.slots);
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

  answer(row: number, bytes: Uint8Array, start: number, end: number, pop?: Pop): void {
    const { table, release } = this.deps;
    const sink = table.sinkOf(row);
    const token = table.tokenOf(row);
    this.deps.spans?.onAnswer(table.handleOf(row), bytes, start);
    release(row);
    sink.onResult(token, bytes, start, end, pop);
    this.announceRoom();
  }

  /** Does nothing when the command was answered already. `leaderNode`: who leads the shard, if that is known. */
  fail(handle: number, reason: ErrorReason, message: string, leaderNode: NodeId = 0): void {
    const { table } = this.deps;
    const row = table.rowOf(handle);
    if (row < 0) return;
    const isUnknown = table.has(row, Mark.inDoubt) && ERROR_REASONS[reason].definite;
    this.scratch.reset();
    putFailed(this.scratch, isUnknown ? 'OUTCOME_UNKNOWN' : reason, message, leaderNode);
    this.answer(row, this.scratch.buffer, 0, this.scratch.length);
  }

  /** Fails a command that waited in vain to be sent. */
  failUnsent(row: number): void {
    const { table } = this.deps;
    const handle = table.handleOf(row);
    if (table.has(row, Mark.waitsForRoom))
      this.fail(handle, 'SESSIONS_FULL', 'too many replies are undelivered');
    else this.fail(handle, 'SHARD_LEADER_UNKNOWN', `shard ${table.shardOf(row)} has no leader`);
  }

  /** Answers that a pop's outcome is unknown, and leaves the pop to `newSink`. */
  abandon(row: number, newSink: ResultSink): void {
    const { table, spans } = this.deps;
    const sink = table.sinkOf(row);
    spans?.end(table.handleOf(row), 'OUTCOME_UNKNOWN');
    table.moveTo(row, newSink);
    this.scratch.reset();
    putFailed(
      this.scratch,
      'OUTCOME_UNKNOWN',
      'no answer in time; anything that it popped will be put back',
      0,
    );
    sink.onResult(table.tokenOf(row), this.scratch.buffer, 0, this.scratch.length);
  }

  /** As `fail`, for calls from inside `submit`. */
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

/** Gets the results of submitted commands. `bytes[start, end)` is one result (kv/encoding/result.ts), valid during the call. */
export interface ResultSink {
  /** Counts the submitted commands without an answer. The gateway keeps it. */
  readonly unanswered: PendingCounts;
  /** The sink gets a `Pop` with each result of a plain pop that took something. For other sinks a result counts as delivered. */
  readonly settlesPops?: true;
  /**
   * What may be divided if a hand-over puts its keys into several shards: commands such as MSET, or also transactions without
   * watched keys. Anything else then gets `KvError.severalShards`. With `atomic`, every request becomes a transaction across shards.
   */
  readonly divides?: 'commands' | 'transactions' | 'atomic' | undefined;
  /** For a script that was submitted without its text, and is rerouted to another shard. */
  scriptOf?(digest: string): Script | undefined;
  onResult(token: number, bytes: Uint8Array, start: number, end: number, pop?: Pop): void;
}

/** Elements that a plain pop took. One of the methods must be called; later calls do nothing. */
export interface Pop {
  /** The reply has been written to the client's socket. */
  settle(): void;
  /** The reply will never be written. */
  putBack(): void;
}

/** Whether the result says that the cluster certainly did not apply the command. */
export function isDefiniteFailure(bytes: Uint8Array, start: number): boolean {
  return bytes[start] === Tag.failed && ERROR_REASONS[reasonFromNumber(bytes[start + 1] as number)].definite;
}

const BUCKETS = 32;
/** See `PendingCounts.lane`. */
export const LANE_COUNT = 65_536;

/**
 * Counts the commands of one connection (or stream) that have no answer yet, by shard. The counts decide what its next command
 * on a shard must wait for (docs/decisions/0001-order-and-batching.md).
 *
 * Shards share 32 counters of each kind. When two shards use the same counter, a read may go through the log without need.
 */
export class PendingCounts {
  /** Over all shards. `ordered` commands go through the log. */
  reads = 0;
  ordered = 0;
  /** Row of the newest one in the gateway's table, which keeps it; -1: none. */
  firstRow = -1;
  /** New commands are held unless their shard's `openedAt` is below this. */
  heldFrom = NEVER;
  /** Tells leaders which commands must stay behind one that waits for a lock. Connections may share one. 0 until the first is sent. */
  lane = 0;
  /** For each bucket the reads and the ordered commands. Made with the first command, so that idle connections are cheap. */
  private counters: Uint32Array | null = null;

  get total(): number {
    return this.reads + this.ordered;
  }

  readsOf(shard: GroupId): number {
    return this.counters === null ? 0 : (this.counters[indexOf(shard)] as number);
  }

  orderedOf(shard: GroupId): number {
    return this.counters === null ? 0 : (this.counters[indexOf(shard) + 1] as number);
  }

  /** Adds to the flags of the connection's next command on the shard what its unanswered commands require. */
  withOrder(flags: number, shard: GroupId): number {
    const isWrite = hasFlag(flags, CommandFlag.write);
    const ordered = this.orderedOf(shard);
    if (!isWrite && ordered === 0) return flags;
    const inLog = isWrite ? flags : withFlag(flags, CommandFlag.readInLog);
    if (this.readsOf(shard) > 0) return withFlag(inLog, CommandFlag.afterReads);
    return ordered === 0 ? withFlag(inLog, CommandFlag.alone) : inLog;
  }

  add(shard: GroupId, isOrdered: boolean): void {
    this.counters ??= new Uint32Array(2 * BUCKETS);
    const at = indexOf(shard) + (isOrdered ? 1 : 0);
    this.counters[at] = (this.counters[at] as number) + 1;
    if (isOrdered) this.ordered++;
    else this.reads++;
  }

  remove(shard: GroupId, isOrdered: boolean): void {
    const counters = this.counters as Uint32Array;
    const at = indexOf(shard) + (isOrdered ? 1 : 0);
    counters[at] = (counters[at] as number) - 1;
    if (isOrdered) this.ordered--;
    else this.reads--;
  }
}

function indexOf(shard: GroupId): number {
  return 2 * (shard & (BUCKETS - 1));
}

// ---- command spans ----------------------------------------------------------------------------------------------
//
// The spans of sampled commands between a front end and a replica: `route` for the whole time in the gateway, `forward` for
// each attempt at another node, and there `forwarded`. The stages below them come from group/writes/command-stages.ts.
//
// Invariant: a command is kept here only while its gateway or its forward server waits for its answer.

interface TracedCommand {
  readonly span: Span;
  /** The present attempt is at most one of these two. */
  forward: Span | null;
  local: FollowedCommand | null;
}

/** The traced commands of one sink, by their tokens. All methods but `add` ignore other commands. */
export class CommandSpans {
  private readonly commands = new Map<number, TracedCommand>();

  constructor(
    private readonly sink: CommandSink,
    private readonly stages: CommandStages,
  ) {}

  /** Ends the span when the command ends. */
  add(token: number, span: Span | null): void {
    if (span !== null) this.commands.set(token, { span, forward: null, local: null });
  }

  /** The command is being submitted to a replica on this node. */
  onSubmitted(token: number, replica: Replica, flags: number): void {
    const command = this.beginAttempt(token);
    if (command !== undefined)
      command.local = this.stages.follow(replica, this.sink, token, isInLog(flags), command.span);
  }

  /** The command is being sent to another node. Returns the context to send with it; empty if it has none. */
  onForwarded(token: number, node: NodeId, via: NodeId): string {
    const command = this.beginAttempt(token);
    if (command === undefined) return '';
    const attributes = { 'quorate.peer.node': node, ...(via === 0 ? {} : { 'quorate.relay.node': via }) };
    command.forward = command.span.child('forward', attributes, 'client');
    return command.forward?.traceParent ?? '';
  }

  /** The present attempt has failed. Another one may follow. */
  onAttemptFailed(token: number, reason: ErrorReason): void {
    const command = this.find(token);
    if (command !== undefined) this.endAttempt(command, reason);
  }

  /** The command has another token from now on. */
  rename(token: number, newToken: number): void {
    const command = this.find(token);
    if (command === undefined) return;
    this.commands.delete(token);
    this.commands.set(newToken, command);
  }

  /** Null unless the command is traced. */
  spanOf(token: number): Span | null {
    return this.commands.get(token)?.span ?? null;
  }

  /** Stops following the command, and returns its span, which is still open. */
  take(token: number): Span | null {
    const span = this.beginAttempt(token)?.span ?? null;
    this.commands.delete(token);
    return span;
  }

  /** The command has its answer, which begins at `bytes[start]`. */
  onAnswer(token: number, bytes: Uint8Array, start: number): void {
    if (this.commands.size === 0) return;
    this.end(token, bytes[start] === Tag.failed ? reasonFromNumber(bytes[start + 1] as number) : null);
  }

  end(token: number, error: string | null): void {
    const command = this.find(token);
    if (command === undefined) return;
    this.commands.delete(token);
    this.endAttempt(command, error);
    command.span.end(error);
  }

  private find(token: number): TracedCommand | undefined {
    return this.commands.size === 0 ? undefined : this.commands.get(token);
  }

  private beginAttempt(token: number): TracedCommand | undefined {
    // An attempt that is still open was given up without an answer.
    this.onAttemptFailed(token, 'OUTCOME_UNKNOWN');
    return this.find(token);
  }

  private endAttempt(command: TracedCommand, error: string | null): void {
    command.forward?.end(error);
    if (command.local !== null) this.stages.end(command.local, error === null);
    command.forward = command.local = null;
  }
}

export function shardAttributes(shard: GroupId): { readonly 'quorate.shard': GroupId } {
  return { 'quorate.shard': shard };
}
