/** Header compression, against the encoder of Node.js (nghttp2), and against blocks that no encoder would write. */
import http2 from 'node:http2';
import { Duplex } from 'node:stream';
import fc from 'fast-check';
import { expect, it, onTestFinished } from 'vitest';

import { FrameReader } from '../../../../src/adapters/http2/frame-reader.js';
import { ConnectionError, FrameType, PREFACE } from '../../../../src/adapters/http2/frames.js';
import { encodeHeaders, HeaderDecoder } from '../../../../src/adapters/http2/hpack.js';
import { Prng } from '../../../../src/base/index.js';

const decode = (block: Uint8Array, decoder = new HeaderDecoder()): Record<string, string> =>
  Object.fromEntries(decoder.decode(block, 0, block.length));
const hex = (text: string): Buffer => Buffer.from(text.replaceAll(' ', ''), 'hex');

it('reads what Node.js writes: every character in Huffman code, the static table, and a table that overflows', async () => {
  const prng = new Prng(52);
  const names = [
    'accept-charset',
    'authorization',
    'etag',
    'user-agent',
    'www-authenticate',
    'x-a',
    'x-b',
    'traceparent',
  ];
  const characters = Array.from({ length: 224 }, (_, i) => String.fromCharCode(32 + i)).filter(
    (c) => c !== '\x7f',
  );
  // The letters around a character make the code shorter than the text, so that the encoder chooses it.
  const values = characters.map((character) => `aeiou${character}aeiouaeiou`);
  const requests = Array.from({ length: 2 * values.length }, (_, i) => ({
    ':method': 'POST',
    ':path': `/${i % 7}`,
    'x-each': values[i % values.length] as string,
    [prng.pick(names)]: prng.pick(values.slice(0, 9)).repeat(prng.between(1, 12)),
  }));
  const decoder = new HeaderDecoder();
  const decoded: Record<string, string>[] = [];
  await new Promise<void>((resolve) => {
    const reader = new FrameReader(({ type, bytes, start, end }) => {
      if (type === FrameType.headers) decoded.push(decode(bytes.subarray(start, end), decoder));
      if (decoded.length === requests.length) resolve();
    });
    let skippedBytes = PREFACE.length;
    const socket = new Duplex({
      read: () => undefined,
      write(bytes: Buffer, _encoding, done) {
        reader.read(bytes.subarray(skippedBytes));
        skippedBytes = Math.max(0, skippedBytes - bytes.length);
        done();
      },
    });
    const client = http2.connect('http://test', {
      createConnection: () => socket,
      peerMaxConcurrentStreams: 1000,
    });
    onTestFinished(() => client.destroy());
    for (const request of requests) client.request(request).on('error', () => undefined);
  });
  expect(decoded).toMatchObject(requests);
});

it('reads what it writes', () => {
  const fields = { a: '', b: 'x'.repeat(126), c: 'x'.repeat(127), d: 'x'.repeat(255), e: 'x'.repeat(20_000) };
  expect(decode(encodeHeaders(fields))).toEqual(fields);
});

it('E98 gives up on a few bytes that name a large field again and again', () => {
  const remembered = Buffer.from(encodeHeaders({ bomb: 'x'.repeat(4000) })).fill(0x40, 0, 1);
  const decoder = new HeaderDecoder();
  decode(remembered, decoder);
  expect(decode(Buffer.alloc(8, 0x80 + 62), decoder)['bomb']).toHaveLength(4000);
  expect(() => decode(Buffer.alloc(9, 0x80 + 62), decoder)).toThrow('over 32768 bytes of headers');
});

it.each([
  ['index 0', '80'],
  ['an index beyond the tables', 'be'],
  ['a field that a smaller table has dropped', '40 0161 0162', '20 be'],
  ['a table above the limit', '3f e2 1f'],
  ['a size for the table behind a field', '82 20'],
  ['an endless integer', 'ff ff ff ff ff ff 01'],
  ['a string that is cut short', '00 05 61'],
  ['a name without a value', '00 01 61'],
  ['padding of zeros', '01 81 18'],
  ['a whole byte of padding', '01 82 1f ff'],
  ['the symbol for the end', '01 84 ff ff ff ff'],
])('refuses %s', (_what, ...blocks) => {
  const decoder = new HeaderDecoder();
  for (const block of blocks.slice(0, -1)) decode(hex(block), decoder);
  expect(() => decode(hex(blocks.at(-1) as string), decoder)).toThrow(ConnectionError);
});

it('throws nothing else, whatever the bytes', () => {
  fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 12 })), (blocks) => {
      const decoder = new HeaderDecoder();
      try {
        for (const block of blocks) decode(block, decoder);
      } catch (error) {
        expect(error).toBeInstanceOf(ConnectionError);
      }
    }),
    { numRuns: 2000, seed: 52 },
  );
});
