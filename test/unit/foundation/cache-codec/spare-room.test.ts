/** Goal: an envelope that is written around a copy has the usual bytes, and changes neither the copy nor an earlier envelope. */
import { expect, test } from 'vitest';
import {
  copyWithRoom,
  encodeEnvelope,
  encodeShapes,
  STORED_ENTRY,
} from '../../../../src/foundation/cache-codec/index.js';

const entryOf = (payload: Uint8Array, tagCount: number) => ({
  ...STORED_ENTRY.create(),
  codec: 'bytes',
  tags: Array.from({ length: tagCount }, (_, i) => ({ name: `tag ${i}`.padEnd(100), generation: i })),
  payload,
});
const ENCODERS = {
  envelope: (payload: Uint8Array, tagCount: number) => encodeEnvelope(entryOf(payload, tagCount)),
  shape: (payload: Uint8Array, tagCount: number) =>
    encodeShapes([{ version: 'v2', entry: entryOf(payload, tagCount) }]),
  'two shapes': (payload: Uint8Array, tagCount: number) =>
    encodeShapes([
      { version: 'v2', entry: entryOf(payload, tagCount) },
      { version: 'v1', entry: entryOf(Uint8Array.of(1, 2, 3), 0) },
    ]),
};

test.each(Object.entries(ENCODERS))('%s', (name, encode) => {
  for (const length of [0, 100, 8191, 8192, 300_000]) {
    for (const tagCount of [0, 1, 32]) {
      const value = Uint8Array.from({ length }, (_, i) => i % 251);
      const copy = copyWithRoom(value);
      const first = encode(copy, tagCount);
      const second = encode(copy, 2);
      expect(Buffer.compare(first, encode(value, tagCount))).toBe(0);
      expect(Buffer.compare(second, encode(value, 2))).toBe(0);
      expect(Buffer.compare(copy, value)).toBe(0);
      const fits = name !== 'two shapes' && (length === 300_000 || (length === 8192 && tagCount < 32));
      expect(first.buffer === copy.buffer, `${length} bytes, ${tagCount} tags`).toBe(fits);
    }
  }
});
