/**
 * What Redis recordings can't show about single commands: Quorate's own limits, clocks and metrics. Also checks that
 * the command table is consistent and uses Redis' names.
 */
import { describe, expect, it } from 'vitest';
import {
  COMMANDS,
  DATA_COMMAND_LIST,
  findCommandIndex,
  isRedisCommand,
} from '../../../../../../src/shard/kv/index.js';
import { COMMAND_TABLE } from '../../../../../../src/server/api/resp/commands/command-table.js';
import { KvGateway } from '../kv-gateway.js';
import { multibulk, RespHarness } from '../resp-harness.js';

const MIB = 1024 * 1024;

describe('the table', () => {
  it('finds every command by its name in any case, and no other', () => {
    const find = (name: string): number =>
      findCommandIndex({
        bytes: new TextEncoder().encode(name),
        count: 1,
        start: () => 0,
        end: () => name.length,
      });
    COMMANDS.forEach(({ name }, commandIndex) => {
      expect([find(name), find(name.toUpperCase())]).toEqual([commandIndex, commandIndex]);
      expect(find(`${name}?`)).toBe(-1);
    });
    expect(find('get-with-meta')).toBe(-1);
  });

  it('every command except SESSION is a Redis command', () => {
    expect(COMMANDS.map(({ name }) => name).filter((name) => !isRedisCommand(name))).toEqual(['session']);
  });

  it('every command can run, and has a summary', () => {
    for (const { name, command, node, docs, subcommands } of COMMAND_TABLE) {
      expect(command.id !== 0 || node?.run !== undefined || subcommands.length > 0, name).toBe(true);
      expect(docs.summary, name).toBeDefined();
    }
  });

  it('a data command with keys is either a read or a write, and its arity includes its first key', () => {
    for (const { name, flags, keys, arity } of DATA_COMMAND_LIST) {
      if (keys[0] === undefined) continue;
      expect(flags.includes('readonly'), name).toBe(!flags.includes('write'));
      expect(Math.abs(arity), name).toBeGreaterThan(keys[0].firstAt + (keys[0].isCounted ? 1 : 0));
    }
  });
});

describe('TIME', () => {
  it('is the wall clock in seconds and microseconds, and increases with every call', () => {
    const harness = new RespHarness();
    harness.time.mono = 5_123.75; // added to 1,700,000,000,000 ms
    expect(harness.ask(harness.connect(), 'TIME\r\n')).toBe('*2\r\n$10\r\n1700000005\r\n$6\r\n123204\r\n');
    expect(harness.ask(harness.connect(), 'TIME\r\n')).toBe('*2\r\n$10\r\n1700000005\r\n$6\r\n123205\r\n');
    harness.time.mono = 6_000;
    expect(harness.ask(harness.connect(), 'TIME\r\n')).toMatch(/\n1700000006\r\n\$\d\r\n\d{1,3}\r\n$/);
  });
});

describe('values that grow', () => {
  const TOO_LONG = '-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n';

  it('SETRANGE can reach the value limit but not exceed it, whatever the current value is', () => {
    const harness = new RespHarness({ valueBytesMax: 100 });
    const client = harness.connect();
    expect(harness.ask(client, multibulk('SETRANGE', 'k', '99', 'x'))).toBe(':100\r\n');
    expect(harness.ask(client, multibulk('SETRANGE', 'k', '100', 'x'))).toBe(TOO_LONG);
    expect(harness.ask(client, multibulk('SETRANGE', 'k', '99', 'xy'))).toBe(TOO_LONG);
    expect(harness.ask(client, multibulk('STRLEN', 'k'))).toBe(':100\r\n');
  });

  it("APPEND stops at the state machine's limit, and leaves the value unchanged", () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const client = harness.connect();
    harness.ask(client, multibulk('SET', 'k', 'x'.repeat(5 * MIB)));
    expect(harness.ask(client, multibulk('APPEND', 'k', 'x'.repeat(3 * MIB)))).toBe(`:${8 * MIB}\r\n`);
    expect(harness.ask(client, multibulk('APPEND', 'k', 'x'))).toBe(TOO_LONG);
    expect(harness.ask(client, multibulk('STRLEN', 'k'))).toBe(`:${8 * MIB}\r\n`);
  });

  it('every command with a value rejects oversized values and keys', () => {
    const harness = new RespHarness({ valueBytesMax: 10 });
    const client = harness.connect();
    const [value, key] = ['v'.repeat(11), 'k'.repeat(65_536)];
    for (const command of [
      ['SETNX', 'k', value],
      ['SETEX', 'k', '10', value],
      ['PSETEX', 'k', '10', value],
      ['GETSET', 'k', value],
      ['APPEND', 'k', value],
    ]) {
      expect(harness.ask(client, multibulk(...command))).toBe('-ERR value is longer than 10 bytes\r\n');
    }
    expect(harness.ask(client, multibulk('SETRANGE', 'k', '0', value))).toBe(TOO_LONG);
    for (const command of [
      ['SETNX', key, 'v'],
      ['SETEX', key, '10', 'v'],
      ['GETSET', key, 'v'],
      ['GETDEL', key],
      ['GETEX', key],
      ['GETEX', key, 'PERSIST'],
      ['APPEND', key, 'v'],
      ['STRLEN', key],
      ['GETRANGE', key, '0', '1'],
      ['SETRANGE', key, '0', 'v'],
      ['UNLINK', 'a', key],
      ['TOUCH', key],
      ['EXPIREAT', key, '1'],
      ['EXPIRETIME', key],
    ]) {
      expect(harness.ask(client, multibulk(...command))).toBe('-ERR key is longer than 65535 bytes\r\n');
    }
    expect(harness.gateway.submitted).toBe(0);
  });
});

describe('GETEX', () => {
  it('is a read without an option, and a write with one', () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const client = harness.connect();
    harness.ask(client, multibulk('SET', 'k', 'v'));
    const hash = harness.gateway.stateHash(1);
    harness.ask(client, multibulk('GETEX', 'k'));
    expect(harness.gateway.stateHash(1)).toBe(hash);
    harness.ask(client, multibulk('GETEX', 'k', 'EX', '100'));
    expect(harness.gateway.stateHash(1)).not.toBe(hash);
    expect(harness.ask(client, multibulk('TTL', 'k'))).toBe(':100\r\n');
  });
});

describe('metrics by kind of command', () => {
  it('GETEX and GETDEL count as reads, and the variants of SET and DEL count as sets and deletes', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(
      client,
      multibulk('SETNX', 'a', '1') +
        multibulk('SETNX', 'a', '2') +
        multibulk('SETEX', 'b', '10', '1') +
        multibulk('GETSET', 'c', '1') +
        multibulk('GETEX', 'a', 'PERSIST') +
        multibulk('GETDEL', 'a') +
        multibulk('GETDEL', 'a') +
        multibulk('UNLINK', 'a', 'b', 'c') +
        multibulk('KEYS', '*') +
        multibulk('SCAN', 'x'),
    );
    expect(harness.counter('cache_put_total')).toBe(4);
    expect(harness.counter('cache_get_total')).toBe(3);
    expect(harness.counter('cache_get_hits_total')).toBe(2);
    expect(harness.counter('cache_get_misses_total')).toBe(1);
    expect(harness.counter('cache_delete_total')).toBe(3);
    const requests = (operation: string, outcome: string): number =>
      harness.counter('requests_total', { operation, protocol: 'resp', outcome });
    expect([requests('keys', 'ok'), requests('scan', 'error')]).toEqual([1, 1]);
  });
});
