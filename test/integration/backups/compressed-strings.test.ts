/** Backups, restores, exports, imports and standbys of compressed strings, with real nodes. */
import { spawn } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { Running, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { createGrpcControlClient } from '../../../src/adapters/index.js';
import { ttyOfProcess, type Tty } from '../../../src/cli/index.js';
import { connect } from '../../../src/roots/sdk.js';
import { testCluster, type TestCluster, type TestClusterOptions } from '../../../src/roots/testing.js';
import { hasRedis, NO_REDIS, PROGRAM } from '../../differential/servers.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';
import { AS_SERVER } from '../../support/clients/old-redis.js';
import { compressibleText, formOf } from '../../support/compressible.js';

const MIB = 1024 * 1024;
const PAGES = new Map(
  [2000, 200_000, 3_000_000].map((length) => [`page:${length}`, compressibleText(length, length)]),
);
const LATER_MS = 4_102_444_800_123;

const control = createGrpcControlClient();
const sandbox = new Sandbox();
const { monoMs, sleep } = ttyOfProcess();
afterAll(() => sandbox.close());

const newDirectory = (): string => mkdtempSync(sandbox.path('copy-'));
const digestOf = (text: string | null): string | null =>
  text && createHash('sha1').update(text).digest('hex');

interface Node {
  readonly cluster: TestCluster;
  readonly redis: Redis;
  readonly attempt: (line: string, tty?: Partial<Tty>) => Promise<RanCommand>;
  /** Runs a command that must succeed, and returns its output. */
  readonly run: (line: string) => Promise<string>;
}

async function startNode(settings: TestClusterOptions['settings'] = {}): Promise<Node> {
  const cluster = await testCluster({ nodes: 1, shards: 2, deadline: '60s', settings });
  const redis = new Redis(cluster.redisUrl);
  onTestFinished(() => {
    redis.disconnect();
    return cluster.close();
  });
  const attempt: Node['attempt'] = (line, tty) => {
    const words = `${line} --endpoint ${cluster.endpoints[0]} --timeout 60s`.split(' ');
    return runCommand(words, control, { monoMs, sleep, ...tty }, { connect });
  };
  const run: Node['run'] = async (line) => {
    const { code, out, err } = await attempt(line);
    expect(code, `${line}: ${err}`).toBe(0);
    return out;
  };
  return { cluster, redis, attempt, run };
}

async function startRedis(directory: string): Promise<{ url: string; redis: Redis }> {
  const [port = 0] = await freePorts(1);
  const words = `--port ${port} --bind 127.0.0.1 --dir ${directory} --repl-diskless-sync-delay 0`.split(' ');
  const server = new Running(spawn(PROGRAM, [...words, '--save', ''], AS_SERVER));
  onTestFinished(async () => void (await server.kill()));
  await server.untilPrinted('Ready to accept connections');
  const redis = new Redis(port, '127.0.0.1');
  onTestFinished(() => redis.disconnect());
  return { url: `redis://127.0.0.1:${port}`, redis };
}

async function write(redis: Redis, pages = PAGES): Promise<void> {
  for (const [key, text] of pages) await redis.set(key, text, 'PXAT', LATER_MS);
}

async function expectPages(redis: Redis, form: 'compressed' | 'plain' | 'any', pages = PAGES): Promise<void> {
  for (const [key, text] of pages) {
    expect([key, digestOf(await redis.get(key))]).toEqual([key, digestOf(text)]);
    expect(await redis.pexpiretime(key)).toBe(LATER_MS);
    if (form !== 'any') expect([key, await formOf(redis, key)]).toEqual([key, form]);
  }
}

function renamed(prefix: string): Map<string, string> {
  return new Map(Array.from(PAGES, ([key, text]) => [key.replace('page:', prefix), text]));
}

describe('a restore', () => {
  it('keeps strings compressed, whether they come from a checkpoint or from the log of an archive', async () => {
    const [source, target] = [await startNode(), await startNode()];
    const directory = newDirectory();
    await write(source.redis);
    let interrupt = (): void => undefined;
    const archiving = source.attempt(`backup archive ${directory} --interval 1s`, {
      onInterrupt: (listener) => ((interrupt = listener), () => undefined),
    });
    const lastCutMs = async (): Promise<number> => {
      const { out } = await runCommand(['backup', 'list', directory, '--json'], control);
      return Number(/"lastCutMs": ?(\d+)/.exec(out)?.[1] ?? 0);
    };
    await until(async () => (await lastCutMs()) > 0, 'the archive has begun');
    await write(source.redis, renamed('later:'));
    await source.redis.mset('{m}long', compressibleText(1, 5000), '{m}short', 'x');
    const writtenMs = source.cluster.clock.now();
    await until(async () => (await lastCutMs()) > writtenMs + 1000, 'the archive has the writes');
    interrupt();
    await archiving;

    expect(await runCommand(['backup', 'verify', directory], control)).toMatchObject({ code: 0 });
    await target.run(`restore ${directory} --at ${new Date(await lastCutMs()).toISOString()}`);
    await expectPages(target.redis, 'compressed');
    await expectPages(target.redis, 'compressed', renamed('later:'));
    expect(await target.redis.mget('{m}long', '{m}short')).toEqual([compressibleText(1, 5000), 'x']);
    await target.run(`restore ${directory} --prefix page: --into copy:`);
    await expectPages(target.redis, 'compressed', renamed('copy:'));
  });

  it('and an export read cold strings from an encrypted node and an encrypted backup', async () => {
    const directory = newDirectory();
    const keyFile = `${directory}/key`;
    writeFileSync(keyFile, randomBytes(32).toString('hex'), { mode: 0o600 });
    const settings = { encryption: { keyFile } };
    const [source, target] = [await startNode(settings), await startNode(settings)];
    await source.run('rules set page:* --max-memory 1kb --max-disk 1gb');
    await write(source.redis);
    const coldKeys = async ({ run }: Node): Promise<number> =>
      Number(/"coldKeys": ?(\d+)/.exec(await run('rules list --json'))?.[1]);
    await until(async () => (await coldKeys(source)) >= 2, 'the long strings are cold');
    await source.run(`backup create ${directory}/backups --key-file ${keyFile}`);
    await target.run(`restore ${directory}/backups --key-file ${keyFile}`);
    await until(async () => (await coldKeys(target)) >= 2, 'the restored strings are cold');
    await target.run(`export ${directory}/keys`);
    const exported = readFileSync(`${directory}/keys`, 'utf8');
    for (const text of PAGES.values()) expect(exported.includes(`"value":"${text}"`)).toBe(true);
    await expectPages(target.redis, 'compressed');
  });

  it('stores strings plain under a rule of the backup or of the cluster that turns compression off', async () => {
    const [source, target] = [await startNode(), await startNode()];
    const directory = newDirectory();
    for (const prefix of ['page:', 'old:', 'new:']) await write(source.redis, renamed(prefix));
    await source.run('rules set old:* --compress off');
    await target.run('rules set new:* --compress off');
    await source.run(`backup create ${directory}`);
    await target.run(`restore ${directory}`);
    await target.run(`restore ${directory} --prefix page: --into new:copy:`);
    await expectPages(target.redis, 'compressed');
    for (const prefix of ['old:', 'new:', 'new:copy:'])
      await expectPages(target.redis, 'plain', renamed(prefix));
  });

  it('finds and renews the tags of compressed values', async () => {
    const [source, target] = [await startNode(), await startNode()];
    const directory = newDirectory();
    const cache = await source.cluster.connect();
    for (const [key, text] of PAGES) await cache.namespace('cart').set(key, text, { tags: [key] });
    await source.run(`backup create ${directory}/backups`);
    await source.run(`export ${directory}/keys --prefix cart:`);
    const expectCarts = async ({ cluster, redis }: Node): Promise<void> => {
      const client = await cluster.connect();
      for (const [key, text] of PAGES) {
        expect(digestOf((await client.namespace<string>('cart').get(key)) ?? null)).toBe(digestOf(text));
        expect(await formOf(redis, `cart:${key}`)).toBe('compressed');
      }
      await client.deletePrefix('cart:');
      for (const key of PAGES.keys()) await client.invalidateTag(key);
      await redis.flushall();
    };
    await expectCarts(source);
    for (const line of [
      `restore ${directory}/backups --prefix cart:`,
      `restore ${directory}/backups --prefix cart: --into cart:`,
      `import ${directory}/keys --merge`,
    ]) {
      await target.run(line);
      await expectCarts(target);
    }
  });
});

it('a full cache with three times its memory in plain bytes fits again, as a backup and as a file', async () => {
  const settings = { memory: { max: '16mb' } };
  const [source, target] = [await startNode(settings), await startNode(settings)];
  const directory = newDirectory();
  const pages = new Map<string, string>();
  for (let i = 0, isFull = false; !isFull; i++) {
    const text = compressibleText(i, 100_000);
    isFull = await source.redis.set(`page:${i}`, text, 'PXAT', LATER_MS).then(
      () => false,
      (error: Error) => (expect(error.message).toMatch(/^OOM/), true),
    );
    if (!isFull) pages.set(`page:${i}`, text);
  }
  expect(pages.size * 100_000).toBeGreaterThan(3 * 16 * MIB);
  await source.run(`backup create ${directory}/backups`);
  await source.run(`export ${directory}/keys`);
  await target.run(`restore ${directory}/backups`);
  await expectPages(target.redis, 'compressed', pages);
  await target.redis.flushall();
  await target.run(`import ${directory}/keys`);
  await expectPages(target.redis, 'compressed', pages);

  expect(JSON.parse(await target.run(`import ${directory}/keys --dry-run --json`))).toMatchObject({
    memoryBytes: expect.toSatisfy((bytes: number) => bytes > 10 * MIB && bytes < 16 * MIB) as number,
  });

  const small = await startNode(settings);
  await small.run('rules set page:* --compress off');
  expect((await small.attempt(`import ${directory}/keys`)).err).toContain("doesn't fit");
  const lines = Array.from({ length: 400 }, (_, i) =>
    JSON.stringify({ key: `random:${i}`, valueBase64: randomBytes(100_000).toString('base64') }),
  );
  writeFileSync(`${directory}/random`, lines.join('\n'));
  expect((await small.attempt(`import ${directory}/random`)).err).toContain("doesn't fit");
  expect(await small.redis.dbsize()).toBe(0);
});

describe('exports have plain bytes, and imports compress them', () => {
  it.for(['', ' --scan'])('with export%s', async (flag) => {
    const [source, target] = [await startNode(), await startNode()];
    const file = `${newDirectory()}/keys`;
    await write(source.redis);
    await source.run(`export ${file}${flag}`);
    const exported = readFileSync(file, 'utf8');
    for (const text of PAGES.values()) expect(exported.includes(`"value":"${text}"`)).toBe(true);
    await target.run(`import ${file}`);
    await expectPages(target.redis, 'compressed');
  });

  it('with an RDB file and a running Redis', async (context) => {
    if (!hasRedis()) context.skip(NO_REDIS);
    const [source, target] = [await startNode(), await startNode()];
    const directory = newDirectory();
    await write(source.redis);
    await source.run(`export ${directory}/dump.rdb --format rdb --for redis`);
    const { url, redis } = await startRedis(directory);
    await expectPages(redis, 'any');
    await redis.save();
    for (const from of [`${directory}/dump.rdb`, url]) {
      await target.run(`import ${from}`);
      await expectPages(target.redis, 'compressed');
      await target.redis.flushall();
    }
  });

  it('with a standby, whose promotion compares them', async () => {
    const [source, target] = [await startNode(), await startNode()];
    await write(source.redis);
    const following = target.attempt(
      `follow ${source.cluster.endpoints[0]} --state-file ${newDirectory()}/state`,
    );
    await until(async () => (await target.redis.dbsize()) === PAGES.size, 'the first copy is complete');
    await write(source.redis, renamed('later:'));
    await until(async () => (await target.redis.dbsize()) === 2 * PAGES.size, 'the changes have arrived');
    await target.run('promote --yes');
    expect(await following).toMatchObject({ code: 0 });
    await expectPages(target.redis, 'compressed');
    await expectPages(target.redis, 'compressed', renamed('later:'));
  });
});
