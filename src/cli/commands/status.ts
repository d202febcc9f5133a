/** `quorate status`: shows the verdict on the cluster's health, its problems, nodes, shards and running plans. */
import type { Command } from 'commander';

import { isInMemory } from '../../foundation/base/index.js';
import { examineCluster, factSourcesOf, type Examination } from '../../operations/doctor.js';
import { describeClusterEncryption, encryptionOf } from '../../operations/encryption-status.js';
import { shardsWithSlots } from '../../operations/health.js';
import { describeLimit } from '../../operations/limit-text.js';
import { isOver } from '../../operations/plans.js';
import { bytesText, count, durationText } from '../../operations/text.js';
import type { ClusterResponse } from '../../foundation/ports/index.js';
import {
  describeNodes,
  describeOutage,
  describeShards,
  planData,
  progressLine,
  SEVERITY_MARKS,
} from '../output/cluster-text.js';
import { alignColumns, indent } from '../output/tables.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { EXIT_BY_HEALTH, HEALTH_EXITS_HELP } from '../runtime/exit-codes.js';

const HELP = `
Makes the checks of quorate doctor, but waits at most two seconds for each node unless you pass --timeout.
Don't use it as a probe: /healthz and /readyz say whether one node should be restarted or get requests.
To inspect a single node, even before it has joined a cluster, use quorate node show.`;

export function define(status: Command, { cluster }: CommandSetup): void {
  cluster
    .define(status, showStatus, {
      examples: ['quorate status --watch', "quorate status --json | jq '.problems'"],
      watches: true,
      exitHelp: HEALTH_EXITS_HELP,
    })
    .addHelpText('after', HELP);
}

/** The shard table is omitted if there are more shards than this. */
const SHARDS_SHOWN = 32;
/** A node that hangs delays the checks by at most this time, and a slow lookup of its name by twice as much. */
const TIMEOUTS = { checkMs: 2_000, downNodeMs: 1_000 } as const;

/** Resolves to the exit code. */
async function showStatus(run: CommandRun): Promise<number> {
  const examination = await examineCluster(
    factSourcesOf(run, run.options.timeout === undefined ? TIMEOUTS : undefined),
  );
  const { health, headline, outage, facts } = examination;
  const findings = examination.findings.filter(({ severity }) => severity !== 'notice');
  const { data, lines } =
    facts.cluster === null ? viewWithoutCoordinator(facts) : viewOf(facts.cluster, facts, run);
  run.print({ ...data, health, headline, problems: findings.map(({ what }) => what) }, [
    ...(outage === null ? [headline] : describeOutage(outage)),
    ...findings.map(({ severity, what }) => `${SEVERITY_MARKS[severity]} ${what}`),
    ...(findings.length === 0 ? [] : [`run \`${run.asTyped('quorate doctor')}\` to see what to do`, '']),
    ...lines,
  ]);
  return EXIT_BY_HEALTH[health];
}

/** The same content for `--json` and as text. */
interface View {
  readonly data: object;
  readonly lines: readonly string[];
}

function viewOf(
  cluster: ClusterResponse,
  { nodes, firstLimit }: Examination['facts'],
  run: CommandRun,
): View {
  const storage = isInMemory(cluster.clusterId) ? 'memory' : 'disk';
  const encryption = nodes.map(({ id, status }) => encryptionOf(id, status));
  const savings = nodes.map(({ metrics }) => metrics?.sum('cache_compression_saved_bytes') ?? null);
  const savedBytes = savings.reduce<number>((sum, bytes) => sum + (bytes ?? 0), 0);
  const isSavingKnown = !savings.includes(null);
  const saving = `compression: saves ${isSavingKnown ? '' : 'at least '}${bytesText(savedBytes)} of memory in all replicas`;
  return {
    data: {
      ...cluster,
      storage,
      plans: cluster.plans.map(planData),
      firstLimit: firstLimit ?? null,
      encryption,
      compressionSavedBytes: isSavingKnown ? savedBytes : null,
    },
    lines: [
      summary(cluster),
      ...(storage === 'memory' ? ['storage: memory only, nothing is on disk'] : []),
      ...describeClusterEncryption(encryption),
      ...(savedBytes > 0 ? [saving] : []),
      ...(firstLimit ? [`first limit: ${describeLimit(firstLimit)}`] : []),
      ...describeReadOnly(cluster, Date.now()),
      ...describeCluster(cluster, run.deps.tty.width),
    ],
  };
}

function viewWithoutCoordinator({ clusterId, nodes: asked }: Examination['facts']): View {
  const nodes = asked.map(({ id, address, status }) => ({ id, address, isAlive: status?.nodeId === id }));
  const rows = nodes.map(({ id, isAlive, address }) => [String(id), isAlive ? 'yes' : 'NO', address]);
  return {
    data: { clusterId, nodes },
    lines: [
      `cluster ${clusterId}: no coordinator`,
      '',
      ...alignColumns([['node', 'alive', 'address'], ...rows]),
    ],
  };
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
  const size = `${count(members, 'node')}, ${count(shardsWithSlots({ shards }).length, 'shard')}, ${count(replicas, 'replica')} per shard`;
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
      ? describeShards({ shards, plans })
      : [`${count(shardsWithSlots({ shards }).length, 'shard')}; run quorate shard list to see them`];
  return [
    '',
    ...describeNodes(
      nodes.filter(({ state }) => state !== 'removed'),
      { shards },
    ),
    '',
    ...table,
    ...(running.length === 0
      ? []
      : ['', 'running plans', ...indent(running.map((plan) => progressLine(plan, { columns: width })))]),
  ];
}
