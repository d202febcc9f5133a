/**
 * The windows of gRPC and HTTP clients, which get each reply as soon as it is ready (window.ts). All calls of a connection
 * share its room. A repeated request waits for room in its shard's route, as a write does, and so keeps its deadline.
 *
 * Invariant: a client's requests on one shard take effect in order. So a read is repeated only if no later request on its
 * shard is a write or has been answered, and the later reads on that shard are then repeated too.
 */
import {
  assert,
  ByteWriter,
  copyBytes,
  WRITE_GRACE_MS,
  type ByteReader,
  type GroupId,
  type MemoryAccount,
  type MemoryConsumer,
} from '../../../foundation/base/index.js';
import { Taking, takingOf } from '../../../shard/kv/index.js';
import type { CallerOutput } from '../../../foundation/ports/index.js';
import {
  hasSession,
  heldBytesOf,
  isWriteOp,
  Op,
  operandsAt,
  putFailed,
  Tag,
} from '../../../shard/protocol/index.js';
import { resultOf } from '../fan-out/results.js';
import { Request, type GatewayClient, type ReplyRoom } from '../request.js';
import { ReplyState, transition } from './reply-state.js';
import {
  OVERFLOW_RATIO,
  ReplyWindow,
  type SliceEncoder,
  type SliceState,
  type WindowDeps,
  type WindowLimits,
} from './window.js';

/** The fraction of `limits.outputBytesMax` that the unread replies may use. */
const ROOM_SHARE = 1 / 2;
/** Below this fraction, a reply of any size fits. */
const EMPTY_SHARE = 1 / 32;
/** A result up to this size always fits. An error would take about as much space. */
const SHORT_RESULT_BYTES_MAX = 1024;
/** A longer command's buffer is released with its reply, and so are more records than this after an idle time. */
const IDLE_COMMAND_BYTES_MAX = 1024;
const IDLE_REPLIES_MAX = 256;
const IDLE_MS = 1000;
/** Shards share this many pairs of lanes. */
const LANE_COUNT = 64;
/** Reads to repeat hold back all of their client's requests, so they fail if their shard sends no result for this long. */
const STALL_MS = 500;

const NO_ROOM = resultOf((w) =>
  putFailed(w, 'OVERLOADED', 'the client has too many unread replies; read them, then retry', 0),
);
const STORED_REPLY_LOST = resultOf((w) =>
  putFailed(
    w,
    'OUTCOME_UNKNOWN',
    'the reply could not be fetched: retry the write with the same sequence',
    0,
  ),
);

/** The room that the windows of each connection have reserved for repeated requests. */
const RESERVED_BYTES = new WeakMap<CallerOutput, number>();

/** What a window knows of its client's output. A call that has only one reply needs only `connection`. */
export interface ClientOutput {
  /** Undefined if the connection buffers nothing. */
  readonly connection: CallerOutput | undefined;
  /** The size of the replies that have been encoded, and that the client hasn't read. */
  readonly unsentBytes?: number;
  /** Whether the client has to read before more can be written. */
  readonly isFull?: boolean;
  /** Asks for a turn. */
  readonly wake?: () => void;
  /** Closes the client, because it holds too much of the node's memory. */
  evict?(): void;
}

/** The room and the memory of one call or stream. */
abstract class SharedWindow<Long extends SliceEncoder> extends ReplyWindow<Long> implements MemoryConsumer {
  readProgress = 0;
  protected reservedBytes = 0;
  /** The connection accounts for the messages that have been written. */
  private readonly account: MemoryAccount;

  constructor(
    deps: WindowDeps,
    protected readonly limits: WindowLimits,
    protected readonly output: ClientOutput,
  ) {
    super(deps, output.wake ?? ignore);
    this.account = deps.memory.account(this);
  }

  /** Long replies have room of their own, so that other replies can pass them. */
  protected usedShare(isLong: boolean): number {
    const { connection, unsentBytes = 0 } = this.output;
    const { outputBytesMax } = this.limits;
    const reservedBytes =
      connection === undefined ? this.reservedBytes : (RESERVED_BYTES.get(connection) ?? 0);
    if (isLong) return (this.longBytes + reservedBytes) / outputBytesMax;
    return (
      Math.max(unsentBytes / outputBytesMax, connection?.fillRatio ?? 0) + reservedBytes / outputBytesMax
    );
  }

  hasRoomForRead(bytes: number, isLong = false): boolean {
    if (bytes <= SHORT_RESULT_BYTES_MAX) return true;
    const share = this.usedShare(isLong);
    if (share > EMPTY_SHARE && share + bytes / this.limits.outputBytesMax > ROOM_SHARE) return false;
    if (this.deps.memory.admits(bytes)) return true;
    this.deps.memory.waitForRoom(bytes, ignore);
    return false;
  }

  protected hasRoomForWrite(): boolean {
    const share = this.usedShare(false) + this.longBytes / this.limits.outputBytesMax;
    return share <= ROOM_SHARE && !this.deps.memory.isFull;
  }

  /** `bytes` is negative to release room. This evicts nobody, because the gateway may be about to send a request. */
  protected reserve(bytes: number): void {
    const { connection } = this.output;
    this.reservedBytes += bytes;
    if (connection !== undefined)
      RESERVED_BYTES.set(connection, (RESERVED_BYTES.get(connection) ?? 0) + bytes);
    this.reportMemory(false);
  }

  /** Submits a copy of a request whose result was dropped. That result counts as progress for its deadline. */
  protected resubmit(client: GatewayClient, request: Request, command: Uint8Array): void {
    const { clock, gateway } = this.deps;
    request.bytes = command;
    request.end = command.length;
    request.deadline = Math.min(request.deadlineMax, clock.monoMs() + this.limits.requestTimeoutMs);
    gateway.submit(client, request);
  }

  protected reportMemory(mayEvict: boolean): void {
    this.account.set(this.longBytes + this.reservedBytes, mayEvict);
  }

  get graceMs(): number {
    return this.output.isFull === true ? WRITE_GRACE_MS : Infinity;
  }

  evict(): void {
    this.output.evict?.();
  }

  override close(): void {
    super.close();
    if (this.reservedBytes > 0) this.reserve(-this.reservedBytes);
    this.account.close();
  }
}

/**
 * - `read`: it may be repeated.
 * - `once`: a read that is never repeated here.
 * - `stored`: a write in its client's own session. If it returns data from one shard, its stored reply can be fetched again.
 * - `write`: any other write. Its reply may be the only copy of its data.
 */
const Kind = { read: 0, once: 1, stored: 2, write: 3 } as const;
type Kind = (typeof Kind)[keyof typeof Kind];

/** The order of a client's requests on one shard. */
class Lane {
  /** The number of requests in the gateway. */
  pendingCount = 0;
  /** The highest sequence of any write, or of any read that has been answered. */
  passedSequence = 0;
  /** The reads to repeat, and the lowest of their sequences. */
  toRepeat: Reply[] = [];
  firstToRepeat = Infinity;
}

/** One reply. The record is reused for the next reply with the same token, so that a request needs no object. */
class Reply {
  state: ReplyState = ReplyState.none;
  kind: Kind = Kind.write;
  sequence = 0;
  /** Null if the request isn't ordered with others. */
  lane: Lane | null = null;
  /** The request that repeats it. Its bytes are in `command`, which is empty if it can't be repeated. */
  readonly request = new Request();
  command = new ByteWriter(64);
  /** Null for a blocking command. */
  client: GatewayClient | null = null;
  routingVersion = 0;
  /** The size of the dropped result, and whether it was long. The size is 0 unless the request is being repeated. */
  droppedBytes = 0;
  isLong = false;

  moveTo(state: ReplyState): void {
    this.state = transition(this.state, state);
  }
}

export interface UnorderedEncoder<Long> {
  /** Sends the reply. `bytes` are valid only during the call. */
  encode(token: number, bytes: Uint8Array, start: number, end: number): void;
  /** Called while no reply is pending, after many have been. Tokens should then start from 0 again. */
  releaseTokens?(): void;
  /** Whether a long result that begins with this tag may be sent in slices. */
  acceptsSlices?(token: number, tag: number): boolean;
  /** Replaces `encode` for such a result. */
  encodeLong?(token: number, result: ByteReader): Long;
}

/** Tokens are small integers, which the front end may reuse once their replies have been encoded. */
export class UnorderedWindow<Long extends SliceEncoder> extends SharedWindow<Long> implements ReplyRoom {
  private replies: Reply[] = [];
  private readonly lanes: (Lane | undefined)[] = [];
  private count = 0;
  private toRepeatCount = 0;
  private lastSequence = 0;
  private isReleasingSoon = false;

  constructor(
    deps: WindowDeps,
    limits: WindowLimits,
    output: ClientOutput,
    private readonly encoder: UnorderedEncoder<Long>,
  ) {
    super(deps, limits, output);
  }

  /** If true, nothing may be submitted, because it could overtake a read to repeat. `wake` is called afterward. */
  get holdsBackCommands(): boolean {
    return this.toRepeatCount > 0;
  }

  /**
   * Submits a request. `shard` is the shard that it goes to, or negative if it isn't ordered with other requests. An independent
   * read is ordered only with other such reads.
   */
  submit(client: GatewayClient, request: Request, shard: GroupId, isIndependent = false): void {
    const { bytes, start, end } = request;
    const isWrite = isWriteOp(bytes[start] as number);
    const writeKind = hasSession(bytes, start) ? Kind.stored : Kind.write;
    const reply = this.add(request.token, isWrite ? writeKind : Kind.read);
    reply.client = client;
    const lane = (reply.lane =
      shard < 0 ? null : (this.lanes[2 * (shard % LANE_COUNT) + Number(isIndependent)] ??= new Lane()));
    if (lane !== null) {
      assert(lane.toRepeat.length === 0, 'a request overtook a read to repeat');
      lane.pendingCount++;
      if (isWrite) lane.passedSequence = reply.sequence;
    }
    if (!isWrite) this.keep(reply, request, end);
    else if (lane !== null && writeKind === Kind.stored && returnsData(bytes, start, end)) {
      this.keep(reply, request, operandsAt(bytes, start));
      reply.command.buffer[0] = Op.resolve;
      reply.request.toShard(shard);
    }
    this.deps.gateway.submit(client, request);
  }

  /** Replaces `submit` for a blocking command, which is a gateway client of its own. */
  expect(token: number, isWrite: boolean): void {
    this.add(token, isWrite ? Kind.write : Kind.once).lane = null;
  }

  private add(token: number, kind: Kind): Reply {
    const reply = (this.replies[token] ??= new Reply());
    reply.moveTo(ReplyState.waiting);
    reply.kind = kind;
    reply.command.reset();
    reply.sequence = ++this.lastSequence;
    this.count++;
    return reply;
  }

  private keep(reply: Reply, request: Request, end: number): void {
    reply.command.bytes(request.bytes, request.start, end);
    reply.request.repeating(request);
    reply.routingVersion = this.deps.map().routingVersion;
  }

  hasRoomFor(token: number): boolean {
    const reply = this.replies[token] as Reply;
    if (reply.droppedBytes === 0) return this.hasRoomForWrite();
    if (reply.state !== ReplyState.delayed) return true;
    if (!this.hasRoomForRead(reply.droppedBytes, reply.isLong)) return false;
    reply.moveTo(ReplyState.waiting);
    this.reserve(reply.droppedBytes);
    return true;
  }

  hasRoomForElements(): boolean {
    return (this.pops?.unconfirmedBytes ?? 0) <= this.limits.outputBytesMax && this.hasRoomForWrite();
  }

  /** Decides what becomes of a result. */
  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    const { encoder } = this;
    const reply = this.replies[token] as Reply;
    const { lane, kind } = reply;
    const tag = bytes[start] as number;
    const isStoredLost =
      kind === Kind.stored && reply.droppedBytes > 0 && (tag === Tag.failed || tag === Tag.error);
    const reservedBytes = reply.droppedBytes === 0 ? 0 : this.endRepeat(reply);
    const size = heldBytesOf(bytes, start, end);
    const isLong =
      this.deps.streams.isLong(bytes, start, end) && encoder.acceptsSlices?.(token, tag) === true;
    const fits = size <= reservedBytes || this.fits(kind, size, isLong);
    const isRead = kind === Kind.read && tag !== Tag.failed;
    const isBehind = isRead && lane !== null && lane.firstToRepeat < reply.sequence;
    if (lane !== null) lane.pendingCount--;
    if (fits && !isBehind) {
      if (isRead && lane !== null) lane.passedSequence = Math.max(lane.passedSequence, reply.sequence);
      if (isLong) this.beginLong(reply, token, bytes, start, end);
      else if (isStoredLost) this.end(reply, token, STORED_REPLY_LOST, 0, STORED_REPLY_LOST.length);
      else this.end(reply, token, bytes, start, end);
    } else {
      this.deps.streams.discard(bytes, start);
      if (isBehind || this.canRepeat(reply)) this.repeatLater(reply, size, isLong);
      else if (kind === Kind.stored) this.end(reply, token, STORED_REPLY_LOST, 0, STORED_REPLY_LOST.length);
      else this.end(reply, token, NO_ROOM, 0, NO_ROOM.length);
    }
    if (this.toRepeatCount > 0 && lane?.pendingCount === 0) this.repeatAll(lane);
  }

  /** A client could fill the node's memory by sending one write in its session many times, so stored replies have a limit. */
  private fits(kind: Kind, bytes: number, isLong: boolean): boolean {
    if (kind === Kind.write || bytes <= SHORT_RESULT_BYTES_MAX) return true;
    return kind === Kind.stored
      ? this.usedShare(isLong) <= OVERFLOW_RATIO
      : this.hasRoomForRead(bytes, isLong);
  }

  private end(reply: Reply, token: number, bytes: Uint8Array, start: number, end: number): void {
    this.remove(reply);
    this.encoder.encode(token, bytes, start, end);
  }

  private remove(reply: Reply): void {
    reply.moveTo(ReplyState.none);
    reply.client = null;
    if (reply.command.buffer.length > IDLE_COMMAND_BYTES_MAX) reply.command = new ByteWriter(64);
    if (--this.count === 0 && this.replies.length > IDLE_REPLIES_MAX && !this.isReleasingSoon)
      this.releaseSoon();
  }

  private releaseSoon(): void {
    this.isReleasingSoon = true;
    this.deps.timers.after(IDLE_MS, () => {
      this.isReleasingSoon = false;
      if (this.count > 0) return;
      this.replies = [];
      this.encoder.releaseTokens?.();
    });
  }

  // Repeating requests.

  /** If keys have moved, a later request on the same key may be in another lane. */
  private canRepeat({ kind, command, lane, sequence, routingVersion }: Reply): boolean {
    if (kind !== Kind.read) return command.length > 0;
    return (
      lane === null || (lane.passedSequence < sequence && routingVersion === this.deps.map().routingVersion)
    );
  }

  private repeatLater(reply: Reply, bytes: number, isLong: boolean): void {
    const { lane } = reply;
    reply.moveTo(ReplyState.toRepeat);
    reply.droppedBytes = bytes;
    reply.isLong = isLong;
    if (lane === null || reply.kind === Kind.stored) return this.repeat(reply);
    if (lane.toRepeat.push(reply) === 1 && lane.pendingCount > 0) this.failIfStalled(lane);
    lane.firstToRepeat = Math.min(lane.firstToRepeat, reply.sequence);
    this.toRepeatCount++;
  }

  /** Call this once the lane has no results in flight, which could show an older state than a repeated read. */
  private repeatAll(lane: Lane): void {
    for (const reply of this.takeToRepeat(lane)) this.repeat(reply);
  }

  private failIfStalled(lane: Lane): void {
    const { toRepeat, pendingCount } = lane;
    this.deps.timers.after(STALL_MS, () => {
      if (lane.toRepeat !== toRepeat || this.toRepeatCount === 0) return;
      if (lane.pendingCount < pendingCount || this.output.isFull === true) return this.failIfStalled(lane);
      for (const reply of this.takeToRepeat(lane)) {
        const { token } = reply.request;
        reply.droppedBytes = 0;
        reply.moveTo(ReplyState.waiting);
        // Encoding may close the window.
        if (this.replies[token] === reply) this.end(reply, token, NO_ROOM, 0, NO_ROOM.length);
      }
    });
  }

  private takeToRepeat(lane: Lane): Reply[] {
    const { toRepeat } = lane;
    lane.toRepeat = [];
    lane.firstToRepeat = Infinity;
    this.toRepeatCount -= toRepeat.length;
    this.wake();
    return toRepeat.sort((a, b) => a.sequence - b.sequence);
  }

  private repeat(reply: Reply): void {
    const { request, command, lane } = reply;
    reply.moveTo(ReplyState.delayed);
    if (lane !== null) lane.pendingCount++;
    this.resubmit(reply.client as GatewayClient, request, command.view());
  }

  /** Returns the room that was reserved for the result. A request that failed or was rerouted may have had none. */
  private endRepeat(reply: Reply): number {
    const reservedBytes = reply.state === ReplyState.delayed ? 0 : reply.droppedBytes;
    if (reservedBytes === 0) reply.moveTo(ReplyState.waiting);
    else this.reserve(-reservedBytes);
    reply.droppedBytes = 0;
    return reservedBytes;
  }

  // Long replies.

  private beginLong(reply: Reply, token: number, bytes: Uint8Array, start: number, end: number): void {
    reply.moveTo(ReplyState.long);
    const result = this.open(token, bytes, start, end);
    this.longOf(token).encoder = this.encoder.encodeLong?.(token, result) ?? null;
    this.reportMemory(true);
  }

  /** The encoders of the long replies, oldest first. */
  *longReplies(): Generator<Long, undefined> {
    for (const { encoder } of this.long?.values() ?? []) yield encoder as Long;
  }

  /** Fetches a long reply's next slice. Call this only while the output has room. */
  nextSlice(token: number): SliceState {
    return this.fetch(this.longOf(token));
  }

  override onSlice(token: number): void {
    this.readProgress++;
    super.onSlice(token);
    this.reportMemory(false);
  }

  /** Call this before sending a long reply's last slice, or the error that ends it. */
  endLong(token: number): void {
    this.readProgress++;
    this.dropLong(token);
    this.remove(this.replies[token] as Reply);
    this.reportMemory(false);
  }

  /** Also makes the gateway forget the requests that were submitted here. */
  override close(): void {
    this.replies.forEach(({ client }) => client !== null && this.deps.gateway.forget(client));
    super.close();
    this.replies = [];
    this.lanes.length = this.toRepeatCount = 0;
  }
}

export interface BatchEncoder {
  /** Keeps a result for the reply, and returns the size of all that it has kept. */
  keep(token: number, bytes: Uint8Array, start: number, end: number): number;
  /** Forgets the results, which will all arrive again. */
  restart(): void;
  /** Sends the reply. */
  finish(): void;
}

/** The window of a call that joins several results into one reply. Its requests are all reads, or all writes. */
export class BatchWindow extends SharedWindow<never> implements ReplyRoom {
  private readonly reads: { readonly request: Request; readonly command: Uint8Array }[] = [];
  private state: ReplyState = transition(ReplyState.none, ReplyState.waiting);
  private pendingCount = 0;
  private droppedBytes = 0;

  constructor(
    deps: WindowDeps,
    limits: WindowLimits,
    output: ClientOutput,
    private readonly client: GatewayClient & BatchEncoder,
  ) {
    super(deps, limits, output);
  }

  submit(request: Request): void {
    const { bytes, start, end } = request;
    if (!isWriteOp(bytes[start] as number))
      this.reads.push({ request: new Request().repeating(request), command: copyBytes(bytes, start, end) });
    this.pendingCount++;
    this.deps.gateway.submit(this.client, request);
  }

  hasRoomFor(): boolean {
    if (this.state !== ReplyState.delayed) return true;
    if (!this.hasRoomForRead(this.droppedBytes)) return false;
    this.state = transition(this.state, ReplyState.waiting);
    this.reserve(this.droppedBytes);
    return true;
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    const { reads, client: encoder, reservedBytes } = this;
    const keptBytes = encoder.keep(token, bytes, start, end);
    if (--this.pendingCount > 0) return;
    if (this.state === ReplyState.delayed) this.state = transition(this.state, ReplyState.waiting);
    if (reservedBytes > 0) this.reserve(-reservedBytes);
    if (reads.length === 0 || keptBytes <= reservedBytes || this.hasRoomForRead(keptBytes)) {
      this.state = transition(this.state, ReplyState.none);
      return encoder.finish();
    }
    this.state = transition(transition(this.state, ReplyState.toRepeat), ReplyState.delayed);
    this.droppedBytes = keptBytes;
    this.pendingCount = reads.length;
    encoder.restart();
    for (const { request, command } of reads) this.resubmit(this.client, request, command);
  }
}

function returnsData(bytes: Uint8Array, start: number, end: number): boolean {
  return bytes[start] === Op.resolve || takingOf(bytes, start, end) !== Taking.nothing;
}

function ignore(): void {
  // Nothing to do.
}
