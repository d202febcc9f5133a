/** A result that is encoded in slices gives the same reply as one that is encoded at once. */
import { expect, test } from 'vitest';

import { ByteReader, ByteWriter, encodeUtf8, Prng } from '../../../../src/foundation/base/index.js';
import {
  beginReply,
  endReply,
  KvError,
  putArray,
  putBytes,
  putDouble,
  putError,
  putInt,
  putMap,
  putNil,
  putPairs,
  putSet,
  putTable,
  ResultEncoder,
  SlicedEncoder,
} from '../../../../src/shard/protocol/index.js';

const SCRIPT_REPLIES = [
  '*8\r\n$3\r\na\r\n\r\n_\r\n#t\r\n%1\r\n$0\r\n\r\n,1.5\r\n~0\r\n=9\r\ntxt:hello\r\n(123\r\n+OK\r\n',
  `*2\r\n$300\r\n${'x'.repeat(300)}\r\n_\r\n`,
  '-ERR failed\r\n',
  '_\r\n',
];

function putRandom(w: ByteWriter, prng: Prng, depth: number): void {
  const kind = prng.below(depth > 2 ? 7 : 14);
  if (kind < 2) putBytes(w, new Uint8Array(prng.pick([0, 1, 200])).fill(13));
  else if (kind === 2) putNil(w);
  else if (kind === 3) putInt(w, -prng.below(1000));
  else if (kind === 4) putDouble(w, 0.25);
  else if (kind === 5) putError(w, KvError.wrongType);
  else if (kind === 6) {
    const begunAt = beginReply(w);
    w.bytes(encodeUtf8(prng.pick(SCRIPT_REPLIES)));
    endReply(w, begunAt);
  } else {
    const put = prng.pick([putArray, putSet, putMap, putPairs, putTable]);
    const count = prng.below(4);
    put(w, count);
    for (let left = put === putArray || put === putSet ? count : 2 * count; left > 0; left--)
      putRandom(w, prng, depth + 1);
  }
}

test.each([2, 3] as const)('RESP%d', (version) => {
  const prng = new Prng(version);
  for (let round = 0; round < 500; round++) {
    const result = new ByteWriter();
    putRandom(result, prng, 0);
    const [whole, inSlices] = [new ByteWriter(), new ByteWriter()];
    const [wholeEncoder, encoder] = [new ResultEncoder(), new ResultEncoder()];
    const outcome = wholeEncoder.encode(whole, result.buffer, 0, result.length, version, 'x');
    // The next command's result follows, as in a transaction.
    putNil(result);
    const reader = new ByteReader(result.view());
    const sliced = new SlicedEncoder(version, 'x');
    const sliceBytes = prng.pick([1, 7, 64, 10_000]);
    while (!sliced.isDone) {
      const start = inSlices.length;
      sliced.encode(inSlices, start + sliceBytes, reader, encoder);
      expect(inSlices.length - start).toBeLessThan(sliceBytes + 100);
    }
    expect(Buffer.from(inSlices.view()).toString('latin1')).toBe(
      Buffer.from(whole.view()).toString('latin1'),
    );
    expect([sliced.outcome, encoder.values, encoder.nulls, reader.remaining]).toEqual([
      outcome,
      wholeEncoder.values,
      wholeEncoder.nulls,
      1,
    ]);
  }
});
