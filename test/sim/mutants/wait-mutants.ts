/** Mutants that each break one rule of the waits for locks and for memory (docs/design/requests.md#waiting-at-the-leader). */
import type { WAIT_SCENARIOS } from '../transactions/wait-scenarios.js';
import type { ArenaOptions, Mutant } from './mutant.js';

function scenario(name: keyof typeof WAIT_SCENARIOS): ArenaOptions {
  return { kind: 'transaction', scenario: name };
}

const MEMORY_LINE = 'src/replication/shard-replica/memory/waiting-line.ts';

export const WAIT_MUTANTS: readonly Mutant[] = [
  {
    name: 'memory-waiter-overtaken',
    rule: "a write that waits for memory delays its client's later commands",
    arena: scenario('othersPassMemoryWaiter'),
    file: MEMORY_LINE,
    find: 'ahead.hasQueue(queueId) || ',
    replace: '',
  },
  {
    name: 'memory-waiter-holds-all',
    rule: "other clients' commands pass a write that waits for memory",
    arena: scenario('othersPassMemoryWaiter'),
    file: MEMORY_LINE,
    find: 'ahead.hasQueue(queueId) || ',
    replace: 'queueId !== NO_QUEUE || ',
  },
  {
    name: 'prepare-passes-memory-waiter',
    rule: 'a `prepare` does not pass a waiting write to one of its keys',
    arena: scenario('lockFollowsMemoryWaiter'),
    file: MEMORY_LINE,
    find: 'if (bytes[start] !== Op.prepare) return false;',
    replace: 'if (bytes.length > 0) return false;',
  },
  {
    name: 'aborted-memory-waiter-stays',
    rule: 'a `finish` ends the wait of its `prepare` for memory',
    arena: scenario('pipelineOutlastsItsBatch'),
    file: MEMORY_LINE,
    find: 'batch.sinks[i]?.isWithdrawn === true',
    replace: 'false',
  },
  {
    name: 'lock-wait-is-fixed',
    rule: "the wait for a lock follows the request's timeout",
    arena: scenario('lockWaitFollowsTimeout'),
    file: 'src/replication/shard-replica/locks/lock-queue.ts',
    find: 'sink.deadlineOf?.(token) ?? ',
    replace: '',
  },
  {
    name: 'forwarded-lock-wait-is-too-long',
    rule: 'a forwarded command stops waiting for a lock before its deadline',
    arena: scenario('lockWaitFollowsTimeout'),
    file: 'src/server/gateway/forwarding/forward-server.ts',
    find: 'replies.remainingMs = request.remainingMs;',
    replace: 'replies.remainingMs = 5000;',
  },
  {
    name: 'new-target-waits-for-all',
    rule: 'a change of target waits only for the commands of the same client',
    arena: scenario('othersPassLockWaiterAtUnknownLeader'),
    file: 'src/server/gateway/routing/shard-route.ts',
    find: 'this.pending > 0 && target !== 0;',
    replace: 'this.pending > 0 && target === this.target;',
  },
];
