/** Tests `quorate assess`, and the way from real Redis and Valkey servers to Quorate and back. */
import { spawn, spawnSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { Running, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import * as backupAdapters from '../../../src/adapters/disk/backup/index.js';
import { createGrpcControlClient } from '../../../src/adapters/index.js';
import { ttyOfProcess } from '../../../src/cli/index.js';
import type { Assessment } from '../../../src/operations/assess.js';
import { testCluster, type TestCluster } from '../../../src/roots/testing.js';
import { connect } from '../../../src/roots/sdk.js';
import { hasRedis, NO_REDIS, PROGRAM } from '../../differential/servers.js';
import { AS_SERVER, hasOldRedis, NO_OLD_REDIS, OLD_PROGRAM } from '../../support/clients/old-redis.js';
import { TestAuthority } from '../../support/certificates.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';
import { compressibleText } from '../../support/compressible.js';
import { SAMPLE_COMMANDS } from '../../support/clients/sample-collections.js';

const VALKEY = process.env['QUORATE_TEST_VALKEY'] ?? 'valkey-server';
const hasValkey = (): boolean =>
  spawnSync(VALKEY, ['--version'], { encoding: 'utf8' }).stdout?.includes('v=9.') ?? false;
const NO_VALKEY =
  "Valkey 9 is not installed (set QUORATE_TEST_VALKEY to the path of conda-forge's valkey-server)";
const LATER_MS = 4_102_444_800_123;
const LIBRARY = "#!lua name=greetings\nredis.register_function('greet', function() return 'hello' end)";

const control = createGrpcControlClient();
const sandbox = new Sandbox();
const { monoMs, sleep } = ttyOfProcess();
afterAll(() => sandbox.close());

const run = (line: string): Promise<RanCommand> =>
  runCommand(line.split(' '), control, { monoMs, sleep }, { connect });
const has = (text: string): string => expect.stringContaining(text) as string;
const newDirectory = (): string => mkdtempSync(sandbox.path('redis-'));

async function startServer(
  program: string,
  settings = '',
  directory = newDirectory(),
): Promise<{ url: string; redis: Redis }> {
  const [port = 0, busPort = 0] = await freePorts(2);
  const words = `--port ${port} --cluster-port ${busPort} --bind 127.0.0.1 --dir ${directory} --repl-diskless-sync-delay 0 --sanitize-dump-payload yes ${settings}`;
  const server = new Running(spawn(program, [...words.trim().split(' '), '--save', ''], AS_SERVER));
  onTestFinished(async () => void (await server.kill()));
  await server.untilPrinted('Ready to accept connections');
  const redis = new Redis(port, '127.0.0.1');
  onTestFinished(() => redis.disconnect());
  return { url: `redis://127.0.0.1:${port}`, redis };
}

async function send(redis: Redis, lines: string): Promise<void> {
  for (const [name = '', ...words] of lines.split('|').map((line) => line.trim().split(' ')))
    await redis.call(name, ...words);
}

/** Reads everything with ordinary commands, so that the comparison doesn't depend on Quorate's RDB code. */
async function contentsOf(redis: Redis, hasFieldExpiry: boolean): Promise<Record<string, unknown>> {
  const text = (reply: unknown): unknown =>
    Array.isArray(reply) ? reply.map(text) : Buffer.isBuffer(reply) ? reply.toString('latin1') : reply;
  const ask = async (name: string, ...words: (string | Buffer | number)[]): Promise<unknown[]> =>
    text(await redis.callBuffer(name, ...words)) as unknown[];
  const readers: Record<string, (key: Buffer) => Promise<unknown>> = {
    string: (key) => ask('GET', key),
    list: (key) => ask('LRANGE', key, 0, -1),
    set: async (key) => ((await ask('SMEMBERS', key)) as string[]).sort(),
    zset: (key) => ask('ZRANGE', key, 0, -1, 'WITHSCORES'),
    async hash(key) {
      const fields = (await redis.hkeysBuffer(key)).sort((a, b) => a.compare(b));
      const times = hasFieldExpiry && (await ask('HPEXPIRETIME', key, 'FIELDS', fields.length, ...fields));
      return [text(fields), await ask('HMGET', key, ...fields), times];
    },
    // The layout of a stream's blocks may differ, and Quorate doesn't keep a consumer's active time.
    stream: async (key) =>
      JSON.parse(
        JSON.stringify(await ask('XINFO', 'STREAM', key, 'FULL', 'COUNT', 0)).replace(
          /"(radix-tree-\w+|active-time)",-?\d+/g,
          '0',
        ),
      ) as unknown,
  };
  const contents: Record<string, unknown> = { libraries: await ask('FUNCTION', 'LIST', 'WITHCODE') };
  for (let database = 15; database >= 0; database--) {
    await redis.select(database);
    for (const key of await redis.keysBuffer('*')) {
      const type = await redis.type(key);
      contents[`${database} ${key.toString('latin1')}`] = [
        type,
        await redis.pexpiretime(key),
        await readers[type]?.(key),
      ];
    }
  }
  return contents;
}

describe('export --format rdb', () => {
  let cluster: TestCluster;
  let quorate: Redis;
  beforeAll(async () => {
    cluster = await testCluster({ nodes: 1, shards: 3, deadline: '60s' });
    quorate = new Redis(cluster.redisUrl);
  });
  beforeEach(() => send(quorate, 'FLUSHALL|FUNCTION FLUSH'));
  afterAll(async () => {
    quorate.disconnect();
    await cluster.close();
  });
  const onCluster = (line: string): Promise<RanCommand> =>
    run(`${line} --endpoint ${cluster.endpoints[0]} --timeout 60s --yes`);

  const FIELDS = `HSET session a 1 b 2 c 3|HPEXPIREAT session ${LATER_MS} FIELDS 1 a|HPEXPIREAT session ${LATER_MS - 77} FIELDS 1 c
    |HPEXPIREAT long:hash ${LATER_MS} FIELDS 2 0 9998|PEXPIREAT session ${LATER_MS + 1}`;
  /** Redis 7.0 and the newest servers encode a stream value of this length differently. */
  const ODD_ENTRY = `XADD odd 1-1 f ${'x'.repeat(16_378)} g after`;
  const NEWER_STREAMS = 'XNACK jobs workers FAIL IDS 1 2-1|XADD once IDMP producer message * f v';
  const REDIS_8 = {
    program: PROGRAM,
    dialect: 'redis',
    isThere: hasRedis,
    reason: NO_REDIS,
  };
  const VALKEY_9 = { program: VALKEY, dialect: 'valkey', isThere: hasValkey, reason: NO_VALKEY };

  it.for([
    {
      program: OLD_PROGRAM,
      dialect: 'redis',
      isThere: hasOldRedis,
      reason: NO_OLD_REDIS,
      more: 'PING',
      header: 'REDIS0010',
    },
    { ...REDIS_8, more: FIELDS, header: 'REDIS0012' },
    { ...REDIS_8, more: `${FIELDS}|${NEWER_STREAMS}|${ODD_ENTRY}`, header: 'REDIS0014' },
    { ...VALKEY_9, more: `${FIELDS}|${ODD_ENTRY}`, header: 'VALKEY080' },
  ])(
    'every type returns to $dialect unchanged, in a $header file',
    async ({ program, dialect, isThere, reason, more, header }, context) => {
      if (!isThere()) context.skip(reason);
      const { url, redis } = await startServer(program);
      const numbers = Array.from({ length: 10_000 }, (_, i) => i).join(' ');
      for (const [name = '', ...words] of SAMPLE_COMMANDS) await redis.call(name, ...words);
      await redis.set(Buffer.of(0xff, 13, 10), Buffer.of(0, 0x80));
      await redis.set('', '');
      await redis.call('FUNCTION', 'LOAD', LIBRARY);
      await send(
        redis,
        `SET counter -12 PXAT ${LATER_MS}|SETBIT bits 3000000 1|PFADD sparse a b c|PFADD dense ${numbers}
      |GEOADD places 13.361389 38.115556 Palermo 15.087269 37.502669 Catania|PEXPIREAT places ${LATER_MS}
      |RPUSH long:list ${numbers} ${'y'.repeat(300_000)} end|HSET long:hash ${numbers}|ZADD long:zset ${numbers}|SADD long:set ${numbers}
      |XADD jobs 1-1 f v|XADD jobs 2-1 g ${'z'.repeat(300_000)}|XADD jobs 3-1 f w|XADD jobs 4-1 f x|XGROUP CREATE jobs workers 0
      |XREADGROUP GROUP workers one COUNT 2 STREAMS jobs >|XREADGROUP GROUP workers two COUNT 1 STREAMS jobs >|XDEL jobs 1-1
      |XGROUP CREATECONSUMER jobs workers idle|XGROUP CREATE unused waiting $ MKSTREAM
      |SELECT 3|SET counter 3|SELECT 15|SADD last a|PEXPIREAT last ${LATER_MS}|SELECT 0|${more}`,
      );
      expect(await run(`assess ${url}`)).toMatchObject({ code: 0, out: has('the workload fits') });
      expect(await onCluster(`import ${url}`)).toMatchObject({ code: 0 });

      const directory = newDirectory();
      expect(await onCluster(`export ${directory}/dump.rdb --format rdb --for ${dialect}`)).toMatchObject({
        code: 0,
        out: has('1 function library'),
      });
      expect(readdirSync(directory)).toEqual(['dump.rdb']);
      expect(readFileSync(`${directory}/dump.rdb`).toString('latin1', 0, 9)).toBe(header);
      const { redis: back } = await startServer(program, '', directory);
      expect(await contentsOf(back, program !== OLD_PROGRAM)).toEqual(
        await contentsOf(redis, program !== OLD_PROGRAM),
      );
      expect([await back.call('FCALL', 'greet', 0), await back.pfcount('dense')]).toEqual([
        'hello',
        await redis.pfcount('dense'),
      ]);
    },
  );

  it("rejects a key that the format can't represent, and leaves an older file as it was", async () => {
    await send(quorate, 'SET plain 1|XADD once IDMP producer message * f v');
    const directory = newDirectory();
    const file = `${directory}/dump.rdb`;
    writeFileSync(file, 'older');
    const rejected = { code: 3, out: '', err: has("the key once in database 0 can't be exported") };
    expect(await onCluster(`export ${file} --format rdb --for valkey`)).toMatchObject(rejected);
    expect(await onCluster('export --format rdb --for valkey')).toMatchObject(rejected);
    expect([readdirSync(directory), readFileSync(file, 'utf8')]).toEqual([['dump.rdb'], 'older']);
    const { out } = await onCluster(`export ${file} --format rdb --for valkey --prefix pl --json`);
    expect(JSON.parse(out)).toMatchObject({ keys: 1, rdbVersion: 10, bytes: readFileSync(file).length });
    for (const flags of ['--format rdb', '--for redis', '--scan --rate 1mb', '--scan --format rdb'])
      expect((await onCluster(`export ${flags}`)).code).toBe(2);
  });

  it('encrypts its temporary backup, and also removes what that writes after Ctrl-C', async () => {
    await quorate.call('FUNCTION', 'LOAD', LIBRARY);
    const directory = newDirectory();
    let interrupt = (): void => undefined;
    let meta = '';
    const openStore: typeof backupAdapters.openStore = async (target) => {
      const store = await backupAdapters.openStore(target);
      const write = store.write.bind(store);
      store.write = async (name, chunks) => {
        if (!name.endsWith('meta')) return write(name, chunks);
        interrupt();
        await ran;
        await write(name, chunks);
        meta = readFileSync(`${target}/${name}`, 'latin1');
      };
      return store;
    };
    const ran = runCommand(
      `export ${directory}/dump.rdb --format rdb --for redis --endpoint ${cluster.endpoints[0]} --timeout 60s`.split(
        ' ',
      ),
      control,
      { monoMs, sleep, onInterrupt: (listener) => ((interrupt = listener), () => undefined) },
      { loadBackupAdapters: () => Promise.resolve({ ...backupAdapters, openStore }) },
    );
    expect((await ran).err).toContain('interrupted');
    await expect.poll(() => meta).not.toBe('');
    expect(meta).not.toContain('greetings');
    await expect.poll(() => readdirSync(directory)).toEqual([]);
  });
});

describe('assess', () => {
  beforeEach((context) => {
    if (!hasOldRedis()) context.skip(NO_OLD_REDIS);
  });
  const assess = async (words: string): Promise<Assessment & { next: string[] }> => {
    const { code, out, err } = await run(`assess ${words} --json`);
    expect(out + err).not.toContain('sesame');
    const report = JSON.parse(out) as Assessment & { next: string[] };
    expect(code).toBe(report.verdict === 'fits' ? 0 : 1);
    return report;
  };
  const summaryOf = ({ concerns }: Assessment): string[] =>
    concerns.map(({ severity, limit, examples }) => `${severity} ${limit ?? '-'} ${examples.join()}`);

  it('names unsupported commands and types, and keys beyond a limit, without changing the server', async (context) => {
    if (!hasRedis()) context.skip(NO_REDIS);
    const { url, redis } = await startServer(
      PROGRAM,
      '--databases 20 --maxmemory 1gb --maxmemory-policy allkeys-lfu --notify-keyspace-events Ex',
    );
    await send(
      redis,
      'ARSET cells 0 sesame|SELECT 1|SETRANGE wide 13000000 sesame|SELECT 17|SET far sesame|REPLICAOF NO ONE',
    );
    const state = async (): Promise<unknown> => [
      /rdb_changes.*/.exec(await redis.info())?.[0],
      await redis.object('FREQ', 'far'),
    ];
    await redis.config('SET', 'lfu-decay-time', 0);
    const before = await state();
    const report = await assess(url);
    expect(summaryOf(report)).toEqual([
      'blocker - ARSET',
      'blocker - cells',
      'blocker value_bytes wide in database 1',
      'blocker - database 17',
      'warning - REPLICAOF',
    ]);
    expect(report).toMatchObject({
      verdict: 'needs changes',
      keys: 3,
      sizing: { nodes: 3 },
      settings: { 'eviction.policy': 'lfu', 'notify.keyspaceEvents': 'xE' },
    });
    expect((await run(`assess ${url}`)).out).toContain('or raise limits.valueBytesMax');
    expect(await state()).toEqual(before);
    expect(await redis.info('commandstats')).not.toMatch(/cmdstat_(monitor|get|dump|keys|psync):/);
    await redis.config('SET', 'maxmemory-policy', 'volatile-random');
    const { concerns, settings } = await assess(url);
    expect(settings).toMatchObject({ 'eviction.policy': 'volatile-lru' });
    expect(concerns.map(({ what }) => what).join()).toContain("volatile-random isn't supported");
  });

  it('predicts the memory of compressed strings from a bounded part of them', async (context) => {
    if (!hasRedis()) context.skip(NO_REDIS);
    const { url, redis } = await startServer(PROGRAM);
    await using cluster = await testCluster({ nodes: 1, deadline: '60s' });
    const quorate = new Redis(cluster.redisUrl);
    onTestFinished(() => quorate.disconnect());
    let [plainBytes, storedBytes] = [0, 0];
    for (let i = 0; i < 600; i++) {
      const length = i === 1 ? 3_000_000 : i % 3 === 0 ? 2000 : 100_000;
      const value = i % 10 === 0 ? randomBytes(length) : compressibleText(i, length);
      await Promise.all([redis.set(`page:${i}`, value), quorate.set(`page:${i}`, value)]);
      plainBytes += length;
      storedBytes += Number(await quorate.memory('USAGE', `page:${i}`));
    }
    const { sizing, compressionSavedBytes } = await assess(url);
    expect(Math.abs(sizing.dataBytes / storedBytes - 1)).toBeLessThan(0.15);
    expect((sizing.dataBytes + compressionSavedBytes) / plainBytes).toBeCloseTo(1, 1);
    const sentBytes = Number(/total_net_output_bytes:(\d+)/.exec(await redis.info('stats'))?.[1]);
    expect(sentBytes).toBeLessThan(17 * 1024 * 1024);
    expect((await run(`assess ${url}`)).out).toContain('compression: that is a prediction');

    await redis.call('ACL', 'SETUSER', 'default', '-getrange');
    const denied = await assess(url);
    expect(denied).toMatchObject({ verdict: 'fits', compressionSavedBytes: 0 });
    expect(denied.concerns.map(({ what }) => what).join()).toContain('GETRANGE is rejected');
  });

  it('works over TLS with the documented permissions, samples few keys, and says what it was denied', async () => {
    const { ca = '', cert = '', key = '' } = await (await TestAuthority.create()).issue(['127.0.0.1']);
    for (const [name, text] of Object.entries({ ca, cert, key, secret: 'sesame\n' }))
      writeFileSync(sandbox.path(name), text);
    const [port] = await freePorts(1);
    const { redis } = await startServer(
      OLD_PROGRAM,
      `--tls-port ${port} --tls-auth-clients no --tls-cert-file ${sandbox.path('cert')} --tls-key-file ${sandbox.path('key')}`,
    );
    const [user = ''] =
      /^ACL SETUSER assessor .*$/m.exec(readFileSync('docs/guides/migration.md', 'utf8')) ?? [];
    await redis.call('ACL', ...user.replace('PASSWORD', 'sesame').split(' ').slice(1));
    await redis.call('FUNCTION', 'LOAD', LIBRARY);
    await redis.eval("for i = 1, 1000 do redis.call('HSET', i, 'f', string.rep('sesame', 200)) end", 0);
    await redis.slowlog('RESET');
    const source = `rediss://assessor@127.0.0.1:${port} --source-password-file ${sandbox.path('secret')} --source-tls-ca ${sandbox.path('ca')}`;
    const report = await assess(`${source} --sample 150`);
    expect(report).toMatchObject({ verdict: 'fits', keys: 1000, sampledTypes: { hash: 150 }, concerns: [] });
    expect(Math.round(report.sizing.dataBytes / 1_500_000)).toBe(1);
    expect(report.next).toContain(`quorate import ${source} --follow`);
    expect(await redis.info('commandstats')).toContain('cmdstat_type:calls=150,');
    for (const denied of ['-memory', '-type', '-scan']) {
      await redis.call('ACL', 'SETUSER', 'assessor', denied);
      expect(await assess(`${source} --sample 10`)).toMatchObject({ verdict: 'unknown', keys: 1000 });
    }
    expect((await run(`assess ${source} --monitor 1s`)).out).toContain('MONITOR is rejected');
  });

  it("doesn't print a password that the server quotes", async () => {
    const { url } = await startServer(OLD_PROGRAM, '--rename-command AUTH login');
    writeFileSync(sandbox.path('secret'), 'sesame');
    const { code, err } = await run(`assess ${url} --source-password-file ${sandbox.path('secret')}`);
    expect([code, err.includes('sesame')]).toEqual([3, false]);
  });

  it('covers all primaries of a cluster, and checks live commands if asked', async () => {
    const [one, two] = await Promise.all([
      startServer(OLD_PROGRAM, '--cluster-enabled yes'),
      startServer(OLD_PROGRAM, '--cluster-enabled yes'),
    ]);
    const [, busPort = ''] = (await two.redis.config('GET', 'cluster-port')) as string[];
    await send(two.redis, 'CLUSTER ADDSLOTSRANGE 8001 16383');
    await send(
      one.redis,
      `CLUSTER ADDSLOTSRANGE 0 8000|CLUSTER MEET 127.0.0.1 ${two.redis.options.port} ${busPort}`,
    );
    for (const { redis } of [one, two])
      await until(
        async () => String(await redis.call('CLUSTER', 'INFO')).includes('cluster_state:ok'),
        'the cluster serves',
      );
    await Promise.all([one.redis.set('b', 'sesame'), two.redis.set('a', 'sesame')]);
    expect(await assess(one.url)).toMatchObject({
      verdict: 'fits',
      servers: [{}, {}],
      keys: 2,
      sizing: { dataBytes: 46 },
    });

    // Every escape must be decoded for the digest to match.
    const script = `return sesame "\\ é\t\n`;
    const expected = `blocker - script ${createHash('sha1').update(script).digest('hex')}`;
    const timer = setInterval(() => void two.redis.eval(script, 0).catch(() => undefined), 20);
    onTestFinished(() => clearInterval(timer));
    await until(
      async () => summaryOf(await assess(`${one.url} --monitor 200ms`)).includes(expected),
      'the script is seen',
    );
  });
});
