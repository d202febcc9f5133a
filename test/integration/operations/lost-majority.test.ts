/** Two of three nodes are permanently lost. Follows docs/operations/troubleshooting.md#lost-quorum with real processes. */
import { rmSync } from 'node:fs';
import { afterEach, beforeEach, expect, it } from 'vitest';

import {
  createNodes,
  isReady,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

/** The test runs many commands in sequence. */
const RUN_MS_MAX = 240_000;
const KEYS = 50;

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox().withFastElections();
});
afterEach(() => sandbox.close());

interface Replicas {
  readonly replicas: readonly { readonly replica: number; readonly node: number }[];
}

it(
  'a cluster recovers from one surviving node with all of its data, and new nodes restore redundancy',
  { timeout: RUN_MS_MAX },
  async () => {
    const nodes = await createNodes(sandbox, 5);
    const [last, ...others] = nodes.splice(0, 3) as [ServerNode, ServerNode, ServerNode];
    await startCluster(sandbox, [last, ...others], 1);
    const before = await RespClient.connect(last.resp);
    for (let i = 0; i < KEYS; i++) expect(await before.call('SET', `key:${i}`, `value ${i}`)).toBe('OK');
    before.close();

    const running = await sandbox.run('recover-meta', '--data', last.directory, '--yes');
    expect([running.code, running.err]).toEqual([3, expect.stringContaining('in use by another process')]);
    await last.kill();
    const needless = await sandbox.run('recover-meta', '--data', last.directory, '--yes');
    expect([needless.code, needless.err]).toEqual([3, expect.stringContaining('will have a majority')]);
    for (const node of others) {
      await node.kill();
      rmSync(node.directory, { recursive: true });
    }
    const recovered = await sandbox.run('recover-meta', '--data', last.directory, '--yes', '--json');
    expect([recovered.code, recovered.err]).toEqual([0, '']);
    const { nodeId } = JSON.parse(recovered.out) as { nodeId: number };

    last.start();
    const ask = (...words: string[]) => runInProcess(...words, '--endpoint', last.grpc, '--json');
    await until(async () => (await ask('shard', 'list')).code === 0, 'a coordinator answers');
    const { replicas } = JSON.parse((await ask('shard', 'show', '1')).out) as Replicas;
    const own = replicas.find(({ node }) => node === nodeId);
    const { code, out } = await ask('shard', 'recover', '1', '--from', String(own?.replica ?? 0), '--yes');
    expect([code, out]).toEqual([0, expect.stringContaining('"done"')]);
    const after = await RespClient.connect(last.resp);
    for (let i = 0; i < KEYS; i++) expect(await after.call('GET', `key:${i}`)).toBe(`value ${i}`);

    // New nodes replace the lost nodes, so that the cluster can survive another failure.
    for (const node of nodes) node.start();
    await until(async () => (await Promise.all(nodes.map(isReady))).every(Boolean), 'new nodes are ready');
    for (const id of [1, 2, 3].filter((other) => other !== nodeId)) {
      const removed = await ask('node', 'remove', String(id), '--yes');
      expect([removed.code, removed.out]).toEqual([0, expect.stringContaining('"done"')]);
    }
    await until(async () => (await ask('doctor')).code === 0, 'all is well');
    await last.kill();
    const newcomer = await RespClient.connect(nodes[0]?.resp ?? '');
    for (let i = 0; i < KEYS; i++) expect(await newcomer.call('GET', `key:${i}`)).toBe(`value ${i}`);
    newcomer.close();
    after.close();
  },
);
