import { expect, test } from 'vitest';

import type { Done, OpenFile } from '../../../../../src/foundation/ports/index.js';
import { fsyncIncrementally } from '../../../../../src/replication/storage/checkpoints/checkpoint-writer.js';

const MIB = 1024 * 1024;

test('a long file is fsynced as it grows, and a failed write is reported at once', () => {
  const acts: string[] = [];
  let failure: Error | null = null;
  const file = fsyncIncrementally({
    write: (_: number, bytes: Uint8Array, done: Done) => (
      acts.push(`write ${bytes.length / MIB}`),
      done(failure)
    ),
    sync: (done: Done) => (acts.push('sync'), done(null)),
  } as unknown as OpenFile);
  const ends: (Error | null)[] = [];
  for (let i = 0; i < 5; i++) file.write(i * 2 * MIB, new Uint8Array(2 * MIB), (error) => ends.push(error));
  expect(acts).toEqual(['write 2', 'write 2', 'write 2', 'write 2', 'sync', 'write 2']);
  failure = new Error('ENOSPC');
  file.write(0, new Uint8Array(2 * MIB), (error) => ends.push(error));
  expect(acts.at(-1)).toBe('write 2');
  expect(ends).toEqual([null, null, null, null, null, failure]);
});
