/** The rule that turns compression off, and the saving that the CLI, `INFO` and the metrics show, on a real process. */
import { expect, it, onTestFinished } from 'vitest';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

const pageOf = (rows: number): string =>
  Array.from({ length: rows }, (_, i) => `<tr><td class="name">product ${i}</td></tr>`).join('\n');
const [SMALL, PAGE, LARGE] = [pageOf(50), pageOf(500), pageOf(50_000)];

it('a rule keeps a prefix plain, and the saving follows writes, deletes and a restart', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const nodes = await createNodes(sandbox, 1, ['--rule', 'secret:*,compress=off']);
  await startCluster(sandbox, nodes, 2, ['--replicas', '1']);
  const [node] = nodes as [ServerNode];
  let redis = await RespClient.connect(node.resp);
  onTestFinished(() => redis.close());
  const quorate = async (words: string): Promise<string> => {
    const { out, err } = await runInProcess(...words.split(' '), '--endpoint', node.grpc);
    return out + err;
  };
  const usageOf = async (key: string): Promise<number> => Number(await redis.call('MEMORY', 'USAGE', key));
  /** All keys have names of the same length. */
  const savingOf = async (key: string): Promise<number> =>
    Number(await redis.call('STRLEN', key)) + overheadBytes - (await usageOf(key));
  const shown = async (): Promise<number> =>
    Number(/compression_saved_bytes:(\d+)/.exec(String(await redis.call('INFO', 'memory')))?.[1]);

  await redis.call('SET', 'secret:1', PAGE);
  const overheadBytes = (await usageOf('secret:1')) - PAGE.length;
  expect(overheadBytes).toBeGreaterThan(0);
  expect(await shown()).toBe(0);
  expect(await quorate('top --prefixes --once')).not.toContain('saved');

  await redis.call('MSET', 'public:1', PAGE, 'public:2', LARGE, 'public:3', SMALL, 'secret:2', PAGE);
  expect(await savingOf('secret:2')).toBe(0);
  expect(await savingOf('public:1')).toBeGreaterThan(PAGE.length / 2);
  const expectSaving = async (...keys: string[]): Promise<number> => {
    const savings = await Promise.all(keys.map(savingOf));
    expect(Math.min(...savings)).toBeGreaterThan(0);
    const total = savings.reduce((sum, bytes) => sum + bytes);
    expect(await shown()).toBe(total);
    return total;
  };
  await expectSaving('public:1', 'public:2', 'public:3');
  await redis.call('SET', 'public:2', PAGE);
  await redis.call('EXPIRE', 'public:3', '3600');
  await expectSaving('public:1', 'public:2', 'public:3');
  await redis.call('APPEND', 'public:1', '!');
  await expectSaving('public:2', 'public:3');
  await redis.call('SET', 'public:4', LARGE);
  await redis.call('DEL', 'public:2');
  const total = await expectSaving('public:3', 'public:4');

  redis.close();
  await node.kill('SIGTERM');
  node.start();
  await untilReady(node, 'the node is ready again');
  redis = await RespClient.connect(node.resp);
  await redis.call('SET', 'secret:3', PAGE);
  expect(await expectSaving('public:3', 'public:4')).toBe(total);

  expect(JSON.parse(await quorate('status --json'))).toMatchObject({ compressionSavedBytes: total });
  expect(await quorate('status')).toMatch(/^compression: saves [\d.]+ MiB of memory in all replicas$/m);
  expect(await quorate('top --once')).toMatch(/ saved\n/);
  expect(await quorate('top --prefixes --once')).toMatch(
    /saved by compression.*\n.* saved +keys.*\npublic:\* .* % +[\d.]+ MiB +3 .*\nsecret:\* .* % +- +3 /,
  );
  await quorate('config set metrics.prefixes public:');
  const metrics = await (await fetch(`http://127.0.0.1:${node.ports.http}/metrics`)).text();
  const valuesOf = (name: string): number[] =>
    metrics
      .split('\n')
      .filter((line) => line.startsWith(`quorate_${name}`))
      .map((line) => Number(line.split(' ').at(-1)));
  expect(valuesOf('cache_compression_saved_bytes').reduce((sum, bytes) => sum + bytes)).toBe(total);
  expect(valuesOf('prefix_compression_saved_bytes{prefix="public:"}')).toEqual([total]);
  expect(valuesOf('prefix_compression_saved_bytes{prefix="secret:"}')).toEqual([0]);
  expect(valuesOf('rule_used_bytes')).toEqual([]);

  await quorate('rules set public:* --compress off');
  expect(await shown()).toBe(total);
  await redis.call('SET', 'public:4', LARGE);
  await expectSaving('public:3');
  await redis.call('FLUSHALL');
  await until(async () => (await shown()) === 0, 'nothing is saved');
});
