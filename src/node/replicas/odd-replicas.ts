/**
 * Decides from the answers of a group's replicas which of them are odd, and whether one can be fenced
 * (docs/decisions/0060-replicas-check-each-other.md). Pure.
 *
 * Invariant: a replica is fenced only if a sound voter remains, and the voters that remain are a majority.
 */
import type { NodeId, ReplicaId } from '../../base/index.js';
import type { Configuration } from '../../raft/index.js';

/** What one replica said of its state at the index of a check. */
export interface ReplicaState {
  readonly replica: ReplicaId;
  readonly node: NodeId;
  readonly hash: string;
  /** Its items in memory don't fit its own hash. */
  readonly isRotten: boolean;
}

export interface Judgement {
  /** Replicas that are damaged, or have another state than the sound ones. If none is sound, all are odd. */
  readonly odd: readonly ReplicaState[];
  readonly soundVoters: readonly ReplicaId[];
  /** The odd replica to fence now; null when there is none, or the group can't do without it. */
  readonly toFence: ReplicaState | null;
}

/** `states`: of the replicas that answered. */
export function judgeReplicas(
  states: readonly ReplicaState[],
  { voters, outgoing }: Pick<Configuration, 'voters' | 'outgoing'>,
  leader: ReplicaId,
): Judgement {
  const voting = states.filter(({ replica }) => voters.includes(replica));
  const isMajority = (count: number): boolean => 2 * count > voters.length;
  const undamaged = new Set(voting.filter(({ isRotten }) => !isRotten).map(({ hash }) => hash));
  const right =
    voting.find(({ hash }) => isMajority(voting.filter((other) => other.hash === hash).length))?.hash ??
    (undamaged.size === 1 ? [...undamaged][0] : undefined);
  const odd = states.filter(({ hash, isRotten }) => isRotten || hash !== right);
  const soundVoters = voting.filter((state) => !odd.includes(state)).map(({ replica }) => replica);
  // The leader comes first, since it answers clients, and the successor gets its state.
  const first =
    odd.find(({ replica }) => replica === leader) ?? odd.toSorted((a, b) => a.replica - b.replica)[0];
  const remaining = voting.filter((state) => state !== first).length;
  const canFence = soundVoters.length > 0 && outgoing.length === 0 && isMajority(remaining);
  return { odd, soundVoters, toFence: canFence ? (first ?? null) : null };
}

export function describeOddness({ isRotten }: Pick<ReplicaState, 'isRotten'>): string {
  return isRotten
    ? 'its items in memory are not what was written there'
    : 'its state differs from that of the other replicas';
}
