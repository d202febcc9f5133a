/** `cache.sortedSet(key)`: the methods for a Redis sorted set. */
import type { DecodedReply } from '../../foundation/cache-codec/index.js';
import { invalidArgument, readChoice, readFlag, readInteger } from '../arguments.js';
import type { CallOptions, ReadOptions } from '../client-options.js';
import {
  inPairs,
  itemsOf,
  nonEmpty,
  numberOf,
  orMissing,
  pairOf,
  readIndex,
  type CollectionKey,
  type PublicPart,
  type ElementScanOptions,
  type WaitOptions,
} from './collection-key.js';

/** A member of a sorted set with its score. */
export interface ScoredMember<T> {
  readonly member: T;
  readonly score: number;
}

/** A number is an inclusive bound, and may be infinite. A string such as `'(5'` is an exclusive bound. */
export type ScoreBound = number | `(${number}`;

/** The options of `SortedSet.add`. */
export interface ScoreOptions extends CallOptions {
  /**
   * Restricts which members are written. With `'greater'` or `'less'`, an existing member is updated only if the new
   * score is greater or less than its current score. New members are still added.
   */
  readonly only?: 'absent' | 'present' | 'greater' | 'less';
}

/** The options of `SortedSet.rank` and `SortedSet.range`. */
export interface RankOptions extends ReadOptions {
  /** Orders from the highest score to the lowest. */
  readonly reverse?: boolean;
}

/** The options of `SortedSet.rangeByScore`. */
export interface ScoreRangeOptions extends RankOptions {
  /** How many members to skip. */
  readonly offset?: number;
  /** The maximum number of members to return. Default: all. */
  readonly limit?: number;
}

const CONDITIONS = { absent: 'NX', present: 'XX', greater: 'GT', less: 'LT' } as const;

type PopOptions = WaitOptions & { readonly count?: number };

/**
 * Members are ordered by score, then by their bytes. Rank 0 is the first, and -1 is the last. A missing key acts as an
 * empty set.
 *
 * @interface
 */
export type SortedSet<T> = PublicPart<SortedSetMethods<T>>;

export class SortedSetMethods<T> {
  constructor(private readonly at: CollectionKey<T>) {}

  /** ZADD. Adds members, or changes their scores. Returns the number of new members. */
  add(members: readonly ScoredMember<T>[], options?: ScoreOptions): Promise<number> {
    const { at } = this;
    const only = options?.only;
    return at.write({
      method: 'sortedSet.add',
      options,
      ownOptions: ['only'],
      words: () => [
        'ZADD',
        at.key,
        ...(only === undefined
          ? []
          : [CONDITIONS[readChoice('only', only, ['absent', 'present', 'greater', 'less'])]]),
        ...nonEmpty('members', members).flatMap((item, i) => [
          readScore(`members[${i}].score`, item?.score),
          at.encode(`members[${i}].member`, item.member),
        ]),
      ],
      result: numberOf,
    });
  }

  /** ZINCRBY. Adds `delta` (default 1). A missing member starts at 0. Returns the new score. */
  increment(member: T, delta = 1, options?: CallOptions): Promise<number> {
    const { at } = this;
    return at.write({
      method: 'sortedSet.increment',
      options,
      words: () => ['ZINCRBY', at.key, readScore('delta', delta), at.encode('member', member)],
      result: numberOf,
    });
  }

  /** ZREM. Returns how many of the members existed. */
  remove(members: readonly T[], options?: CallOptions): Promise<number> {
    const { at } = this;
    return at.write({
      method: 'sortedSet.remove',
      options,
      words: () => ['ZREM', at.key, ...at.encodeAll('members', members)],
      result: numberOf,
    });
  }

  /** ZREMRANGEBYSCORE. Returns how many members were removed. */
  removeByScore(min: ScoreBound, max: ScoreBound, options?: CallOptions): Promise<number> {
    const { at } = this;
    return at.write({
      method: 'sortedSet.removeByScore',
      options,
      words: () => ['ZREMRANGEBYSCORE', at.key, min, max],
      result: numberOf,
    });
  }

  /**
   * ZPOPMIN, or BZPOPMIN with `wait`. Removes and returns the member with the lowest score, or up to `count` members.
   */
  popMin(options: WaitOptions & { readonly count: number }): Promise<ScoredMember<T>[]>;
  /** Removes and returns the member with the lowest score, or undefined if there is none. */
  popMin(options?: WaitOptions): Promise<ScoredMember<T> | undefined>;
  popMin(options?: PopOptions): Promise<ScoredMember<T>[] | ScoredMember<T> | undefined> {
    return this.pop('sortedSet.popMin', 'ZPOPMIN', options);
  }

  /**
   * ZPOPMAX, or BZPOPMAX with `wait`. Removes and returns the member with the highest score, or up to `count` members.
   */
  popMax(options: WaitOptions & { readonly count: number }): Promise<ScoredMember<T>[]>;
  /** Removes and returns the member with the highest score, or undefined if there is none. */
  popMax(options?: WaitOptions): Promise<ScoredMember<T> | undefined>;
  popMax(options?: PopOptions): Promise<ScoredMember<T>[] | ScoredMember<T> | undefined> {
    return this.pop('sortedSet.popMax', 'ZPOPMAX', options);
  }

  /** ZSCORE. Returns undefined for a missing member. */
  score(member: T, options?: ReadOptions): Promise<number | undefined> {
    const { at } = this;
    return at.read({
      method: 'sortedSet.score',
      options,
      words: () => ['ZSCORE', at.key, at.encode('member', member)],
      result: (reply) => orMissing(reply, numberOf),
    });
  }

  /** ZRANK. Returns undefined for a missing member. */
  rank(member: T, options?: RankOptions): Promise<number | undefined> {
    const { at } = this;
    return at.read({
      method: 'sortedSet.rank',
      options,
      ownOptions: ['reverse'],
      words: () => [isReverse(options) ? 'ZREVRANK' : 'ZRANK', at.key, at.encode('member', member)],
      result: (reply) => orMissing(reply, numberOf),
    });
  }

  /** ZRANGE. Returns the members from rank `start` (default 0) through `stop` (default -1, the last). */
  range(start = 0, stop = -1, options?: RankOptions): Promise<ScoredMember<T>[]> {
    const { at } = this;
    return at.read({
      method: 'sortedSet.range',
      options,
      ownOptions: ['reverse'],
      words: () => [
        'ZRANGE',
        at.key,
        readIndex('start', start),
        readIndex('stop', stop),
        ...(isReverse(options) ? ['REV'] : []),
        'WITHSCORES',
      ],
      result: this.membersOf,
    });
  }

  /** ZRANGE BYSCORE. `min` is the lower bound, even with `reverse`. */
  rangeByScore(min: ScoreBound, max: ScoreBound, options?: ScoreRangeOptions): Promise<ScoredMember<T>[]> {
    const { at } = this;
    return at.read({
      method: 'sortedSet.rangeByScore',
      options,
      ownOptions: ['reverse', 'offset', 'limit'],
      words: () => [
        'ZRANGE',
        at.key,
        ...(isReverse(options) ? [max, min, 'REV'] : [min, max]),
        'BYSCORE',
        'WITHSCORES',
        'LIMIT',
        readInteger('offset', options?.offset ?? 0, 0),
        options?.limit === undefined ? -1 : readInteger('limit', options.limit, 1),
      ],
      result: this.membersOf,
    });
  }

  /** ZCOUNT. Returns the number of members with a score from `min` to `max`. */
  countByScore(min: ScoreBound, max: ScoreBound, options?: ReadOptions): Promise<number> {
    const { at } = this;
    return at.read({
      method: 'sortedSet.countByScore',
      options,
      words: () => ['ZCOUNT', at.key, min, max],
      result: numberOf,
    });
  }

  /** ZCARD. Returns the number of members. */
  size(options?: ReadOptions): Promise<number> {
    const { at } = this;
    return at.read({ method: 'sortedSet.size', options, words: () => ['ZCARD', at.key], result: numberOf });
  }

  /**
   * ZSCAN. Yields every member that exists during the whole scan, in no particular order. `deadline` applies to each
   * page.
   */
  scan(options?: ElementScanOptions): AsyncIterable<ScoredMember<T>> {
    return this.at.scan('sortedSet.scan', 'ZSCAN', options, (page) => inPairs(page).map(this.memberOf));
  }

  private pop(
    method: string,
    name: string,
    options?: PopOptions,
  ): Promise<ScoredMember<T>[] | ScoredMember<T> | undefined> {
    const { at } = this;
    const count = options?.count;
    if (options?.wait !== undefined) {
      return at.wait<ScoredMember<T>[] | ScoredMember<T> | undefined>({
        method,
        options,
        ownOptions: ['count'],
        words: (waitMs) =>
          count === undefined
            ? [`B${name}`, at.key, waitMs / 1000]
            : [
                'BZMPOP',
                waitMs / 1000,
                1,
                at.key,
                name.slice('ZPOP'.length),
                'COUNT',
                readInteger('count', count, 1),
              ],
        // The reply starts with the key.
        result: (reply) => {
          const items = itemsOf(reply).slice(1);
          return count === undefined
            ? inPairs({ type: 'array', items }).map(this.memberOf)[0]
            : items.flatMap(this.membersOf);
        },
      });
    }
    return at.write({
      method,
      options,
      ownOptions: ['count', 'wait'],
      words: () => [name, at.key, readInteger('count', count ?? 1, 0)],
      result: (reply) => (count === undefined ? this.membersOf(reply)[0] : this.membersOf(reply)),
    });
  }

  private readonly memberOf = ([member, score]: [DecodedReply, DecodedReply]): ScoredMember<T> => ({
    member: this.at.elementOf(member),
    score: numberOf(score),
  });

  private readonly membersOf = (reply: DecodedReply): ScoredMember<T>[] =>
    itemsOf(reply).map(pairOf).map(this.memberOf);
}

function isReverse(options: RankOptions | undefined): boolean {
  return readFlag('reverse', options?.reverse, false);
}

/** Accepts only numbers, because the server could mistake a string for a ZADD option. */
function readScore(name: string, given: unknown): number {
  if (typeof given === 'number' && !Number.isNaN(given)) return given;
  throw invalidArgument(name, given, 'a number');
}
