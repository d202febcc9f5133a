import { describe, expect, it } from 'vitest';
import { bulkText, multibulk, RespHarness } from '../../resp-harness.js';

describe('CONFIG SET', () => {
  it('changes listener settings immediately', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    expect(harness.ask(client, 'CONFIG SET slowlog-max-len 5 TIMEOUT 60\r\n')).toBe('+OK\r\n');
    expect(harness.ask(client, 'CONFIG GET slowlog-max-len timeout\r\n')).toBe(
      '*4\r\n$15\r\nslowlog-max-len\r\n$1\r\n5\r\n$7\r\ntimeout\r\n$2\r\n60\r\n',
    );
  });

  it('changes cluster settings, and replies when the change is done', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const command = 'CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru hz 20\r\nPING\r\n';
    expect(harness.ask(client, command)).toBe('');
    expect(harness.node.changes).toMatchObject([{ name: 'memory.max', value: '104857600' }]);
    harness.node.changes[0]?.done('');
    expect(harness.node.changes[1]).toMatchObject({ name: 'eviction.policy', value: 'lru' });
    harness.node.changes[1]?.done('');
    harness.settle();
    expect(client.text).toBe('+OK\r\n+PONG\r\n');
    expect(harness.ask(client, 'CONFIG GET hz\r\n')).toBe('*2\r\n$2\r\nhz\r\n$2\r\n20\r\n');
  });

  it('later commands in a pipeline run after it is done', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, 'CONFIG SET maxmemory 100mb\r\nCONFIG SET hz 20\r\nCONFIG GET hz\r\nSET a 1\r\n');
    expect(harness.gateway.submitted).toBe(0);
    harness.ask(harness.connect(), 'CONFIG SET hz 30\r\n');
    harness.node.changes[0]?.done('');
    harness.settle();
    expect(client.text).toBe('+OK\r\n+OK\r\n*2\r\n$2\r\nhz\r\n$2\r\n20\r\n+OK\r\n');
  });

  it('reports what the cluster rejected', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, 'CONFIG SET maxmemory 1\r\n');
    harness.node.changes[0]?.done('at least 1mb');
    harness.settle();
    expect(client.text).toBe(
      "-ERR CONFIG SET failed (possibly related to argument 'maxmemory') - at least 1mb\r\n",
    );
  });

  it('the reply for a disconnected client is dropped', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.ask(client, 'CONFIG SET maxmemory 0\r\n');
    client.closed();
    harness.node.changes[0]?.done('');
    harness.settle();
    expect(client.text).toBe('');
  });

  it.each([
    ['foo bar', "ERR Unknown option or number of arguments for CONFIG SET - 'foo'"],
    ['foo bar maxmemory x', "ERR Unknown option or number of arguments for CONFIG SET - 'foo'"],
    ['maxmemory 10 foo', 'ERR syntax error'],
    ['maxmemory x', "failed 'maxmemory' - argument must be a memory value"],
    ['maxmemory 1tb', "failed 'maxmemory' - argument must be a memory value"],
    ['maxmemory 10 maxmemory 20', "failed 'maxmemory' - duplicate parameter"],
    [
      'notify-keyspace-events foo',
      "failed 'notify-keyspace-events' - Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.",
    ],
    ['timeout x', "failed 'timeout' - argument couldn't be parsed into an integer"],
    ['timeout -1', "failed 'timeout' - argument must be between 0 and 2147483647 inclusive"],
    ['hz x', "failed 'hz' - argument couldn't be parsed into an integer"],
    ['activedefrag 1', "failed 'activedefrag' - argument must be 'yes' or 'no'"],
    [
      'sanitize-dump-payload x',
      "failed 'sanitize-dump-payload' - argument(s) must be one of the following: no, yes, clients",
    ],
    ['replica-read-only no', "failed 'replica-read-only' - can't set immutable config"],
    ['daemonize yes', "failed 'daemonize' - can't set immutable config"],
    ['save 60', "failed 'save' - Invalid save parameters"],
    [
      'maxmemory 1 maxmemory-clients 101%',
      "failed 'maxmemory-clients' - percentage argument must be less or equal to 100",
    ],
    ['appendonly no', "failed 'appendonly' - can't set immutable config"],
    ...['mru', 'volatile-random', 'volatile-lrm', 'allkeys-random', 'allkeys-lrm'].map((policy) => [
      `maxmemory-policy ${policy}`,
      "failed 'maxmemory-policy' - argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-ttl, " +
        'allkeys-lru, allkeys-lfu, noeviction',
    ]),
  ])('%s is rejected, and nothing is changed', (words, error) => {
    const harness = new RespHarness();
    const expected = error.replace(
      /^failed ('.*?')/,
      'ERR CONFIG SET failed (possibly related to argument $1)',
    );
    expect(harness.ask(harness.connect(), `CONFIG SET ${words}\r\n`)).toBe(`-${expected}\r\n`);
    expect(harness.node.changes).toEqual([]);
  });

  it.each([
    ['volatile-lru', 'volatile-lru'],
    ['VOLATILE-TTL', 'volatile-ttl'],
    ['allkeys-lfu', 'lfu'],
    ['noeviction', 'none'],
  ])('maps the policy %s to %s', (policy, value) => {
    const harness = new RespHarness();
    harness.ask(harness.connect(), `CONFIG SET maxmemory-policy ${policy}\r\n`);
    expect(harness.node.changes).toMatchObject([{ name: 'eviction.policy', value }]);
  });

  it.each(['lua-time-limit', 'tcp-keepalive', 'hash-max-listpack-entries'])('accepts %s', (name) => {
    const harness = new RespHarness();
    expect(harness.ask(harness.connect(), `CONFIG SET ${name} 60\r\nCONFIG GET ${name}\r\n`)).toBe(
      `+OK\r\n*2\r\n$${name.length}\r\n${name}\r\n$2\r\n60\r\n`,
    );
  });

  it('an old name shares its value with the new one', () => {
    const harness = new RespHarness();
    const commands = 'CONFIG SET zset-max-ziplist-value 7\r\nCONFIG GET zset-max-listpack-value\r\n';
    expect(harness.ask(harness.connect(), commands)).toMatch(/\n7\r\n$/);
  });

  it('setting a fixed setting to its current value is accepted', () => {
    const harness = new RespHarness();
    expect(harness.ask(harness.connect(), 'CONFIG SET appendonly yes\r\n')).toBe('+OK\r\n');
  });

  it('timeout disconnects clients that send nothing, and maxclients rejects further ones', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const idle = harness.connect();
    harness.ask(client, 'CONFIG SET timeout 10 maxclients 2\r\n');
    expect(harness.connect().text).toBe('-ERR max number of clients reached\r\n');
    for (let second = 0; second < 12; second++) {
      harness.ask(client, 'PING\r\n');
      harness.time.advance(1_000);
    }
    expect([client.destroyed, idle.destroyed]).toEqual([false, true]);
  });

  it.each([0, 7_000, 29_000])('a client that connects after %i ms has 30 seconds to log in', (ms) => {
    const harness = new RespHarness();
    harness.askAndWait(harness.connect(), 'CONFIG SET requirepass any\r\n');
    harness.time.advance(ms);
    const [known, anonymous] = [harness.connect(), harness.connect()];
    harness.askAndWait(known, 'AUTH any\r\n');
    harness.time.advance(29_900);
    expect(anonymous.ended).toBe(false);
    harness.time.advance(1_200);
    harness.settle();
    expect([known.ended, anonymous.ended]).toEqual([false, true]);
  });
});

describe('checkpoints', () => {
  it.each(['SAVE', 'BGSAVE', 'BGREWRITEAOF'])('%s fails on a node without a disk', (command) => {
    const harness = new RespHarness();
    const facts = harness.node.facts();
    harness.node.facts = () => ({ ...facts, isInMemory: true });
    expect(harness.ask(harness.connect(), `${command}\r\n`)).toMatch(/^-ERR /);
    expect(harness.node.checkpoints).toEqual([]);
  });

  it('BGSAVE and BGREWRITEAOF start them, SAVE waits for them, and LASTSAVE reports the last one', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    expect(harness.ask(client, 'BGSAVE\r\nBGSAVE SCHEDULE\r\nBGREWRITEAOF\r\nBGSAVE x\r\nLASTSAVE\r\n')).toBe(
      '+Background saving started\r\n+Background saving started\r\n' +
        '+Background append only file rewriting started\r\n-ERR syntax error\r\n:1699999000\r\n',
    );
    expect(harness.node.checkpoints).toHaveLength(3);
    expect(harness.ask(client, 'SAVE\r\nPING\r\n')).toBe('');
    harness.node.checkpoints[3]?.('');
    harness.settle();
    expect(client.text.endsWith('\n+OK\r\n+PONG\r\n')).toBe(true);
    expect(harness.ask(client, 'MULTI\r\nSHUTDOWN\r\nEXEC\r\n')).toMatch(
      /not allowed inside a transaction\r\n-EXECABORT/,
    );
    expect(harness.ask(client, 'MULTI\r\nSAVE\r\nEXEC\r\n')).toBe(
      '+OK\r\n-ERR Command not allowed inside a transaction\r\n' +
        '-EXECABORT Transaction discarded because of previous errors.\r\n',
    );
  });
});

describe('WAIT', () => {
  it('follows the replies to earlier writes, and reports how many other replicas have them', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, `${multibulk('SET', 'k', 'v')}WAIT 1 0\r\n`);
    harness.time.runTurn();
    expect(client.text).toBe('');
    harness.settle();
    expect(client.text).toBe('+OK\r\n:1\r\n');
  });

  it('WAITAOF reports the same for disks, if they are synced', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    expect(harness.ask(client, 'WAITAOF 1 1 0\r\nWAITAOF 2 0 0\r\n')).toBe(
      '*2\r\n:1\r\n:1\r\n-ERR value is out of range, value must between 0 and 1\r\n',
    );
    harness.node.syncs = false;
    expect(harness.ask(client, 'WAITAOF 0 0 0\r\n')).toBe('*2\r\n:0\r\n:0\r\n');
  });

  it('rejects non-numeric arguments', () => {
    const harness = new RespHarness();
    expect(harness.ask(harness.connect(), 'WAIT x 1\r\nWAIT 1 x\r\nWAIT 1 -1\r\n')).toBe(
      '-ERR value is not an integer or out of range\r\n-ERR timeout is not an integer or out of range\r\n' +
        '-ERR timeout is negative\r\n',
    );
  });
});

describe('ROLE, MODULE and MEMORY', () => {
  it('reply like a Redis server without replicas or modules', () => {
    const harness = new RespHarness();
    expect(harness.ask(harness.connect(), 'ROLE\r\nMODULE LIST\r\nMEMORY PURGE\r\n')).toBe(
      '*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n*0\r\n+OK\r\n',
    );
  });

  it('MEMORY STATS and DOCTOR show the tables', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    expect(harness.ask(client, 'MEMORY STATS\r\n')).toContain(
      '$10\r\nkeys.count\r\n:41\r\n$18\r\nkeys.bytes-per-key\r\n:73170\r\n',
    );
    expect(harness.ask(client, 'HELLO 3\r\nMEMORY STATS\r\n')).toContain(
      '$18\r\ndataset.percentage\r\n,50\r\n',
    );
    expect(bulkText(harness.ask(client, 'MEMORY DOCTOR\r\n'))).toContain('2.86M');
  });
});

describe('HELP', () => {
  it.each(['CLIENT', 'CONFIG', 'LATENCY', 'MEMORY', 'MODULE', 'SLOWLOG'])(
    'of %s lists subcommands',
    (command) => {
      const harness = new RespHarness();
      const text = harness.ask(harness.connect(), `${command} HELP\r\n`);
      expect(text).toContain(`+${command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:\r\n`);
      expect(text.endsWith('+HELP\r\n+    Show this list of subcommands.\r\n')).toBe(true);
    },
  );
});
