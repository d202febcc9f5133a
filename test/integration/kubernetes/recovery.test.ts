/** Follows the chart's instructions for lost volumes, in a simulated Kubernetes (test/support/kubernetes). */
import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';

import type { Finished } from '../../../chaos/processes/process-cluster.js';
import { Cluster } from '../../support/kubernetes/cluster.js';
import { CHART, hasHelm, HELM_MISSING } from '../../support/kubernetes/helm.js';
import type { Pod } from '../../support/kubernetes/pod.js';
import { Release } from '../../support/kubernetes/release.js';
import type { Job } from '../../support/kubernetes/resources.js';

const VALUES = { settings: { 'memory.max': '256mb', 'internal.ballastBytes': 0 } };

it(
  'the meta group is recovered in a held pod, and no second cluster is created when all volumes are lost',
  { timeout: 600_000 },
  async (context) => {
    if (process.platform !== 'linux') context.skip('only Linux has loopback addresses for all pods');
    if (!hasHelm()) context.skip(HELM_MISSING);
    const cluster = new Cluster('shop');
    context.onTestFinished(() => cluster.close());
    await new Release(cluster, 'quorate', CHART).deploy(VALUES);
    const [first, survivor, last] = cluster.statefulPods as [Pod, Pod, Pod];
    const succeeds = async (...words: string[]): Promise<string> => {
      let last: Finished | undefined;
      const run = async (): Promise<boolean> => (last = await survivor.exec('quorate', ...words)).code === 0;
      await cluster.until(run, words.join(' ')).catch((error: unknown) => {
        throw new Error(`${last?.err}${String(error)}`);
      });
      return last?.out ?? '';
    };
    await succeeds('set', 'key', 'kept');
    await Promise.all([first, last].map((pod) => cluster.loseMachineOf(pod)));

    const hold = path.join(cluster.claimDirectory('data-quorate-1'), 'hold');
    writeFileSync(hold, '');
    (await survivor.crash())();
    const recovery = await survivor.execInInitContainer(
      'hold',
      ...'quorate recover-meta --data /data/node --yes'.split(' '),
    );
    const nodeId = /node (\d+) of cluster \w+ is now the meta group's only member/.exec(recovery.out)?.[1];
    expect(nodeId, recovery.err).toBeDefined();
    expect(survivor.log.match(/"starting"/g), 'the node is held').toHaveLength(1);
    rmSync(hold);
    const { replicas } = JSON.parse(await succeeds('shard', 'show', '1', '--json')) as {
      replicas: { node: number; replica: number }[];
    };
    const own = replicas.find(({ node }) => node === Number(nodeId));
    await succeeds('shard', 'recover', '1', '--from', String(own?.replica), '--yes');
    await cluster.untilRolledOut();
    expect(await succeeds('get', 'key')).toContain('kept');

    await Promise.all(cluster.statefulPods.map((pod) => cluster.loseMachineOf(pod)));
    const [init] = cluster.list<Job>('Job') as [Job];
    const again = { ...init, metadata: { name: 'again' } };
    cluster.apply(again);
    await cluster.until(
      () => cluster.history.some(({ log }) => log.includes('all servers are empty')),
      'the Job creates no cluster',
    );
    rmSync(path.join(cluster.claimDirectory('quorate-record'), 'cluster-id'));
    expect(await cluster.untilComplete(again)).toContain(': 3 nodes');
  },
);
