/** EXEC builds a large transaction, runs its late commands and encodes its reply over many turns. */
import { describe, expect, it } from 'vitest';
import { KvGateway } from '../kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

/** A client that has queued these commands. */
function queued(harness: RespHarness, commands: string, before = ''): FakeStream {
  const client = harness.connect();
  harness.ask(client, `${before}MULTI\r\n${commands}`);
  client.writes = [];
  return client;
}

/** Runs turns until nothing is left to do, and counts them. Results of shards are not delivered. */
function countTurns({ time }: RespHarness): number {
  let turns = 0;
  while (time.runTurn()) turns++;
  return turns;
}

describe('a large transaction', () => {
  it('of 100,000 commands is one command for its shard, and is built and answered over many turns', () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const client = queued(harness, 'INCR n\r\n'.repeat(100_000));
    harness.send(client, 'EXEC\r\nGET n\r\n');
    expect(countTurns(harness)).toBeGreaterThan(5);
    expect(harness.gateway.submitted).toBe(1);
    harness.gateway.deliverAll();
    expect(countTurns(harness)).toBeGreaterThan(5);
    harness.settle();
    const counts = Array.from({ length: 100_000 }, (_, i) => `:${i + 1}\r\n`).join('');
    expect(client.text === `*100000\r\n${counts}$6\r\n100000\r\n`).toBe(true);
  });

  it("doesn't mix with the transactions that other clients run meanwhile", () => {
    const harness = new RespHarness();
    const clients = ['a', 'b'].map((key) =>
      queued(harness, `SELECT 1\r\n${`INCR ${key}\r\n`.repeat(30_000)}`),
    );
    const small = harness.connect();
    for (const client of clients) harness.send(client, 'EXEC\r\n');
    expect(harness.ask(small, 'MULTI\r\nINCR c\r\nEXEC\r\n')).toMatch(/\*1\r\n:1\r\n$/);
    for (const client of clients) expect(client.text.endsWith(':29999\r\n:30000\r\n')).toBe(true);
    expect(harness.ask(small, 'SELECT 1\r\nMGET a b c\r\n')).toBe(
      '+OK\r\n*3\r\n$5\r\n30000\r\n$5\r\n30000\r\n$-1\r\n',
    );
  });

  it('applies nothing if its client is gone before it was built', () => {
    const harness = new RespHarness();
    const client = queued(harness, 'INCR n\r\n'.repeat(30_000));
    harness.send(client, 'EXEC\r\n');
    client.closed();
    harness.settle();
    expect(harness.gateway.submitted).toBe(0);
    expect(harness.input.bytes).toBe(0);
  });

  it.each(['-eval', 'off'])('applies nothing if its user gets the rule %s before it was built', (rule) => {
    const harness = new RespHarness();
    harness.ask(harness.connect(), 'ACL SETUSER app on nopass +@all ~*\r\n');
    const client = harness.connect();
    harness.askAndWait(client, 'AUTH app x\r\n');
    harness.ask(client, `MULTI\r\n${'INCR n\r\n'.repeat(30_000)}EVAL return 0\r\n`);
    client.writes = [];
    harness.send(client, 'EXEC\r\n');
    harness.node.changeUsers({ action: 'setUser', name: 'app', rules: [rule] }, () => undefined);
    harness.settle();
    expect(client.text).toMatch(/^-EXECABORT .* permissions changed/);
    expect(harness.gateway.submitted).toBe(0);
  });

  it("doesn't overtake reads that wait for reply buffer space while it is built", () => {
    const harness = new RespHarness({ outputBytesMax: 1024 * 1024 }, new KvGateway(1));
    const value = 'v'.repeat(150_000);
    harness.ask(harness.connect(), multibulk('SET', 'a', value));
    const client = harness.connect();
    const large = multibulk('SET', 'b', 'x'.repeat(600_000));
    harness.send(client, `${'GET a\r\n'.repeat(4)}MULTI\r\n${large}${large}DEL a\r\n`);
    while (client.paused) harness.time.runTurn();
    harness.send(client, 'EXEC\r\n');
    expect(harness.gateway.waiting).toHaveLength(4);
    harness.settle();
    expect(client.text.endsWith('*3\r\n+OK\r\n+OK\r\n:1\r\n')).toBe(true);
    expect(client.text.match(/\$(150000|-1)/g)).toEqual(Array(4).fill('$150000'));
  });

  it('is answered before a tracked key that changed while it was built is invalidated', () => {
    const harness = new RespHarness();
    const client = queued(
      harness,
      `GET a\r\n${'GET b\r\n'.repeat(60_000)}`,
      'HELLO 3\r\nCLIENT TRACKING on\r\n',
    );
    const writer = harness.connect();
    harness.send(client, 'EXEC\r\n');
    harness.send(writer, 'SET a 1\r\n');
    harness.settle();
    expect(client.text.slice(0, 8)).toBe('*60001\r\n');
    expect(client.text.slice(-32)).toBe('>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n');
  });

  it('is rejected and applies nothing if it is too large once encoded', () => {
    const harness = new RespHarness({ commandBytesMax: 1024 * 1024 });
    // A transaction carries the text of each script that it names by digest.
    const [first = '', second = ''] = ['1', '2'].map((number) => {
      const text = `return ${number} --${'x'.repeat(600_000)}`;
      const digest = harness.ask(harness.connect(), multibulk('SCRIPT', 'LOAD', text)).split('\r\n')[1];
      return multibulk('EVALSHA', digest ?? '', '1', 'k');
    });
    expect(harness.ask(queued(harness, first + second), 'EXEC\r\nPING\r\n')).toMatch(
      /^-ERR the command is too large; nothing was applied \(.*commandBytesMax\)\r\n\+PONG\r\n$/,
    );
    expect(harness.gateway.submitted).toBe(0);
    expect(harness.ask(queued(harness, first + first), 'EXEC\r\n')).toBe('*2\r\n:1\r\n:1\r\n');
  });

  it('limits the buffered replies of commands that need no shard, but still runs them all', () => {
    const harness = new RespHarness({ outputBytesMax: 1024 * 1024 });
    const client = queued(harness, `${'COMMAND\r\n'.repeat(100)}CLIENT SETNAME last\r\n`);
    const replies = harness.ask(client, 'EXEC\r\nCLIENT GETNAME\r\n');
    expect(replies.length).toBeLessThan(1024 * 1024);
    expect(replies).toMatch(/-ERR this command's reply doesn't fit .*\r\n\+OK\r\n\$4\r\nlast\r\n$/);
  });

  it('delivers its reply and closes the connection if its own messages exceed the output limit', () => {
    const harness = new RespHarness({ outputBytesMax: 64 * 1024 });
    const client = queued(
      harness,
      multibulk('PUBLISH', 'c', 'x'.repeat(10_000)).repeat(200),
      'HELLO 3\r\nSUBSCRIBE c\r\n',
    );
    const replies = harness.ask(client, 'EXEC\r\n');
    expect(replies).toMatch(/^\*200\r\n/);
    expect(replies.length).toBeLessThan(2 * 64 * 1024);
    expect(client.ended).toBe(true);
  });
});

describe('commands of a transaction that run after the shards have answered', () => {
  /** The user gets `rule` while the shard has the transaction. Returns the reply to EXEC. */
  function execWith(rule: string, commands: string): string {
    const harness = new RespHarness();
    harness.ask(harness.connect(), 'ACL SETUSER app on nopass +@all ~* &*\r\n');
    const client = harness.connect();
    harness.askAndWait(client, 'AUTH app x\r\n');
    harness.ask(client, `MULTI\r\nINCR n\r\n${commands}`);
    client.writes = [];
    harness.send(client, 'EXEC\r\n');
    harness.node.changeUsers({ action: 'setUser', name: 'app', rules: [rule] }, () => undefined);
    harness.settle();
    return client.text;
  }

  it('need the permissions that the user has by then', () => {
    expect(execWith('resetchannels', 'SUBSCRIBE secret\r\nPING\r\n')).toMatch(
      /^\*3\r\n:1\r\n-NOPERM .*\r\n\+PONG\r\n$/,
    );
  });

  it("don't run once the user is disabled", () => {
    expect(execWith('off', 'ACL SETUSER app on\r\n')).toMatch(/^\*2\r\n:1\r\n-NOPERM .*\r\n$/);
  });
});
