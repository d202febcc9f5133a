/** The `changes` read, where it differs from the underlying feed (feed.test.ts). */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { ByteWriter, encodeUtf8, NO_PLACEMENTS } from '../../../../../src/foundation/base/index.js';
import {
  appendCommand,
  beginEntry,
  finishEntry,
  KvError,
  Tag,
} from '../../../../../src/shard/protocol/index.js';
import {
  ChangesStatus,
  createKv,
  decodeChanges,
  encodeChanges,
  type Kv,
} from '../../../../../src/shard/kv/index.js';
import { call } from '../kv-driver.js';

const FILTER = { prefixes: [encodeUtf8('a')], keys: [encodeUtf8('b')], withValues: true };

function bytesOf(write: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter();
  write(w);
  return w.take();
}

/** Applies an entry of term 2 with this command, and returns its result. */
function apply(kv: Kv, command: Uint8Array): Uint8Array {
  const entry = bytesOf((w) => {
    beginEntry(w);
    appendCommand(w, command, 0, command.length);
    finishEntry(w, 1000, 1);
  });
  return bytesOf((w) =>
    kv.apply(kv.feed.index + 1, 2, entry, { onResult: (_, bytes, start, end) => w.bytes(bytes, start, end) }),
  );
}

function shardWith(...keys: string[]): Kv {
  const kv = createKv({ hashSeed: 1, valueBytesMax: 1000, firstSlot: 0, lastSlot: 16_383 });
  for (const key of keys.map(encodeUtf8)) {
    apply(kv, call('set', key, key));
  }
  return kv;
}

function read(
  kv: Kv,
  from: Parameters<typeof encodeChanges>[1],
): { command: Uint8Array; result: Uint8Array } {
  const command = bytesOf((w) => encodeChanges(w, from, FILTER));
  return { command, result: bytesOf((w) => kv.read(command, 0, command.length, 1000, w)) };
}

it('has the bytes of the golden file', () => {
  const { command, result } = read(shardWith('b', 'ab', 'bb', 'b', 'b'), { index: 1, term: 2, version: 1 });
  expect({ command: command.toHex(), result: result.toHex() }).toEqual(
    JSON.parse(readFileSync('test/golden/kv-changes-v1.json', 'utf8')),
  );
});

it('resumes from before the window only if there was no change or election in between', () => {
  const kv = shardWith('a', 'b');
  kv.feed.restartAt(9, 2);
  const statuses = [
    { index: 2, term: 2, version: 2 },
    { index: 1, term: 2, version: 1 },
    { index: 2, term: 1, version: 2 },
    { index: 10, term: 2, version: 2 },
  ].map((from) => {
    const { result } = read(kv, from);
    return decodeChanges(result, 0, result.length).status;
  });
  expect(statuses).toEqual([ChangesStatus.end, ChangesStatus.gone, ChangesStatus.gone, ChangesStatus.gone]);
});

it('has no position among the versions that a slot migration skipped, and keeps the events since the last 64 slot migrations', () => {
  const kv = shardWith('a');
  const { feed } = kv;
  const keys = { firstSlot: 0, lastSlot: 1, placements: NO_PLACEMENTS };
  const slotMigration = (i: number): void =>
    feed.recordSlotMigration(100 * i, { attempt: i, epoch: i + 1, before: keys, after: keys });
  const statusAt = (version: number): number => {
    const { result } = read(kv, { index: 1, term: 2, version });
    return decodeChanges(result, 0, result.length).status;
  };
  for (let i = 1; i <= 64; i++) slotMigration(i);
  const [gone, stopped] = [ChangesStatus.gone, ChangesStatus.slotMigration];
  expect([1, 2, 99, 100, 101, 6399, 6400].map(statusAt)).toEqual([
    stopped,
    gone,
    gone,
    stopped,
    gone,
    gone,
    ChangesStatus.end,
  ]);
  slotMigration(65);
  expect([feed.oldest.version, feed.eventCount, statusAt(1), statusAt(100)]).toEqual([
    100,
    64,
    gone,
    stopped,
  ]);
});

it('does not run in the log, where replicas must agree', () => {
  const kv = shardWith('a');
  expect([...apply(kv, read(kv, 'oldest').command)]).toEqual([Tag.error, KvError.malformed]);
});
