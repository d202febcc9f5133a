/** The keys that a copy reads back are compared by their contents. */
import { expect, test } from 'vitest';

import { PieceWriter, type CollectionType } from '../../../../src/foundation/base/index.js';
import type { KeyState } from '../../../../src/client/index.js';
import { KeySample } from '../../../../src/operations/copies/key-sample.js';

/** `text` is the type and the pieces, such as `hash a=1 b=2|c=3`. */
function statesOf(key: Uint8Array, text: string): KeyState[] {
  const [type = '', ...words] = text.split(' ');
  const named = { database: 0, key, expiresAtMs: 0 };
  if (type === 'string') return [{ ...named, value: Buffer.from(words.join(' ')) }];
  const writer = new PieceWriter(type as CollectionType);
  return words
    .join(' ')
    .split('|')
    .map((piece, i, { length }) => {
      for (const element of piece.split(' ')) writer.add(element.split('=').map((part) => Buffer.from(part)));
      return { ...named, ...writer.take(i === length - 1) };
    });
}

function copyOf(written: string, stored: string) {
  const sample = new KeySample();
  for (const state of statesOf(Buffer.from('k'), written)) sample.add(state);
  const cluster = {
    stored,
    version: 1,
    reads: 0,
    clusterMs: 0,
    versionsOf: (_: number, keys: readonly Uint8Array[]) =>
      Promise.resolve(new Map(keys.map((key) => [key, cluster.version]))),
    async *readInShard(_: number, keys: readonly Uint8Array[]) {
      cluster.reads += keys.length;
      for (const key of keys) yield statesOf(key, cluster.stored);
    },
  };
  return { cluster, lost: async () => (await sample.check(cluster)).lost };
}

const GROUP = 'stream entry=1-0=f=v|stream=1-0=1=0-0 group=g=1-0=1 consumer=g=c=5';

test.each([
  ['string ab', 'string ba'],
  ['list a b|c', 'list a x|c'],
  ['list a b|c', 'list b a|c'],
  ['list a', 'set a'],
  ['set a|b', 'set a|c'],
  ['hash a=1|b=2', 'hash a=2|b=1'],
  ['hash a=bc', 'hash ab=c'],
  ['zset a=1|b=2', 'zset a=1|b=3'],
  [GROUP, GROUP.replace('f=v', 'f=w')],
  [GROUP, GROUP.replace('stream=1-0', 'stream=2-0')],
  [`${GROUP} pending=g=c=1-0=5=1`, GROUP],
])('%s is reported if it reads back as %s', async (written, stored) => {
  expect(await copyOf(written, stored).lost()).toBe(1);
});

test.each([
  ['list a b|c', 'list a|b c'],
  ['set a b|c', 'set c|a b'],
  ['zset a=1.0|b=+inf', 'zset b=inf a=1'],
  ['stream entry=1=f=v', 'stream entry=1-0=f=v stream=1-0=1=0-0'],
])('%s is the same as %s', async (written, stored) => {
  expect(await copyOf(written, stored).lost()).toBe(0);
});

test('a verified key is read again only when its version has changed', async () => {
  const { cluster, lost } = copyOf('list a|b', 'list a|b');
  expect([await lost(), await lost(), cluster.reads]).toEqual([0, 0, 1]);
  Object.assign(cluster, { stored: 'list a|c', version: 2 });
  expect([await lost(), await lost()]).toEqual([1, 1]);
});
