/** Mutants that make loaders share a wrong outcome, or none. */
import type { Mutant } from './mutant.js';

export const LOADER_MUTANTS: readonly Mutant[] = [
  {
    name: 'miss-from-earlier-load',
    rule: 'a waiter accepts a miss only from a lease that was taken after its call',
    arena: { kind: 'sdk', scenario: 'missHidesNoWrite' },
    file: 'src/client/namespaces/loading.ts',
    find: '(seen < token ? askedAt : 0)',
    replace: '(seen <= token ? askedAt : 0)',
  },
  {
    name: 'miss-for-whole-flight',
    rule: 'each caller that shares a flight checks the age of a miss',
    arena: { kind: 'sdk', scenario: 'randomLoads' },
    file: 'src/client/namespaces/loading.ts',
    find: 'beganAt: takenAfter(request.callers, token)',
    replace: 'beganAt: takenAfter(request.callers, token) && Infinity',
  },
  {
    name: 'old-outcome-adopted',
    rule: 'a waiter ignores the outcomes of leases before the one that it waits for',
    arena: { kind: 'sdk', scenario: 'oldFailureIsIgnored' },
    file: 'src/client/namespaces/loading.ts',
    find: ' && latest.outcome.token >= awaited',
    replace: '',
  },
  {
    name: 'failure-outlives-value',
    rule: 'a failure concerns only the value that its load would have replaced',
    arena: { kind: 'sdk', scenario: 'oldFailureIsIgnored' },
    file: 'src/client/namespaces/loading.ts',
    find: ' && outcome.token > version',
    replace: '',
  },
  {
    name: 'outcome-not-published',
    rule: 'a load that stores nothing tells the waiters in other processes',
    arena: { kind: 'sdk', scenario: 'sharesMiss' },
    file: 'src/client/namespaces/load-leases.ts',
    find: 'if (ending !== null && this.isAllowed) {',
    replace: "if (ending?.kind === 'failed') {",
  },
  {
    name: 'failure-frees-all-waiters',
    rule: "waiters don't call their own loaders after a failure",
    arena: { kind: 'sdk', scenario: 'sharesFailure' },
    file: 'src/client/namespaces/loading.ts',
    find: "if (kind === 'skipped') return",
    replace: "if (kind !== 'nothing') return",
  },
  {
    name: 'tag-read-after-load',
    rule: 'a tag that a loader chooses must have been read before the loader started',
    arena: { kind: 'sdk', scenario: 'chosenTagCoversLoad' },
    file: 'src/client/namespaces/loading.ts',
    find: ' && known.since < loaded.beganAt',
    replace: '',
  },
  {
    name: 'batch-waits-for-others',
    rule: "a batch's loader doesn't wait for keys that another process loads",
    arena: { kind: 'sdk', scenario: 'overlappingBatches' },
    file: 'src/client/namespaces/loader-calls.ts',
    find: 'onWaiting: () => this.decide(source),',
    replace: '',
  },
];
