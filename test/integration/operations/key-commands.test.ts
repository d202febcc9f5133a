/**
 * `quorate get`, `set`, `del`, `scan`, `watch` and `explain`, against one cluster in this process. The program itself runs
 * only where pipes and signals matter.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';

import { createGrpcControlClient } from '../../../src/adapters/index.js';
import type { Explanation } from '../../../src/operations/explain.js';
import type { Tty } from '../../../src/cli/index.js';
import type { TestCluster } from '../../../src/roots/testing.js';
import { connect, type CacheClient } from '../../../src/roots/sdk.js';
import { runCommand } from '../../support/clients/command-line.js';
import { stableTestCluster } from '../../support/processes/stable-leaders.js';
import { Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { fillerOf } from '../../support/filler.js';

const PATIENT = { deadline: '60s' } as const;
const EVENTS_MAX = 2000;
const TERMINAL = { width: 80 };

const control = createGrpcControlClient();
const sandbox = new Sandbox();
let cluster: TestCluster;
let cache: CacheClient;

beforeAll(async () => {
  cluster = await stableTestCluster({
    ...PATIENT,
    shards: 4,
    settings: { internal: { feedEventsMax: EVENTS_MAX } },
  });
  cache = await cluster.connect(PATIENT);
});
afterAll(async () => {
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
const run = (line: string, tty: Partial<Tty> = {}) => runCommand(wordsOf(line), control, tty, { connect });
const out = async (line: string, tty?: Partial<Tty>): Promise<string> => (await run(line, tty)).out;
const json = async (line: string): Promise<unknown> => JSON.parse(await out(`${line} --json`));
const explained = (key: string) => json(`explain ${key}`) as Promise<Explanation>;
/** Runs a line of bash in which `"$@"` is the program. */
const inShell = (script: string, line: string) =>
  sandbox.start(wordsOf(line), { wrap: ['bash', '-o', 'pipefail', '-c', script, 'bash'] }).ended;

it("an SDK client's name appears in the client list and in the slow log", async () => {
  const setThreshold = async (micros: number): Promise<void> => {
    for (const { redisUrl } of cluster.nodes) {
      const redis = new Redis(redisUrl);
      await redis.config('SET', 'slowlog-log-slower-than', micros).finally(() => redis.disconnect());
    }
  };
  await setThreshold(0);
  const named = await connect(`quorate://${cluster.endpoints.join(',')}?name=checkout-1`, PATIENT);
  try {
    await named.set('named', 'hello');
    expect(await out('clients')).toMatch(/grpc .* checkout-1$/m);
    expect(await out('slowlog')).toMatch(/grpc .* checkout-1 +set/im);
  } finally {
    await named.close();
    await setThreshold(10_000);
  }
});

describe('get, set and del', () => {
  it('write conditionally, and exit with 1 if the condition fails', async () => {
    expect(await run('get a')).toMatchObject({ code: 1, out: '' });
    expect(await run('set a 1 --if-present')).toEqual({
      code: 1,
      out: '',
      err: 'nothing was written: a does not exist\n',
    });
    const { version } = (await json('set a 1 --if-absent --ttl 1d')) as { version: number };
    expect(await json('set a 2 --if-absent')).toEqual({ key: 'a', applied: false, version });
    expect((await run(`set a 3 --if-version ${version} --keep-ttl`)).code).toBe(0);
    expect(await json('get a')).toMatchObject({
      found: true,
      value: '3',
      ttlMs: expect.any(Number) as number,
    });
    expect((await run(`del a --if-version ${version}`)).code).toBe(1);
    expect(await run('del a absent')).toEqual({ code: 0, out: 'deleted 1 key\n', err: '' });
    expect(await json('get a')).toEqual({ key: 'a', found: false });
  });

  it.each([
    'set a',
    'set a 1 --ttl 0',
    'set a 1 --ttl 1m --keep-ttl',
    'del',
    'del a --prefix a',
    'del --prefix= --yes',
    'del a b --if-version 1',
    'watch --from here',
  ])('`%s` is a usage error', async (line) => {
    expect(await run(line)).toMatchObject({
      code: 2,
      out: '',
      err: expect.stringContaining('next: ') as string,
    });
  });

  it('all bytes pass through pipes unchanged, and a full disk is a failure', async () => {
    const bytes = Buffer.from(Uint8Array.from({ length: 500_000 }, (_, i) => i * 7));
    writeFileSync(sandbox.path('in'), bytes);
    expect(await inShell('cat in | "$@"', 'set bytes')).toMatchObject({ code: 0, err: '' });
    expect(await inShell('"$@" | cat > out', 'get bytes')).toMatchObject({ code: 0, err: '' });
    expect(readFileSync(sandbox.path('out')).equals(bytes)).toBe(true);
    expect(await inShell('"$@" | head -c 1', 'get bytes')).toEqual({ code: 0, out: '\0', err: '' });
    expect((await inShell('"$@" > /dev/full', 'get bytes')).code).toBe(1);
  });

  it('the program waits for a full pipe before it exits, unless the reader leaves', async () => {
    const toFullPipe = '(head -c 65536 /dev/zero; "$@") | ';
    const slowReader = 'sleep 2'; // how long the pipe stays full
    const [read, left] = await Promise.all([
      inShell(`${toFullPipe}(${slowReader}; tail -c +65537)`, 'get --help'),
      inShell(`${toFullPipe}${slowReader}`, 'get --help'),
    ]);
    expect(read.out).toContain('--raw');
    expect(left).toMatchObject({ code: 0, err: '' });
  });

  it.each([
    ['two\nlines é', 'two\nlines é\n'],
    ['\x1b[2J"\\\u009b\u202e', '"\\x1b[2J\\"\\\\\\xc2\\x9b\\xe2\\x80\\xae"\n'],
    [Uint8Array.of(0xff, 0x51, 0x0a), '"\\xffQ\\n"\n'],
  ])('a terminal gets %j as %j', async (value, shown) => {
    await cache.set('shown', value);
    expect(await out('get shown', TERMINAL)).toBe(shown);
  });

  it('the entry of a namespace is printed as its value', async () => {
    const long = { text: 'x'.repeat(2000) };
    await cache.namespace('packed', { codec: 'msgpack', compressOver: 100 }).set('1', long);
    await cache.namespace('rich', { codec: 'structured' }).set('1', new Map([[1n, new Date(0)]]));
    expect(await out('get packed:1')).toBe(JSON.stringify(long));
    expect(await out('get rich:1')).toBe('Map(1) { 1n => 1970-01-01T00:00:00.000Z }');
    const stored = Buffer.from((await cache.get('packed:1', { as: 'raw' })) ?? []);
    expect(await json('get packed:1 --raw')).toMatchObject({ valueBase64: stored.toString('base64') });
    expect(await out('explain packed:1')).toMatch(/^codec +msgpack, compressed$/m);
  });

  it('del --prefix shows what it would delete, and requires confirmation', async () => {
    await cache.setMany(['old:1', 'old:2', 'older'].map((key) => [key, 'x']));
    expect((await run('del --prefix old:')).code).toBe(3);
    const declined = await run('del --prefix old:', { ask: () => Promise.resolve('n') });
    expect([declined.code, declined.err]).toEqual([
      3,
      expect.stringContaining('2 keys with this prefix\n  old:1\n'),
    ]);
    expect(await out('del --prefix old:', { ask: () => Promise.resolve('y') })).toBe('deleted 2 keys\n');
    expect(await out('scan --prefix old')).toBe('older\n');
  });
});

describe('scan and watch', () => {
  it('scan prints a line for each key, in order and by pages', async () => {
    await cache.setMany(['s:b', 's:a', 's:c\nd', Buffer.from('s:\xff', 'latin1')].map((key) => [key, 'x']));
    expect(await out('scan --prefix s:')).toBe('s:a\ns:b\n"s:c\\nd"\n"s:\\xff"\n');
    expect(await out('scan --prefix s: --after s:a --limit 1')).toBe('s:b\n');
    expect(await out('scan --prefix s: --after s:b --json')).toBe(
      '{"key":"s:c\\nd"}\n{"keyBase64":"czr/"}\n',
    );
  });

  it('scan takes a range and a direction, with and without an ordered rule', async () => {
    await cache.setMany([...'abcde'].map((name) => [`range:${name}`, 'x']));
    const scan = 'scan --start range:b --end range:e --descending';
    expect(await out(scan)).toBe('range:d\nrange:c\nrange:b\n');
    expect(await out('rules set range:* --ordered --redeliver --yes')).toBe(
      "set 'range:*' --redeliver --ordered\n",
    );
    await until(
      async () => /INDEX[^]*range:.*active\n/.test(await out('rules list')),
      'the keys are indexed',
    );
    expect(await out(`${scan} --after range:d`)).toBe('range:c\nrange:b\n');
    await out('rules remove range:*');
  });

  it('watch prints its position after Ctrl-C, and another watch resumes exactly there', async () => {
    const watching = sandbox.start(wordsOf('watch --prefix w: --values'));
    await until(() => watching.err.includes('watching'), 'the watch has begun');
    const { version } = await cache.set('w:1', 'one');
    await watching.untilPrinted('\n');
    const { code, out: first, err } = await watching.kill('SIGINT');
    expect([code, first]).toEqual([0, `set      w:1  version ${version}  one\n`]);
    await cache.delete('w:1');
    const lines = await out(`watch --prefix w: --limit 1 --json --from ${/--from (\S+)/.exec(err)?.[1]}`);
    expect(
      lines
        .trim()
        .split('\n')
        .map((line) => JSON.parse(line) as unknown),
    ).toMatchObject([
      { type: 'deleted', key: 'w:1' },
      { type: 'end', position: expect.stringMatching(/^1_/) as string },
    ]);
  });

  it('watch exits when its reader is gone', async () => {
    await cache.set('piped', 'x');
    const watching = sandbox.start(wordsOf('watch piped --from oldest'));
    watching.process.stdout?.destroy();
    const { code, err } = await watching.ended;
    expect([code, err.replace('watching; press Ctrl-C to stop\n', '')]).toEqual([0, '']);
  });
});

describe('explain', () => {
  it('shows location, version, TTL, size and rules', async () => {
    await run('rules set here:* --evict never --yes');
    await run('rules set there:* --evict never --yes');
    const { version } = await cache.set('here:{foo}', 'four');
    const { leader, replicas, ...rest } = await explained('here:{foo}');
    const place = { slot: 12182, shard: cluster.shardOf('foo') };
    expect(rest).toMatchObject({
      ...place,
      version,
      ttlMs: null,
      bytes: 4,
      rules: [{ pattern: 'here:*' }],
      notes: [],
    });
    expect(replicas).toEqual(cluster.nodes.map(({ id, endpoint }) => ({ node: id, address: endpoint })));
    expect(replicas).toContainEqual(leader);
  });

  it("shows a collection's type and size, which get and watch name too", async () => {
    const elements = await cache.list('queue').pushRight(Array.from({ length: 200 }, String));
    await cache.touch('queue', '1d');
    const usage = await cache.call<number>('MEMORY', 'USAGE', 'queue');
    expect(await explained('queue')).toMatchObject({
      state: 'present',
      type: 'list',
      elements,
      bytes: usage - 'queue'.length - 16,
      version: (await cache.setIfAbsent('queue', '')).version,
      ttlMs: expect.any(Number) as number,
    });
    expect(await out('explain queue')).toMatch(/^type +list with 200 elements$/m);
    for (const line of ['get queue', 'get queue --raw'])
      expect(await run(line)).toMatchObject({
        code: 1,
        out: '',
        err: expect.stringMatching(/is a list with 200 elements[^]*LRANGE queue 0 99/) as string,
      });
    expect(await out('watch queue --from oldest --values --limit 1')).toMatch(
      /^set +queue {2}version \d+ {2}\(rpush\)\n$/,
    );
  });

  it('names the client that deleted a key, on any node', async () => {
    const redis = new Redis(cluster.nodes[2]?.redisUrl ?? '');
    await redis.set('gone', 'x');
    await redis.unlink('gone');
    const address = `127.0.0.1:${redis.stream.localPort}`;
    redis.disconnect();
    expect((await explained('gone')).gone).toMatchObject({
      cause: 'deleted',
      requests: [{ user: 'default', address, protocol: 'resp', command: 'unlink', node: 3 }],
    });
  });

  it('reports that a key expired or was evicted', async () => {
    await cache.set('brief', 'x', { ttl: 1 });
    await until(async () => !(await cache.has('brief')), 'the key has expired');
    expect(await out('explain brief')).toMatch(/^state +absent: expired/m);
    const watch = cache.watch({ prefix: 'full:' });
    await watch.ready();
    await cache.setMany(Array.from({ length: 40 }, (_, i) => [`full:${i}`, fillerOf(100_000)]));
    await run('rules set full:* --max-memory 1mb --evict lru --yes');
    for await (const event of watch) {
      if (event.type !== 'evicted') continue;
      expect((await explained(event.key)).gone).toMatchObject({ cause: 'evicted', version: event.version });
      expect(await out(`explain ${event.key}`)).toMatch(
        /^state +absent: evicted to free memory \d+ s ago, at version/m,
      );
      // These writes push the eviction out of the change feed.
      await cache.setMany(Array.from({ length: EVENTS_MAX + 1 }, (_, i) => [`{${event.key}}${i}`, '']));
      expect((await explained(event.key)).gone).toMatchObject({
        cause: 'evicted',
        version: null,
        ageMs: expect.any(Number) as number,
      });
      break;
    }
  });

  it('shows which tag invalidated an entry, how, and by which client', async () => {
    await cache.namespace('rows').set('1', 'row', { tags: ['a', 'b'], ttl: '1h', staleIfError: '1h' });
    expect(await out('explain rows:1')).toMatch(
      /^state +present\n[^]*^fresh +for another .*\ntags +a: valid\n +b: valid/m,
    );
    await cache.invalidateTag('a', { soft: true });
    expect(await out('explain rows:1')).toMatch(/^state +invalidated \(soft\) by tag a:/m);
    expect(await run('get rows:1')).toEqual({ code: 0, out: 'row', err: 'this value is stale\n' });
    await cache.invalidateTag('b');
    // This recreates the marker.
    await cache.namespace('rows').set('{rows:1}', 'other', { tags: ['b'] });
    expect(await out('explain rows:1')).toMatch(
      /\(hard\) by tag b:[^]*tracks this tag: deleted.*\n +requested by user default .*del over grpc/,
    );
    expect(await run('get rows:1')).toMatchObject({ code: 1, out: '' });
  });

  it("shows a loader's lease", async () => {
    const seen = await cache.getOrLoad('loaded', () => out('explain loaded'), { loadTimeout: '5m' });
    expect(seen).toMatch(/^state +a loader's lease/m);
  });

  it('reports "never seen" only while the shard still has all its changes', async () => {
    await cache.set('{busy}early', 'x');
    await cache.delete('{busy}early');
    expect((await explained('{busy}never')).gone?.cause).toBe('never_seen');
    // The keys differ, because the SDK can't retry a write while a later write to its key is in flight.
    await cache.setMany(Array.from({ length: EVENTS_MAX }, (_, i) => [`{busy}${i}`, 'x']));
    for (const key of ['{busy}early', '{busy}never'])
      expect(await out(`explain ${key}`)).toContain(`not found in its shard's last ${EVENTS_MAX} changes`);
  });

  it('distinguishes a cleared key from one that was deleted earlier', async () => {
    await cache.setMany(['cleared', 'deleted'].map((key) => [key, 'x']));
    await cache.delete('deleted');
    await cache.clear({ locks: true });
    const { gone } = await explained('cleared');
    expect([gone?.cause, gone?.existed, gone?.requests?.[0]?.command]).toEqual(['cleared', true, 'flushdb']);
    expect((await explained('deleted')).gone?.cause).toBe('deleted');
  });

  it('reports which node was unreachable', async () => {
    await cache.set('last', 'x');
    await cache.delete('last');
    await cluster.stop(3);
    await cluster.ready();
    const { gone, notes } = await explained('last');
    expect([gone?.cause, notes]).toEqual(['deleted', [expect.stringContaining("node 3's recent deletes")]]);
  });
});
