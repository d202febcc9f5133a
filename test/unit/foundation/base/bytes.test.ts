/** Copying bytes: every length around the thresholds between copy strategies, and copies that share a slab. */
import { isUtf8 } from 'node:buffer';
import { describe, expect, it } from 'vitest';
import {
  ByteWriter,
  copyBytes,
  copyInto,
  decodeExactUtf8,
  decodeUtf8,
  encodeUtf8,
  Slab,
} from '../../../../src/foundation/base/index.js';

const pattern = (length: number, seed = 0): Uint8Array =>
  Uint8Array.from({ length }, (_, i) => 1 + ((seed + i) % 251));

describe('copyInto', () => {
  it.each([
    ['an array', pattern(80)],
    ['a view', pattern(90).subarray(7, 87)],
    ['a Buffer', Buffer.from(pattern(90)).subarray(7, 87)],
  ])('copies each range of %s, and nothing else', (_kind, source) => {
    for (let start = 0; start < 5; start++) {
      for (let end = start; end <= source.length; end++) {
        const memory = new Uint8Array(100);
        copyInto(memory.subarray(2), 3, source, start, end);
        const expected = new Uint8Array(100);
        expected.set(source.subarray(start, end), 5);
        expect(memory).toEqual(expected);
      }
    }
  });
});

it.each([8, 100])('copyBytes shares no memory with a Buffer of %i bytes', (length) => {
  const source = Buffer.from(pattern(length));
  const copy = copyBytes(source);
  source.fill(0);
  expect(copy).toEqual(pattern(length));
});

describe('Slab', () => {
  it('keeps each copy intact while the source changes and more copies are made', () => {
    const slab = new Slab();
    const lengths = Array.from({ length: 200 }, (_, i) => (i * 37) % 1100);
    const copies = lengths.map((length, i) => {
      const source = Buffer.from(pattern(length + 5, i));
      const copy = slab.copy(source, 3, 3 + length);
      source.fill(0);
      return copy;
    });
    lengths.forEach((length, i) => expect(copies[i]).toEqual(pattern(length, i + 3)));
  });

  it('fills 4 KiB with small copies before it allocates again', () => {
    const slab = new Slab();
    const buffers = new Set(Array.from({ length: 64 }, () => slab.copy(pattern(128)).buffer));
    expect([...buffers].map((buffer) => buffer.byteLength)).toEqual([4096, 4096]);
  });

  it('gives a copy above 1 KiB a buffer of its own', () => {
    const slab = new Slab();
    expect([1024, 1025].map((length) => slab.copy(pattern(length)).buffer.byteLength)).toEqual([4096, 1025]);
  });
});

it('a writer that starts with no capacity grows', () => {
  const w = new ByteWriter(0);
  w.u32(0x01020304);
  expect([...w.take()]).toEqual([1, 2, 3, 4]);
});

it('UTF-8 is decoded as the standard requires, for all sequences of boundary bytes', () => {
  const edges = [
    0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbd, 0xbf, 0xc1, 0xc2, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5,
  ];
  const standard = new TextDecoder('utf-8', { ignoreBOM: true });
  const wrong: string[] = [];
  for (let n = 0; n < 16 ** 4; n++) {
    const bytes = Buffer.from([0, 4, 8, 12].map((shift) => edges[(n >> shift) & 15] as number));
    // The fourth byte lies beyond the end of the shorter range, and must not be read.
    for (const end of [3, 4]) {
      const text = standard.decode(bytes.subarray(0, end));
      const exact = isUtf8(bytes.subarray(0, end)) ? text : null;
      if (decodeUtf8(bytes, 0, end) !== text || decodeExactUtf8(bytes, 0, end) !== exact)
        wrong.push(bytes.toString('hex', 0, end));
    }
  }
  expect(wrong).toEqual([]);
});

it('a byte order mark is an ordinary character', () => {
  const bytes = encodeUtf8('\ufeffa');
  expect([...bytes]).toEqual([0xef, 0xbb, 0xbf, 0x61]);
  expect([decodeUtf8(bytes), decodeExactUtf8(bytes)]).toEqual(['\ufeffa', '\ufeffa']);
});

it('a writer appends UTF-8 beyond its capacity, with U+FFFD for a lone surrogate', () => {
  const w = new ByteWriter(1);
  w.u8(1);
  w.utf8('é\ud800😀');
  expect(w.take().toHex()).toBe('01c3a9efbfbdf09f9880');
});
