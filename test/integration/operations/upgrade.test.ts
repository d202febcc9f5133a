/**
 * Upgrades three real processes from this build to a newer build, node by node and under writes, and then finishes the
 * upgrade. The newer build is a separate program that supports one more cluster version (newer-build.ts).
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { describeVersions, KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import { connect, QuorateError, type CacheClient } from '../../../src/roots/sdk.js';
import { makeNewerBuild, NEXT_VERSION } from '../../support/processes/newer-build.js';
import {
  createNodes,
  isReady,
  PROGRAM,
  Sandbox,
  startCluster,
  until,
  type Finished,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { runInProcess } from '../../support/processes/run-in-process.js';
import { pace } from '../../support/real-time.mjs';

const SHARDS = 4;
const COUNTERS = 8;
const START_MS_MAX = 120_000;
const READY_MS_MAX = 60_000;
const DEADLINE = '40s';
/** The pause between a counter's increments while the test only waits for a process to start. */
const STARTING_PAUSE_MS = 200;
const CURRENT = KNOWN_VERSIONS.max;
const SUPPORTED = describeVersions(KNOWN_VERSIONS);

let sandbox: Sandbox;
let newer = '';
let nodes: ServerNode[] = [];
let cache: CacheClient;
let isStarting = false;

beforeAll(async () => {
  sandbox = new Sandbox();
  newer = makeNewerBuild(sandbox.path('newer'));
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, SHARDS);
  cache = await connect({ endpoints: nodes.map((node) => node.grpc), deadline: DEADLINE });
}, START_MS_MAX);

afterAll(async () => {
  await cache?.close();
  await sandbox.close();
});

interface Counter {
  readonly key: string;
  acknowledged: number;
  unknown: number;
}

async function count(counter: Counter, isOver: () => boolean): Promise<void> {
  while (!isOver()) {
    if (isStarting) await pace(STARTING_PAUSE_MS);
    try {
      await cache.increment(counter.key);
      counter.acknowledged++;
    } catch (error) {
      if (!QuorateError.is(error) || error.code !== 'OUTCOME_UNKNOWN') throw error;
      counter.unknown++;
    }
  }
}

function upgrade(...words: string[]): Promise<Finished> {
  return runInProcess('upgrade', ...words, '--endpoint', (nodes[2] as ServerNode).grpc);
}

interface UpgradeStatus {
  readonly nodes: readonly { readonly address: string; readonly max: number }[];
  readonly shardsBehind: readonly unknown[];
}

async function upgradeStatus(): Promise<UpgradeStatus> {
  const { code, out, err } = await upgrade('status', '--json');
  expect(code, err).toBe(0);
  return JSON.parse(out) as UpgradeStatus;
}

async function restartWith(node: ServerNode, program: string): Promise<void> {
  await node.kill('SIGTERM');
  node.program = program;
  node.start();
  isStarting = true;
  await until(() => isReady(node), `node ${node.number} is ready`, READY_MS_MAX);
  isStarting = false;
  // A node reports its versions to the coordinator in the background, possibly after it is ready.
  const version = program === newer ? NEXT_VERSION : CURRENT;
  const isRegistered = async (): Promise<boolean> =>
    (await upgradeStatus()).nodes.find(({ address }) => address === node.grpc)?.max === version;
  await until(isRegistered, `the coordinator knows the build of node ${node.number}`, READY_MS_MAX);
}

/** Starts an older build that must refuse to start, and returns its output. */
async function rejectedStart(words: readonly string[]): Promise<string> {
  const { code, out, err } = await sandbox.start(['server', ...words]).ended;
  expect(code).toBe(78);
  return out + err;
}

it(
  'a rolling upgrade of three nodes under writes loses nothing, and the older build is rejected once it is finished',
  { timeout: 240_000 },
  async () => {
    const [first, second] = nodes as [ServerNode, ServerNode, ServerNode];
    const counters = Array.from({ length: COUNTERS }, (_, i): Counter => {
      return { key: `sum:${i}`, acknowledged: 0, unknown: 0 };
    });
    let isOver = false;
    const counting = counters.map((counter) => count(counter, () => isOver));
    const goOn = async (): Promise<void> => {
      const target = counters.map(({ acknowledged }) => acknowledged + 10);
      const areThere = (): boolean =>
        counters.every(({ acknowledged }, i) => acknowledged >= (target[i] ?? 0));
      await until(areThere, 'every counter goes on', READY_MS_MAX);
    };
    await goOn();
    expect((await upgrade('status')).out).toMatch(
      new RegExp(`^version ${CURRENT} is active\n[^]*no upgrade is in progress`),
    );

    // One upgraded node isn't enough to finish the upgrade, and that node can still roll back.
    await restartWith(first, newer);
    await goOn();
    const early = await upgrade('finish', '--yes');
    expect(early.code).toBe(3);
    expect(early.err).toMatch(
      new RegExp(
        `not all nodes support version ${NEXT_VERSION}: node \\d \\(.*\\) supports ${SUPPORTED}, node \\d \\(.*\\) supports ${SUPPORTED}\\. Upgrade those nodes`,
      ),
    );
    expect(early.err).not.toContain(first.grpc);
    await restartWith(first, PROGRAM);
    await goOn();

    for (const node of nodes) {
      await restartWith(node, newer);
      await goOn();
    }
    expect((await upgrade('status')).out).toContain(
      `every node supports version ${NEXT_VERSION}; run \`quorate upgrade finish\``,
    );
    const finished = await upgrade('finish', '--yes');
    expect([finished.code, finished.out]).toEqual([
      0,
      `version ${NEXT_VERSION} is active; older builds are now rejected\n`,
    ]);
    const isRaised = async (): Promise<boolean> => (await upgradeStatus()).shardsBehind.length === 0;
    await until(isRaised, 'every shard has the next version', READY_MS_MAX);
    await goOn();
    isOver = true;
    await Promise.all(counting);
    for (const { key, acknowledged, unknown } of counters) {
      const sum = (await cache.get<number>(key)) ?? 0;
      expect(sum).toBeGreaterThanOrEqual(acknowledged);
      expect(sum).toBeLessThanOrEqual(acknowledged + unknown);
    }
    expect(await runInProcess('shard', 'verify', '--endpoint', first.grpc)).toMatchObject({ code: 0 });

    // The older build is rejected by the data directory, by the node's own record, and by the cluster that it tries to
    // join.
    await second.kill('SIGTERM');
    expect(await rejectedStart(['--data', second.directory])).toMatch(
      new RegExp(
        `data directory .* has cluster version ${NEXT_VERSION}, but this build supports ${SUPPORTED}`,
      ),
    );
    const format = path.join(second.directory, 'FORMAT');
    writeFileSync(
      format,
      readFileSync(format, 'utf8').replace(`cluster version ${NEXT_VERSION}`, `cluster version ${CURRENT}`),
    );
    expect(await rejectedStart(['--data', second.directory])).toMatch(
      new RegExp(`cluster [0-9a-f]+ has cluster version ${NEXT_VERSION}, but this build`),
    );
    const [late] = (await createNodes(sandbox, 1)) as [ServerNode];
    const flags = (['grpc', 'peer', 'resp', 'http'] as const).flatMap((name) => [
      `--${name}`,
      `127.0.0.1:${late.ports[name]}`,
    ]);
    expect(await rejectedStart(['--data', sandbox.path('late'), '--join', first.grpc, ...flags])).toMatch(
      new RegExp(
        `the cluster is at version ${NEXT_VERSION}, but the new node at .* supports ${SUPPORTED}; start it with a build that supports version ${NEXT_VERSION}`,
      ),
    );
    await restartWith(second, newer);
    const isNamed = (): boolean =>
      readFileSync(format, 'utf8') === `quorate format 25\ncluster version ${NEXT_VERSION}\n`;
    await until(isNamed, 'FORMAT names the version again');
  },
);
