/** `quorate upgrade`: shows how far an upgrade of the cluster is, and ends it. */
import type { Command } from 'commander';

import { describeVersions, QuorateError, type GroupId, type NodeId } from '../../base/index.js';
import { parseStatus } from '../../operations/node-status.js';
import type { StatusResponse, UpgradeResponse } from '../../ports/index.js';
import { alignColumns } from '../output/tables.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const HELP = `
The cluster version says which builds may take part, and what they may use. To upgrade, take the nodes one after
the other: stop one, start it with the new build, wait until it is ready. Until the end the cluster behaves as
before, and each node may go back to the old build. \`quorate upgrade finish\` ends the upgrade: from then on
the features of the new build are in use, and older builds are refused. There is no way back from there.`;

const FINISH_HELP = `
Refused when a node last started with a build that does not know the new version: the error names it. It may be
repeated.`;

export function define(upgrade: Command, { cluster }: CommandSetup): void {
  upgrade.addHelpText('after', HELP);
  cluster.define(
    upgrade
      .command('status')
      .description('show the version in force, what each node knows, and which shards are behind'),
    showUpgrade,
    { examples: ['quorate upgrade status'], watches: true },
  );
  cluster
    .define(
      upgrade.command('finish').description('put the newest version in force, for good'),
      finishUpgrade,
      { examples: ['quorate upgrade finish'], asks: true },
    )
    .addHelpText('after', FINISH_HELP);
}

async function showUpgrade(run: CommandRun): Promise<void> {
  const answer = await run.call('upgrade', { action: 'status' });
  const behind = await findShardsBehind(run, answer);
  run.print({ ...asJson(answer), ...behind }, [...describeUpgrade(answer), ...describeShardsBehind(behind)]);
}

async function finishUpgrade(run: CommandRun): Promise<void> {
  const before = await run.call('upgrade', { action: 'status' });
  const { clusterVersion, target } = before;
  if (target === clusterVersion) {
    run.print(asJson(before), [`nothing to finish: version ${clusterVersion} is in force`]);
    return;
  }
  await run.confirm(
    `this takes the cluster from version ${clusterVersion} to ${target}, and older builds can't come back`,
  );
  const after = await run.call('upgrade', { action: 'finish' });
  run.print(asJson(after), [`version ${after.clusterVersion} is in force; older builds are refused`]);
}

function asJson({ clusterVersion, target, nodes }: UpgradeResponse): Record<string, unknown> {
  return {
    clusterVersion,
    target,
    canFinish: tooOld({ clusterVersion, target, nodes }).length === 0,
    nodes: nodes.map(({ id, address, versions }) => ({ id, address, ...versions })),
  };
}

type UpgradeState = Pick<UpgradeResponse, 'clusterVersion' | 'target' | 'nodes'>;

function tooOld({ target, nodes }: UpgradeState): readonly number[] {
  return nodes.filter(({ versions }) => versions.max < target || versions.min > target).map(({ id }) => id);
}

function describeUpgrade(state: UpgradeState): string[] {
  const { clusterVersion, target, nodes } = state;
  const rows = nodes.map(({ id, address, versions }) => [
    `  node ${id}`,
    address,
    `knows ${describeVersions(versions)}`,
  ]);
  return [
    `version ${clusterVersion} is in force`,
    ...alignColumns(rows),
    nextStep(clusterVersion, target, tooOld(state)),
  ];
}

function nextStep(clusterVersion: number, target: number, old: readonly number[]): string {
  if (target === clusterVersion) return 'no upgrade is under way';
  if (old.length === 0)
    return `every node knows version ${target}: \`quorate upgrade finish\` puts it in force`;
  return `version ${target} waits for node ${old.join(', ')}: start ${old.length === 1 ? 'it' : 'them'} with the newer build`;
}

export interface ShardsBehind {
  readonly shardsBehind: readonly { readonly shard: GroupId; readonly clusterVersion: number }[];
  /** Nodes that did not answer. Nothing is known of the shards that they lead. */
  readonly silentNodes: readonly NodeId[];
}

/**
 * Finds shards whose logs have not reached the cluster version yet. Only a shard's leader knows that for sure,
 * so every node is asked for its status, which tells of the shards that it leads.
 */
async function findShardsBehind(
  run: CommandRun,
  { clusterVersion, nodes }: UpgradeResponse,
): Promise<ShardsBehind> {
  const shards = new Map<GroupId, number>();
  const silent: NodeId[] = [];
  const ask = async (id: NodeId, address: string): Promise<void> => {
    try {
      const status = await run.statusOfNode(id, address);
      for (const [shard, version] of ledShards(status))
        if (version < clusterVersion) shards.set(shard, version);
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      silent.push(id);
    }
  };
  await Promise.all(nodes.map(({ id, address }) => ask(id, address)));
  const rows = [...shards].map(([shard, version]) => ({ shard, clusterVersion: version }));
  return { shardsBehind: rows.sort((a, b) => a.shard - b.shard), silentNodes: silent.sort((a, b) => a - b) };
}

function describeShardsBehind({ shardsBehind, silentNodes }: ShardsBehind): string[] {
  const lines = shardsBehind.map(
    ({ shard, clusterVersion }) => `  shard ${shard}  is still at ${clusterVersion}`,
  );
  for (const node of silentNodes)
    lines.push(`  node ${node}  does not answer: nothing is known of the shards that it leads`);
  return lines;
}

/** The shards that a node leads, with the version that their logs have reached. */
function ledShards(status: StatusResponse): [GroupId, number][] {
  const { replicas } = parseStatus(status);
  if (!Array.isArray(replicas)) return [];
  const led: [GroupId, number][] = [];
  for (const { group, role, clusterVersion } of replicas as Record<string, unknown>[]) {
    if (role === 'leader' && typeof group === 'number' && typeof clusterVersion === 'number')
      led.push([group, clusterVersion]);
  }
  return led;
}
