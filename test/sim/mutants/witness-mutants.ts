/** Mutants that each break one of the conditions under which a forwarded read needs no confirmation round. */
import type { Mutant } from './mutant.js';

export const WITNESS_MUTANTS: readonly Mutant[] = [
  {
    name: 'witness-of-any-term',
    rule: "a witness counts only if it is in the leader's term",
    arena: { kind: 'witness', scenario: 'laterTerm' },
    file: 'src/raft/read-index.ts',
    find: 'state.leaderReady && term === state.term &&',
    replace: 'state.leaderReady && term !== 0 &&',
  },
  {
    name: 'witness-without-quorum',
    rule: 'a witness counts only if it forms a quorum with the leader',
    arena: { kind: 'witness', scenario: 'fiveVoters' },
    file: 'src/raft/read-index.ts',
    find: ' && isQuorumOfTwo(state.configuration, state.id, witness)',
    replace: '',
  },
  {
    name: 'learner-as-witness',
    rule: 'a learner is not a witness',
    arena: { kind: 'witness', scenario: 'learner' },
    file: 'src/raft/read-index.ts',
    find: ' && state.isVoter ? state.term : 0',
    replace: ' ? state.term : 0',
    without: [{ file: 'src/raft/configuration.ts', find: ' && voters.includes(b)', replace: '' }],
  },
  {
    name: 'suspect-as-witness',
    rule: 'a suspect replica is not a witness',
    arena: { kind: 'witness', scenario: 'suspect' },
    file: 'src/raft/read-index.ts',
    find: "state.role === 'follower' && !state.options.suspect &&",
    replace: "state.role === 'follower' &&",
  },
];
