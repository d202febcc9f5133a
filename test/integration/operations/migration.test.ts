/**
 * Tests `quorate import` and `export` against real Redis servers, and the steps in docs/guides/migration.md. All tests
 * share one in-process cluster. The built program runs only in tests that kill it, and for the documented steps.
 */
import { execFileSync, spawn } from 'node:child_process';
import {
  closeSync,
  constants,
  createReadStream,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import net from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { Cluster, Redis } from 'ioredis';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { createGrpcControlClient } from '../../../src/adapters/index.js';
import { RdbReader } from '../../../src/shard/rdb/index.js';
import { ttyOfProcess } from '../../../src/cli/index.js';
import { BulkClient } from '../../../src/client/index.js';
import { testCluster, type TestCluster } from '../../../src/roots/testing.js';
import { connect } from '../../../src/roots/sdk.js';
import { AS_SERVER, hasOldRedis, OLD_PROGRAM } from '../../support/clients/old-redis.js';
import { TestAuthority } from '../../support/certificates.js';
import { describeKeys, keysOfCluster, stateOf } from '../../support/clients/cluster-keys.js';
import { SAMPLE_COMMANDS } from '../../support/clients/sample-collections.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';
import { Running, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { fillerOf } from '../../support/filler.js';
import { pace } from '../../support/real-time.mjs';

const VALUE_BYTES_MAX = 200_000;
/** A managed service has neither of these commands. */
const MANAGED = ['CONFIG', 'PSYNC'].flatMap((name) => ['--rename-command', name, '']);
const SAMPLE = 'test/data/rdb/redis-7.0.rdb';

const control = createGrpcControlClient();
const sandbox = new Sandbox();
const clients: { disconnect(): void }[] = [];
let cluster: TestCluster;
let bulk: BulkClient;
let quorate: Redis;

beforeAll(async () => {
  cluster = await testCluster({
    nodes: 1,
    shards: 3,
    deadline: '60s',
    settings: { limits: { valueBytesMax: VALUE_BYTES_MAX, grpcMessageBytesMax: 5 * 2 ** 20 } },
  });
  bulk = new BulkClient(await cluster.connect({ deadline: '60s' }));
  quorate = new Redis(cluster.redisUrl);
});
afterEach(async () => {
  await run('promote --force --yes');
  await run('config reset readOnly.followed');
  await until(
    () =>
      quorate.flushall().then(
        () => true,
        () => false,
      ),
    'the cluster is already writable',
  );
  for (const client of clients.splice(0)) client.disconnect();
});
afterAll(async () => {
  quorate.disconnect();
  await sandbox.close();
  await cluster.close();
});

const wordsOf = (line: string): string[] => [
  ...line.split(' '),
  '--endpoint',
  cluster.endpoints[0] ?? '',
  '--timeout',
  '60s',
];
const { monoMs, sleep } = ttyOfProcess();

/** Runs the command in this process. */
function start(line: string): { notes: string[]; ended: Promise<RanCommand> } {
  const notes: string[] = [];
  const deps = { connect, printError: (note: string) => void notes.push(note) };
  const ended = runCommand(wordsOf(line), control, { monoMs, sleep }, deps).then((ran) => ({
    ...ran,
    err: notes.join('\n'),
  }));
  return { notes, ended };
}
const run = (line: string): Promise<RanCommand> => start(line).ended;
const has = (text: string): string => expect.stringContaining(text) as string;

interface StartedRedis {
  readonly port: number;
  readonly url: string;
  readonly redis: Redis;
  /** Kills the server, and starts it again from its RDB file, if it has one. */
  restart(): Promise<void>;
}

async function startRedis(...settings: string[]): Promise<StartedRedis> {
  const [port = 0, busPort = 0] = await freePorts(2);
  const directory = sandbox.path(`redis-${port}`);
  mkdirSync(directory);
  const words = `--port ${port} --cluster-port ${busPort} --bind 127.0.0.1 --dir ${directory} --repl-diskless-sync-delay 0`;
  let server: Running | undefined;
  const restart = async (): Promise<void> => {
    await server?.kill();
    server = new Running(spawn(OLD_PROGRAM, [...words.split(' '), '--save', '', ...settings], AS_SERVER));
    await server.untilPrinted('Ready to accept connections');
  };
  onTestFinished(async () => void (await server?.kill()));
  await restart();
  const redis = new Redis(port, '127.0.0.1').on('error', () => undefined);
  clients.push(redis);
  return { port, url: `redis://127.0.0.1:${port}`, redis, restart };
}

/** A proxy that rewrites the server's replies, as a managed service might. A rewrite must keep the length. */
async function proxyTo(port: number, rewrite: (replies: string) => string): Promise<string> {
  const proxy = net.createServer((client) => {
    const server = net.connect(port, '127.0.0.1');
    client
      .pipe(server)
      .on('data', (bytes: Buffer) => client.write(rewrite(bytes.toString('latin1')), 'latin1'));
    client.on('error', () => undefined).on('close', () => server.destroy());
    server.on('error', () => undefined).on('close', () => client.destroy());
  });
  const [own = 0] = await freePorts(1);
  await new Promise<void>((resolve) => proxy.listen(own, '127.0.0.1', resolve));
  clients.push({ disconnect: () => proxy.close() });
  return `redis://127.0.0.1:${own}`;
}

/** Returns a server's keys in the same format as `keysOfCluster`. */
async function keysOfRedis(redis: Redis, databases = [0, 1, 2]): Promise<Record<string, string>> {
  const keys: Record<string, string> = {};
  for (const database of [...databases].reverse()) {
    await redis.select(database);
    const read = async (key: Buffer): Promise<void> => {
      const [payload, time] = await Promise.all([redis.dumpBuffer(key), redis.pexpiretime(key)]);
      const named = { database, key, expiresAtMs: Math.max(0, time) };
      Object.assign(keys, describeKeys(RdbReader.entriesOfPayload(payload, named, 2 ** 26)));
    };
    await Promise.all((await redis.keysBuffer('*')).map(read));
  }
  return keys;
}

async function untilEqual(expected: Record<string, string>): Promise<void> {
  const isEqual = async (): Promise<boolean> => isDeepStrictEqual(await keysOfCluster(bulk), expected);
  // After a timeout, `expect` shows the difference.
  await until(isEqual, 'the copy is equal').catch(async () =>
    expect(await keysOfCluster(bulk)).toEqual(expected),
  );
}

const fill = (redis: Redis, count: number, prefix = 'k'): Promise<unknown> =>
  redis.mset(Array.from({ length: count }, (_, i) => [`${prefix}${i}`, `v${i}`]).flat());

/** Changes the keys from `fill` in every possible way. */
async function changeEverything(redis: Redis): Promise<void> {
  const lines = `INCR n|APPEND k0 x|SETRANGE k1 3 y|SETBIT k2 1 1|BITOP OR bits k3 k4|RENAME k5 renamed|COPY k6 copied DB 1|MOVE k7 2
    |DEL k8 k9|UNLINK k10|GETDEL k11|EXPIRE k12 100000|SET k13 v PX 1|GETEX k14 EX 100000|PERSIST k14|MSET k15 a k16 b
    |SADD set a|SUNIONSTORE k17 set|SORT set ALPHA STORE k18|INCRBYFLOAT f 0.1|PFADD counted a|SET k19 v EX 100000
    |RPUSH list a b c|LMOVE list other LEFT LEFT|LMPOP 1 list RIGHT|HSET hash a 1|ZADD zset 1 a 2 b|ZRANGESTORE range zset 0 0
    |ZPOPMIN zset|SADD more a b|SMOVE more set b|XADD stream 1-1 f v|XGROUP CREATE stream g 0`;
  for (const [name = '', ...words] of lines.split('|').map((line) => line.trim().split(' ')))
    await redis.call(name, ...words);
  await redis.multi().set('k20', 'multi').del('k21').exec();
  await redis.eval("redis.call('SET', 'undeclared', 'script')", 0);
  await redis.set(Buffer.of(0xff, 13, 10), Buffer.of(0, 0x80));
  await until(async () => (await redis.exists('k13')) === 0, 'the key has expired');
}

describe('files', () => {
  /** Starts an import that stalls after these lines, because nobody reads its list of skipped keys until `resume`. */
  function stalledImport(name: string, lines: string): { importing: Running; resume: () => void } {
    const pipe = sandbox.path(name);
    execFileSync('mkfifo', [pipe]);
    const reader = openSync(pipe, constants.O_RDONLY | constants.O_NONBLOCK);
    onTestFinished(() => closeSync(reader));
    const importing = sandbox.start(wordsOf(`import - --skipped-file ${pipe}`));
    importing.process.stdin?.end(lines + JSON.stringify({ key: 'k'.repeat(2 ** 21), value: '' }));
    return { importing, resume: () => void createReadStream(pipe).resume() };
  }

  it('an export has all databases, bytes and expiries, and is imported as it was', async () => {
    const states = [
      stateOf('\xff\n', '\x00\x80', 15, 4_102_444_800_000),
      stateOf('large', 'x'.repeat(VALUE_BYTES_MAX)),
      stateOf('', ''),
    ];
    await bulk.write(states);
    const file = sandbox.path('keys.jsonl');
    expect(await run(`export ${file}`)).toMatchObject({ code: 0, out: has('exported 3 keys') });
    expect((await run('export --prefix lar --database 0')).out.split('\n')).toHaveLength(4);
    await quorate.set('extra', '1');
    expect(await run(`import ${file}`)).toMatchObject({ code: 3, err: has('--merge adds') });
    expect((await run(`import ${file} --replace --yes`)).code).toBe(0);
    expect(await keysOfCluster(bulk)).toEqual(describeKeys(states));
    expect(await run(`import ${SAMPLE} --merge --database 3 --to-database 0`)).toMatchObject({
      code: 0,
    });
    expect(await quorate.fcall('f', 0)).toBe(1);
    expect((await run('export')).out).toContain('{"library":"#!lua name=library');
    await quorate.function('FLUSH');
    expect(await keysOfCluster(bulk)).toEqual({ ...describeKeys(states), '0 text': 'in database 3' });
  });

  it('a value that APPEND has grown beyond the message limit is exported and imported', async () => {
    const value = Buffer.alloc(8 * 2 ** 20 + 1, 'a prime number of bytes');
    for (let at = 0; at < value.length; at += VALUE_BYTES_MAX)
      await quorate.append('log', value.subarray(at, at + VALUE_BYTES_MAX));
    await quorate.pexpireat('log', 4_102_444_800_000);
    const file = sandbox.path('large.jsonl');
    expect((await run(`export ${file}`)).code).toBe(0);
    expect((await run(`import ${file} --replace --yes`)).code).toBe(0);
    const [copy] = await bulk.read(0, [Buffer.from('log')]);
    expect([value.equals(copy?.value ?? Buffer.of()), copy?.expiresAtMs]).toEqual([true, 4_102_444_800_000]);
    expect(await quorate.keys('*')).toEqual(['log']);
  });

  it('keys that the cluster drops during an import are reported', async () => {
    expect(await run('rules set dropped:* --ttl 1s --yes')).toMatchObject({ code: 0 });
    await until(
      async () => (await run('rules list --json')).out.includes('"appliedShards": 3'),
      'the rule is in force',
    );
    const { importing, resume } = stalledImport(
      'dropping',
      '{"key":"dropped:{a}","value":"1"}\n{"key":"kept:{a}","value":"1"}\n',
    );
    await until(async () => (await quorate.exists('kept:{a}')) === 1, 'the keys are imported');
    await until(async () => (await quorate.exists('dropped:{a}')) === 0, 'the rule has removed one');
    resume();
    expect(await importing.ended).toMatchObject({
      code: 1,
      out: has('1 of 2 keys that were read back is missing'),
    });
    expect((await run('rules remove dropped:* --yes')).code).toBe(0);
  });

  it('an export that fails to write leaves no file', async () => {
    await quorate.set('a', 'x'.repeat(10_000));
    const wrap = ['bash', '-c', 'trap "" XFSZ; ulimit -f 4; exec "$@"', 'bash'];
    const ended = await sandbox.start(wordsOf('export full.jsonl --scan'), { wrap }).ended;
    expect(ended).toMatchObject({ code: 1, err: has('full.jsonl cannot be written') });
    expect((await sandbox.start(wordsOf('export full.jsonl'), { wrap }).ended).code).not.toBe(0);
    expect(readdirSync(sandbox.path('.')).filter((name) => name.startsWith('full.jsonl'))).toEqual([]);
  });

  it('I5 nothing from a corrupt file is imported', async () => {
    writeFileSync(sandbox.path('cut.rdb'), readFileSync(SAMPLE).subarray(0, -3));
    expect(await run(`import ${sandbox.path('cut.rdb')}`)).toMatchObject({
      code: 2,
      err: has('the data is truncated'),
    });
    expect([await keysOfCluster(bulk), await quorate.set('a', '1')]).toEqual([{}, 'OK']);
  });

  it('I5 after kill -9 the cluster reports an incomplete import, and the same command finishes it', async () => {
    const killed = stalledImport('killed', '{"key":"first","value":"1"}\n').importing;
    await until(async () => (await quorate.exists('first')) === 1, 'a key is imported');
    await killed.kill();
    await expect(quorate.set('a', '1')).rejects.toThrow(
      /^READONLY .*the import of standard input is not complete/,
    );
    await expect(quorate.multi().set('a', '1').exec()).rejects.toThrow('READONLY');
    await expect(quorate.eval("return redis.call('SET', KEYS[1], 1)", 1, 'a')).rejects.toThrow('READONLY');
    expect((await run('status')).out).toContain('read-only: the import of standard input is not complete');
    expect(await run('export')).toMatchObject({ code: 3, err: has("doesn't have all of its keys") });
    expect(await run('export --scan')).toMatchObject({ code: 3, err: has('only some of its keys') });
    const again = sandbox.start(wordsOf('import -'));
    again.process.stdin?.end('{"key":"second","value":"2"}\n');
    expect((await again.ended).code).toBe(0);
    expect([await keysOfCluster(bulk), await quorate.set('a', '1')]).toEqual([{ '0 second': '2' }, 'OK']);
  });

  it('a cluster without capacity for the keys stays read-only, and the error gives the next step', async () => {
    await run('rules set full:* --max-memory 1kb --evict never');
    await until(
      async () => (await run('rules list --json')).out.includes('"appliedShards": 3'),
      'the rule is in force',
    );
    writeFileSync(sandbox.path('full.json'), JSON.stringify({ key: 'full:1', value: 'x'.repeat(900) }));
    const { code, err } = await run(`import ${sandbox.path('full.json')}`);
    expect([code, err]).toEqual([1, expect.stringMatching(/PREFIX_FULL[^]*more memory.*stays read-only/)]);
  });
});

if (!hasOldRedis())
  console.warn('The tests of imports from Redis are skipped: they need Redis 7.0 (Debian: redis-tools).');

describe.skipIf(!hasOldRedis())('a running Redis', () => {
  it('I3 the recipe of docs/guides/migration.md loses no write, also when the import is killed in between', async () => {
    const { port, redis } = await startRedis();
    await fill(redis, 3000);
    const [, block = ''] =
      /## Migrate from Redis without downtime[^]*?```\n([^]*?)```/.exec(
        readFileSync('docs/guides/migration.md', 'utf8'),
      ) ?? [];
    const lines = block
      .trim()
      .split('\n')
      .map((line) => line.replace(/\s*#.*| &(?=\s|$)/g, '').replace('old-redis:6379', `127.0.0.1:${port}`));
    const [dryRun = '', following = '', status = '', pause = '', promote = ''] = lines;
    expect(lines).toHaveLength(5);
    const wrap = ['env', `QUORATE_CONTEXTS=${sandbox.path('contexts.json')}`];
    const type = (line: string): Running => sandbox.start(wordsOf(line.replace(/^quorate /, '')), { wrap });
    expect(await type(dryRun).ended).toMatchObject({ code: 0, out: has('has 3000 keys') });

    // An application that increments a counter until Redis pauses its writes.
    const application = redis.duplicate();
    clients.push(application);
    let counted = 0;
    void (async () => {
      for (;;) counted = await application.incr('counter').finally(() => pace(5));
    })().catch(() => undefined);
    const killed = type(following);
    await until(() => killed.err.includes('the copy is complete'), 'the first copy');
    await killed.kill();
    await changeEverything(redis);
    const follower = type(following);
    await until(() => follower.err.includes('the copy is complete'), 'the second start');
    expect(await redis.info('stats')).toMatch(/sync_full:1\r\nsync_partial_ok:1\r/);
    expect((await type(status).ended).out).toMatch(/read-only: it follows Redis at .*\nlag /);

    const [name = '', ...words] = pause.replace(/^redis-cli -u \S+ /, '').split(' ');
    await redis.call(name, ...words);
    expect((await type(promote).ended).code).toBe(0);
    expect(await keysOfCluster(bulk)).toEqual(await keysOfRedis(redis));
    expect(await quorate.incr('counter')).toBe(counted + 1);
    expect(await follower.ended).toMatchObject({ code: 0, out: has('the cluster was promoted') });
  });

  it.each(['psync', 'scan'])(
    'I3 is followed by %s through flushes, swaps and lost connections',
    async (method) => {
      const managed = [
        '--rename-command',
        'PSYNC',
        '',
        '--rename-command',
        'CONFIG',
        '',
        '--notify-keyspace-events',
        'KA',
      ];
      const { url, redis } = await startRedis(
        ...(method === 'scan' ? managed : ['--repl-backlog-size', '16kb', '--repl-diskless-sync', 'no']),
      );
      await fill(redis, 100);
      const follower = start(`import ${url} --follow`);
      await untilEqual(await keysOfRedis(redis));
      await changeEverything(redis);
      await untilEqual(await keysOfRedis(redis));
      await redis.multi().swapdb(0, 1).flushdb().exec();
      await untilEqual(await keysOfRedis(redis));
      // The import misses more writes than the backlog holds.
      const kill = ['KILL', 'TYPE', method === 'scan' ? 'pubsub' : 'replica'];
      await redis
        .multi()
        .call('CLIENT', ...kill)
        .select(1)
        .del('k30')
        .set('large', 'x'.repeat(100_000))
        .exec();
      await fill(redis, 5000, 'more');
      await untilEqual(await keysOfRedis(redis));
      await run('promote --force --yes');
      const { code, err } = await follower.ended;
      expect([code, err]).toEqual([
        0,
        has(method === 'scan' ? 'using SCAN and keyspace notifications' : 'retrying'),
      ]);
    },
  );

  it.each(['psync', 'scan'])('I7 that restarts with less data stops an import by %s', async (method) => {
    const source = await startRedis('--notify-keyspace-events', 'EA', '--repl-ping-replica-period', '50');
    const line = `import ${source.url} --follow --method ${method}`;
    const follower = start(line);
    await until(() => follower.notes.join().includes('the copy is complete'), 'the first copy');
    await source.redis.set('saved', 1);
    await source.redis.save();
    // This restart loses nothing, which only a server with replicas can show.
    if (method === 'psync') await source.restart();
    await fill(source.redis, 10);
    const copied = await keysOfRedis(source.redis);
    await untilEqual(copied);
    await source.restart();
    const stopped = { code: 3, err: has('config reset readOnly.history') };
    expect(await follower.ended).toMatchObject(stopped);
    expect(await run(`${line} --replace --yes`)).toMatchObject(stopped);
    expect((await run('status')).out).toContain('following has stopped');
    expect(await keysOfCluster(bulk)).toEqual(copied);

    await run('config reset readOnly.history');
    const resumed = start(line);
    await untilEqual({ '0 saved': '1' });
    await run('promote --force --yes');
    await resumed.ended;
  });

  it('I7 that has restarted empty does not make an interrupted import delete its keys', async () => {
    const source = await startRedis();
    await source.redis.mset('a', 1, 'stuck', fillerOf(5000));
    await run('rules set stuck* --max-memory 1kb --evict never');
    const isInForce = async () => {
      const { out } = await run('rules list --json');
      return out.includes('stuck*') && !/"appliedShards": [0-2]/.test(out);
    };
    await until(isInForce, 'the rule is in force');
    const line = `import ${source.url}`;
    for (let i = 0; i < 2; i++) expect(await run(line)).toMatchObject({ code: 1, err: has('PREFIX_FULL') });
    await untilEqual({ '0 a': '1' });
    await source.restart();
    expect(await run(line)).toMatchObject({ code: 3, err: has('config reset readOnly.history') });
    expect(await keysOfCluster(bulk)).toEqual({ '0 a': '1' });

    await run('config reset readOnly.history');
    expect((await run(line)).code).toBe(0);
    expect(await keysOfCluster(bulk)).toEqual({});
    await run('rules remove stuck* --yes');
  });

  it('I7 as a replica is still followed after its promotion, but not after it has copied an empty server', async () => {
    const [primary, empty, replica] = await Promise.all([
      startRedis(),
      startRedis(),
      startRedis('--notify-keyspace-events', 'EA'),
    ]);
    await primary.redis.set('a', 1);
    await replica.redis.replicaof('127.0.0.1', primary.port);
    await until(async () => (await replica.redis.exists('a')) === 1, 'the replica is in sync');
    const follower = start(`import ${replica.url} --follow --method scan`);
    await untilEqual({ '0 a': '1' });
    await replica.redis.replicaof('NO', 'ONE');
    await replica.redis.set('b', 2);
    await untilEqual({ '0 a': '1', '0 b': '2' });
    await replica.redis.replicaof('127.0.0.1', empty.port);
    expect((await follower.ended).code).toBe(3);
    expect(await keysOfCluster(bulk)).toEqual({ '0 a': '1', '0 b': '2' });
  });

  it('I3 has the progress of its consumers copied by the time that is reported, without notifications', async () => {
    const { url, redis } = await startRedis('--notify-keyspace-events', 'EA');
    // The stream has several pieces, so it is read less often than other keys.
    await redis.eval("for i = 1, 5000 do redis.call('XADD', 'jobs', i, 'f', 'v') end", 0);
    await redis.xgroup('CREATE', 'jobs', 'g', 0);
    for (const consumer of ['a', 'b']) await redis.xgroup('CREATECONSUMER', 'jobs', 'g', consumer);
    const follower = start(`import ${url} --follow --method scan`);
    await until(() => follower.notes.join().includes('the copy is complete'), 'the first copy');
    const lines = `XREADGROUP GROUP g a COUNT 9 STREAMS jobs >|XCLAIM jobs g b 0 1|XAUTOCLAIM jobs g b 0 0 COUNT 3`;
    for (const [name = '', ...words] of lines.split('|').map((line) => line.split(' '))) {
      await redis.call(name, ...words);
      await untilEqual(await keysOfRedis(redis));
    }
    await redis.eval("redis.call('XACK', 'jobs', 'g', 1, 2)", 0);
    const acknowledgedMs = Date.now();
    await until(async () => {
      const { out } = await run('config get readOnly.copiedUpTo');
      return Number(/\d{13}/.exec(out)?.[0]) > acknowledgedMs;
    }, 'a later time is reported');
    expect(await run('promote --force --yes')).toMatchObject({ code: 0, out: has('it has all writes') });
    expect(await keysOfCluster(bulk)).toEqual(await keysOfRedis(redis));
    expect((await follower.ended).code).toBe(0);
  });

  it('with --merge has only its changed streams copied again, a flush is reported, and a function library is copied', async () => {
    const { url, redis } = await startRedis('--notify-keyspace-events', 'EA');
    for (const key of ['idle', 'busy']) {
      await redis.xadd(key, 1, 'f', 'v');
      await redis.xgroup('CREATE', key, 'g', 0);
      await redis.xreadgroup('GROUP', 'g', 'c', 'STREAMS', key, '>');
    }
    const follower = sandbox.start(wordsOf(`import ${url} --follow --method scan --merge`));
    const untilNoted = (text: string) => until(() => follower.err.includes(text), text);
    await untilNoted('the copy is complete');
    await quorate.xadd('idle', 2, 'f', 'v');
    await redis.xack('busy', 'g', 1);
    await until(async () => (await quorate.xpending('busy', 'g'))[0] === 0, 'the acknowledgment is copied');
    expect(await quorate.xlen('idle')).toBe(2);
    await redis.flushall();
    await untilNoted('may have deleted keys');
    await redis.call('FUNCTION', 'LOAD', "#!lua name=l\nredis.register_function('f', function() end)");
    await until(
      async () => (await quorate.function('LIST', 'LIBRARYNAME', 'l')).length === 1,
      'the library is copied',
    );
    await quorate.function('FLUSH');
    follower.process.kill('SIGINT');
    expect(await follower.ended).toMatchObject({ code: 1, out: has('is incomplete') });
  });

  it.each(['', 'Egx', 'K$lsh', 'KEA'])(
    'with hidden settings and the notifications "%s" is promoted with all writes, and no other key is written again',
    async (classes) => {
      const { url, redis } = await startRedis(...MANAGED, '--notify-keyspace-events', classes);
      await fill(redis, 30);
      await redis
        .multi()
        .sadd('same set', 'b', 'a', 1)
        .hset('same hash', 'f', 1)
        .zadd('same zset', 1.5, 'a')
        .exec();
      await redis.set('large', 'x'.repeat(150_000), 'EX', 100_000);
      const follower = start(`import ${url} --follow`);
      await until(() => follower.notes.join().includes('the copy is complete'), 'the first copy');
      const unchanged = ['k29', 'same set', 'same hash', 'same zset', 'large'].map((key) => Buffer.from(key));
      const versions = await bulk.versionsOf(0, unchanged);
      const readsOf = async () =>
        Number(/cmdstat_get:calls=(\d+)/.exec(await redis.info('commandstats'))?.[1]);
      await redis.multi().set('k28', 'new').expire('k27', 100_000).del('k26').exec();
      if (classes !== 'KEA') await changeEverything(redis);
      const readsBefore = await readsOf();
      expect(await run('promote')).toMatchObject({ code: 0, out: has('it has all writes') });
      if (classes === 'KEA') expect((await readsOf()) - readsBefore).toBeLessThanOrEqual(3);
      expect(await keysOfCluster(bulk)).toEqual(await keysOfRedis(redis));
      expect(await bulk.versionsOf(0, unchanged)).toEqual(versions);
      const { code, err } = await follower.ended;
      expect([code, err.includes("don't account for all of its writes")]).toEqual([0, classes !== 'KEA']);
    },
  );

  it('that reports no lists or expiries has only those compared', async () => {
    const { url, redis } = await startRedis(...MANAGED, '--notify-keyspace-events', 'E$');
    await fill(redis, 100);
    await redis.multi().rpush('kept', 1).rpush('emptied', 1).exec();
    const follower = start(`import ${url} --follow`);
    await until(() => follower.notes.join().includes('the copy is complete'), 'the first copy');
    const readsOf = async () => Number(/cmdstat_get:calls=(\d+)/.exec(await redis.info('commandstats'))?.[1]);
    const readsBefore = await readsOf();
    await redis
      .multi()
      .rpush('kept', 2)
      .lpop('emptied')
      .expire('k1', 100_000)
      .del('k2')
      .set('k3', 'new')
      .exec();
    expect((await run('promote')).code).toBe(0);
    expect((await readsOf()) - readsBefore).toBeLessThan(10);
    expect(await keysOfCluster(bulk)).toEqual(await keysOfRedis(redis));
    await follower.ended;
  });

  it.each([
    ['psync', 'INCR n'],
    ['psync', 'DEL k'],
    ['EA', 'INCR n'],
    ['', 'INCR n'],
  ])(
    'that is followed by "%s" is not promoted while it takes %s, but while keys expire',
    async (method, line) => {
      const settings = method === 'psync' ? [] : [...MANAGED, '--notify-keyspace-events', method];
      const { url, redis } = await startRedis(...settings);
      await fill(redis, 3000);
      await redis.eval("for i = 1, 3000 do redis.call('SET', 'brief' .. i, 1, 'PX', 10 * i) end", 0);
      const follower = start(`import ${url} --follow`);
      await until(() => follower.notes.join().includes('the copy is complete'), 'the first copy');
      let isStopped = false;
      const [name = '', key = ''] = line.split(' ');
      const writing = (async () => {
        for (let i = 0; !isStopped; i++) await redis.call(name, `${key}${i}`).finally(() => pace(20));
      })();
      expect(await run('promote')).toMatchObject({ code: 3, err: has('took writes during the final check') });
      await expect(quorate.set('a', '1')).rejects.toThrow('READONLY');
      isStopped = true;
      await writing;
      expect((await run('promote')).code).toBe(0);
      expect((await quorate.keys(`${key}*`)).sort()).toEqual((await redis.keys(`${key}*`)).sort());
      await follower.ended;
    },
  );

  it.each(['psync', 'scan'])(
    'has only some prefixes copied by %s, and may take writes to others',
    async (method) => {
      const { url, redis } = await startRedis('--notify-keyspace-events', 'EA');
      await redis.mset('sess:1', 1, 'page:1', 1, 'jobs:1', 1, 'ses', 1);
      await quorate.mset('sess:old', 1, 'own', 1);
      const from = `import ${url} --method ${method} --prefix sess: --prefix jobs:`;
      expect(await run(`${from} --dry-run`)).toMatchObject({ code: 0, out: has('has 2 keys') });
      expect(await run(`${from} --prefix page:*`)).toMatchObject({ code: 2, err: has('not a pattern') });
      const follower = start(`${from} --follow --replace --yes`);
      await until(() => follower.notes.join().includes('the copy is complete'), 'the first copy');
      await redis.rename('jobs:1', 'sess:2');
      let isStopped = false;
      const writing = (async () => {
        while (!isStopped) await redis.incr('page:views').finally(() => pace(20));
      })();
      expect((await run('promote')).code).toBe(0);
      isStopped = true;
      await Promise.all([writing, follower.ended]);
      expect(await keysOfCluster(bulk)).toEqual({ '0 own': '1', '0 sess:1': '1', '0 sess:2': '1' });
    },
  );

  it('that reports no TTL changes has a key copied again that has expired only in the cluster', async () => {
    const { url, redis } = await startRedis(...MANAGED, '--notify-keyspace-events', 'E$');
    await redis.set('session', 1, 'EX', 1000);
    const follower = start(`import ${url} --follow`);
    await until(() => follower.notes.join().includes('the copy is complete'), 'the first copy');
    await redis.multi().set('session', 2, 'PX', 1500).set('last', 1).exec();
    await until(async () => (await quorate.exists('last')) === 1, 'the short TTL is copied');
    // If the key is gone already, this changes nothing.
    await redis.persist('session');
    await until(async () => (await quorate.pttl('session')) < 0, 'the copy has no TTL left');
    expect((await run('promote')).code).toBe(0);
    expect(await keysOfCluster(bulk)).toEqual(await keysOfRedis(redis));
    await follower.ended;
  });

  it('whose writes are paused is complete without the expired keys that it still counts', async () => {
    const { url, redis } = await startRedis('--enable-debug-command', 'yes');
    await redis.call('DEBUG', 'SET-ACTIVE-EXPIRE', 0);
    await redis
      .multi()
      .set('kept', 1)
      .set('brief', 1, 'PX', 1)
      .call('CLIENT', 'PAUSE', 600_000, 'WRITE')
      .exec();
    await until(async () => (await redis.exists('brief')) === 0, 'the key has expired');
    expect(await redis.dbsize()).toBe(2);
    expect(await run(`import ${url} --method scan`)).toMatchObject({ code: 0, out: has('imported 1 key') });
  });

  it('has the pause of its promotion forecast by a dry run', async () => {
    const forecastOf = async (isWritten: boolean, ...settings: string[]): Promise<string> => {
      const { url, redis } = await startRedis(...settings);
      let isStopped = !isWritten;
      const writing = (async () => {
        while (!isStopped) await redis.lpush('list', 1).finally(() => pace(20));
      })();
      const { out } = await run(`import ${url} --dry-run`);
      isStopped = true;
      await writing;
      expect(await redis.info('stats')).toContain('sync_full:0');
      return /^write pause.*/m.exec(out)?.[0] ?? out;
    };
    const managed = (classes: string) => [...MANAGED, '--notify-keyspace-events', classes];
    expect(
      await Promise.all([
        forecastOf(false),
        forecastOf(true, ...managed('EA')),
        forecastOf(true, ...managed('Eg$')),
        forecastOf(false, ...managed('EA')),
        forecastOf(false, '--rename-command', 'PSYNC', ''),
      ]),
    ).toEqual(
      [
        'allows PSYNC',
        'as long as',
        'to compare the lists',
        'could not be checked',
        'compare all values',
      ].map(has),
    );
  });

  it('as a replica is followed in the right database, and the promotion names what is missing or in doubt', async () => {
    const [primary, replica] = await Promise.all([
      startRedis('--databases', '20'),
      startRedis('--databases', '20'),
    ]);
    await replica.redis.replicaof('127.0.0.1', primary.port);
    await primary.redis.multi().select(17).hset('h', 'f', 1).sadd('gone', 1).select(2).exec();
    await replica.redis.select(17);
    await until(async () => (await replica.redis.exists('h')) === 1, 'the replica is in sync');
    await replica.redis.select(2);
    // This write makes the replication stream select database 2.
    await primary.redis.set('a', '1');
    await until(async () => (await replica.redis.exists('a')) === 1, 'the replica has the key');
    const follower = start(`import ${replica.url} --follow`);
    await untilEqual({ '2 a': '1' });
    await primary.redis.multi().select(17).del('gone').select(2).set('a', '2').exec();
    await untilEqual({ '2 a': '2' });
    const problems =
      /is a replica of .*; 1 key skipped \(the database number is above 15, such as h\)(?!; 1 key)/;
    expect(await run('promote')).toMatchObject({ code: 3, err: expect.stringMatching(problems) as string });
    expect((await run('status')).out).toMatch(problems);
    expect(await run('promote --yes')).toMatchObject({ code: 1, out: has('the copy is not complete') });
    expect((await follower.ended).code).toBe(1);
  });

  it.each(['psync', 'scan'])(
    'with a clock that is behind and no INFO keyspace is imported by %s, with its TTLs',
    async (method) => {
      const { port, redis } = await startRedis();
      await redis
        .multi()
        .set('a', '1', 'PXAT', 4_102_444_800_000)
        .set('far', '1', 'PXAT', '9223372036854775807')
        .select(5)
        .set('b', '2')
        .exec();
      const url = await proxyTo(port, (replies) =>
        replies
          .replace(/(?<=\*2\r\n\$10\r\n)\d{10}/g, (seconds) => String(Number(seconds) - 1200))
          .replace(/db\d:keys=\d/g, '#'.repeat(10)),
      );
      expect(await run(`import ${url} --method ${method}`)).toMatchObject({
        code: 0,
        out: has('imported 3 keys'),
      });
      expect(await quorate.pexpiretime('a')).toBeCloseTo(4_102_444_800_000 + 1_200_000, -5);
      expect(await keysOfCluster(bulk)).toMatchObject({ '0 far': `1 until ${2 ** 52}`, '5 b': '2' });
    },
  );

  it('that shows only a part of its data is never reported as imported', async () => {
    const { port, redis } = await startRedis('--rename-command', 'DUMP', '');
    await fill(redis, 3);
    const dryRun = async (from: string | RegExp, to: string): Promise<string> => {
      const { code, out, err } = await run(
        `import ${await proxyTo(port, (text) => text.replace(from, to))} --dry-run`,
      );
      return `${code} ${out} ${err}`;
    };
    expect(await dryRun(':3\r\n', ':9\r\n')).toMatch(/^1 .*SCAN returned 3 keys, but DBSIZE reports 9/s);
    expect(await dryRun('role:master\r\nc', 'role:slave\r\n_c')).toMatch(
      /^5 .*not in sync with its primary/s,
    );
    expect(await dryRun('redis_mode:standalone', 'server_mode:sentinel\n')).toMatch(/^2 .*is a sentinel/s);
    await redis.hset('h', 'f', 1);
    expect(await dryRun('', '')).toMatch(/^1 .*the source rejects DUMP +h/s);

    const node = await startRedis('--cluster-enabled', 'yes', '--cluster-require-full-coverage', 'no');
    await node.redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 8000);
    expect(await run(`import ${node.url}`)).toMatchObject({ code: 5, err: has('only 8001 of 16384 slots') });
  });

  it('has its collections imported and exported, and can restore them from DUMP', async () => {
    const { url, redis } = await startRedis('--sanitize-dump-payload', 'yes');
    for (const [name = '', ...words] of SAMPLE_COMMANDS) await redis.call(name, ...words);
    const numbers = Array.from({ length: 10_000 }, (_, i) => i);
    await redis
      .multi()
      .rpush('many', ...numbers)
      .zadd('scores', ...numbers)
      .pexpireat('many', 4_102_444_800_000)
      .exec();
    await redis.xadd('long', '1-1', 'f', 'x'.repeat(16_378));
    await Promise.all(
      numbers.slice(2, 300).map((i) => redis.xadd('long', `${i}-${i % 7}`, `f${i % 50 === 0}`, i)),
    );
    const expected = await keysOfRedis(redis, [0]);
    const file = sandbox.path('collections.jsonl');
    for (const source of [`${url} --method psync`, `${url} --method scan`, file]) {
      expect(await run(`import ${source} --replace --yes`)).toMatchObject({ code: 0 });
      expect(await keysOfCluster(bulk)).toEqual(expected);
      if (source.endsWith('scan')) expect((await run(`export ${file}`)).code).toBe(0);
    }
    expect(await quorate.xpending('stream', 'readers')).toEqual(await redis.xpending('stream', 'readers'));
    await redis.flushall();
    for (const key of await quorate.keys('*'))
      await redis.restore(
        key,
        Math.max(0, await quorate.pexpiretime(key)),
        await quorate.dumpBuffer(key),
        'ABSTTL',
      );
    expect(await keysOfRedis(redis, [0])).toEqual(expected);
    expect(await redis.xrevrange('long', '+', '-')).toEqual(await quorate.xrevrange('long', '+', '-'));
  });

  it('is not merged without notifications, because nothing could be compared', async () => {
    const { url } = await startRedis();
    expect(await run(`import ${url} --follow --method scan --merge`)).toMatchObject({
      code: 2,
      err: has('set notify-keyspace-events to EA'),
    });
  });

  it('is read over TLS by a user with few permissions, and unsupported data is reported', async () => {
    const { ca = '', cert = '', key = '' } = await (await TestAuthority.create()).issue(['127.0.0.1']);
    for (const [name, text] of Object.entries({ ca, cert, key, secret: 'sesame\n', wrong: 'no' }))
      writeFileSync(sandbox.path(name), text);
    const [tlsPort] = await freePorts(1);
    const tls = `--tls-port ${tlsPort} --tls-auth-clients no --tls-cert-file ${sandbox.path('cert')} --tls-key-file ${sandbox.path('key')}`;
    const { redis } = await startRedis(...tls.split(' '), '--databases', '20');
    const [, rules = ''] =
      /^ACL SETUSER importer on >PASSWORD (.*)$/m.exec(readFileSync('docs/guides/migration.md', 'utf8')) ??
      [];
    await redis.call('ACL', 'SETUSER', 'importer', 'on', '>sesame', ...rules.split(' '));
    await redis
      .multi()
      .set('a', '1')
      .set(`long${'-'.repeat(65_536)}`, '1')
      .hset('h', 'f', 1)
      .select(17)
      .set('far', '1')
      .exec();
    const from = `import rediss://importer@127.0.0.1:${tlsPort}`;
    const login = (file: string): string =>
      `--source-tls-ca ${sandbox.path('ca')} --source-password-file ${sandbox.path(file)}`;
    expect(await run(from)).toMatchObject({ code: 5, err: has('certificate') });
    expect(await run(`${from} ${login('wrong')}`)).toMatchObject({ code: 3, err: has('WRONGPASS') });
    for (const method of ['psync', 'scan']) {
      const ran = await run(
        `${from} ${login('secret')} --method ${method} --replace --yes --skipped-file ${sandbox.path('skipped')}`,
      );
      expect(ran).toMatchObject({ code: 1, out: has('the key is longer than') });
      expect(
        readFileSync(sandbox.path('skipped'), 'utf8')
          .match(/(?<="key":")\w+/g)
          ?.sort(),
      ).toEqual(['far', 'long']);
      expect(await keysOfCluster(bulk)).toEqual({ '0 a': '1', '0 h': 'hash f=1' });
    }
  });

  it('I3 as a cluster is followed at all primaries, also while a slot moves', async () => {
    const [one, two] = await Promise.all([
      startRedis('--cluster-enabled', 'yes'),
      startRedis('--cluster-enabled', 'yes'),
    ]);
    await one.redis.call('CLUSTER', 'ADDSLOTSRANGE', 0, 8000);
    await two.redis.call('CLUSTER', 'ADDSLOTSRANGE', 8001, 16_383);
    const [, busPort = ''] = (await two.redis.config('GET', 'cluster-port')) as string[];
    await one.redis.call('CLUSTER', 'MEET', '127.0.0.1', two.port, busPort);
    for (const { redis } of [one, two])
      await until(
        async () => String(await redis.call('CLUSTER', 'INFO')).includes('cluster_state:ok'),
        'the cluster serves',
      );
    const both = new Cluster([{ host: '127.0.0.1', port: one.port }]);
    clients.push(both);
    await Promise.all(Array.from({ length: 50 }, (_, i) => both.set(`k${i}`, i)));
    await both.mset('{b}moved', 1, '{b}left', 1); // slot 3300
    const follower = start(`import ${one.url} --follow`);
    const expected = { ...(await keysOfRedis(one.redis, [0])), ...(await keysOfRedis(two.redis, [0])) };
    await untilEqual(expected);

    const [from, to] = (await Promise.all([one, two].map(({ redis }) => redis.call('CLUSTER', 'MYID')))) as [
      string,
      string,
    ];
    await two.redis.call('CLUSTER', 'SETSLOT', 3300, 'IMPORTING', from);
    await one.redis.call('CLUSTER', 'SETSLOT', 3300, 'MIGRATING', to);
    await one.redis.call('MIGRATE', '127.0.0.1', two.port, '{b}moved', 0, 60_000);
    await Promise.all([both.incr('{b}moved'), both.incr('{b}left'), both.del('k1')]);
    delete expected['0 k1'];
    await untilEqual({ ...expected, '0 {b}moved': '2', '0 {b}left': '2' });
    await run('promote --force --yes');
    expect((await follower.ended).code).toBe(0);
  });
});

// This test is last, because it changes the shared cluster's shards.
it.skipIf(!hasOldRedis())('an import adds shards for the size that Redis reports', async () => {
  const { url, redis } = await startRedis();
  await redis.eval("for i = 1, 400 do redis.call('SET', i, string.rep('v', 10000)) end", 0);
  await run('config set shards.splitBytes 1mb --yes');
  expect(await run(`import ${url}`)).toMatchObject({ code: 0, err: has('adding 3 shards') });
  expect([await quorate.dbsize(), bulk.shards.length]).toEqual([400, 6]);
});
