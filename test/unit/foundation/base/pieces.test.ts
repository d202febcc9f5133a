/** Goal: bytes in pieces behave like the same bytes in one piece, wherever they are cut. */
import { expect, test } from 'vitest';
import { BLOCK_BYTES, compress } from '../../../../src/foundation/base/compression/index.js';
import {
  ByteWriter,
  equalsPieced,
  joined,
  piecedLength,
  rangeOfPieced,
  Scratch,
  type Pieced,
} from '../../../../src/foundation/base/index.js';
import { CacheExpiryKind, PipelineRequestWriter } from '../../../../src/foundation/cache-codec/index.js';

const WHOLE = Uint8Array.from({ length: 2 * BLOCK_BYTES + 100 }, (_, i) => i % 251);
const KEY = Uint8Array.of(7);
const CUTS = [[], [0], [20], [20, 20, 5000], [BLOCK_BYTES], [3, BLOCK_BYTES + 1, WHOLE.length - 2]];

function compressed(value: Pieced): Uint8Array {
  const w = new ByteWriter();
  Array.from(compress(w, value));
  return w.view();
}

function writeBoth(w: PipelineRequestWriter, value: Pieced): void {
  w.set(1, KEY, value, CacheExpiryKind.ttl, 9, 0, false);
  w.compareAndSet(2, KEY, 3, value, CacheExpiryKind.ttl, 9, false);
}

function message(value: Pieced): Uint8Array {
  const w = new PipelineRequestWriter();
  w.begin({});
  writeBoth(w, value);
  return w.finish();
}

test.each(CUTS.map((cuts) => [cuts]))('cut at %j', (cuts) => {
  const pieces = [0, ...cuts].map((start, i) => WHOLE.slice(start, cuts[i]));
  expect(piecedLength(pieces)).toBe(WHOLE.length);
  expect(Buffer.compare(joined(pieces), WHOLE)).toBe(0);
  const others = [WHOLE.subarray(0, -1), WHOLE.with(-1, 255), Uint8Array.from([...WHOLE, 0])];
  expect([WHOLE, ...others].map((whole) => equalsPieced(whole, pieces))).toEqual([true, false, false, false]);
  for (const start of [0, 19, 20, BLOCK_BYTES, WHOLE.length - 5, WHOLE.length]) {
    const range = rangeOfPieced(pieces, start, start + 30, new Scratch(100));
    expect(range).toEqual(WHOLE.subarray(start, start + 30));
  }
  expect(compressed(WHOLE).length).toBeGreaterThan(0);
  expect(Buffer.compare(compressed(pieces), compressed(WHOLE))).toBe(0);
  expect(Buffer.compare(message(pieces), message(WHOLE))).toBe(0);
  const steps = PipelineRequestWriter.piecesOf((w) => writeBoth(w, pieces));
  expect(Buffer.compare(joined(steps), message(WHOLE))).toBe(0);
});
