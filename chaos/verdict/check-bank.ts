/**
 * Checks the `bank` workload. Money and coins are only moved, so every audit must find the initial total, and each coin
 * exactly once.
 */
import { firstFew, type Check } from './check.js';

const ACCOUNTS = 5;
export const OPENING_BALANCE = 1_000;
const TOTAL = ACCOUNTS * OPENING_BALANCE;
export const COINS = ['a', 'b', 'c'];
/** Purses are lists. There are so few coins that purses are often empty, which lets RENAMENX move a whole purse. */
export const PURSE_KEYS = 'bank:purse:';

export interface Branch {
  readonly accounts: readonly string[];
  readonly purses: readonly string[];
}

/**
 * Nothing moves between branches, so while a shard is down, the branches that have no keys in that shard keep working.
 */
export const BRANCHES: readonly Branch[] = Array.from({ length: 6 }, (_, branch) => ({
  accounts: Array.from({ length: ACCOUNTS }, (__, i) => `bank:account:${branch}:${i}`),
  purses: COINS.map((__, i) => `${PURSE_KEYS}${branch}:${i}`),
}));

/** One atomic read of a branch. */
export interface Audit {
  readonly name: string;
  /** Each account's balance, or null if the account is missing. */
  readonly balances: readonly (number | null)[];
  /** The coins in all purses, or null if the audit didn't read them. */
  readonly coins: readonly string[] | null;
}

export interface BankFindings {
  readonly audits: readonly Audit[];
  /** How many requests of each kind succeeded. */
  readonly acknowledged: ReadonlyMap<string, number>;
}

export function auditProblems({ name, balances, coins }: Audit): string[] {
  const problems: string[] = [];
  const total = balances.reduce<number>((sum, balance) => sum + (balance ?? NaN), 0);
  if (total !== TOTAL)
    problems.push(`${name} found a total of ${total} instead of ${TOTAL}: ${balances.map(String).join(' ')}`);
  if (coins !== null && [...coins].sort().join() !== COINS.join())
    problems.push(`${name} found the coins [${coins.join(' ')}] instead of one each of [${COINS.join(' ')}]`);
  return problems;
}

export function checkBank({ audits, acknowledged }: BankFindings): Check {
  const requests = [...acknowledged.values()].reduce((sum, count) => sum + count, 0);
  return {
    name: 'bank',
    holds: `${requests} requests were acknowledged, and all ${audits.length} audits found the opening total and each coin once`,
    problems: firstFew(audits.flatMap(auditProblems)),
  };
}
