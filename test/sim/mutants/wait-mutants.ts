/** Mutants that each break one rule of the waits for locks and for memory (docs/decisions/0179-waits.md). */
import type { WAIT_SCENARIOS } from '../transactions/wait-scenarios.js';
import type { ArenaOptions, Mutant } from './mutant.js';

function scenario(name: keyof typeof WAIT_SCENARIOS): ArenaOptions {
  return { kind: 'transaction', scenario: name };
}

const ADMISSION = 'src/group/writes/write-admission.ts';

export const WAIT_MUTANTS: readonly Mutant[] = [
  {
    name: 'memory-waiter-overtaken',
    rule: "a write that waits for memory delays its client's later commands",
    arena: scenario('othersPassMemoryWaiter'),
    file: ADMISSION,
    find: 'line.hasQueue(queueId) || ',
    replace: '',
  },
  {
    name: 'memory-waiter-holds-all',
    rule: "other clients' commands pass a write that waits for memory",
    arena: scenario('othersPassMemoryWaiter'),
    file: ADMISSION,
    find: 'line.hasQueue(queueId) || ',
    replace: 'queueId !== NO_QUEUE || ',
  },
  {
    name: 'prepare-passes-memory-waiter',
    rule: 'a `prepare` does not pass a waiting write to one of its keys',
    arena: scenario('lockFollowsMemoryWaiter'),
    file: ADMISSION,
    find: 'bytes[start] !== Op.prepare || ',
    replace: 'true || ',
  },
];
