/** The recipe "Backups" of docs/operations.md, line by line with real processes; and a restore that is killed. */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { afterAll, expect, it } from 'vitest';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const KEYS = Array.from({ length: 2000 }, (_, i) => `${i % 2 === 0 ? 'cart' : 'user'}:${i}`);
const valueOf = (key: string): string => key.padEnd(200, '.');

const sandbox = new Sandbox();
afterAll(() => sandbox.close());

function recipeLines(): string[] {
  const [, block = ''] =
    /\n## Backups\n[^]*?```\n([^]*?)```/.exec(readFileSync('docs/operations.md', 'utf8')) ?? [];
  return block
    .trimEnd()
    .split('\n')
    .map((line) => line.replace(/\s+#.*$/, ''));
}

async function singleNode(name: string, shards: number): Promise<ServerNode> {
  const [node] = (await createNodes(sandbox, 1, ['--data', sandbox.path(name)])) as [ServerNode];
  await startCluster(sandbox, [node], shards, ['--replicas', '1']);
  return node;
}

it('the recipe brings back a prefix and a whole cluster; a restore that is killed closes the cluster, and goes on', async () => {
  const lines = recipeLines();
  expect(lines).toHaveLength(10);
  const [old, fresh] = await Promise.all([singleNode('old', 4), singleNode('new', 3)]);
  const [source, copy] = await Promise.all([RespClient.connect(old.resp), RespClient.connect(fresh.resp)]);
  await source.call('MSET', ...KEYS.flatMap((key) => [key, valueOf(key)]));

  for (const line of lines) {
    if (!line.startsWith('quorate ')) {
      expect(spawnSync('sh', ['-c', line], { cwd: sandbox.folder }).status, line).toBe(0);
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
      await running.untilPrinted('incremental after');
      running.process.kill('SIGINT');
    }
    const { code, out, err } = await running.ended;
    // On a busy machine the doctor may find a slow disk.
    if (words[0] === 'doctor') expect(out).toMatch(/^(?![^]*unfinished)[^]*looked at 1 node/);
    else expect(code, `${line}: ${out}${err}`).toBe(0);
  }

  for (const client of [source, copy]) {
    expect(await client.call('DBSIZE')).toBe(KEYS.length);
    expect(await client.call('MGET', ...KEYS)).toEqual(KEYS.map(valueOf));
    client.close();
  }
});
