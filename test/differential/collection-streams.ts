/** Random streams that fill collections of one type, operate on them, and finally read them in full. */
import * as fc from 'fast-check';

import { Prng } from '../../src/foundation/base/index.js';
import {
  drawFill,
  drawKeyCommand,
  FUTURE_KEY,
  generatorsOf,
  KEY_PREFIX,
  keysOf,
  TYPE_NAMES,
  type TypeName,
} from '../support/collection-commands.js';
import type { Command } from './raw-client.js';
import { commandListsOf, type Stream } from './streams.js';

/** Returns the sorted results of a full scan. */
const WHOLE_SCAN = `local found, seen, cursor = {}, {}, '0'
  repeat
    local page = redis.call(ARGV[1], KEYS[1], cursor, 'COUNT', 7)
    cursor = page[1]
    for i = 1, #page[2], tonumber(ARGV[2]) do
      if not seen[page[2][i]] then found[#found + 1] = page[2][i] end
      seen[page[2][i]] = true
    end
  until cursor == '0'
  table.sort(found)
  return found`;

export const DUMP_AND_RESTORE = `local payload = redis.call('DUMP', KEYS[1])
  return payload and redis.call('RESTORE', KEYS[1], 0, payload, 'REPLACE')`;

const READS_WHOLE: Readonly<Record<TypeName, (key: string) => Command[]>> = {
  list: (key) => [['LRANGE', key, '0', '-1']],
  hash: (key) => [
    ['HGETALL', key],
    ['EVAL', WHOLE_SCAN, '1', key, 'HSCAN', '2'],
  ],
  set: (key) => [
    ['SMEMBERS', key],
    ['EVAL', WHOLE_SCAN, '1', key, 'SSCAN', '1'],
  ],
  zset: (key) => [
    ['ZRANGE', key, '0', '-1', 'WITHSCORES'],
    ['EVAL', WHOLE_SCAN, '1', key, 'ZSCAN', '2'],
  ],
  stream: (key) => [
    ['XINFO', 'STREAM', key, 'FULL', 'COUNT', '0'],
    ['XINFO', 'STREAM', FUTURE_KEY],
  ],
};

/**
 * The prefixes of the keys whose events are compared, and of all other keys. They have no hash tag, so the keys are
 * spread over the shards.
 */
export const EVENTS_PREFIX = 'c:';
const QUIET_PREFIX = 'q:';

function withPrefix(commands: readonly Command[], prefix: string): Command[] {
  return commands.map((command) => command.map((word) => word.replace(KEY_PREFIX, prefix)));
}

function drawn<T>(draw: (prng: Prng) => T): fc.Arbitrary<T> {
  return fc.noShrink(fc.noBias(fc.nat())).map((seed) => draw(new Prng(seed)));
}

/** Unlike the commands in it, this script has no allowed differences, so the order of its results is compared. */
const READ_IN_ORDER = `local key = KEYS[1]
  return {redis.call('HGETALL', key), redis.call('HKEYS', key), redis.call('HVALS', key), redis.call('HSCAN', key, 0)}`;

/** Changes and copies a hash that stays within Redis' thresholds for keeping the order of its fields. */
function drawOrderedHash(prng: Prng): Command[] {
  const [key, copy] = [`${QUIET_PREFIX}ordered`, `${QUIET_PREFIX}copy`];
  const count = prng.pick([5, 5, 130, 512]);
  const width = prng.pick([0, 64]);
  const fieldOf = (i = prng.below(count)): string => `f${i}`.padEnd(width, '.');
  const value = (): string => 'v'.repeat(prng.pick([0, 1, 64]));
  const changes = Array.from({ length: 10 }, () =>
    prng.pick([
      ['HDEL', key, fieldOf(), fieldOf()],
      ['HSET', key, fieldOf(), value(), fieldOf(), value()],
      ['HINCRBY', key, fieldOf(), '7'],
    ]),
  );
  return [
    ['HSET', key, ...Array.from({ length: count }, (_, i) => [fieldOf(i), value()]).flat()],
    ...changes,
    ['COPY', key, copy],
    ['EVAL', DUMP_AND_RESTORE, '1', copy],
    ...[key, copy].map((each) => ['EVAL', READ_IN_ORDER, '1', each]),
  ];
}

/** Changes and combines two sets with about 512 integers, above which they are no longer packed. */
function drawIntegerSets(prng: Prng): Command[] {
  const [a, b, result] = [`${QUIET_PREFIX}{ints}a`, `${QUIET_PREFIX}{ints}b`, `${QUIET_PREFIX}{ints}result`];
  const step = prng.pick([1n, 1_000_003n, 2n ** 54n]);
  const integer = (i = prng.below(600)): string => String(BigInt(i - 300) * step);
  const member = (): string => (prng.chance(0.05) ? prng.pick(['text', '007', '-0']) : integer());
  const fills = [a, b].map((key) => {
    const [count, offset] = [prng.pick([65, 127, 509, 511, 512, 513]), prng.below(600)];
    return ['SADD', key, ...Array.from({ length: count }, (_, i) => integer((offset + 7 * i) % 600))];
  });
  const changes = Array.from({ length: 12 }, () => {
    const [key, other] = prng.chance(0.5) ? [a, b] : [b, a];
    return prng.pick([
      ['SADD', key, member(), member(), member()],
      ['SREM', key, member(), member()],
      ['SMISMEMBER', key, member(), member(), integer(0), integer(599)],
      ['SMOVE', key, other, member()],
      ['SINTERCARD', '2', key, other],
      [prng.pick(['SINTERSTORE', 'SDIFFSTORE', 'SUNIONSTORE']), result, key, other],
    ]);
  });
  return [
    ...fills,
    ...changes,
    ['EVAL', DUMP_AND_RESTORE, '1', a],
    ...['SINTER', 'SDIFF'].map((name) => [name, a, b]),
    ...[a, b, result].flatMap(READS_WHOLE.set),
  ];
}

/** Shapes near the limits of the packed form, which random commands don't reach. */
const NEAR_LIMITS: Partial<Record<TypeName, (prng: Prng) => Command[]>> = {
  hash: drawOrderedHash,
  set: drawIntegerSets,
};

/**
 * Returns a stream generator for each type that has some of these commands. A script or transaction that copies values
 * between shards emits only one event per key. So with several shards, events are compared only in streams without
 * scripts or transactions.
 */
export function collectionStreamsOf(names: ReadonlySet<string>, shards: number): fc.Arbitrary<Stream>[] {
  if (shards === 1) return streamsByType(names, true, true);
  const plain = streamsByType(names, false, true);
  return streamsByType(names, true, false).map((nesting, i) =>
    fc.oneof(nesting, plain[i] as fc.Arbitrary<Stream>),
  );
}

function streamsByType(
  names: ReadonlySet<string>,
  nests: boolean,
  comparesEvents: boolean,
): fc.Arbitrary<Stream>[] {
  return TYPE_NAMES.flatMap((type) => {
    const generators = [...generatorsOf(type)].filter(([name]) => names.has(name));
    if (generators.length === 0) return [];
    const one = drawn((prng) =>
      prng.chance(0.06) ? drawKeyCommand(prng, type) : prng.pick(generators)[1](prng),
    );
    const others = drawn((prng) => drawFill(prng, prng.pick(TYPE_NAMES.filter(isServed))));
    // Without refills, store and remove commands would soon leave the collections empty.
    const refill = drawn((prng) => (type === 'stream' ? [] : drawFill(prng, type)));
    const list = fc.oneof(
      { weight: 15, arbitrary: commandListsOf(one, nests, nests, (word) => word.startsWith(KEY_PREFIX)) },
      { weight: 1, arbitrary: refill },
    );
    const lists = fc.noBias(fc.array(list, { maxLength: 4 * generators.length + 20, size: 'max' }));
    const readsWhole = READS_WHOLE[type];
    const last = keysOf(type).flatMap((key) => [...readsWhole(key), ['TTL', key]]);
    const [first = ''] = keysOf(type);
    last.push(['EVAL', DUMP_AND_RESTORE, '1', first], ...readsWhole(first).slice(0, 1));
    const commands = fc
      .tuple(
        fc.array(others, { maxLength: 1 }),
        drawn((prng) => drawFill(prng, type)),
        lists,
        drawn((prng) => NEAR_LIMITS[type]?.(prng) ?? []),
      )
      .map(([other, fill, work, near]) => [...other.flat(), ...fill, ...work.flat(), ...last, ...near]);
    return fc.record({
      version: fc.constantFrom(2, 3),
      batches: commands.map((all) => [
        { commands: withPrefix(all, comparesEvents ? EVENTS_PREFIX : QUIET_PREFIX), ending: [] },
      ]),
      comparesEvents: fc.constant(comparesEvents),
    });
  });

  function isServed(type: TypeName): boolean {
    return [...generatorsOf(type).keys()].some((name) => names.has(name));
  }
}
