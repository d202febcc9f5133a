/** Replies that differ from Redis (errors, unsupported commands, INFO, CONFIG, CLIENT LIST, COMMAND), and metrics. */
import { describe, expect, it } from 'vitest';
import { ERROR_REASONS, type ErrorReason, type Histogram } from '../../../../../src/foundation/base/index.js';
import { FAILURE_TEXTS } from '../../../../../src/shard/protocol/index.js';
import { multibulk, RespHarness } from './resp-harness.js';

/** These errors use Redis' own messages. */
const REDIS_WORDS: ReadonlySet<ErrorReason> = new Set([
  'OUT_OF_MEMORY',
  'NOT_A_NUMBER',
  'OVERFLOW',
  'WRONG_TYPE',
]);

describe('failures', () => {
  it.each(Object.keys(ERROR_REASONS) as ErrorReason[])('%s has the text of its row', (reason) => {
    const harness = new RespHarness();
    const client = harness.connect();
    for (const { shard } of harness.gateway.shards())
      harness.gateway.failing.set(shard, { reason, message: '' });
    expect(harness.ask(client, multibulk('SET', 'k', 'v'))).toBe(`-${FAILURE_TEXTS[reason]}\r\n`);
  });

  it.each(Object.keys(ERROR_REASONS) as ErrorReason[])(
    '%s claims that nothing was applied only if that is true',
    (reason) => {
      const text = FAILURE_TEXTS[reason];
      expect(text).toMatch(/^[A-Z]+ /);
      if (REDIS_WORDS.has(reason)) return;
      expect(text.includes('nothing was applied')).toBe(ERROR_REASONS[reason].definite);
      // Clients retry automatically on these prefixes, so the error must be definite.
      if (/^(TRYAGAIN|CLUSTERDOWN|LOADING|MASTERDOWN|READONLY|MOVED|ASK)/.test(text)) {
        expect(ERROR_REASONS[reason].definite).toBe(true);
      }
    },
  );

  it('a detail is shown, on one line', () => {
    const harness = new RespHarness();
    for (const { shard } of harness.gateway.shards()) {
      harness.gateway.failing.set(shard, { reason: 'UNAVAILABLE', message: 'shard 3:\r\nno quorum é' });
    }
    const reply = harness.ask(harness.connect(), multibulk('GET', 'k'));
    expect(Buffer.from(reply, 'latin1').toString('utf8')).toBe(
      '-CLUSTERDOWN the shard is not available; nothing was applied (shard 3:  no quorum é)\r\n',
    );
  });
});

describe('unsupported Redis commands', () => {
  it.each([
    ['VCARD v', 'vcard'],
    ['vrem v a', 'vrem'],
    ['MODULE LOAD x', 'module|load'],
  ])('%s is reported as unsupported, not as unknown', (command, name) => {
    const harness = new RespHarness();
    expect(harness.ask(harness.connect(), `${command}\r\n`)).toBe(
      `-ERR command '${name}' is a Redis command that Quorate does not support\r\n`,
    );
  });

  it.each(['JSON.SET', 'ft.search', 'FT._LIST', 'TS.ADD', 'BF.ADD'])(
    '%s is unknown, and the error says why',
    (name) => {
      const harness = new RespHarness();
      expect(harness.ask(harness.connect(), `${name} key\r\n`)).toMatch(
        new RegExp(`^-ERR unknown command '${name}': .* modules are not planned`),
      );
    },
  );
});

describe('about the server', () => {
  it('COMMAND, COMMAND COUNT, INFO, DOCS and LIST agree', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const count = Number(harness.ask(client, 'COMMAND COUNT\r\n').slice(1));
    for (const command of ['COMMAND', 'COMMAND INFO']) {
      expect(harness.ask(client, `${command}\r\n`).startsWith(`*${count}\r\n`)).toBe(true);
    }
    expect(harness.ask(client, 'COMMAND DOCS\r\n').startsWith(`*${count * 2}\r\n`)).toBe(true);
    const list = harness.ask(client, 'COMMAND LIST\r\n');
    expect(list.match(/^[a-z][^|\r]*$/gm)).toHaveLength(count);
    expect(list).toContain('client|list');
    expect(harness.ask(client, 'COMMAND DOCS xinfo\r\n')).toMatch(/subcommands.*xinfo\|stream/s);
    expect(harness.ask(client, 'COMMAND DOCS client|id get|x\r\n')).toMatch(/^\*2\r\n\$9\r\nclient\|id/);
  });

  it('COMMAND GETKEYS rejects a wrong number of keys', () => {
    const harness = new RespHarness();
    expect(harness.ask(harness.connect(), 'COMMAND GETKEYS ZUNION 3 a\r\n')).toBe(
      '-ERR Invalid arguments specified for command\r\n',
    );
  });
});

describe('metrics', () => {
  it('count exactly what a known workload did', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.time.mono = 100;
    const request =
      multibulk('SET', 'a', '1') +
      multibulk('MSET', 'b', '1', 'c', '2') +
      multibulk('GET', 'a') +
      multibulk('GET', 'x') +
      multibulk('MGET', 'a', 'b', 'c', 'x', 'y') +
      multibulk('DEL', 'a', 'x') +
      multibulk('INCR', 'b') +
      'PING\r\nPING\r\nFOO\r\nGET\r\n';
    const reply = harness.ask(client, request);
    expect(harness.counter('bytes_in_total')).toBe(request.length);
    expect(harness.counter('bytes_out_total')).toBe(reply.length);
    expect(harness.counter('cache_put_total')).toBe(3);
    expect(harness.counter('cache_put_success_total')).toBe(3);
    expect(harness.counter('cache_get_total')).toBe(7);
    expect(harness.counter('cache_get_hits_total')).toBe(4);
    expect(harness.counter('cache_get_misses_total')).toBe(3);
    expect(harness.counter('cache_delete_total')).toBe(2);
    const requests = (operation: string, outcome: string): number =>
      harness.counter('requests_total', { operation, protocol: 'resp', outcome });
    expect([
      requests('get', 'ok'),
      requests('get', 'error'),
      requests('ping', 'ok'),
      requests('unknown', 'error'),
    ]).toEqual([2, 1, 2, 1]);

    harness.gateway.failing.set(1, { reason: 'OUTCOME_UNKNOWN', message: '' });
    for (const shard of [2, 3, 4])
      harness.gateway.failing.set(shard, { reason: 'OUTCOME_UNKNOWN', message: '' });
    harness.ask(client, multibulk('SET', 'a', '1'));
    expect(requests('set', 'unknown')).toBe(1);
    expect(harness.counter('cache_put_failures_total', { reason: 'outcome_unknown' })).toBe(1);
  });

  it('latency is measured from reading a command to its reply', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, multibulk('GET', 'a'));
    harness.time.mono += 20;
    harness.settle();
    const family = harness.metrics.list().find((f) => f.name === 'request_duration_seconds');
    const cell = family?.cells[0]?.cell as Histogram;
    expect([cell.count, Math.round(cell.sum * 1000)]).toEqual([1, 20]);
  });

  it('the gauge shows open connections', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.connect();
    const value = (): unknown =>
      harness.metrics
        .list()
        .find((f) => f.name === 'connections')
        ?.read?.();
    expect(value()).toEqual([{ labels: { protocol: 'resp' }, value: 2 }]);
    client.closed();
    expect(value()).toEqual([{ labels: { protocol: 'resp' }, value: 1 }]);
  });
});
