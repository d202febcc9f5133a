/**
 * Runs the commands that other nodes forward to this node's shard leaders, and the reads that its neighbors forward to its
 * followers. It never forwards a command again, which could cause loops. If another node is the leader, a command for the
 * leader is rejected with that node's ID.
 *
 * Responses to the same node share a frame, which is sent at the end of the current turn of the replica loop
 * (src/replication/host). If the link is full, frames are buffered until it drains. If a third node relayed the
 * commands, the responses go back through that relay (relays.ts).
 */
import {
  ByteWriter,
  copyBytes,
  ScratchWriter,
  type ErrorReason,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import { ForwardResponseWriter, type ForwardedRequest } from '../../../replication/codec/index.js';
import { isInLog, type CommandSink, type CommandStages } from '../../../replication/group/index.js';
import type { ShardReplica } from '../../../replication/shard-replica/index.js';
import type { Host } from '../../../replication/host/index.js';
import { BUFFERED_RESULT_BYTES_MAX, completesWrites } from '../../../shard/kv/index.js';
import {
  isCoordinatorOp,
  isMarkerCall,
  hasTag,
  isWriteOp,
  Op,
  putFailed,
  Tag,
} from '../../../shard/protocol/index.js';
import { COPIED_FRAME_BYTES_MAX, type Tracer } from '../../../foundation/ports/index.js';
import { QUEUE_ID_COUNT } from '../client-queue.js';
import type { GatewayMetrics } from '../gateway-metrics.js';
import { CommandSpans, shardAttributes } from '../pending/command-spans.js';
import type { RequestKind, ResultSources } from '../streams/result-sources.js';
import { decodeHops, hopCountOf, isForFollower } from './shard-forwarder.js';
import { firstHop, type Relays } from './relays.js';

/** A request that has been forwarded more often than this is rejected. */
const HOPS_MAX = 3;
/** The limit on a peer's pending commands. Beyond it, commands are rejected with OVERLOADED. */
const PENDING_BYTES_MAX = 64 * 1024 * 1024;
/** A frame with several responses stays small enough for its buffer to be reused, with the last response's head. */
const FRAME_BYTES_MAX = COPIED_FRAME_BYTES_MAX - 64;
/**
 * The limit on responses buffered for a peer whose link is full. At half the limit, that peer's new commands are
 * rejected. Beyond the limit, a read with a long result is rejected too.
 */
const HELD_BYTES_MAX = 64 * 1024 * 1024;
/**
 * Beyond this limit, a write's long result is replaced with OUTCOME_UNKNOWN. The result is kept in the write's session,
 * where the sender looks it up. A shard bounds the results that it keeps, so it takes many shards or a client that
 * repeats one write to reach this limit.
 */
const HELD_BYTES_MAX_FOR_WRITES = 4 * HELD_BYTES_MAX;
/**
 * The limit on the results of reads that are held for fetching, which must also fit in the node's memory for clients. One
 * node may hold all parts of a cross-shard read.
 */
const HELD_BYTES_MAX_FOR_READS = BUFFERED_RESULT_BYTES_MAX;
/** A result up to this size is always sent, because an error wouldn't save much. */
const SHORT_RESULT_BYTES_MAX = 128;
/**
 * Pending commands are counted in units of this size. Each takes at least two units to account for its overhead. The
 * number is odd for a write, and even for a read.
 */
const UNIT_BYTES = 64;
/**
 * A pending command is identified by a token: `units * UNIT_FACTOR + request ID`. The token therefore shows how many
 * units to free when the command finishes.
 */
const UNIT_FACTOR = 4294967296;

/** Whether the replica is a follower that should get linearizable reads. */
export function servesReads(replica: ShardReplica, relays: Relays): boolean {
  // Commands can reach the leader through a relay, but Raft's messages can't.
  return replica.servesFollowerReads && relays.viaOf(replica.leaderNode) === 0;
}

export interface ForwardServerDeps {
  readonly host: Host;
  readonly relays: Relays;
  readonly sources: ResultSources;
  readonly metrics: GatewayMetrics;
  readonly tracer?: Tracer | undefined;
  readonly mapVersion: () => number;
  /** Returns the group's known leader, or 0. */
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly writeRejection: () => ErrorReason | null;
  /**
   * Whether the cluster is being restored. It is checked here too, because the forwarding node may not be aware of it
   * yet.
   */
  readonly isRestoring: () => boolean;
  readonly isShuttingDown: () => boolean;
}

/** The responses to one node, sent either directly or through one relay. */
class PeerReplies implements CommandSink {
  private readonly frame = new ScratchWriter();
  private readonly writer = new ForwardResponseWriter(this.frame.writer);
  private readonly scratch = new ByteWriter(128);
  private open = false;
  pendingUnits = 0;
  /** The time left for the command that is being submitted. */
  remainingMs = 0;
  /** The frames that are waiting for the link to drain, oldest first, and their total size. */
  private held: Uint8Array[] = [];
  heldBytes = 0;
  /**
   * True once the link has broken. Responses are then dropped, because the forwarding node may have restarted and
   * reused the request IDs.
   */
  private dead = false;
  readonly spans: CommandSpans | null;

  constructor(
    readonly node: NodeId,
    /** The relay, or 0. */
    readonly via: NodeId,
    private readonly server: ForwardServer,
    stages: CommandStages | null,
  ) {
    this.spans = stages === null ? null : new CommandSpans(this, stages);
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    this.spans?.onReply(token, bytes, start);
    const id = this.finish(token);
    const { sources } = this.server;
    const size = end - start;
    const isLong = size > sources.wholeBytesMax;
    const isWrite = ((token - id) / UNIT_FACTOR) % 2 === 1;
    const kind = isWrite ? 'write' : 'read';
    if (size <= SHORT_RESULT_BYTES_MAX || (!isLong && this.heldBytes <= HELD_BYTES_MAX))
      return this.addResult(id, kind, bytes, start, end);
    const heldBytes = this.heldBytes + (isLong ? sources.heldBytes[kind] : 0);
    const fits = isWrite
      ? heldBytes <= HELD_BYTES_MAX_FOR_WRITES
      : isLong && heldBytes <= HELD_BYTES_MAX_FOR_READS && sources.hasRoomFor(size);
    if (fits) return this.addResult(id, kind, bytes, start, end);
    this.server.onResultNotSent();
    this.reject(id, isWrite ? 'OUTCOME_UNKNOWN' : 'OVERLOADED', 0);
  }

  onRejected(token: number, reason: ErrorReason, leaderNode: NodeId): void {
    this.spans?.end(token, reason);
    this.reject(this.finish(token), reason, leaderNode);
  }

  deadlineOf(): MonoMs {
    return this.server.nowMs + this.remainingMs;
  }

  /** Counts a new command; returns its token. */
  take(id: number, bytes: number, isWrite: boolean): number {
    const units = ((2 + Math.floor(bytes / UNIT_BYTES)) & ~1) | (isWrite ? 1 : 0);
    this.pendingUnits += units;
    return units * UNIT_FACTOR + id;
  }

  /** Frees a finished command's units, and returns its request ID. */
  private finish(token: number): number {
    const id = token >>> 0;
    this.pendingUnits -= (token - id) / UNIT_FACTOR;
    return id;
  }

  reject(id: number, reason: ErrorReason, leaderNode: NodeId): void {
    this.scratch.reset();
    putFailed(this.scratch, reason, '', leaderNode);
    this.add(id, this.scratch.buffer, 0, this.scratch.length);
  }

  flush(): void {
    if (!this.open) return;
    this.open = false;
    const frame = this.writer.finish();
    if (this.held.length > 0 || !this.server.send(this.node, this.via, frame)) {
      // Keep a copy, because the writer reuses its buffer.
      this.held.push(copyBytes(frame));
      this.heldBytes += frame.length;
    }
    this.frame.release();
  }

  onLinkDown(): void {
    this.dead = true;
    this.open = false;
    this.frame.release();
  }

  /** Sends as many buffered frames as the link accepts. */
  onDrain(): void {
    let sent = 0;
    for (const frame of this.held) {
      if (!this.server.send(this.node, this.via, frame)) break;
      this.heldBytes -= frame.length;
      sent++;
    }
    this.held.splice(0, sent);
  }

  /** A long result stays here until the other node has fetched it, so that it doesn't hold up other responses. */
  private addResult(id: number, kind: RequestKind, bytes: Uint8Array, start: number, end: number): void {
    const { scratch, server } = this;
    const mayBeLong = bytes[start] !== Tag.failed && bytes[start] !== Tag.stream && !this.dead;
    if (end - start <= server.sources.wholeBytesMax || !mayBeLong) return this.add(id, bytes, start, end);
    scratch.reset();
    server.sources.openWhole(bytes.subarray(start, end), kind, scratch);
    this.add(id, scratch.buffer, 0, scratch.length);
  }

  private add(id: number, bytes: Uint8Array, start: number, end: number): void {
    if (this.dead) return;
    if (this.writer.bytes + end - start > FRAME_BYTES_MAX) this.flush();
    if (!this.open) {
      this.open = true;
      this.writer.begin(this.server.mapVersion());
      this.server.scheduleFlush();
    }
    this.writer.add(id, bytes, start, end);
  }
}

/**
 * Combines a node's ID and its relay's ID into one numeric key. IDs count up from 1, so the key stays a safe integer.
 */
const VIA_FACTOR = 2 ** 32;

export class ForwardServer {
  /** Keyed by the node's ID plus `VIA_FACTOR` times the relay's ID. */
  private readonly replies = new Map<number, PeerReplies>();
  private stopped = false;

  constructor(private readonly deps: ForwardServerDeps) {}

  /** `via` is the relay, or 0 if the request came directly. */
  onRequest(from: NodeId, via: NodeId, request: ForwardedRequest): void {
    const { id, shard, hops, bytes, start, end, context } = request;
    const replies = this.repliesOf(from, via);
    const span =
      context === '' ? null : (this.deps.tracer?.beginForwarded(context, shardAttributes(shard)) ?? null);
    const replica = this.deps.host.shard(shard);
    const rejection = this.rejectionOf(request, replica, replies);
    if (rejection !== null) {
      span?.end(rejection);
      replies.reject(id, rejection, this.deps.leaderOf(shard));
      return;
    }
    if (replica === null) return;
    const isWrite = isWriteOp(bytes[start] as number);
    const token = replies.take(id, end - start, isWrite || hasTag(bytes, start));
    replies.remainingMs = request.remainingMs;
    const flags = decodeHops(hops, isWrite);
    if (span !== null) {
      replies.spans?.add(token, span);
      replies.spans?.onSubmitted(token, replica, flags);
    }
    const queueId = from * QUEUE_ID_COUNT + request.queueId;
    if (isInLog(flags)) replica.submitWrite(bytes, start, end, replies, token, flags, queueId);
    else replica.submitRead(bytes, start, end, replies, token, flags, queueId);
  }

  private rejectionOf(
    request: ForwardedRequest,
    replica: ShardReplica | null,
    replies: PeerReplies,
  ): ErrorReason | null {
    const { hops, remainingMs, bytes, start, end } = request;
    if (this.stopped) return 'UNAVAILABLE';
    if (hopCountOf(hops) > HOPS_MAX) return 'TOO_MANY_HOPS';
    if (remainingMs <= 0) return 'DEADLINE_EXCEEDED';
    if (end - start < 4) return 'INVALID_ARGUMENT';
    if (replica === null) return 'SHARD_NOT_LOCAL';
    const op = bytes[start] as number;
    if (isForFollower(hops, isWriteOp(op))) {
      // Shutdown waits until no forwarded command is pending.
      if (!servesReads(replica, this.deps.relays) || this.deps.isShuttingDown()) return 'UNAVAILABLE';
    } else if (!replica.accepts) return 'NOT_LEADER';
    if (this.deps.isRestoring() && !isCoordinatorOp(op)) return 'RESTORING';
    const isBehind = replies.heldBytes > HELD_BYTES_MAX / 2;
    // A single command may exceed the limit if nothing else is pending.
    const isFull =
      replies.pendingUnits > 0 && replies.pendingUnits * UNIT_BYTES + (end - start) > PENDING_BYTES_MAX;
    // A lookup that is rejected would leave its write's outcome unknown.
    if ((isBehind && op !== Op.resolve) || isFull) {
      this.deps.metrics.overloaded('forward').inc();
      return 'OVERLOADED';
    }
    const rejection = isWriteOp(op) && !completesWrites(op) ? this.deps.writeRejection() : null;
    return rejection === null || isMarkerCall(bytes, start, end) ? null : rejection;
  }

  scheduleFlush(): void {
    this.deps.host.atTurnEnd(this.onTurnEnd);
  }

  private readonly onTurnEnd = (): void => this.flush();

  flush(): void {
    for (const replies of this.replies.values()) replies.flush();
  }

  get sources(): ResultSources {
    return this.deps.sources;
  }

  get nowMs(): MonoMs {
    return this.deps.host.clock.monoMs();
  }

  mapVersion(): number {
    return this.deps.mapVersion();
  }

  send(node: NodeId, via: NodeId, frame: Uint8Array): boolean {
    const { relays } = this.deps;
    return relays.send(node, via === 0 ? relays.viaOf(node) : via, 0, frame);
  }

  /** Counts a result that was replaced with an error, because too many responses are buffered. */
  onResultNotSent(): void {
    this.deps.metrics.overloaded('forward_replies').inc();
  }

  /** A link has opened or drained. */
  onDrain(): void {
    for (const replies of this.replies.values()) replies.onDrain();
  }

  /** Drops the responses that were to be sent over the broken link. They are never sent after a reconnect. */
  onLinkDown(node: NodeId): void {
    for (const [key, replies] of this.replies) {
      if (firstHop(replies.node, replies.via) !== node) continue;
      replies.onLinkDown();
      this.replies.delete(key);
    }
  }

  /** Whether any node is still waiting for a response. */
  get hasPending(): boolean {
    for (const replies of this.replies.values())
      if (replies.pendingUnits > 0 || replies.heldBytes > 0) return true;
    return this.sources.isActive;
  }

  stop(): void {
    this.stopped = true;
    this.flush();
  }

  private repliesOf(node: NodeId, via: NodeId): PeerReplies {
    const key = via === 0 ? node : via * VIA_FACTOR + node;
    let replies = this.replies.get(key);
    if (replies === undefined) {
      replies = new PeerReplies(node, via, this, this.deps.host.stages);
      this.replies.set(key, replies);
    }
    return replies;
  }
}
