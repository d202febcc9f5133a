/** What happens to a shard between `prepare` and `finish` must not change what the part does. */
import { expect, test } from 'vitest';

import { ByteWriter, must, NO_PLACEMENTS } from '../../../../../src/foundation/base/index.js';
import {
  beginReceive,
  encodeSetOwnership,
  KeyCounts,
  latestEpochsOf,
  WRITER_DATABASE,
} from '../../../../../src/shard/protocol/index.js';
import { encodeSetReadOnly } from '../../../../../src/shard/kv/index.js';
import { evalCommand } from '../../../../support/script-engine.js';
import { call, cmd } from '../kv-driver.js';
import { encoded, RuleDriver, setRules } from '../rules/rule-driver.js';
import { step } from './part-requests.js';

test('a part from the exempt writer is applied although the cluster has become writable', () => {
  const shard = new RuleDriver();
  shard.run(encoded((w) => encodeSetReadOnly(w, { version: 1, isOn: true, writer: 5 })));
  const part = [cmd.transaction([cmd.set('a', '1')], [['', 5, WRITER_DATABASE]])];
  expect(shard.run(step.prepare(1, part))).toEqual([['OK']]);
  shard.run(encoded((w) => encodeSetReadOnly(w, { version: 2, isOn: false, writer: 0 })));
  shard.run(step.finish(1));
  expect(shard.read(cmd.get('a'))).toBe('$1');
});

test('a part whose script met a key of another shard is not prepared, so a slot migration of that key changes nothing', () => {
  const own = { firstSlot: 0, lastSlot: 8191, placements: NO_PLACEMENTS };
  const shard = new RuleDriver({}, own);
  const part = [cmd.set('b', '1'), evalCommand("redis.pcall('GET', 'a')", ['b'])];
  expect(shard.run(step.prepare(1, part))).toMatch(/^-ERR .*non local key/);
  const summary = {
    lastVersion: 0,
    timestampMs: 0,
    clockUs: 0,
    keyCounts: new KeyCounts(),
    links: [],
    fences: [],
    watchEpochs: latestEpochsOf([]),
    fullness: [],
  };
  shard.apply(
    encoded((w) => encodeSetOwnership(w, { ...own, epoch: 1, next: { ...own, lastSlot: 16_383 } })),
    encoded((w) => beginReceive(w, 1, 0, summary)),
  );
  expect(shard.apply(step.finish(1), cmd.get('b'))).toEqual(['OK', null]);
});

test('a change of the TTL rules waits for prepared parts', () => {
  const shard = new RuleDriver();
  const script = "redis.call('SET', KEYS[1], 1) redis.call('SET', KEYS[2], redis.call('TTL', KEYS[1]))";
  shard.run(step.prepare(1, [evalCommand(script, ['cache:a', 'ttl'])]));
  const change = setRules(9, { 'cache:': { ttlMs: 60_000 } });
  const [early] = shard.apply(change, step.finish(1), change);
  expect(shard.apply(cmd.get('ttl'), call('ttl', 'cache:a'))).toEqual(['$-1', 60n]);
  expect(early).toBe('-locked');
});

test('a first cold tier waits for prepared parts, whose work it would multiply, and other changes do not', () => {
  const shard = new RuleDriver({ 'a:': { ttlMs: 1000 } });
  shard.run(step.prepare(1, [cmd.set('a:1', '1')]));
  expect(
    shard.apply(
      setRules(8, { 'a:': { ttlMs: 1000, diskBytesMax: 1000 } }),
      setRules(9, { 'a:': { ttlMs: 1000, bytesMax: 1000 }, 'b:': { eviction: 'never' } }),
    ),
  ).toEqual(['-locked', 9n]);
});

test('a scan for rules that has reached a locked key is not repeated at once', () => {
  const shard = new RuleDriver();
  const keys = Array.from({ length: 3000 }, (_, i) => `k${i}`);
  shard.apply(...keys.map((key) => cmd.set(key, '1')));
  shard.setRules({ k: { ttlMs: 60_000 } });
  const unscanned = must(
    keys.find((key) => shard.read(call('ttl', key)) === -1n),
    'key',
  );
  shard.run(step.prepare(1, [cmd.get(unscanned)]));
  const rule = must(shard.kv.rules.list[0], 'rule');
  const mayGoOn = (): boolean => {
    const w = new ByteWriter();
    const { mustPause } = shard.kv.encodeRuleCommand(rule, w);
    shard.run(w.view());
    return !mustPause;
  };
  expect(Array.from({ length: 5 }, mayGoOn).at(-1)).toBe(false);
  shard.run(step.finish(1));
  expect(mayGoOn()).toBe(true);
});
