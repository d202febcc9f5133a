/** Stamps and markers in one shard (docs/design/transactions.md#watch). */
import { expect, test } from 'vitest';

import { appendCommand, ByteWriter } from '../../../../../src/foundation/base/index.js';
import {
  encodeImportKey,
  MARKER_BYTES_MAX,
  MARKER_GAP_MS_MAX,
  MARKER_LEASE_MS,
  type KvOptions,
} from '../../../../../src/shard/kv/index.js';
import { beginWithRemoteKeys, MarkerAction } from '../../../../../src/shard/protocol/index.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { call, chunksOf, cmd, encodeEntry, KvDriver, loadedFrom, stampOf, type Shown } from '../kv-driver.js';
import { step } from '../transactions/part-requests.js';

const [RUNS, CHANGED, LOST] = [['OK'], null, '-watchLost'];

class Shard extends KvDriver {
  private lastId = 0;

  constructor(limits: KvOptions['limits'] = {}) {
    super({ scripts: scriptRunner, limits });
  }

  /** Runs commands that are separated by commas. */
  do(text: string): void {
    for (const line of text.split(', ').filter(Boolean)) this.run(call(...(line.split(' ') as [string])));
  }

  marker(action: MarkerAction, key: string, id: number, owner = 0): Shown {
    return this.run(call('watch-marker', key, action, id, owner));
  }

  /** Lets time pass, with an entry at least once a minute. */
  pass(ms: number): void {
    for (let leftMs = ms; leftMs > 0; leftMs -= 60_000) {
      this.nowMs += Math.min(leftMs, 60_000);
      this.apply();
    }
  }

  /** Returns a transaction that watches the key. */
  watch(key = 'k'): Uint8Array {
    const stamp = this.run(call('watch-stamp', key)) ?? this.marker(MarkerAction.create, key, ++this.lastId);
    return cmd.transaction([cmd.set('result', '1')], [[key, stampOf(stamp)]]);
  }
}

const STREAM = 'xadd k 1-1 f v, xgroup|create create k g 0';

test.each([
  ['', 'set k 1, del k', CHANGED],
  ['', 'set o 1, rename o k, rename k o', CHANGED],
  ['', 'set k 1, flushall', CHANGED],
  ['', 'set o 1, copy o k db 1, swapdb 0 1, swapdb 1 0', CHANGED],
  ['', 'set o 1, copy o k db 1, swapdb 1 2, swapdb 0 3, flushall, del k', RUNS],
  ['set k 1', 'swapdb 0 1, swapdb 0 1', CHANGED],
  ['set k 1', 'flushdb', CHANGED],
  ['set k 1', 'swapdb 1 2, swapdb 0 0, setnx k 2, persist k', RUNS],
  [
    STREAM,
    'xreadgroup group g c streams k >, xclaim k g d 0 1-1, xack k g 1-1, xsetid k 1-1, xgroup|destroy destroy k g',
    RUNS,
  ],
  [STREAM, 'xadd k 2-1 f v, xdel k 2-1', CHANGED],
  [STREAM, 'expire k 100', CHANGED],
  [STREAM, 'flushall', CHANGED],
  [STREAM, 'del k, xgroup|create create k g 0 mkstream', CHANGED],
])('X13 after "%s", WATCH and "%s", EXEC gives %j', (before, between, expected) => {
  const shard = new Shard();
  shard.do(before);
  const exec = shard.watch();
  shard.do(between);
  expect(loadedFrom(chunksOf(shard.kv)).stateHash()).toBe(shard.kv.stateHash());
  expect(shard.run(exec)).toEqual(expected);
});

/** Runs a script on a copy of `k`, as for keys in several shards, and commits its changes in the key's shard. */
function runOnCopy(shard: Shard, lines: string, isRemote: boolean): void {
  const calls = lines.split(', ').map((line) => `redis.call('${line.split(' ').join("', '")}')`);
  const key = { database: 0, bytes: Buffer.from('k') };
  const [imported, imports, request] = [new ByteWriter(), new ByteWriter(), new ByteWriter()];
  if (isRemote) {
    encodeImportKey(imported, 0, key.bytes, stampOf(shard.read(call('export-key', 'k', 9999))));
    appendCommand(imports, imported.buffer, 0, imported.length);
  }
  beginWithRemoteKeys(request, false, imports.view(), isRemote ? [] : [key]);
  request.bytes(evalCommand(calls.join(' '), ['k']));
  const [[, writes]] = (isRemote ? new Shard() : shard).run(step.prepare(1, [request.view()])) as [Shown[]];
  if (isRemote) shard.run(Buffer.concat([step.prepare(1, []), stampOf(writes ?? null)]));
  shard.run(step.finish(1));
}

test.each([
  ['', 'set k 1, del k', CHANGED],
  ['', 'rpush k 1, lpop k', CHANGED],
  ['', 'del k, expire k 100', RUNS],
  ['', 'xgroup create k g 0 mkstream', CHANGED],
  ['set k 1', 'expire k 100, persist k', CHANGED],
  [STREAM, 'xreadgroup group g c streams k >, xack k g 1-1', RUNS],
  [STREAM, 'xadd k 2-1 f v, xgroup createconsumer k g c', CHANGED],
  [STREAM, 'expire k 100, xgroup createconsumer k g c', CHANGED],
  [STREAM, 'xgroup createconsumer k g c, expire k 100', CHANGED],
  [STREAM, 'del k, xgroup create k g 0 mkstream', CHANGED],
])('X13 after "%s", WATCH and a script across shards with "%s", EXEC gives %j', (before, lines, expected) => {
  for (const isRemote of [false, true]) {
    const shard = new Shard();
    shard.do(before);
    const exec = shard.watch();
    runOnCopy(shard, lines, isRemote);
    expect([isRemote, shard.run(exec)]).toEqual([isRemote, expected]);
  }
});

test.each([
  [0, CHANGED],
  [10, RUNS],
])('a key that expires after 10 ms and is watched after %i ms gives %j', (delayMs, expected) => {
  const shard = new Shard();
  shard.do('set k 1 px 10');
  shard.nowMs += delayMs;
  const exec = shard.watch();
  shard.nowMs += 10;
  expect(shard.reap()).toBe(1n);
  expect(shard.run(exec)).toEqual(expected);
});

test('changes that are rolled back abort no watch', () => {
  const shard = new Shard();
  shard.do('set s 1');
  const execs = [shard.watch('k'), shard.watch('s')];
  shard.run(evalCommand("redis.call('SET', 'k', 1) error('undo')", ['k']));
  shard.run(step.prepare(1, [cmd.set('k', '1'), call('swapdb', 0, 1)]));
  shard.run(step.finish(1, false));
  expect(shard.apply(...execs)).toEqual([RUNS, RUNS]);
});

test.each([
  ['writes that are rolled back', evalCommand("redis.call('SET', 'k', 1) error('undo')", ['k'])],
  ['swaps', call('swapdb', 0, 1)],
])('%s count their work on markers toward the budget', (_, command) => {
  const shard = new Shard({ requestStepsMax: 1_000_000, stepsPerElement: 0 });
  const transaction = cmd.transaction(new Array<Uint8Array>(20).fill(command));
  expect(shard.run(transaction)).toHaveLength(20);
  for (let id = 1; id <= 1000; id++) shard.marker(MarkerAction.create, 'k', id);
  expect(shard.run(transaction)).toBe('-tooMuchWork');
  expect(shard.run(cmd.set('k', '1'))).toBe('OK');
});

test('a prepared transaction is applied although its marker has expired', () => {
  const shard = new Shard();
  shard.run(step.prepare(1, [shard.watch()]));
  shard.pass(MARKER_LEASE_MS);
  shard.run(step.finish(1));
  expect(shard.run(cmd.get('result'))).toBe('$1');
});

test('X13 a marker that is gone gives an error, unless the key is known to have changed', () => {
  const shard = new Shard();
  const execs = ['renewed', 'expired', 'created'].map((key) => shard.watch(key));
  shard.pass(MARKER_LEASE_MS - 1);
  shard.marker(MarkerAction.renew, 'renewed', 1);
  shard.nowMs++;
  shard.marker(MarkerAction.renew, 'expired', 2);
  shard.marker(MarkerAction.remove, 'another key', 1);
  shard.do('set created 1');
  expect(shard.apply(...execs)).toEqual([RUNS, LOST, CHANGED]);
});

test('a step of the clocks leaves time to renew a marker, and an abandoned one still expires', () => {
  const shard = new Shard();
  const execs = ['renewed', 'abandoned'].map((key) => shard.watch(key));
  shard.nowMs += 3_600_000;
  shard.apply();
  expect(loadedFrom(chunksOf(shard.kv)).stateHash()).toBe(shard.kv.stateHash());
  shard.nowMs += MARKER_LEASE_MS - MARKER_GAP_MS_MAX - 1;
  shard.marker(MarkerAction.renew, 'renewed', 1);
  shard.nowMs++;
  expect(shard.apply(...execs)).toEqual([RUNS, LOST]);
});

test('X13 a watch from before a rewind gives an error', () => {
  const shard = new Shard();
  shard.do('set s 1');
  const check = (stamp: Shown): Shown => shard.read(cmd.transaction([], [['s', stampOf(stamp)]], true));
  const before = shard.read(call('watch-stamp', 's'));
  shard.kv.apply(2, 2 ** 20, encodeEntry(++shard.nowMs, []), null);
  expect([check(before), check(shard.read(call('watch-stamp', 's')))]).toEqual([LOST, []]);
});

test("a user who reaches the limit on markers affects neither earlier watches nor other users' new ones", () => {
  const shard = new Shard();
  const exec = shard.watch();
  const key = 'k'.repeat(60_000);
  let id = 100;
  while (shard.marker(MarkerAction.create, key, id, 7) !== '-markersFull') id++;
  expect(id - 100).toBe(Math.floor(MARKER_BYTES_MAX / 2 / (key.length + 384)));
  expect(shard.marker(MarkerAction.create, key, id + 1, 8)).toMatch(/^\$/);
  expect(shard.run(exec)).toEqual(RUNS);
  expect(loadedFrom(chunksOf(shard.kv)).stateHash()).toBe(shard.kv.stateHash());
});

test('erasure removes an abandoned marker from an idle shard within seven minutes', () => {
  const shard = new Shard();
  shard.watch();
  const check = shard.kv.watchRetainedValues(shard.nowMs);
  const endMs = shard.nowMs + 7 * 60_000;
  // Erasure appends an entry only when the marker is due.
  for (; shard.nowMs < endMs; shard.nowMs += 1000) if (check(shard.nowMs) === 'expiredWatch') shard.apply();
  expect(check(shard.nowMs)).toBeNull();
});

test('erasure waits for a marker, which has the name of its key', () => {
  const shard = new Shard();
  shard.watch();
  const check = shard.kv.watchRetainedValues(shard.nowMs);
  expect([check(shard.nowMs), check(shard.nowMs + MARKER_LEASE_MS + 1)]).toEqual(['watch', 'expiredWatch']);
  shard.marker(MarkerAction.remove, 'k', 1);
  expect(check(shard.nowMs)).toBeNull();
});
