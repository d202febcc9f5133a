/**
 * Checks for outdated state that remains a while after all faults are healed. No node may still act as leader of a
 * shard that another node leads, or keep a replica that was removed or whose shard was retired. The meta group's
 * replicas must also agree with each other. That is checked here, because they hold no items for `shard verify` to
 * compare.
 */
import { META_GROUP } from '../../src/foundation/base/index.js';
import type { NodeStatus } from '../../src/cluster/membership/node-status.js';
import type { ClusterResponse } from '../../src/foundation/ports/index.js';

type Seen = Pick<NodeStatus, 'nodeId' | 'replicas'>;

/**
 * Describes the outdated state. Some findings are transient while a leadership or a replica moves, so callers should
 * retry.
 */
export function findZombies(
  nodes: readonly Seen[],
  shards: readonly Pick<ClusterResponse['shards'][number], 'id' | 'replicas'>[],
): string[] {
  const retired = nodes.flatMap(({ nodeId, replicas }) =>
    replicas
      .filter(({ group }) => !shards.some(({ id }) => id === group))
      .map(({ group }) => `node ${nodeId} runs a replica of shard ${group}, which was retired`),
  );
  const others = shards.flatMap(({ id, replicas: members }) => {
    const here = nodes.flatMap(({ nodeId, replicas }) =>
      replicas.filter(({ group }) => group === id).map((replica) => ({ nodeId, ...replica })),
    );
    const leaders = here.filter(({ role }) => role === 'leader').map(({ nodeId }) => nodeId);
    const nonMembers = here.filter(({ replica }) => !members.some((member) => member.replica === replica));
    const problems = nonMembers.map(
      ({ nodeId, replica }) => `node ${nodeId} runs replica ${replica} of shard ${id}, which is not a member`,
    );
    if (leaders.length !== 1)
      problems.push(`shard ${id} has ${leaders.length} leaders: nodes ${leaders.join(', ') || 'none'}`);
    if (id === META_GROUP) {
      const states = new Set(here.map(({ applied, hash }) => `${applied}/${hash}`));
      if (states.size > 1) problems.push(`replicas of the meta group differ: ${[...states].join(', ')}`);
    }
    return problems;
  });
  return [...retired, ...others];
}
