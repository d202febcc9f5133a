/** What an application sees through `quorate proxy` while nodes fail (docs/design/sessions.md#the-proxy). */
import { describe, expect, it } from 'vitest';

import type { LocalState } from '../../../src/shard/kv/commands/command-context.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import { SessionState } from '../../../src/shard/kv/sessions/session.js';
import { SessionKind } from '../../../src/shard/protocol/index.js';
import { BALANCER, ProxyWorld } from '../worlds/proxy-world.js';
import { PROXY_SCENARIOS } from './scenarios.js';

const repeat = (count: number, text: string): string[] => Array.from({ length: count }, () => text);
const upTo = (count: number): string[] => Array.from({ length: count }, (_, i) => String(i + 1));
const codes = (replies: string[]): string => replies.map((reply) => reply.split(' ')[0]).join(' ');
const ALICE = 'ACL SETUSER alice on >a-long-password ~* &* +@all';
const LOGIN = 'AUTH alice a-long-password';

function start(...options: ConstructorParameters<typeof ProxyWorld>) {
  const world = new ProxyWorld(...options);
  const client = world.connect();
  expect(client.ask('SET first 1')).toEqual(['OK']);
  return { world, client };
}

it.each(Object.entries(PROXY_SCENARIOS))('the scenario %s holds', (_, scenario) => {
  expect(() => scenario(1)).not.toThrow();
});

describe('moving a connection', () => {
  it.each(['kill', 'pause', 'partition'])('runs each command once after a %s', (fault) => {
    const { world, client } = start();
    client.send(...repeat(3000, 'INCR n'));
    world.stepUntil('some replies', 10_000, () => client.replies.length > 500);
    const machine = world.usedMachine;
    if (fault === 'kill') world.cluster.crash(machine, 'kill');
    else if (fault === 'pause') world.cluster.pause(machine);
    else world.network.isolate(machine.nodeId);
    expect(client.take(3000)).toEqual(upTo(3000));
    expect(world.usedMachine.name).not.toBe(machine.name);
  });

  it('counts inline, empty, unknown, oversized and rejected commands as the node does', () => {
    const { world, client } = start({ commandBytesMax: 2000 });
    world.replyBytesLeft = 10;
    client.stream.write(Buffer.from('\r\n*0\r\nINCR n\n*-1\r\n"sess\\x69on" RELEASE\r\n'));
    client.send(
      'INCR n',
      'NOPE',
      `SET k ${'x'.repeat(3000)}`,
      'CLUSTER SLOTS',
      'SENTINEL masters',
      'BLPOP',
      'INCR n',
    );
    world.run(300);
    world.failOver();
    expect(codes(client.take(9))).toBe('1 ERR 2 ERR ERR ERR ERR ERR 3');
  });

  it.each([
    ['QUIT\r\n', '1 OK'],
    ['POST / HTTP/1.1\r\n', '1'],
    ['*1\r\n:1\r\n', '1 ERR'],
  ])('ends the connection at %j', (input, replies) => {
    const { world, client } = start();
    client.stream.write(Buffer.from(`INCR n\r\n${input}INCR n\r\n`));
    client.untilClosed();
    expect(codes(client.replies)).toBe(replies);
    expect(world.number('INCR', 'n')).toBe(2);
  });

  it('hides steps of the clocks, also when they coincide with a failover', () => {
    const { world, client } = start();
    for (const [i, offsetMs] of [3_600_000, 0].entries()) {
      world.loseReplies(client, ['INCR n']);
      for (const { clock } of world.cluster.machines) clock.wallOffsetMs = offsetMs;
      world.failOver();
      expect([...client.take(1), ...client.ask('INCR n')]).toEqual([`${2 * i + 1}`, `${2 * i + 2}`]);
    }
    expect(world.connect().ask('INCR n')).toEqual(['5']);
  });

  it('stays on a healthy node during a slow command, and after a stall of its own', () => {
    const { world, client } = start({ timeoutMs: 2000 });
    expect(client.ask('CLIENT PAUSE 4000 WRITE', 'INCR n')).toEqual(['OK', '1']);
    world.loop.pause(world.sidecar.owner);
    world.run(5000);
    world.loop.resume(world.sidecar.owner);
    world.run(1000);
    expect(world.metric('reconnects_total')).toBe(0);
  });

  it.each([true, false])('leaves a paused node behind a load balancer (discovery: %s)', (discovers) => {
    const { world, client } = start({ seeds: [BALANCER], discovers });
    world.cluster.pause(world.usedMachine);
    expect(client.ask('INCR n')).toEqual(['1']);
  });

  it('moves an idle connection without its session, and replaces an old token', () => {
    const { world, client } = start();
    world.run(11_000);
    const { name } = world.usedMachine;
    world.failOver();
    expect(world.usedMachine.name).not.toBe(name);
    expect(client.ask('INCR n')).toEqual(['1']);
    world.run(250_000);
    expect(client.ask('INCR n')).toEqual(['2']);
    expect(world.metric('sessions_total')).toBe(3);
  });

  it.each([false, true])('continues a partly sent reply unless it has changed (changed: %s)', (isChanged) => {
    const { world, client } = start({ heldReplyBytesMax: 1000 });
    const value = 'v'.repeat(20_000);
    client.ask(`SET k ${value}`);
    world.loseReplies(client, ['GET k', 'PING'], 5000);
    if (isChanged) world.ask(['SETRANGE', 'k', '10', 'w']);
    world.failOver();
    expect([client.isClosed, client.replies]).toEqual([isChanged, isChanged ? [] : [value, 'PONG']]);
  });
});

describe('the state that carries over', () => {
  it('includes the login, name, version and database, but no failed change', () => {
    const { world, client } = start();
    client.ask(
      ALICE,
      `HELLO 3 ${LOGIN} SETNAME app`,
      'AUTH alice wrong',
      'MULTI',
      'SELECT 2',
      'SELECT 999',
      'EXEC',
      'INCR n',
    );
    world.loseReplies(client, ['INCR n']);
    world.failOver();
    expect(client.take(1)).toEqual(['2']);
    expect(client.ask('ACL WHOAMI', 'CLIENT GETNAME', 'GET first')).toEqual(['alice', 'app', 'nil']);
    expect(client.ask('HELLO')[0]).toContain('proto 3');
    client.ask('RESET');
    world.failOver();
    expect(client.ask('ACL WHOAMI', 'INCR first')).toEqual(['default', '2']);
  });

  it.each([
    [['MULTI', 'INCR n', 'MULTI'], '[1 2]'],
    [['MULTI', 'INCR n', 'NOPE'], 'EXECABORT'],
    [['MULTI', 'SESSION RELEASE'], 'EXECABORT'],
    [['WATCH n', 'WATCH first', 'MULTI'], '[1]'],
    [['WATCH n', 'SET n 1', 'DEL n', 'MULTI'], '[]'],
    [['WATCH first', 'INCR first', 'MULTI'], '[]'],
    [[`WATCH ${'k'.repeat(70_000)}`, 'WATCH n', 'MULTI'], 'EXECABORT'],
    [['WATCH n', 'UNWATCH', 'MULTI'], '[1]'],
  ])('includes transaction %#', (commands, reply) => {
    const { world, client } = start();
    client.ask(...commands);
    world.failOver();
    expect(client.ask('INCR n', 'EXEC')[1]).toContain(reply);
  });

  it('gives a watched transaction that has run its original reply', () => {
    const { world, client } = start();
    client.ask('WATCH n', 'MULTI', 'SELECT 1', 'INCR n');
    world.loseReplies(client, ['EXEC']);
    world.failOver();
    expect([...client.take(1), ...client.ask('GET n')]).toEqual(['[OK 1]', '1']);
  });

  it.each([2, 3])(
    'PS8 excludes subscriptions in RESP%i, which end after the commands in flight',
    (version) => {
      const { world, client } = start();
      const frames = version === 2 ? client.replies : client.pushes;
      client.ask(`HELLO ${version}`);
      client.send('SUBSCRIBE x y', 'UNSUBSCRIBE', 'PSUBSCRIBE p*', 'SSUBSCRIBE s');
      world.run(500);
      expect(frames.splice(0)).toHaveLength(6);
      world.loseReplies(client, ['SUBSCRIBE a b', ...(version === 3 ? ['INCR n'] : [])], 40);
      world.failOver();
      client.untilClosed();
      expect(frames.join('')).toBe('[subscribe a 2][subscribe b 3]');
      if (version === 3) expect(client.replies).toEqual(['1']);
      expect(world.metric('closed_clients_total')).toBe(1);
    },
  );

  it('loses no job of a worker that closes all its connections when its subscriber is closed', () => {
    const { world, client } = start();
    const subscriber = world.connect();
    subscriber.ask('SUBSCRIBE control');
    client.send('BRPOP jobs 0');
    world.run(300);
    world.links.at(-1)?.stream.destroy();
    world.run(50);
    world.ask(['LPUSH', 'jobs', 'a']);
    subscriber.untilClosed();
    world.run(500);
    client.stream.destroy();
    world.run(5000);
    expect([client.replies, world.number('LLEN', 'jobs')]).toEqual([[], 1]);
  });

  it('loses no job of such a worker if it is waiting for another command, and so reacts late', () => {
    const { world, client } = start();
    const [subscriber, acknowledger] = [world.connect(), world.connect()];
    subscriber.ask('SUBSCRIBE control');
    const subscriberLink = world.links.at(-1);
    acknowledger.ask('HSET unacked tag job');
    const slowLink = world.links.at(-1);
    client.send('BRPOP jobs 0');
    slowLink?.stream.pause();
    acknowledger.send('HDEL unacked tag');
    world.run(300);
    subscriberLink?.stream.destroy();
    world.run(50);
    world.ask(['LPUSH', 'jobs', 'a']);
    world.run(4000);
    expect([acknowledger.replies, client.replies, subscriber.isClosed]).toEqual([[], [], false]);
    slowLink?.stream.resume();
    subscriber.untilClosed();
    world.run(500);
    client.stream.destroy();
    world.run(5000);
    expect([client.replies, world.number('LLEN', 'jobs')]).toEqual([[], 1]);
  });

  it('ends the hold on pops although subscribers keep being closed', () => {
    const { world, client } = start();
    client.ask('RPUSH jobs a');
    for (let i = 0; i < 13; i++) {
      world.connect().ask('SUBSCRIBE control');
      world.links.at(-1)?.stream.destroy();
      world.run(50);
      if (i === 0) client.send('LPOP jobs');
      if (i === 5) expect(client.replies).toEqual([]);
      world.run(950);
    }
    expect(client.replies).toEqual(['a']);
  });

  it('includes a transaction that subscribes, whose reply was cut off', () => {
    const { world, client } = start();
    client.ask('MULTI', 'SUBSCRIBE a b', 'INCR n');
    world.loseReplies(client, ['EXEC'], 66);
    world.failOver();
    world.ask(['PUBLISH', 'b', 'm']);
    expect(client.take(3)).toEqual(['[[subscribe a 1] [subscribe b 2]]', '1', '[message b m]']);
  });

  it('includes a first SUBSCRIBE that has no reply yet', () => {
    const { world, client } = start();
    world.loseReplies(client, ['SUBSCRIBE a']);
    world.failOver();
    world.ask(['PUBLISH', 'a', 'm']);
    expect(client.take(2)).toEqual(['[subscribe a 1]', '[message a m]']);
  });

  it('includes CLIENT REPLY, but not MONITOR', () => {
    const { world, client } = start();
    const monitor = world.connect();
    monitor.ask('MONITOR');
    client.send('CLIENT REPLY SKIP', 'INCR n', 'INCR n', 'CLIENT REPLY OFF', 'INCR n');
    world.run(300);
    for (const { stream } of world.links) stream.destroy();
    world.run(3000);
    client.send('INCR n', 'CLIENT REPLY ON', 'GET n');
    expect(client.take(3)).toEqual(['2', 'OK', '4']);
    expect(monitor.isClosed).toBe(true);
  });

  it('includes tracking and CLIENT CACHING, and the cache is flushed', () => {
    const { world, client } = start();
    client.ask('HELLO 3', 'CLIENT TRACKING ON OPTIN', 'CLIENT CACHING YES');
    world.failOver();
    expect(client.pushes).toContain('[invalidate nil]');
    client.ask('GET k');
    world.ask(['SET', 'k', '1']);
    world.run(500);
    expect(client.pushes).toContain('[invalidate [k]]');
  });

  it.each([0, 1])('redirects invalidations after link %i has moved', (link) => {
    const { world, client } = start();
    const target = world.connect();
    const [id] = target.ask('CLIENT ID', 'SUBSCRIBE __redis__:invalidate');
    expect(client.ask(`CLIENT TRACKING ON BCAST PREFIX k REDIRECT ${id}`)).toEqual(['OK']);
    world.links[link]?.stream.destroy();
    world.run(2000);
    expect(target.replies.splice(0)).toContain('[message __redis__:invalidate nil]');
    client.ask('SET k 1');
    expect(target.take(1)).toEqual(['[message __redis__:invalidate [k]]']);
  });

  it('includes the ID for CLIENT UNBLOCK and CLIENT KILL', () => {
    const { world, client } = start();
    const [id] = client.ask('CLIENT ID');
    client.send('BLPOP jobs 0');
    world.failOver();
    world.run(3000);
    expect(world.connect().ask(`CLIENT UNBLOCK ${id}`)).toEqual(['1']);
    expect(client.take(1)).toEqual(['[]']);
    world.connect().ask(`CLIENT KILL ID ${id}`);
    client.untilClosed();
  });

  it.each(['PING', 'BLPOP jobs 0', 'SUBSCRIBE c'])('does not undo a CLIENT KILL during %s', (command) => {
    const { world, client } = start();
    client.send(command);
    world.run(100);
    expect(Number(world.connect().ask('CLIENT KILL USER default')[0])).toBeGreaterThan(0);
    client.untilClosed();
  });

  it('closes the caller of CLIENT KILL after its reply', () => {
    const { world, client } = start();
    const [id] = client.ask('CLIENT ID');
    expect(client.ask(`CLIENT KILL ID ${id} SKIPME no`)).toEqual(['1']);
    client.untilClosed();
    expect(world.metric('reconnects_total')).toBe(0);
  });

  it("includes a stream's position, and the time that a command has waited", () => {
    const { world, client } = start();
    client.ask('XADD s 1-1 f old');
    client.send('XREAD BLOCK 0 STREAMS s empty $ $');
    world.run(300);
    world.replyBytesLeft = 0;
    world.ask(['XADD', 's', '2-1', 'f', 'new']);
    world.failOver();
    expect(client.take(1)).toEqual(['[[s [[2-1 [f new]]]]]']);
    client.send('BLPOP jobs 10');
    world.run(8000);
    world.links.at(-1)?.stream.destroy();
    world.run(3000);
    expect(client.replies).toEqual(['[]']);
  });

  it('closes a client whose login no longer works, or whose SELECT was denied', () => {
    const { world, client } = start();
    client.ask(`${ALICE} -select`, LOGIN);
    const other = world.connect();
    other.send(LOGIN, 'SELECT 1', 'INCR n');
    other.untilClosed();
    world.ask(['ACL', 'DELUSER', 'alice']);
    world.run(500);
    client.send('INCR n');
    client.untilClosed();
    expect(world.number('EXISTS', 'n')).toBe(0);
  });
});

describe('an application that leaves', () => {
  it.each(['BLPOP jobs 0', 'LPOP jobs'])('loses no job to %s during a failover', (pop) => {
    const { world, client } = start();
    expect(client.ask('RPUSH jobs a b c', pop)[1]).toContain('a');
    world.loseReplies(client, [pop]);
    expect(world.number('LLEN', 'jobs')).toBe(1);
    world.replyBytesLeft = Infinity;
    world.cluster.pause(world.usedMachine);
    client.stream.destroy();
    world.run(15_000);
    expect(world.connect().ask('LRANGE jobs 0 -1')).toEqual(['[b c]']);
  });

  it('still has its commands run, up to a blocking one', () => {
    const { world, client } = start();
    client.ask('RPUSH jobs a');
    client.send(...repeat(1500, 'INCR n'), 'LPOP jobs', ...repeat(1500, 'INCR n'), 'BLPOP none 0', 'INCR n');
    client.stream.end();
    world.run(5000);
    expect(world.metric('clients') + world.metric('buffered_bytes')).toBe(0);
    expect(world.connect().ask('GET n', 'LLEN jobs')).toEqual(['3000', '1']);
    expect(world.metric('reconnects_total')).toBe(0);
  });

  it.each([
    ['leaves', 0, 1],
    ['leaves', 11_000, 1],
    ['reads', 0, 0],
  ])('keeps an unread pop through a failover, and then %s (idle for %i ms)', (action, idleMs, length) => {
    const { world, client } = start();
    client.ask(`RPUSH jobs ${'j'.repeat(100_000)}`);
    client.stream.pause();
    client.send('LPOP jobs');
    world.run(300 + idleMs);
    world.failOver();
    if (action === 'reads') {
      client.stream.resume();
      client.take(1);
    }
    client.stream.destroy();
    world.run(3000);
    expect(world.number('LLEN', 'jobs')).toBe(length);
  });

  it('has the commands behind an undelivered pop run once if the node dies too', () => {
    const { world, client } = start();
    client.ask('RPUSH jobs a');
    world.replyBytesLeft = 20;
    client.send('LPOP jobs', ...repeat(50, 'INCR n'), 'NOPE', ...repeat(1500, 'INCR n'));
    client.stream.end();
    world.run(300);
    world.failOver();
    world.run(3000);
    expect(world.connect().ask('GET n', 'LLEN jobs')).toEqual(['1550', '1']);
  });

  it.each([
    [false, ':1\r\n$1\r\na\r\n', 0],
    [true, ':1\r\n$', 1],
  ])('gets a pop after closing its sending side, unless it is gone (%s)', (isGone, expected, length) => {
    const { world } = start();
    let text = '';
    const stream = {
      ...{ id: 0, remoteAddress: '', localAddress: '', isLost: false, bufferedBytes: () => 0 },
      ...{ pause() {}, resume() {}, end() {}, destroy() {} },
      write(bytes: Uint8Array): boolean {
        // A closed socket takes one write, and answers it with a reset.
        stream.isLost = isGone && text.includes('$');
        if (!stream.isLost) text += Buffer.from(bytes).toString();
        return true;
      },
    };
    const handler = world.sidecar.proxy.accept(stream);
    handler.onData(Buffer.from('RPUSH jobs a\r\nLPOP jobs\r\n'));
    handler.onEnd?.();
    world.run(2000);
    expect([text, world.number('LLEN', 'jobs')]).toEqual([expected, length]);
  });

  it("doesn't use up sessions with a long pipeline of pops", () => {
    const { world, client } = start();
    client.ask(`RPUSH jobs ${upTo(3000).join(' ')}`);
    client.send(...repeat(3000, 'LPOP jobs'), 'INCR n');
    client.stream.end();
    world.run(10_000);
    expect(world.connect().ask('GET n', 'LLEN jobs')).toEqual(['1', '3000']);
    // Only the pops that were already queued take sessions: one for each window.
    expect(world.metric('sessions_total')).toBeLessThanOrEqual(1 + 1024 / 16);
  });

  it.each(['QUIT', 'BLPOP jobs 0'])('holds no session after it has left during %s', (last) => {
    const { world, client } = start();
    client.stream.destroy();
    const clients = upTo(20).map(() => world.connect());
    for (const each of clients) expect(each.ask('SET k 1', 'SET a 1')).toEqual(['OK', 'OK']);
    for (const each of clients) each.send(last);
    world.run(300);
    for (const each of clients) each.stream.destroy();
    world.run(3000);
    const kvs = world.cluster.machines.flatMap(({ life }) => life?.kvs ?? []) as (Kv & LocalState)[];
    const open = kvs
      .flatMap(({ state }) => [...state.sessions.values()])
      .filter(({ state }) => state === SessionState.open);
    expect([kvs.length, open.filter(({ kind }) => kind === SessionKind.connection)]).toEqual([6, []]);
    expect(world.metric('reconnects_total')).toBe(0);
  });
});

describe('limits', () => {
  it('closes a connection after the timeout, except with a command that blocks forever', () => {
    const { world, client } = start({ timeoutMs: 3000 });
    const worker = world.connect();
    worker.send('BLPOP jobs 0');
    world.run(300);
    world.loseReplies(client, ['INCR n', 'MULTI', 'INCR n']);
    for (const machine of world.cluster.machines) world.cluster.crash(machine, 'kill');
    world.replyBytesLeft = Infinity;
    expect(world.until('closed', 3500, () => (client.isClosed ? null : 'open'))).toBeGreaterThan(2500);
    expect(client.replies).toEqual([]);
    const late = world.connect();
    expect(codes(late.ask('INCR n'))).toBe('TRYAGAIN');
    late.untilClosed();
    for (const machine of world.cluster.machines) world.cluster.start(machine);
    world.run(15_000);
    expect(world.connect().ask('GET n', 'RPUSH jobs a')).toEqual(['1', '1']);
    expect(worker.take(1)).toEqual(['[jobs a]']);
    expect(world.metric('ending_sessions')).toBe(0);
  });

  it('takes a whole pipeline from a client that reads nothing until then', () => {
    const { world, client } = start({ bufferBytesMax: 16 << 20 });
    const value = 'v'.repeat(1000);
    client.stream.pause();
    for (let i = 0; i < 200; i++) client.send(...repeat(20, `ECHO ${value}`));
    world.until('written', 30_000, () => (client.stream.bufferedBytes() === 0 ? null : 'blocked'));
    client.stream.resume();
    expect(new Set(client.take(4000))).toEqual(new Set([value]));
  });

  it('slows down many writers instead of closing them', () => {
    const { world, client } = start({ bufferBytesMax: 2 << 20 });
    client.ask('CLIENT PAUSE 2000 WRITE');
    const writers = upTo(6).map(() => world.connect());
    for (const writer of writers) writer.ask('PING');
    for (const writer of writers)
      for (const command of repeat(50, `SET k ${'v'.repeat(10_000)}`)) writer.send(command);
    for (const writer of writers) expect(writer.take(50)).toEqual(repeat(50, 'OK'));
  });

  it("releases a large command's memory although the connection stays busy", () => {
    const { world, client } = start();
    const [id = ''] = client.ask('CLIENT ID', `EXISTS ${repeat(500, 'k'.repeat(1000)).join(' ')}`);
    world.run(300);
    expect(world.sidecar.proxy.byClientId.get(id)?.queue.writer.buffer.length).toBeLessThan(10_000);
  });

  it('closes a slow subscriber and a client that fills the buffers, but no other', () => {
    const { world, client } = start({ bufferBytesMax: 1 << 20 });
    const [subscriber, large] = [world.connect(), world.connect()];
    subscriber.ask('SUBSCRIBE c');
    subscriber.stream.pause();
    client.ask(...repeat(20, `PUBLISH c ${'m'.repeat(10_000)}`));
    subscriber.untilClosed();
    large.stream.write(Buffer.from(`*2\r\n$4\r\nECHO\r\n$3000000\r\n${'x'.repeat(2_000_000)}`));
    large.untilClosed();
    expect(client.ask('PING')).toEqual(['PONG']);
  });

  it('answers every command that has run before it stops', () => {
    const { world, client } = start();
    world.connect().send('BLPOP jobs 0');
    client.send(...repeat(3000, 'INCR n'));
    world.stepUntil('some replies', 10_000, () => client.replies.length > 100);
    let isStopped = false;
    world.sidecar.proxy.stop(() => (isStopped = true));
    world.stepUntil('stopped', 5000, () => isStopped);
    expect(world.number('INCRBY', 'n', '0')).toBe(client.replies.length);
  });
});
