/** `quorate status`: the cluster in a line, what is wrong with it, its nodes, shards and running plans. */
import type { Command } from 'commander';

import { QuorateError, type ErrorReason } from '../../../base/errors/index.js';
import { isInMemory } from '../../../base/index.js';
import type { ClusterResponse } from '../../../ports/index.js';
import { describeNodes, describeShards } from '../../output/cluster-text.js';
import { describeStatus } from '../../output/node-status.js';
import { isOver, planData, progressLine } from '../../output/plan-text.js';
import { problemsOf } from '../../output/problems.js';
import { count, durationText, indent } from '../../output/text.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';

export function define(status: Command, { cluster }: CommandSetup): void {
  cluster
    .define(status, showStatus, {
      examples: ['quorate status --watch', "quorate status --json | jq '.troubles'"],
      watches: true,
    })
    .addHelpText('after', '\nFor one node alone, also while it belongs to no cluster: quorate node show.');
}

/** With more shards than this the table is left out. */
const SHARDS_SHOWN = 32;

/** Failures of a cluster without a coordinator. */
const NO_COORDINATOR: ReadonlySet<ErrorReason> = new Set([
  'NOT_INITIALISED',
  'SHARD_LEADER_UNKNOWN',
  'UNAVAILABLE',
]);

async function showStatus(run: CommandRun): Promise<void> {
  const answer = await askCoordinator(run);
  const problems = problemsOf(answer);
  const storage = isInMemory(answer.clusterId) ? 'memory' : 'disk';
  run.print({ ...answer, storage, plans: answer.plans.map(planData), troubles: problems }, [
    summary(answer),
    ...(storage === 'memory' ? ['storage: memory only, nothing is on disk'] : []),
    ...describeReadOnly(answer, Date.now()),
    ...problems.map((problem) => `! ${problem}`),
    ...describeCluster(answer, run.deps.tty.width),
  ]);
}

/** Without a coordinator the user sees at least the status of the asked node. */
async function askCoordinator(run: CommandRun): Promise<ClusterResponse> {
  try {
    return await run.call('cluster', { forwarded: false });
  } catch (error) {
    const showsNode = QuorateError.is(error) && NO_COORDINATOR.has(error.code) && run.options.json !== true;
    if (showsNode) run.printLines(describeStatus(await run.call('status', {})));
    throw error;
  }
}

function summary({
  clusterId,
  clusterVersion,
  coordinator,
  nodes,
  shards,
  replicas,
}: ClusterResponse): string {
  const members = nodes.filter(({ state }) => state !== 'removed').length;
  const size = `${count(members, 'node')}, ${count(shards.length - 1, 'shard')}, ${count(replicas, 'replica')} of each`;
  return `cluster ${clusterId}: ${size}, version ${clusterVersion}, coordinated by node ${coordinator}`;
}

function describeReadOnly({ readOnly, copiedUpToMs }: ClusterResponse, nowMs: number): string[] {
  if (readOnly === '') return [];
  const lag = `lag ${durationText(Math.max(0, nowMs - copiedUpToMs))}`;
  const progress = `${lag}: changes are copied up to ${new Date(copiedUpToMs).toISOString()}`;
  return [`read-only: ${readOnly}`, ...(copiedUpToMs === 0 ? [] : [progress])];
}

function describeCluster({ nodes, shards, plans }: ClusterResponse, width: number): string[] {
  const running = plans.filter((plan) => !isOver(plan));
  const table =
    shards.length <= SHARDS_SHOWN
      ? describeShards(shards)
      : [`${count(shards.length - 1, 'shard')}: quorate shard list shows them`];
  return [
    '',
    ...describeNodes(nodes.filter(({ state }) => state !== 'removed')),
    '',
    ...table,
    ...(running.length === 0
      ? []
      : ['', 'running plans', ...indent(running.map((plan) => progressLine(plan, { columns: width })))]),
  ];
}
