/**
 * What no node may still believe a while after everything was healed: that it leads a shard which another leads, or that it has
 * a replica which is no member any more, or whose shard was retired. And the coordinator's own group, which holds no items that `shard verify` could
 * compare: its replicas must be alike as well.
 */
import { META_GROUP } from '../../src/base/index.js';
import type { NodeStatus } from '../../src/node/api.js';
import type { ClusterResponse } from '../../src/ports/index.js';

type Seen = Pick<NodeStatus, 'nodeId' | 'replicas'>;

/** In words. Some of it may be true for a moment, while a leadership or a replica moves: ask again. */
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
    const strangers = here.filter(({ replica }) => !members.some((member) => member.replica === replica));
    const problems = strangers.map(
      ({ nodeId, replica }) => `node ${nodeId} runs replica ${replica} of shard ${id}, which is no member`,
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
