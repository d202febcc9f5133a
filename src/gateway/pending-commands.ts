/**
 * The gateway's pending commands. `PendingTable` stores them, `PendingCounts` counts them per connection,
 * `CommandSpans` traces the sampled ones, and `CommandReplies` responds to each exactly once.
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

const INDEX_BITS = 20;
const PENDING_MAX = 1 << INDEX_BITS;
const PENDING_RESERVED = 1 << 16;

/**
 * A `held` or `sent` command is tracked by its shard's route to the leader (`ShardRoute` in command-router.ts). `local`
 * means that a read bypassed the route and was submitted to a follower on this node. `rerouted` means that the command
 * is waiting in rerouting/rerouter.ts, outside of any route.
 */
export const PendingState = { free: 0, held: 1, sent: 2, local: 3, rerouted: 4 } as const;
export type PendingState = (typeof PendingState)[keyof typeof PendingState];

/** Bit flags for a write. */
export const Mark = {
  /** The write is never sent without a session. */
  needsSession: 1,
  /** The write is a plain pop, such as LPOP, which can be undone. Moves, scripts and stream reads can't be. */
  pop: 2,
  /** The caller waits for the outcome even after the deadline. See `AWAITS_OUTCOME` in gateway-port.ts. */
  awaitsOutcome: 4,
  /**
   * An attempt may have run, but its response was lost. The gateway then asks the shard for the write's outcome
   * (`resolve`). The mark stays if the shard rejects `resolve`, because the write itself may still have run.
   */
  inDoubt: 8,
  /** The deadline has passed or the caller is gone. The outcome is still needed, but the write isn't resent. */
  late: 16,
  /** The last attempt was rejected because the shard couldn't store its session or its reply. */
  waitsForRoom: 32,
  /**
   * The command was sent to a sealed shard, which has stopped serving the keys that it is handing over to another
   * shard. The command may use one of those keys. Reads get this mark too.
   */
  mayMeetSeal: 64,
  /** The command waits for its client to read earlier replies (`ResultSink.hasRoomForReply`). Reads get this mark too. */
  waitsForClient: 128,
} as const;

/**
 * A sentinel for `ShardView.openedAt` and `PendingCounts.heldFrom`. It is a small integer, which V8 compares fastest.
 */
export const NEVER = 2 ** 30 - 1;

/** The gateway's view of a shard. It is valid as long as the shard serves the same keys (rerouting/rerouter.ts). */
export class ShardView {
  /**
   * The shard's routing epoch, which changes whenever the shard starts or stops serving some keys. It is 0 until the shard
   * has reported a tag that matches `keys`.
   */
  tag = 0;
  /**
   * A view is open if its shard is unsealed and agrees with the map. Views get increasing numbers as they are confirmed
   * to be open. This is the view's number, or `NEVER` until it is confirmed.
   */
  openedAt = NEVER;
  /** What the shard is about to own, if it is sealed. */
  next: OwnedKeys | null = null;
  /** The map version at which the shard's current ownership of keys took effect, as reported by the shard. */
  epoch: MapVersion = 0;
  /** False once another view has replaced this one. */
  isCurrent = true;
  isAsking = false;
  askAtMs: MonoMs = -Infinity;

  constructor(
    readonly shard: GroupId,
    /** The shard's keys according to this node's map. */
    readonly keys: OwnedKeys,
  ) {}
}

/** The part of a node session (forwarding/sessions.ts) that the table needs. */
interface WriteSession {
  /** Marks the write as no longer awaiting a response. */
  end(sequence: number): void;
}

/**
 * The gateway's pending commands, one per row. The table uses parallel arrays, so a command needs no object.
 *
 * A handle is row + generation * 2^20, and the generation increases each time the row is freed. A response that arrives
 * after the deadline therefore has an outdated handle, and is dropped.
 */
export class PendingTable {
  private capacity = 1024;
  private sinks: (ResultSink | null)[] = [];
  private tokens = new Float64Array(this.capacity);
  private shards = new Int32Array(this.capacity);
  private states = new Uint8Array(this.capacity);
  /**
   * Each command's flags (group/commands.ts): `write`, or a read's requested flags. `readInLog` is added once a read is
   * sent through the log.
   */
  private flags = new Float64Array(this.capacity);
  private deadlines = new Float64Array(this.capacity);
  private sequences = new Float64Array(this.capacity);
  private generations = new Float64Array(this.capacity);
  private sizes = new Float64Array(this.capacity);
  private targets = new Int32Array(this.capacity);
  /** Each write's sequence in the node's own session, or 0 if it has none. */
  private sessionSequences = new Float64Array(this.capacity);
  private sessions: (WriteSession | null)[] = [];
  /** Copies of session writes that may have to be resent or undone, as they were before being wrapped in a session. */
  private commands: (Uint8Array | null)[] = [];
  private marks = new Uint8Array(this.capacity);
  /** The view and slot by which each command was routed. A command without a view is never rerouted. */
  private views: (ShardView | null)[] = [];
  private slots = new Int32Array(this.capacity);
  /**
   * A sink receives results, for example for one connection. Each sink's rows form a linked list whose head is in the
   * sink, so a closed connection's commands are found without a scan.
   */
  private nextOfSink = new Int32Array(this.capacity);
  private previousOfSink = new Int32Array(this.capacity);
  private readonly freeIndexes: number[] = [];
  private used = 0;
  /** The number of pending commands, and their total size. */
  count = 0;
  bytes = 0;

  /** True if no row is free, so new commands must be rejected. */
  get full(): boolean {
    return this.count >= PENDING_MAX;
  }

  /**
   * True if front ends should stop submitting. The remaining rows are reserved for the rest of any multi-part commands
   * that have already started.
   */
  get nearlyFull(): boolean {
    return this.count >= PENDING_MAX - PENDING_RESERVED;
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
    let pendingIndex = this.freeIndexes.pop();
    if (pendingIndex === undefined) {
      assert(this.used < PENDING_MAX, 'pending table is full');
      if (this.used === this.capacity) this.grow();
      pendingIndex = this.used++;
    }
    this.sinks[pendingIndex] = sink;
    this.link(pendingIndex, sink);
    this.tokens[pendingIndex] = token;
    this.shards[pendingIndex] = shard;
    this.states[pendingIndex] = PendingState.held;
    this.flags[pendingIndex] = flags;
    this.deadlines[pendingIndex] = deadline;
    this.sequences[pendingIndex] = sequence;
    this.sizes[pendingIndex] = bytes;
    this.targets[pendingIndex] = 0;
    this.sessionSequences[pendingIndex] = 0;
    this.sessions[pendingIndex] = this.commands[pendingIndex] = this.views[pendingIndex] = null;
    this.marks[pendingIndex] = 0;
    this.count++;
    this.bytes += bytes;
    sink.pending.add(shard, isInLog(flags));
    return pendingIndex + (this.generations[pendingIndex] as number) * PENDING_MAX;
  }

  /** Whether the command is a write that returns data, and its sink has no room for the reply. */
  lacksRoomForReply(pendingIndex: number): boolean {
    return (
      this.has(pendingIndex, Mark.needsSession) &&
      this.sinkOf(pendingIndex).hasRoomForReply?.(this.tokenOf(pendingIndex)) === false
    );
  }

  /** Applies `ResultSink.extendedDeadline`, and returns the command's deadline. */
  extendDeadline(pendingIndex: number): MonoMs {
    const deadline = Math.max(
      this.deadlineOf(pendingIndex),
      this.sinkOf(pendingIndex).extendedDeadline ?? -Infinity,
    );
    this.setDeadline(pendingIndex, deadline);
    return deadline;
  }

  /** Returns the handle's row, or -1 if the command has already finished. */
  indexOf(handle: number): number {
    // Avoid `%`, which is a slow library call for numbers above 2^31.
    const pendingIndex = handle & (PENDING_MAX - 1);
    return this.handleOf(pendingIndex) === handle && this.states[pendingIndex] !== PendingState.free
      ? pendingIndex
      : -1;
  }

  handleOf(pendingIndex: number): number {
    return pendingIndex + (this.generations[pendingIndex] as number) * PENDING_MAX;
  }

  free(pendingIndex: number): void {
    assert(this.states[pendingIndex] !== PendingState.free, 'row freed twice');
    const sink = this.sinks[pendingIndex] as ResultSink;
    sink.pending.remove(this.shardOf(pendingIndex), isInLog(this.flagsOf(pendingIndex)));
    this.count--;
    this.bytes -= this.sizes[pendingIndex] as number;
    this.unlink(pendingIndex, sink);
    this.sinks[pendingIndex] = this.commands[pendingIndex] = this.views[pendingIndex] = null;
    this.states[pendingIndex] = PendingState.free;
    this.renewHandle(pendingIndex);
    this.freeIndexes.push(pendingIndex);
  }

  /** Gives the row a new handle, so that responses for the old handle are dropped. */
  renewHandle(pendingIndex: number): void {
    this.generations[pendingIndex] = ((this.generations[pendingIndex] as number) + 1) >>> 0;
  }

  /** Redirects the write's result to another sink. */
  moveTo(pendingIndex: number, sink: ResultSink): void {
    const former = this.sinkOf(pendingIndex);
    former.pending.remove(this.shardOf(pendingIndex), true);
    this.unlink(pendingIndex, former);
    this.sinks[pendingIndex] = sink;
    this.link(pendingIndex, sink);
    sink.pending.add(this.shardOf(pendingIndex), true);
  }

  /**
   * Marks a read as going through the log. Its connection's later commands must then wait for it as they would for a
   * write.
   */
  setReadInLog(pendingIndex: number): void {
    const flags = this.flagsOf(pendingIndex);
    if (isInLog(flags)) return;
    this.flags[pendingIndex] = withFlag(flags, CommandFlag.readInLog);
    const sink = this.sinks[pendingIndex] as ResultSink;
    sink.pending.remove(this.shardOf(pendingIndex), false);
    sink.pending.add(this.shardOf(pendingIndex), true);
  }

  setSent(pendingIndex: number, target: NodeId): void {
    this.states[pendingIndex] = PendingState.sent;
    this.targets[pendingIndex] = target;
  }

  setLocal(pendingIndex: number, target: NodeId): void {
    this.states[pendingIndex] = PendingState.local;
    this.targets[pendingIndex] = target;
  }

  flagsOf(pendingIndex: number): number {
    return this.flags[pendingIndex] as number;
  }

  /** From now on, only the leader may serve the read. */
  setLinearizable(pendingIndex: number): void {
    this.flags[pendingIndex] = Consistency.linearizable;
  }

  setHeld(pendingIndex: number): void {
    this.states[pendingIndex] = PendingState.held;
  }

  setRerouted(pendingIndex: number): void {
    this.states[pendingIndex] = PendingState.rerouted;
  }

  setRouting(pendingIndex: number, view: ShardView, slot: Slot): void {
    this.views[pendingIndex] = view;
    this.slots[pendingIndex] = slot;
  }

  viewOf(pendingIndex: number): ShardView | null {
    return this.views[pendingIndex] as ShardView | null;
  }

  slotOf(pendingIndex: number): Slot {
    return this.slots[pendingIndex] as number;
  }

  /** Returns the write's sequence in the node's own session, or 0 if it has none. */
  sessionSequenceOf(pendingIndex: number): number {
    return this.sessionSequences[pendingIndex] as number;
  }

  sessionOf(pendingIndex: number): WriteSession | null {
    return this.sessions[pendingIndex] as WriteSession | null;
  }

  setSession(pendingIndex: number, session: WriteSession | null, sequence: number): void {
    this.sessions[pendingIndex] = session;
    this.sessionSequences[pendingIndex] = sequence;
  }

  commandOf(pendingIndex: number): Uint8Array | null {
    return this.commands[pendingIndex] as Uint8Array | null;
  }

  setCommand(pendingIndex: number, command: Uint8Array): void {
    this.commands[pendingIndex] = command;
  }

  /** Whether the row has any of these marks. */
  has(pendingIndex: number, marks: number): boolean {
    return ((this.marks[pendingIndex] as number) & marks) !== 0;
  }

  mark(pendingIndex: number, marks: number): void {
    this.marks[pendingIndex] = (this.marks[pendingIndex] as number) | marks;
  }

  unmark(pendingIndex: number, marks: number): void {
    this.marks[pendingIndex] = (this.marks[pendingIndex] as number) & ~marks;
  }

  /** Whether the same sink has no earlier pending command. */
  isOldestOfSink(pendingIndex: number): boolean {
    return (this.nextOfSink[pendingIndex] as number) < 0;
  }

  /** Returns the row of the same sink's previous command, or -1 if there is none. */
  olderOfSink(pendingIndex: number): number {
    return this.nextOfSink[pendingIndex] as number;
  }

  /** All commands are in rows below this one. */
  get indexEnd(): number {
    return this.used;
  }

  sinkOf(pendingIndex: number): ResultSink {
    return this.sinks[pendingIndex] as ResultSink;
  }

  tokenOf(pendingIndex: number): number {
    return this.tokens[pendingIndex] as number;
  }

  shardOf(pendingIndex: number): GroupId {
    return this.shards[pendingIndex] as number;
  }

  stateOf(pendingIndex: number): number {
    return this.states[pendingIndex] as number;
  }

  isWrite(pendingIndex: number): boolean {
    return hasFlag(this.flagsOf(pendingIndex), CommandFlag.write);
  }

  deadlineOf(pendingIndex: number): MonoMs {
    return this.deadlines[pendingIndex] as number;
  }

  setDeadline(pendingIndex: number, deadline: MonoMs): void {
    this.deadlines[pendingIndex] = deadline;
  }

  sequenceOf(pendingIndex: number): number {
    return this.sequences[pendingIndex] as number;
  }

  targetOf(pendingIndex: number): NodeId {
    return this.targets[pendingIndex] as number;
  }

  private link(pendingIndex: number, sink: ResultSink): void {
    const { pending } = sink;
    const next = pending.firstIndex;
    this.nextOfSink[pendingIndex] = next;
    this.previousOfSink[pendingIndex] = -1;
    if (next >= 0) this.previousOfSink[next] = pendingIndex;
    pending.firstIndex = pendingIndex;
  }

  private unlink(pendingIndex: number, sink: ResultSink): void {
    const next = this.nextOfSink[pendingIndex] as number;
    const previous = this.previousOfSink[pendingIndex] as number;
    if (next >= 0) this.previousOfSink[next] = previous;
    if (previous >= 0) this.nextOfSink[previous] = next;
    else sink.pending.firstIndex = next;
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

/** Paused front ends resume when usage drops to this fraction of the limit. */
const RESUME_RATIO = 0.8;

export interface CommandRepliesDeps {
  readonly table: PendingTable;
  readonly spans: CommandSpans | null;
  readonly timers: Timers;
  /** Counts the commands that were rejected because the table was full. */
  readonly overloaded: () => Counter;
  /** The limit on the bytes of pending commands. Beyond it, `hasRoom` is false. */
  readonly pendingBytesMax: number;
  /** Frees the command's row, and removes the command from its route and from the node's session. */
  readonly release: (pendingIndex: number) => void;
}

interface Failure {
  readonly handle: number;
  readonly reason: ErrorReason;
  readonly message: string;
}

/**
 * Delivers exactly one response per command, and notifies front ends when the gateway can accept more commands.
 *
 * A response is never delivered from inside `submit`. A command in doubt (an earlier attempt may have run) never gets a
 * definite failure.
 */
export class CommandReplies {
  private readonly scratch = new ByteWriter(256);
  /** The failures to deliver at the end of the turn. */
  private failures: Failure[] = [];
  private readonly roomListeners: (() => void)[] = [];
  private hadRoom = true;

  constructor(private readonly deps: CommandRepliesDeps) {}

  get hasRoom(): boolean {
    const { table, pendingBytesMax } = this.deps;
    const hasRoom = table.bytes < pendingBytesMax && !table.nearlyFull;
    if (!hasRoom) this.hadRoom = false;
    return hasRoom;
  }

  onRoom(listener: () => void): void {
    this.roomListeners.push(listener);
  }

  /** If `hasRoom` was false and enough capacity is free again, calls the `onRoom` listeners. */
  announceRoom(): void {
    const { table, pendingBytesMax } = this.deps;
    if (this.hadRoom || table.bytes > pendingBytesMax * RESUME_RATIO) return;
    this.hadRoom = true;
    for (const listener of this.roomListeners) listener();
  }

  reply(pendingIndex: number, bytes: Uint8Array, start: number, end: number, pop?: Pop): void {
    const { table, release } = this.deps;
    const sink = table.sinkOf(pendingIndex);
    const token = table.tokenOf(pendingIndex);
    this.deps.spans?.onReply(table.handleOf(pendingIndex), bytes, start);
    release(pendingIndex);
    sink.onResult(token, bytes, start, end, pop);
    this.announceRoom();
  }

  /** Does nothing if the command has already finished. `leaderNode` is the shard's leader, if known. */
  fail(handle: number, reason: ErrorReason, message: string, leaderNode: NodeId = 0): void {
    const { table } = this.deps;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return;
    const isUnknown = table.has(pendingIndex, Mark.inDoubt) && ERROR_REASONS[reason].definite;
    this.scratch.reset();
    putFailed(this.scratch, isUnknown ? 'OUTCOME_UNKNOWN' : reason, message, leaderNode);
    this.reply(pendingIndex, this.scratch.buffer, 0, this.scratch.length);
  }

  /** Fails a command that couldn't be sent in time. */
  failUnsent(pendingIndex: number): void {
    const { table } = this.deps;
    const handle = table.handleOf(pendingIndex);
    if (table.has(pendingIndex, Mark.waitsForClient))
      this.fail(handle, 'OVERLOADED', 'the client has too many unread replies; read them, then retry');
    else if (table.has(pendingIndex, Mark.waitsForRoom))
      this.fail(handle, 'SESSIONS_FULL', 'the shard has reached its limit of session writes; retry later');
    else this.fail(handle, 'SHARD_LEADER_UNKNOWN', `shard ${table.shardOf(pendingIndex)} has no leader`);
  }

  /** Responds that a pop's outcome is unknown, and transfers the pop to `newSink`. */
  abandon(pendingIndex: number, newSink: ResultSink): void {
    const { table, spans } = this.deps;
    const sink = table.sinkOf(pendingIndex);
    spans?.end(table.handleOf(pendingIndex), 'OUTCOME_UNKNOWN');
    table.moveTo(pendingIndex, newSink);
    this.scratch.reset();
    putFailed(
      this.scratch,
      'OUTCOME_UNKNOWN',
      'timed out waiting for a reply; any popped elements will be put back',
      0,
    );
    sink.onResult(table.tokenOf(pendingIndex), this.scratch.buffer, 0, this.scratch.length);
  }

  /** Like `fail`, but safe to call from inside `submit`. */
  failSoon(handle: number, reason: ErrorReason, message: string): void {
    this.failures.push({ handle, reason, message });
    if (this.failures.length > 1) return;
    this.deps.timers.soon(() => {
      const failures = this.failures;
      this.failures = [];
      for (const failure of failures) this.fail(failure.handle, failure.reason, failure.message);
    });
  }

  /** Rejects a command because the table is full. That happens only under a flood of commands with many parts. */
  rejectSoon(sink: ResultSink, token: number): void {
    this.deps.overloaded().inc();
    this.deps.timers.soon(() => {
      this.scratch.reset();
      putFailed(this.scratch, 'OVERLOADED', 'this node has too many pending commands', 0);
      sink.onResult(token, this.scratch.buffer, 0, this.scratch.length);
    });
  }
}

/**
 * Receives the results of submitted commands. `bytes[start, end)` is one result (kv/encoding/result.ts), and is valid
 * only during the call.
 */
export interface ResultSink {
  /** Counts the sink's pending commands. The gateway maintains it. */
  readonly pending: PendingCounts;
  /**
   * If set, the sink receives a `Pop` whenever a plain pop took something, and uses it to report whether the reply was
   * sent to the client. If not set, the gateway treats the reply as sent immediately.
   */
  readonly acknowledgesPops?: true;
  /**
   * Which requests may be divided if a slot migration spreads their keys over multiple shards:
   * - `commands`: commands such as MSET.
   * - `transactions`: those commands, and also transactions. A transaction with watched keys is aborted instead.
   * - `atomic`: every request, by running it as a cross-shard transaction.
   * A request that may not be divided fails with `KvError.severalShards`.
   */
  readonly divides?: 'commands' | 'transactions' | 'atomic' | undefined;
  /**
   * Whether the client has read enough of its replies for another write that returns data (`Mark.needsSession`). If
   * not, the gateway delays that write and the sink's later commands on its shard, because a write's reply is never
   * dropped (docs/decisions/0129-replies-of-writes.md). This must become true once all earlier replies have been read.
   */
  hasRoomForReply?(token: number): boolean;
  /**
   * If set, a command that has to wait for room for its reply gets this deadline, unless its own is later. Otherwise it
   * keeps its deadline.
   */
  readonly extendedDeadline?: MonoMs | undefined;
  /** Looks up a script that was submitted without its text and is being rerouted to another shard. */
  scriptOf?(digest: string): Script | undefined;
  onResult(token: number, bytes: Uint8Array, start: number, end: number, pop?: Pop): void;
}

/** The elements that a plain pop took. One of the two methods must be called, and later calls do nothing. */
export interface Pop {
  /** The reply has been written to the client's socket. */
  acknowledge(): void;
  /** The reply will never be written. */
  requeue(): void;
}

/** Whether the result guarantees that the cluster didn't apply the command. */
export function isDefiniteFailure(bytes: Uint8Array, start: number): boolean {
  return bytes[start] === Tag.failed && ERROR_REASONS[reasonFromNumber(bytes[start + 1] as number)].definite;
}

const BUCKETS = 32;
/** See `PendingCounts.queueId`. */
export const CONNECTION_QUEUE_COUNT = 65_536;

/**
 * Counts one connection's (or stream's) pending commands per shard. The counts determine what its next command on a
 * shard must wait for (docs/decisions/0001-order-and-batching.md).
 *
 * All shards share 32 counters of each kind. If two shards use the same counter, a read may go through the log
 * unnecessarily.
 */
export class PendingCounts {
  /** Totals for all shards. `ordered` counts the commands that go through the log. */
  reads = 0;
  ordered = 0;
  /** The newest command's row, or -1 if there is none. The gateway's table maintains it. */
  firstIndex = -1;
  /**
   * Keeps new commands from overtaking those that are being rerouted. The rerouter holds a new command unless its shard
   * was already open when the rerouting began (`ShardView.openedAt` < `heldFrom`).
   */
  heldFrom = NEVER;
  /**
   * A number that is sent with the connection's commands. While a command waits for a lock, the leader keeps later
   * commands with the same lane behind it. Connections may share a lane. It is 0 until the first command is sent.
   */
  queueId = 0;
  /**
   * 32 pairs of counters: one for reads, and one for ordered commands. Allocated with the first command, so that idle
   * connections are cheap.
   */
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

  /**
   * Returns the flags for the connection's next command on the shard, adding any ordering that its pending commands
   * require.
   */
  withOrder(flags: number, shard: GroupId): number {
    const isWrite = hasFlag(flags, CommandFlag.write);
    const ordered = this.orderedOf(shard);
    if (!isInLog(flags) && ordered === 0) return flags;
    const inLog = isWrite ? flags : withFlag(flags, CommandFlag.readInLog);
    if (this.readsOf(shard) > 0) return withFlag(inLog, CommandFlag.afterReads);
    return isWrite && ordered === 0 ? withFlag(inLog, CommandFlag.alone) : inLog;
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

// Command spans.
//
// The spans of sampled commands between a front end and a replica. `route` covers the whole time in the gateway,
// `forward` covers each attempt on another node, and `forwarded` is its counterpart on that node. Their child spans
// come from group/writes/command-stages.ts.
//
// Invariant: a command is tracked here only while its gateway or forward server is waiting for its response.

interface TracedCommand {
  readonly span: Span;
  /** At most one of these two is set, and represents the current attempt. */
  forward: Span | null;
  local: FollowedCommand | null;
}

/** One sink's traced commands, keyed by token. All methods except `add` ignore commands that aren't traced. */
export class CommandSpans {
  private readonly commands = new Map<number, TracedCommand>();

  constructor(
    private readonly sink: CommandSink,
    private readonly stages: CommandStages,
  ) {}

  /** Starts tracking the command. Its span is ended when the command finishes. */
  add(token: number, span: Span | null): void {
    if (span !== null) this.commands.set(token, { span, forward: null, local: null });
  }

  /** The command is being submitted to a replica on this node. */
  onSubmitted(token: number, replica: Replica, flags: number): void {
    const command = this.beginAttempt(token);
    if (command !== undefined)
      command.local = this.stages.follow(replica, this.sink, token, isInLog(flags), command.span);
  }

  /**
   * Call this when the command is sent to another node. Returns the trace context to send with it, or '' if it has
   * none.
   */
  onForwarded(token: number, node: NodeId, via: NodeId): string {
    const command = this.beginAttempt(token);
    if (command === undefined) return '';
    const attributes = { 'quorate.peer.node': node, ...(via === 0 ? {} : { 'quorate.relay.node': via }) };
    command.forward = command.span.child('forward', attributes, 'client');
    return command.forward?.traceParent ?? '';
  }

  /** The current attempt has failed. Another one may follow. */
  onAttemptFailed(token: number, reason: ErrorReason): void {
    const command = this.find(token);
    if (command !== undefined) this.endAttempt(command, reason);
  }

  /** Changes the command's token. */
  rename(token: number, newToken: number): void {
    const command = this.find(token);
    if (command === undefined) return;
    this.commands.delete(token);
    this.commands.set(newToken, command);
  }

  /** Returns the command's span, or null if the command isn't traced. */
  spanOf(token: number): Span | null {
    return this.commands.get(token)?.span ?? null;
  }

  /** Stops tracking the command, and returns its span, which is still open. */
  take(token: number): Span | null {
    const span = this.beginAttempt(token)?.span ?? null;
    this.commands.delete(token);
    return span;
  }

  /** Ends the command's span, given the result that starts at `bytes[start]`. */
  onReply(token: number, bytes: Uint8Array, start: number): void {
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
    // If an attempt is still open, it was abandoned without a response.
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
