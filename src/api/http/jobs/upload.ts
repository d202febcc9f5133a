/** The body of a request, stored on the node's disk so that it can be checked before it is used. */
import type { JobContext } from '../../index.js';
import { QuorateError } from '../../../base/errors/index.js';
import { bytesText } from '../../../operations/text.js';

const READ_BYTES = 256 * 1024;
/** The free space is measured only now and then, and the keys of an upload need room, too. */
const ROOM_RATIO = 2;

/** A file that is gone once it is closed, or its process has ended. */
export interface ScratchFile {
  append(bytes: Uint8Array): Promise<void>;
  /** Returns fewer bytes only at the end. */
  read(offset: number, length: number): Promise<Uint8Array>;
  close(): Promise<void>;
}

export class Upload {
  /** What has been received. */
  bytes = 0;

  private constructor(
    private readonly job: JobContext,
    private readonly file: ScratchFile,
  ) {}

  /** The file is freed when the work has ended. `openFile` is null at a node without a disk. */
  static async during<T>(
    job: JobContext,
    openFile: (() => Promise<ScratchFile>) | null,
    work: (upload: Upload) => Promise<T>,
  ): Promise<T> {
    if (openFile === null) {
      throw new QuorateError('REFUSED', 'this node has no disk to store the upload on (--storage memory)', {
        next: 'use `quorate restore` or `quorate import`',
      });
    }
    const file = await openFile();
    try {
      return await work(new Upload(job, file));
    } finally {
      await file.close();
    }
  }

  /** Reads the whole body. Rejects with DISK_FULL. */
  async receive(): Promise<void> {
    const { job, file } = this;
    if (!job.hasRoomFor(ROOM_RATIO * job.uploadBytes)) throw noRoomFor(job.uploadBytes);
    for await (const piece of job.upload()) {
      this.bytes += piece.length;
      if (!job.hasRoomFor(this.bytes)) throw noRoomFor(this.bytes);
      await file.append(piece).catch((error: unknown) => {
        const { code } = error as NodeJS.ErrnoException;
        throw code === 'ENOSPC' || code === 'EDQUOT' ? noRoomFor(this.bytes) : error;
      });
    }
  }

  /** The pieces are small, so that the node's other work gets its turns. */
  async *read(start = 0, end = this.bytes): AsyncIterable<Uint8Array> {
    for (let at = start; at < Math.min(end, this.bytes); at += READ_BYTES) {
      this.job.throwIfAbandoned();
      yield await this.file.read(at, Math.min(READ_BYTES, end - at));
    }
  }
}

function noRoomFor(bytes: number): QuorateError {
  return new QuorateError(
    'DISK_FULL',
    `the disk of this node lacks room for twice the ${bytesText(bytes)} of the upload: nothing was changed`,
    { next: 'ask another node, or use the command line, which stores nothing at a node' },
  );
}
