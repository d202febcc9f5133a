/**
 * Manages snapshot transfers between this node and others. It accepts or rejects snapshot offers, and routes the bulk
 * channel's frames to the right sender or receiver.
 */
import {
  ByteWriter,
  type GroupId,
  type LogIndex,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import { BUSY_REASONS, decodeBulkFrame, encodeBulkFrame } from '../codec/index.js';
import {
  SnapshotReceiver,
  snapshotMessage,
  type Replica,
  type HostServices,
  type SnapshotOffer,
} from '../group/index.js';
import type { Logger } from '../../foundation/ports/index.js';

/** The maximum number of concurrent incoming snapshots, which limits memory use and disk traffic. */
const RECEIVERS_MAX = 16;

/** The progress of a snapshot that a local replica is receiving. */
export interface ReceiveStatus {
  readonly from: NodeId;
  readonly index: LogIndex;
  readonly receivedBytes: number;
  readonly totalBytes: number;
}

export class SnapshotTransfers {
  /** The receiver for each group. A second snapshot for the same group replaces the first. */
  private readonly receivers = new Map<GroupId, SnapshotReceiver>();
  private readonly w = new ByteWriter(128);
  /** A conflicting offer is logged only once, because the sender keeps repeating it. */
  private isContradictionLogged = false;

  constructor(
    private readonly host: HostServices,
    private readonly replicas: ReadonlyMap<GroupId, Replica>,
    /** Whether a file of this size fits on the disk without using the reserved space. */
    private readonly hasRoomFor: (bytes: number) => boolean,
    private readonly logger: Logger,
  ) {}

  get isReceiving(): boolean {
    return this.receivers.size > 0;
  }

  onFrame(from: NodeId, bytes: Uint8Array): void {
    const frame = decodeBulkFrame(bytes);
    if (frame.kind === 'offer') {
      this.onOffer(from, frame);
      return;
    }
    if (frame.kind === 'chunk') {
      for (const receiver of this.receivers.values()) {
        if (receiver.node === from && receiver.offer.transfer === frame.transfer) {
          receiver.onChunk(frame.offset, frame.bytes);
          return;
        }
      }
      this.reject(from, frame.transfer, 'unknown transfer');
      return;
    }
    if (frame.kind === 'done') {
      for (const receiver of [...this.receivers.values()]) {
        if (receiver.node === from && receiver.offer.transfer === frame.transfer) receiver.suspend();
      }
    }
    for (const replica of this.replicas.values()) {
      const sender = replica.checkpoints.streams.senderOf(frame.transfer);
      if (sender !== null && sender.node === from) {
        sender.onFrame(frame);
        return;
      }
    }
  }

  tick(nowMonoMs: MonoMs): void {
    for (const receiver of [...this.receivers.values()]) receiver.tick(nowMonoMs);
    this.host.checkpoints.dropOldPartials();
  }

  /** Returns the status of the snapshot that this node is receiving for a group, or null if there is none. */
  receiving(group: GroupId): ReceiveStatus | null {
    const receiver = this.receivers.get(group);
    if (receiver === undefined) return null;
    const { node, offer, receivedBytes } = receiver;
    return { from: node, index: offer.snapshot.index, receivedBytes, totalBytes: offer.bytes };
  }

  onReplicaRemoved(group: GroupId): void {
    this.receivers.get(group)?.discard();
  }

  onLinkDown(node: NodeId): void {
    for (const receiver of [...this.receivers.values()]) if (receiver.node === node) receiver.suspend();
    for (const replica of this.replicas.values()) replica.checkpoints.streams.onLinkDown(node);
  }

  onDrain(node: NodeId): void {
    for (const replica of this.replicas.values()) replica.checkpoints.streams.onBulkDrain(node);
  }

  private onOffer(from: NodeId, offer: SnapshotOffer): void {
    const replica = this.replicas.get(offer.group);
    if (replica === undefined || replica.id !== offer.to) {
      this.reject(from, offer.transfer, `replica ${offer.to} of group ${offer.group} is not on this node`);
      return;
    }
    const { appliedIndex } = replica;
    const { term } = replica.raft;
    if (offer.term < term || offer.snapshot.index <= appliedIndex) {
      this.reject(
        from,
        offer.transfer,
        `not needed: the replica is already at index ${appliedIndex}, term ${term}`,
      );
      // The leader believes that this replica needs entries that the leader has discarded. It therefore sends no append
      // whose response would correct that belief, and could repeat the offer forever. So pass the offer to this
      // replica's Raft core as a snapshot message. The core's response tells the leader how far this replica's log is
      // known to match.
      if (offer.term >= term && this.agreesWithLog(offer, replica)) replica.step(snapshotMessage(offer));
      return;
    }
    if (!this.hasRoomFor(offer.bytes)) {
      // The file would fill the disk and crash the node, and would do so again after every restart.
      this.reject(from, offer.transfer, `not enough disk space for ${offer.bytes} bytes plus the reserve`);
      return;
    }
    const earlier = this.receivers.get(offer.group);
    if (earlier?.isVerifying === true) {
      this.reject(from, offer.transfer, BUSY_REASONS.verifying);
      return;
    }
    earlier?.suspend();
    if (this.receivers.size >= RECEIVERS_MAX) {
      this.reject(from, offer.transfer, BUSY_REASONS.tooMany);
      return;
    }
    const receiver = new SnapshotReceiver(this.host, replica, from, offer, this.logger, () => {
      if (this.receivers.get(offer.group) === receiver) this.receivers.delete(offer.group);
    });
    this.receivers.set(offer.group, receiver);
    receiver.start();
  }

  /**
   * Whether the offer is consistent with the local log. A snapshot that conflicts with committed entries fails an
   * assertion in the core. A mere offer, whose file hasn't been verified, must not be able to crash the node that way.
   */
  private agreesWithLog({ group, from, snapshot }: SnapshotOffer, replica: Replica): boolean {
    const { index, term } = snapshot;
    const known = replica.raft.termAt(index);
    if (known === 0 || known === term) return true;
    if (!this.isContradictionLogged)
      this.logger.error('an offered snapshot conflicts with the local log', {
        group,
        from,
        index,
        term,
        known,
      });
    this.isContradictionLogged = true;
    return false;
  }

  private reject(to: NodeId, transfer: number, reason: string): void {
    this.logger.debug('snapshot rejected', { to, transfer, reason });
    this.host.sendBulk(to, encodeBulkFrame(this.w, { kind: 'done', transfer, ok: false, reason }));
  }
}
