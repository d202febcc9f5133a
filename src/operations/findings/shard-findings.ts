/** Findings about shards that are unavailable or under-replicated. */
import { hasSlots, areSameSlots, META_GROUP } from '../../foundation/base/index.js';
import type { ClusterResponse, ShardInfo } from '../../foundation/ports/index.js';
import { count } from '../text.js';
import { findWeakShards, namesOf } from '../health.js';
import { nodesText, replicasOn, unservedBy, type Facts, type NodeFacts } from './facts.js';
import { problem, type Finding } from './finding.js';

const TOO_FEW = 'too few replicas are alive for a quorum';
const TOO_FEW_TO_RETIRE =
  "no keys are affected because it has no slots, but too few replicas are alive to retire the shard. Its nodes can't be removed until it is retired";

export function findInShards(cluster: ClusterResponse, { nodes }: Facts): Finding[] {
  const { lost, leaderless, short } = findWeakShards(cluster);
  const silent = cluster.shards.filter(
    (shard) =>
      hasSlots(shard) && !lost.includes(shard) && (leaderless.includes(shard) || isUnserved(shard, nodes)),
  );
  const damaged = silent.filter((shard) => isDamaged(shard, nodes));
  const passing = silent.filter((shard) => !damaged.includes(shard) && findHalted(shard, nodes).length === 0);
  const found = cluster.shards.flatMap((shard) => findHalted(shard, nodes));
  const emptied = lost.filter((shard) => isEmptied(shard, cluster));
  const needed = lost.filter((shard) => !emptied.includes(shard));
  if (needed.length > 0) found.push(withoutMajority(needed, TOO_FEW, cluster, nodes));
  if (emptied.length > 0) found.push(withoutMajority(emptied, TOO_FEW_TO_RETIRE, cluster, nodes));
  if (damaged.length > 0) {
    const next =
      "this doesn't recover automatically. First check what you would lose by recovering from the most complete replica";
    const what = `${namesOf(damaged)}: at least half of the replicas may have lost acknowledged writes, and there is no leader`;
    found.push(problem('shards_suspect', what, next, ...recoveries(damaged, nodes)));
  }
  if (passing.length > 0) {
    const next = 'an election takes a few seconds; if this persists, check the nodes that host the replicas';
    const what = `${namesOf(passing)}: no leader at the moment`;
    found.push(problem('shards_leaderless', what, next, 'quorate shard list'));
  }
  // A replica that exists but isn't alive is part of its node's finding.
  const wanted = Math.min(cluster.replicas, cluster.nodes.filter(({ state }) => state !== 'removed').length);
  const few = short.filter(
    (shard) =>
      !silent.includes(shard) && shard.replicas.filter(({ isLearner }) => !isLearner).length < wanted,
  );
  if (few.length > 0) found.push(withFewReplicas(few, cluster));
  return [...found, ...findOtherOwnership(cluster, nodes)];
}

/** The shard has no slots, and no slot migration is filling it. */
function isEmptied(shard: ShardInfo, { plans }: ClusterResponse): boolean {
  const isTarget = plans.some(
    ({ slotMigration, endedMs }) => endedMs === 0 && slotMigration?.target === shard.id,
  );
  return shard.id !== META_GROUP && !hasSlots(shard) && !isTarget;
}

/** Finds shards whose leader owns different slots than the map assigns, with no slot migration to explain it. */
function findOtherOwnership(
  { shards, plans, mapVersion }: ClusterResponse,
  nodes: readonly NodeFacts[],
): Finding[] {
  const open = plans.find(
    ({ slotMigration, endedMs }) => slotMigration !== undefined && endedMs === 0,
  )?.slotMigration;
  // `epoch` is the map version at which a shard got its current slots. Skip leaders whose epoch is above this map's
  // version. Their slots come from a slot migration that started after the coordinator sent this map.
  const leaders = nodes
    .flatMap(replicasOn)
    .filter(({ role, ownership }) => role === 'leader' && (ownership?.epoch ?? 0) <= mapVersion);
  const differing = shards.filter(
    (shard) =>
      shard.id !== open?.source &&
      shard.id !== open?.target &&
      leaders.some(
        ({ group, ownership }) =>
          group === shard.id && ownership !== undefined && !areSameSlots(ownership, shard),
      ),
  );
  if (differing.length === 0) return [];
  const what = `${namesOf(differing)}: the leader's slots don't match the shard map, so some keys are unavailable`;
  const next =
    'this happens after `quorate recover-meta` on a replica that missed a slot migration. Start every node that you still have, and make sure that it can ' +
    "reach the coordinator. The map is then corrected from the newest copy. Don't remove nodes or recover shards before that";
  return [problem('ownership_differs', what, next, 'quorate node list')];
}

/**
 * Reports the request at which a replica halted. A replica halts when applying a request throws an exception. If the
 * shard's replicas halted at different requests, only the latest request matters. Once the replica that got furthest is
 * running again, the others are rebuilt from it.
 */
function findHalted({ id }: ShardInfo, nodes: readonly NodeFacts[]): Finding[] {
  const replicas = nodes.flatMap((node) =>
    replicasOn(node)
      .filter(({ group, suspect }) => group === id && suspect === null)
      .map((replica) => ({ ...replica, node: node.id })),
  );
  const halts = replicas.flatMap(({ halt, node }) => (halt === undefined ? [] : [{ ...halt, node }]));
  const [last] = halts.sort((a, b) => b.index - a.index || b.position - a.position);
  if (last === undefined) return [];
  const { index, position } = last;
  const where = nodesText(halts.filter((halt) => halt.index === index).map(({ node }) => node));
  const what = `shard ${id}: applying entry ${index} failed on ${where}`;
  const report = 'This is a bug, so please report the log line "applying an entry threw an exception"';
  const healthy = replicas.find(({ halt, applied }) => halt === undefined && applied >= index);
  if (healthy !== undefined) {
    const { voters } = healthy.configuration;
    const isStuck =
      voters.length === 2 &&
      replicas.some(({ halt, replica }) => halt !== undefined && voters.includes(replica));
    const remedy = isStuck
      ? `but a shard with only two replicas can't rebuild the halted replica: restart ${where} with a build that fixes the bug`
      : 'and the halted replicas are rebuilt from it as long as a majority is up';
    return [problem('replicas_halted', what, `${report}. Another replica applied the entry, ${remedy}`)];
  }
  const down = `${what}, and the shard is unavailable`;
  const next = `${report}. If it started after an upgrade, roll back to the old build`;
  if (position < 0)
    return [
      problem(
        'replicas_halted',
        down,
        `${next}. Otherwise restart the nodes with a build that fixes the bug`,
      ),
    ];
  const skip = `quorate shard skip ${id} --entry ${index} --request ${position}`;
  return [
    problem(
      'replicas_halted',
      down,
      `${next}. Otherwise skip the request, so that it returns an error instead of halting the shard`,
      skip,
    ),
  ];
}

function withoutMajority(
  lost: readonly ShardInfo[],
  description: string,
  { nodes: members }: ClusterResponse,
  nodes: readonly NodeFacts[],
): Finding {
  const what = `${namesOf(lost)}: ${description}`;
  const homes = new Set(lost.flatMap(({ replicas }) => replicas.map(({ node }) => node)));
  const away = members.filter(({ id, isAlive }) => homes.has(id) && !isAlive).map(({ id }) => id);
  const running = away.filter((id) => nodes.some((node) => node.id === id && node.status?.nodeId === id));
  // These nodes have the missing replicas and are running, but the cluster can't reach them. Recovering without them
  // would lose data over a mere connection problem.
  if (running.length > 0)
    return problem(
      'shards_lost',
      what,
      `${nodesText(running)} ${running.length === 1 ? 'is' : 'are'} running, but unreachable from the other nodes; restore connectivity, which loses no data`,
    );
  const commands = recoveries(lost, nodes);
  const again = `restart ${nodesText(away)}, which loses no data`;
  if (commands.length === 0) return problem('shards_lost', what, `${again}. No other node has a copy`);
  return problem(
    'shards_lost',
    what,
    `${again}. If ${away.length === 1 ? 'that node is' : 'those nodes are'} permanently lost, check what a recovery would lose`,
    ...commands,
  );
}

function withFewReplicas(few: readonly ShardInfo[], { nodes, replicas }: ClusterResponse): Finding {
  const alive = nodes.filter(({ state, isAlive }) => state === 'up' && isAlive).length;
  const next =
    alive < replicas
      ? 'too few nodes are in service; fix their problems, or add a node with --join'
      : 'the cluster adds the missing replicas by itself. To see its progress';
  const what = `${namesOf(few)}: fewer than ${count(replicas, 'replica')}`;
  return problem('shards_under_replicated', what, next, 'quorate plan list');
}

/** Whether the shard's own nodes report that it has no leader. They notice this before the coordinator does. */
function isUnserved({ id, replicas }: ShardInfo, nodes: readonly NodeFacts[]): boolean {
  const homes = replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node);
  const replying = nodes.filter((node) => homes.includes(node.id) && node.status?.nodeId === node.id);
  return replying.length > 0 && replying.every((node) => unservedBy(node)?.includes(id) === true);
}

/**
 * Whether the shard has too many suspect replicas to repair itself. A replica is suspect if it may have lost
 * acknowledged writes. It doesn't vote, and replacing it needs a healthy majority.
 */
function isDamaged({ id, replicas }: ShardInfo, nodes: readonly NodeFacts[]): boolean {
  const voters = replicas.filter(({ isLearner }) => !isLearner);
  const suspect = nodes.flatMap(replicasOn).filter((own) => own.group === id && own.suspect !== null);
  return 2 * suspect.length >= voters.length;
}

/**
 * The commands that recover each shard from the replica with the longest log, preferring healthy replicas. Shards with
 * no responding replica are omitted.
 */
function recoveries(shards: readonly ShardInfo[], nodes: readonly NodeFacts[]): string[] {
  const all = nodes.flatMap(replicasOn);
  return shards.flatMap(({ id }) => {
    const own = all.filter(({ group }) => group === id);
    const sound = own.filter(({ suspect }) => suspect === null);
    const best = (sound.length > 0 ? sound : own).sort((a, b) => b.lastIndex - a.lastIndex)[0];
    return best === undefined ? [] : [`quorate shard recover ${id} --from ${best.replica} --dry-run`];
  });
}
