/**
 * Pure functions on a group's configuration: membership, quorums, and the configuration that results from a change. The
 * members of a group are its voters, outgoing voters and learners.
 */
import { assert, type NodeId, type ReplicaId } from '../../foundation/base/index.js';
import type { Configuration, Home, MembershipChange } from './types.js';

/** A new replica's configuration until it receives the leader's log or snapshot. */
export const NO_CONFIGURATION: Configuration = {
  version: 0,
  highestId: 0,
  voters: [],
  outgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
  homes: [],
};

export function isVoter(configuration: Configuration, id: ReplicaId): boolean {
  return configuration.voters.includes(id) || configuration.outgoing.includes(id);
}

export function isMember(configuration: Configuration, id: ReplicaId): boolean {
  return isVoter(configuration, id) || configuration.learners.includes(id);
}

/** Whether `id` is the only voter, and therefore a quorum by itself. */
export function isSoleVoter(configuration: Configuration, id: ReplicaId): boolean {
  const { voters, outgoing } = configuration;
  if (voters.length !== 1 || voters[0] !== id) return false;
  return outgoing.length === 0 || (outgoing.length === 1 && outgoing[0] === id);
}

/** Returns all members, sorted by id and without duplicates. */
export function membersOf(configuration: Configuration): ReplicaId[] {
  const { voters, outgoing, learners } = configuration;
  return [...new Set([...voters, ...outgoing, ...learners])].sort((a, b) => a - b);
}

/** Returns all members except `self`. */
export function peersOf(configuration: Configuration, self: ReplicaId): ReplicaId[] {
  return membersOf(configuration).filter((id) => id !== self);
}

/** Returns the node that hosts a member, or 0 if `id` isn't a member. */
export function homeOf(configuration: Configuration, id: ReplicaId): NodeId {
  for (const home of configuration.homes) if (home.replica === id) return home.node;
  return 0;
}

/** Whether these two replicas are a quorum by themselves. */
export function isQuorumOfTwo({ voters, outgoing }: Configuration, a: ReplicaId, b: ReplicaId): boolean {
  return a !== b && voters.length <= 3 && outgoing.length === 0 && voters.includes(a) && voters.includes(b);
}

export function checkConfiguration(configuration: Configuration): void {
  const { voters, outgoing, learners, learnersNext } = configuration;
  for (const ids of [voters, outgoing, learners, learnersNext]) {
    assert(new Set(ids).size === ids.length, `configuration lists a replica twice: ${ids.join(' ')}`);
    for (const id of ids)
      assert(Number.isSafeInteger(id) && id > 0, `invalid replica id ${id} in a configuration`);
  }
  for (const id of learners)
    assert(!isVoter(configuration, id), `replica ${id} is both a learner and a voter`);
  for (const id of learnersNext) assert(outgoing.includes(id), `next learner ${id} is not an outgoing voter`);
  for (const id of [...voters, ...outgoing, ...learners]) {
    assert(id <= configuration.highestId, `replica ${id} is above the highest id ${configuration.highestId}`);
  }
}

// Quorum calculations for simple and joint configurations. In a joint configuration, a decision needs a majority of
// both the old and the new voters (Raft thesis, section 4.3). Learners never count.
//
// A configuration without voters can't commit entries or elect a leader. An empty `outgoing` list is ignored.

export type VoteResult = 'won' | 'lost' | 'pending';
/** Returns the value to compare for a voter: its match index, or the last read round that it acknowledged. */
export type NumberOf = (id: ReplicaId) => number;
/** Returns a voter's vote, or undefined if it hasn't responded yet. */
export type VoteOf = (id: ReplicaId) => boolean | undefined;

/**
 * A sort buffer that all groups share, to avoid an allocation for every acknowledgment. This is safe because the core
 * is synchronous.
 */
const scratch: number[] = [];

/** Returns the highest number that a majority of `ids` has reached. `ids` must not be empty. */
function majorityNumber(ids: readonly ReplicaId[], numberOf: NumberOf): number {
  const count = ids.length;
  for (let i = 0; i < count; i++) {
    const number = numberOf(ids[i] as ReplicaId);
    // Insertion sort, ascending: groups have a handful of voters.
    let at = i;
    while (at > 0 && (scratch[at - 1] as number) > number) {
      scratch[at] = scratch[at - 1] as number;
      at--;
    }
    scratch[at] = number;
  }
  return scratch[(count - 1) >> 1] as number;
}

/** Returns the highest number that a quorum has reached, or 0 if there are no voters. */
export function quorumNumber(configuration: Configuration, numberOf: NumberOf): number {
  if (configuration.voters.length === 0) return 0;
  const incoming = majorityNumber(configuration.voters, numberOf);
  if (configuration.outgoing.length === 0) return incoming;
  return Math.min(incoming, majorityNumber(configuration.outgoing, numberOf));
}

function majorityVote(ids: readonly ReplicaId[], voteOf: VoteOf): VoteResult {
  const needed = (ids.length >> 1) + 1;
  let granted = 0;
  let open = 0;
  for (let i = 0; i < ids.length; i++) {
    const vote = voteOf(ids[i] as ReplicaId);
    if (vote === undefined) open++;
    else if (vote) granted++;
  }
  if (granted >= needed) return 'won';
  return granted + open >= needed ? 'pending' : 'lost';
}

/** Tallies the votes of an election. An election without voters is lost. */
export function quorumVote(configuration: Configuration, voteOf: VoteOf): VoteResult {
  if (configuration.voters.length === 0) return 'lost';
  const incoming = majorityVote(configuration.voters, voteOf);
  if (configuration.outgoing.length === 0) return incoming;
  const outgoing = majorityVote(configuration.outgoing, voteOf);
  if (incoming === outgoing) return incoming;
  return incoming === 'lost' || outgoing === 'lost' ? 'lost' : 'pending';
}

// Membership changes (Raft thesis, chapter 4). A change is either rejected with a reason or produces the next
// configuration. That configuration is joint if the change adds or removes more than one voter.

export type Planned =
  | { readonly ok: true; readonly configuration: Configuration }
  | { readonly ok: false; readonly problem: string };

const REPLICA_ID_MAX = 0xffffffff;
const NONE: readonly never[] = [];

export function isJoint(configuration: Configuration): boolean {
  return configuration.outgoing.length > 0;
}

/** Returns the next configuration. `current` must not be joint. */
export function planChange(current: Configuration, change: MembershipChange): Planned {
  const { addLearners = NONE, promote = NONE, demote = NONE, remove = NONE, supersedes = current } = change;
  const problem = problemOf(current, { addLearners, promote, demote, remove, supersedes });
  if (problem !== null) return { ok: false, problem };
  const voters = current.voters
    .filter((id) => !demote.includes(id) && !remove.includes(id))
    .concat(promote)
    .sort(ascending);
  if (voters.length === 0) return { ok: false, problem: 'the group would be left without a voter' };
  const doubled = checkOneVoterPerNode(current, voters, promote);
  if (doubled !== null) return { ok: false, problem: doubled };
  const joining = promote.length;
  const leaving = current.voters.length - (voters.length - joining);
  const needsJoint = joining + leaving > 1;
  const learners = current.learners
    .filter((id) => !promote.includes(id) && !remove.includes(id))
    .concat(addLearners.map(({ replica }) => replica));
  const highestId = addLearners.reduce(
    (highest, { replica }) => Math.max(highest, replica),
    Math.max(current.highestId, supersedes.highestId),
  );
  const entered: Configuration = {
    version: Math.max(current.version, supersedes.version) + 1,
    highestId,
    voters,
    // A demoted voter remains an outgoing voter until the group leaves the joint configuration.
    outgoing: needsJoint ? current.voters : NONE,
    learners: (needsJoint ? learners : learners.concat(demote)).sort(ascending),
    learnersNext: needsJoint ? [...demote].sort(ascending) : NONE,
    autoLeave: needsJoint,
    homes: NONE,
  };
  return { ok: true, configuration: withHomes(entered, current.homes.concat(addLearners)) };
}

/** Returns the configuration that follows a joint configuration. */
export function leaveJoint(joint: Configuration): Configuration {
  const left: Configuration = {
    ...joint,
    version: joint.version + 1,
    outgoing: NONE,
    learners: joint.learners.concat(joint.learnersNext).sort(ascending),
    learnersNext: NONE,
    autoLeave: false,
  };
  return withHomes(left, joint.homes);
}

function problemOf(
  current: Configuration,
  change: Required<Omit<MembershipChange, 'expectedVersion'>>,
): string | null {
  if (isJoint(current))
    return 'the group is in a joint configuration because the previous change has not finished';
  const { addLearners, promote, demote, remove, supersedes } = change;
  const fresh = addLearners.map(({ replica }) => replica);
  const named = [...fresh, ...promote, ...demote, ...remove];
  if (named.length === 0 && supersedes === current) return 'the change lists no replicas';
  for (const id of named) {
    if (!Number.isInteger(id) || id < 1 || id > REPLICA_ID_MAX) return `${id} is not a valid replica id`;
  }
  if (new Set(named).size < named.length) return 'the change lists a replica twice';
  for (const id of fresh) {
    if (isMember(current, id)) return `replica ${id} is already a member`;
    if (id <= current.highestId)
      return `replica id ${id} was already used; choose an id above ${current.highestId}`;
  }
  for (const id of promote) {
    if (isVoter(current, id)) return `replica ${id} is already a voter`;
    if (!current.learners.includes(id)) return `replica ${id} is not a learner; add it as a learner first`;
  }
  for (const id of demote) if (!current.voters.includes(id)) return `replica ${id} is not a voter`;
  for (const id of remove) if (!isMember(current, id)) return `replica ${id} is not a member`;
  return null;
}

/**
 * Checks that no node ends up with two voters, because losing such a node could cost the group its majority. Besides, a
 * node can't store more than one replica of a group.
 */
function checkOneVoterPerNode(
  current: Configuration,
  voters: readonly ReplicaId[],
  promoted: readonly ReplicaId[],
): string | null {
  for (const id of promoted) {
    const node = homeOf(current, id);
    const other = voters.find((voter) => voter !== id && homeOf(current, voter) === node);
    if (other !== undefined)
      return `replicas ${id} and ${other} would both be voters on node ${node}; remove replica ${other} in the same change`;
  }
  return null;
}

function withHomes(configuration: Configuration, homes: readonly Home[]): Configuration {
  const members = new Set<ReplicaId>(membersOf(configuration));
  const kept = homes.filter(({ replica }) => members.has(replica));
  return { ...configuration, homes: kept.sort((a, b) => a.replica - b.replica) };
}

function ascending(a: number, b: number): number {
  return a - b;
}
