/**
 * `npm run bench -- moves`: grows and shrinks a cluster and moves shards under a steady, verified load, killing the
 * coordinator during each change. Two nodes join the initial three, one original node is drained and removed, and the
 * largest shard is moved manually. For each change it reports the duration, latencies, the longest time without an
 * acknowledged write, and errors. The baselines are a quiet interval before the change, and a kill without any change.
 * Exits with 1 on a lost write, a duplicate write or a stale read.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { slotOfKey } from '../../../src/foundation/base/index.js';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';
import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { ChangingCluster, type SdkClient } from '../systems/changing-cluster.js';
import { CheckedLoad } from '../load/checked-load.js';
import { Stretches, summarize, type Stretch } from '../results/stretches.js';

export const HELP = `npm run bench -- moves [options]

Adds two nodes, removes one, and moves a shard, under a load that verifies every reply. The coordinator is killed
during each change.

  --rate N        operations per second (default 5000)
  --megabytes N   size of the shard that is moved manually (default 100)
  --only WORD     run a single change: join, remove or migrate (default: all three in sequence)
  --no-kills      don't kill the coordinator
  --runs N        repeat N times, each on a new cluster, and print the medians (default 1)
  --json          print the results as JSON after each run

Exit codes: 0 no lost write, duplicate write or stale read; 1 otherwise; 2 usage error.`;

/** The wait after a change, because checkpoints and compactions continue after the plans finish. */
const STABLE_MEMBERSHIP_MS = 5_000;
const QUIET_MS = 10_000;
const COUNTERS = 400;
const VALUE_BYTES = 32 * 1024;
const BIG_SLOT = slotOfKey(Buffer.from('{big}'));
/** How long to wait for a plan to start moving a replica. */
const MIDDLE_MS_MAX = 300_000;

const CHANGES = ['join', 'remove', 'migrate'];

function readOptions(args: string[]) {
  const { values } = parseArgs({
    args,
    options: {
      rate: { type: 'string', default: '5000' },
      megabytes: { type: 'string', default: '100' },
      only: { type: 'string' },
      'no-kills': { type: 'boolean', default: false },
      runs: { type: 'string', default: '1' },
      json: { type: 'boolean', default: false },
    },
  });
  if (values.only !== undefined && !CHANGES.includes(values.only))
    throw new UsageError(`--only: "${values.only}" is not one of ${CHANGES.join(', ')}`);
  return {
    ...values,
    rate: numberOption('rate', values.rate, 1, 1_000_000),
    megabytes: numberOption('megabytes', values.megabytes, 0, 100_000),
    runs: numberOption('runs', values.runs, 1, 100),
  };
}

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const options = readOptions(args);
  const runs: (readonly Stretch[])[] = [];
  let hasPassed = true;
  while (runs.length < options.runs) {
    const { rows, isGood } = await ChangingCluster.run(context, (cluster) => measure(cluster, options));
    runs.push(rows);
    hasPassed &&= isGood;
  }
  if (runs.length > 1) for (const line of summarize(runs)) print(line);
  return hasPassed ? 0 : 1;
}

/** The node restarts immediately, as it would under a supervisor. */
async function killCoordinator(
  cluster: ChangingCluster,
  { coordinator, nodes }: ClusterResponse,
): Promise<void> {
  const address = nodes.find(({ id }) => id === coordinator)?.addresses.grpc;
  const node = cluster.nodes.find(({ grpc }) => grpc === address);
  if (node !== undefined) await cluster.restart(node, 'SIGKILL');
}

/** Kills the coordinator once a plan is moving a replica. */
async function killInTheMiddle(cluster: ChangingCluster): Promise<void> {
  const endMs = performance.now() + MIDDLE_MS_MAX;
  while (performance.now() < endMs) {
    const now = await cluster.describeCluster();
    const isMoving = now.plans.some(
      ({ state, moves }) =>
        state === 'running' && moves.some(({ phase }) => phase === 'catching_up' || phase === 'switching'),
    );
    if (isMoving) return killCoordinator(cluster, now);
    await sleep(20);
  }
}

/** Fills one shard to the given size with random, incompressible values. */
async function fill(client: SdkClient, megabytes: number): Promise<void> {
  const count = Math.ceil((megabytes * 1024 * 1024) / VALUE_BYTES);
  for (let i = 0; i < count; i += 16) {
    await Promise.all(
      Array.from({ length: 16 }, (_, k) => client.set(`{big}:${i + k}`, randomBytes(VALUE_BYTES))),
    );
  }
}

async function measure(cluster: ChangingCluster, options: ReturnType<typeof readOptions>) {
  const does = (change: string): boolean => options.only === undefined || options.only === change;
  const client = await cluster.connect();
  await fill(client, options.megabytes);
  const load = new CheckedLoad(client, options.rate, COUNTERS);
  const stretches = new Stretches(load);
  const injectFault = (): Promise<void> =>
    options['no-kills'] ? Promise.resolve() : killInTheMiddle(cluster);
  const also = options['no-kills'] ? '' : ', coordinator killed';
  /** The baseline for a change is the same load on the same nodes, just before the change. */
  const quiet = async (nodes: number): Promise<void> => {
    await sleep(STABLE_MEMBERSHIP_MS);
    await stretches.measureQuiet(`quiet, ${nodes} nodes`, () => sleep(QUIET_MS));
    if (options['no-kills']) return;
    await stretches.measure('coordinator killed, nothing else', async () => {
      await killCoordinator(cluster, await cluster.describeCluster());
      await sleep(QUIET_MS);
    });
    await sleep(STABLE_MEMBERSHIP_MS);
  };
  if (does('join')) {
    await quiet(3);
    await stretches.measure(`two nodes join${also}`, async () => {
      await cluster.start();
      await cluster.start();
      await injectFault();
      await cluster.settled(
        ({ nodes }) => nodes.length === 5 && nodes.every(({ replicas }) => replicas >= 9),
      );
    });
  } else {
    // Add a fourth node, so that replicas have somewhere to move to.
    await cluster.start();
    await cluster.settled(({ nodes }) => nodes.length === 4 && nodes.every(({ replicas }) => replicas >= 12));
  }
  if (does('remove')) {
    await quiet(cluster.nodes.length);
    await stretches.measure(`node 2 drained and removed${also}`, async () => {
      await cluster.manage({ action: 'remove', node: 2 });
      await injectFault();
      await cluster.settled(({ nodes }) => nodes[1]?.state === 'removed');
    });
  }
  if (does('migrate')) {
    await quiet(options.only === undefined ? 4 : cluster.nodes.length);
    await stretches.measure(`shard of ${options.megabytes} MB moved${also}`, async () => {
      const { nodes, shards } = await cluster.describeCluster();
      const big = shards.find(
        ({ id, firstSlot, lastSlot }) => id > 0 && firstSlot <= BIG_SLOT && BIG_SLOT <= lastSlot,
      );
      const holders = big?.replicas.map(({ node }) => node) ?? [];
      const to = nodes.find(({ id, state }) => state === 'up' && !holders.includes(id))?.id ?? 0;
      await cluster.manage({ action: 'migrate', group: big?.id ?? 0, from: big?.leader ?? 0, to });
      await injectFault();
      await cluster.settled(() => true);
    });
  }
  const isGood = await stretches.close();
  await client.close();
  if (options.json) print(JSON.stringify({ rows: stretches.rows, violations: load.violations.length }));
  return { rows: stretches.rows, isGood };
}
