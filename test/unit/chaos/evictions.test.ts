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
import { evictionNotes, type EvictingCommand } from '../../../chaos/preload/eviction-notes.js';
import { ByteReader, ByteWriter, encodeUtf8 } from '../../../src/base/index.js';
import type { Item } from '../../../src/store/index.js';

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(path.join(os.tmpdir(), 'evictions-'));
});
afterEach(() => rmSync(directory, { recursive: true }));

/** A table with these items, by version. */
function runOver(
  items: ReadonlyMap<number, { key: string; value: string; expiryMs?: number }>,
): EvictingCommand {
  const names = new ByteWriter(64);
  for (const version of [1, 2, 3]) {
    names.u64(version * 100);
    names.u64(version);
  }
  const findVersion = (hash: number, version: number, into: Item): boolean => {
    const found = items.get(version);
    if (found === undefined || hash !== version * 100) return false;
    const [key, value] = [encodeUtf8(found.key), encodeUtf8(found.value)];
    into.setKey(key, 0, key.length);
    into.setValue(value, 0, value.length);
    into.expiryMs = found.expiryMs ?? 0;
    return true;
  };
  const state = { table: { findVersion }, timestampMs: 5_000 };
  return { reader: new ByteReader(names.take()), state } as unknown as EvictingCommand;
}

test("a node records the existing items, and leaves its reader's position unchanged", () => {
  const data = path.join(directory, 'n1');
  const items = new Map([
    [1, { key: 'a', value: 'x' }],
    [2, { key: 'b', value: 'over', expiryMs: 5_000 }],
  ]);
  const run = runOver(items);
  const beganNs = process.hrtime.bigint();
  evictionNotes(data)(run, 3);
  expect(run.reader.position).toBe(0);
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
