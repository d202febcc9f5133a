/** A shard's steps in a cross-shard transaction. */
import { expect, test } from 'vitest';

import { ByteWriter, Prng } from '../../../../../src/foundation/base/index.js';
import {
  encodeEvict,
  encodeReadRange,
  encodeSetBudget,
  encodeSetReadOnly,
  Footprint,
  PREPARED_BYTES_MAX,
} from '../../../../../src/shard/kv/index.js';
import { growthOf } from '../../../../support/growth.js';
import { PartFlag } from '../../../../../src/shard/protocol/index.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { encoded, setRules } from '../rules/rule-driver.js';
import {
  call,
  chunksOf,
  cmd,
  encodeEntry,
  KvDriver,
  loadedFrom,
  encodeDue,
  type Shown,
} from '../kv-driver.js';
import { seedsToPlay } from '../../../../support/runner/run-length.js';
import { asBatch, step } from './part-requests.js';

const newShard = (): KvDriver => new KvDriver({ scripts: scriptRunner });

test('a prepared part changes nothing, and locks the keys that it touched', () => {
  const shard = newShard();
  shard.run(cmd.set('a', '1'));
  const script = evalCommand("return redis.call('INCR', ARGV[1])", [], ['undeclared']);
  expect(shard.run(step.prepare(1, [call('incr', 'a'), script]))).toEqual([2n, '=:1\r\n']);
  expect(shard.kv.lastVersion).toBe(1);
  for (const write of [
    cmd.set('a', 'x'),
    call('mset', 'b', 1, 'undeclared', 2),
    call('flushall'),
    step.prepare(2, [cmd.get('a')]),
    step.decide(3, [call('del', 'a')]),
    evalCommand("redis.call('SET', 'b', 1) return redis.pcall('GET', 'a')"),
  ])
    expect(shard.run(write)).toBe('-locked');
  expect([shard.read(cmd.get('a')), shard.read(call('dbsize')), shard.read(cmd.get('b'))]).toEqual([
    '-locked',
    '-locked',
    null,
  ]);
  expect(shard.apply(step.finish(1), step.finish(1), cmd.get('a'), cmd.get('undeclared'))).toEqual([
    'OK',
    'OK',
    '$2',
    '$1',
  ]);
});

test('a part is rejected with an error of its own while the prepared ones are at their limit', () => {
  const shard = newShard();
  Object.assign(shard.kv.transactions, { preparedBytes: PREPARED_BYTES_MAX });
  expect(shard.run(step.prepare(1, [cmd.set('a', '1')]))).toBe('-transactionsFull');
});

test('erasure waits for the parts that were prepared before it began', () => {
  const shard = newShard();
  shard.run(step.prepare(1, [call('del', 'a')]));
  const check = shard.kv.watchRetainedValues(0);
  expect(check(0)).toBe('transaction');
  shard.apply(step.prepare(2, [call('del', 'b')]), step.finish(1));
  expect(check(0)).toBe(null);
});

test('reads share their locks', () => {
  const shard = newShard();
  const read = (sequence: number): Uint8Array => step.prepare(sequence, [cmd.get('a')], PartFlag.read);
  expect(shard.apply(read(1), read(2), cmd.get('a'), step.finish(1), cmd.set('a', 'x'))).toEqual([
    [null],
    [null],
    null,
    'OK',
    '-locked',
  ]);
  expect(shard.run(step.prepare(3, [cmd.set('b', 'x')], PartFlag.read))).toBe('-malformed');
});

test('a part that fails takes no lock and has no effect', () => {
  const shard = newShard();
  shard.apply(cmd.set('text', 'x'), setRules(1, { 'full:': { bytesMax: 1 } }));
  const failures: [Uint8Array, Shown][] = [
    [call('incr', 'text'), '-notInteger'],
    [cmd.transaction([cmd.set('b', '1')], [['text', 99]]), null],
    [evalCommand("return redis.pcall('SET', 'full:1', string.rep('x', 500))"), '-prefixFull'],
    [evalCommand('return 1', [], [], { withText: false }), '-scriptMissing'],
  ];
  for (const [request, result] of failures) {
    for (const make of [step.prepare, step.decide])
      expect(shard.run(make(5, [cmd.set('a', '1'), request]))).toBe(result);
  }
  expect([
    shard.read(cmd.get('a')),
    shard.kv.transactions.hasLocks,
    shard.kv.transactions.commits.size,
  ]).toEqual([null, false, 0]);
});

test("the second run uses the first run's time and random numbers, and is exempt from limits", () => {
  const shard = newShard();
  const members = Array.from({ length: 50 }, (_, i) => `m${i}`);
  shard.apply(call('sadd', 'set', ...members), call('set', 'short', 'v', 'px', 100));
  const part = [
    call('spop', 'set'),
    call('persist', 'short'),
    call('xadd', 'stream', '*', 'f', 'v'),
    evalCommand("redis.call('SET', 'full:1', string.rep('x', 900))"),
  ];
  const [popped, persisted, id] = shard.run(step.prepare(1, part)) as string[];
  expect(persisted).toBe(1n);
  shard.nowMs += 60_000;
  expect(encodeDue(shard.kv, shard.nowMs, 10, new ByteWriter())).toBe(0);
  shard.apply(
    cmd.set('other', 'write'),
    encoded((w) => encodeEvict(w, [{ hash: shard.kv.hash(Buffer.from('set'), 0, 3), version: 1 }])),
    setRules(1, { 'full:': { bytesMax: 1 } }),
    encoded((w) => encodeSetBudget(w, { version: 1, bytesMax: 1, itemsMax: 1 })),
    encoded((w) => encodeSetReadOnly(w, { version: 1, isOn: true, writer: 0 })),
  );
  shard.kv = loadedFrom(chunksOf(shard.kv), { scripts: scriptRunner });
  expect(shard.run(step.finish(1))).toBe('OK');
  const reads = [
    call('sismember', 'set', popped?.slice(1) ?? ''),
    call('scard', 'set'),
    cmd.get('short'),
    call('xrange', 'stream', '-', '+'),
    call('strlen', 'full:1'),
  ];
  expect(reads.map((read) => shard.read(read))).toEqual([0n, 49n, '$v', [[id, ['$f', '$v']]], 900n]);
});

test('a prepared part has its memory reserved', () => {
  const shard = newShard();
  shard.run(step.prepare(1, [cmd.set('a', 'x'.repeat(1000))]));
  const { charge } = shard.kv;
  shard.run(step.finish(1));
  expect([charge > 1000, shard.kv.charge]).toEqual([true, charge]);
});

test('whichever of resolve and decide comes first settles the outcome', () => {
  const primary = newShard();
  expect(primary.apply(step.decide(5, [call('incr', 'n')]), step.resolve(5))).toEqual([[1n], 1n]);
  expect(primary.apply(step.resolve(8), step.decide(8, [call('incr', 'n')]), step.resolve(8))).toEqual([
    0n,
    8n,
    0n,
  ]);
  // The floor doesn't touch earlier commits.
  expect(primary.apply(step.resolve(5), step.decide(9, [call('incr', 'n')]))).toEqual([1n, [2n]]);
  primary.apply(step.forget(5), step.forget(9));
  expect(primary.kv.transactions.commits.size).toBe(0);
});

test('a follower leaves the validation of a newer stamp, and kept versions, to a later attempt', () => {
  const [ahead, { kv }] = [newShard(), newShard()];
  ahead.run(cmd.set('other', '1'));
  const [, stamp] = ahead.read(step.read([call('mget', 'absent')])) as string[];
  const rangeOf = (keptVersion: number, keepsVersion: boolean): Uint8Array => {
    const w = new ByteWriter();
    const range = { rangeOffset: 0, rangeLength: 1, elementIndex: 0 };
    encodeReadRange(w, Buffer.from('key'), { ...range, keptVersion, keepsVersion });
    return w.take();
  };
  const reads = [
    step.validate(Buffer.from(stamp?.slice(1) ?? '', 'latin1')),
    rangeOf(0, true),
    rangeOf(1, false),
    rangeOf(0, false),
  ];
  const statuses = (): string[] => reads.map((read) => kv.read(read, 0, read.length, 0, new ByteWriter()));
  expect(statuses()).toEqual(['done', 'done', 'done', 'done']);
  kv.isFollower = true;
  expect(statuses()).toEqual(['needs_time', 'needs_time', 'needs_time', 'done']);
});

test('a read is valid until one of its keys changes, expires or is locked', () => {
  const outcomeAfter = (change: (shard: KvDriver) => unknown): Shown => {
    const shard = newShard();
    shard.run(call('set', 'a', '1', 'px', 500));
    const [, stamp] = shard.read(step.read([call('mget', 'a', 'absent')])) as string[];
    change(shard);
    return shard.read(step.validate(Buffer.from(stamp?.slice(1) ?? '', 'latin1')));
  };
  expect(outcomeAfter((shard) => shard.run(cmd.set('other', '1')))).toBe(1n);
  expect(outcomeAfter((shard) => shard.apply(cmd.set('absent', '1'), call('del', 'absent')))).toBe(0n);
  expect(outcomeAfter((shard) => shard.run(call('swapdb', 0, 1)))).toBe(0n);
  expect(outcomeAfter((shard) => (shard.nowMs += 500))).toBe(0n);
  expect(outcomeAfter((shard) => shard.run(step.prepare(1, [call('del', 'a')])))).toBe('-locked');
});

test('a script with remote keys may use only its declared keys', () => {
  const shard = newShard();
  const script = evalCommand("redis.call('SET', KEYS[1], 1) return redis.call('GET', 'other')", [
    'own',
    'remoteKey',
  ]);
  expect(
    String(shard.run(step.decide(1, [step.withRemoteKeys({ remoteKey: 'v' }, ['own'], script)]))),
  ).toContain('only use the keys that it declares');
  expect(shard.read(call('dbsize'))).toBe(0n);
});

test('each script of a batch makes its own changes to large values, and an abort undoes them all', () => {
  const shard = new KvDriver({ scripts: scriptRunner, valueBytesMax: 2 ** 21 });
  shard.run(call('setrange', 'text', 99_999, 'x'));
  shard.run(call('rpush', 'list', ...Array.from({ length: 3000 }, (_, i) => `element ${i}`)));
  const edit = `redis.call('SETRANGE', KEYS[1], ARGV[1], 'y') redis.call('LPOP', KEYS[2]) assert(ARGV[1] ~= '1')`;
  const scripts = ['0', '1', '2'].map((at) => evalCommand(edit, ['text', 'list', 'remoteKey'], [at]));
  const part = [step.withRemoteKeys({ remoteKey: 'v' }, ['text', 'list'], scripts[0]!, ...scripts.slice(1))];
  const look = (): Shown[] => [shard.read(call('getrange', 'text', 0, 2)), shard.read(call('llen', 'list'))];
  shard.apply(asBatch(step.prepare(1, part)), step.finish(1, false));
  expect(look()).toEqual(['$\0\0\0', 3000n]);
  shard.apply(asBatch(step.prepare(2, part)), step.finish(2));
  expect(look()).toEqual(['$y\0y', 2998n]);
  expect(shard.kv.lastVersion).toBe(2 + 4);
});

test('a batch has lower limits on its work and its result than a single transaction', () => {
  const shard = new KvDriver({ scripts: scriptRunner, valueBytesMax: 2 ** 21 });
  shard.run(call('setrange', 'text', 1024 * 1024, 'x'));
  const heavy = evalCommand("for i = 1, 100 do redis.call('BITCOUNT', KEYS[1]) end", ['text']);
  for (const [sequence, request] of [heavy, cmd.get('text')].entries()) {
    expect(shard.run(asBatch(step.decide(1 + sequence, [request])))).toMatch(/^-/);
    expect(shard.run(step.decide(1 + sequence, [request]))).toHaveLength(1);
  }
});

test('corrupt steps neither throw nor make replicas diverge', () => {
  const prng = new Prng(1);
  const moved = step.withRemoteKeys({ remoteKey: 'value' }, ['list'], call('rename', 'list', 'remoteKey'));
  const increment = evalCommand("redis.call('SET', KEYS[2], redis.call('INCR', KEYS[1]))", [
    'n',
    'remoteKey',
  ]);
  const samples = [
    step.prepare(1, [
      call('rpush', 'list', 'a', 'b'),
      cmd.transaction([call('incr', 'n'), call('dbsize')], [['w', 0]]),
    ]),
    step.prepare(1, [moved], PartFlag.holdsLocks),
    step.decide(2, [
      call('rpush', 'list', 'c'),
      moved,
      evalCommand("return redis.call('GET', KEYS[1])", ['n']),
    ]),
    step.decide(1, []),
    asBatch(step.prepare(1, [step.withRemoteKeys({ remoteKey: 'v' }, ['n'], increment, increment)])),
    step.read([step.withRemoteKeys({ remoteKey: 'value' }, ['n'], call('lcs', 'n', 'remoteKey'))]),
    step.validate(new Uint8Array(25)),
    ...[step.finish(1), step.finish(1, false), step.forget(1), step.forget(2), step.resolve(1)],
  ];
  for (let round = 0; round < seedsToPlay(150); round++) {
    const [leader, follower] = [newShard(), newShard()];
    for (let index = 1; index <= 40; index++) {
      let request = prng.pick(samples).slice();
      if (prng.below(8) === 0) request = request.subarray(0, 1 + prng.below(request.length));
      else if (prng.below(2) === 0)
        request[1 + prng.below(request.length - 1)] = prng.pick([0, 1, 2, 255, prng.below(256)]);
      growthOf(request);
      new Footprint().read(leader.kv, request, 0, request.length);
      const entry = encodeEntry(leader.nowMs + index, [request]);
      leader.kv.apply(index, 1, entry, { onResult: () => undefined });
      follower.kv.apply(index, 1, entry, null);
      leader.kv.read(request, 0, request.length, 0, new ByteWriter());
    }
    expect(loadedFrom(chunksOf(follower.kv)).stateHash()).toBe(leader.kv.stateHash());
  }
});
