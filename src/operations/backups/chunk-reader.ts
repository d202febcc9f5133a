/** Reads exact numbers of bytes from a stream of arbitrarily sized chunks. */
import { concatBytes } from '../../foundation/base/index.js';

export class ChunkReader {
  private readonly chunks: AsyncIterator<Uint8Array>;
  private rest: Uint8Array = new Uint8Array(0);

  constructor(chunks: AsyncIterable<Uint8Array>) {
    this.chunks = chunks[Symbol.asyncIterator]();
  }

  /** Returns fewer bytes only at the end of the stream. */
  async take(count: number): Promise<Uint8Array> {
    const parts: Uint8Array[] = [];
    let missing = count;
    while (missing > 0 && !(await this.isAtEnd())) {
      const part = this.rest.subarray(0, missing);
      this.rest = this.rest.subarray(part.length);
      if (part.length === count) return part;
      parts.push(part);
      missing -= part.length;
    }
    return concatBytes(parts);
  }

  async isAtEnd(): Promise<boolean> {
    while (this.rest.length === 0) {
      const next = await this.chunks.next();
      if (next.done === true) return true;
      // Use a plain Uint8Array, because `Buffer.subarray` is slow.
      this.rest = new Uint8Array(next.value.buffer, next.value.byteOffset, next.value.length);
    }
    return false;
  }

  /** Lets the source release its resources. */
  async close(): Promise<void> {
    await this.chunks.return?.();
  }
}

export async function* asChunks(bytes: Uint8Array): AsyncIterable<Uint8Array> {
  yield await Promise.resolve(bytes);
}

export async function joinChunks(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  for await (const chunk of chunks) parts.push(chunk);
  return concatBytes(parts);
}
