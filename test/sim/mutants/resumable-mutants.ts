/** Mutants that each let a resumable connection repeat, lose or reorder a command. */
import type { Mutant } from './mutant.js';

const kind = 'resumable';
const SHARD = 'src/kv/sessions/connection-sessions.ts';
const GATEWAY = 'src/gateway/sessions/connection-sessions.ts';
const FRONT_END = 'src/api/resp/resumable.ts';

export const RESUMABLE_MUTANTS: readonly Mutant[] = [
  {
    name: 'no-fence',
    rule: 'a shard rejects the writes of earlier attempts',
    arena: { kind, scenario: 'oldNodeContinues' },
    file: SHARD,
    find: 'if (2 * tag.attempt < fence.level) return KvError.fenced;',
    replace: '',
  },
  {
    name: 'fences-not-inherited',
    rule: 'a shard that takes over keys takes over their fences',
    arena: { kind, scenario: 'oldNodeFollowsKeys' },
    file: 'src/kv/requests/slot-migration-commands.ts',
    find: 'state.connections.inherit(fences);',
    replace: '',
  },
  {
    name: 'decide-ignores-fence',
    rule: "an earlier attempt's cross-shard transaction doesn't commit",
    arena: { kind, scenario: 'oldNodeContinues' },
    file: 'src/kv/transactions/parts.ts',
    find: '&& !(yield* this.addReceipts())) return;',
    replace: ') if (!(yield* this.addReceipts())) out.length -= 2;',
  },
  {
    name: 'no-read-barrier',
    rule: 'a write waits until an earlier read without a receipt is acknowledged',
    arena: { kind, scenario: 'writeWaitsForRead' },
    file: FRONT_END,
    find: '!(mayWrite && this.isBehindBarrier)',
    replace: 'true',
  },
  {
    name: 'receipts-released-early',
    rule: 'a receipt is kept until the client has acknowledged it',
    arena: { kind },
    file: GATEWAY,
    find: 'Math.min(sequence, this.acknowledged + 1)',
    replace: 'sequence',
  },
  {
    name: 'reads-without-receipts',
    rule: 'a read among writes gets its original reply',
    arena: { kind },
    file: 'src/kv/requests/request-runner.ts',
    find: 'if (this.tagged !== null) this.addReceipt();',
    replace: "if (this.tagged === 'write') this.addReceipt();",
    without: [{ file: GATEWAY, find: 'tag.previous = carrier;', replace: 'tag.previous = 0;' }],
  },
  {
    name: 'lost-command-overtaken',
    rule: "a command doesn't run if the one before it was lost on its way",
    arena: { kind, scenario: 'rejectedInFlight' },
    file: GATEWAY,
    find: 'tag.previous = carrier;',
    replace: 'tag.previous = 0;',
  },
  {
    name: 'failed-command-runs-late',
    rule: "a failed command doesn't run after a later one",
    arena: { kind, scenario: 'failedWithoutReceipt' },
    file: FRONT_END,
    find: 'session.isOvertaken(number, request)',
    replace: 'false',
  },
  {
    name: 'receipts-merged-away',
    rule: 'a merged shard is kept while it has receipts',
    arena: { kind, scenario: 'receiptsStayBehind' },
    file: 'src/kv/requests/slot-migration-commands.ts',
    find: ' + state.connections.keptReplies',
    replace: '',
  },
  {
    name: 'token-of-any-user',
    rule: 'a token belongs to one user',
    arena: { kind, scenario: 'users' },
    file: GATEWAY,
    find: '[deps.clusterId(), user, ...fields]',
    replace: '[deps.clusterId(), fields.length === 0 && user, ...fields]',
  },
  {
    name: 'old-attempt-resumed',
    rule: "an old attempt or position can't be resumed",
    arena: { kind, scenario: 'replayed' },
    file: SHARD,
    find: 'if (isOld && !isEnd) return KvError.connectionEnded;',
    replace: '',
  },
];
