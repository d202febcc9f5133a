/** Reads a file in parts, while its buffer is overwritten as soon as the contract allows it. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';

import type { OpenFile } from '../../../../../src/foundation/ports/index.js';
import { ReadAhead } from '../../../../../src/replication/storage/checkpoints/checkpoint-reader.js';

const MIB = 1024 * 1024;

/** Overwrites `into` with garbage immediately and fills it later, because the file owns the buffer during a read. */
function fileOf(content: Uint8Array): OpenFile {
  const read: OpenFile['read'] = (offset, into, done) => {
    into.fill(0xee);
    setImmediate(() => {
      const bytes = content.subarray(offset, offset + into.length);
      into.set(bytes);
      done(null, into.subarray(0, bytes.length));
    });
  };
  return { read } as OpenFile;
}

function take(ahead: ReadAhead, length: number): Promise<Uint8Array> {
  return new Promise((resolve, reject) =>
    ahead.take(length, (error, bytes) => (error === null ? resolve(bytes.slice()) : reject(error))),
  );
}

const content = new Uint8Array(5 * MIB).map((_, i) => (i * 2_654_435_761) >>> 24);

test('reads of any length return the file’s bytes in order', async () => {
  const length = fc.oneof(fc.nat(100), fc.nat(300_000), fc.nat(2 * MIB));
  await fc.assert(
    fc.property(fc.array(length, { maxLength: 30 }), async (lengths) => {
      const ahead = new ReadAhead(fileOf(content), content.length);
      let at = 0;
      for (const asked of lengths) {
        const part = await take(ahead, asked);
        expect(Buffer.compare(part, content.subarray(at, at + asked))).toBe(0);
        at += part.length;
      }
    }),
    { numRuns: 60 },
  );
});
