/** The steps of the upgrade run, and what is checked after each of them. */
import assert from 'node:assert/strict';

import {
  createNodes,
  settleLeaders,
  startCluster,
  until,
  untilReady,
  type Sandbox,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import type { CacheClient } from '../../../src/roots/sdk.js';
import { runOn } from '../record.js';
import { checkSdkSamples, writeSdkSamples, type WrittenSample } from '../sdk-samples.js';
import type { Build } from './builds.js';
import { LargeStrings } from './large-strings.js';
import { Load } from './load.js';
import { redisWorkloads } from './redis-workloads.js';
import { sdkWorkloads } from './sdk-workloads.js';

const SHARDS = 4;
const ROUNDS_PER_STEP = 10;

interface UpgradeStatus {
  readonly clusterVersion: number;
  readonly nodes: readonly { readonly address: string; readonly max: number }[];
  readonly shardsBehind: readonly unknown[];
}

export interface UpgradeRun {
  readonly sandbox: Sandbox;
  readonly release: Build;
  readonly current: Build;
  readonly note: (line: string) => void;
}

/** Throws if anything goes wrong. The caller closes the sandbox. */
export async function runUpgrade({ sandbox, release, current, note }: UpgradeRun): Promise<void> {
  const nodes = await createNodes(sandbox, 3);
  const [first, second, third] = nodes as [ServerNode, ServerNode, ServerNode];
  const status = (): Promise<UpgradeStatus> => runOn(third, 'upgrade', 'status');
  const cli = async ({ program }: Build, ...words: string[]): Promise<void> => {
    const { code, out, err } = await sandbox.start([...words, '--endpoint', third.grpc], { program }).ended;
    assert.equal(code, 0, `quorate ${words.join(' ')} exited with code ${code}: ${out}${err}`);
  };
  const connect = (build: Build): Promise<CacheClient> =>
    build.connect({ endpoints: nodes.map(({ grpc }) => grpc), deadline: '60s' });

  for (const node of nodes) node.program = release.program;
  await startCluster(sandbox, nodes, SHARDS);
  const [oldSdk, newSdk] = [await connect(release), await connect(current)];
  const load = new Load([
    ...nodes.flatMap(redisWorkloads),
    ...sdkWorkloads(oldSdk, release.version),
    ...sdkWorkloads(newSdk, current.version),
  ]);
  const largeStrings = new LargeStrings(nodes, [oldSdk, newSdk]);

  async function checked(step: string, clusterVersion = release.clusterVersion): Promise<void> {
    // The preferred leaders are spread over the nodes, so each build leads some shards.
    await settleLeaders(third.grpc);
    await load.advance(ROUNDS_PER_STEP);
    await largeStrings.check();
    await runOn(third, 'shard', 'verify');
    assert.equal((await status()).clusterVersion, clusterVersion);
    const errors = nodes.flatMap((node) => node.log().match(/^.*"level":"(error|fatal)".*$/gm) ?? []);
    assert.deepEqual(errors, [], 'a node logged an error');
    note(`${step}: the replicas agree after ${load.roundCount} rounds`);
  }

  async function restart(node: ServerNode, build: Build, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const { code } = await node.kill(signal);
    assert.equal(code, signal === 'SIGTERM' ? 0 : null, `node ${node.number} exited with code ${code}`);
    node.program = build.program;
    node.start();
    await untilReady(node, `node ${node.number} is ready`);
    const isKnown = async (): Promise<boolean> =>
      (await status()).nodes.some(
        ({ address, max }) => address === node.grpc && max === build.clusterVersion,
      );
    await until(isKnown, `the cluster knows the build of node ${node.number}`);
  }

  /** Each SDK writes its kinds of values. The returned function has new clients check those of the other SDK. */
  async function writeSamples(prefix: string): Promise<() => Promise<void>> {
    const written: [reader: Build, samples: WrittenSample[]][] = [
      [current, await writeSdkSamples(oldSdk, `${prefix}:old:`)],
      [release, await writeSdkSamples(newSdk, `${prefix}:new:`)],
    ];
    return async () => {
      for (const [reader, samples] of written) {
        const cache = await connect(reader);
        await checkSdkSamples(cache, samples).finally(() => cache.close());
      }
    };
  }

  const checkFirstSamples = await writeSamples('first');
  await (
    await writeSamples('before')
  )();
  await largeStrings.write('before', 'plain');
  await checked(`all nodes run ${release.version}`);

  await restart(first, current);
  await checked(`node 1 runs ${current.version}`);
  await restart(second, current);
  await cli(release, 'shard', 'split', '1');
  await checked(`nodes 1 and 2 run ${current.version}, and a shard was split`);
  await restart(third, current);
  // A backup makes the shards write checkpoints, so the release has to load those and then replay the log.
  await cli(current, 'backup', 'create', 'backup');
  const checkMiddleSamples = await writeSamples('middle');
  await largeStrings.write('middle', 'plain');
  await checked(`all nodes run ${current.version}`);

  await restart(first, release, 'SIGKILL');
  await checkMiddleSamples();
  await checked(`node 1 was killed, and runs ${release.version} again`);
  await restart(first, current);
  await checked(`node 1 runs ${current.version} again`);

  await cli(current, 'upgrade', 'finish', '--yes');
  await until(async () => (await status()).shardsBehind.length === 0, 'every shard has the new version');
  await checked('the upgrade is finished', current.clusterVersion);
  await largeStrings.write('after', 'compressed');
  await cli(current, 'backup', 'create', 'newer-backup');
  const refused = await sandbox.start(['backup', 'verify', 'newer-backup'], { program: release.program })
    .ended;
  assert.match(refused.err, /has cluster version \d+, but this build supports/);
  await cli(current, 'shard', 'split', '2');
  await restart(second, current, 'SIGKILL');
  await checkFirstSamples();
  await (
    await writeSamples('after')
  )();
  await checked('node 2 was killed and restarted', current.clusterVersion);

  await load.stop();
  await Promise.all([oldSdk.close(), newSdk.close()]);
  for (const [reason, count] of load.interruptions) note(`interrupted ${count} times by ${reason}`);
}
