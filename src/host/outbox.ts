/**
 * Collects the Raft messages of a turn, so that those of all groups for one node leave in one frame.
 *
 * An append with large entries has a frame of its own, which the others pass (`PeerNetwork.sendLarge`). Later appends
 * of its group queue behind it: the follower would reject them if they came first, and get everything once more.
 */
import type { GroupId, NodeId } from '../base/index.js';
import { RaftFrameWriter, type RaftFrameHeader } from '../codec/index.js';
import type { PeerNetwork } from '../ports/index.js';
import { areLarge, type Message } from '../raft/index.js';

/**
 * A frame that grows past this leaves before the end of the turn. With one more append it is still a single piece
 * on the link, so its heartbeats never wait behind large frames.
 */
const FRAME_BYTES_MAX = 120 * 1024;

/** The frame for one peer. */
interface PeerFrame {
  readonly writer: RaftFrameWriter;
  isOpen: boolean;
  /** Large frames that were queued for the peer, ever. */
  largeCount: number;
  /** For groups that may still have a large frame in the queue: `largeCount` after their last one. */
  readonly lastLarge: Map<GroupId, number>;
}

export interface OutboxDeps {
  readonly header: () => RaftFrameHeader;
  readonly peers: Pick<PeerNetwork, 'send' | 'sendLarge' | 'largeFramesQueued'>;
  readonly onDropped: () => void;
}

export class Outbox {
  private readonly frames = new Map<NodeId, PeerFrame>();
  /** Peers whose frame was begun in this turn. */
  private readonly pending: NodeId[] = [];
  private readonly largeWriter = new RaftFrameWriter();

  constructor(private readonly deps: OutboxDeps) {}

  add(to: NodeId, group: GroupId, message: Message): void {
    const frame = this.frameOf(to);
    if (message.type === 'append' && (areLarge(message.entries) || this.hasLargeQueued(to, frame, group))) {
      this.sendLarge(to, frame, group, message);
      return;
    }
    this.begin(to, frame);
    frame.writer.add(group, message);
    if (frame.writer.bytes > FRAME_BYTES_MAX) this.finish(to, frame);
  }

  /**
   * Sends the node an empty frame, unless there are messages for it in this turn: the heartbeat between two
   * nodes.
   */
  touch(to: NodeId): void {
    this.begin(to, this.frameOf(to));
  }

  flush(): void {
    for (const to of this.pending) {
      const frame = this.frames.get(to);
      if (frame !== undefined) this.finish(to, frame);
    }
    this.pending.length = 0;
  }

  private frameOf(to: NodeId): PeerFrame {
    let frame = this.frames.get(to);
    if (frame === undefined) {
      frame = { writer: new RaftFrameWriter(), isOpen: false, largeCount: 0, lastLarge: new Map() };
      this.frames.set(to, frame);
    }
    return frame;
  }

  private begin(to: NodeId, frame: PeerFrame): void {
    if (frame.isOpen) return;
    frame.isOpen = true;
    frame.writer.begin(this.deps.header());
    this.pending.push(to);
  }

  private finish(to: NodeId, frame: PeerFrame): void {
    if (!frame.isOpen) return;
    frame.isOpen = false;
    if (!this.deps.peers.send(to, 'raft', frame.writer.finish())) this.deps.onDropped();
  }

  private hasLargeQueued(to: NodeId, { lastLarge, largeCount }: PeerFrame, group: GroupId): boolean {
    if (lastLarge.size === 0) return false;
    const queued = this.deps.peers.largeFramesQueued(to);
    if (queued === 0) lastLarge.clear();
    return (lastLarge.get(group) ?? -Infinity) > largeCount - queued;
  }

  private sendLarge(to: NodeId, frame: PeerFrame, group: GroupId, message: Message): void {
    const { header, peers, onDropped } = this.deps;
    this.finish(to, frame); // it may have the append before this one
    const writer = this.largeWriter;
    writer.begin(header());
    const body = writer.addWithoutBody(group, message);
    if (peers.sendLarge(to, writer.finish(), body)) frame.lastLarge.set(group, ++frame.largeCount);
    else onDropped();
  }
}
