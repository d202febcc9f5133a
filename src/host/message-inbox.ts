/**
 * Raft messages of other nodes, from the arrival of their frame to the next turn, which steps them through
 * their replicas. Messages that no replica here may take are dropped and counted.
 *
 * Large appends wait here while the next log write is full, and later appends of their groups wait behind them. So a
 * write holds little more than one large value, and all other messages go on.
 */
import { BoundedQueue, META_GROUP, must, type GroupId, type NodeId } from '../base/index.js';
import { decodeRaftFrame, MalformedFrame, type RaftFrameHeader } from '../codec/index.js';
import type { Replica, CommandStages } from '../group/index.js';
import { areLarge, totalBytes, type Message } from '../raft/index.js';
import type { LogStore } from '../storage/index.js';
import type { DroppedMessages } from './dropped-messages.js';
import type { HostQuiescence } from './quiescence/host-quiescence.js';

/** Further messages are dropped, as a network may do at any time. */
const MESSAGES_MAX = 65_536;
/** A log write of this size takes no further large append. */
const LOG_WRITE_BYTES_MAX = 2 * 1024 * 1024;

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
  /** Called for each frame, before its messages. */
  readonly onHeader: (from: NodeId, header: RaftFrameHeader) => void;
  readonly mapVersion: () => number;
  /** Why this node accepts no leadership now; null when it does. */
  readonly refusalToLead: () => string | null;
  readonly onUnknownReplica: (group: GroupId, message: Message, from: NodeId) => void;
}

export class MessageInbox {
  private readonly messages = new BoundedQueue<InboundMessage>(MESSAGES_MAX);
  /** Appends that wait for the next log write, and their groups. */
  private readonly held = new BoundedQueue<InboundMessage>(MESSAGES_MAX);
  private readonly heldGroups = new Set<GroupId>();
  /** Size of the next log write, with the appends that were delivered in this turn. */
  private writeBytes = 0;

  constructor(private readonly deps: MessageInboxDeps) {}

  /** Messages that a turn could deliver now. */
  get length(): number {
    return this.messages.length + (this.mayDeliverHeld ? this.held.length : 0);
  }

  private get mayDeliverHeld(): boolean {
    return this.held.length > 0 && this.deps.store.openBytes < LOG_WRITE_BYTES_MAX;
  }

  onFrame(from: NodeId, frame: Uint8Array): void {
    const { onHeader, droppedMessages } = this.deps;
    let frameHeader: RaftFrameHeader | null = null;
    try {
      decodeRaftFrame(frame, {
        onHeader: (header) => {
          frameHeader = header;
          onHeader(from, header);
        },
        onMessage: (group, message) => {
          const header = must(frameHeader, 'header before messages');
          if (message.type === 'snapshot') throw new MalformedFrame('a snapshot without its file');
          if (!this.messages.push({ from, header, group, message })) droppedMessages.count('inbox_full');
        },
      });
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      droppedMessages.noteFrame(from, error.message);
    }
  }

  /** Steps the messages through their replicas. Messages that arrive meanwhile wait for the next turn. */
  deliver(): void {
    const arrived = this.messages.length;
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
        this.heldGroups.has(group) ||
        (this.writeBytes >= LOG_WRITE_BYTES_MAX && areLarge(message.entries))
      ) {
        this.heldGroups.add(group);
        if (!this.held.push(inbound)) this.deps.droppedMessages.count('inbox_full');
        return;
      }
      this.writeBytes += totalBytes(message.entries);
    }
    const replica = this.deps.replicas.get(group);
    if (replica === undefined || message.to !== replica.id) this.onUnknownReplica(inbound);
    else {
      const problem = this.refusalOf(replica, from, header, message) ?? replica.step(message);
      if (problem !== 'taken') this.deps.droppedMessages.note(from, problem, group, message);
      else this.deps.stages?.onMessage(replica, from, message);
    }
  }

  private onUnknownReplica({ from, header, group, message }: InboundMessage): void {
    const { store, droppedMessages, onUnknownReplica } = this.deps;
    const wasRemoved = message.to <= store.tombstoneOf(group);
    droppedMessages.note(from, wasRemoved ? 'removed_replica' : 'unknown_replica', group, message);
    // A new replica must know the skipped requests before it replays the log. The sender's map is being fetched.
    if (group !== META_GROUP && header.mapVersion > this.deps.mapVersion()) return;
    onUnknownReplica(group, message, from);
  }

  /** Why the replica must not see this message; null when it may. */
  private refusalOf(
    { membership, halt }: Replica,
    from: NodeId,
    header: RaftFrameHeader,
    message: Message,
  ): string | null {
    if (message.type === 'timeout_now' && halt !== null) return 'halted';
    const refusalToLead = message.type === 'timeout_now' ? this.deps.refusalToLead() : null;
    if (refusalToLead !== null) return refusalToLead;
    const home = membership.homeOf(message.from);
    if (home === 0) membership.noteHome(message.from, from);
    else if (home !== from) return 'wrong_node';
    return this.deps.quiescence.isOldOffer(from, header, message) ? 'old_offer' : null;
  }
}
