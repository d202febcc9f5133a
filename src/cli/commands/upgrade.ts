/** `quorate upgrade`: shows the progress of a rolling upgrade, and finalizes it. */
import type { Command } from 'commander';

import { describeVersions, QuorateError, type GroupId, type NodeId } from '../../foundation/base/index.js';
import { parseStatus } from '../../operations/node-status.js';
import type { StatusResponse, UpgradeResponse } from '../../foundation/ports/index.js';
import { alignColumns } from '../output/tables.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const HELP = `
The cluster version determines which builds can join and which features they can use. For a rolling upgrade, go through
the nodes one at a time: stop the node, start it with the new build, and wait until it is ready. Until you finalize the
upgrade, the cluster behaves as before and any node can be rolled back. \`quorate upgrade finish\` finalizes it: the new
features are enabled and older builds are rejected. This can't be undone.`;

const FINISH_HELP = `
Fails if any node last started with a build that doesn't support the new version. The error names that node.
It is safe to run the command again.`;

export function define(upgrade: Command, { cluster }: CommandSetup): void {
  upgrade.addHelpText('after', HELP);
  cluster.define(
    upgrade
      .command('status')
      .description(
        'show the active cluster version, the versions that each node supports, and lagging shards',
      ),
    showUpgrade,
    { examples: ['quorate upgrade status'], watches: true },
  );
  cluster
    .define(
      upgrade.command('finish').description('permanently activate the newest cluster version'),
      finishUpgrade,
      { examples: ['quorate upgrade finish'], asks: true },
    )
    .addHelpText('after', FINISH_HELP);
}

async function showUpgrade(run: CommandRun): Promise<void> {
  const reply = await run.call('upgrade', { action: 'status' });
  const behind = await findShardsBehind(run, reply);
  run.print({ ...asJson(reply), ...behind }, [...describeUpgrade(reply), ...describeShardsBehind(behind)]);
}

async function finishUpgrade(run: CommandRun): Promise<void> {
  const before = await run.call('upgrade', { action: 'status' });
  const { clusterVersion, target } = before;
  if (target === clusterVersion) {
    run.print(asJson(before), [`nothing to finish: version ${clusterVersion} is already active`]);
    return;
  }
  await run.confirm(
    `this upgrades the cluster from version ${clusterVersion} to ${target}, and you can't roll back to older builds afterward`,
  );
  const after = await run.call('upgrade', { action: 'finish' });
  run.print(asJson(after), [`version ${after.clusterVersion} is active; older builds are now rejected`]);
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
    `supports ${describeVersions(versions)}`,
  ]);
  return [
    `version ${clusterVersion} is active`,
    ...alignColumns(rows),
    nextStep(clusterVersion, target, tooOld(state)),
  ];
}

function nextStep(clusterVersion: number, target: number, old: readonly number[]): string {
  if (target === clusterVersion) return 'no upgrade is in progress';
  if (old.length === 0)
    return `every node supports version ${target}; run \`quorate upgrade finish\` to activate it`;
  return `to activate version ${target}, first restart ${old.length === 1 ? 'node' : 'nodes'} ${old.join(', ')} with the newer build`;
}

export interface ShardsBehind {
  readonly shardsBehind: readonly { readonly shard: GroupId; readonly clusterVersion: number }[];
  /** Nodes that didn't respond. The versions of the shards that they lead are unknown. */
  readonly silentNodes: readonly NodeId[];
}

/**
 * Finds shards that haven't yet applied the log entry that activates the current cluster version. Only a shard's leader
 * knows that for sure, so this queries every node's status, which lists the shards that the node leads.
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
    ({ shard, clusterVersion }) => `  shard ${shard}  is still at version ${clusterVersion}`,
  );
  for (const node of silentNodes)
    lines.push(`  node ${node}  is not responding, so the versions of the shards that it leads are unknown`);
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
