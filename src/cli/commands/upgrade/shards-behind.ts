/**
 * Finds shards whose logs have not reached the cluster version yet. Only a shard's leader knows that for sure,
 * so every node is asked for its status, which tells of the shards that it leads.
 */
import { QuorateError, type GroupId, type NodeId } from '../../../base/index.js';
import type { StatusResponse, UpgradeResponse } from '../../../ports/index.js';
import type { CommandRun } from '../../runtime/command-run.js';
import { parseStatus } from '../../../operations/node-status.js';

export interface ShardsBehind {
  readonly shardsBehind: readonly { readonly shard: GroupId; readonly clusterVersion: number }[];
  /** Nodes that did not answer. Nothing is known of the shards that they lead. */
  readonly silentNodes: readonly NodeId[];
}

export async function findShardsBehind(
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

export function describeShardsBehind({ shardsBehind, silentNodes }: ShardsBehind): string[] {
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
