/**
 * Liveness check: once all faults are repaired, the cluster must converge. Every group has one leader that all its
 * nodes recognize, and a configuration that isn't joint. A group's replicas are exactly its members. Each is on its
 * assigned node, and all have the same applied index and state hash and no uncommitted entries. Suspect replicas have
 * been replaced, and removed replicas have been deleted along with their files. Permanently excluded machines are
 * ignored. When idle, every group quiesces.
 */
import { must } from '../../../src/foundation/base/index.js';
import type { ReplicaStatus } from '../../../src/cluster/membership/node-status.js';
import type { Machine, SimCluster } from '../world/cluster.js';

interface Found {
  readonly machine: Machine;
  readonly replica: ReplicaStatus;
}

/** Describes what is still missing, or returns null if the cluster has converged. */
export function whatIsMissing(cluster: SimCluster): string | null {
  const groups = new Map<number, Found[]>();
  for (const machine of cluster.machines) {
    if (machine.isLeftOut) continue;
    const status = cluster.status(machine);
    if (status === null) return `${machine.name} is down`;
    const reasons = status.missing.filter((reason) => !awaitsOperator(cluster, reason));
    if (reasons.length > 0) return `${machine.name} is not ready: ${reasons.join(', ')}`;
    for (const replica of status.replicas) {
      const list = groups.get(replica.group);
      if (list) list.push({ machine, replica });
      else groups.set(replica.group, [{ machine, replica }]);
    }
  }
  for (let group = 0; group <= cluster.highestGroup; group++) {
    const orphan = cluster.machines.find(
      (machine) =>
        !machine.isLeftOut &&
        machine.disk.names(`/data/checkpoints/g${group}`).length > 0 &&
        !groups.get(group)?.some((found) => found.machine === machine),
    );
    if (orphan !== undefined) return `${orphan.name} keeps checkpoints of group ${group}, which it hasn't`;
    if (group > 0 && !cluster.shardIds.includes(group)) {
      const [left] = groups.get(group) ?? [];
      if (left !== undefined) return `${left.machine.name} keeps a replica of the retired shard ${group}`;
      continue;
    }
    const missing = missingInGroup(cluster, groups.get(group) ?? [], group === 0);
    if (missing !== null) return `group ${group}: ${missing}`;
  }
  return null;
}

/**
 * With `repair.afterMs` off, a replacement node stays unready until an operator removes the lost node, and simulated runs
 * never do that (docs/design/cluster.md#readiness).
 */
function awaitsOperator(cluster: SimCluster, reason: string): boolean {
  const node = /quorate node remove (\d+)/.exec(reason)?.[1];
  return node !== undefined && cluster.isGone(Number(node));
}

function missingInGroup(cluster: SimCluster, found: readonly Found[], isMeta: boolean): string | null {
  const suspect = found.find(({ replica }) => replica.suspect !== null)?.replica;
  if (suspect) return `replica ${suspect.replica} is suspect: ${suspect.suspect}`;
  const leaders = found.filter(({ replica }) => replica.role === 'leader');
  if (leaders.length !== 1) return `${leaders.length} leaders of ${found.length} replicas`;
  const leader = must(leaders[0], 'leader').replica;
  if (leader.commit !== leader.lastIndex) return `commit ${leader.commit} of ${leader.lastIndex}`;
  const { configuration } = leader;
  if (configuration.outgoing.length > 0) return 'the configuration is joint';
  if (!isMeta && configuration.voters.length < cluster.options.replicas)
    return `${configuration.voters.length} voters`;
  for (const { replica, node } of configuration.homes) {
    const machine = cluster.ofNode(node);
    if (cluster.isGone(node)) continue;
    if (!found.some((f) => f.machine === machine && f.replica.replica === replica))
      return `replica ${replica} is not on node ${node}`;
  }
  for (const { machine, replica } of found) {
    const isAtHome = configuration.homes.some(
      (home) => home.replica === replica.replica && home.node === machine.nodeId,
    );
    if (!isAtHome) return `replica ${replica.replica} on ${machine.name} is no member`;
    const problem = differenceOf(leader, replica);
    if (problem !== null) return problem;
  }
  return null;
}

function differenceOf(leader: ReplicaStatus, replica: ReplicaStatus): string | null {
  if (replica.applied !== leader.applied) return `applied ${leader.applied} and ${replica.applied}`;
  if (replica.hash !== leader.hash) return `state ${leader.hash} and ${replica.hash} at ${leader.applied}`;
  if (replica.term !== leader.term) return `terms ${leader.term} and ${replica.term}`;
  if (replica.leaderNode !== leader.leaderNode)
    return `leaders on nodes ${leader.leaderNode} and ${replica.leaderNode}`;
  if (replica.configuration.version !== leader.configuration.version)
    return `configurations ${leader.configuration.version} and ${replica.configuration.version}`;
  return null;
}

/** Describes the coordinator's open plans. Returns null if there is a coordinator and it has none. */
export function whatIsPlanned(cluster: SimCluster): string | null {
  const [coordinator] = cluster.leaders(0);
  const open = coordinator === undefined ? null : (cluster.status(coordinator)?.openPlans ?? null);
  if (open === null) return `nobody coordinates; ${describeMeta(cluster)}`;
  return open === 0 ? null : `${open} plans are not over`;
}

/** The meta group as each of its replicas sees it. */
function describeMeta(cluster: SimCluster): string {
  const seen = cluster.machines.flatMap((machine) => {
    const replica = cluster.status(machine)?.replicas.find(({ group }) => group === 0);
    if (replica === undefined) return [];
    const { configuration: c, role, term, commit, lastIndex } = replica;
    const homes = c.homes.map((home) => `${home.replica} on ${home.node}`).join(', ');
    const voters = [c.voters, c.outgoing].map((ids) => ids.join(' ')).join(' / ');
    return [
      `${machine.name}: replica ${replica.replica} ${role} of term ${term}, commit ${commit} of ${lastIndex}, ` +
        `voters ${voters} of ${homes}`,
    ];
  });
  return seen.join('; ');
}

/** Describes the groups that aren't quiesced. Returns null if all are quiesced on every machine. */
export function whatIsAwake(cluster: SimCluster): string | null {
  for (const machine of cluster.machines) {
    const awake = cluster.status(machine)?.replicas.filter((replica) => !replica.quiesced) ?? [];
    if (awake.length > 0) {
      const groups = awake.map((replica) => `${replica.group} (${replica.role})`);
      return `${machine.name} is idle and awake for groups ${groups.join(', ')}`;
    }
  }
  return null;
}
