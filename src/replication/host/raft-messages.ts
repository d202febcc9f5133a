/** Handles Raft messages between this node's replicas and other nodes: the inbox, the outbox, and dropped messages. */
import {
  BoundedQueue,
  BUFFERS,
  META_GROUP,
  must,
  type Counter,
  type GroupId,
  type MonoMs,
  type NodeId,
  type Slab,
} from '../../foundation/base/index.js';
import {
  decodeRaftFrame,
  MalformedFrame,
  RaftFrameWriter,
  type RaftFrameHeader,
  type RaftFrameVisitor,
} from '../codec/index.js';
import type { Replica, CommandStages } from '../group/index.js';
import type { Clock, Logger, PeerNetwork, TraceLog } from '../../foundation/ports/index.js';
import { areLarge, summarizeMessage, totalBytes, type Message } from '../raft/index.js';
import type { LogStore } from '../storage/index.js';
import type { HostMetrics } from './host-metrics.js';
import type { NearestPeer } from './nearest-peer.js';
import type { HostQuiescence } from './quiescence.js';

/**
 * The maximum number of queued incoming messages. Further messages are dropped, which is safe because Raft tolerates
 * message loss.
 */
const MESSAGES_MAX = 65_536;
/** Once the next log write reaches this size, no more large appends are added to it. */
const LOG_WRITE_BYTES_MAX = 2 * 1024 * 1024;

/** It owns the buffers of its entries until it has been delivered. */
interface InboundMessage {
  readonly from: NodeId;
  /** The header of the message's frame. */
  readonly header: RaftFrameHeader;
  readonly group: GroupId;
  readonly message: Message;
}

export interface MessageInboxDeps {
  readonly replicas: ReadonlyMap<GroupId, Replica>;
  readonly store: LogStore;
  readonly quiescence: HostQuiescence;
  readonly droppedMessages: DroppedMessages;
  readonly stages: CommandStages | null;
  readonly nearestPeer: NearestPeer;
  readonly trace: TraceLog;
  /** Called for each frame, before its messages. */
  readonly onHeader: (from: NodeId, header: RaftFrameHeader) => void;
  readonly mapVersion: () => number;
  /** Returns the reason why this node can't accept leadership right now, or null if it can. */
  readonly rejectionToLead: () => string | null;
  readonly onUnknownReplica: (group: GroupId, message: Message, from: NodeId) => void;
}

/**
 * Buffers Raft messages from other nodes until the next turn (one pass of the node's work loop, turn-loop.ts). The turn
 * delivers them to their replicas. Messages that no local replica can accept are dropped and counted.
 *
 * Once the next log write has reached `LOG_WRITE_BYTES_MAX`, large appends are held back for a later write. So are
 * later appends for the same groups. A log write therefore contains little more than one large value, and other
 * messages aren't delayed.
 */
export class MessageInbox implements RaftFrameVisitor {
  private readonly messages = new BoundedQueue<InboundMessage>(MESSAGES_MAX);
  /** Appends that are being held for the next log write, and their groups. */
  private readonly held = new BoundedQueue<InboundMessage>(MESSAGES_MAX);
  private readonly heldGroups = new Set<GroupId>();
  /** The size of the next log write, including the appends delivered in this turn. */
  private writeBytes = 0;
  /** Whether `messages` contains anything other than appends, or an append whose commit may wait for a receipt. */
  private hasUrgent = false;
  /** The sender and the header of the frame that is being read. */
  private from: NodeId = 0;
  private header: RaftFrameHeader | null = null;

  constructor(private readonly deps: MessageInboxDeps) {}

  /**
   * Whether the queued messages need a turn now. While a log write is in flight, appends don't need one. They must wait
   * for that write anyway, and its completion starts a turn.
   */
  get needsTurn(): boolean {
    return this.hasUrgent || this.mayDeliverHeld || (this.messages.length > 0 && !this.deps.store.writing);
  }

  private get mayDeliverHeld(): boolean {
    return this.held.length > 0 && this.deps.store.openBytes < LOG_WRITE_BYTES_MAX;
  }

  onFrame(from: NodeId, frame: Uint8Array): void {
    this.from = from;
    try {
      decodeRaftFrame(frame, this);
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.deps.droppedMessages.noteFrame(from, error.message);
    }
  }

  onHeader(header: RaftFrameHeader): void {
    this.header = header;
    this.deps.onHeader(this.from, header);
  }

  slabOf(group: GroupId): Slab | undefined {
    return this.deps.replicas.get(group)?.receivedEntries;
  }

  onMessage(group: GroupId, message: Message): void {
    const header = must(this.header, 'frame header before its messages');
    if (message.type === 'snapshot') throw new MalformedFrame('snapshot message without a snapshot file');
    const { trace } = this.deps;
    if (trace.isOn)
      trace.write('message received', { from: this.from, group, message: summarizeMessage(message) });
    if (message.type !== 'append' || this.deps.replicas.get(group)?.raft.hasReaders === true)
      this.hasUrgent = true;
    this.enqueue(this.messages, { from: this.from, header, group, message });
  }

  private enqueue(queue: BoundedQueue<InboundMessage>, inbound: InboundMessage): void {
    if (queue.push(inbound)) return;
    this.deps.droppedMessages.count('inbox_full');
    giveEntries(inbound);
  }

  /** Drops all messages, because the host has stopped. */
  clear(): void {
    for (const queue of [this.messages, this.held])
      while (queue.length > 0) giveEntries(queue.shift() as InboundMessage);
  }

  /** Delivers the queued messages to their replicas. Messages that arrive during delivery wait for the next turn. */
  deliver(): void {
    const arrived = this.messages.length;
    this.hasUrgent = false;
    this.writeBytes = this.deps.store.openBytes;
    if (this.mayDeliverHeld) {
      this.heldGroups.clear();
      for (let left = this.held.length; left > 0; left--)
        this.deliverOrHold(this.held.shift() as InboundMessage);
    }
    for (let left = arrived; left > 0; left--) this.deliverOrHold(this.messages.shift() as InboundMessage);
  }

  private deliverOrHold(inbound: InboundMessage): void {
    const { from, header, group, message } = inbound;
    if (message.type === 'append') {
      if (
        (this.heldGroups.size > 0 && this.heldGroups.has(group)) ||
        (this.writeBytes >= LOG_WRITE_BYTES_MAX && areLarge(message.entries))
      ) {
        this.heldGroups.add(group);
        return this.enqueue(this.held, inbound);
      }
      this.writeBytes += totalBytes(message.entries);
    }
    const replica = this.deps.replicas.get(group);
    if (replica === undefined || message.to !== replica.id) this.onUnknownReplica(inbound);
    else {
      const problem = this.rejectionOf(replica, from, header, message) ?? replica.step(message);
      if (problem !== 'taken') this.deps.droppedMessages.note(from, problem, group, message);
      else {
        this.deps.nearestPeer.onReceived(from, group, message);
        this.deps.stages?.onMessage(replica, from, message);
      }
    }
    giveEntries(inbound);
  }

  private onUnknownReplica({ from, header, group, message }: InboundMessage): void {
    const { store, droppedMessages, onUnknownReplica } = this.deps;
    const wasRemoved = message.to <= store.tombstoneOf(group);
    droppedMessages.note(from, wasRemoved ? 'removed_replica' : 'unknown_replica', group, message);
    // The message may cause a new replica to be created. Before that replica replays the log, it must know which
    // requests an operator has excluded with `quorate shard skip`. The shard map lists them. If the sender has a newer
    // map, wait until this node has fetched it.
    if (group !== META_GROUP && header.mapVersion > this.deps.mapVersion()) return;
    onUnknownReplica(group, message, from);
  }

  /** Returns the reason for withholding this message from the replica, or null to deliver it. */
  private rejectionOf(
    { membership, halt }: Replica,
    from: NodeId,
    header: RaftFrameHeader,
    message: Message,
  ): string | null {
    if (message.type === 'timeout_now' && halt !== null) return 'halted';
    const rejectionToLead = message.type === 'timeout_now' ? this.deps.rejectionToLead() : null;
    if (rejectionToLead !== null) return rejectionToLead;
    const home = membership.homeOf(message.from);
    if (home === 0) membership.noteHome(message.from, from);
    else if (home !== from) return 'wrong_node';
    return this.deps.quiescence.isOldOffer(from, header, message) ? 'old_offer' : null;
  }
}

function giveEntries({ message }: InboundMessage): void {
  if (message.type === 'append') for (const { data } of message.entries) BUFFERS.give(data);
}

/**
 * A frame is sent as soon as it exceeds this size, without waiting for the end of the turn. Even with the append that
 * takes it over this limit, the frame is too small for the peer connection to split it into pieces. A split frame would
 * queue behind large frames, which would delay its heartbeats.
 */
const FRAME_BYTES_MAX = 120 * 1024;

/** The frame for one peer. */
interface PeerFrame {
  readonly to: NodeId;
  readonly writer: RaftFrameWriter;
  isOpen: boolean;
  /** The total number of large frames ever queued for the peer. */
  largeCount: number;
  /**
   * For each group that may still have a large frame queued, the value of `largeCount` just after the group's last
   * large frame was queued.
   */
  readonly lastLarge: Map<GroupId, number>;
}

export interface OutboxDeps {
  readonly header: () => RaftFrameHeader;
  readonly peers: Pick<PeerNetwork, 'send' | 'sendLarge' | 'largeFramesQueued' | 'flush'>;
  readonly sent: Counter;
  readonly trace: TraceLog;
  readonly onDropped: () => void;
}

/**
 * Coalesces a turn's Raft messages, so that all groups' messages to one node are sent in one frame.
 *
 * An append with large entries gets its own frame, which other frames can overtake (`PeerNetwork.sendLarge`). Later
 * appends for the same group queue behind it. If they overtook the large append, the follower would reject them and
 * everything would be resent.
 */
export class Outbox {
  private readonly frames = new Map<NodeId, PeerFrame>();
  /** The frames that were started in this turn. */
  private readonly pending: PeerFrame[] = [];
  private readonly largeWriter = new RaftFrameWriter();
  /** The kinds of messages that have been added since the last flush. */
  private hasCommit = false;
  private hasOthers = false;

  constructor(private readonly deps: OutboxDeps) {}

  /** Whether the open frames only tell lease holders about commits. No write waits for those. */
  get hasOnlyCommits(): boolean {
    return this.hasCommit && !this.hasOthers;
  }

  add(to: NodeId, group: GroupId, message: Message): void {
    const { trace } = this.deps;
    if (trace.isOn) trace.write('message sent', { to, group, message: summarizeMessage(message) });
    if (message.type === 'commit') this.hasCommit = true;
    else this.hasOthers = true;
    const frame = this.frameOf(to);
    if (message.type === 'append' && (areLarge(message.entries) || this.hasLargeQueued(to, frame, group))) {
      this.sendLarge(to, frame, group, message);
      return;
    }
    this.begin(frame);
    frame.writer.add(group, message);
    if (frame.writer.bytes > FRAME_BYTES_MAX) this.finish(frame);
  }

  /** Sends a node-level heartbeat, which is an empty frame, unless the node gets messages in this turn anyway. */
  touch(to: NodeId): void {
    this.begin(this.frameOf(to));
  }

  /** Queues the open frames. With `writesNow`, they don't wait for other frames to share their socket writes. */
  flush(writesNow = false): void {
    this.hasCommit = this.hasOthers = false;
    if (this.pending.length === 0) return;
    for (const frame of this.pending) this.finish(frame);
    while (this.pending.length > 0) this.pending.pop();
    if (writesNow) this.deps.peers.flush?.();
  }

  private frameOf(to: NodeId): PeerFrame {
    let frame = this.frames.get(to);
    if (frame === undefined) {
      frame = { to, writer: new RaftFrameWriter(), isOpen: false, largeCount: 0, lastLarge: new Map() };
      this.frames.set(to, frame);
    }
    return frame;
  }

  private begin(frame: PeerFrame): void {
    if (frame.isOpen) return;
    frame.isOpen = true;
    frame.writer.begin(this.deps.header());
    this.pending.push(frame);
  }

  private finish(frame: PeerFrame): void {
    if (!frame.isOpen) return;
    frame.isOpen = false;
    const { peers, sent, onDropped } = this.deps;
    if (peers.send(frame.to, 'raft', frame.writer.finish())) sent.inc(Math.max(1, frame.writer.count));
    else onDropped();
  }

  private hasLargeQueued(to: NodeId, { lastLarge, largeCount }: PeerFrame, group: GroupId): boolean {
    if (lastLarge.size === 0) return false;
    const queued = this.deps.peers.largeFramesQueued(to);
    if (queued === 0) lastLarge.clear();
    return (lastLarge.get(group) ?? -Infinity) > largeCount - queued;
  }

  private sendLarge(to: NodeId, frame: PeerFrame, group: GroupId, message: Message): void {
    const { header, peers, sent, onDropped } = this.deps;
    this.finish(frame); // the open frame may contain the preceding append
    const writer = this.largeWriter;
    writer.begin(header());
    const body = writer.addWithoutBody(group, message);
    if (!peers.sendLarge(to, writer.finish(), body)) return onDropped();
    frame.lastLarge.set(group, ++frame.largeCount);
    sent.inc();
  }
}

const LOG_INTERVAL_MS = 60_000;

/** Reasons that are normal when a peer is slightly out of date. They are logged at debug level. */
const EXPECTED_REASONS: ReadonlySet<string> = new Set([
  'unknown_replica',
  'unknown_sender',
  'removed_replica',
  'old_offer',
  'halted',
]);

/**
 * Counts and logs dropped messages. Only one message per minute is logged for each peer and reason, so that a
 * misbehaving peer is noticed but can't flood the log.
 */
export class DroppedMessages {
  /** Keyed by peer and reason. The number of combinations is small. */
  private readonly loggedAtMs = new Map<string, MonoMs>();

  constructor(
    private readonly metrics: HostMetrics,
    private readonly clock: Clock,
    private readonly logger: Logger,
  ) {}

  /** Counts without logging. */
  count(reason: string): void {
    this.metrics.dropped(reason).inc();
  }

  note(from: NodeId, reason: string, group: GroupId, message: Message): void {
    this.count(reason);
    if (reason === 'removed_replica') this.metrics.fencedReplicas.inc();
    const level = EXPECTED_REASONS.has(reason) ? 'debug' : 'warn';
    if (this.isDue(from, reason))
      this.logger[level]('raft message dropped', { from, reason, group, message: summarizeMessage(message) });
  }

  /** Records a frame that couldn't be decoded. */
  noteFrame(from: NodeId, problem: string): void {
    this.count('malformed');
    if (this.isDue(from, 'frame')) this.logger.warn('malformed frame dropped', { from, problem });
  }

  private isDue(from: NodeId, reason: string): boolean {
    const key = `${from} ${reason}`;
    const nowMs = this.clock.monoMs();
    const loggedMs = this.loggedAtMs.get(key);
    if (loggedMs !== undefined && nowMs - loggedMs < LOG_INTERVAL_MS) return false;
    this.loggedAtMs.set(key, nowMs);
    return true;
  }
}
