/** Nodes and shards of a cluster as tables. */
import { describeVersions } from '../../base/index.js';
import type { NodeInfo, ShardInfo } from '../../ports/index.js';
import { alignColumns, shardName } from '../../operations/text.js';

export function describeNodes(nodes: readonly NodeInfo[]): string[] {
  const rows = nodes.map((node) => [
    String(node.id),
    node.state,
    node.state === 'removed' ? '-' : node.isAlive ? 'yes' : 'NO',
    node.addresses.grpc,
    String(node.replicas),
    String(node.leaders),
    String(node.weight),
    node.labels.join(',') || '-',
    describeVersions(node.versions),
  ]);
  return alignColumns([
    ['node', 'state', 'alive', 'address', 'replicas', 'leaders', 'weight', 'labels', 'versions'],
    ...rows,
  ]);
}

export function describeShards(shards: readonly ShardInfo[]): string[] {
  const rows = shards.map(({ id, firstSlot, lastSlot, leader, replicas }) => [
    shardName(id),
    id === 0 ? '-' : `${firstSlot}-${lastSlot}`,
    leader === 0 ? 'NONE' : `node ${leader}`,
    replicas.map(({ node, isLearner }) => (isLearner ? `${node} (learner)` : String(node))).join(', '),
  ]);
  return alignColumns([['shard', 'slots', 'leader', 'on nodes'], ...rows]);
}
