/**
 * The `bank` workload. Clients move money between accounts and coins between purses, and audit a whole branch
 * atomically. The keys have no hash tags, so nearly every request spans shards. chaos/verdict/check-bank.ts checks that
 * every audit finds the initial totals.
 */
import type { Prng } from '../../src/base/index.js';
import {
  BRANCHES,
  COINS,
  OPENING_BALANCE,
  type Audit,
  type BankFindings,
  type Branch,
} from '../verdict/check-bank.js';
import type { Reply } from './resp-client.js';
import {
  retryUntilOk,
  runTransactionClients,
  type Change,
  type Outcome,
  type TransactionClient,
  type Words,
} from './transaction-client.js';
import type { ClientContext } from './workers.js';

const AMOUNT_MAX = 100;
const AUDIT_CHANCE = 0.3;
const PIPELINE_MAX = 4;

const OPEN = `
if redis.call('EXISTS', KEYS[2]) == 1 then return end
redis.call('RPUSH', KEYS[1], unpack(ARGV, 2))
for i = 2, #KEYS do redis.call('SET', KEYS[i], ARGV[1]) end`;
const TRANSFER = `
local from, to = redis.call('GET', KEYS[1]), redis.call('GET', KEYS[2])
redis.call('SET', KEYS[1], from - ARGV[1])
redis.call('SET', KEYS[2], to + ARGV[1])`;
const READ = "return redis.call('MGET', unpack(KEYS))";

interface Transfer {
  readonly accounts: readonly [from: string, to: string];
  readonly purses: readonly [from: string, to: string];
  readonly amount: number;
}

function changeOf({ accounts, amount }: Transfer): Change {
  return ([from, to]) => [
    [accounts[0], String(Number(from) - amount)],
    [accounts[1], String(Number(to) + amount)],
  ];
}

const scriptOf = ({ accounts, amount }: Transfer): Words => ['EVAL', TRANSFER, 2, ...accounts, amount];

type Move = (client: TransactionClient, transfer: Transfer) => Promise<Outcome<unknown>>;

/** These transfers need only one round trip, so they can be pipelined. */
const PIPELINED_MOVES: Readonly<Record<string, Move>> = {
  MULTI: (client, { accounts, amount }) =>
    client.multi([
      ['DECRBY', accounts[0], amount],
      ['INCRBY', accounts[1], amount],
    ]),
  EVAL: (client, transfer) => client.command(scriptOf(transfer)),
  LMOVE: (client, { purses }) => client.command(['LMOVE', ...purses, 'LEFT', 'RIGHT']),
  RENAMENX: (client, { purses }) => client.command(['RENAMENX', ...purses], /^ERR no such key/),
};

const MOVES: Readonly<Record<string, Move>> = {
  ...PIPELINED_MOVES,
  WATCH: (client, transfer) => client.watched(transfer.accounts, changeOf(transfer)),
  'SDK transaction': (client, transfer) => client.sdkTransaction(transfer.accounts, changeOf(transfer)),
  'SDK LMOVE': (client, { purses }) => client.sdkCommand(['LMOVE', ...purses, 'RIGHT', 'LEFT']),
};

const readsOf = ({ accounts, purses }: Branch): Words[] => [
  ...accounts.map((key): Words => ['GET', key]),
  ...purses.map((key): Words => ['LRANGE', key, 0, -1]),
];

/** Each audit returns the balances, optionally followed by the coins in the purses. */
const AUDITS: Readonly<
  Record<string, (client: TransactionClient, branch: Branch) => Promise<Outcome<Reply>>>
> = {
  'audit by MGET': (client, { accounts }) => client.command(['MGET', ...accounts]),
  'audit by MULTI': (client, branch) => client.multi(readsOf(branch)),
  'audit by EVAL_RO': (client, { accounts }) =>
    client.command(['EVAL_RO', READ, accounts.length, ...accounts]),
  'audit by SDK MGET': (client, { accounts }) => client.sdkCommand(['MGET', ...accounts]),
};

function auditOf(name: string, { accounts }: Branch, callNs: number, reply: Reply): Audit {
  const values = reply as Reply[];
  return {
    name: `${name} (${accounts[0]} and others, at ${(callNs / 1e9).toFixed(3)} s)`,
    balances: values.slice(0, accounts.length).map((value) => (value === null ? null : Number(value))),
    coins: values.length === accounts.length ? null : (values.slice(accounts.length).flat() as string[]),
  };
}

export class Bank {
  private readonly audits: Audit[] = [];
  private readonly acknowledged = new Map(Object.keys({ ...MOVES, ...AUDITS }).map((way) => [way, 0]));

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
  ) {}

  /** Creates the accounts, and puts each branch's coins into its first purse. */
  async open(): Promise<void> {
    for (const { accounts, purses } of BRANCHES) {
      const keys = [purses[0] as string, ...accounts];
      const words: Words = ['EVAL', OPEN, keys.length, ...keys, OPENING_BALANCE, ...COINS];
      await retryUntilOk(this.context, this.prng, 'the bank is open', (client) => client.command(words));
    }
  }

  run(): Promise<void> {
    return runTransactionClients(this.context, this.prng, (client, prng) =>
      prng.chance(AUDIT_CHANCE) ? this.audit(client, prng) : this.move(client, prng),
    );
  }

  /** Audits once more, when the cluster is healthy. */
  async finish(): Promise<BankFindings> {
    const { context, prng, audits, acknowledged } = this;
    for (const branch of BRANCHES) {
      const reply = await retryUntilOk(context, prng, 'the bank is audited', (client) =>
        client.multi(readsOf(branch)),
      );
      audits.push(auditOf('the last audit', branch, context.nowNs(), reply));
    }
    return { audits, acknowledged };
  }

  private async audit(client: TransactionClient, prng: Prng): Promise<Outcome<unknown>> {
    const [way, read] = prng.pick(Object.entries(AUDITS));
    const branch = prng.pick(BRANCHES);
    const callNs = this.context.nowNs();
    const outcome = this.count(way, await read(client, branch));
    if (outcome.status === 'ok') this.audits.push(auditOf(way, branch, callNs, outcome.value));
    return outcome;
  }

  private async move(client: TransactionClient, prng: Prng): Promise<Outcome<unknown>> {
    const twoOf = (keys: readonly string[]) => prng.shuffle([...keys]).slice(0, 2) as [string, string];
    const moves = prng.chance(0.2)
      ? Array.from({ length: prng.between(2, PIPELINE_MAX) }, () =>
          prng.pick(Object.entries(PIPELINED_MOVES)),
        )
      : [prng.pick(Object.entries(MOVES))];
    const outcomes = await Promise.all(
      moves.map(async ([way, move]) => {
        const { accounts, purses } = prng.pick(BRANCHES);
        const transfer = {
          accounts: twoOf(accounts),
          purses: twoOf(purses),
          amount: prng.between(1, AMOUNT_MAX),
        };
        return this.count(way, await move(client, transfer));
      }),
    );
    return outcomes.at(-1) as Outcome<unknown>;
  }

  private count<T>(way: string, outcome: Outcome<T>): Outcome<T> {
    if (outcome.status === 'ok') this.acknowledged.set(way, (this.acknowledged.get(way) ?? 0) + 1);
    return outcome;
  }
}
