/**
 * Replaces suspect replicas, which are followers that may have lost entries they acknowledged
 * (docs/design/raft.md#suspect-replicas). The group's leader adds a successor with a new id as a learner on the same node.
 * One joint consensus change then swaps the two.
 *
 * Each node does this for the groups that it leads. A rejected change is retried at the next poll. If a new leader
 * finds two members on the same node in the configuration, a swap is unfinished, and the leader resumes it. That works
 * even if the suspect replica no longer responds.
 */
import type { GroupId, ReplicaId } from '../../../foundation/base/index.js';
import type { Replica } from '../../../replication/group/index.js';
import type { Host } from '../../../replication/host/index.js';
import type { Logger } from '../../../foundation/ports/index.js';
import { isJoint, type Configuration, type MembershipChange } from '../../../replication/raft/index.js';

export class SuspectRepair {
  private readonly groups = new Set<GroupId>();

  constructor(
    private readonly host: Host,
    private readonly logger: Logger,
  ) {}

  /** Called when a follower reports that it is suspect. */
  onSuspect(replica: Replica): void {
    this.groups.add(replica.group);
  }

  onRole(replica: Replica): void {
    this.onConfiguration(replica);
  }

  /** Starts tracking the group if this node leads it and an earlier leader left a swap unfinished. */
  onConfiguration({ raft, group }: Replica): void {
    if (raft.role === 'leader' && supersededOf(raft.configuration) !== 0) this.groups.add(group);
  }

  poll(): void {
    for (const group of this.groups) {
      const replica = this.host.replica(group);
      if (replica === null || !this.repair(replica)) this.groups.delete(group);
    }
  }

  /** Returns whether there is more to do. */
  private repair(replica: Replica): boolean {
    if (replica.raft.role !== 'leader') return false;
    const { configuration } = replica;
    // Handle the newest suspect replica first. A successor can become suspect too, and must then be replaced before the
    // original swap can finish.
    const follower = replica.raft.status().followers.findLast(({ suspect }) => suspect);
    const suspect = follower?.id ?? supersededOf(configuration);
    if (suspect === 0) return false;
    if (!replica.serves || isJoint(configuration)) return true;
    const change = nextStep(configuration, suspect);
    if (this.isSuccessorDown(configuration, change)) return true;
    const result = replica.changeMembers(change);
    if (result.kind === 'appended') {
      this.logger.warn('suspect replica is being replaced', {
        group: replica.group,
        suspect,
        step: change.promote === undefined ? 'learner added' : 'learner promoted',
      });
    }
    return true;
  }

  /**
   * Whether the successor's node is down. If so, retrying the change is pointless until the node is back, and would
   * keep the group from quiescing.
   */
  private isSuccessorDown({ homes }: Configuration, { promote = [] }: MembershipChange): boolean {
    return homes.some(({ replica, node }) => promote.includes(replica) && this.host.isNodeDown(node));
  }
}

/** A member that has a successor on its node, or 0 if there is none. */
export function supersededOf({ homes, learners }: Configuration): ReplicaId {
  if (learners.length === 0) return 0;
  const old = homes.find((home) => homes.some((at) => at.node === home.node && at.replica > home.replica));
  return old?.replica ?? 0;
}

/**
 * Returns the next membership change. The first adds a learner on the suspect replica's node, and the second swaps the
 * two. If the suspect replica is itself a learner, a single change removes it and adds its successor.
 */
export function nextStep(configuration: Configuration, suspect: ReplicaId): MembershipChange {
  const { version: expectedVersion, homes, learners, highestId } = configuration;
  const node = homes.find((home) => home.replica === suspect)?.node ?? 0;
  const successor = homes.find((home) => home.node === node && home.replica > suspect);
  if (learners.includes(suspect)) {
    const addLearners = successor === undefined ? [{ replica: highestId + 1, node }] : [];
    return { expectedVersion, addLearners, remove: [suspect] };
  }
  if (successor === undefined) return { expectedVersion, addLearners: [{ replica: highestId + 1, node }] };
  return { expectedVersion, promote: [successor.replica], remove: [suspect] };
}
