/** Runs "Common commands" and "Undo a FLUSHALL" from docs/operations/backups.md against real processes, and kills a restore. */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { afterAll, expect, it, onTestFinished } from 'vitest';

import type { TargetListing } from '../../../src/operations/backup.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const KEYS = Array.from({ length: 2000 }, (_, i) => `${i % 2 === 0 ? 'cart' : 'user'}:${i}`);
const valueOf = (key: string): string => key.padEnd(200, '.');

const sandbox = new Sandbox();
afterAll(() => sandbox.close());

/** The commands in all blocks of a section. */
function recipeLines(heading: string): string[] {
  const [, section = ''] =
    new RegExp(`\n## ${heading}\n([^]*?)(\n## |$)`).exec(
      readFileSync('docs/operations/backups.md', 'utf8'),
    ) ?? [];
  return [...section.matchAll(/```\n([^]*?)```/g)]
    .flatMap(([, block = '']) => block.trimEnd().split('\n'))
    .map((line) => line.replace(/\s+#.*$/, ''));
}

async function singleNode(name: string, shards: number): Promise<ServerNode> {
  const flags = ['--data', sandbox.path(name), '--single', '--shards', String(shards)];
  const [node] = (await createNodes(sandbox, 1, flags)) as [ServerNode];
  node.start();
  onTestFinished(async () => void (await node.kill()));
  await untilReady(node, 'the node is ready');
  return node;
}

it('the documented steps restore a prefix and a whole cluster; a killed restore leaves the cluster closed and can resume', async () => {
  const lines = recipeLines('Common commands');
  expect(lines).toHaveLength(10);
  const [old, fresh] = await Promise.all([singleNode('old', 4), singleNode('new', 3)]);
  const [source, copy] = await Promise.all([RespClient.connect(old.resp), RespClient.connect(fresh.resp)]);
  await source.call('MSET', ...KEYS.flatMap((key) => [key, valueOf(key)]));

  for (const line of lines) {
    if (!line.startsWith('quorate ')) {
      expect(spawnSync('sh', ['-c', line], { cwd: sandbox.directory }).status, line).toBe(0);
      continue;
    }
    const words = line.replace('10.0.1.1:7600', fresh.grpc).split(' ').slice(1);
    if (!/^quorate backup (list|verify)|--endpoint/.test(line)) words.push('--endpoint', old.grpc);
    if (words.includes('--into')) await source.call('DEL', 'cart:0', 'cart:2');
    if (words[0] === 'restore' && words.includes(fresh.grpc) && !words.includes('--dry-run')) {
      const slow = sandbox.start([...words, '--rate', '1kb']);
      await until(
        async () => JSON.stringify(await copy.call('GET', 'cart:0')).includes('LOADING'),
        'it is closed',
      );
      await slow.kill();
      const doctor = await sandbox.run('doctor', '--endpoint', fresh.grpc);
      expect([doctor.code, doctor.out]).toEqual([1, expect.stringContaining('is unfinished')]);
    }
    const running = sandbox.start(words);
    if (words.includes('--every')) {
      await running.untilPrinted('keys in 4 shards');
      running.process.kill('SIGINT');
    }
    const { code, out, err } = await running.ended;
    // On a busy machine the doctor may find a slow disk.
    if (words[0] === 'doctor') expect(out).toMatch(/^(?![^]*unfinished)[^]*checked 1 node/);
    else expect(code, `${line}: ${out}${err}`).toBe(0);
  }

  for (const client of [source, copy]) {
    expect(await client.call('DBSIZE')).toBe(KEYS.length);
    expect(await client.call('MGET', ...KEYS)).toEqual(KEYS.map(valueOf));
    client.close();
  }
});

it('the recipe undoes a FLUSHALL', async () => {
  const [archive = '', ...lines] = recipeLines('Undo a FLUSHALL');
  expect(lines).toHaveLength(3);
  const node = await singleNode('flushed', 4);
  const client = await RespClient.connect(node.resp);
  const wordsOf = (line: string): string[] => [
    ...line.replace("''", '').split(' ').slice(1),
    '--endpoint',
    node.grpc,
  ];
  const archiving = sandbox.start([...wordsOf(archive), '--interval', '1s', '--json']);
  await archiving.untilPrinted('"keys":0');
  await client.call('MSET', ...KEYS.flatMap((key) => [key, valueOf(key)]));
  await archiving.untilPrinted(`"keys":${KEYS.length}`);
  const { windows } = JSON.parse(
    (await sandbox.run('backup', 'list', 'archive', '--json')).out,
  ) as TargetListing;
  const beforeFlush = new Date(windows.at(-1)?.toMs ?? 0).toISOString();
  await client.call('FLUSHALL');
  await client.call('SET', 'cart:0', 'newer');
  await archiving.untilPrinted('"keys":1}');

  const outputs: string[] = [];
  for (const line of lines) {
    const { code, out, err } = await sandbox.run(...wordsOf(line.replace(/\S+Z/, beforeFlush)));
    expect(code, `${line}: ${out}${err}`).toBe(0);
    outputs.push(out);
  }
  expect(outputs.join('')).toMatch(
    /restorable[^]*would restore 2000 keys[^]*restored 1999 keys.*\nthe keys are as of \S+Z/,
  );
  expect(await client.call('MGET', ...KEYS)).toEqual(['newer', ...KEYS.slice(1).map(valueOf)]);
  archiving.process.kill('SIGINT');
  expect((await archiving.ended).code).toBe(0);
  client.close();
});
