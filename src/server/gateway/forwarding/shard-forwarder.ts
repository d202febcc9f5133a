/**
 * Forwards commands to the nodes that lead their shards, and reads to neighbors (routing/neighbors.ts). Commands for the
 * same node are collected in a batch, and are sent as one frame at the end of the current turn (`Host.atTurnEnd`). Reads
 * for a neighbor's followers have batches of their own.
 *
 * Each frame is kept until all of its commands have responses, so a rejected command can be sent elsewhere without a
 * separate copy. The forwarder never resends anything itself. When a link breaks, it reports the commands that were in
 * flight to `onLost`. If there is no link to a node, frames go through a relay (relays.ts).
 */
import {
  BUFFERS,
  ByteReader,
  Consistency,
  ERROR_REASONS,
  InFlightMap,
  keepShape,
  must,
  reasonFromNumber,
  ScratchWriter,
  Slab,
  type Histogram,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import { ForwardRequestWriter } from '../../../replication/codec/index.js';
import { CommandFlag, consistencyOf, hasFlag, type CommandSink } from '../../../replication/group/index.js';
import type { Host } from '../../../replication/host/index.js';
import { mayBeResent, readStreamHandle, Tag, type StreamHandle } from '../../../shard/protocol/index.js';
import { COPIED_FRAME_BYTES_MAX, type Timers } from '../../../foundation/ports/index.js';
import { Mark, type PendingTable } from '../pending/pending-table.js';
import type { ResultStreams } from '../streams/result-streams.js';
import { WholeResults } from '../streams/whole-results.js';
import { firstHop, type Relays } from './relays.js';

/**
 * The maximum number of commands per frame. A forwarded command's id is its batch's number times this value, plus the
 * command's position in the batch.
 */
const BATCH_COMMANDS_MAX = 4096;
/**
 * The size limit of a frame with several commands. Only a frame with a single command can be larger, so batching never
 * makes a frame too large for its buffer to be reused. The margin is for the last command's head.
 */
const BATCH_BYTES_MAX = COPIED_FRAME_BYTES_MAX - 1024;
const BATCH_NUMBERS = 1 << 20;
/** A batch is dropped this long after its last deadline, unless one of its commands is still pending. */
const BATCH_GRACE_MS = 2000;
/** A neighbor that takes longer than this to respond to a read is silent, unless it is sending a long result. */
const NEIGHBOR_WAIT_MS_MAX = 250;

/** The commands of one frame. */
class Batch {
  /** Each command's handle, indexed by its position in the frame. Set to -1 once the command has a response. */
  readonly handles: number[] = [];
  /** Start and end of each command in the frame. */
  readonly commands: number[] = [];
  /** Null until the frame is sent. It is held in `BUFFERS` until the batch is dropped. */
  frame: Uint8Array | null = null;
  pending = 0;
  lastDeadlineMs: MonoMs = -Infinity;
  sentAtMs: MonoMs = -Infinity;

  constructor(
    readonly number: number,
    readonly node: NodeId,
    /** The relay, or 0. */
    readonly via: NodeId,
    readonly isToFollower: boolean,
    /**
     * Each command's remaining time is measured from this point. That is close to the time of sending, because a batch
     * is opened and sent in the same turn.
     */
    readonly openedAtMs: MonoMs,
  ) {}
}

keepShape(new Batch(0, 0, 0, false, -Infinity));

interface Route {
  readonly target: NodeId;
  readonly via: NodeId;
  /** True for a neighbor, and false for a leader. */
  readonly isToFollower: boolean;
}

/** The frame that is being built for one node. */
interface Outbox {
  readonly scratch: ScratchWriter;
  readonly writer: ForwardRequestWriter;
  batch: Batch | null;
}

export interface ShardForwarderDeps {
  readonly table: PendingTable;
  readonly relays: Relays;
  readonly streams: ResultStreams;
  readonly timers: Timers;
  readonly host: Pick<Host, 'atTurnEnd'>;
  readonly mapVersion: () => number;
  readonly now: () => MonoMs;
  /** See `Deadlines.onSlice`. */
  readonly onSlice: (pendingIndex: number) => void;
  /** The time from sending a command to its response, in seconds. */
  readonly latency: Histogram;
  /** The first batch gets the number after this one. */
  readonly firstBatch: number;
  /** Returns a command's trace context, or '' if it has none. If this function is absent, no command has a context. */
  readonly contextOf?: ((handle: number, node: NodeId, via: NodeId) => string) | undefined;
  /** Receives results and rejections by handle. */
  readonly sink: CommandSink;
  /** Called when a neighbor hasn't responded in time. `onLost` then gets the reads that can run again. */
  readonly onSilent: (neighbor: NodeId) => void;
  /** Called if the link broke before the command's response arrived. */
  readonly onLost: (handle: number, command: Uint8Array, start: number, end: number) => void;
  /**
   * Lets the caller copy a command that may have to be resent. Called just before `sink` gets a session error (see
   * `isSessionRejection`), or a failure after which the command may still have taken effect.
   */
  readonly keep: (handle: number, command: Uint8Array, start: number, end: number) => void;
}

export class ShardForwarder {
  /** When each node last sent a slice of a long result. */
  private readonly lastSliceMs = new Map<NodeId, MonoMs>();
  /** Keyed by the node's ID, which is negated for the reads for its followers. */
  private readonly outboxes = new Map<number, Outbox>();
  private readonly batches = new InFlightMap<number, Batch>();
  private readonly slab = new Slab();
  private nextNumber: number;
  private receivedAtMs: MonoMs = 0;
  private sweptAtMs: MonoMs = -Infinity;
  private readonly reader = new ByteReader(new Uint8Array(0));
  private readonly wholeResults: WholeResults;
  private stopped = false;

  constructor(private readonly deps: ShardForwarderDeps) {
    this.nextNumber = deps.firstBatch % BATCH_NUMBERS;
    this.wholeResults = new WholeResults(deps.streams);
  }

  /** The number of commands without a response, including those in unsent frames. */
  get pending(): number {
    let count = 0;
    for (const batch of this.batches.values()) count += batch.pending;
    return count;
  }

  /** Adds a pending command to this turn's frame for the node `target`. `via` is the relay, or 0. Returns its ID. */
  send(
    { target: node, via, isToFollower }: Route,
    pendingIndex: number,
    flags: number,
    command: Uint8Array,
    start: number,
    end: number,
  ): number {
    const { table } = this.deps;
    const handle = table.handleOf(pendingIndex);
    const shard = table.shardOf(pendingIndex);
    const deadline = table.deadlineOf(pendingIndex);
    const outbox = this.outboxOf(isToFollower ? -node : node);
    const { batch: last } = outbox;
    const isFull = outbox.writer.bytes + end - start > BATCH_BYTES_MAX;
    if (last !== null && (isFull || last.handles.length >= BATCH_COMMANDS_MAX || last.via !== via))
      this.flushOutbox(outbox);
    const batch = outbox.batch ?? this.openBatch(outbox, node, via, isToFollower);
    const position = batch.handles.length;
    const id = batch.number * BATCH_COMMANDS_MAX + position;
    const context = this.deps.contextOf?.(handle, node, via) ?? '';
    const remainingMs = deadline - batch.openedAtMs;
    outbox.writer.add(
      id,
      shard,
      encodeHops(flags) | (isToFollower ? HopFlag.follower : 0),
      remainingMs,
      command,
      start,
      end,
      context,
      table.queueOf(pendingIndex).id,
    );
    batch.handles.push(handle);
    batch.commands.push(outbox.writer.bytes - (end - start), outbox.writer.bytes);
    batch.pending++;
    if (deadline > batch.lastDeadlineMs) batch.lastDeadlineMs = deadline;
    // The second call tells the host that the request is not alone.
    if (position < 2) this.deps.host.atTurnEnd(this.onTurnEnd);
    return id;
  }

  /** Returns a copy of a read that a neighbor has, or whose rejection or loss is being reported. */
  copyOf(id: number): Uint8Array {
    const position = id & (BATCH_COMMANDS_MAX - 1);
    const { frame, node, commands } = must(this.batches.get((id - position) / BATCH_COMMANDS_MAX), 'a batch');
    const bytes = frame ?? this.outboxOf(-node).writer.finish();
    return this.slab.copy(bytes, commands[position * 2], commands[position * 2 + 1]);
  }

  /**
   * Like `send`, for the large command from `start` to the end of `buffer`. The buffer becomes a frame of its own, and
   * must have room for the headers before `start`.
   */
  sendInPlace(route: Route, pendingIndex: number, flags: number, buffer: Uint8Array, start: number): void {
    const outbox = this.outboxOf(route.target);
    this.flushOutbox(outbox);
    this.send(route, pendingIndex, flags, buffer, start, start);
    const frame = outbox.writer.finishInPlace(buffer, start, buffer.length);
    (outbox.batch as Batch).commands[1] = frame.length;
    this.flushOutbox(outbox, frame);
  }

  private readonly onTurnEnd = (): void => this.flush();

  flush(): void {
    if (this.stopped) return;
    for (const outbox of this.outboxes.values()) this.flushOutbox(outbox);
  }

  /** Forgets all commands. Nothing is sent afterward. */
  stop(): void {
    this.stopped = true;
    for (const { scratch } of this.outboxes.values()) scratch.release();
    this.outboxes.clear();
    for (const batch of [...this.batches.values()]) this.drop(batch);
  }

  /** Call this before the responses of each frame. */
  onResponses(): void {
    this.receivedAtMs = this.deps.now();
  }

  onResponse(from: NodeId, id: number, bytes: Uint8Array, start: number, end: number): void {
    const position = id & (BATCH_COMMANDS_MAX - 1);
    const batch = this.batches.get((id - position) / BATCH_COMMANDS_MAX);
    const handle = batch?.node === from ? (batch.handles[position] ?? -1) : -1;
    if (batch === undefined || handle < 0) return this.deps.streams.discard(bytes, start);
    const stream = bytes[start] === Tag.stream ? readStreamHandle(bytes, start) : null;
    if (stream !== null && stream.wholeBytes > 0) return this.fetch(batch, position, stream);
    batch.handles[position] = -1;
    batch.pending--;
    this.deps.latency.observe((this.receivedAtMs - batch.sentAtMs) / 1000);
    if (bytes[start] === Tag.failed) this.onFailed(batch, position, handle, bytes, start, end);
    else {
      if (mayBeResent(bytes, start)) this.handTo(this.deps.keep, batch, position, handle);
      this.deps.sink.onResult(handle, bytes, start, end);
    }
    if (batch.pending === 0) this.drop(batch);
  }

  /** Fetches a long result, which then counts as the command's response. */
  private fetch(batch: Batch, position: number, stream: StreamHandle): void {
    const { table, now, onLost } = this.deps;
    const handle = batch.handles[position] as number;
    const isAwaited = (): boolean => batch.handles[position] === handle;
    const onProgress = (): boolean => {
      const pendingIndex = isAwaited() ? table.indexOf(handle) : -1;
      if (pendingIndex < 0) return false;
      this.deps.onSlice(pendingIndex);
      this.lastSliceMs.set(batch.node, now());
      return true;
    };
    const onFetched = (result: Uint8Array | null): void => {
      if (!isAwaited()) return;
      const id = batch.number * BATCH_COMMANDS_MAX + position;
      this.onResponses();
      if (result !== null) return this.onResponse(batch.node, id, result, 0, result.length);
      batch.handles[position] = -1;
      batch.pending--;
      this.handTo(onLost, batch, position, handle);
      if (batch.pending === 0) this.drop(batch);
    };
    if (onProgress()) table.mark(table.indexOf(handle), Mark.fetching);
    this.wholeResults.fetch(stream, { onProgress, onFetched });
  }

  hasSentSliceWithin(node: NodeId, durationMs: number): boolean {
    return this.deps.now() - (this.lastSliceMs.get(node) ?? -Infinity) < durationMs;
  }

  onLinkDown(node: NodeId): void {
    for (const batch of [...this.batches.values()]) {
      if (firstHop(batch.node, batch.via) !== node || batch.frame === null) continue;
      this.takePending(batch, this.deps.onLost);
    }
  }

  /** The relay couldn't deliver the batch, so none of its commands ran. */
  onUndelivered(node: NodeId, via: NodeId, number: number): void {
    const batch = this.batches.get(number - 1);
    if (batch?.node === node && batch.via === via && batch.frame !== null) this.reject(batch);
  }

  /**
   * Calls `take` with every command that the node hasn't responded to as a leader. If `take` returns true, a later
   * response is dropped.
   */
  recall(
    node: NodeId,
    take: (handle: number, command: Uint8Array, start: number, end: number) => boolean,
  ): void {
    // The commands of this turn's frame count as sent too.
    this.flush();
    for (const batch of [...this.batches.values()]) {
      if (batch.node !== node || batch.frame === null || batch.isToFollower) continue;
      for (let i = 0; i < batch.handles.length; i++) {
        const handle = batch.handles[i] as number;
        if (handle < 0 || !this.handTo(take, batch, i, handle)) continue;
        batch.handles[i] = -1;
        batch.pending--;
      }
      if (batch.pending === 0) this.drop(batch);
    }
  }

  private handTo<T>(
    receiver: (handle: number, command: Uint8Array, start: number, end: number) => T,
    batch: Batch,
    position: number,
    handle: number,
  ): T {
    const { commands } = batch;
    const [start, end] = [commands[position * 2] as number, commands[position * 2 + 1] as number];
    const frame = batch.frame as Uint8Array;
    // The receiver may cause the batch to be dropped.
    BUFFERS.hold(frame);
    const result = receiver(handle, frame, start, end);
    BUFFERS.give(frame);
    return result;
  }

  /** None of the batch's commands is reported afterward. */
  private drop(batch: Batch): void {
    if (this.batches.get(batch.number) !== batch) return;
    this.batches.delete(batch.number);
    batch.handles.fill(-1);
    if (batch.frame !== null) BUFFERS.give(batch.frame);
  }

  /**
   * Gives up on silent neighbors. Drops batches whose deadlines passed long ago, once the gateway has responded to their
   * commands.
   */
  sweep(nowMs: MonoMs): void {
    // If this process has just paused, it has yet to read the responses that arrived since the previous sweep.
    const lateBeforeMs = this.sweptAtMs - NEIGHBOR_WAIT_MS_MAX;
    this.sweptAtMs = nowMs;
    const late: Batch[] = [];
    const isPending = (handle: number): boolean => handle >= 0 && this.deps.table.indexOf(handle) >= 0;
    for (const batch of this.batches.values()) {
      if (batch.frame === null) continue;
      if (batch.isToFollower && batch.sentAtMs < lateBeforeMs) late.push(batch);
      else if (nowMs <= batch.lastDeadlineMs + BATCH_GRACE_MS) continue;
      else if (batch.handles.some(isPending)) batch.lastDeadlineMs = nowMs;
      else this.drop(batch);
    }
    for (const batch of late) {
      if ((this.lastSliceMs.get(batch.node) ?? -Infinity) < lateBeforeMs) this.giveUpNeighbor(batch);
    }
  }

  /** A read that can't run again keeps waiting for its long result, because the neighbor may only have paused. */
  private giveUpNeighbor(batch: Batch): void {
    const { table, onSilent, onLost } = this.deps;
    onSilent(batch.node);
    for (const [position, handle] of batch.handles.entries()) {
      if (handle < 0) continue;
      const pendingIndex = table.indexOf(handle);
      if (pendingIndex >= 0 && table.isOvertaken(pendingIndex)) continue;
      batch.handles[position] = -1;
      batch.pending--;
      this.handTo(onLost, batch, position, handle);
    }
    if (batch.pending === 0) this.drop(batch);
  }

  private onFailed(
    batch: Batch,
    position: number,
    handle: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    const r = this.reader.reset(bytes, start, end);
    r.skip(1);
    const reason = reasonFromNumber(r.u8());
    if (!ERROR_REASONS[reason].definite) {
      this.handTo(this.deps.keep, batch, position, handle);
      this.deps.sink.onResult(handle, bytes, start, end);
      return;
    }
    r.skip(r.u16());
    const leader = r.u32();
    this.handTo(
      (_, ...command) => this.deps.sink.onRejected(handle, reason, leader, ...command),
      batch,
      position,
      handle,
    );
  }

  private outboxOf(key: number): Outbox {
    let outbox = this.outboxes.get(key);
    if (outbox === undefined) {
      const scratch = new ScratchWriter();
      outbox = { scratch, writer: new ForwardRequestWriter(scratch.writer), batch: null };
      this.outboxes.set(key, outbox);
    }
    return outbox;
  }

  private openBatch(outbox: Outbox, node: NodeId, via: NodeId, isToFollower: boolean): Batch {
    do {
      this.nextNumber = (this.nextNumber + 1) % BATCH_NUMBERS;
    } while (this.batches.has(this.nextNumber));
    const batch = new Batch(this.nextNumber, node, via, isToFollower, this.deps.now());
    this.batches.set(batch.number, batch);
    outbox.batch = batch;
    outbox.writer.begin(this.deps.mapVersion());
    return batch;
  }

  private flushOutbox(outbox: Outbox, finished?: Uint8Array): void {
    const batch = outbox.batch;
    if (batch === null) return;
    outbox.batch = null;
    const written = finished ?? outbox.writer.finish();
    const frame = outbox.scratch.takeOver(written, this.slab);
    batch.frame = frame;
    batch.sentAtMs = this.deps.now();
    if (this.deps.relays.send(batch.node, batch.via, batch.number + 1, frame)) return;
    // Defer this, because a full frame is flushed during `Gateway.submit`, which must not deliver a result before it
    // returns.
    this.deps.timers.soon(() => this.reject(batch));
  }

  private reject(batch: Batch): void {
    this.takePending(batch, (handle, bytes, start, end) =>
      this.deps.sink.onRejected(handle, 'UNAVAILABLE', 0, bytes, start, end),
    );
  }

  /**
   * Reports the batch's commands, and then drops it. A command is reported only once, although a batch that couldn't be sent
   * may lose its link before it is rejected.
   */
  private takePending(
    batch: Batch,
    visit: (handle: number, frame: Uint8Array, start: number, end: number) => void,
  ): void {
    for (let i = 0; i < batch.handles.length; i++) {
      const handle = batch.handles[i] as number;
      if (handle < 0) continue;
      batch.handles[i] = -1;
      this.handTo(visit, batch, i, handle);
    }
    this.drop(batch);
  }
}

// Hop flags.
//
// A forwarded command's flags are sent in the bits above the hop count. The leader needs them because it can't see the
// client's connection or that connection's other pending commands.
//
// One bit has one meaning on a read, and another on a write (see `CommandFlag`).

const HopFlag = {
  follower: 0x08,
  independent: 0x10,
  quorum: 0x20,
  newPop: 0x20,
  readInLog: 0x40,
  afterReads: 0x80,
} as const;
const HOP_COUNT_MASK = 0x07;

/** Encodes a command's flags with a hop count of 1, for the first hop from the node that the client is connected to. */
export function encodeHops(flags: number): number {
  return (
    1 |
    (consistencyOf(flags) === Consistency.quorum ? HopFlag.quorum : 0) |
    (hasFlag(flags, CommandFlag.readInLog) ? HopFlag.readInLog : 0) |
    (hasFlag(flags, CommandFlag.independent) ? HopFlag.independent : 0) |
    (hasFlag(flags, CommandFlag.newPop) ? HopFlag.newPop : 0) |
    (hasFlag(flags, CommandFlag.afterReads) ? HopFlag.afterReads : 0)
  );
}

export function hopCountOf(hops: number): number {
  return hops & HOP_COUNT_MASK;
}

/** Whether the sender chose this node as its neighbor, and not as the leader. */
export function isForFollower(hops: number, isWrite: boolean): boolean {
  return (hops & (HopFlag.follower | HopFlag.readInLog)) === HopFlag.follower && !isWrite;
}

/** Returns the command's flags for the replica that runs it. */
export function decodeHops(hops: number, isWrite: boolean): number {
  const order = (hops & HopFlag.afterReads) !== 0 ? CommandFlag.afterReads : 0;
  if (isWrite) {
    const newPop = (hops & HopFlag.newPop) !== 0 ? CommandFlag.newPop : 0;
    return CommandFlag.write + order + newPop;
  }
  const consistency = (hops & HopFlag.quorum) !== 0 ? Consistency.quorum : Consistency.linearizable;
  const independent = (hops & HopFlag.independent) !== 0 ? CommandFlag.independent : 0;
  return consistency + order + independent + ((hops & HopFlag.readInLog) !== 0 ? CommandFlag.readInLog : 0);
}
