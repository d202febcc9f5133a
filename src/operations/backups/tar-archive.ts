/** Lets a tar archive act as a backup directory. The archive is either being downloaded or has been uploaded. */
import { QuorateError } from '../../base/errors/index.js';
import { DOWNLOADED } from '../health.js';
import { asChunks, joinChunks } from './chunk-reader.js';
import { backupIdOf } from './manifest.js';
import type { BackupStore } from './target.js';

const BLOCK_BYTES = 512;
/** Enough for an entry's header, including the extended headers that some programs put before it. */
const HEADERS_BYTES_MAX = 16 * 1024;

/**
 * The size limit for the files that a restore reads fully into memory: `meta` files and manifests. It applies to each
 * `meta` file separately. For manifests, it applies to the total size of those with the same name, such as the
 * `manifest.json` files of all backups in the archive.
 */
const HELD_BYTES_MAX = 32 * 1024 * 1024;
const ENTRIES_MAX = 200_000;

/** The functions that archives need from a tar library (adapters/disk/backup/archive.ts). */
export interface Tar {
  createTarWriter(send: (bytes: Uint8Array) => Promise<void>): {
    add(name: string, bytes: number, wallMs: number, chunks: AsyncIterable<Uint8Array>): Promise<void>;
    finish(): Promise<void>;
  };
  readTarEntry(
    head: Uint8Array,
  ): Promise<{ name: string; offset: number; bytes: number; isFile: boolean } | null>;
}

/** Streams each file as it is written. Files can't be read back or removed. */
export class DownloadedArchive implements BackupStore {
  readonly name = DOWNLOADED;
  readonly isWriteOnly = true;
  private readonly sizes = new Map<string, number>();

  constructor(
    private readonly writer: ReturnType<Tar['createTarWriter']>,
    private readonly wallMs: () => number,
  ) {}

  list(): Promise<ReadonlyMap<string, number>> {
    return Promise.resolve(this.sizes);
  }

  read(name: string): never {
    throw new QuorateError('INTERNAL', `${name} was already sent and can't be read back`);
  }

  async write(name: string, chunks: AsyncIterable<Uint8Array>, bytes?: number): Promise<void> {
    if (bytes === undefined) {
      const whole = await joinChunks(chunks);
      return this.write(name, asChunks(whole), whole.length);
    }
    await this.writer.add(name, bytes, this.wallMs(), chunks);
    this.sizes.set(name, bytes);
  }

  remove(): Promise<void> {
    return Promise.resolve();
  }
}

interface Content {
  readonly bytes: number;
  read(start: number, end: number): AsyncIterable<Uint8Array>;
}

/**
 * If two entries have the same name, the later one wins. A backup's directory may be at any depth in the archive.
 * Unrelated files are ignored.
 */
export class UploadedArchive implements BackupStore {
  readonly name = 'the archive';

  private constructor(
    private readonly content: Content,
    private readonly files: ReadonlyMap<string, { readonly offset: number; readonly bytes: number }>,
  ) {}

  /** Rejects with BAD_BACKUP. */
  static async open(tar: Tar, content: Content): Promise<UploadedArchive> {
    const files = new Map<string, { offset: number; bytes: number }>();
    for (let offset = 0, count = 0; offset < content.bytes; count++) {
      if (count === ENTRIES_MAX) throw unusable(`has more than ${ENTRIES_MAX} entries`);
      const head = await joinChunks(content.read(offset, offset + HEADERS_BYTES_MAX));
      // An empty block ends the archive.
      if (head.length >= BLOCK_BYTES && head.subarray(0, BLOCK_BYTES).every((byte) => byte === 0)) break;
      const entry = await tar.readTarEntry(head);
      if (entry === null)
        throw unusable(
          offset === 0
            ? 'is not a tar archive, or is compressed'
            : `is corrupt or truncated at byte ${offset}`,
        );
      offset += entry.offset;
      if (offset + entry.bytes > content.bytes) throw unusable('is truncated');
      const name = entry.name.split('/').slice(-2).join('/');
      if (entry.isFile && backupIdOf(name) !== null) files.set(name, { offset, bytes: entry.bytes });
      offset += Math.ceil(entry.bytes / BLOCK_BYTES) * BLOCK_BYTES;
    }
    const held = new Map<string, number>();
    for (const [name, { bytes }] of files) {
      const kind = name.endsWith('/meta') ? name : name.slice(name.indexOf('/') + 1);
      held.set(kind, (held.get(kind) ?? 0) + bytes);
      if (!/\.(ckpt|log)/.test(kind) && (held.get(kind) ?? 0) > HELD_BYTES_MAX)
        throw unusable(`has more data in files such as ${name} than a node will load into memory`);
    }
    return new UploadedArchive(content, files);
  }

  list(): Promise<ReadonlyMap<string, number>> {
    return Promise.resolve(new Map([...this.files].map(([name, { bytes }]) => [name, bytes])));
  }

  read(name: string, partBytes: number, partOffset?: number): AsyncIterable<Uint8Array> {
    const { offset = 0, bytes = 0 } = this.files.get(name) ?? {};
    if (partOffset === undefined) return this.content.read(offset, offset + bytes);
    return this.content.read(offset + partOffset, offset + Math.min(bytes, partOffset + partBytes));
  }

  write(name: string): Promise<never> {
    return this.remove(name);
  }

  remove(name: string): Promise<never> {
    return Promise.reject(new QuorateError('INTERNAL', `${name} is part of an upload and can't be changed`));
  }
}

function unusable(what: string): QuorateError {
  return new QuorateError('BAD_BACKUP', `the request body ${what}; nothing was restored`, {
    next: "send the output of POST /v1/admin/backup, or a backup's directory packed with `tar c`",
  });
}
