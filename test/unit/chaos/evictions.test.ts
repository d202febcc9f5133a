/** How nodes record evictions, from the state machine that applies them to the operations in the history. */
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';

import {
  evictionsPath,
  firstNotes,
  readEvictions,
  type NotedEviction,
} from '../../../chaos/cluster/evictions.js';
import { evictionNotes, type EvictingShard } from '../../../chaos/preload/eviction-notes.js';
import { encodeUtf8 } from '../../../src/foundation/base/index.js';
import { Item } from '../../../src/shard/store/index.js';

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(path.join(os.tmpdir(), 'evictions-'));
});
afterEach(() => rmSync(directory, { recursive: true }));

function evicting(key: string, value: string, expiryMs = 0): EvictingShard {
  const found = new Item();
  found.setKey(encodeUtf8(key), 0, key.length);
  found.setValue(encodeUtf8(value), 0, value.length);
  found.expiryMs = expiryMs;
  return { found, timestampMs: 5_000 };
}

test('a node records an evicted item, unless it had expired', () => {
  const data = path.join(directory, 'n1');
  const beganNs = process.hrtime.bigint();
  evictionNotes(data)(evicting('a', 'x'));
  evictionNotes(data)(evicting('b', 'over', 5_000));
  expect(existsSync(evictionsPath(data))).toBe(true);
  const evictions = readEvictions([data, path.join(directory, 'n2')], beganNs);
  expect(evictions).toEqual([{ key: 'a', value: 'x', atNs: expect.any(Number) as number }]);
  expect(readFileSync(evictionsPath(data), 'utf8')).not.toContain('over');
});

test('the first record among all replicas counts, and a partial line does not', () => {
  const note = (version: number, atNs: number): string =>
    JSON.stringify({ key: 'a', version, value: `v${version}`, atNs: String(atNs) } satisfies NotedEviction);
  const texts = [
    `\n${note(1, 1_030)}\n\n${note(2, 1_050)}\n`,
    `\n${note(1, 1_020)}\n\n${note(2, 1_040).slice(0, -4)}\n${note(1, 1_090)}\n`,
  ];
  expect(firstNotes(texts, 1_000n)).toEqual([
    { key: 'a', value: 'v1', atNs: 20 },
    { key: 'a', value: 'v2', atNs: 50 },
  ]);
});
