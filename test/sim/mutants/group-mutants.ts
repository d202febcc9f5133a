/**
 * Mutants that each break one rule for a group's replicas on their hosts: replies, reads, expiry, and waking from
 * quiescence.
 */
import type { ArenaOptions, Mutant } from './mutant.js';

const CONFLICTS: ArenaOptions = { kind: 'group', profile: 'conflicts' };
const EXPIRY: ArenaOptions = { kind: 'group', profile: 'expiry' };
const SLEEP: ArenaOptions = { kind: 'group', profile: 'sleep' };

export const GROUP_MUTANTS: readonly Mutant[] = [
  {
    name: 'rolled-back-called-done',
    rule: 'a write whose entry was rolled back is not reported as successful',
    arena: CONFLICTS,
    file: 'src/replication/group/writes/write-queue.ts',
    find: "      rejectBatch(first.batch, 'NOT_LEADER', 0);\n",
    replace:
      '      for (const [i, sink] of first.batch.sinks.entries()) sink.onResult(first.batch.tokens[i] as number, Uint8Array.of(0), 0, 1);\n',
  },
  {
    name: 'reply-of-another-entry',
    rule: 'a request that waits for an index is completed only by an entry of its own term',
    arena: CONFLICTS,
    file: 'src/replication/group/writes/write-queue.ts',
    find: 'if (first.index === index && first.term === term) return first.batch;',
    replace: 'if (first.index === index) return first.batch;',
  },
  {
    name: 'hosts-read-without-quorum',
    rule: 'a read waits until a quorum confirms its leader, even on hosts, where a deposed leader finds out quickly',
    arena: CONFLICTS,
    file: 'src/replication/raft/read-index.ts',
    find: 'reads.confirmUpTo(quorumNumber(configuration, state.roundOf), state.outbox);',
    replace: 'reads.confirmUpTo(reads.lastRound, state.outbox);',
  },
  {
    name: 'read-before-applied',
    rule: 'a read runs once its index is applied',
    arena: { kind: 'group', profile: 'lag' },
    file: 'src/replication/group/reads/read-queue.ts',
    find: '    if (first === undefined || first.index > applied) return null;\n',
    replace: '    if (first === undefined) return null;\n',
  },
  {
    name: 'read-overtaken-by-write',
    rule: 'a write is not applied before earlier reads on its connection',
    arena: EXPIRY,
    file: 'src/replication/group/reads/read-executor.ts',
    find: '    if (barrier === 0) return false;\n    return this.reads.hasAnyUpTo(barrier)',
    replace: '    if (barrier >= 0) return false;\n    return this.reads.hasAnyUpTo(barrier)',
  },
  {
    name: 'gone-without-time-entry',
    rule: "a read sees an item as expired only once the log has reached its expiry, because a later leader's clock may be behind",
    arena: { kind: 'group', profile: 'handover' },
    file: 'src/shard/kv/state/shard-state.ts',
    find: '    if (expiryMs <= nowMs) this.needsTime = true;\n    return true;\n',
    replace: '    return expiryMs > nowMs;\n',
  },
  {
    name: 'dead-leader-wakes-nobody',
    rule: 'when a node becomes unreachable, the quiesced groups that it led wake up',
    arena: SLEEP,
    file: 'src/replication/host/quiescence.ts',
    find: '          this.onLeadershipsEnded(event.node, event.groups);\n',
    replace: '',
  },
  {
    name: 'return-wakes-nobody',
    rule: 'when a node becomes reachable again, the quiesced groups with a member on it wake up',
    arena: SLEEP,
    file: 'src/replication/host/quiescence.ts',
    find: '          this.wakeLeaders((replica) => hasMemberOn(replica, event.node));\n',
    replace: '',
  },
];
