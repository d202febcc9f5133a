/**
 * Checks the `bank` workload. Money and tokens are only moved, so every audit must find the initial total, and each
 * token exactly once.
 */
import { BankWorkload } from '../workloads/bank.js';
import { TokenWorkload } from '../workloads/tokens.js';
import type { RequestKinds } from '../workloads/workload.js';
import { firstFew, type Check } from './check.js';

const LEDGERS = 6;
/** The number of accounts without a hash tag in each ledger. Two more accounts share a hash tag. */
const UNTAGGED_ACCOUNTS = 4;
export const OPENING_BALANCE = 1_000;
/** The prefix of the sets that SUNIONSTORE writes. */
export const UNION_KEYS = 'bank:union:';

/**
 * Nothing moves between ledgers, so while a shard is down, the ledgers that have no keys in that shard keep working.
 */
export function createLedgers(kinds?: RequestKinds): [BankWorkload, TokenWorkload][] {
  return Array.from({ length: LEDGERS }, (_, ledger) => {
    const branch = `bank:account:{branch${ledger}}`;
    const untagged = Array.from({ length: UNTAGGED_ACCOUNTS }, (__, i) => `bank:account:${ledger}:${i}`);
    const accounts = [...untagged, `${branch}a`, `${branch}b`];
    return [
      new BankWorkload(
        { accounts, branches: [branch], scratchKey: `bank:spare:${ledger}`, openingBalance: OPENING_BALANCE },
        kinds,
      ),
      new TokenWorkload(
        { keyPrefix: `bank:tokens:${ledger}:`, scratchKey: `${UNION_KEYS}${ledger}`, isOpenedFirst: true },
        kinds,
      ),
    ];
  });
}

export interface BankFindings {
  /** The replies that broke an invariant. */
  readonly problems: readonly string[];
  /** How many requests of each kind succeeded. */
  readonly acknowledged: ReadonlyMap<string, number>;
}

export function checkBank({ problems, acknowledged }: BankFindings): Check {
  const requests = [...acknowledged.values()].reduce((sum, count) => sum + count, 0);
  return {
    name: 'bank',
    holds: `${requests} requests were acknowledged, and every audit found the opening total and each token once`,
    problems: firstFew(problems),
  };
}
