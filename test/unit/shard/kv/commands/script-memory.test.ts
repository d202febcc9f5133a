/** A script that runs out of memory can't remove data and then fail to store it. */
import { describe, expect, test } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { encodeSetBudget } from '../../../../../src/shard/kv/index.js';
import { SHARD_BYTES_MAX } from '../../../../../src/shard/store/index.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { call, cmd, KvDriver } from '../kv-driver.js';
import { setRules } from '../rules/rule-driver.js';

const STORE = "redis.pcall('SET', 'full:1', string.rep('x', 3e6))";
const w = new ByteWriter();
encodeSetBudget(w, { version: 1, bytesMax: 10_000, itemsMax: 0 });
const BUDGET = w.take();

function shardWith(limit: Uint8Array, lastSlot = 16_383): KvDriver {
  const d = new KvDriver({ scripts: scriptRunner, valueBytesMax: 4e6, lastSlot });
  d.apply(limit, cmd.set('job', 'work'));
  return d;
}

describe.each([
  ['its shard', BUDGET, '-outOfMemory'],
  ['a prefix', setRules(1, { 'full:': { bytesMax: 1 } }), '-prefixFull'],
])('a script that exceeds the memory of %s', (_what, limit, error) => {
  test.each([
    ['after its first write', evalCommand(`redis.call('GETDEL', 'job') ${STORE}`)],
    ['in a transaction', cmd.transaction([evalCommand(STORE), call('del', 'job')])],
  ])('%s is rolled back', (_when, request) => {
    const d = shardWith(limit);
    expect(d.run(request)).toBe(error);
    expect(d.read(call('exists', 'job'))).toBe(1n);
  });
});

test('as in Redis, a script can catch the OOM error of its first write', () => {
  expect(shardWith(BUDGET).run(evalCommand(`return ${STORE}.err:sub(1, 3)`))).toBe('=$3\r\nOOM\r\n');
});

describe('a script that runs out of memory names the cause', () => {
  const withCharge = (d: KvDriver, charge: number): KvDriver => {
    Object.defineProperty((d.kv as unknown as { state: object }).state, 'charge', { get: () => charge });
    return d;
  };
  test.each([
    ['shardFull', 'size limit', () => withCharge(shardWith(cmd.set('a', '')), SHARD_BYTES_MAX - 1000)],
    ['shareExceeded', "shard's share", () => shardWith(BUDGET, 16_382)],
    ['shareExceeded', "shard's share", () => withCharge(shardWith(BUDGET, 16_382), 10_000)],
    ['outOfMemory', 'maxmemory', () => withCharge(shardWith(BUDGET), 10_000)],
  ])('%s', (error, text, create) => {
    const d = create();
    expect(d.run(evalCommand(`redis.call('GETDEL', 'job') ${STORE}`))).toBe(`-${error}`);
    expect(d.read(call('exists', 'job'))).toBe(1n);
    expect(d.run(evalCommand(`return ${STORE}.err`))).toContain(text);
  });
});
