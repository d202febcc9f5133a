/** Keeps an input that can be read only once, such as a pipe, so that it can be checked before it is imported. */
import { randomUUID } from 'node:crypto';
import { appendFileSync, closeSync, openSync, readSync, unlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

import { QuorateError } from '../../foundation/base/index.js';

const CHUNK_BYTES = 256 * 1024;

export class SpooledInput {
  private readonly file = orExplained(() => {
    const name = path.join(tmpdir(), `quorate-import-${randomUUID()}`);
    const file = openSync(name, 'wx+', 0o600);
    // Without a name, the data is gone when the process ends, even if it is killed.
    unlinkSync(name);
    return file;
  });

  /** Yields the input, and stores it. */
  async *keep(input: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of input) {
      orExplained(() => appendFileSync(this.file, chunk));
      yield chunk;
    }
  }

  *readAgain(): Generator<Uint8Array> {
    for (let position = 0; ;) {
      const chunk = Buffer.allocUnsafe(CHUNK_BYTES);
      const length = orExplained(() => readSync(this.file, chunk, 0, CHUNK_BYTES, position));
      if (length === 0) return;
      position += length;
      yield chunk.subarray(0, length);
    }
  }

  close(): void {
    closeSync(this.file);
  }
}

function orExplained<T>(work: () => T): T {
  try {
    return work();
  } catch (error) {
    throw new QuorateError(
      'INTERNAL',
      `a temporary copy of the input cannot be kept: ${(error as Error).message}`,
      {
        next: `import a regular file, or set TMPDIR to a directory with more room than ${tmpdir()}`,
      },
    );
  }
}
