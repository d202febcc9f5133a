/**
 * Receives one checkpoint file (snapshot-sender.ts is the other side). Chunks are written in order, one after
 * the other, at the node's rate. Each is acknowledged once it is written, so no more than the sender's window
 * waits in memory. When all CRCs are verified the core is told of the snapshot.
 *
 * The file of a broken transfer stays on disk. When the same file is offered again, it continues behind the
 * last whole frame.
 */
import { ByteWriter, copyBytes, type MonoMs, type NodeId } from '../../base/index.js';
import { encodeBulkFrame, type BulkFrame } from '../../codec/index.js';
import type { Logger } from '../../ports/index.js';
import type { Message } from '../../raft/index.js';
import type { CheckpointReceiver } from '../../storage/index.js';
import type { CheckpointMeta, CheckpointPointer } from '../../storage/index.js';
import type { HostServices } from '../host-services.js';

/** The transfer is suspended when the sender sends nothing for this long. */
const SILENCE_MS = 15_000;

export type SnapshotOffer = Extract<BulkFrame, { kind: 'offer' }>;

/** Tells the core that this replica has everything up to the snapshot, from the received file or otherwise. */
export function snapshotMessage({ from, to, term, snapshot }: SnapshotOffer): Message {
  // The sender's configuration is at least as new as that of its checkpoint.
  const configurationVersion = snapshot.configuration.version;
  return { type: 'snapshot', from, to, term, configurationVersion, snapshot };
}

/** The replica that a snapshot is for. */
export interface SnapshotTarget {
  /** The file is on disk and verified. */
  onSnapshotReceived(offer: SnapshotOffer, meta: CheckpointMeta, pointer: CheckpointPointer): void;
}

export class SnapshotReceiver {
  private file: CheckpointReceiver | null = null;
  private readonly queue: { readonly offset: number; readonly bytes: Uint8Array }[] = [];
  /** Memory of written chunks, for the next ones: at most as many as the sender's window holds. */
  private readonly spare: Uint8Array[] = [];
  /** The offset of the next chunk to arrive. */
  private queuedTo = 0;
  /** The offset up to which the file is written. */
  private nextOffset = 0;
  private writing = false;
  private waitsForRate = false;
  private ended = false;
  private verifying = false;
  private lastHeardMs: MonoMs;
  private readonly w = new ByteWriter(256);

  constructor(
    private readonly host: HostServices,
    private readonly target: SnapshotTarget,
    readonly node: NodeId,
    readonly offer: SnapshotOffer,
    private readonly logger: Logger,
    private readonly finished: () => void,
  ) {
    this.lastHeardMs = host.clock.monoMs();
  }

  get receivedBytes(): number {
    return this.nextOffset;
  }

  /** The file is complete and is being verified. That ends without the sender. */
  get isVerifying(): boolean {
    return this.verifying;
  }

  start(): void {
    const { group, from, snapshot, bytes, crc, transfer } = this.offer;
    const { index, term } = snapshot;
    this.host.checkpoints.receive({ group, from, index, term, bytes, crc }, (error, file) => {
      if (this.ended) {
        file?.suspend();
        return;
      }
      if (error !== null || file === null) {
        this.refuse(`no file: ${String(error)}`);
        return;
      }
      this.file = file;
      this.nextOffset = this.queuedTo = file.position;
      if (file.position > 0) {
        this.host.metrics.snapshotsResumed.inc();
        this.logger.info('snapshot goes on', { group, from: this.node, index, offset: file.position, bytes });
      }
      this.send({ kind: 'resume', transfer, offset: file.position });
    });
  }

  /** The bytes are a view and are copied. The sender sends empty chunks while it pauses. */
  onChunk(offset: number, bytes: Uint8Array): void {
    if (this.ended || this.file === null || this.verifying) return;
    this.lastHeardMs = this.host.clock.monoMs();
    if (offset !== this.queuedTo || offset + bytes.length > this.offer.bytes) {
      this.refuse(`chunk at ${offset}, expected ${this.queuedTo}`);
      return;
    }
    if (bytes.length === 0) return;
    this.host.metrics.snapshotStreamBytes('in').inc(bytes.length);
    this.queue.push({ offset, bytes: this.keep(bytes) });
    this.queuedTo += bytes.length;
    this.writeNext();
  }

  /**
   * The sender gave up, the link went down, or another transfer replaces this one. The file is kept for the
   * next attempt.
   */
  suspend(): void {
    if (this.ended || this.verifying) return;
    this.ended = true;
    this.file?.suspend();
    this.finished();
  }

  /** The replica was removed. */
  discard(): void {
    this.file?.discard();
    if (this.ended) return;
    this.ended = true; // also while the file is being verified: no replica can install it
    this.finished();
  }

  /**
   * Acknowledges again, so that the sender knows of this receiver while writing is slow; suspends when the
   * sender is gone.
   */
  tick(nowMonoMs: MonoMs): void {
    if (nowMonoMs - this.lastHeardMs > SILENCE_MS && !this.verifying && this.file !== null) this.suspend();
    else this.acknowledge();
  }

  private acknowledge(): void {
    this.send({ kind: 'ack', transfer: this.offer.transfer, nextOffset: this.nextOffset });
  }

  private writeNext(): void {
    const chunk = this.queue[0];
    if (this.ended || this.writing || this.waitsForRate || chunk === undefined || this.file === null) return;
    const { snapshotTraffic, clock } = this.host;
    if (!snapshotTraffic.in.take(chunk.bytes.length, clock.monoMs())) {
      this.waitsForRate = true;
      snapshotTraffic.in.wait(this.onRate);
      return;
    }
    this.writing = true;
    this.file.write(chunk.offset, chunk.bytes, (error) => {
      this.writing = false;
      if (this.ended) return;
      if (error !== null) {
        this.host.fatal('disk', `writing a received snapshot of group ${this.offer.group} failed`, error);
        return;
      }
      this.queue.shift();
      this.spare.push(chunk.bytes);
      this.nextOffset = chunk.offset + chunk.bytes.length;
      this.acknowledge();
      if (this.nextOffset === this.offer.bytes) this.complete();
      else this.writeNext();
    });
  }

  private keep(bytes: Uint8Array): Uint8Array {
    const memory = this.spare.pop();
    if (memory === undefined || memory.length < bytes.length) return copyBytes(bytes);
    memory.set(bytes);
    return memory.subarray(0, bytes.length);
  }

  private readonly onRate = (): void => {
    this.waitsForRate = false;
    this.writeNext();
  };

  private complete(): void {
    this.verifying = true;
    this.file?.finish((error, pointer, meta) => {
      if (this.ended) return;
      if (error !== null || pointer === null || meta === null) {
        this.refuse(`the file is not whole: ${String(error)}`);
        return;
      }
      this.end(true, '');
      this.target.onSnapshotReceived(this.offer, meta, pointer);
    });
  }

  private refuse(reason: string): void {
    if (this.ended) return;
    this.logger.warn('snapshot refused', { group: this.offer.group, from: this.node, reason });
    this.file?.suspend();
    this.end(false, reason);
  }

  private end(ok: boolean, reason: string): void {
    this.ended = true;
    this.send({ kind: 'done', transfer: this.offer.transfer, ok, reason });
    this.finished();
  }

  private send(frame: BulkFrame): void {
    this.host.sendBulk(this.node, encodeBulkFrame(this.w, frame));
  }
}
