/** SLOWLOG, LATENCY and MONITOR. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { must } from '../../../../../../../src/foundation/base/index.js';
import { evalCommand, scriptRunner } from '../../../../../../support/script-engine.js';
import { encodeEntry, KvDriver } from '../../../../../shard/kv/kv-driver.js';
import { bulkText, multibulk, RespHarness, type FakeStream } from '../../resp-harness.js';

/** Sends a command whose reply takes `tookMs`. */
function askSlowly(harness: RespHarness, client: FakeStream, command: string, tookMs: number): void {
  harness.send(client, command);
  harness.time.mono += tookMs;
  harness.settle();
}

describe('SLOWLOG', () => {
  it('has the commands that took longest, the newest first, with arguments, address and name', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, 'CLIENT SETNAME me\r\n');
    askSlowly(harness, client, multibulk('SET', 'k', 'v'), 12.5);
    askSlowly(harness, client, multibulk('GET', 'fast'), 9);
    askSlowly(harness, client, multibulk('DBSIZE'), 20);
    expect(harness.ask(client, 'SLOWLOG LEN\r\n')).toBe(':2\r\n');
    expect(harness.ask(client, 'SLOWLOG GET\r\n')).toBe(
      '*2\r\n' +
        '*6\r\n:1\r\n:1700000005\r\n:20000\r\n*1\r\n$6\r\nDBSIZE\r\n$15\r\n127.0.0.1:50000\r\n$2\r\nme\r\n' +
        '*6\r\n:0\r\n:1700000005\r\n:12500\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n$15\r\n127.0.0.1:50000\r\n$2\r\nme\r\n',
    );
    expect(harness.ask(client, 'SLOWLOG RESET\r\nSLOWLOG GET -1\r\n')).toBe('+OK\r\n*0\r\n');
  });

  it('shortens long commands, and hides passwords', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, 'CONFIG SET slowlog-log-slower-than 0\r\n');
    harness.ask(client, multibulk('SET', 'k', 'x'.repeat(200)));
    harness.ask(client, multibulk('DEL', ...Array.from({ length: 50 }, (_, i) => `k${i}`)));
    harness.ask(client, multibulk('AUTH', 'default', 'secret'));
    harness.ask(client, multibulk('HELLO', '2', 'AUTH', 'default', 'secret', 'SETNAME', 'me'));
    const text = harness.ask(client, 'SLOWLOG GET\r\n');
    expect(text).toContain(`${'x'.repeat(128)}... (72 more bytes)\r\n`);
    expect(text).toContain('k29\r\n$23\r\n... (20 more arguments)\r\n');
    expect(text).toContain('$4\r\nAUTH\r\n$10\r\n(redacted)\r\n$10\r\n(redacted)\r\n');
    expect(text).not.toContain('secret');
  });

  it("records a pipeline's arguments once commands are slow, and lists only commands that it can identify", () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const pipeline = Array.from({ length: 5 }, (_, i) => multibulk('SET', `k${i}`, 'v')).join('');
    askSlowly(harness, client, pipeline, 20);
    const first = harness.ask(client, 'SLOWLOG GET 100\r\n');
    expect(first).toContain('$2\r\nk4\r\n');
    expect(first.match(/arguments not kept/g)).toHaveLength(1);
    askSlowly(harness, client, pipeline, 20);
    const second = harness.ask(client, 'SLOWLOG GET 5\r\n');
    for (const key of ['k0', 'k1', 'k2', 'k3', 'k4']) expect(second).toContain(`$2\r\n${key}\r\n`);
  });

  it('after a thousand entries, lists twenty commands per second plus the outliers', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, 'CONFIG SET slowlog-max-len 5000 slowlog-log-slower-than 0\r\n');
    const lengthAfter = (pings: number): string => {
      harness.ask(client, 'PING\r\n'.repeat(pings));
      return harness.ask(client, 'SLOWLOG LEN\r\n');
    };
    expect(lengthAfter(1500)).toBe(':1000\r\n');
    harness.time.mono += 1000;
    expect(lengthAfter(500)).toBe(':1020\r\n');
    askSlowly(harness, client, multibulk('GET', 'outlier'), 5);
    expect(harness.ask(client, 'SLOWLOG GET 1\r\n')).toContain('outlier');
  });

  it('keeps slowlog-max-len entries, and none with a negative threshold', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, 'CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 3\r\n');
    for (let i = 0; i < 10; i++) harness.ask(client, 'PING\r\n');
    expect(harness.ask(client, 'SLOWLOG LEN\r\n')).toBe(':3\r\n');
    harness.ask(client, 'CONFIG SET slowlog-log-slower-than -1\r\nSLOWLOG RESET\r\n');
    askSlowly(harness, client, multibulk('GET', 'k'), 1_000);
    expect(harness.ask(client, 'SLOWLOG LEN\r\n')).toBe(':0\r\n');
  });

  it.each([
    ['GET -2', 'count should be greater than or equal to -1'],
    ['GET x', 'count should be greater than or equal to -1'],
    ['GET 1 2', "unknown subcommand or wrong number of arguments for 'GET'. Try SLOWLOG HELP."],
    ['LEN 1', "wrong number of arguments for 'slowlog|len' command"],
  ])('%s is rejected', (words, error) => {
    const harness = new RespHarness();
    expect(harness.ask(harness.connect(), `SLOWLOG ${words}\r\n`)).toBe(`-ERR ${error}\r\n`);
  });
});

describe('LATENCY', () => {
  it('records high latencies by event once a threshold is set', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    askSlowly(harness, client, multibulk('GET', 'k'), 500);
    expect(harness.ask(client, 'LATENCY LATEST\r\n')).toBe('*0\r\n');
    expect(bulkText(harness.ask(client, 'LATENCY DOCTOR\r\n'))).toContain(
      'CONFIG SET latency-monitor-threshold',
    );
    harness.ask(client, 'CONFIG SET latency-monitor-threshold 100\r\n');
    askSlowly(harness, client, multibulk('GET', 'k'), 300);
    askSlowly(harness, client, multibulk('GET', 'k'), 1_200);
    askSlowly(harness, client, multibulk('SET', 'k', 'v'), 150);
    askSlowly(harness, client, multibulk('GET', 'k'), 50);
    expect(harness.ask(client, 'LATENCY HISTORY fast-command\r\n')).toBe(
      '*2\r\n*2\r\n:1700000005\r\n:300\r\n*2\r\n:1700000007\r\n:1200\r\n',
    );
    expect(harness.ask(client, 'LATENCY LATEST\r\n')).toBe(
      '*2\r\n*4\r\n$12\r\nfast-command\r\n:1700000007\r\n:1200\r\n:1200\r\n' +
        '*4\r\n$7\r\ncommand\r\n:1700000007\r\n:150\r\n:150\r\n',
    );
    expect(bulkText(harness.ask(client, 'LATENCY DOCTOR\r\n'))).toContain('fast-command: 2 latency spikes');
    expect(bulkText(harness.ask(client, 'LATENCY GRAPH fast-command\r\n'))).toBe(
      'fast-command - high 1200 ms, low 300 ms (all time high 1200 ms)\n #\n #\n #\n##\n',
    );
    expect(harness.ask(client, 'LATENCY RESET command nosuch\r\nLATENCY RESET\r\nLATENCY RESET\r\n')).toBe(
      ':1\r\n:1\r\n:0\r\n',
    );
    expect(harness.ask(client, 'LATENCY GRAPH x\r\n')).toBe("-ERR No samples available for event 'x'\r\n");
  });

  it("HISTOGRAM groups each command's calls by latency", () => {
    const harness = new RespHarness();
    const client = harness.connect();
    askSlowly(harness, client, multibulk('GET', 'k'), 3);
    askSlowly(harness, client, multibulk('GET', 'k'), 0);
    expect(harness.ask(client, 'LATENCY HISTOGRAM get nosuch\r\n')).toBe(
      '*2\r\n$3\r\nget\r\n*4\r\n$5\r\ncalls\r\n:2\r\n$14\r\nhistogram_usec\r\n*4\r\n:50\r\n:1\r\n:5000\r\n:2\r\n',
    );
  });
});

describe('MONITOR', () => {
  it("shows all clients' commands, except passwords and admin commands", () => {
    const harness = new RespHarness();
    const monitor = harness.connect();
    const client = harness.connect();
    expect(harness.ask(monitor, 'MONITOR\r\n')).toBe('+OK\r\n');
    harness.ask(client, multibulk('SET', 'a b', 'x"\n\x01\xff'));
    harness.ask(client, multibulk('auth', 'default', 'secret'));
    harness.ask(client, 'CONFIG GET x\r\nGET\r\nNOSUCH\r\n');
    harness.ask(client, 'MULTI\r\nSELECT 3\r\nEXEC\r\nPING\r\n');
    expect(monitor.text).toBe(
      '+OK\r\n' +
        '+1700000005.000000 [0 127.0.0.1:50000] "SET" "a b" "x\\"\\n\\x01\\xff"\r\n' +
        '+1700000005.000000 [0 127.0.0.1:50000] "auth" "(redacted)" "(redacted)"\r\n' +
        '+1700000005.000000 [0 127.0.0.1:50000] "MULTI"\r\n' +
        '+1700000005.000000 [0 127.0.0.1:50000] "SELECT" "3"\r\n' +
        '+1700000005.000000 [3 127.0.0.1:50000] "EXEC"\r\n' +
        '+1700000005.000000 [3 127.0.0.1:50000] "PING"\r\n',
    );
  });

  it('shows scripts', () => {
    const harness = new RespHarness();
    const monitor = harness.connect();
    harness.ask(monitor, 'MONITOR\r\n');
    harness.ask(harness.connect(), multibulk('EVAL', 'return 1', '0'));
    expect(monitor.text).toBe('+OK\r\n+1700000005.000000 [0 127.0.0.1:50000] "EVAL" "return 1" "0"\r\n');
  });

  it("shows a script's commands on its shard's leader, or on the node that runs a read-only script", () => {
    const harness = new RespHarness();
    scriptRunner.observer = harness.server.scriptObserver;
    onTestFinished(() => void (scriptRunner.observer = null));
    const [monitor, client] = [harness.connect(), harness.connect()];
    harness.ask(monitor, 'MONITOR\r\n');
    const linesOf = (command: string, script: string): string[] => {
      monitor.writes = [];
      harness.ask(client, multibulk(command, script, '0'));
      return monitor.text.match(/\[\d+ lua.*/g) ?? [];
    };
    const script = "redis.call('select', 2) redis.pcall('auth', 'secret') redis.call('echo', 1)";
    const lines = ['[0 lua] "select" "2"', '[2 lua] "echo" "1"'];
    expect([linesOf('EVAL', script), linesOf('EVAL_RO', script)]).toEqual([[], lines]);
    harness.directory.leaders.set(1, harness.directory.nodeId);
    expect(linesOf('EVAL', script)).toEqual(lines);
  });

  it('changes neither the result of a script nor what it is charged', () => {
    const harness = new RespHarness();
    onTestFinished(() => void (scriptRunner.observer = null));
    harness.directory.leaders.set(1, harness.directory.nodeId);
    const monitor = harness.connect();
    harness.ask(monitor, 'MONITOR\r\n');
    // Steps beyond the free ones become work debt, which is part of the state hash.
    const entry = encodeEntry(1_000, [evalCommand("for i = 1, 3000 do redis.call('INCR', 'n') end")]);
    const [plain, observed] = [null, harness.server.scriptObserver].map((observer) => {
      scriptRunner.observer = observer;
      const { kv } = new KvDriver({ scripts: scriptRunner });
      kv.apply(1, 1, entry, { onResult: () => undefined });
      return must(kv.hashAt(1), 'a hash');
    });
    harness.settle();
    expect(monitor.text.match(/ lua\]/g)).toHaveLength(3000);
    expect(observed).toEqual(plain);
  });

  it('prevents the client from reading keys until RESET', () => {
    const harness = new RespHarness();
    const monitor = harness.connect();
    expect(harness.ask(monitor, 'MONITOR\r\nGET k\r\nRESET\r\nGET k\r\n')).toBe(
      "+OK\r\n-ERR Replica can't interact with the keyspace\r\n+RESET\r\n$-1\r\n",
    );
    const before = monitor.text;
    harness.ask(harness.connect(), 'PING\r\n');
    expect(monitor.text).toBe(before);
  });

  it('a client that reads nothing is disconnected', () => {
    const harness = new RespHarness({ outputBytesMax: 256 * 1024, outputSoftBytesMax: 128 * 1024 });
    const monitor = harness.connect(false);
    harness.ask(monitor, 'MONITOR\r\n');
    const client = harness.connect();
    const command = multibulk('SET', 'k', 'v'.repeat(10_000));
    for (let i = 0; i < 100 && !monitor.destroyed; i++) harness.ask(client, command);
    expect(monitor.destroyed).toBe(true);
    expect(harness.ask(client, 'PING\r\n')).toBe('+PONG\r\n');
  });
});

it.each([
  ['HELLO 2 SETNAME auth AUTH web hunter2', 'SETNAME'],
  ['HELLO AUTH web hunter2', 'AUTH'],
  ['HELLO 3 web hunter2', 'HELLO'],
  ['HELLO 3 AUTH a b AUTH web hunter2', 'HELLO'],
  ['ACL SETUSER bob hunter2', 'bob'],
  ['ACL SETUSR bob hunter2', 'ACL'],
  ['ACL GETUSER bob hunter2', 'bob'],
  ['CONFIG SET requirepass my hunter2', 'requirepass'],
  ['CONFIG SET requirepass=hunter2 x', 'SET'],
  ['CONFIG SET masterauth hunter2 maxmemory 12345', '12345'],
])('SLOWLOG and MONITOR hide the password of %s', (command, shown) => {
  const harness = new RespHarness();
  const [admin, monitor] = [harness.connect(), harness.connect()];
  harness.ask(admin, 'CONFIG SET slowlog-log-slower-than 0\r\nSLOWLOG RESET\r\n');
  harness.ask(monitor, 'MONITOR\r\n');
  harness.askAndWait(harness.connect(), multibulk(...command.split(' ')));
  const log = harness.ask(admin, 'SLOWLOG GET\r\n');
  expect(log).toContain(shown);
  expect(log + monitor.text).not.toContain('hunter2');
});
