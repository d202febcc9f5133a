/**
 * Mutants that each break one rule of the consensus core: elections and terms, replication and commit, or snapshots.
 */
import type { ArenaOptions, Mutant } from './mutant.js';

const ALL: ArenaOptions = { kind: 'core', profile: 'all' };
const MEMBERS: ArenaOptions = { kind: 'core', profile: 'members' };
const PREVOTES: ArenaOptions = { kind: 'core', profile: 'prevotes' };
const VOTES: ArenaOptions = { kind: 'core', profile: 'votes' };
const SUSPECTS: ArenaOptions = { kind: 'core', profile: 'suspects' };
const MAJORITIES: ArenaOptions = { kind: 'core', profile: 'majorities' };
const POWER: ArenaOptions = { kind: 'core', profile: 'power' };
const READS: ArenaOptions = { kind: 'core', profile: 'reads' };
const SLOW: ArenaOptions = { kind: 'core', profile: 'slow' };
const SNAPSHOTS: ArenaOptions = { kind: 'core', profile: 'snapshots' };

const ELECTION_MUTANTS: readonly Mutant[] = [
  {
    name: 'vote-before-persist',
    rule: 'a vote is sent only once it is durable',
    arena: VOTES,
    file: 'src/replication/raft/election.ts',
    find: 'state.outbox.sendAfterPersist(response);',
    replace: 'state.outbox.send(response);',
  },
  {
    name: 'own-vote-before-persist',
    rule: 'a candidate counts its own vote only once it is durable',
    arena: VOTES,
    file: 'src/replication/raft/election.ts',
    find: '  becomeCandidate(state);\n',
    replace: '  becomeCandidate(state);\n  state.votes.set(state.id, true);\n',
  },
  {
    name: 'leader-without-own-vote',
    rule: 'a candidate becomes leader only once its own vote is durable, regardless of other votes',
    arena: POWER,
    file: 'src/replication/raft/election.ts',
    find: "if (result === 'pending' || (result === 'won' && !state.votes.has(state.id))) return;",
    replace: "if (result === 'pending') return;",
  },
  {
    name: 'vote-twice',
    rule: 'a replica votes at most once per term',
    arena: VOTES,
    file: 'src/replication/raft/election.ts',
    find: '    state.vote === from ||\n',
    replace: '    state.leader === 0 ||\n',
  },
  {
    name: 'vote-not-saved',
    rule: 'a vote must be made durable even if the term is already durable',
    arena: VOTES,
    file: 'src/replication/raft/raft.ts',
    find: 'return state.term !== state.handedHardState.term || state.vote !== state.handedHardState.vote;',
    replace: 'return state.term !== state.handedHardState.term;',
  },
  {
    name: 'vote-forgotten-at-start',
    rule: 'a replica remembers its vote after a restart',
    arena: VOTES,
    file: 'src/replication/raft/state.ts',
    find: 'this.vote = hardState.vote;',
    replace: 'this.vote = 0;',
  },
  {
    name: 'one-vote-elects',
    rule: 'an election needs a majority, not one of three voters',
    arena: VOTES,
    file: 'src/replication/raft/configuration.ts',
    find: 'const needed = (ids.length >> 1) + 1;',
    replace: 'const needed = 1;',
  },
  {
    name: 'vote-for-any-log',
    rule: 'a replica votes only for a candidate whose log is at least as up to date as its own',
    arena: ALL,
    file: 'src/replication/raft/election.ts',
    find: 'const granted = isFree && !isBound && state.log.isUpToDate(message.lastIndex, message.lastTerm);',
    replace:
      'const granted = isFree && !isBound && (!pre || state.log.isUpToDate(message.lastIndex, message.lastTerm));',
  },
  {
    name: 'longer-log-wins',
    rule: 'the log with the higher last term is more up to date, regardless of length',
    arena: ALL,
    file: 'src/replication/raft/log.ts',
    find: 'return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);',
    replace: 'return lastIndex >= this.lastIndex;',
  },
  {
    name: 'prevote-counts-as-vote',
    rule: 'a granted prevote is not a vote',
    arena: ALL,
    file: 'src/replication/raft/election.ts',
    find: "  if (message.pre !== (state.role === 'precandidate')) return;\n  const expectedTerm = message.pre && message.granted ? state.term + 1 : state.term;\n  if (message.term !== expectedTerm) return;\n",
    replace: '',
  },
  {
    name: 'prevote-for-any-log',
    rule: "a prevote also requires a log that is at least as up to date as the voter's",
    arena: PREVOTES,
    file: 'src/replication/raft/election.ts',
    find: '!isBound && state.log.isUpToDate(message.lastIndex, message.lastTerm);',
    replace: '!isBound && (pre || state.log.isUpToDate(message.lastIndex, message.lastTerm));',
  },
  {
    name: 'term-without-entry',
    rule: 'a leader starts its term with an entry, which also commits the entries of earlier terms',
    arena: ALL,
    file: 'src/replication/raft/election.ts',
    find: '  log.append({ index: next, term: state.term, kind: EntryKind.empty, data: EMPTY_BYTES });\n',
    replace: '',
  },
  {
    name: 'leader-keeps-leading',
    rule: 'a leader that sees a higher term steps down',
    arena: ALL,
    file: 'src/replication/raft/dispatch.ts',
    find: '  becomeFollower(state, message.term, isFromLeader(message) ? message.from : 0);\n',
    replace:
      "  if (state.role === 'leader' && !isFromLeader(message)) {\n    state.term = message.term;\n    state.vote = 0;\n    return true;\n  }\n  becomeFollower(state, message.term, isFromLeader(message) ? message.from : 0);\n",
  },
];

const REPLICATION_MUTANTS: readonly Mutant[] = [
  {
    name: 'append-ack-before-persist',
    rule: 'an append is acknowledged only once it is durable',
    arena: ALL,
    file: 'src/replication/raft/replication.ts',
    find: '  state.outbox.sendAfterPersist({\n',
    replace: '  state.outbox.send({\n',
  },
  {
    name: 'own-entry-before-persist',
    rule: "a leader's own entry counts only once it is durable",
    arena: ALL,
    file: 'src/replication/raft/state.ts',
    find: 'id === this.id ? this.log.persisted :',
    replace: 'id === this.id ? this.log.lastIndex :',
  },
  {
    name: 'overwritten-write-counts',
    rule: "a completed write doesn't make entries durable that were since overwritten in memory (log.ts)",
    arena: SLOW,
    file: 'src/replication/raft/log.ts',
    find: '    this.ledger.clamp(index - 1);\n',
    replace: '',
    without: [
      {
        file: 'src/replication/raft/log.ts',
        find: '    if (index > this.handed)\n      assert(false, `persisted index ${index} was never handed out (handed ${this.handed})`);\n    this.persisted = index;',
        replace: '    this.persisted = Math.min(index, this.handed);',
      },
    ],
  },
  {
    name: 'commit-by-one',
    rule: 'an entry commits once a majority has it, not just the most advanced replica',
    arena: ALL,
    file: 'src/replication/raft/configuration.ts',
    find: 'return scratch[(count - 1) >> 1] as number;',
    replace: 'return scratch[count - 1] as number;',
  },
  {
    name: 'learner-counts',
    rule: 'learners never count toward a quorum',
    arena: ALL,
    file: 'src/replication/raft/configuration.ts',
    find: 'const incoming = majorityNumber(configuration.voters, numberOf);',
    replace:
      'const incoming = majorityNumber(configuration.voters, (id) =>\n    Math.max(numberOf(id), ...configuration.learners.map(numberOf)),\n  );',
  },
  {
    name: 'commit-older-term',
    rule: "only an entry of the leader's own term commits by counting replicas (figure 8)",
    arena: MAJORITIES,
    file: 'src/replication/raft/replication.ts',
    find: ' || log.termAt(index) !== state.term',
    replace: '',
  },
  {
    name: 'heartbeat-commits-unmatched',
    rule: "a heartbeat's commit index stays within what is known to match",
    arena: ALL,
    file: 'src/replication/raft/replication.ts',
    find: 'commit: Math.min(follower.match, state.log.commit),',
    replace: 'commit: state.log.commit,',
    without: [
      {
        file: 'src/replication/raft/replication.ts',
        find: '  state.log.commitTo(message.commit);\n',
        replace: '  state.log.commitTo(Math.min(message.commit, state.log.lastIndex));\n',
      },
    ],
  },
  {
    name: 'append-commits-unmatched',
    rule: 'an append commits only entries that it has shown to match',
    arena: ALL,
    file: 'src/replication/raft/replication.ts',
    find: 'log.commitTo(Math.min(message.commit, agreed));',
    replace: 'log.commitTo(Math.min(message.commit, log.lastIndex));',
  },
  {
    name: 'append-without-check',
    rule: 'an append is accepted only if its previous entry matches the log',
    arena: ALL,
    file: 'src/replication/raft/replication.ts',
    find: 'if (prevIndex >= log.commit && !log.matches(prevIndex, message.prevTerm)) {',
    replace: 'if (prevIndex > log.lastIndex) {',
  },
  {
    name: 'old-append-cuts',
    rule: "an append truncates the log only at a conflict, so a stale append can't remove acknowledged entries",
    arena: ALL,
    file: 'src/replication/raft/replication.ts',
    find: 'if (entry.index > log.lastIndex || log.termAt(entry.index) !== entry.term) {',
    replace: 'if (entry.index > log.commit) {',
  },
  {
    name: 'old-leader-is-heard',
    rule: 'an append from an older term is ignored',
    arena: READS,
    file: 'src/replication/raft/dispatch.ts',
    find: "    rejectStaleTerm(state, message);\n    return 'taken';\n",
    replace:
      "    if (message.type === 'append' && state.role === 'follower') {\n      const { leader } = state;\n      state.leader = message.from;\n      handleAppend(state, message);\n      state.leader = leader;\n    } else rejectStaleTerm(state, message);\n    return 'taken';\n",
  },
  {
    name: 'apply-before-commit',
    rule: 'only committed entries are applied',
    arena: ALL,
    file: 'src/replication/raft/log.ts',
    find: 'return Math.min(this.commit, this.persisted);',
    replace: 'return this.persisted;',
  },
  {
    name: 'apply-before-persist',
    rule: 'a replica applies no entry that it could still lose',
    arena: ALL,
    file: 'src/replication/raft/log.ts',
    find: 'return Math.min(this.commit, this.persisted);',
    replace: 'return this.commit;',
  },
];

const READ_MUTANTS: readonly Mutant[] = [
  {
    name: 'read-without-quorum',
    rule: 'a read waits until a quorum confirms its leader',
    arena: READS,
    file: 'src/replication/raft/read-index.ts',
    find: 'reads.confirmUpTo(quorumNumber(configuration, state.roundOf), state.outbox);',
    replace: 'reads.confirmUpTo(reads.lastRound, state.outbox);',
  },
  {
    name: 'read-by-old-round',
    rule: 'a read is confirmed only by a round that began after the read arrived',
    arena: READS,
    file: 'src/replication/raft/read-state.ts',
    find: 'this.rounds.push({ number: this.lastNumber, index, contexts: this.pending, remotes });',
    replace: 'this.rounds.push({ number: this.lastNumber - 1, index, contexts: this.pending, remotes });',
  },
  {
    name: 'read-before-own-term',
    rule: 'a leader serves no read before an entry of its own term is committed',
    arena: READS,
    file: 'src/replication/raft/election.ts',
    find: 'state.termStart = next;',
    replace: 'state.termStart = 0;',
  },
  {
    name: 'read-outlives-leadership',
    rule: 'reads from a lost leadership are not served in a later term',
    arena: READS,
    file: 'src/replication/raft/election.ts',
    find: '  state.reads.abort(state.leader, state.outbox);\n',
    replace: '',
  },
  {
    name: 'read-round-of-other-term',
    rule: "only a member in the round's term can confirm a round",
    arena: READS,
    file: 'src/replication/raft/dispatch.ts',
    find: "    rejectStaleTerm(state, message);\n    return 'taken';\n",
    replace:
      "    if (message.type !== 'read_round') rejectStaleTerm(state, message);\n    else {\n      const { round, term, configurationVersion } = message;\n      const [from, to] = [state.id, message.from];\n      state.outbox.send({ type: 'read_round_response', from, to, term, configurationVersion, round, promiseMs: 0 });\n    }\n    return 'taken';\n",
  },
];

const SNAPSHOT_MUTANTS: readonly Mutant[] = [
  {
    name: 'old-snapshot-accepted',
    rule: 'a snapshot that is older than the commit index is not installed',
    arena: SNAPSHOTS,
    file: 'src/replication/raft/replication.ts',
    find: '} else if (index > log.commit) {',
    replace: '} else if (index > 0) {',
    without: [
      {
        file: 'src/replication/raft/log.ts',
        find: '    assert(index > this.commit, `snapshot at ${index} is not beyond commit index ${this.commit}`);\n',
        replace: '',
      },
    ],
  },
  {
    name: 'snapshot-drops-the-tail',
    rule: 'a snapshot that matches the log keeps the later entries, because they may have been acknowledged',
    arena: SNAPSHOTS,
    file: 'src/replication/raft/replication.ts',
    find: '  if (log.matches(index, term)) {\n',
    replace: '  if (index <= log.commit && log.matches(index, term)) {\n',
  },
  {
    name: 'snapshot-ack-beyond',
    rule: 'a snapshot is acknowledged only up to its own index, not for later log entries',
    arena: SNAPSHOTS,
    file: 'src/replication/raft/replication.ts',
    find: '  acknowledgeAppend(state, message.from, log.commit);\n',
    replace: '  acknowledgeAppend(state, message.from, log.lastIndex);\n',
  },
];

const SUSPECT_MUTANTS: readonly Mutant[] = [
  {
    name: 'suspect-votes',
    rule: 'a replica that may have lost its votes or acknowledged entries never votes',
    arena: SUSPECTS,
    file: 'src/replication/raft/election.ts',
    find: '  if (state.options.suspect) return;\n  const { from, pre } = message;\n',
    replace: '  const { from, pre } = message;\n',
  },
  {
    name: 'suspect-acknowledges',
    rule: 'a replica that may have lost its term acknowledges nothing, because it may have voted in a later term',
    arena: SUSPECTS,
    file: 'src/replication/raft/replication.ts',
    find: '  if (state.options.suspect) return;\n  const { log } = state;\n  const { prevIndex,',
    replace: '  const { log } = state;\n  const { prevIndex,',
  },
  {
    name: 'suspect-confirms-reads',
    rule: 'a replica that may have lost its term confirms no read',
    arena: SUSPECTS,
    file: 'src/replication/raft/read-index.ts',
    find: 'if (state.options.suspect || !state.isMember) return;',
    replace: 'if (!state.isMember) return;',
  },
  {
    name: 'suspect-campaigns',
    rule: 'a replica that may have lost committed entries never leads',
    arena: SUSPECTS,
    file: 'src/replication/raft/election.ts',
    find: 'if (!state.isVoter || state.options.suspect || state.pendingSnapshot !== null) return false;',
    replace: 'if (!state.isVoter || state.pendingSnapshot !== null) return false;',
  },
];

const MEMBER_MUTANTS: readonly Mutant[] = [
  {
    name: 'joint-commit-by-the-new',
    rule: 'in a joint configuration, a commit needs both the old and the new majority',
    arena: MEMBERS,
    file: 'src/replication/raft/configuration.ts',
    find: '  if (configuration.outgoing.length === 0) return incoming;\n  return Math.min(',
    replace: '  if (configuration.outgoing.length >= 0) return incoming;\n  return Math.min(',
  },
  {
    name: 'joint-election-by-the-new',
    rule: 'in a joint configuration, an election needs both majorities',
    arena: MEMBERS,
    file: 'src/replication/raft/configuration.ts',
    find: '  if (configuration.outgoing.length === 0) return incoming;\n  const outgoing',
    replace: '  if (configuration.outgoing.length >= 0) return incoming;\n  const outgoing',
  },
  {
    name: 'highest-id-forgotten',
    rule: 'a replica id is never reused, so the highest id is kept after its replica is removed',
    arena: MEMBERS,
    file: 'src/replication/raft/configuration.ts',
    find: '    Math.max(current.highestId, supersedes.highestId),\n  );',
    replace: '    Math.max(...membersOf(current)),\n  );',
  },
  {
    name: 'change-behind-a-change',
    rule: 'only one membership change runs at a time',
    arena: MEMBERS,
    file: 'src/replication/raft/reconfiguration.ts',
    find: 'if (isJoint(configuration) || log.applied < state.changeIndex)\n    return',
    replace: 'if (isJoint(configuration))\n    return',
  },
  {
    name: 'removed-is-heard',
    rule: 'messages from a removed replica have no effect',
    arena: MEMBERS,
    file: 'src/replication/raft/dispatch.ts',
    find: "  if (!wasMember || !isBehind) return 'unknown_sender';\n  if (message.type !== 'removed') notifyRemoved(state, message);\n  return 'removed_replica';\n",
    replace:
      "  if (wasMember && isBehind && message.type !== 'removed') notifyRemoved(state, message);\n  return null;\n",
  },
  {
    name: 'newcomer-hears-nobody',
    rule: "a sender with a newer configuration is accepted, even if the receiver's configuration omits it",
    arena: MEMBERS,
    file: 'src/replication/raft/dispatch.ts',
    find: '  if (message.configurationVersion > configuration.version) return null;\n',
    replace: '',
  },
];

const SLEEP_MUTANTS: readonly Mutant[] = [
  {
    name: 'proposal-wakes-nobody',
    rule: 'a proposal wakes a quiesced leader, because its messages may have to be resent',
    arena: ALL,
    file: 'src/replication/raft/replication.ts',
    find: '  wake(state, false);\n',
    replace: '',
  },
  {
    name: 'append-wakes-nobody',
    rule: 'a quiesced follower wakes when it receives entries',
    arena: ALL,
    file: 'src/replication/raft/quiescence.ts',
    find: "    case 'append':\n    case 'read_round':\n    case 'snapshot':\n",
    replace: "    case 'append':\n      return false;\n    case 'read_round':\n    case 'snapshot':\n",
  },
];

export const CORE_MUTANTS: readonly Mutant[] = [
  ...ELECTION_MUTANTS,
  ...REPLICATION_MUTANTS,
  ...READ_MUTANTS,
  ...SNAPSHOT_MUTANTS,
  ...SUSPECT_MUTANTS,
  ...MEMBER_MUTANTS,
  ...SLEEP_MUTANTS,
];
