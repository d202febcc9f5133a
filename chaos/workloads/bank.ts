/** Transfers money between accounts in different shards. Every atomic read of all accounts must find the same total. */
import type { Prng } from '../../src/foundation/base/index.js';
import type { Reply } from '../clients/resp-client.js';
import { ConservingWorkload, type CheckedRequest } from './conserving-workload.js';
import {
  multi,
  script,
  watchAndChange,
  type Change,
  type Command,
  type RequestKinds,
  type Round,
} from './workload.js';

const PIPELINE_CHANCE = 0.75;
const AUDIT_CHANCE = 0.35;
const AMOUNT_MAX = 99;

const OPEN = `if redis.call('EXISTS', KEYS[1]) == 0 then
  for i = 1, #KEYS do redis.call('SET', KEYS[i], ARGV[1]) end
end`;
/** Takes the two accounts from KEYS, or from ARGV if there is only one key. */
const TRANSFER = `local from, to = KEYS[2] and KEYS[1] or ARGV[2], KEYS[2] or ARGV[3]
  local a, b = redis.call('GET', from) or 0, redis.call('GET', to) or 0
  redis.call('SET', from, a - ARGV[1]) redis.call('SET', to, b + ARGV[1])`;
const CLOSE = "redis.call('INCRBY', KEYS[2], redis.call('GETDEL', KEYS[1]) or 0)";
const BALANCES = "return redis.call('MGET', unpack(KEYS))";

export interface BankOptions {
  /** Accounts may be overdrawn. */
  readonly accounts: readonly string[];
  /**
   * Key prefixes with a hash tag. `accounts` must include each prefix followed by `a` and by `b`. These two are in one
   * shard, so a script can use them without declaring them.
   */
  readonly branches: readonly string[];
  /** A key that exists only within a transaction. */
  readonly scratchKey: string;
  /**
   * If 0, a missing account counts as empty, and accounts are deleted at random. Otherwise `open` must succeed first,
   * and no account may ever be missing.
   */
  readonly openingBalance: number;
}

export class BankWorkload extends ConservingWorkload {
  readonly name = 'bank';
  readonly reads: readonly Command[];

  constructor(
    private readonly options: BankOptions,
    kinds?: RequestKinds,
  ) {
    super(kinds);
    this.reads = options.accounts.map((account) => ['GET', account]);
  }

  /** Creates the accounts, unless they exist. Returns false if the request failed. */
  open(): Round<boolean> {
    const { accounts, openingBalance } = this.options;
    return this.send([{ kind: 'open', request: [script(OPEN, accounts, String(openingBalance))] }]);
  }

  override *round(prng: Prng): Round {
    if (prng.chance(PIPELINE_CHANCE)) return yield* super.round(prng);
    const [from, to] = this.twoAccounts(prng);
    this.kinds.count('WATCH', yield* watchAndChange([from, to], transferOf(from, to, 1)));
  }

  problemIn(balances: readonly Reply[]): string | null {
    const { accounts, openingBalance } = this.options;
    const missing = openingBalance === 0 ? 0 : NaN;
    const total = balances.reduce<number>((sum, balance) => sum + Number(balance ?? missing), 0);
    const expected = accounts.length * openingBalance;
    if (total === expected && balances.length === accounts.length) return null;
    return `found a total of ${total} instead of ${expected}: ${JSON.stringify(balances)}`;
  }

  protected readAll(): CheckedRequest {
    return this.auditBy('MGET', [['MGET', ...this.options.accounts]]);
  }

  protected draw(prng: Prng): CheckedRequest {
    const { accounts, branches, scratchKey, openingBalance } = this.options;
    const [from, to] = this.twoAccounts(prng);
    const amount = String(prng.between(1, AMOUNT_MAX));
    const branch = prng.pick(branches);
    if (prng.chance(AUDIT_CHANCE))
      return this.kinds.pick(prng, [
        this.readAll(),
        this.auditBy('MULTI', multi(...this.reads)),
        this.auditBy('EVAL_RO', [['EVAL_RO', ...script(BALANCES, accounts).slice(1)]]),
        this.auditBy('SDK MGET', { sdk: 'call', command: ['MGET', ...accounts] }),
      ]);
    const transfer = { kind: 'MULTI', request: multi(['DECRBY', from, amount], ['INCRBY', to, amount]) };
    return this.kinds.pick<CheckedRequest>(prng, [
      transfer,
      transfer,
      { kind: 'script', request: [script(TRANSFER, [from, to], amount)] },
      {
        kind: 'script with undeclared keys',
        request: [script(TRANSFER, [branch], amount, `${branch}a`, `${branch}b`)],
      },
      ...(openingBalance === 0 ? [{ kind: 'close', request: [script(CLOSE, [from, to])] }] : []),
      {
        kind: 'swap',
        request: multi(
          ['INCRBY', from, '0'],
          ['INCRBY', to, '0'],
          ['RENAME', from, scratchKey],
          ['RENAME', to, from],
          ['RENAME', scratchKey, to],
        ),
      },
      {
        kind: 'SDK transaction',
        request: { sdk: 'transaction', keys: [from, to], change: transferOf(from, to, Number(amount)) },
      },
    ]);
  }

  private twoAccounts(prng: Prng): [string, string] {
    return prng.shuffle([...this.options.accounts]) as [string, string];
  }
}

function transferOf(from: string, to: string, amount: number): Change {
  return ([a, b]) => [
    [from, String(Number(a) - amount)],
    [to, String(Number(b) + amount)],
  ];
}
