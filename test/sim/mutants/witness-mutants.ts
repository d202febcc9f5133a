/** Mutants that each break one of the conditions under which a follower's read needs no confirmation round. */
import type { Mutant } from './mutant.js';

export const WITNESS_MUTANTS: readonly Mutant[] = [
  {
    name: 'witness-of-any-term',
    rule: "a witness counts only if it is in the leader's term",
    arena: { kind: 'lease', scenario: 'witnessOfLaterTerm' },
    file: 'src/replication/raft/dispatch.ts',
    find: '  if (message.term > state.term) {\n    if (!admitHigherTerm',
    replace:
      "  if (message.type === 'read_request' || message.type === 'read_reply') message = { ...message, term: state.term };\n  if (message.term > state.term) {\n    if (!admitHigherTerm",
    without: [
      {
        file: 'src/replication/raft/read-index.ts',
        find: '  const { leader, requests } = state;\n',
        replace: '  const { requests } = state;\n  const leader = (state.leader ||= state.peers[0] ?? 0);\n',
      },
    ],
  },
  {
    name: 'witness-at-new-leader',
    rule: 'a witness counts only once the leader has committed an entry of its term',
    arena: { kind: 'lease', scenario: 'witnessAtNewLeader' },
    file: 'src/replication/raft/read-index.ts',
    find: 'state.leaderReady && isQuorumOfTwo',
    replace: 'isQuorumOfTwo',
  },
  {
    name: 'witness-without-quorum',
    rule: 'a witness counts only if it forms a quorum with the leader',
    arena: { kind: 'witness', scenario: 'fiveVoters' },
    file: 'src/replication/raft/read-index.ts',
    find: ' && isQuorumOfTwo(state.configuration, state.id, from)',
    replace: '',
  },
  {
    name: 'learner-as-witness',
    rule: 'a learner is not a witness',
    arena: { kind: 'witness', scenario: 'learner' },
    file: 'src/replication/raft/configuration.ts',
    find: ' && voters.includes(b)',
    replace: '',
  },
  {
    name: 'suspect-as-witness',
    rule: 'a suspect replica is not a witness',
    arena: { kind: 'lease', scenario: 'suspectWitness' },
    file: 'src/replication/raft/read-index.ts',
    find: ' || !state.isMember || state.options.suspect) return notLeader',
    replace: ' || !state.isMember) return notLeader',
  },
  {
    name: 'reply-for-later-reads',
    rule: 'a read index is valid only for the reads that had arrived when it was requested',
    arena: { kind: 'lease', scenario: 'lateReadIndex' },
    file: 'src/replication/raft/read-state.ts',
    find: '      if (id > lastId) return;\n',
    replace: '',
  },
  {
    name: 'reply-commits-unmatched',
    rule: "a read index commits only the leader's entry",
    arena: { kind: 'lease', scenario: 'readIndexOfOtherEntry' },
    file: 'src/replication/raft/read-index.ts',
    find: 'state.log.matches(message.index, message.term)',
    replace: 'message.index <= state.log.lastIndex',
  },
  {
    name: 'witness-reads-at-applied',
    rule: "a witness gets the leader's commit index",
    arena: { kind: 'lease', scenario: 'slowLeaderDisk' },
    file: 'src/replication/raft/read-index.ts',
    find: '{ from, context }, state.log.commit, true',
    replace: '{ from, context }, state.log.applied, true',
  },
  {
    name: 'witness-in-joint',
    rule: 'a joint configuration has no witnesses',
    arena: { kind: 'lease', scenario: 'witnessOfNewVoters' },
    file: 'src/replication/raft/configuration.ts',
    find: 'voters.length <= 3 && outgoing.length === 0',
    replace: 'voters.length <= 3',
  },
  {
    name: 'refusal-as-read-index',
    rule: "a leader's refusal is no read index",
    arena: { kind: 'lease', scenario: 'refusedReadIndex' },
    file: 'src/replication/raft/read-index.ts',
    find: '  if (!message.ok) return requests.abort(state.leader, outbox);\n',
    replace: '',
  },
];
