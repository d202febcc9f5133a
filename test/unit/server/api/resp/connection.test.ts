/** Reply order, backpressure and clean closes. Uses a fake stream, and the test delivers the results. */
import { describe, expect, it } from 'vitest';
import { KvGateway } from './kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from './resp-harness.js';

const LAST = (count: number): number => count - 1;

describe('order', () => {
  it('replies keep command order when results arrive in reverse', () => {
    const harness = new RespHarness({}, new KvGateway(16));
    const client = harness.connect();
    let request = '';
    let expected = '';
    for (let i = 0; i < 200; i++) {
      request += multibulk('SET', `k${i}`, `v${i}`) + multibulk('GET', `k${i}`) + multibulk('ECHO', `${i}`);
      expected += `+OK\r\n$${`v${i}`.length}\r\nv${i}\r\n$${`${i}`.length}\r\n${i}\r\n`;
    }
    expect(harness.ask(client, request, LAST)).toBe(expected);
  });

  it('one write to the stream per turn, however many replies', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, multibulk('SET', 'a', '1') + multibulk('PING') + multibulk('GET', 'a') + 'FOO\r\n');
    expect(client.writes).toHaveLength(1);
  });

  it('nothing is sent while the first command waits', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, multibulk('GET', 'a') + multibulk('PING') + multibulk('GET', 'b'));
    harness.gateway.deliver(1);
    harness.time.runTurn();
    expect(client.text).toBe('');
    harness.settle();
    expect(client.text).toBe('$-1\r\n+PONG\r\n$-1\r\n');
  });

  it('commands before HELLO 3 are answered in RESP2, and later ones in RESP3', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const reply = harness.ask(
      client,
      multibulk('GET', 'a') +
        multibulk('HELLO', '3') +
        multibulk('GET', 'b') +
        multibulk('HELLO', '2') +
        multibulk('GET', 'c'),
      LAST,
    );
    expect(reply.startsWith('$-1\r\n%7\r\n')).toBe(true);
    expect(reply).toContain('_\r\n*14\r\n');
    expect(reply.endsWith('$-1\r\n')).toBe(true);
  });
});

describe('many keys over shards', () => {
  it('MGET keeps the order of its keys', () => {
    const harness = new RespHarness({}, new KvGateway(16));
    const client = harness.connect();
    const keys = Array.from({ length: 100 }, (_, i) => `key:${i}`);
    harness.ask(client, multibulk('MSET', ...keys.flatMap((key, i) => (i % 3 ? [key, `${i}`] : []))));
    const expected = keys.map((_, i) => (i % 3 ? `$${`${i}`.length}\r\n${i}\r\n` : '$-1\r\n')).join('');
    expect(harness.ask(client, multibulk('MGET', ...keys), LAST)).toBe(`*100\r\n${expected}`);
    expect(harness.ask(client, multibulk('EXISTS', ...keys))).toBe(':66\r\n');
    expect(harness.ask(client, 'DBSIZE\r\n')).toBe(':66\r\n');
    expect(harness.ask(client, multibulk('DEL', ...keys), LAST)).toBe(':66\r\n');
  });

  it('keys with one hash tag are one command', () => {
    const harness = new RespHarness({}, new KvGateway(16));
    const client = harness.connect();
    harness.ask(client, multibulk('MSET', '{t}a', '1', '{t}b', '2', '{t}c', '3'));
    expect(harness.gateway.submitted).toBe(1);
  });

  it('a read fails when a part of it fails', () => {
    const { harness, client, shard } = withFailingShard('OVERLOADED');
    expect(harness.ask(client, multibulk('MGET', ...KEYS))).toBe(
      '-TRYAGAIN the node is overloaded; nothing was applied (full)\r\n',
    );
    harness.gateway.failing.delete(shard);
    expect(harness.ask(client, multibulk('EXISTS', ...KEYS))).toBe(':0\r\n');
  });

  it('a flush deletes nothing if one shard fails', () => {
    const { harness, client, shard } = withFailingShard('OVERLOADED');
    const { failing } = harness.gateway;
    failing.delete(shard);
    harness.ask(client, multibulk('MSET', ...KEYS.flatMap((key) => [key, 'v'])));
    failing.set(shard, { reason: 'OVERLOADED', message: 'full' });
    expect(harness.ask(client, multibulk('FLUSHALL'))).toMatch(/^-TRYAGAIN .*nothing was applied/);
    failing.delete(shard);
    expect(harness.ask(client, multibulk('DBSIZE'))).toBe(`:${KEYS.length}\r\n`);
  });

  it('a partially applied write never claims that nothing was applied', () => {
    const { harness } = withFailingShard('OVERLOADED');
    expect(harness.ask(connectToOnlyLeader(harness), multibulk('FLUSHALL'))).toBe(
      '-OUTCOMEUNKNOWN the command was only partially applied: TRYAGAIN the node is overloaded (full)\r\n',
    );
  });

  it('a write that failed everywhere reports that nothing was applied', () => {
    const harness = new RespHarness();
    for (const { shard } of harness.gateway.shards())
      harness.gateway.failing.set(shard, { reason: 'DISK_FULL', message: '' });
    expect(harness.ask(harness.connect(), 'FLUSHALL\r\n')).toBe(
      '-MISCONF the disk is nearly full, writes are rejected; nothing was applied. Free up disk space, or run quorate doctor for advice on disk.reserveBytes\r\n',
    );
  });

  it('with two failures, the unknown outcome is reported, in either order', () => {
    for (const pick of [LAST, () => 0]) {
      const harness = new RespHarness();
      const client = connectToOnlyLeader(harness);
      harness.gateway.shards().forEach(({ shard }, i) => {
        harness.gateway.failing.set(shard, {
          reason: i === 1 ? 'OUTCOME_UNKNOWN' : 'OVERLOADED',
          message: '',
        });
      });
      expect(harness.ask(client, 'FLUSHALL\r\n', pick)).toMatch(
        /^-OUTCOMEUNKNOWN the command may or may not/,
      );
    }
  });

  it('they fail at once while the shard map is not known', () => {
    const harness = new RespHarness();
    harness.gateway.mapKnown = false;
    expect(harness.ask(harness.connect(), 'MGET a b\r\nDBSIZE\r\n')).toMatch(
      /^(-CLUSTERDOWN [^\r]*nothing was applied[^\r]*\r\n){2}$/,
    );
  });
});

const KEYS = Array.from({ length: 20 }, (_, i) => `key:${i}`);

/** On a `moved` listener, a flush runs in each shard separately. */
function connectToOnlyLeader(harness: RespHarness): FakeStream {
  const { directory, gateway } = harness;
  for (const { shard } of gateway.shards()) directory.leaders.set(shard, directory.nodeId);
  return harness.connect(true, 'moved');
}

function withFailingShard(reason: 'OVERLOADED'): {
  harness: RespHarness;
  client: ReturnType<RespHarness['connect']>;
  shard: number;
} {
  const harness = new RespHarness();
  const shard = (harness.gateway.shards()[1] as { shard: number }).shard;
  harness.gateway.failing.set(shard, { reason, message: 'full' });
  return { harness, client: harness.connect(), shard };
}

/** How much is buffered for a client, as seen by another client. */
function keptFor(harness: RespHarness, other: FakeStream, client: FakeStream): number {
  const id = harness.clientId(client);
  return Number(new RegExp(`id=${id} .* omem=(\\d+) `).exec(harness.ask(other, 'CLIENT LIST\r\n'))?.[1]);
}

/** Runs enough event loop turns to read all that may be read, without delivering results from the gateway. */
function runTurns(harness: RespHarness): void {
  for (let i = 0; i < 20; i++) harness.time.runTurn();
}

describe('limits', () => {
  it('a key of 65,535 bytes is accepted, one of 65,536 gets an error, and the connection stays open', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    expect(harness.ask(client, multibulk('SET', 'k'.repeat(65_535), 'v'))).toBe('+OK\r\n');
    const long = 'k'.repeat(65_536);
    const error = '-ERR key is longer than 65535 bytes\r\n';
    for (const command of [
      ['GET', long],
      ['SET', long, 'v'],
      ['DEL', 'a', long],
      ['MSET', 'a', '1', long, '2'],
      ['EXPIRE', long, '1'],
      ['INCR', long],
      ['TTL', long],
    ]) {
      expect(harness.ask(client, multibulk(...command))).toBe(error);
    }
    expect(harness.ask(client, 'PING\r\n')).toBe('+PONG\r\n');
  });

  it('an oversized value gets an error, takes no memory, and its neighbors run', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const pipeline = `INCR n\r\n${multibulk('SET', 'k', 'v'.repeat(9_000_000), 'EX', '9')}INCR n\r\n`;
    for (let at = 0; at < pipeline.length; at += 65_536) {
      harness.ask(client, pipeline.slice(at, at + 65_536));
      expect([...harness.server.clients()][0]?.inputBytes).toBe(0);
    }
    expect(client.text).toBe(':1\r\n-ERR value is longer than 8388608 bytes\r\n:2\r\n');
  });

  it('an oversized command aborts the transaction that it belongs to', () => {
    const harness = new RespHarness({ valueBytesMax: 10 });
    const client = harness.connect();
    const large = 'v'.repeat(70_000);
    const inside = `MULTI\r\nINCR n\r\n${multibulk('SET', 'k', large)}EXEC\r\n`;
    expect(harness.ask(client, inside)).toMatch(/-ERR value is longer.*\r\n-EXECABORT/);
    harness.ask(client, `${multibulk('WATCH', 'a', large)}MULTI\r\nINCR n\r\nEXEC\r\n`);
    expect(harness.ask(client, 'GET n\r\n')).toBe('$-1\r\n');
  });

  it('a value above a small limit gets an error', () => {
    const harness = new RespHarness({ valueBytesMax: 10 });
    const client = harness.connect();
    expect(harness.ask(client, multibulk('SET', 'k', '0123456789'))).toBe('+OK\r\n');
    expect(harness.ask(client, multibulk('SET', 'k', '0123456789a'))).toBe(
      '-ERR value is longer than 10 bytes\r\n',
    );
    expect(harness.ask(client, multibulk('MSET', 'a', '1', 'k', '0123456789a'))).toMatch(
      /^-ERR value is longer/,
    );
  });

  it('little is buffered for a client that does not read; it is eventually closed and its memory is freed', () => {
    const harness = new RespHarness({ outputBytesMax: 8 * 1024 * 1024, outputSoftBytesMax: 2 * 1024 * 1024 });
    const client = harness.connect();
    const other = harness.connect();
    harness.ask(client, multibulk('SET', 'big', 'x'.repeat(1024 * 1024)));
    client.writes = [];
    client.takes = false;
    harness.send(client, multibulk('GET', 'big').repeat(60));
    for (let second = 0; second < 9; second++) {
      harness.settle();
      expect(keptFor(harness, other, client)).toBeLessThan(4 * 1024 * 1024);
      harness.time.advance(1_000);
    }
    expect(client.destroyed).toBe(false);
    for (let second = 0; second < 2; second++) harness.time.advance(1_000);
    expect(client.destroyed).toBe(true);
    expect(harness.gateway.forgotten.size).toBe(1);
    expect(harness.server.connectionCount).toBe(1);
    expect(harness.counter('connections_cut_off_total', { reason: 'output_soft_limit' })).toBe(1);
    // What was sent is a prefix of the correct reply.
    expect(`$1048576\r\n${'x'.repeat(1024 * 1024)}\r\n`.startsWith(client.text)).toBe(true);
  });

  it('a client is closed after ten straight seconds above the soft limit, but not if it drops below in between', () => {
    const harness = new RespHarness({ outputSoftBytesMax: 4 * 1024 * 1024 });
    const [slow, saved] = [harness.connect(), harness.connect()];
    harness.ask(slow, multibulk('SET', 'big', 'x'.repeat(1024 * 1024)));
    for (const client of [slow, saved]) {
      client.takes = false;
      harness.send(client, multibulk('GET', 'big').repeat(8));
      harness.settle();
    }
    for (let second = 0; second < 9; second++) harness.time.advance(1_000);
    expect([slow.destroyed, saved.destroyed]).toEqual([false, false]);
    harness.takeAll(saved);
    harness.time.advance(1_000);
    expect([slow.destroyed, saved.destroyed]).toEqual([true, false]);
    expect(harness.counter('connections_cut_off_total', { reason: 'output_soft_limit' })).toBe(1);
    expect(harness.counter('connections_cut_off_total', { reason: 'output_limit' })).toBe(0);
    // The client is slow again, so the ten seconds restart.
    harness.send(saved, multibulk('GET', 'big').repeat(8));
    harness.settle();
    for (let second = 0; second < 9; second++) harness.time.advance(1_000);
    expect(saved.destroyed).toBe(false);
    harness.time.advance(1_000);
    expect(saved.destroyed).toBe(true);
  });

  it('a client that does not read is closed even if most of its replies were dropped to be reread', () => {
    // Less than the soft limit is buffered. This also happens with the default limits, once the kernel has accepted 4
    // MB.
    const harness = new RespHarness({ outputBytesMax: 8 * 1024 * 1024, outputSoftBytesMax: 4 * 1024 * 1024 });
    const [writer, client] = [harness.connect(), harness.connect()];
    harness.ask(writer, multibulk('SET', 'big', 'x'.repeat(1024 * 1024)));
    client.takes = false;
    harness.send(client, multibulk('GET', 'big').repeat(60));
    harness.settle();
    for (let second = 0; second < 9; second++) harness.time.advance(1_000);
    expect(client.destroyed).toBe(false);
    for (let second = 0; second < 2; second++) harness.time.advance(1_000);
    expect(client.destroyed).toBe(true);
  });

  it.each([
    ['GETDEL', ['GETDEL big']],
    ['a script', ["EVAL return(redis.call('getdel',KEYS[1])) 1 big"]],
    ['a transaction', ['MULTI', 'GET big', 'DEL big', 'EXEC']],
    ['GET before DEL', ['GET big', 'DEL big']],
    ['GETDEL before QUIT', ['GETDEL big', 'QUIT']],
  ])('a client that reads nothing for a minute still gets the reply to %s', (_name, commands) => {
    const harness = new RespHarness({ outputSoftBytesMax: 1024 * 1024 });
    const client = harness.connect();
    const value = 'x'.repeat(3 * 1024 * 1024);
    harness.ask(client, multibulk('SET', 'big', value));
    client.takes = false;
    harness.send(client, commands.map((command) => multibulk(...command.split(' '))).join(''));
    harness.settle();
    for (let second = 0; second < 60; second++) harness.time.advance(1_000);
    expect(client.destroyed).toBe(false);
    harness.takeAll(client);
    expect(client.text.includes(value)).toBe(true);
  });

  it('replies that wait for an earlier one do not count as unread', () => {
    const harness = new RespHarness({ outputSoftBytesMax: 1024 * 1024 });
    const client = harness.connect();
    harness.ask(client, multibulk('SET', 'big', 'x'.repeat(1024 * 1024)));
    client.writes = [];
    harness.send(client, multibulk('GET', 'a') + multibulk('GET', 'big').repeat(3));
    while (harness.gateway.waiting.length > 1) harness.gateway.deliver(1);
    for (let second = 0; second < 60; second++) harness.time.advance(1_000);
    expect(client.destroyed).toBe(false);
    harness.settle();
    expect(client.text.length).toBe(5 + 3 * (1024 * 1024 + 12));
  });

  it('a client with a megabyte unread is not read from until it has drained', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    client.takes = false;
    harness.send(client, multibulk('SET', 'big', 'x'.repeat(600 * 1024)));
    harness.settle();
    for (let i = 0; i < 5; i++) {
      if (!client.paused) harness.send(client, multibulk('GET', 'big'));
      harness.settle();
    }
    expect(client.paused).toBe(true);
    expect(client.bufferedBytes()).toBeLessThan(2 * 1024 * 1024);
    harness.takeAll(client);
    expect(client.paused).toBe(false);
    client.takes = true;
    expect(harness.ask(client, 'PING\r\n')).toContain('+PONG');
  });

  it('a value beyond the output limit is delivered to a client that reads it', () => {
    const harness = new RespHarness({ outputBytesMax: 1024 * 1024 }, new KvGateway(4));
    const client = harness.connect();
    const value = 'x'.repeat(3_000_000);
    harness.ask(client, multibulk('SET', 'big', value));
    expect(harness.ask(client, multibulk('GET', 'big')) === `$3000000\r\n${value}\r\n`).toBe(true);
    expect(harness.ask(client, 'PING\r\n')).toBe('+PONG\r\n');
  });

  it('a connection above the limit gets an error and is closed; closing another one frees a slot', () => {
    const harness = new RespHarness({ connectionsMax: 2 });
    const first = harness.connect();
    harness.connect();
    const third = harness.connect();
    expect(third.text).toBe('-ERR max number of clients reached\r\n');
    expect(third.ended).toBe(true);
    expect(harness.counter('connections_rejected_total', { reason: 'limit' })).toBe(1);
    first.closed();
    expect(harness.ask(harness.connect(), 'PING\r\n')).toBe('+PONG\r\n');
  });

  it('a rejected client that does not close is cut off', () => {
    const harness = new RespHarness({ connectionsMax: 1 });
    harness.connect();
    const stream = harness.connect(false);
    expect([stream.ended, stream.destroyed]).toEqual([true, false]);
    harness.time.advance(60_000);
    expect(stream.destroyed).toBe(true);
  });

  it('reading stops at 10,000 commands in flight and resumes when half are answered', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, multibulk('GET', 'k').repeat(10_500));
    runTurns(harness);
    expect(harness.gateway.submitted).toBe(10_000);
    expect(client.paused).toBe(true);
    for (let i = 0; i < 4_000; i++) harness.gateway.deliver(0);
    runTurns(harness);
    expect(harness.gateway.submitted).toBe(10_000);
    for (let i = 0; i < 1_000; i++) harness.gateway.deliver(0);
    runTurns(harness);
    expect(harness.gateway.submitted).toBe(10_500);
    harness.settle();
    expect(client.paused).toBe(false);
    expect(client.text).toBe('$-1\r\n'.repeat(10_500));
  });

  it('reading stops at 4 MiB of commands in flight', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, multibulk('SET', 'k', 'x'.repeat(1024 * 1024)).repeat(6));
    runTurns(harness);
    expect(harness.gateway.submitted).toBe(4);
    harness.settle();
    expect(client.text).toBe('+OK\r\n'.repeat(6));
  });

  it('a flood is read in turns of about a thousand commands, and every connection gets its share', () => {
    const harness = new RespHarness();
    const clients = [harness.connect(), harness.connect(), harness.connect()];
    for (const client of clients) harness.send(client, multibulk('GET', 'k').repeat(3000));
    expect(harness.gateway.submitted).toBeGreaterThan(900);
    expect(harness.gateway.submitted).toBeLessThan(1100);
    // A later client waits for one turn of each flooding client, not for all their commands.
    const late = harness.connect();
    harness.send(late, multibulk('GET', 'late'));
    for (let i = 0; i < clients.length + 1; i++) harness.time.runTurn();
    expect(harness.gateway.submitted).toBeLessThan(5500);
    harness.settle();
    expect(late.text).toBe('$-1\r\n');
    for (const client of clients) expect(client.text).toBe('$-1\r\n'.repeat(3000));
  });

  it('reading stops while the gateway is full; then the connection that waited longest reads first', () => {
    const harness = new RespHarness();
    const [a, b] = [harness.connect(), harness.connect()];
    harness.gateway.hasRoom = false;
    harness.send(a, multibulk('GET', 'k'));
    harness.send(b, multibulk('GET', 'k'));
    harness.settle();
    expect([a.paused, b.paused, harness.gateway.submitted]).toEqual([true, true, 0]);
    harness.gateway.giveRoom();
    harness.settle();
    expect([a.paused, b.paused]).toEqual([false, false]);
    expect([a.text, b.text]).toEqual(['$-1\r\n', '$-1\r\n']);
  });

  it('while large commands fill the gateway, small commands run, and large ones and large transactions wait', () => {
    const harness = new RespHarness();
    const [small, large, transaction] = [harness.connect(), harness.connect(), harness.connect()];
    harness.gateway.hasRoom = false;
    harness.gateway.hasRoomForSmall = true;
    harness.send(large, multibulk('SET', 'a', 'v'.repeat(200_000)));
    harness.send(transaction, multibulk('MULTI'));
    for (let i = 0; i < 4; i++) harness.send(transaction, multibulk('SET', 'b', 'v'.repeat(50_000)));
    harness.send(transaction, multibulk('EXEC'));
    harness.send(small, multibulk('PING'));
    harness.send(small, multibulk('SET', 'c', 'v'.repeat(10_000)));
    harness.settle();
    expect([small.text, large.paused, transaction.paused]).toEqual(['+PONG\r\n+OK\r\n', true, true]);
    expect(harness.gateway.submitted).toBe(1);
    harness.gateway.giveRoom();
    harness.settle();
    expect(large.text).toBe('+OK\r\n');
    expect(transaction.text).toContain('*4\r\n');
  });

  it('bytes that arrive while reading is paused are queued behind earlier bytes', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.gateway.hasRoom = false;
    harness.send(client, 'ECHO a\r\nECH');
    harness.send(client, 'O b\r\nECHO c\r\n');
    expect(client.text).toBe('');
    harness.gateway.giveRoom();
    harness.settle();
    expect(client.text).toBe('$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n');
  });
});

describe('ends', () => {
  it('after a protocol error the earlier replies come first, then the error, then the connection closes', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, multibulk('GET', 'a') + '*x\r\n' + multibulk('GET', 'b'));
    harness.time.runTurn();
    expect([client.text, client.ended]).toEqual(['', false]);
    harness.settle();
    expect(client.text).toBe('$-1\r\n-ERR Protocol error: invalid multibulk length\r\n');
    expect(client.ended).toBe(true);
    expect(harness.gateway.submitted).toBe(1);
  });

  it('a client that keeps sending after a protocol error gets the error, and is closed soon', () => {
    const harness = new RespHarness({ commandBytesMax: 1_000 });
    const [client, flooding] = [harness.connect(false), harness.connect(false)];
    for (const each of [client, flooding]) {
      harness.ask(each, '*x\r\n');
      expect([each.text, each.ended]).toEqual(['-ERR Protocol error: invalid multibulk length\r\n', true]);
      each.drain();
    }
    harness.ask(client, multibulk('SET', 'a', '1'));
    harness.ask(flooding, 'x'.repeat(1_001));
    expect([client.paused, client.destroyed, flooding.destroyed]).toEqual([false, false, true]);
    harness.time.advance(500);
    expect([client.destroyed, harness.gateway.submitted]).toEqual([true, 0]);
  });

  it('QUIT is answered in order, and nothing after it runs', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    expect(harness.ask(client, multibulk('SET', 'a', '1') + 'QUIT\r\n' + multibulk('SET', 'b', '1'))).toBe(
      '+OK\r\n+OK\r\n',
    );
    expect(client.ended).toBe(true);
    expect(harness.gateway.submitted).toBe(1);
  });

  it('an HTTP request closes the connection without a reply', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    expect(harness.ask(client, 'POST / HTTP/1.1\r\nHost: x\r\n\r\nFLUSHALL\r\n')).toBe('');
    expect([client.ended, harness.gateway.submitted]).toEqual([true, 0]);
  });

  it('a connection that closes with commands in flight is forgotten', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, multibulk('GET', 'a') + multibulk('MGET', 'a', 'b', 'c'));
    client.closed();
    expect(harness.gateway.forgotten.size).toBe(1);
    expect(harness.server.connectionCount).toBe(0);
    harness.settle();
    expect(client.text).toBe('');
  });

  it('a client that does not read its last replies is cut off after a while', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    client.takes = false;
    harness.ask(client, 'QUIT\r\n');
    expect([client.ended, client.destroyed]).toEqual([true, false]);
    harness.time.advance(10_000);
    expect(client.destroyed).toBe(true);
    expect(harness.server.connectionCount).toBe(0);
  });

  it('a closing server answers the commands that it has read, reads no new ones, and then finishes', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const idle = harness.connect();
    harness.send(client, multibulk('SET', 'a', '1'));
    let done = false;
    harness.server.close(() => (done = true));
    harness.send(client, multibulk('SET', 'b', '1'));
    harness.time.runTurn();
    expect([idle.ended, client.ended, done]).toEqual([true, false, false]);
    expect(harness.connect().text).toBe('');
    harness.settle();
    expect([client.text, client.ended, done]).toEqual(['+OK\r\n', true, true]);
    expect(harness.gateway.submitted).toBe(1);
  });

  it('closeWhenIdle: the server keeps running, and closes each connection once all its commands are answered', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const idle = harness.connect();
    const half = harness.connect();
    harness.send(half, multibulk('SET', 'c', '1').slice(0, -4));
    harness.send(client, multibulk('SET', 'a', '1'));
    harness.server.closeWhenIdle();
    harness.send(client, multibulk('SET', 'b', '1'));
    harness.time.runTurn();
    expect([idle.ended, client.ended, half.ended]).toEqual([true, false, false]);
    expect(harness.connect().ended).toBe(true);
    harness.settle();
    expect([client.text, client.ended]).toEqual(['+OK\r\n+OK\r\n', true]);
    expect(half.ended).toBe(false);
    harness.send(half, multibulk('SET', 'c', '1').slice(-4));
    harness.settle();
    expect([half.text, half.ended]).toEqual(['+OK\r\n', true]);
  });

  it('a closing server without connections finishes immediately, but not before close returns', () => {
    const harness = new RespHarness();
    let done = false;
    harness.server.close(() => (done = true));
    expect(done).toBe(false);
    harness.settle();
    expect(done).toBe(true);
  });

  it('a closing server disconnects clients that do not read', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    client.takes = false;
    let done = false;
    harness.server.close(() => (done = true));
    harness.settle();
    expect(done).toBe(false);
    harness.time.advance(60_000);
    harness.settle();
    expect(done).toBe(true);
  });
});

describe('deadline', () => {
  it('is the time of reading plus the limit', () => {
    const harness = new RespHarness({ requestTimeoutMs: 1234 });
    const client = harness.connect();
    harness.time.mono = 777.25;
    harness.ask(client, multibulk('GET', 'a') + multibulk('MGET', 'a', 'b', 'c'));
    expect(new Set(harness.gateway.deadlines)).toEqual(new Set([777.25 + 1234]));
  });
});
