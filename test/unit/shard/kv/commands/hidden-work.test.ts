/** Requests that would do much more work, or keep much more memory, than their commands suggest. */
import { describe, expect, test } from 'vitest';
import { createSha1 } from '../../../../../src/adapters/hashes.js';
import { Crc64 } from '../../../../../src/shard/rdb/index.js';
import { decompressLzf } from '../../../../../src/shard/rdb/lzf.js';
import { CompiledScripts, ScriptRunner } from '../../../../../src/shard/kv/index.js';
import type { Script } from '../../../../../src/shard/protocol/index.js';
import { CompactTable } from '../../../../../src/shard/store/table/compact-table.js';
import { Item } from '../../../../../src/shard/store/table/item.js';
import { SLICE_STEPS } from '../../../../../src/shard/compute/work-budget.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { CountingStore } from '../cold/counting-store.js';
import { call, cmd, encodeEntry, KvDriver } from '../kv-driver.js';
import { RuleDriver } from '../rules/rule-driver.js';

const MIB = 1024 * 1024;
/** Without earned steps, these requests need less data to reach the end of their budget. */
const OPTIONS = { valueBytesMax: 64 * MIB, scripts: scriptRunner, limits: { stepsPerElement: 0 } };
const times = (count: number, ...commands: Uint8Array[]): Uint8Array[] =>
  Array.from({ length: count }, () => commands).flat();
/** Each search is charged a hundredth of a budget, but finishes instantly. */
const searches = (count: number): Uint8Array[] => times(count, call('bitpos', 'long', 0));
const EXHAUST_DEBT = times(4, cmd.transaction(searches(100)));

function withLongValue(d = new KvDriver(OPTIONS)): KvDriver {
  d.run(cmd.set('long', new Uint8Array(8_000_000)));
  return d;
}

describe('cold values are read only when they are paid for', () => {
  function withColdValues(): { d: KvDriver; store: CountingStore } {
    const store = new CountingStore();
    const rules = { c: { bytesMax: 1000, diskBytesMax: 2.5 * MIB } };
    const d = withLongValue(new RuleDriver(rules, { ...OPTIONS, cold: { store } }));
    d.apply(...['c1', 'c2'].map((key) => cmd.set(key, new Uint8Array(MIB), { px: 100 })));
    expect(d.kv.figures().coldItems).toBe(2);
    store.readBytes = 0;
    return { d, store };
  }

  test('not when they have expired', () => {
    const { d, store } = withColdValues();
    d.nowMs += 100;
    expect(d.run(cmd.many('del', ['c1', 'c2', 'c1']))).toBe(0n);
    expect(store.readBytes).toBeLessThan(1000);
  });

  test('not to plan a transaction', () => {
    const { d, store } = withColdValues();
    expect(d.run(cmd.transaction([call('copy', 'c1', 'c3'), call('copy', 'c2', 'c3')]))).toBe('-prefixFull');
    expect(store.readBytes).toBeLessThan(1000);
  });

  test('not by a command whose budget is too small', () => {
    const { d, store } = withColdValues();
    expect(d.apply(...EXHAUST_DEBT, cmd.incrby('c1', 1n)).at(-1)).toBe('-shardBusy');
    expect(store.readBytes).toBeLessThan(1000);
  });
});

test('the debt also stops short commands that copy a long value', () => {
  const commands = [cmd.expire('long', { px: 9999 }), cmd.getEx('long'), cmd.getDel('long')];
  const results = withLongValue().apply(...EXHAUST_DEBT, ...commands);
  expect(results.slice(-3).map((result) => result === '-shardBusy')).toEqual([true, true, true]);
});

describe('a rollback does not make work free', () => {
  test.each([
    ["redis.call('SETRANGE', 'b', 0, 'x') redis.call('RENAME', 'b', 'c')"],
    ["redis.call('DEL', 'b')"],
  ])('%s', (script) => {
    const d = withLongValue();
    d.apply(call('copy', 'long', 'b'), call('copy', 'long', 'c'));
    const failing = evalCommand(`${script} error('undo')`);
    expect(d.run(cmd.transaction([...searches(97), ...times(20, failing)]))).toBe('-tooMuchWork');
  });
});

test('tables that a transaction flushes count as memory', () => {
  const d = new KvDriver(OPTIONS);
  expect(d.run(cmd.transaction(times(4000, cmd.set('a', '1'), cmd.flush())))).toBe('-tooMuchMemory');
});

test('LCS of a long value and a very short one is bounded', () => {
  const d = withLongValue();
  d.run(cmd.set('short', 'x'));
  expect(d.run(call('lcs', 'long', 'short', 'len'))).toBe('-valueTooLong');
  expect(d.run(call('lcs', 'long', 'absent', 'len'))).toBe(0n);
});

test('scans hash a long key only once', () => {
  let hashCount = 0;
  const table = new CompactTable({ hash32: () => Math.min(++hashCount, 1) });
  const item = new Item();
  item.hash = item.version = 1;
  item.setKey(new Uint8Array(60_000), 0, 60_000);
  table.put(item);
  for (let i = 0; i < 3; i++) table.scan(0, item, () => true);
  expect(hashCount).toBe(1);
});

describe('commands of a script', () => {
  /** A DUMP payload with two bytes of LZF data that claim to expand to `length` bytes. */
  function payloadOf(length: number): Uint8Array {
    const payload = Buffer.from([0, 0xc3, 2, 0x80, 0, 0, 0, 0, 0, 97, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    payload.writeUInt32BE(length, 4);
    new Crc64().add(payload, 0, 12).writeTo(payload, 12);
    return payload;
  }

  test('RESTORE pays for what it decompresses, up to a limit', () => {
    const d = new KvDriver(OPTIONS);
    const restore = "redis.pcall('RESTORE', 'k', 0, redis.call('GET', 'payload'))";
    d.run(cmd.set('payload', payloadOf(16 * MIB)));
    const loop = evalCommand(`for i = 1, 30 do ${restore} end`);
    expect(d.run(loop)).toBe('-tooMuchWork');
    const small = new KvDriver({ ...OPTIONS, limits: { requestMemoryBytesMax: 15 * MIB } });
    expect(small.apply(cmd.set('payload', payloadOf(16 * MIB)), loop)).toEqual(['OK', '-tooMuchMemory']);
    d.run(cmd.set('payload', payloadOf(64 * MIB + 1)));
    expect(d.run(evalCommand(`return ${restore}`))).toContain('longer than 67108864 bytes');
  });

  test('nothing is allocated for a length that the compressed bytes cannot reach', () => {
    expect(decompressLzf(Uint8Array.of(0, 97), 0, 2, 2 ** 52)).toBeNull();
  });

  test('their keys are limited like those of a client', () => {
    const script = `local keys, key = {}, string.rep('k', 65000)
      for i = 1, 70 do keys[i] = key end
      return redis.pcall('DEL', unpack(keys))`;
    expect(new KvDriver(OPTIONS).run(evalCommand(script))).toContain('are too long');
  });
});

test('a transaction compiles each script once, whatever the cache drops', () => {
  class EmptyCache extends CompiledScripts {
    override get(script: Script) {
      this.missCount++;
      return new CompiledScripts(createSha1).get(script);
    }
  }
  const cache = new EmptyCache(createSha1);
  const d = new KvDriver({ scripts: new ScriptRunner(cache) });
  const source = `return 1 -- ${'x'.repeat(1000)}`;
  const byDigest = evalCommand(source, [], [], { withText: false });
  expect(d.run(cmd.transaction([evalCommand(source), ...times(9, byDigest)]))).toHaveLength(10);
  // The command that carries the text has a copy of its own.
  expect(cache.missCount).toBe(2);
});

test('a script pauses more often during a node’s first calls, with the same result', () => {
  const scripts = new ScriptRunner(new CompiledScripts(createSha1));
  const command = evalCommand("for i = 1, 5000 do redis.call('INCR', 'n') end");
  const rounds = times(3, command).map((each) => {
    const { kv, nowMs } = new KvDriver({ scripts, sliceSteps: SLICE_STEPS });
    let slices = 1;
    for (kv.apply(1, 1, encodeEntry(nowMs, [each]), null); kv.isApplying; slices++) kv.continueApply();
    return { slices, hash: kv.stateHash() };
  });
  const [first = 0, second, warm = 0] = rounds.map(({ slices }) => slices);
  expect(second).toBe(first);
  expect(first).toBeGreaterThan(4 * warm);
  expect(new Set(rounds.map(({ hash }) => hash)).size).toBe(1);
});
