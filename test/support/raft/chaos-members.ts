/**
 * Random membership changes for chaos runs. New replicas are created when the log names them. Removed replicas keep
 * running (the worst case) until a majority of the new configuration has stored it durably, which is when their node
 * would get confirmation.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import {
  EntryKind,
  isJoint,
  isMember,
  membersOf,
  type Configuration,
  type Entry,
  type MembershipChange,
} from '../../../src/replication/raft/index.js';
import type { ChaosChecks } from './chaos-checks.js';
import type { RaftCluster, TestReplica } from './cluster.js';

/** Larger groups wouldn't cover any new cases. */
const MEMBERS_MAX = 6;
/** The maximum number of replica ids that a run may use. */
const IDS_MAX = 24;

export class ChaosMembers {
  readonly counts = { changes: 0, joints: 0, rejected: 0, removed: 0 };
  private readonly seenJoint = new Set<number>();
  /** Changes that a leader accepted, by the entry's index and term. */
  private readonly accepted = new Map<string, MembershipChange>();
  /** Members of every configuration that took effect. */
  private readonly everMembers = new Set<number>();

  constructor(
    private readonly cluster: RaftCluster,
    private readonly prng: Prng,
    private readonly checks: ChaosChecks,
  ) {
    for (const id of membersOf(cluster.configuration)) this.everMembers.add(id);
  }

  /** A replica that considers itself the leader proposes a change. */
  change(): void {
    for (const { raft } of [...this.cluster.replicas.values()]) {
      if (raft?.role !== 'leader') continue;
      const change = this.draw(raft.configuration);
      const result = raft.proposeChange(change);
      if (result.kind === 'rejected') this.counts.rejected++;
      else {
        this.counts.changes++;
        this.accepted.set(`${result.index}@${result.term}`, change);
        for (const { replica } of change.addLearners ?? []) {
          // A real node creates the replica when a leader contacts it. Here it is created right away, with empty state.
          if (!this.cluster.replicas.has(replica)) this.cluster.create(replica);
        }
      }
    }
  }

  /**
   * Called when the first replica applies this entry. An accepted change must take effect completely and must not reuse
   * a replica id, because the old replica's messages would be attributed to the new one.
   */
  checkApplied({ live: raft }: TestReplica, { index, term, kind }: Entry): void {
    if (kind !== EntryKind.configuration) return;
    const { configuration } = raft;
    const {
      addLearners = [],
      promote = [],
      demote = [],
      remove = [],
    } = this.accepted.get(`${index}@${term}`) ?? {};
    for (const { replica } of addLearners) {
      const isFresh = !this.everMembers.has(replica);
      this.checks.demand('an id names one replica', isFresh, `replica ${replica} was a member before`);
    }
    const { voters, learners, learnersNext } = configuration;
    const isDone =
      addLearners.every(({ replica }) => learners.includes(replica)) &&
      promote.every((id) => voters.includes(id)) &&
      demote.every((id) => learners.includes(id) || learnersNext.includes(id)) &&
      remove.every((id) => !voters.includes(id) && !learners.includes(id));
    const what = `what ${index}@${term} changes is not so in version ${configuration.version}`;
    this.checks.demand('an accepted change takes effect', isDone, what);
    for (const id of membersOf(configuration)) this.everMembers.add(id);
  }

  /** The newest configuration that is active on any replica. */
  newest(): Configuration {
    let newest = this.cluster.configuration;
    for (const { disk } of this.cluster.replicas.values()) {
      if (disk.configuration.version > newest.version) newest = disk.configuration;
    }
    return newest;
  }

  /** Destroys removed replicas, as a node does once the meta group confirms the removal. */
  destroyRemoved(): void {
    const newest = this.newest();
    if (isJoint(newest)) this.noteJoint(newest.version);
    const holders = newest.voters.filter(
      (id) => (this.cluster.replicas.get(id)?.disk.configuration.version ?? 0) >= newest.version,
    );
    if (holders.length * 2 <= newest.voters.length) return;
    for (const id of this.cluster.ids()) {
      if (isMember(newest, id) || id > newest.highestId) continue;
      this.cluster.replicas.delete(id);
      this.counts.removed++;
    }
  }

  private noteJoint(version: number): void {
    if (this.seenJoint.has(version)) return;
    this.seenJoint.add(version);
    this.counts.joints++;
  }

  private draw({ version, voters, learners, highestId }: Configuration): MembershipChange {
    const { prng } = this;
    const some = (ids: readonly number[], chance: number): number[] => ids.filter(() => prng.chance(chance));
    const room = Math.min(MEMBERS_MAX - voters.length - learners.length, IDS_MAX - highestId);
    // Without learners there is nothing to promote, so usually add some first.
    const adds =
      room > 0 && prng.chance(learners.length === 0 ? 0.7 : 0.2) ? prng.between(1, Math.min(room, 2)) : 0;
    const promote = some(learners, 0.6);
    const leaves = prng.chance(0.5) ? 0.3 : 0;
    const remove = some([...voters, ...learners], leaves).filter((id) => !promote.includes(id));
    const demote = some(voters, leaves / 2).filter((id) => !remove.includes(id));
    return {
      expectedVersion: prng.chance(0.05) ? version + 1 : version,
      addLearners: Array.from({ length: adds }, (_, i) => {
        // Occasionally reuse an id, as a faulty planner might.
        const replica = prng.chance(0.1) ? prng.between(1, highestId) : highestId + 1 + i;
        return { replica, node: replica };
      }),
      promote,
      demote,
      remove,
    };
  }
}
