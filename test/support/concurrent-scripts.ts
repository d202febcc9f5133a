/**
 * Pipelines of scripts that use time and randomness, sent over several connections at once. Two servers never give the
 * same replies to them, so each workload checks properties of the replies instead. Redis must pass the same checks.
 * They run in the differential test (test/differential/concurrent-runs.ts) and the simulator (script-arena.ts).
 */
import { Prng } from '../../src/foundation/base/index.js';

/** A command's name and arguments. */
export type Command = readonly string[];

/** The numbers and strings in a reply, in order. */
export type Values = readonly string[];

export interface Workload {
  readonly name: string;
  /** The commands of each connection. */
  readonly pipelines: readonly (readonly Command[])[];
  /** Takes each connection's replies, and returns the property that they violate, or null. */
  check(replies: readonly (readonly Values[])[]): string | null;
}

const REQUESTS = 400;
const NOW = "local t = redis.call('TIME') local now = t[1] .. string.format('%06d', t[2]) ";
/** The other key grows, because a script with keys in two shards runs in the shard that has more bytes. */
const WRITE_TIME = `${NOW} if KEYS[2] then redis.call('APPEND', KEYS[2], now) end
  return {now, redis.call('INCR', KEYS[1])}`;
const READ_TIME = `${NOW} return {now, redis.call('GET', KEYS[1]) or 0}`;
const LIMITER = `${NOW} redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now - 600e6)
  if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[1]) then return 0 end
  redis.call('ZADD', KEYS[1], now, now) return 1`;
const TOSS = "if math.random() < 0.5 then redis.call('INCR', KEYS[1]) return 1 end return 0";
const DRAW = "return math.random(1e9) .. '-' .. math.random(1e9)";
const FILL = `for i = 1, 100 do
  if ARGV[1] == 'SADD' then redis.call('SADD', KEYS[1], i) else redis.call(ARGV[1], KEYS[1], i, i) end end`;
const SAMPLERS = [
  ['SADD', 'SRANDMEMBER'],
  ['HSET', 'HRANDFIELD'],
  ['ZADD', 'ZRANDMEMBER'],
] as const;

/** The workloads of a seed. They use keys that begin with `prefix`, which must not exist. */
export function workloadsOf(seed: number, prefix: string): Workload[] {
  const prng = new Prng(seed);
  const key = (name: string | number): string => `${prefix}${name}`;
  const script = (name: string, text: string, keys: string[], ...args: string[]): Command => [
    ...[name, text, String(keys.length)],
    ...keys,
    ...args,
  ];
  /** Deals `REQUESTS` requests to a few connections. Some of them are grouped into transactions. */
  const deal = (request: () => Command): Command[][] => {
    const pipelines = Array.from({ length: prng.between(1, 6) }, (): Command[] => []);
    for (let left = REQUESTS; left > 0;) {
      const count = prng.chance(0.1) ? Math.min(left, prng.between(2, 8)) : 1;
      const requests = Array.from({ length: count }, request);
      prng.pick(pipelines).push(...(count === 1 ? requests : [['MULTI'], ...requests, ['EXEC']]));
      left -= count;
    }
    return pipelines;
  };
  const limit = prng.between(20, 150);
  const [fill, sample] = prng.pick(SAMPLERS);
  const anyKeys = (): string[] => Array.from({ length: prng.below(3) }, () => key(prng.below(20)));
  return [
    {
      name: 'the time of scripts on one key',
      pipelines: deal(() => {
        if (prng.chance(0.4)) return script('EVAL_RO', READ_TIME, [key('n')]);
        return script('EVAL', WRITE_TIME, prng.chance(0.05) ? [key('n'), key(prng.below(4))] : [key('n')]);
      }),
      check: (replies) => checkTimes(replies.map((each) => pairsOf(resultsOf(each)))),
    },
    {
      name: 'a sliding window',
      pipelines: deal(() => script('EVAL', LIMITER, [key('window')], String(limit))),
      check(replies) {
        const allowed = countOnes(replies);
        return allowed === limit ? null : `a limit of ${limit} allowed ${allowed} requests`;
      },
    },
    {
      name: 'coin tosses',
      pipelines: deal(() => script('EVAL', TOSS, [key('heads')])),
      check(replies) {
        // Seven standard deviations.
        const heads = countOnes(replies);
        return Math.abs(heads - REQUESTS / 2) <= 70 ? null : `${heads} heads in ${REQUESTS} tosses`;
      },
    },
    {
      name: 'math.random in scripts that write nothing',
      pipelines: deal(() => script(prng.pick(['EVAL', 'EVAL_RO']), DRAW, anyKeys())),
      check: (replies) => checkVariety(replies, REQUESTS),
    },
    {
      name: `${sample} in scripts that write nothing`,
      pipelines: deal(() => script('EVAL', `return redis.call('${sample}', KEYS[1])`, [key('members')])).map(
        (pipeline) => [script('EVAL', `${FILL} return {}`, [key('members')], fill), ...pipeline],
      ),
      // About 98 of the 100 members are expected. Redis picks some members of a hash table more often than others.
      check: (replies) => checkVariety(replies, 60),
    },
    {
      name: 'XADD with automatic IDs',
      pipelines: deal(() => script('EVAL', "return redis.call('XADD', KEYS[1], '*', 'f', 1)", [key('log')])),
      check: (replies) => checkVariety(replies, REQUESTS),
    },
    {
      name: 'TIME outside scripts',
      pipelines: deal(() => ['TIME']),
      check(replies) {
        // Redis can run a few of these within a microsecond.
        const times = replies.flatMap((each) => pairsOf(resultsOf(each)).map((pair) => pair.join('.')));
        const count = new Set(times).size;
        return count >= REQUESTS / 20 ? null : `${REQUESTS} calls returned ${count} different times`;
      },
    },
  ];
}

/** The values that a connection's requests returned, inside and outside transactions. */
function resultsOf(replies: readonly Values[]): string[] {
  return replies.flat().filter((value) => value !== 'OK' && value !== 'QUEUED');
}

function pairsOf(values: readonly string[]): (readonly [number, number])[] {
  return values.flatMap((value, i) => (i % 2 === 0 ? [[Number(value), Number(values[i + 1])] as const] : []));
}

function countOnes(replies: readonly (readonly Values[])[]): number {
  const results = replies.flatMap(resultsOf);
  const isValid = results.length === REQUESTS && results.every((value) => value === '0' || value === '1');
  return isValid ? results.filter((value) => value === '1').length : NaN;
}

function checkVariety(replies: readonly (readonly Values[])[], countMin: number): string | null {
  const results = replies.flatMap(resultsOf);
  if (results.length !== REQUESTS || !results.every((value) => /^[\d-]+$/.test(value)))
    return `unexpected replies: ${[...new Set(results)].join(' ').slice(0, 200)}`;
  const count = new Set(results).size;
  return count >= countMin ? null : `${REQUESTS} requests returned ${count} different results`;
}

/** Each pair is a script's time in microseconds, and the counter that it read or wrote. */
function checkTimes(connections: readonly (readonly (readonly [number, number])[])[]): string | null {
  const all = connections.flat().sort(([a], [b]) => a - b);
  if (all.length !== REQUESTS || all.flat().some(Number.isNaN)) return 'some scripts failed';
  for (const pairs of [...connections, all]) {
    for (const [i, [timeUs, counter]] of pairs.entries()) {
      const [beforeUs = 0, counterBefore = 0] = pairs[i - 1] ?? [];
      if (timeUs <= beforeUs) return `a script got the time ${timeUs} after another got ${beforeUs}`;
      if (counter < counterBefore) return `the script at ${timeUs} ran before the script at ${beforeUs}`;
    }
  }
  return null;
}
