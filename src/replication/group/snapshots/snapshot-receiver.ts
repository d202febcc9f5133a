/**
 * Receives one checkpoint file from snapshot-sender.ts. Chunks are written sequentially, subject to the node's rate
 * limit. Each chunk is acknowledged only after it is written, so at most one send window is buffered in memory. Once
 * all CRCs are verified, the snapshot is passed to the Raft core.
 *
 * The partial file from an interrupted transfer stays on disk. If the same file is offered again, the transfer resumes
 * after the last complete frame.
 */
import { ByteWriter, copyBytes, type MonoMs, type NodeId } from '../../../foundation/base/index.js';
import { encodeBulkFrame, type BulkFrame } from '../../codec/index.js';
import type { Logger } from '../../../foundation/ports/index.js';
import type { Message } from '../../raft/index.js';
import type { CheckpointReceiver } from '../../storage/index.js';
import type { CheckpointMeta, CheckpointPointer } from '../../storage/index.js';
import type { HostServices } from '../host-services.js';

/** The transfer is suspended if nothing arrives from the sender for this long. */
const SILENCE_MS = 15_000;

export type SnapshotOffer = Extract<BulkFrame, { kind: 'offer' }>;

/**
 * Builds the message that tells the Raft core that this replica has everything up to the snapshot's index. The data may
 * come from the received file, or the replica may have had it already.
 */
export function snapshotMessage({ from, to, term, snapshot }: SnapshotOffer): Message {
  // The sender's configuration is at least as new as the one in its checkpoint.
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
  /** Buffers of written chunks, kept for reuse. The send window limits how many there are. */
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

  /** Whether the file is complete and being verified. Verification doesn't depend on the sender. */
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
        this.reject(`cannot create the snapshot file: ${String(error)}`);
        return;
      }
      this.file = file;
      this.nextOffset = this.queuedTo = file.position;
      if (file.position > 0) {
        this.host.metrics.snapshotsResumed.inc();
        this.logger.info('resuming snapshot transfer', {
          group,
          from: this.node,
          index,
          offset: file.position,
          bytes,
        });
      }
      this.send({ kind: 'resume', transfer, offset: file.position });
    });
  }

  /** Handles a chunk. `bytes` is a view, so it is copied. A paused sender sends empty chunks as keepalives. */
  onChunk(offset: number, bytes: Uint8Array): void {
    if (this.ended || this.file === null || this.verifying) return;
    this.lastHeardMs = this.host.clock.monoMs();
    if (offset !== this.queuedTo || offset + bytes.length > this.offer.bytes) {
      this.reject(`got a chunk at offset ${offset}, expected ${this.queuedTo}`);
      return;
    }
    if (bytes.length === 0) return;
    this.host.metrics.snapshotStreamBytes('in').inc(bytes.length);
    this.queue.push({ offset, bytes: this.keep(bytes) });
    this.queuedTo += bytes.length;
    this.writeNext();
  }

  /**
   * Suspends the transfer because the sender aborted it, the link went down, or another transfer replaces it. The file
   * is kept for the next attempt.
   */
  suspend(): void {
    if (this.ended || this.verifying) return;
    this.ended = true;
    this.file?.suspend();
    this.finished();
  }

  /** Aborts the transfer and deletes the file because the replica was removed. */
  discard(): void {
    this.file?.discard();
    if (this.ended) return;
    this.ended = true; // even during verification, since no replica is left to install the file
    this.finished();
  }

  /**
   * Repeats the last acknowledgment as a keepalive in case writing is slow. Suspends the transfer if the sender has
   * timed out.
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
        this.host.fatal('disk', `failed to write a received snapshot for group ${this.offer.group}`, error);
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
        this.reject(`the snapshot file failed verification: ${String(error)}`);
        return;
      }
      this.end(true, '');
      this.target.onSnapshotReceived(this.offer, meta, pointer);
    });
  }

  private reject(reason: string): void {
    if (this.ended) return;
    this.logger.warn('snapshot rejected', { group: this.offer.group, from: this.node, reason });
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
