/**
 * Membership changes under load. Learners are added, one or more replace voters in a joint change, and members leave.
 * Each fault makes one step from the leader's current configuration, so that steps overlap with crashes, partitions and
 * each other. The voter count never drops below the replica count, so that a disk that loses data stays in the
 * minority.
 */
import type { NodeId, Prng, ReplicaId } from '../../../src/foundation/base/index.js';
import type { Configuration, MembershipChange } from '../../../src/replication/raft/index.js';
import type { FaultWorld } from './fault-world.js';

const LEARNERS_MAX = 2;

export function changeMembers({ cluster }: FaultWorld, prng: Prng): void {
  const leading = cluster.machines.flatMap((machine) =>
    (cluster.status(machine)?.replicas ?? [])
      .filter(({ role }) => role === 'leader')
      .map(({ configuration }) => ({ machine, configuration })),
  );
  if (leading.length === 0) return;
  const { machine, configuration } = prng.pick(leading);
  const raft = machine.rafts.find((core) => core.configuration === configuration);
  const homes = new Set(configuration.homes.map(({ node }) => node));
  const spare = cluster.machines.filter((m) => !m.isLeftOut && !homes.has(m.nodeId)).map((m) => m.nodeId);
  const change = drawChange(configuration, spare, cluster.options.replicas, prng);
  // Rejections are expected if the group is joint, a learner lags, or the leader has just changed. This call bypasses
  // the host, which wouldn't notice a quiesced core waking up.
  if (change !== null && raft?.quiesced === false) raft.proposeChange(change);
}

/** Returns null if no change is currently allowed. */
export function drawChange(
  configuration: Configuration,
  spareNodes: readonly NodeId[],
  votersMin: number,
  prng: Prng,
): MembershipChange | null {
  const { version: expectedVersion, voters, learners, highestId } = configuration;
  const some = (ids: readonly ReplicaId[], count: number): ReplicaId[] =>
    prng.shuffle([...ids]).slice(0, count);
  const changes: MembershipChange[] = [];
  if (spareNodes.length > 0 && learners.length < LEARNERS_MAX) {
    const nodes = prng.shuffle([...spareNodes]).slice(0, prng.between(1, LEARNERS_MAX - learners.length));
    const addLearners = nodes.map((node, i) => ({ replica: highestId + 1 + i, node }));
    changes.push({ expectedVersion, addLearners });
  }
  if (learners.length > 0) {
    const count = prng.between(1, Math.min(learners.length, voters.length));
    const leaving = prng.chance(0.7) ? 'remove' : 'demote';
    const exchange = { expectedVersion, promote: some(learners, count), [leaving]: some(voters, count) };
    // Replacing a member is twice as likely, because it is the most common change and the reason for joint consensus.
    changes.push(exchange, exchange, { expectedVersion, remove: some(learners, 1) });
    if (voters.length <= votersMin) changes.push({ expectedVersion, promote: some(learners, 1) });
  }
  if (voters.length > votersMin) changes.push({ expectedVersion, remove: some(voters, 1) });
  return changes.length === 0 ? null : prng.pick(changes);
}
