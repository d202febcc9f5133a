/** The gateway's pending commands, and the state that each is in. */
import {
  SMALL_COMMAND_BYTES,
  assert,
  type ByteWriter,
  Consistency,
  must,
  type GroupId,
  type MonoMs,
  type NodeId,
  type Slot,
} from '../../../foundation/base/index.js';
import { CommandFlag, consistencyOf, hasFlag, isInLog, withFlag } from '../../../replication/group/index.js';
import type { ClientQueue, Home, QueueSession } from '../client-queue.js';
import type { GatewayClient, Request } from '../request.js';
import type { ShardView } from '../shard-view.js';
import { QueueIds } from './queue-ids.js';

const INDEX_BITS = 20;
const PENDING_MAX = 1 << INDEX_BITS;
const PENDING_RESERVED = 1 << 16;
const SEARCHED_COMMANDS_MAX = 32;

/**
 * - `held`: waiting in its shard's route to the leader (routing/shard-route.ts). A new command starts in this state.
 * - `sent`: in flight on that route.
 * - `local`: a read that bypassed the route, for a follower on this node or on a neighbor (routing/local-reads.ts).
 * - `queued`: held by its client's queue, outside of any route.
 * - `transaction`: running as a cross-shard transaction.
 * - `detached`: a read that has run, and whose long result is being fetched. Its route no longer waits for it.
 */
export const PendingState = {
  free: 0,
  held: 1,
  sent: 2,
  local: 3,
  queued: 4,
  transaction: 5,
  detached: 6,
} as const;
export type PendingState = (typeof PendingState)[keyof typeof PendingState];

function isHeldByQueue(state: number): boolean {
  return state === PendingState.queued || state === PendingState.transaction;
}

/** Bit flags for a write. */
export const Mark = {
  /** The write is never sent without a session. */
  needsSession: 1,
  /** The write is a plain pop, such as LPOP, which can be undone. Moves, scripts and stream reads can't be. */
  pop: 2,
  /** The caller waits for the outcome even after the deadline. See `AWAITS_OUTCOME` in request.ts. */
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
   * The command may use a key that its shard doesn't serve, because the shard is sealed or the command is a script's
   * trial (routing/script-trials.ts). The client's later requests wait for it. Reads get this mark too.
   */
  mayBeResent: 64,
  /** The command waits for its client to read earlier replies, or for a large command's copy. Reads get this mark too. */
  waitsForClient: 128,
  /** The command has been counted as a hit of one of its shard's limits. */
  hasHitLimit: 256,
  /** The attempt in flight has run, and its long result is being fetched. Reads get this mark too. */
  fetching: 512,
  /** The request uses the session of a resumable connection instead of the node's. Reads get this mark too. */
  tagged: 1024,
  /** See `GatewayClient.keepsOrder`. Reads get this mark too. */
  inOrder: 2048,
  /** See `Request.isRepeat`. Reads get this mark too. */
  repeat: 16384,
} as const;

/** The node's session in one shard (sessions/sessions.ts), or a resumable connection's. */
interface WriteSession {
  append(w: ByteWriter, sequence: number, bytes: Uint8Array, start: number, end: number): void;
  /** Marks the write as no longer awaiting a response. */
  end(sequence: number): void;
  keepAlive(): void;
}

/**
 * A command is an index into parallel arrays, so it needs no object.
 *
 * A handle is index + generation * 2^20, and the generation increases each time the index is freed. A response that arrives
 * after the deadline therefore has an outdated handle, and is dropped.
 */
export class PendingTable {
  private readonly queueIds = new QueueIds();
  private capacity = 1024;
  private clients: (GatewayClient | null)[] = [];
  /** Not a `Float64Array`, whose elements V8 treats as doubles wherever they go. */
  private readonly tokens: number[] = [];
  private shards = new Int32Array(this.capacity);
  private states = new Uint8Array(this.capacity);
  /**
   * Each command's flags (replication/group/commands.ts): `write`, or a read's requested flags. `readInLog` is added
   * once a read is sent through the log.
   */
  private readonly flags: number[] = [];
  private deadlines = new Float64Array(this.capacity);
  /** See `Request.deadlineMax` and `Request.renewalMs`. */
  private deadlinesMax = new Float64Array(this.capacity);
  private renewalsMs = new Float64Array(this.capacity);
  /** The time that is added to the deadline while the write may be running. 0 unless it has waited for room. */
  private reservedMs = new Float64Array(this.capacity);
  private sequences = new Float64Array(this.capacity);
  private generations = new Float64Array(this.capacity);
  private sizes = new Int32Array(this.capacity);
  private targets = new Int32Array(this.capacity);
  /** The forwarder's ID of each read that is at a neighbor. */
  private forwardIds = new Int32Array(this.capacity);
  /** Each write's sequence in the node's own session, or 0 if it has none. */
  private readonly sessionSequences: number[] = [];
  /** See `Request.commandNumber` and `Request.shape`. They are valid only with `Mark.tagged`. */
  private commandNumbers = new Float64Array(this.capacity);
  private shapes = new Int32Array(this.capacity);
  private sessions: (WriteSession | null)[] = [];
  /** Copies of session writes that may have to be resent or undone, as they were before being wrapped in a session. */
  private commands: (Uint8Array | null)[] = [];
  private marks = new Uint16Array(this.capacity);
  /** The view and slot by which each command was routed. A command without a view is never rerouted. */
  private views: (ShardView | null)[] = [];
  private slots = new Int32Array(this.capacity);
  /** Each queue's commands form a linked list, so a closed connection's commands are found without a scan. */
  private nextOfClient = new Int32Array(this.capacity);
  private previousOfClient = new Int32Array(this.capacity);
  /** See `Request.home`. */
  private readonly homes = new Map<number, Home>();
  private readonly freeIndexes: number[] = [];
  private used = 0;
  /** The number of pending commands, and their total size. */
  count = 0;
  bytes = 0;
  /** The same, with at most `SMALL_COMMAND_BYTES` for each command. */
  cappedBytes = 0;

  /** True if no index is free, so new commands must be rejected. */
  get full(): boolean {
    return this.count >= PENDING_MAX;
  }

  /**
   * True if front ends should stop submitting. The remaining indexes are reserved for the rest of any multi-part commands
   * that have already started.
   */
  get nearlyFull(): boolean {
    return this.count >= PENDING_MAX - PENDING_RESERVED;
  }

  /** Adds a command, and returns its index. `flags` replaces the request's flags. */
  add(client: GatewayClient, request: Request, shard: GroupId, flags: number, sequence: number): number {
    const bytes = request.end - request.start;
    let pendingIndex = this.freeIndexes.pop();
    if (pendingIndex === undefined) {
      assert(this.used < PENDING_MAX, 'pending table is full');
      if (this.used === this.capacity) this.grow();
      pendingIndex = this.used++;
    }
    this.clients[pendingIndex] = client;
    this.link(pendingIndex, client);
    this.tokens[pendingIndex] = request.token;
    this.shards[pendingIndex] = shard;
    this.states[pendingIndex] = PendingState.held;
    this.flags[pendingIndex] = flags;
    this.deadlines[pendingIndex] = request.deadline;
    this.deadlinesMax[pendingIndex] = request.deadlineMax;
    this.renewalsMs[pendingIndex] = request.renewalMs;
    this.reservedMs[pendingIndex] = 0;
    this.sequences[pendingIndex] = sequence;
    this.sizes[pendingIndex] = bytes;
    this.targets[pendingIndex] = 0;
    this.sessionSequences[pendingIndex] = 0;
    this.sessions[pendingIndex] = this.commands[pendingIndex] = this.views[pendingIndex] = null;
    this.marks[pendingIndex] = request.isRepeat ? Mark.repeat : 0;
    if (request.commandNumber !== 0) {
      this.marks[pendingIndex] = hasFlag(flags, CommandFlag.write)
        ? Mark.tagged
        : Mark.tagged | Mark.needsSession;
      this.commandNumbers[pendingIndex] = request.commandNumber;
      this.shapes[pendingIndex] = request.shape;
    }
    if (request.home !== null) this.homes.set(pendingIndex, request.home);
    this.count++;
    this.bytes += bytes;
    this.cappedBytes += Math.min(bytes, SMALL_COMMAND_BYTES);
    client.queue.add(shard, isInLog(flags));
    if (hasFlag(flags, CommandFlag.write)) client.queue.writes++;
    return pendingIndex;
  }

  /** Whether the command is repeated or is a write that returns data, and its client has no room for the reply. */
  lacksRoomForReply(pendingIndex: number): boolean {
    return (
      this.has(pendingIndex, Mark.needsSession | Mark.repeat) &&
      this.clientOf(pendingIndex).window?.hasRoomFor(this.tokenOf(pendingIndex)) === false
    );
  }

  /** Returns the handle's index, or -1 if the command has already finished. */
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
    assert(this.states[pendingIndex] !== PendingState.free, 'a command was freed twice');
    const client = this.clients[pendingIndex] as GatewayClient;
    client.queue.remove(this.shardOf(pendingIndex), isInLog(this.flagsOf(pendingIndex)));
    if (this.isWrite(pendingIndex)) client.queue.writes--;
    else if (isHeldByQueue(this.stateOf(pendingIndex)))
      client.queue.countHeld(this.shardOf(pendingIndex), -1);
    else this.leaveLocal(pendingIndex);
    if (this.homes.size > 0) this.homes.delete(pendingIndex);
    this.count--;
    const bytes = this.sizes[pendingIndex] as number;
    this.bytes -= bytes;
    this.cappedBytes -= Math.min(bytes, SMALL_COMMAND_BYTES);
    this.unlink(pendingIndex, client);
    this.clients[pendingIndex] = this.commands[pendingIndex] = this.views[pendingIndex] = null;
    this.states[pendingIndex] = PendingState.free;
    this.renewHandle(pendingIndex);
    this.freeIndexes.push(pendingIndex);
  }

  /** Gives the command a new handle, so that responses for the old handle are dropped. */
  renewHandle(pendingIndex: number): void {
    this.generations[pendingIndex] = ((this.generations[pendingIndex] as number) + 1) >>> 0;
  }

  /** Redirects the result to another client with the same queue. */
  setClient(pendingIndex: number, client: GatewayClient): void {
    assert(client.queue === this.queueOf(pendingIndex), 'a request was given to a client of another queue');
    this.clients[pendingIndex] = client;
  }

  /** Redirects the write's result to another client. */
  moveTo(pendingIndex: number, client: GatewayClient): void {
    const former = this.clientOf(pendingIndex);
    former.queue.remove(this.shardOf(pendingIndex), true);
    this.unlink(pendingIndex, former);
    this.clients[pendingIndex] = client;
    this.link(pendingIndex, client);
    client.queue.add(this.shardOf(pendingIndex), true);
    if (!this.isWrite(pendingIndex)) return;
    former.queue.writes--;
    client.queue.writes++;
  }

  /**
   * Marks a read as going through the log. Its connection's later commands must then wait for it as they would for a
   * write.
   */
  setReadInLog(pendingIndex: number): void {
    const flags = this.flagsOf(pendingIndex);
    if (isInLog(flags)) return;
    this.flags[pendingIndex] = withFlag(flags, CommandFlag.readInLog);
    const client = this.clients[pendingIndex] as GatewayClient;
    client.queue.remove(this.shardOf(pendingIndex), false);
    client.queue.add(this.shardOf(pendingIndex), true);
  }

  /** Its client has a queue ID afterward. */
  setSent(pendingIndex: number, target: NodeId): void {
    assert(this.states[pendingIndex] === PendingState.held, 'only a command in its route can be sent');
    const queue = this.queueOf(pendingIndex);
    if (!queue.isUsingId) this.queueIds.take(queue);
    this.states[pendingIndex] = PendingState.sent;
    this.targets[pendingIndex] = target;
  }

  /** Its client has a queue ID afterward. */
  setLocal(pendingIndex: number, target: NodeId): void {
    assert(
      this.states[pendingIndex] === PendingState.held && !this.isWrite(pendingIndex),
      'only a new read can bypass its route',
    );
    const queue = this.queueOf(pendingIndex);
    if (!queue.isUsingId) this.queueIds.take(queue);
    queue.countLocal(this.shardOf(pendingIndex), 1);
    this.states[pendingIndex] = PendingState.local;
    this.targets[pendingIndex] = target;
  }

  /** Records that a local read has been sent to a neighbor. */
  setAtNeighbor(pendingIndex: number, neighbor: NodeId, forwardId: number): void {
    this.targets[pendingIndex] = neighbor;
    this.forwardIds[pendingIndex] = forwardId;
  }

  /** `nodeId` is this node's ID. */
  isAtNeighbor(pendingIndex: number, nodeId: NodeId): boolean {
    return this.states[pendingIndex] === PendingState.local && this.targets[pendingIndex] !== nodeId;
  }

  /** Later reads overtake one whose long result is being fetched. It must not run again after them. */
  isOvertaken(pendingIndex: number): boolean {
    return (
      this.has(pendingIndex, Mark.fetching) &&
      this.queueOf(pendingIndex).lastRepliedSequence > this.sequenceOf(pendingIndex)
    );
  }

  forwardIdOf(pendingIndex: number): number {
    return (this.forwardIds[pendingIndex] as number) >>> 0;
  }

  private leaveLocal(pendingIndex: number): void {
    if (this.states[pendingIndex] === PendingState.local)
      this.queueOf(pendingIndex).countLocal(this.shardOf(pendingIndex), -1);
  }

  flagsOf(pendingIndex: number): number {
    return this.flags[pendingIndex] as number;
  }

  /** From now on, a stale read must see all acknowledged writes. */
  setLinearizable(pendingIndex: number): void {
    if (consistencyOf(this.flagsOf(pendingIndex)) === Consistency.stale)
      this.flags[pendingIndex] = Consistency.linearizable;
  }

  setHeld(pendingIndex: number): void {
    const state = this.states[pendingIndex];
    assert(
      state === PendingState.sent || state === PendingState.local,
      'only a command in flight can return to its route',
    );
    this.leaveLocal(pendingIndex);
    this.states[pendingIndex] = PendingState.held;
    this.unmark(pendingIndex, Mark.fetching);
  }

  setDetached(pendingIndex: number): void {
    this.leaveLocal(pendingIndex);
    this.states[pendingIndex] = PendingState.detached;
  }

  setQueued(pendingIndex: number): void {
    assert(this.stateOf(pendingIndex) < PendingState.queued, 'a command was queued twice');
    assert(!this.has(pendingIndex, Mark.inDoubt), 'a write that may have been applied must not be rerouted');
    this.leaveLocal(pendingIndex);
    if (!this.isWrite(pendingIndex)) this.queueOf(pendingIndex).countHeld(this.shardOf(pendingIndex), 1);
    this.states[pendingIndex] = PendingState.queued;
  }

  /** A write is in doubt until `endTransaction`. */
  beginTransaction(pendingIndex: number): void {
    assert(
      this.states[pendingIndex] === PendingState.queued,
      'only a queued request can start a transaction',
    );
    this.states[pendingIndex] = PendingState.transaction;
    if (this.isWrite(pendingIndex)) this.mark(pendingIndex, Mark.inDoubt);
  }

  endTransaction(pendingIndex: number): void {
    assert(this.states[pendingIndex] === PendingState.transaction, 'the request is not in a transaction');
    this.states[pendingIndex] = PendingState.queued;
    this.unmark(pendingIndex, Mark.inDoubt);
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

  commandNumberOf(pendingIndex: number): number {
    return this.has(pendingIndex, Mark.tagged) ? (this.commandNumbers[pendingIndex] as number) : 0;
  }

  homeOf(pendingIndex: number): Home | null {
    return this.homes.size === 0 ? null : (this.homes.get(pendingIndex) ?? null);
  }

  shapeOf(pendingIndex: number): number {
    return this.shapes[pendingIndex] as number;
  }

  /** Only for a request with `Mark.tagged`. */
  connectionOf(pendingIndex: number, shard = this.shardOf(pendingIndex)): ReturnType<QueueSession['in']> {
    return must(this.queueOf(pendingIndex).session, "a resumable connection's session").in(shard);
  }

  /** Lets a read run without a stored reply. */
  untag(pendingIndex: number): void {
    this.queueOf(pendingIndex).session?.onUnstored(this.commandNumberOf(pendingIndex));
    this.unmark(pendingIndex, Mark.tagged | Mark.needsSession);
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

  /** Whether the command has any of these marks. */
  has(pendingIndex: number, marks: number): boolean {
    return ((this.marks[pendingIndex] as number) & marks) !== 0;
  }

  mark(pendingIndex: number, marks: number): void {
    this.marks[pendingIndex] = (this.marks[pendingIndex] as number) | marks;
  }

  unmark(pendingIndex: number, marks: number): void {
    this.marks[pendingIndex] = (this.marks[pendingIndex] as number) & ~marks;
  }

  /** Whether the same client may have an earlier pending command for the same shard. */
  mayFollowOnShard(pendingIndex: number): boolean {
    const shard = this.shardOf(pendingIndex);
    let older = this.olderOf(pendingIndex);
    for (let left = SEARCHED_COMMANDS_MAX; older >= 0 && left > 0; left--) {
      // A command that isn't in flight may be about to change its shard.
      if (this.shardOf(older) === shard || this.stateOf(older) !== PendingState.sent) return true;
      older = this.olderOf(older);
    }
    return older >= 0;
  }

  /** Returns the index of the same client's previous command, or -1 if there is none. */
  olderOf(pendingIndex: number): number {
    return this.nextOfClient[pendingIndex] as number;
  }

  /** All commands have indexes below this one. */
  get indexEnd(): number {
    return this.used;
  }

  clientOf(pendingIndex: number): GatewayClient {
    return this.clients[pendingIndex] as GatewayClient;
  }

  queueOf(pendingIndex: number): ClientQueue {
    return this.clientOf(pendingIndex).queue;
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

  // The rule for these is in replies/deadline.ts.

  deadlineOf(pendingIndex: number): MonoMs {
    const deadline = this.deadlines[pendingIndex] as number;
    const reservedMs = this.reservedMsOf(pendingIndex);
    if (reservedMs === 0) return deadline;
    const mayBeRunning =
      this.states[pendingIndex] === PendingState.sent || this.has(pendingIndex, Mark.inDoubt);
    if (!mayBeRunning) return deadline;
    return Math.max(deadline, Math.min(deadline + reservedMs, this.deadlineMaxOf(pendingIndex)));
  }

  raiseDeadline(pendingIndex: number, deadline: MonoMs): void {
    if (deadline > (this.deadlines[pendingIndex] as number)) this.deadlines[pendingIndex] = deadline;
  }

  moveDeadline(pendingIndex: number, byMs: number): void {
    this.deadlines[pendingIndex] = (this.deadlines[pendingIndex] as number) + byMs;
  }

  /** Gives a write whose caller's deadline no longer matters a new one. */
  replaceDeadline(pendingIndex: number, deadline: MonoMs): void {
    this.deadlines[pendingIndex] = deadline;
    this.deadlinesMax[pendingIndex] = Infinity;
    this.reservedMs[pendingIndex] = 0;
  }

  deadlineMaxOf(pendingIndex: number): MonoMs {
    return this.deadlinesMax[pendingIndex] as number;
  }

  raiseDeadlineMax(pendingIndex: number, deadline: MonoMs): void {
    if (deadline > this.deadlineMaxOf(pendingIndex)) this.deadlinesMax[pendingIndex] = deadline;
  }

  renewalMsOf(pendingIndex: number): number {
    return this.renewalsMs[pendingIndex] as number;
  }

  reservedMsOf(pendingIndex: number): number {
    return this.reservedMs[pendingIndex] as number;
  }

  reserve(pendingIndex: number, ms: number): void {
    this.reservedMs[pendingIndex] = ms;
  }

  sequenceOf(pendingIndex: number): number {
    return this.sequences[pendingIndex] as number;
  }

  targetOf(pendingIndex: number): NodeId {
    return this.targets[pendingIndex] as number;
  }

  private link(pendingIndex: number, client: GatewayClient): void {
    const { queue } = client;
    const next = queue.newestIndex;
    this.nextOfClient[pendingIndex] = next;
    this.previousOfClient[pendingIndex] = -1;
    if (next >= 0) this.previousOfClient[next] = pendingIndex;
    queue.newestIndex = pendingIndex;
  }

  private unlink(pendingIndex: number, client: GatewayClient): void {
    const next = this.nextOfClient[pendingIndex] as number;
    const previous = this.previousOfClient[pendingIndex] as number;
    if (next >= 0) this.previousOfClient[next] = previous;
    if (previous >= 0) this.nextOfClient[previous] = next;
    else client.queue.newestIndex = next;
    if (client.queue.newestIndex < 0 && client.queue.isUsingId) this.queueIds.release(client.queue);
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
    this.deadlines = f64(this.deadlines);
    this.deadlinesMax = f64(this.deadlinesMax);
    this.renewalsMs = f64(this.renewalsMs);
    this.reservedMs = f64(this.reservedMs);
    this.sequences = f64(this.sequences);
    this.forwardIds = i32(this.forwardIds);
    const marks = new Uint16Array(this.capacity);
    marks.set(this.marks);
    this.marks = marks;
    this.generations = f64(this.generations);
    this.sizes = i32(this.sizes);
    this.commandNumbers = f64(this.commandNumbers);
    this.shapes = i32(this.shapes);
    this.shards = i32(this.shards);
    this.targets = i32(this.targets);
    this.slots = i32(this.slots);
    this.nextOfClient = i32(this.nextOfClient);
    this.previousOfClient = i32(this.previousOfClient);
    this.states = u8(this.states);
  }
}
