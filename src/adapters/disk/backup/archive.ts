/** Writes and reads tar archives with `tar-stream`. */
import { once, type EventEmitter } from 'node:events';
import { buffer } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { extract, pack } from 'tar-stream';

import { assert } from '../../../base/index.js';

const BLOCK_BYTES = 512;
const ZEROS = new Uint8Array(64 * 1024);

/** Resolves to a .tar.gz that contains these files, given as a map from path to text. */
export async function packArchive(files: ReadonlyMap<string, string>): Promise<Uint8Array> {
  const archive = pack();
  for (const [name, text] of files) archive.entry({ name }, text);
  archive.finalize();
  return promisify(gzip)(await buffer(archive));
}

/** Streams an archive, with backpressure from `send`. Each method call must finish before the next starts. */
export class TarWriter {
  private readonly archive = pack();
  private readonly unsent: Uint8Array[] = [];
  private entry: ReturnType<TarWriter['archive']['entry']> | null = null;
  private missingBytes = 0;

  constructor(private readonly send: (bytes: Uint8Array) => Promise<void>) {
    this.archive.on('data', (bytes: Uint8Array) => this.unsent.push(bytes));
  }

  /**
   * Adds a file that only its owner can read. If `chunks` throws, the next call to `add` or `finish` pads the
   * incomplete file with zeros.
   */
  async add(name: string, bytes: number, wallMs: number, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await this.endEntry();
    this.entry = this.archive.entry({ name, size: bytes, mode: 0o600, mtime: new Date(wallMs) });
    this.missingBytes = bytes;
    for await (const chunk of chunks) await this.write(chunk);
    assert(this.missingBytes === 0, 'the file has its declared size');
    await this.endEntry();
  }

  async finish(): Promise<void> {
    await this.endEntry();
    this.archive.finalize();
    await this.flushAfter(this.archive, 'end');
  }

  private async write(chunk: Uint8Array): Promise<void> {
    this.missingBytes -= chunk.length;
    if (this.entry?.write(chunk) === false) await this.flushAfter(this.entry, 'drain');
  }

  private async endEntry(): Promise<void> {
    const { entry } = this;
    if (entry === null) return;
    while (this.missingBytes > 0) await this.write(ZEROS.subarray(0, this.missingBytes));
    this.entry = null;
    await this.flushAfter(entry.end(), 'finish');
  }

  private async flushAfter(stream: EventEmitter, event: string): Promise<void> {
    await once(stream, event);
    for (const bytes of this.unsent.splice(0)) await this.send(bytes);
  }
}

export function createTarWriter(send: (bytes: Uint8Array) => Promise<void>): TarWriter {
  return new TarWriter(send);
}

/**
 * Parses the header of one tar entry, or returns null if it isn't valid. `head` holds the entry's first bytes, and the
 * returned `offset` is where the entry's content starts. `tar-stream` sees only those bytes, so a forged extended
 * header can't make it buffer a whole uploaded archive.
 */
export function readTarEntry(
  head: Uint8Array,
): Promise<{ name: string; offset: number; bytes: number; isFile: boolean } | null> {
  return new Promise((resolve) => {
    const reader = extract({ allowUnknownFormat: true });
    reader.on('error', () => undefined).on('close', () => resolve(null));
    reader.on('entry', ({ name, size: bytes = 0, type }, content) => {
      const offset = (content as unknown as { offset: number }).offset + BLOCK_BYTES;
      resolve(
        Number.isSafeInteger(bytes) && bytes >= 0 ? { name, offset, bytes, isFile: type === 'file' } : null,
      );
      content.on('error', () => undefined);
      reader.destroy();
    });
    reader.end(Buffer.from(head.buffer, head.byteOffset, head.length));
  });
}
