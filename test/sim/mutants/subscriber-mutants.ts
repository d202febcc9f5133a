/** Mutants that each leave a subscriber connected after it has missed a message, or give it one twice. */
import type { Mutant } from './mutant.js';

const kind = 'subscribers';
const CHECKS = 'src/cluster/bus/subscriber-checks.ts';

export const SUBSCRIBER_MUTANTS: readonly Mutant[] = [
  {
    name: 'permit-dies-with-sender',
    rule: 'a majority notes that a node is skipped',
    arena: { kind, scenario: 'senderDiesAfterSkipping' },
    file: 'src/cluster/bus/skip-permits.ts',
    find: 'this.note(r.u32(), from, r.u64(), r.u64());',
    replace: '',
  },
  {
    name: 'restarted-witness-counts',
    rule: "a witness that has restarted doesn't vouch for the time before",
    arena: { kind, scenario: 'witnessesRestart' },
    file: CHECKS,
    find: 'series.boots.get(node) === boots.get(node)',
    replace: 'true',
  },
  {
    name: 'subscription-confirmed-early',
    rule: 'a subscription is confirmed only when no node can believe that there is none',
    arena: { kind, scenario: 'subscribesBehindCut' },
    file: 'src/server/api/resp/pubsub/cluster-messages.ts',
    find: 'checks.isCovered && shardMessages.positions.hasStarted',
    replace: 'true',
  },
  {
    name: 'tail-gap-unnoticed',
    rule: "a leader's announcement reveals that its last messages are missing",
    arena: { kind, scenario: 'tailIsLost' },
    file: 'src/cluster/bus/shard-messages.ts',
    find: 'last + (isAnnouncement ? 0 : 1)',
    replace: 'last + (isAnnouncement ? Infinity : 1)',
  },
  {
    name: 'resent-message-repeated',
    rule: 'a node delivers a resent message only once',
    arena: { kind, scenario: 'publisherMoves' },
    file: 'src/server/api/resp/pubsub/resent-messages.ts',
    find: 'return before.count;',
    replace: 'return before;',
  },
];
