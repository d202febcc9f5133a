/** The table of key placements, its bytes, and its part in the states of the meta group and of a shard. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import {
  ByteReader,
  ByteWriter,
  KeyPlacements,
  NEVER_PLACED,
  NO_PLACEMENTS,
  PlacementHint,
  putPlacementState,
  readPlacementState,
  slotOfKey,
  toHex,
  UNPLACED,
  type PlacementState,
} from '../../../src/base/index.js';
import {
  appendWithSession,
  encodeCountStrays,
  encodeSetPlacements,
  encodeSetRules,
  HeaderFlag,
  readStrayCount,
  STRAYS_END,
} from '../../../src/kv/index.js';
import { encodeRedeliver } from '../../../src/kv/requests/pops.js';
import {
  applyMetaCommand,
  decodeMetaState,
  EMPTY_META,
  encodeAbortPlacement,
  encodeBeginPlacement,
  encodeCommitPlacement,
  encodeMetaState,
  placementsOf,
} from '../../../src/meta/index.js';
import { applyTo, call, cmd, encodeEntry, KvDriver, toBytes } from './kv-driver.js';

const BULL = { prefix: 'bull:', slot: 7, isQueue: false };
const DATABASE = { database: 1, prefix: '', slot: 4096, isQueue: true };
const STATE: PlacementState = {
  version: 9,
  versionFloor: 1000,
  current: new KeyPlacements([BULL, DATABASE]),
  next: new KeyPlacements([BULL]),
};
const UPPER_HALF = { firstSlot: 8192, lastSlot: 16_383 };

function setPlacements(state: PlacementState): Uint8Array {
  const w = new ByteWriter();
  encodeSetPlacements(w, state);
  return w.take();
}

test('the widest placement wins, also over a hash tag', () => {
  const table = new KeyPlacements([{ ...BULL, prefix: 'bull:mail:', slot: 9 }, BULL, DATABASE]);
  const slots = (key: string): number[] =>
    [0, 1, UNPLACED].map((database) => table.slotOf(database, toBytes(key)));
  for (const key of ['bull:', 'bull:mail:1', 'bull:{tag}'])
    expect(slots(key)).toEqual([7, 4096, slotOfKey(toBytes(key))]);
  for (const key of ['', 'bull', 'x:bull:'])
    expect(slots(key)).toEqual([slotOfKey(toBytes(key)), 4096, slotOfKey(toBytes(key))]);
});

test('the state has the bytes of the golden file, and any cut of them is malformed', () => {
  const golden = JSON.parse(
    readFileSync(new URL('../../golden/placements-v1.json', import.meta.url), 'utf8'),
  ) as Record<string, string> & { 'kv entries': string[] };
  const w = new ByteWriter();
  putPlacementState(w, STATE);
  expect(toHex(w.view())).toBe(golden['placements']);
  expect(readPlacementState(new ByteReader(w.view()))).toEqual(STATE);
  const command = setPlacements(STATE);
  expect(toHex(encodeBeginPlacement(STATE, new KeyPlacements([BULL])))).toBe(golden['place command']);
  const replayed = new KvDriver().kv;
  replayed.apply(1, 1, Buffer.from(golden['kv entries'][0] ?? '', 'hex'), null);
  const source = replayed.snapshot();
  source.next(4096);
  expect(toHex(source.next(4096) ?? new Uint8Array(0))).toBe(golden['snapshot chunk']);
  const d = new KvDriver();
  for (let length = 1; length < command.length; length++) d.run(command.subarray(0, length));
  expect(d.kv.placements).toBe(NEVER_PLACED);
});

test('the meta group takes one of two competing commands, and no table that was not fenced', () => {
  const next = new KeyPlacements([BULL]);
  expect(applyMetaCommand(EMPTY_META, encodeCommitPlacement(NEVER_PLACED, next, 0)).code).toBe('REFUSED');
  const begun = applyMetaCommand(EMPTY_META, encodeBeginPlacement(NEVER_PLACED, next)).state;
  expect(decodeMetaState(encodeMetaState(begun))).toEqual(begun);
  const [commit, abort] = [
    encodeCommitPlacement(placementsOf(begun), next, 5),
    encodeAbortPlacement(placementsOf(begun)),
  ];
  const [committed, aborted] = [applyMetaCommand(begun, commit).state, applyMetaCommand(begun, abort).state];
  expect(placementsOf(committed)).toEqual({ version: 2, current: next, next: null, versionFloor: 5 });
  expect(placementsOf(aborted)).toEqual({ ...NEVER_PLACED, version: 2 });
  expect([applyMetaCommand(committed, abort).code, applyMetaCommand(aborted, commit).code]).toEqual([
    'REFUSED',
    'REFUSED',
  ]);
});

test('placements are hashed, survive a snapshot, and never go back', () => {
  const [a, b, c] = [new KvDriver(UPPER_HALF), new KvDriver(UPPER_HALF), new KvDriver(UPPER_HALF)];
  a.run(setPlacements(STATE));
  b.run(setPlacements({ ...STATE, next: null }));
  expect(a.kv.stateHash()).not.toBe(b.kv.stateHash());
  const [source, loader] = [a.kv.snapshot(), c.kv.loader()];
  for (let chunk = source.next(4096); chunk !== null; chunk = source.next(4096)) loader.push(chunk);
  loader.finish();
  expect([c.kv.stateHash(), c.kv.placements, c.kv.lastVersion]).toEqual([a.kv.stateHash(), STATE, 1000]);
  a.run(setPlacements({ ...NEVER_PLACED, version: 8 }));
  expect(a.kv.placements).toEqual(STATE);
});

test('E217 strays are counted once over many pages, and a fenced shard makes no new ones', () => {
  const d = new KvDriver(UPPER_HALF);
  const keys = Array.from({ length: 40_000 }, (_, i) => `${i % 2 === 0 ? 'bull' : 'other'}:${i}`).filter(
    (key) => slotOfKey(toBytes(key)) >= 8192,
  );
  d.run(cmd.mset(keys.map((key) => [key, ''])));
  const next = new KeyPlacements([BULL]);
  d.run(setPlacements({ version: 1, versionFloor: 0, current: NO_PLACEMENTS, next }));
  let [strays, pages] = [0, 0];
  for (let cursor = 0; cursor < STRAYS_END; pages++) {
    const [w, out] = [new ByteWriter(), new ByteWriter()];
    encodeCountStrays(w, cursor, next);
    d.kv.read(w.buffer, 0, w.length, 0, out);
    const page = readStrayCount(new ByteReader(out.view()));
    strays += page?.strays ?? NaN;
    cursor = page?.nextCursor ?? NaN;
  }
  const placed = keys.filter((key) => key.startsWith('bull:'));
  expect([strays, pages > 1]).toEqual([placed.length, true]);
  expect(d.run(cmd.set(placed[0] as string, 'v'))).toBe('!STALE_MAP 0');
});

test('E217 an unsettled pop counts as a key, and can be put back behind the fence', () => {
  const d = new KvDriver(UPPER_HALF);
  const [key, next] = ['bull:{a}', new KeyPlacements([BULL])];
  const w = new ByteWriter();
  const rule = {
    prefix: toBytes('bull:'),
    bytesMax: 0,
    ttlMs: 0,
    eviction: 'never',
    redeliver: true,
  } as const;
  encodeSetRules(w, { version: 1, rules: [rule] });
  d.apply(w.view(), call('rpush', key, 'job'));
  const pop = call('lpop', key);
  const fields = { session: 1, grantedMs: d.nowMs, lifetimeMs: 60_000, sequence: 1, lowestUnanswered: 1 };
  w.reset();
  appendWithSession(w, pop, 0, pop.length, fields, HeaderFlag.nodeSession);
  d.kv.apply(
    100,
    1,
    encodeEntry(d.nowMs, [w.view(), setPlacements({ ...NEVER_PLACED, version: 1, next })]),
    null,
  );
  const [read, out] = [new ByteWriter(), new ByteWriter()];
  encodeCountStrays(read, 0, next);
  d.kv.read(read.buffer, 0, read.length, 0, out);
  expect([d.kv.itemCount, readStrayCount(new ByteReader(out.view()))?.strays]).toEqual([0, 1]);
  w.reset();
  encodeRedeliver(w, 1, 100);
  expect(applyTo(d.kv, encodeEntry(d.nowMs, [w.view(), call('del', key)]), 101)).toEqual([
    1n,
    '!STALE_MAP 0',
  ]);
  expect(d.kv.itemCount).toBe(1);
});

test.each([
  [['bull:a:1', '', 'bull:b'], 'bullmq'],
  [['rq:job:1', 'rq:queues'], 'rq'],
  [['app:a', 'app:b'], 'prefix app:'],
  [['queue:default', 'queues'], 'database 3'],
  [['$(x):a', '$(x):b'], 'database 3'],
  [['quorate:a', 'quorate:b'], 'database 3'],
])('the hint for %j is `quorate place %s`', (keys, words) => {
  const hint = new PlacementHint();
  for (const key of keys) hint.add(toBytes(key));
  expect(hint.text(3).split('quorate place ')[1]).toBe(words);
});
