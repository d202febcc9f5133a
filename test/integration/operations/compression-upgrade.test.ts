/** Strings are compressed only from cluster version 8, so that a cluster can roll back until its upgrade is finished. */
import { writeFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import { expect, it, onTestFinished } from 'vitest';

import {
  createNodes,
  PROGRAM,
  Sandbox,
  startCluster,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { testCluster } from '../../../src/roots/testing.js';
import { compressibleText, formOf } from '../../support/compressible.js';
import { makeBuild } from '../../support/processes/newer-build.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

const LENGTHS = [2000, 200_000, 3_000_000];

async function restart(node: ServerNode, program: string): Promise<void> {
  await node.kill('SIGTERM');
  node.program = program;
  node.start();
  await untilReady(node, `node ${node.number} is ready`);
}

function connectTo(address: string): Redis {
  const redis = new Redis(address);
  onTestFinished(() => redis.disconnect());
  return redis;
}

async function write(redis: Redis, prefix: string): Promise<void> {
  for (const length of LENGTHS) await redis.set(prefix + length, compressibleText(length, length));
}

async function expectStrings(redis: Redis, prefix: string, form: string): Promise<void> {
  for (const length of LENGTHS) {
    const key = prefix + length;
    const isSame = (await redis.get(key)) === compressibleText(length, length);
    expect([key, isSame, await formOf(redis, key)]).toEqual([key, true, form]);
  }
}

it('compression begins with `upgrade finish`, fails no write, and leaves existing strings alone', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const older = makeBuild(sandbox.path('older'), 7);
  const [first, second, third] = (await createNodes(sandbox, 3)) as [ServerNode, ServerNode, ServerNode];
  const run = async (node: Pick<ServerNode, 'grpc'>, ...words: string[]): Promise<string> => {
    const { code, out, err } = await runInProcess(...words, '--endpoint', node.grpc);
    expect(code, err).toBe(0);
    return out;
  };
  const runOlder = (...words: string[]) => sandbox.start(words, { program: older }).ended;

  const newer = await testCluster({ nodes: 1 });
  onTestFinished(() => newer.close());
  const source = connectTo(newer.redisUrl);
  await write(source, 'restored:');
  await expectStrings(source, 'restored:', 'compressed');
  const backups = sandbox.path('backups');
  await run({ grpc: newer.endpoints.join() }, 'backup', 'create', backups);

  first.program = older;
  await startCluster(sandbox, [first, second, third], 2);
  const redis = connectTo(second.resp);
  const refused = await runOlder('restore', backups, '--endpoint', second.grpc);
  expect(refused.err).toContain('has cluster version 8, but this build supports versions up to 7');
  expect(await redis.dbsize()).toBe(0);
  await run(second, 'restore', backups);
  await write(redis, 'before:');
  writeFileSync(sandbox.path('keys'), JSON.stringify({ key: 'imported', value: compressibleText(1, 5000) }));
  const imported = await sandbox.start(['import', sandbox.path('keys'), '--merge', '--endpoint', second.grpc])
    .ended;
  expect([imported.code, await formOf(redis, 'imported')], imported.err).toEqual([0, 'plain']);
  for (const prefix of ['restored:', 'before:']) await expectStrings(redis, prefix, 'plain');

  await restart(first, PROGRAM);
  const isKnown = async (): Promise<boolean> =>
    (await run(second, 'upgrade', 'status')).includes('every node supports version 8');
  await until(isKnown, 'the cluster knows the builds');
  await write(redis, 'upgraded:');
  await expectStrings(redis, 'upgraded:', 'plain');

  // Each writer has a pipeline in flight from before the version is raised until its node compresses.
  const writers = [first, second, third].map(async (node) => {
    const client = connectTo(node.resp);
    const keys = Array.from({ length: 8 }, (_, i) => `flight:${node.number}:${i}`);
    for (let round = 0, forms = ['plain']; forms.includes('plain'); round++) {
      const text = compressibleText(round, 20_000);
      await Promise.all(keys.map((key) => client.set(key, text)));
      expect((await client.mget(keys)).every((value) => value === text)).toBe(true);
      forms = await Promise.all(keys.map((key) => formOf(client, key)));
    }
  });
  await Promise.all([run(second, 'upgrade', 'finish', '--yes'), ...writers]);

  for (const prefix of ['restored:', 'before:', 'upgraded:']) await expectStrings(redis, prefix, 'plain');
  await write(redis, 'before:');
  await expectStrings(redis, 'before:', 'compressed');
  await run(second, 'shard', 'verify');
});
