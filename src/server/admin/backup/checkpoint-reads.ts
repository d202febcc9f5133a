/** Writes checkpoints for backups, and serves them in pages (docs/design/copies.md#backups-and-the-archive). */
import type { MonoMs } from '../../../foundation/base/index.js';
import type { Replica } from '../../../replication/group/index.js';
import type { Clock, ControlFailure, ControlMethods, Timers } from '../../../foundation/ports/index.js';
import type { CheckpointStore, CheckpointStream } from '../../../replication/storage/index.js';
import type { Replied } from '../../../cluster/membership/index.js';
import { catchUp } from './replica-commands.js';

const PAGE_BYTES = 256 * 1024;
const IDLE_MS_MAX = 300_000;
/**
 * Maximum number of open checkpoints. Opening one more closes the oldest, because the backup command that was reading
 * it was most likely killed.
 */
const OPEN_MAX = 16;

const NOT_READY: ControlMethods['backupRead']['response'] = {
  isReady: false,
  ...{ index: 0, term: 0, fileBytes: 0, crc: 0, dataBytes: 0 },
  page: new Uint8Array(0),
};

interface OpenCheckpoint {
  usedAtMs: MonoMs;
  dataBytes: number;
  /** `stream` and `failure` are both null while the checkpoint is being written. */
  stream: CheckpointStream | null;
  failure: ControlFailure | null;
}

export interface CheckpointReadsDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly checkpointStore: CheckpointStore;
  readonly hasRoomFor: (bytes: number) => boolean;
  /** Increases with every node start, so that handles are never reused. */
  readonly bootNumber: number;
}

/**
 * The checkpoints that backups are reading from this node. Each file stays open, and therefore on disk, until its last
 * page has been read or it has been idle for a while. A slow backup target therefore costs the node no memory.
 */
export class CheckpointReads {
  private readonly files = new Map<number, OpenCheckpoint>();
  private lastId: number;

  constructor(private readonly deps: CheckpointReadsDeps) {
    // A boot number can be a time in milliseconds, and handles must stay below 2^53.
    this.lastId = (deps.bootNumber % 2 ** 20) * 2 ** 32;
  }

  /**
   * Returns the handle of a new checkpoint, which has every write that was acknowledged before this call. Nothing is
   * written if the replica's latest checkpoint is up to date.
   */
  begin(replica: Replica): number {
    const { clock, timers, checkpointStore, hasRoomFor } = this.deps;
    const [oldest = 0] = this.files.keys();
    if (this.files.size >= OPEN_MAX) this.release(oldest);
    const id = ++this.lastId;
    const file: OpenCheckpoint = { usedAtMs: clock.monoMs(), dataBytes: 0, stream: null, failure: null };
    this.files.set(id, file);
    const fail = (why: string): void => {
      file.failure = {
        code: 'UNAVAILABLE',
        message: `can't provide a checkpoint of shard ${replica.group} on this node: ${why}`,
      };
    };
    catchUp(replica, timers, (failure) => {
      if (failure !== null) return fail(failure.message);
      const { bytes, coldBytes } = replica.size;
      file.dataBytes = bytes + coldBytes;
      // If a new checkpoint has to be written, check that it fits. Filling the disk would crash the node.
      const isCurrent = replica.checkpoints.pointers[0]?.index === replica.appliedIndex;
      if (!isCurrent && !hasRoomFor(file.dataBytes)) return fail('the disk is nearly full');
      replica.checkpoints.request((outcome) => {
        if (outcome.kind !== 'done')
          return fail(outcome.kind === 'empty' ? 'its log is empty' : outcome.reason);
        checkpointStore.openStream(replica.group, outcome.pointer, (error, stream) => {
          if (stream === null) fail(String(error));
          else if (this.files.has(id)) file.stream = stream;
          else stream.release();
        });
      });
    });
    return id;
  }

  read(
    { handle: id, offset, release }: ControlMethods['backupRead']['request'],
    reply: Replied<'backupRead'>,
  ): void {
    if (release) {
      this.release(id);
      return reply(null, NOT_READY);
    }
    const file = this.files.get(id);
    if (file === undefined)
      return reply({ code: 'UNAVAILABLE', message: 'the node has closed the checkpoint' }, null);
    file.usedAtMs = this.deps.clock.monoMs();
    const { stream, failure, dataBytes } = file;
    if (failure !== null) {
      this.release(id);
      return reply(failure, null);
    }
    if (stream === null) return reply(null, NOT_READY);
    const { bytes: fileBytes, crc, meta } = stream;
    if (offset >= fileBytes)
      return reply({ code: 'INVALID_ARGUMENT', message: `the checkpoint has ${fileBytes} bytes` }, null);
    stream.read(offset, new Uint8Array(Math.min(PAGE_BYTES, fileBytes - offset)), (error, page) => {
      const isFailed = error !== null || page.length === 0;
      if (isFailed || offset + page.length === fileBytes) this.release(id);
      if (isFailed) {
        const why = error?.message ?? 'the file is truncated';
        return reply({ code: 'UNAVAILABLE', message: `can't read a checkpoint: ${why}` }, null);
      }
      const { index, term } = meta;
      reply(null, { isReady: true, index, term, fileBytes, crc, dataBytes, page });
    });
  }

  poll(nowMs: MonoMs): void {
    for (const [id, { usedAtMs }] of this.files) if (nowMs - usedAtMs > IDLE_MS_MAX) this.release(id);
  }

  stop(): void {
    for (const id of this.files.keys()) this.release(id);
  }

  private release(id: number): void {
    this.files.get(id)?.stream?.release();
    this.files.delete(id);
  }
}
