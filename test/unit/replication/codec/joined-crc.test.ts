import { expect, test } from 'vitest';
import { lz4Compressor } from '../../../../src/adapters/disk/lz4.js';
import { crc32 } from '../../../../src/adapters/hashes.js';
import { Prng } from '../../../../src/foundation/base/index.js';
import { frameCrcs, joinedCrc } from '../../../../src/replication/codec/index.js';

const prng = new Prng(1);
const NOISE = Buffer.alloc(
  5_000_000,
  new Uint8Array(70_001).map(() => prng.below(256)),
);
const LENGTHS = [0, 1, 2, 255, 256, 65_537, 1_048_575, 4_194_304, 4_194_305];

test.each(LENGTHS)('joining the CRC of %i bytes equals continuing over them', (length) => {
  const bytes = NOISE.subarray(0, length);
  for (const first of [0, 1, 0x80000000, 0xffffffff, 0x12345678])
    expect(joinedCrc(first, crc32(bytes), length)).toBe(crc32(bytes, first));
});

test.each(LENGTHS)("a frame's CRCs are those of its %i bytes, whether or not they compress", (length) => {
  for (const plain of [NOISE.subarray(0, length), new Uint8Array(length)]) {
    const packed = lz4Compressor.compress(plain);
    expect(frameCrcs(packed, plain, crc32)).toEqual({ plain: crc32(plain), packed: crc32(packed) });
    const read = frameCrcs(packed, null, crc32);
    expect(read.packed).toBe(crc32(packed));
    expect([-1, crc32(plain)]).toContain(read.plain);
  }
});
