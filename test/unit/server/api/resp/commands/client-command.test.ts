import { describe, expect, it } from 'vitest';
import { FakeBuses } from '../fake-bus.js';
import { KvGateway } from '../kv-gateway.js';
import { bulkText, multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

function connected(count = 1): { harness: RespHarness; clients: FakeStream[]; client: FakeStream } {
  const harness = new RespHarness({}, new KvGateway(), new FakeBuses().bus(1));
  const clients = Array.from({ length: count }, (_, i) => {
    const stream = harness.connect();
    stream.remoteAddress = `127.0.0.1:${50_000 + i}`;
    return stream;
  });
  return { harness, clients, client: clients[0] as FakeStream };
}

describe('CLIENT LIST and INFO', () => {
  it("have a line for each connection, in Redis' format", () => {
    const { harness, client } = connected(2);
    harness.ask(client, 'CLIENT SETNAME me\r\n');
    harness.time.mono += 3_000;
    const lines = bulkText(harness.ask(client, multibulk('CLIENT', 'LIST')))
      .trimEnd()
      .split('\n');
    expect(lines).toEqual([
      'id=1 addr=127.0.0.1:50000 laddr=127.0.0.1:6379 fd=-1 name=me age=3 idle=0 flags=N db=0 sub=0 psub=0 ssub=0 ' +
        'multi=-1 watch=0 qbuf=26 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=26 events=r ' +
        'cmd=client|list user=default redir=-1 resp=2 lib-name= lib-ver= io-thread=0 tot-net-in=45 tot-net-out=5 tot-cmds=1',
      'id=2 addr=127.0.0.1:50001 laddr=127.0.0.1:6379 fd=-1 name= age=3 idle=3 flags=N db=0 sub=0 psub=0 ssub=0 ' +
        'multi=-1 watch=0 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r ' +
        'cmd=NULL user=default redir=-1 resp=2 lib-name= lib-ver= io-thread=0 tot-net-in=0 tot-net-out=0 tot-cmds=0',
    ]);
    expect(bulkText(harness.ask(client, 'CLIENT INFO\r\n'))).toMatch(/^id=1 .* cmd=client\|info .*\n$/);
  });

  it("show another client's last subcommand and its watched keys", () => {
    const { harness, clients, client } = connected(2);
    harness.ask(clients[1] as FakeStream, 'WATCH a b\r\nCONFIG GET hz\r\n');
    expect(harness.ask(client, 'CLIENT LIST ID 2 0\r\n')).toMatch(
      / watch=2 .* cmd=config\|get .* tot-cmds=2\n/,
    );
  });

  it('show the library that the client reported', () => {
    const { harness, client } = connected();
    expect(harness.ask(client, 'CLIENT SETINFO LIB-NAME ioredis\r\nCLIENT SETINFO lib-ver 5.1\r\n')).toBe(
      '+OK\r\n+OK\r\n',
    );
    expect(harness.ask(client, 'CLIENT INFO\r\n')).toContain(' resp=2 lib-name=ioredis lib-ver=5.1 ');
    expect(harness.ask(client, 'CLIENT SETINFO LIB-NAME "a b"\r\nCLIENT SETINFO x y\r\n')).toBe(
      "-ERR LIB-NAME cannot contain spaces, newlines or special characters.\r\n-ERR Unrecognized option 'x'\r\n",
    );
  });

  it('show subscriptions and tracking', () => {
    const { harness, clients, client } = connected(3);
    harness.ask(clients[1] as FakeStream, 'SUBSCRIBE a b\r\nPSUBSCRIBE c*\r\n');
    harness.ask(clients[2] as FakeStream, 'HELLO 3\r\nCLIENT TRACKING ON BCAST\r\n');
    const list = harness.ask(client, 'CLIENT LIST\r\n');
    expect(list).toContain(' flags=P db=0 sub=2 psub=1 ssub=0 ');
    expect(list).toMatch(/id=3 .* flags=tB .* redir=0 resp=3/);
    expect(harness.ask(client, 'CLIENT KILL TYPE pubsub\r\n')).toBe(':1\r\n');
  });

  it('accept filters', () => {
    const { harness, client } = connected(3);
    const idsOf = (command: string): string[] =>
      [...harness.ask(client, `${command}\r\n`).matchAll(/id=(\d+) /g)].map((found) => found[1] as string);
    expect(idsOf('CLIENT LIST TYPE normal')).toEqual(['1', '2', '3']);
    expect(idsOf('CLIENT LIST TYPE replica')).toEqual([]);
    expect(idsOf('CLIENT LIST ID 3 9 1')).toEqual(['1', '3']);
    expect(harness.ask(client, 'CLIENT LIST TYPE x\r\nCLIENT LIST ID 1 x\r\nCLIENT LIST ID\r\n')).toBe(
      "-ERR Unknown client type 'x'\r\n-ERR Invalid client ID\r\n-ERR syntax error\r\n",
    );
  });
});

describe('CLIENT KILL', () => {
  it('disconnects the client at an address, even the caller, which gets the reply first', () => {
    const { harness, clients, client } = connected(2);
    expect(harness.ask(client, 'CLIENT KILL 127.0.0.1:50001\r\n')).toBe('+OK\r\n');
    expect(clients[1]?.destroyed).toBe(true);
    expect(harness.ask(client, 'CLIENT KILL 127.0.0.1:50001\r\n')).toBe('-ERR No such client\r\n');
    expect(harness.ask(client, 'CLIENT KILL 127.0.0.1:50000\r\nPING\r\n')).toBe('+OK\r\n');
    expect(client.ended).toBe(true);
  });

  it('disconnects clients that match all filters, and skips the caller by default', () => {
    const { harness, clients, client } = connected(4);
    const kill = (filters: string): string => harness.ask(client, `CLIENT KILL ${filters}\r\n`);
    expect(kill('ID 2 ADDR 127.0.0.1:50002')).toBe(':0\r\n');
    expect(kill('ID 2 ADDR 127.0.0.1:50001 USER default')).toBe(':1\r\n');
    expect(kill('MAXAGE 10')).toBe(':0\r\n');
    harness.time.mono += 10_000;
    expect(kill('MAXAGE 10 TYPE pubsub')).toBe(':0\r\n');
    expect(kill('MAXAGE 10 LADDR 127.0.0.1:6379')).toBe(':2\r\n');
    expect(clients.map(({ destroyed }) => destroyed)).toEqual([false, true, true, true]);
    expect(kill('TYPE normal SKIPME no')).toBe(':1\r\n');
    expect(client.ended).toBe(true);
  });

  it.each([
    ['a b c', '-ERR syntax error'],
    ['ID x', '-ERR client-id should be greater than 0'],
    ['TYPE x', "-ERR Unknown client type 'x'"],
    ['USER x', "-ERR No such user 'x'"],
    ['SKIPME x', '-ERR syntax error'],
    ['NOSUCH x', '-ERR syntax error'],
  ])('%s is rejected', (filters, error) => {
    const { harness, client } = connected();
    expect(harness.ask(client, `CLIENT KILL ${filters}\r\n`)).toBe(`${error}\r\n`);
  });
});

describe('CLIENT PAUSE', () => {
  it('ALL holds every command until its end, and no reply is lost or out of order', () => {
    const { harness, clients, client } = connected(2);
    const other = clients[1] as FakeStream;
    expect(harness.ask(client, 'CLIENT PAUSE 100\r\nPING\r\nSET k v\r\n')).toBe('+OK\r\n');
    expect(harness.ask(other, 'GET k\r\nCLIENT UNPAUSE\r\n')).toBe('');
    harness.time.advance(100);
    harness.settle();
    expect([client.text, other.text]).toEqual(['+OK\r\n+PONG\r\n+OK\r\n', '$1\r\nv\r\n+OK\r\n']);
  });

  it('WRITE holds only writes, and UNPAUSE ends it', () => {
    const { harness, clients, client } = connected(2);
    const other = clients[1] as FakeStream;
    harness.ask(client, 'SET k v\r\nCLIENT PAUSE 100000 WRITE\r\n');
    expect(harness.ask(other, 'GET k\r\nINCR n\r\nGET n\r\n')).toBe('$1\r\nv\r\n');
    expect(harness.ask(client, 'GET k\r\nCLIENT UNPAUSE\r\n')).toBe('$1\r\nv\r\n+OK\r\n');
    expect(other.text).toBe('$1\r\nv\r\n:1\r\n$1\r\n1\r\n');
  });

  it.each([
    ['PUBLISH c m', true],
    ['EVAL "return 1" 0', true],
    ['EVAL "#!lua\\nreturn 1" 0', true],
    ['EVAL "#!lua flags=no-writes\\nreturn 1" 0', false],
    ['EVAL_RO "return 1" 0', false],
    ['DBSIZE', false],
    ['SET k', false],
  ])('WRITE counts the sender of %s as blocked, also in a transaction: %s', (command, isHeld) => {
    const { harness, client } = connected();
    const queuing = harness.connect();
    harness.ask(queuing, `MULTI\r\n${command}\r\n`);
    harness.ask(client, 'CLIENT PAUSE 100000 WRITE\r\n');
    expect(harness.ask(harness.connect(), `${command}\r\n`) === '').toBe(isHeld);
    expect(harness.ask(queuing, 'EXEC\r\n') === '').toBe(isHeld);
    expect(harness.ask(client, 'INFO clients\r\n')).toContain(`blocked_clients:${isHeld ? 2 : 0}`);
    expect(harness.ask(client, 'CLIENT LIST\r\n').includes('flags=b')).toBe(isHeld);
    harness.ask(client, 'CLIENT UNPAUSE\r\n');
    expect(harness.ask(client, 'INFO clients\r\n')).toContain('blocked_clients:0');
  });

  it('a paused client is not disconnected as idle', () => {
    const { harness, client } = connected();
    harness.ask(client, 'CONFIG SET timeout 1\r\nCLIENT PAUSE 100000\r\nPING\r\n');
    for (let second = 0; second < 3; second++) harness.time.advance(1_000);
    expect(client.destroyed).toBe(false);
  });

  it('a shorter or less restrictive pause changes nothing', () => {
    const { harness, clients, client } = connected(2);
    harness.ask(client, multibulk('CLIENT', 'PAUSE', '100', 'WRITE'));
    harness.ask(client, multibulk('CLIENT', 'PAUSE', '200', 'ALL'));
    const other = clients[1] as FakeStream;
    expect(harness.ask(other, 'PING\r\n')).toBe('');
    harness.time.advance(150);
    harness.settle();
    expect(other.text).toBe('');
    harness.time.advance(50);
    harness.settle();
    expect(other.text).toBe('+PONG\r\n');
  });

  it('reports invalid arguments', () => {
    const { harness, client } = connected();
    expect(harness.ask(client, 'CLIENT PAUSE x\r\nCLIENT PAUSE -1\r\nCLIENT PAUSE 1 x\r\n')).toBe(
      '-ERR timeout is not an integer or out of range\r\n-ERR timeout is negative\r\n' +
        '-ERR CLIENT PAUSE mode must be WRITE or ALL\r\n',
    );
  });
});

describe('CLIENT REPLY', () => {
  it('OFF suppresses all replies until ON', () => {
    const { harness, client } = connected();
    const commands =
      'CLIENT REPLY OFF\r\nSET k v\r\nMGET k x\r\nKEYS *\r\nPING\r\nNOSUCH\r\nGET k\r\nCLIENT REPLY ON\r\n';
    expect(harness.ask(client, commands)).toBe('+OK\r\n');
    expect(harness.ask(client, 'GET k\r\n')).toBe('$1\r\nv\r\n');
  });

  it('OFF applies to transactions, but not to subscriptions and messages', () => {
    const { harness, clients, client } = connected(2);
    const transaction = 'MULTI\r\nSET k v\r\nINFO\r\nEXEC\r\n';
    expect(harness.ask(client, `CLIENT REPLY OFF\r\n${transaction}SUBSCRIBE c\r\n`)).toBe(
      '*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n',
    );
    harness.ask(clients[1] as FakeStream, 'PUBLISH c x\r\n');
    expect(client.text.endsWith('*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n')).toBe(true);
  });

  it('SKIP suppresses one reply', () => {
    const { harness, client } = connected();
    expect(harness.ask(client, 'CLIENT REPLY SKIP\r\nSET k v\r\nGET k\r\n')).toBe('$1\r\nv\r\n');
    expect(harness.ask(client, 'CLIENT REPLY SKIP\r\nCLIENT REPLY SKIP\r\nPING b\r\nPING c\r\n')).toBe(
      '$1\r\nc\r\n',
    );
    expect(
      harness.ask(client, 'CLIENT REPLY OFF\r\nCLIENT REPLY SKIP\r\nPING\r\nPING\r\nRESET\r\nPING\r\n'),
    ).toBe('+RESET\r\n+PONG\r\n');
  });

  it('OFF also applies to values that are too large to buffer', () => {
    const harness = new RespHarness({ outputBytesMax: 64 * 1024 });
    const client = harness.connect();
    const value = 'v'.repeat(20_000);
    const keys = Array.from({ length: 10 }, (_, i) => `k${i}`);
    for (const key of keys) harness.ask(client, multibulk('SET', key, value));
    const before = client.text.length;
    harness.ask(client, `CLIENT REPLY OFF\r\n${multibulk('MGET', ...keys)}CLIENT REPLY ON\r\n`);
    expect(client.text.slice(before)).toBe('+OK\r\n');
  });

  it('other words are rejected', () => {
    const { harness, client } = connected();
    expect(harness.ask(client, 'CLIENT REPLY x\r\n')).toBe('-ERR syntax error\r\n');
  });
});

describe('CLIENT UNBLOCK, NO-EVICT and NO-TOUCH', () => {
  it('reply as Redis does when no clients are blocked', () => {
    const { harness, client } = connected();
    expect(harness.ask(client, 'CLIENT UNBLOCK 5\r\nCLIENT UNBLOCK 5 x\r\nCLIENT UNBLOCK x\r\n')).toBe(
      ':0\r\n-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR\r\n-ERR value is not an integer or out of range\r\n',
    );
    expect(harness.ask(client, 'CLIENT NO-EVICT on\r\nCLIENT NO-TOUCH off\r\nCLIENT NO-TOUCH x\r\n')).toBe(
      '+OK\r\n+OK\r\n-ERR syntax error\r\n',
    );
  });
});
