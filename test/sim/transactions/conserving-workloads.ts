/**
 * Cross-shard workloads whose writes all preserve an invariant, whether they are applied or not. The invariant can
 * therefore be checked on any read, and on a restored backup.
 */
import type { Prng } from '../../../src/base/index.js';
import { show } from '../clients/resp-call.js';
import type { RespReply } from '../clients/resp-replies.js';
import { TransactionViolation } from '../clients/transaction-client.js';
import { itemsOf, multi, script, type Command, type Request, type Round, type Workload } from './client.js';

const PIPELINED_MAX = 3;

interface CheckedRequest {
  readonly request: Request;
  readonly isRight?: (reply: RespReply) => boolean;
}

abstract class ConservingWorkload implements Workload {
  abstract readonly name: string;
  readonly database: number = 0;

  protected abstract draw(prng: Prng): CheckedRequest;
  protected abstract readAll(): CheckedRequest;

  *round(prng: Prng): Round {
    yield* this.send(Array.from({ length: prng.between(1, PIPELINED_MAX) }, () => this.draw(prng)));
  }

  audit(): Round<boolean> {
    return this.send([this.readAll()]);
  }

  private *send(requests: readonly CheckedRequest[]): Round<boolean> {
    const replies = yield requests.map(({ request }) => request);
    for (const [i, { request, isRight }] of requests.entries()) {
      const { reply } = replies[i]!;
      if (reply === undefined || (isRight?.(reply) ?? !show(reply).includes('ERR'))) continue;
      const text = request.map((command) => command.join(' ')).join('; ');
      throw new TransactionViolation(`${this.name}: ${show(reply)} is an impossible reply to ${text}`);
    }
    return replies.every(({ status }) => status === 'ok');
  }
}

function numbersIn(reply: RespReply): number[] {
  return itemsOf(reply).map((item) => (show(item) === '(nil)' ? 0 : Number(show(item))));
}

/** Accounts with the same hash tag are in one shard, so a script can use them without declaring them. */
const BRANCHES = ['tx:{bank0}', 'tx:{bank1}', 'tx:{bank2}', 'tx:{bank3}'];
const ACCOUNTS = BRANCHES.flatMap((branch) => [`${branch}a`, `${branch}b`]);
const TRANSFER = `local from, to = KEYS[2] and KEYS[1] or ARGV[2], KEYS[2] or ARGV[3]
  local a, b = redis.call('GET', from) or 0, redis.call('GET', to) or 0
  redis.call('SET', from, a - ARGV[1]) redis.call('SET', to, b + ARGV[1])`;
const CLOSE = "redis.call('INCRBY', KEYS[2], redis.call('GETDEL', KEYS[1]) or 0)";
const BALANCES = "return redis.call('MGET', unpack(KEYS))";

/** Accounts start at 0 and may be overdrawn, so their sum is always 0. */
export class BankWorkload extends ConservingWorkload {
  readonly name = 'bank';

  override *round(prng: Prng): Round {
    if (prng.chance(0.75)) return yield* super.round(prng);
    const [from, to] = prng.shuffle([...ACCOUNTS]) as [string, string];
    const [watched, read] = yield [[['WATCH', from, to]], [['MGET', from, to]]];
    if (watched?.reply === undefined || read?.reply === undefined) return void (yield [[['UNWATCH']]]);
    const [a = NaN, b = NaN] = numbersIn(read.reply);
    yield [multi(['MSET', from, String(a - 1), to, String(b + 1)])];
  }

  protected readAll(command: Request = [['MGET', ...ACCOUNTS]]): CheckedRequest {
    return { request: command, isRight: (reply) => numbersIn(reply).reduce((a, b) => a + b) === 0 };
  }

  protected draw(prng: Prng): CheckedRequest {
    const [from, to] = prng.shuffle([...ACCOUNTS]) as [string, string];
    const amount = String(prng.between(1, 99));
    const branch = prng.pick(BRANCHES);
    if (prng.chance(0.35)) {
      const reads = [
        [['MGET', ...ACCOUNTS]],
        multi(...ACCOUNTS.map((account) => ['GET', account])),
        [['EVAL_RO', ...script(BALANCES, ACCOUNTS).slice(1)]],
      ];
      return this.readAll(prng.pick(reads));
    }
    const request = prng.pick<Request>([
      multi(['DECRBY', from, amount], ['INCRBY', to, amount]),
      multi(['DECRBY', from, amount], ['INCRBY', to, amount]),
      [script(TRANSFER, [from, to], amount)],
      [script(TRANSFER, [branch], amount, `${branch}a`, `${branch}b`)],
      [script(CLOSE, [from, to])],
      // Swaps two accounts.
      multi(
        ['INCRBY', from, '0'],
        ['INCRBY', to, '0'],
        ['RENAME', from, 'tx:spare'],
        ['RENAME', to, from],
        ['RENAME', 'tx:spare', to],
      ),
    ]);
    return { request };
  }
}

const PLACES = [0, 1, 2];
const [LISTS, SETS, NAMES] = ['list', 'set', 'name'].map((kind) =>
  PLACES.map((place) => `tx:${kind}${place}`),
) as [string[], string[], string[]];
const TOKENS = ['a', 'b', 'c', 'd'];
const CREATE = `if redis.call('SETNX', KEYS[1], 1) == 1 then
  redis.call('RPUSH', KEYS[2], unpack(ARGV)) redis.call('SADD', KEYS[3], unpack(ARGV)) redis.call('SADD', KEYS[4], unpack(ARGV))
end`;

/**
 * Tokens move between lists and between sets, and one key is renamed. After the tokens are created, each exists exactly
 * once.
 */
export class TokenWorkload extends ConservingWorkload {
  readonly name = 'tokens';

  protected readAll(): CheckedRequest {
    const groups = [
      LISTS.map((key) => ['LRANGE', key, '0', '-1']),
      SETS.map((key) => ['SMEMBERS', key]),
      NAMES.map((key) => ['SMEMBERS', key]),
    ];
    const isRight = (reply: RespReply): boolean => {
      const [created, ...places] = itemsOf(reply);
      const expected = show(created!) === '1' ? TOKENS.join() : '';
      return groups.every(
        ({ length }) => places.splice(0, length).flatMap(itemsOf).map(show).sort().join() === expected,
      );
    };
    return { request: multi(['EXISTS', 'tx:created'], ...groups.flat()), isRight };
  }

  protected draw(prng: Prng): CheckedRequest {
    const [from, to] = prng.shuffle([...PLACES]) as [number, number];
    const write = (...command: string[]): CheckedRequest => ({ request: [command] });
    return prng.pick<CheckedRequest>([
      { request: [script(CREATE, ['tx:created', LISTS[from]!, SETS[to]!, NAMES[from]!], ...TOKENS)] },
      write('LMOVE', LISTS[from]!, LISTS[to]!, 'LEFT', 'RIGHT'),
      write('BLMOVE', LISTS[from]!, LISTS[to]!, 'RIGHT', 'LEFT', '0.05'),
      write('SMOVE', SETS[from]!, SETS[to]!, prng.pick(TOKENS)),
      {
        request: [['RENAME', NAMES[from]!, NAMES[to]!]],
        isRight: (reply) => /^(OK|ERR no such key)$/.test(show(reply)),
      },
      { request: [['SUNIONSTORE', 'tx:union', ...SETS]], isRight: (reply) => /^[04]$/.test(show(reply)) },
      { request: [['SUNION', ...SETS]], isRight: (reply) => itemsOf(reply).length % TOKENS.length === 0 },
      this.readAll(),
      this.readAll(),
    ]);
  }
}

const TRIPLET = ['ta', 'tb', 'tc'] as const;

/** Three keys, alone in their database, that are always equal or all absent. */
export class TripletWorkload extends ConservingWorkload {
  readonly name = 'triplet';
  override readonly database = 7;

  protected readAll(): CheckedRequest {
    return {
      request: [['MGET', ...TRIPLET]],
      isRight: (reply) => new Set(itemsOf(reply).map(show)).size === 1,
    };
  }

  protected draw(prng: Prng): CheckedRequest {
    const [a, b, c] = prng.shuffle([...TRIPLET]) as [string, string, string];
    const value = String(prng.below(1_000_000));
    const count = (request: Request): CheckedRequest => ({
      request,
      isRight: (reply) => /^\[?[03]\]?$/.test(show(reply)),
    });
    const copy = (to: string): Command => ['COPY', a, to, 'REPLACE'];
    // Flushes are rare, because a flush restarts a slot migration.
    if (prng.chance(0.02)) return { request: multi(['FLUSHDB']) };
    return prng.pick<CheckedRequest>([
      { request: [['MSET', a, value, b, value, c, value]] },
      { request: [['MSETNX', a, value, b, value, c, value]] },
      { request: multi(['SET', a, value], copy(b), copy(c)) },
      count([['DEL', a, b, c]]),
      count([['UNLINK', a, b, c]]),
      count([['EXISTS', a, b, c]]),
      count(multi(['DBSIZE'])),
      this.readAll(),
      this.readAll(),
    ]);
  }
}
