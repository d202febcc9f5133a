/** Joining the results of several shards does a bounded amount of work in each event loop turn. */
import { expect, test } from 'vitest';

import { Joiner } from '../../../../src/server/gateway/fan-out/joiner.js';
import { resultOf } from '../../../../src/server/gateway/fan-out/results.js';
import {
  KvError,
  putArray,
  putNil,
  putStreamHandle,
  putString,
  Tag,
} from '../../../../src/shard/protocol/index.js';
import type { Pausable } from '../../../../src/shard/compute/index.js';

const SLICE_BYTES = 100;
const COUNT = 10_000;

const arrayOf = (...elements: Uint8Array[]): Uint8Array =>
  resultOf((w) => {
    putArray(w, elements.length);
    for (const element of elements) w.bytes(element);
  });
const nil = resultOf(putNil);
const long = resultOf((w) => putString(w, 'x'.repeat(8 * COUNT)));
const nested = arrayOf(arrayOf(...Array.from({ length: COUNT }, () => nil)));

test.each<[string, (joiner: Joiner) => Pausable<unknown>, unknown]>([
  ['many elements are parsed', (joiner) => joiner.elementsOf(arrayOf(nested, nil)), [nested, nil]],
  ['long results are copied', (joiner) => joiner.arrayOf([nil, long]), arrayOf(nil, long)],
  [
    'long elements are interleaved',
    (joiner) => joiner.interleave([arrayOf(nil, nil), arrayOf(long)], [0, 1, 0]),
    arrayOf(nil, long, nil),
  ],
])('%s over many turns', (_name, work, expected) => {
  const running = work(
    new Joiner({
      sliceBytes: SLICE_BYTES,
      join: () => expect.unreachable(),
      discard: () => expect.unreachable(),
    }),
  );
  let turns = 1;
  let next = running.next();
  for (; next.done !== true; next = running.next()) turns++;
  expect(next.value).toEqual(expected);
  expect(turns).toBeGreaterThanOrEqual((8 * COUNT) / (4 * SLICE_BYTES));
});

test("if one shard streams its part of an MGET and another fails, the error is the command's result", () => {
  const handle = resultOf((w) => putStreamHandle(w, { node: 1, id: 1, wholeBytes: 0 }));
  const error = Uint8Array.of(Tag.error, KvError.tooLarge);
  const discarded: Uint8Array[] = [];
  const discard = (bytes: Uint8Array): void => void discarded.push(bytes);
  const joiner = new Joiner({ sliceBytes: SLICE_BYTES, join: () => expect.unreachable(), discard });
  expect(joiner.interleave([handle, error], [0, 1]).next().value).toBe(error);
  expect(discarded).toContain(handle);
});
