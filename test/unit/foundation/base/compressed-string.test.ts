import { uncompressSync } from 'lz4-napi';
import { expect, test } from 'vitest';
import { decompressNatively } from '../../../../src/adapters/native-lz4.js';
import { concatBytes, encodeUtf8, Prng, RESULT_MARK } from '../../../../src/foundation/base/index.js';
import {
  BLOCK_BYTES,
  blockAt,
  blockCountOf,
  blockLengthAt,
  COMPRESS_ALL,
  COMPRESSED_BYTES_MAX,
  decompressInto,
  hasCompressedShape,
  isValidBlockAt,
  mayCompress,
  plainLengthAt,
  setFasterDecoder,
} from '../../../../src/foundation/base/compression/index.js';
import { compressedOf, pageOf, randomBytesOf } from '../../../support/compressed-strings.js';
import { IS_LONG } from '../../../support/runner/run-length.js';

const indexesOf = (stored: Uint8Array) => [...Array(blockCountOf(plainLengthAt(stored, 0))).keys()];

/** Decodes as a process does that has lz4-napi. */
function fasterPlainOf(stored: Uint8Array): Uint8Array {
  setFasterDecoder(decompressNatively);
  try {
    return decompressInto(new Uint8Array(plainLengthAt(stored, 0)).fill(3), stored, 0);
  } finally {
    setFasterDecoder(null);
  }
}

/** Decodes with another implementation of LZ4. */
function nativePlainOf(stored: Uint8Array): Uint8Array {
  return concatBytes(
    indexesOf(stored).map((index) => {
      const [block, length] = [blockAt(stored, 0, index), blockLengthAt(stored, 0, index)];
      if (block.length === length) return block;
      const head = Buffer.alloc(4);
      head.writeUInt32LE(length);
      return uncompressSync(Buffer.concat([head, block]));
    }),
  );
}

test.each([1, 13, 1024, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 5 * BLOCK_BYTES + 7])(
  'a string of %i bytes comes back from both decoders',
  (length) => {
    const prng = new Prng(length);
    const mixed = concatBytes([randomBytesOf(prng, length >> 1), pageOf(prng, length - (length >> 1))]);
    for (const plain of [pageOf(prng, length), new Uint8Array(length), mixed]) {
      const stored = compressedOf(plain, COMPRESS_ALL)!;
      expect(hasCompressedShape(stored, 0, stored.length)).toBe(true);
      expect(indexesOf(stored).every((index) => isValidBlockAt(stored, 0, index))).toBe(true);
      expect(decompressInto(new Uint8Array(length).fill(7), stored, 0)).toEqual(plain);
      expect(nativePlainOf(stored)).toEqual(plain);
      expect(fasterPlainOf(stored)).toEqual(plain);
    }
  },
);

test('lz4-napi takes a valid block, but none that is cut off or has another length', () => {
  const page = pageOf(new Prng(3), 5000);
  const block = blockAt(compressedOf(page)!, 0, 0);
  const plain = new Uint8Array(page.length);
  expect(decompressNatively(block, plain)).toBe(true);
  expect(plain).toEqual(page);
  expect(decompressNatively(block.subarray(0, -1), plain)).toBe(false);
  for (const length of [4999, 5001]) expect(decompressNatively(block, new Uint8Array(length))).toBe(false);
});

test('only large strings that shrink are compressed', () => {
  const prng = new Prng(1);
  const staysPlain = (plain: Uint8Array) => !mayCompress(plain) || compressedOf(plain) === null;
  expect(compressedOf(pageOf(prng, 100_000))!.length).toBeLessThan(40_000);
  expect([1023, 1024].map((length) => staysPlain(pageOf(prng, length)))).toEqual([true, false]);
  expect([0, 1].map((more) => mayCompress(new Uint8Array(COMPRESSED_BYTES_MAX + more)))).toEqual([
    true,
    false,
  ]);
  for (const length of [2000, 30_000, 300_000]) {
    const random = randomBytesOf(prng, length);
    expect(mayCompress(random)).toBe(false);
    expect(staysPlain(encodeUtf8(Buffer.from(random).toString('base64')))).toBe(true);
  }
  expect(mayCompress(concatBytes([RESULT_MARK, pageOf(prng, 5000)]), COMPRESS_ALL)).toBe(false);
});

test('a damaged string is rejected or decodes like in the other decoder, and never shows old bytes', () => {
  const prng = new Prng(2);
  const samples = [40, 300, 2000, BLOCK_BYTES + 500].flatMap((length) => [
    compressedOf(pageOf(prng, length), COMPRESS_ALL)!,
    compressedOf(new Uint8Array(length), COMPRESS_ALL)!,
  ]);
  const counts = { shape: 0, block: 0, valid: 0 };
  for (let round = 0; round < (IS_LONG ? 1_000_000 : 4000); round++) {
    const sample = prng.pick(samples);
    const stored = sample.slice(0, prng.chance(0.1) ? prng.below(sample.length) : sample.length);
    for (let left = 1 + prng.below(3); left > 0; left--)
      stored[prng.below(prng.pick([16, stored.length + 1]))] = prng.pick([0, 15, 240, 255, prng.below(256)]);
    if (!hasCompressedShape(stored, 0, stored.length)) {
      counts.shape++;
      continue;
    }
    const decodeOver = (old: number) =>
      decompressInto(new Uint8Array(plainLengthAt(stored, 0)).fill(old), stored, 0);
    const first = decodeOver(1);
    expect(Buffer.compare(first, decodeOver(2))).toBe(0);
    expect(Buffer.compare(first, fasterPlainOf(stored))).toBe(0);
    const isValid = indexesOf(stored).every((index) => isValidBlockAt(stored, 0, index));
    counts[isValid ? 'valid' : 'block']++;
    if (isValid) expect(Buffer.compare(nativePlainOf(stored), first)).toBe(0);
  }
  expect(Math.min(...Object.values(counts))).toBeGreaterThan(100);
});
