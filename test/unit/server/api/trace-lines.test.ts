/** What the front ends log at the `trace` level. */
import { expect, it } from 'vitest';

import { UNARY_REQUESTS } from '../../../../src/foundation/cache-codec/index.js';
import { batch, GrpcHarness, utf8 } from './grpc/grpc-harness.js';
import { multibulk, RespHarness } from './resp/resp-harness.js';

it.each([
  ['SET k hush', 'set', 'k'],
  ['SET hush', 'set'],
  ['MSET hush k hush', 'mset'],
  ['AUTH hush hush', 'auth'],
  ['HELLO 3 AUTH hush hush SETNAME hush', 'hello'],
  ['ACL SETUSER hush >hush', 'acl|setuser'],
  ['ACL hush hush', 'acl'],
  ['CONFIG SET requirepass hush', 'config|set'],
  ['EVAL hush 1 k hush', 'eval', 'k'],
  ['EVAL hush 0 hush', 'eval'],
  ['EVAL hush 5 k hush', 'eval', 'k'],
  ['EVAL hush hush hush', 'eval'],
  ['PUBLISH hush hush', 'publish'],
  ['MIGRATE hush 6379 hush 0 1000 AUTH hush', 'unknown'],
  ['AUHT hush', 'unknown'],
  ['hush', 'unknown'],
])('Q5 %s is one line, with no argument other than a key', (words, command, key?: string) => {
  const harness = new RespHarness();
  const client = harness.connect();
  harness.trace.isOn = true;
  harness.ask(client, multibulk(...words.split(' ')));
  const bytes = key === undefined ? undefined : (expect.any(Number) as number);
  const from = { protocol: 'resp', client: '127.0.0.1:50000', user: 'default', database: 0 };
  expect(harness.trace.lines).toEqual([{ event: 'command', ...from, command, key, bytes }]);
});

it('Q5 a command that has to wait, or is too large, is one line', () => {
  const harness = new RespHarness({ valueBytesMax: 10 });
  const client = harness.connect();
  harness.trace.isOn = true;
  harness.ask(client, multibulk('SET', 'k', 'x'.repeat(100_000)) + 'RPUSH l a\r\nBLPOP l 0\r\n');
  expect(harness.trace.lines.map(({ command }) => command)).toEqual(['set', 'rpush', 'blpop']);
});

it('Q5 gRPC calls and operations are logged without their values, also when they fail', () => {
  const harness = new GrpcHarness();
  harness.trace.isOn = true;
  const call = (command: string, ...args: string[]): unknown =>
    harness.call('Call', UNARY_REQUESTS.Call.encode({ command, args: args.map(utf8), database: 0 }));
  harness.call('Set', UNARY_REQUESTS.Set.encode({ key: utf8('a'), value: utf8('hush') }));
  call('HSET', 'b', 'hush', 'hush');
  call('hush', 'hush');
  harness.open().handler?.onMessage(batch((w) => w.get(1, utf8('c'), false)));
  harness.settle();
  expect(harness.trace.lines).toMatchObject([
    { event: 'call', protocol: 'grpc', client: '127.0.0.1:1', user: 'default', call: 'Set' },
    { event: 'command', command: 'set', key: 'a' },
    { call: 'Call' },
    { command: 'hset', key: 'b' },
    { call: 'Call' },
    { command: 'call', key: undefined },
    { call: 'Pipeline' },
    { command: 'get', key: 'c' },
  ]);
  expect(harness.log).toMatchObject([{ event: 'call failed' }]);
  expect(JSON.stringify([harness.trace.lines, harness.log])).not.toContain('hush');
});
