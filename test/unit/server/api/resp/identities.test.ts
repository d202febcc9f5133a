/**
 * Each kind of listener gives one answer to every probe (docs/design/clients.md#redis-listeners). The errors are those of
 * Redis 8.8 in the same mode. test/sim/nodes/sentinel.test.ts covers the choice of the primary.
 */
import { beforeEach, describe, expect, it, test } from 'vitest';
import { commandNamed } from '../../../../../src/shard/kv/index.js';
import { multibulk, RespHarness, type FakeStream } from './resp-harness.js';

const DISABLED = '-ERR This instance has cluster support disabled';

let harness: RespHarness;
let forward: FakeStream;
let moved: FakeStream;
let sentinel: FakeStream;

beforeEach(() => {
  harness = new RespHarness({ connectionsMax: 6 });
  for (const shard of [1, 2, 3, 4]) harness.directory.leaders.set(shard, harness.directory.nodeId);
  forward = harness.connect(true, 'forward');
  moved = harness.connect(true, 'moved');
  sentinel = harness.connect(true, 'sentinel', 'off');
});

const ask = (stream: FakeStream, line: string): string => harness.ask(stream, multibulk(...line.split(' ')));
const script = (stream: FakeStream, line: string): string =>
  harness.ask(stream, multibulk('EVAL', `return redis.call('${line.replaceAll(' ', "','")}')`, '1', 'k'));
const commandsOf = (stream: FakeStream): string[] =>
  ask(stream, 'COMMAND LIST')
    .split('\r\n')
    .filter((line) => /^[a-z]/.test(line));

test('INFO, HELLO, CONFIG and scripts report the mode of the listener', () => {
  for (const [stream, mode, isCluster] of [
    [forward, 'standalone', false],
    [moved, 'cluster', true],
  ] as const) {
    const byArgument = harness.ask(stream, multibulk('EVAL', 'return redis.call(ARGV[1])', '1', 'k', 'info'));
    for (const info of [ask(stream, 'INFO server cluster'), script(stream, 'INFO'), byArgument]) {
      expect(info).toContain(`redis_mode:${mode}\r\n`);
      expect(info).toContain(`cluster_enabled:${Number(isCluster)}\r\n`);
    }
    expect(ask(stream, 'HELLO')).toContain(`\r\n${mode}\r\n$4\r\nrole\r\n`);
    expect(ask(stream, 'CONFIG GET cluster-enabled')).toContain(isCluster ? 'yes' : 'no');
    expect(ask(stream, 'CONFIG GET databases')).toContain(`\n${isCluster ? 1 : 16}\r`);
    expect(script(stream, 'SELECT 1')).toMatch(
      isCluster ? /^-ERR SELECT is not allowed in cluster/ : /^\+OK/,
    );
    expect(script(stream, 'MOVE k 1')).toMatch(isCluster ? /^-ERR MOVE is not allowed in cluster/ : /^:0/);
    expect(script(stream, 'CLUSTER KEYSLOT a')).toContain(isCluster ? ':15495' : DISABLED);
  }
  expect(ask(sentinel, 'INFO server')).toContain('redis_mode:sentinel\r\n');
  expect(ask(sentinel, 'HELLO')).toMatch(/^\*12\r\n.*\r\nsentinel\r\n\$7\r\nmodules\r\n/s);
  expect(ask(sentinel, 'ROLE')).toBe('*2\r\n$8\r\nsentinel\r\n*1\r\n$8\r\nmymaster\r\n');
});

test('a standalone listener fails every cluster command, but only when it runs', () => {
  const { subcommands } = commandNamed('cluster');
  const lines = subcommands.map(({ word, arity }) => `CLUSTER ${word}${' 1'.repeat(Math.abs(arity) - 2)}`);
  for (const line of [...lines, 'READONLY', 'READWRITE', 'ASKING']) {
    expect(ask(forward, line), line).toBe(`${DISABLED}\r\n`);
    expect(script(forward, line), line).toContain(line.includes(' reset') ? 'not allowed' : DISABLED);
  }
  expect(ask(forward, 'CLUSTER KEYSLOT')).toContain('wrong number of arguments');
  expect(ask(forward, 'CLUSTER nope')).toContain('unknown subcommand');
  expect(script(forward, 'CLUSTER nope')).toContain('Unknown Redis command');
  expect(harness.ask(forward, 'MULTI\r\nCLUSTER INFO\r\nSET k v\r\nEXEC\r\n')).toBe(
    `+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n${DISABLED}\r\n+OK\r\n`,
  );
});

test('only a Sentinel listener knows SENTINEL', () => {
  for (const stream of [forward, moved]) {
    expect(ask(stream, 'SENTINEL masters')).toMatch(/^-ERR unknown command 'SENTINEL', with args/);
    expect(script(stream, 'SENTINEL masters')).toContain('Unknown Redis command');
    expect(ask(stream, 'COMMAND INFO sentinel')).toBe('*1\r\n$-1\r\n');
    expect(commandsOf(stream).filter((name) => name.startsWith('sentinel'))).toEqual([]);
  }
});

describe('a Sentinel listener', () => {
  it('has only its own commands', () => {
    const own = commandsOf(sentinel);
    expect(
      own
        .filter((name) => !name.includes('|'))
        .sort()
        .join(' '),
    ).toBe(
      'auth client command hello info ping psubscribe publish punsubscribe role sentinel subscribe unsubscribe',
    );
    for (const name of commandsOf(forward).filter((each) => !own.includes(each))) {
      const error = name.startsWith('client|')
        ? /^-ERR (command 'client|wrong number)/
        : /^-ERR unknown command/;
      expect(ask(sentinel, `${name.replace('|', ' ')} 1`), name).toMatch(error);
    }
    expect(ask(sentinel, 'CLIENT LIST')).toMatch(/^-ERR .* on a Sentinel listener/);
    expect(ask(sentinel, 'INFO keyspace memory replication quorate')).toBe('$0\r\n\r\n');
  });

  it("accepts clients' handshakes", () => {
    for (const line of ['CLIENT SETNAME a', 'CLIENT SETINFO LIB-NAME b', 'CLIENT TRACKING ON OPTIN'])
      expect(ask(sentinel, line)).toBe('+OK\r\n');
    expect(ask(sentinel, 'CLIENT INFO')).toContain(' name=a ');
  });

  it("shares no channel with the data's clients", () => {
    ask(forward, 'PSUBSCRIBE *');
    expect(ask(sentinel, 'PUBLISH news 1')).toMatch(/^-ERR Only HELLO messages/);
    expect(ask(forward, 'PUNSUBSCRIBE')).toMatch(/^\*3\r\n\$12\r\npunsubscribe/);
    ask(sentinel, 'PSUBSCRIBE *');
    ask(sentinel, 'SUBSCRIBE +switch-master');
    expect(ask(forward, 'PUBLISH +switch-master forged')).toBe(':0\r\n');
    expect(ask(forward, 'PUBSUB CHANNELS')).toBe('*0\r\n');
    expect(ask(sentinel, 'PING')).toBe('*2\r\n$4\r\npong\r\n$0\r\n\r\n');
    sentinel.handler?.onClose();
    expect(ask(harness.connect(true, 'sentinel'), 'INFO stats')).toContain('pubsub_patterns:0');
  });

  it("is invisible to the data's CLIENT, MONITOR and SLOWLOG commands", () => {
    const monitor = harness.connect();
    ask(monitor, 'MONITOR');
    ask(forward, 'CONFIG SET slowlog-log-slower-than 0');
    ask(sentinel, 'CLIENT SETNAME stranger');
    expect(ask(forward, 'CLIENT LIST') + ask(forward, 'SLOWLOG GET') + ask(monitor, 'PING')).not.toContain(
      'stranger',
    );
    expect(ask(forward, `CLIENT KILL ID ${harness.clientId(sentinel)}`)).toBe(':0\r\n');
    ask(moved, 'CLIENT PAUSE 60000 ALL');
    expect(ask(sentinel, 'PING')).toBe('+PONG\r\n');
  });

  it("bounds what its clients can use, and leaves the data's connections alone", () => {
    const more = [1, 2, 3].map(() => harness.connect(true, 'sentinel', 'off'));
    expect(more.map(({ ended }) => ended)).toEqual([false, false, true]);
    expect([1, 2, 3, 4, 5].map(() => harness.connect().ended)).toEqual([false, false, false, false, true]);
    expect(ask(sentinel, `COMMAND INFO${' sentinel'.repeat(100)}`)).toMatch(/^-ERR/);
    const replies = Array.from({ length: 100 }, (_, i) => ask(sentinel, `SUBSCRIBE channel-${i}`));
    expect(replies.at(-1)).toMatch(/^-ERR too many subscriptions/);
  });
});
