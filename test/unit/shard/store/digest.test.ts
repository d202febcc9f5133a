import { expect, test } from 'vitest';
import { Digest, DIGEST_BLOCK_BYTES } from '../../../../src/shard/store/table/hashing.js';
import { Item } from '../../../../src/shard/store/table/item.js';

function digestOf(bytes: Uint8Array, start = 0, end = bytes.length): string {
  const digest = new Digest();
  digest.begin();
  digest.bytes(bytes, start, end);
  digest.end();
  return `${digest.a} ${digest.b}`;
}

test('every length and every single-byte change gives a different digest, in both lanes', () => {
  const bytes = Uint8Array.from({ length: 300 }, (_, i) => i * 7);
  const seen = new Set<string>();
  for (let length = 0; length <= 300; length++) seen.add(digestOf(bytes, 0, length));
  expect(seen.size).toBe(301);
  const [a, b] = digestOf(bytes).split(' ');
  for (let at = 0; at < 300; at++) {
    const changed = bytes.slice();
    changed[at] = (changed[at] as number) ^ 1;
    const other = digestOf(changed).split(' ');
    expect(other[0]).not.toBe(a);
    expect(other[1]).not.toBe(b);
  }
});

/** A straightforward implementation of the digest, without optimizations. */
function plainDigestOf(bytes: Uint8Array): string {
  const view = new DataView(bytes.buffer, bytes.byteOffset);
  const digest = new Digest();
  digest.begin();
  digest.word(bytes.length);
  let at = 0;
  while (bytes.length - at >= 64) {
    const end = Math.min(at + 4096, bytes.length - (bytes.length % 16));
    const sums = [digest.a, digest.b, ~digest.a, ~digest.b];
    for (; at < end; at += 4) {
      const sum = sums.shift()! + Math.imul(view.getInt32(at, true), 0x85ebca77);
      sums.push(Math.imul((sum << 13) | (sum >>> 19), 0x9e3779b1));
    }
    for (const sum of sums) digest.word(sum);
  }
  for (; at + 4 <= bytes.length; at += 4) digest.word(view.getInt32(at, true));
  digest.word(bytes.subarray(at).reduce((tail, byte) => (tail << 8) | byte, 0));
  digest.end();
  return `${digest.a} ${digest.b}`;
}

const LONG = Uint8Array.from({ length: 3 * DIGEST_BLOCK_BYTES }, (_, i) => (i * 31) % 251);

test('long values have the same digest at every offset in their buffer', () => {
  for (const length of [15, 16, 63, 64, 255, 256, 257, 259, 1000, 4096, 4159, 4160, 9001]) {
    const expected = plainDigestOf(LONG.subarray(3, 3 + length));
    expect(digestOf(LONG, 3, 3 + length)).toBe(expected);
    expect(digestOf(LONG.subarray(3), 0, length)).toBe(expected);
  }
});

test('a value that is hashed block by block has the same digest', () => {
  for (const rest of [0, 4, 16, 60, 64, 1000]) {
    const length = 2 * DIGEST_BLOCK_BYTES + rest;
    const digest = new Digest();
    digest.begin();
    digest.word(length);
    for (let at = 0; at < length; at += DIGEST_BLOCK_BYTES)
      digest.wholeWords(LONG, at, Math.min(length, at + DIGEST_BLOCK_BYTES));
    digest.tail(LONG, length, length);
    digest.end();
    expect(`${digest.a} ${digest.b}`).toBe(digestOf(LONG, 0, length));
  }
});

test('flipping any one or two bits of a striped value changes the digest', () => {
  const bytes = new Uint8Array(64);
  const flip = (bit: number): void => void (bytes[bit >> 3]! ^= 1 << (bit & 7));
  const zeros = digestOf(bytes);
  let unchanged = 0;
  for (let first = 0; first < 512; first++) {
    flip(first);
    if (digestOf(bytes) === zeros) unchanged++;
    for (let second = 0; second < first; second++) {
      flip(second);
      if (digestOf(bytes) === zeros) unchanged++;
      flip(second);
    }
    flip(first);
  }
  expect(unchanged).toBe(0);
});

test('the digest depends on where one field ends and the next begins', () => {
  const of = (...fields: number[][]): string => {
    const digest = new Digest();
    digest.begin();
    for (const field of fields) digest.bytes(Uint8Array.from(field), 0, field.length);
    digest.end();
    return `${digest.a} ${digest.b}`;
  };
  expect(of([1, 2], [3])).not.toBe(of([1], [2, 3]));
  expect(of([], [0])).not.toBe(of([0], []));
});

test('a loaded item has the same digest as any other, for every length of a short key and value', () => {
  const bytes = Uint8Array.from({ length: 150 }, (_, i) => i * 151 + 7);
  const [loaded, other, item] = [new Digest(), new Digest(), new Item()];
  for (let keyLength = 0; keyLength <= 68; keyLength++) {
    for (let valueLength = 0; valueLength <= 68; valueLength++) {
      item.version = 3 ** (keyLength % 33);
      item.expiryMs = 5 ** (valueLength % 22) - 1;
      item.setKey(bytes, 3, 3 + keyLength);
      item.setValue(bytes, item.keyEnd, item.keyEnd + valueLength);
      item.type = (keyLength + valueLength) % 3;
      other.ofItem(item);
      item.valueView = new DataView(bytes.buffer);
      loaded.ofLoadedItem(item);
      expect([loaded.a, loaded.b]).toEqual([other.a, other.b]);
    }
  }
});
