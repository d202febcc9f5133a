/**
 * KEYS and RANDOMKEY find the existing keys, step by step and within bounds. The setup is as in scan-command.test.ts.
 */
import { describe, expect, it } from 'vitest';
import { KvGateway } from '../kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

function names(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}${i}`);
}

function put(harness: RespHarness, client: FakeStream, keys: readonly string[]): void {
  for (let i = 0; i < keys.length; i += 500) {
    harness.ask(client, multibulk('MSET', ...keys.slice(i, i + 500).flatMap((key) => [key, 'v'])));
  }
}

/** The bulk strings in an array reply. */
function bulks(reply: string): string[] {
  const found = [...reply.matchAll(/\$\d+\r\n([^\r]*)\r\n/g)].map((match) => match[1] as string);
  expect(reply.startsWith(`*${found.length}\r\n`)).toBe(true);
  return found;
}

const LAST = (count: number): number => count - 1;

describe('KEYS', () => {
  it('finds the keys of all shards, whatever the number and order of pages', () => {
    const harness = new RespHarness({}, new KvGateway(16));
    const client = harness.connect();
    const keys = [...names('a:', 3_000), ...names('b:', 7)];
    put(harness, client, keys);
    expect(bulks(harness.ask(client, multibulk('KEYS', '*'), LAST)).sort()).toEqual([...keys].sort());
    expect(bulks(harness.ask(client, multibulk('KEYS', 'b:*'))).sort()).toEqual(names('b:', 7));
    expect(bulks(harness.ask(client, multibulk('KEYS', '[ab]:5'))).sort()).toEqual(['a:5', 'b:5']);
    expect(harness.ask(client, multibulk('KEYS', 'nosuch'))).toBe('*0\r\n');
  });

  it('reads one page of a shard per turn, a few shards at a time', () => {
    const harness = new RespHarness({}, new KvGateway(16));
    const client = harness.connect();
    put(harness, client, names('k', 20_000));
    client.writes = [];
    harness.settle();
    harness.send(client, multibulk('KEYS', '*'));
    expect(harness.gateway.waiting).toHaveLength(8);
    let most = 0;
    for (let turn = 0; harness.gateway.waiting.length > 0; turn++) {
      most = Math.max(most, harness.gateway.waiting.length);
      harness.gateway.deliverAll();
      expect(harness.gateway.waiting).toHaveLength(0); // the next queries are sent in the next turn
      harness.time.runTurn();
      expect(turn).toBeLessThan(100);
    }
    expect(most).toBe(8);
    expect(bulks(client.text)).toHaveLength(20_000);
  });

  it('its reply keeps its place among those of other commands', () => {
    const harness = new RespHarness({}, new KvGateway(4));
    const client = harness.connect();
    put(harness, client, names('k', 5_000));
    const reply = harness.ask(
      client,
      'PING\r\nKEYS k1\r\nPING\r\nGET k1\r\nSCAN 0 MATCH nosuch\r\nPING\r\n',
      LAST,
    );
    expect(reply).toMatch(
      /^\+PONG\r\n\*1\r\n\$2\r\nk1\r\n\+PONG\r\n\$1\r\nv\r\n\*2\r\n[^+]*\*0\r\n\+PONG\r\n$/,
    );
  });

  /** Stores 3,000 keys, whose reply has 600 KB. A page has a third of them. */
  function withLongKeys(clientBytesMax: number): RespHarness {
    const gateway = new KvGateway(1);
    gateway.clientBytesMax = clientBytesMax;
    const harness = new RespHarness({ outputBytesMax: 512 * 1024 }, gateway);
    put(harness, harness.connect(), names('k'.repeat(190), 3_000));
    return harness;
  }

  function pass(harness: RespHarness, ms: number): void {
    for (let left = ms; left > 0; left -= 50) {
      harness.time.advance(50);
      harness.settle();
    }
  }

  it("may exceed its connection's output limit, and is sent as the client reads", () => {
    const harness = withLongKeys(Infinity);
    const client = harness.connect(false);
    harness.ask(client, 'KEYS *\r\nPING\r\n');
    expect(client.text.length).toBeLessThan(100_000);
    expect(harness.gateway.memory.bytes).toBeGreaterThan(550_000);
    harness.takeAll(client);
    expect(new Set(bulks(client.text)).size).toBe(3_000);
    expect([client.text.slice(-7), harness.gateway.memory.bytes]).toEqual(['+PONG\r\n', 0]);
  });

  it("is rejected if it exceeds the node's memory for clients, and frees its keys", () => {
    const harness = withLongKeys(400_000);
    const client = harness.connect();
    expect(harness.ask(client, 'KEYS *\r\n')).toMatch(/^-ERR KEYS matched too many keys/);
    expect(bulks(harness.ask(client, 'KEYS *k1*\r\n'))).toHaveLength(1_111);
    expect(harness.ask(client, 'CLIENT LIST\r\n')).toContain('oll=0 omem=0');
  });

  it('several that together exceed the memory take turns, even if the oldest one disconnects', () => {
    const harness = withLongKeys(1_000_000);
    const [oldest, ...others] = Array.from({ length: 5 }, () => harness.connect()) as [
      FakeStream,
      ...FakeStream[],
    ];
    for (const client of [oldest, ...others]) harness.send(client, 'KEYS *\r\n');
    harness.gateway.deliverAll();
    harness.time.runTurn();
    expect(harness.gateway.waiting).toHaveLength(1);
    oldest.destroy();
    pass(harness, 500);
    expect(others.map(({ text }) => bulks(text).length)).toEqual([3_000, 3_000, 3_000, 3_000]);
    expect(harness.gateway.memory.bytes).toBe(0);
  });

  it('waits while unread replies fill the memory, until their client is evicted', () => {
    const harness = withLongKeys(700_000);
    const [stalled, client] = [harness.connect(false), harness.connect()];
    harness.ask(stalled, 'KEYS *\r\n');
    expect(harness.ask(client, 'KEYS *\r\n')).toBe('');
    pass(harness, 11_000);
    expect([stalled.destroyed, bulks(client.text).length]).toEqual([true, 3_000]);
  });

  it('returns several chunks of keys in a transaction', () => {
    const harness = withLongKeys(Infinity);
    const reply = harness.ask(harness.connect(), 'MULTI\r\nKEYS *\r\nEXEC\r\n');
    expect(bulks(reply.slice(reply.indexOf('*3000')))).toHaveLength(3_000);
  });

  it('fails when a shard fails, after the results of all the others', () => {
    const harness = new RespHarness({}, new KvGateway(4));
    const client = harness.connect();
    put(harness, client, names('k', 5_000));
    harness.gateway.failing.set(2, { reason: 'UNAVAILABLE', message: 'shard 2' });
    const expected = '-CLUSTERDOWN the shard is not available; nothing was applied (shard 2)\r\n';
    expect(harness.ask(client, multibulk('KEYS', '*'))).toBe(expected);
    expect(harness.ask(client, multibulk('KEYS', '*'), LAST)).toBe(expected);
    harness.gateway.failing.clear();
    expect(bulks(harness.ask(client, multibulk('KEYS', 'k1')))).toEqual(['k1']);
  });

  it('each of its queries has a time limit of its own', () => {
    const harness = new RespHarness({ requestTimeoutMs: 1_000 }, new KvGateway(1));
    const client = harness.connect();
    put(harness, client, names('k', 3_500));
    harness.gateway.deadlines.length = 0;
    harness.time.mono = 0;
    harness.send(client, multibulk('KEYS', '*'));
    for (let turn = 1; turn <= 3; turn++) {
      harness.gateway.deliverAll();
      harness.time.mono = turn * 600;
      harness.time.runTurn();
    }
    expect(harness.gateway.deadlines).toEqual([1_000, 1_600, 2_200, 2_800]);
  });

  it('stops when its connection closes', () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const client = harness.connect();
    put(harness, client, names('k', 5_000));
    harness.send(client, multibulk('KEYS', '*'));
    harness.gateway.deliverAll();
    const { submitted } = harness.gateway;
    client.closed();
    harness.settle();
    expect([harness.gateway.submitted, harness.server.connectionCount]).toEqual([submitted, 0]);
  });

  it('is answered before a following QUIT closes the connection', () => {
    const harness = new RespHarness({}, new KvGateway(2));
    const client = harness.connect();
    put(harness, client, names('k', 3_000));
    const reply = harness.ask(client, multibulk('KEYS', '*') + 'QUIT\r\n');
    expect(reply).toMatch(/^\*3000\r\n/);
    expect(reply.endsWith('+OK\r\n')).toBe(true);
    expect(client.ended).toBe(true);
  });
});

describe('RANDOMKEY', () => {
  it('finds the only key, in any shard', () => {
    for (let i = 0; i < 10; i++) {
      const harness = new RespHarness({}, new KvGateway(16));
      const client = harness.connect();
      harness.ask(client, multibulk('SET', `only${i}`, 'v'));
      expect(harness.ask(client, multibulk('RANDOMKEY'))).toBe(`$${`only${i}`.length}\r\nonly${i}\r\n`);
    }
  });

  it('eventually returns each key, and nothing else', () => {
    const harness = new RespHarness({}, new KvGateway(4));
    const client = harness.connect();
    const keys = names('k', 12);
    put(harness, client, keys);
    const seen = new Set<string>();
    for (let i = 0; i < 400; i++) {
      seen.add(/^\$\d+\r\n(.*)\r\n$/.exec(harness.ask(client, multibulk('RANDOMKEY')))?.[1] ?? 'none');
    }
    expect([...seen].sort()).toEqual([...keys].sort());
  });

  it('queries every shard once before it replies that there is no key', () => {
    const harness = new RespHarness({}, new KvGateway(16));
    expect(harness.ask(harness.connect(), multibulk('RANDOMKEY'))).toBe('$-1\r\n');
    expect(harness.gateway.submitted).toBe(16);
  });

  it('fails when a shard fails', () => {
    const harness = new RespHarness({}, new KvGateway(2));
    for (const shard of [1, 2]) harness.gateway.failing.set(shard, { reason: 'OVERLOADED', message: '' });
    expect(harness.ask(harness.connect(), multibulk('RANDOMKEY'))).toMatch(/^-TRYAGAIN /);
  });
});
