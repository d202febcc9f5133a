/**
 * Pure functions of a group's configuration: who is a member, what a quorum is, and which configuration follows a
 * change. Members are voters, outgoing voters and learners.
 */
import { assert, type NodeId, type ReplicaId } from '../base/index.js';
import type { Configuration, Home, MembershipChange } from './types.js';

/** The configuration of a new replica, until it gets the leader's log or snapshot. */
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

/** Whether `id` is the only voter, and so decides alone. */
export function isSoleVoter(configuration: Configuration, id: ReplicaId): boolean {
  const { voters, outgoing } = configuration;
  if (voters.length !== 1 || voters[0] !== id) return false;
  return outgoing.length === 0 || (outgoing.length === 1 && outgoing[0] === id);
}

/** All members, each once, in a fixed order. */
export function membersOf(configuration: Configuration): ReplicaId[] {
  const { voters, outgoing, learners } = configuration;
  return [...new Set([...voters, ...outgoing, ...learners])].sort((a, b) => a - b);
}

/** All members but `self`. */
export function peersOf(configuration: Configuration, self: ReplicaId): ReplicaId[] {
  return membersOf(configuration).filter((id) => id !== self);
}

/** The node of a member; 0 for others. */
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
    assert(new Set(ids).size === ids.length, `configuration names a replica twice: ${ids.join(' ')}`);
    for (const id of ids) assert(Number.isSafeInteger(id) && id > 0, `replica id ${id} in a configuration`);
  }
  for (const id of learners) assert(!isVoter(configuration, id), `replica ${id} is learner and voter`);
  for (const id of learnersNext) assert(outgoing.includes(id), `replica ${id} steps back from nothing`);
  for (const id of [...voters, ...outgoing, ...learners]) {
    assert(id <= configuration.highestId, `replica ${id} above the highest id ${configuration.highestId}`);
  }
}

// Majorities, single and joint, as pure functions of a configuration (Raft thesis, section 4.3: a joint decision
// needs a majority of the old voters and one of the new). Learners never count.
//
// Without voters nothing is committed and no replica is elected. Only `outgoing` may be empty, and then it is
// ignored.

export type VoteResult = 'won' | 'lost' | 'pending';
/** The voter's number to compare: its match index, or the last read round that it answered. */
export type NumberOf = (id: ReplicaId) => number;
/** A voter's answer; undefined while it has not answered. */
export type VoteOf = (id: ReplicaId) => boolean | undefined;

/** Reused: the core is synchronous, and a decision is made per acknowledgement. */
const scratch: number[] = [];

/** The greatest number that a majority of `ids` has reached. `ids` is not empty. */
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

/** The greatest number that every needed majority has reached; 0 without voters. */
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

/** Whether an election is decided. Without voters it is lost. */
export function quorumVote(configuration: Configuration, voteOf: VoteOf): VoteResult {
  if (configuration.voters.length === 0) return 'lost';
  const incoming = majorityVote(configuration.voters, voteOf);
  if (configuration.outgoing.length === 0) return incoming;
  const outgoing = majorityVote(configuration.outgoing, voteOf);
  if (incoming === outgoing) return incoming;
  return incoming === 'lost' || outgoing === 'lost' ? 'lost' : 'pending';
}

// Changes of membership as pure functions of configurations (Raft thesis, chapter 4). A change is refused with a
// reason, or gives the next configuration: a joint one if more than one voter is added or removed, else the final
// one.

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
  const doubled = problemOfHomes(current, voters, promote);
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
    // A voter that becomes a learner stays a voter of the outgoing majority until the joint configuration is left.
    outgoing: needsJoint ? current.voters : NONE,
    learners: (needsJoint ? learners : learners.concat(demote)).sort(ascending),
    learnersNext: needsJoint ? [...demote].sort(ascending) : NONE,
    autoLeave: needsJoint,
    homes: NONE,
  };
  return { ok: true, configuration: withHomes(entered, current.homes.concat(addLearners)) };
}

/** The configuration that follows a joint one. */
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
  if (isJoint(current)) return 'the group is joint: the change before is not finished';
  const { addLearners, promote, demote, remove, supersedes } = change;
  const fresh = addLearners.map(({ replica }) => replica);
  const named = [...fresh, ...promote, ...demote, ...remove];
  if (named.length === 0 && supersedes === current) return 'the change names no replica';
  for (const id of named) {
    if (!Number.isInteger(id) || id < 1 || id > REPLICA_ID_MAX) return `${id} is no replica id`;
  }
  if (new Set(named).size < named.length) return 'the change names a replica twice';
  for (const id of fresh) {
    if (isMember(current, id)) return `replica ${id} is a member already`;
    if (id <= current.highestId) return `replica id ${id} was used: a new one is above ${current.highestId}`;
  }
  for (const id of promote) {
    if (isVoter(current, id)) return `replica ${id} is a voter already`;
    if (!current.learners.includes(id)) return `replica ${id} is no learner: a new member joins as one`;
  }
  for (const id of demote) if (!current.voters.includes(id)) return `replica ${id} is no voter`;
  for (const id of remove) if (!isMember(current, id)) return `replica ${id} is no member`;
  return null;
}

/**
 * A node may have only one voter: with two, losing the node could cost the majority. It can also store only one
 * replica of a group.
 */
function problemOfHomes(
  current: Configuration,
  voters: readonly ReplicaId[],
  promoted: readonly ReplicaId[],
): string | null {
  for (const id of promoted) {
    const node = homeOf(current, id);
    const other = voters.find((voter) => voter !== id && homeOf(current, voter) === node);
    if (other !== undefined)
      return `replica ${id} would vote beside replica ${other} on node ${node}: remove that one in the same change`;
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
