/**
 * Unions, intersections and differences of sets and sorted sets. The result is built in a temporary collection, so a
 * command that exceeds its work budget changes nothing.
 */
import { integerAt, isWord, putInt, reject, SYNTAX_ERROR, wordAt } from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { ABSENT, SET, SORTED_SET, SortedSet, type Members, type ValueType } from '../../store/index.js';
import type { Pausable } from '../../compute/index.js';
import { floatAt, integerFrom, READS, storesResult, storesUnion, UNORDERED } from './collections.js';
import type { CommandContext } from './command-context.js';
import { countedKeys, key, keysFrom, type CommandDefinition } from './command.js';
import { RankSet } from './rank-set.js';
import { putMembers } from './sets.js';
import { putRange } from './sorted-sets.js';

type Operation = 'union' | 'inter' | 'diff';
type Aggregate = 'sum' | 'min' | 'max' | 'count';

interface Source {
  readonly members: Members;
  weight: number;
}

/**
 * Called for each member of the result, with `members` positioned on that member. In a union, it may be called more
 * than once for the same member. Returning false stops the search.
 */
type Emit = (members: Members, score: number) => boolean | void;

const NEGATIVE_LIMIT = "ERR LIMIT can't be negative";

/** Opens the keys in `[firstAt, endAt)`. Commands on sorted sets accept sets too. */
function* openSources(
  c: CommandContext,
  firstAt: number,
  endAt: number,
  type: ValueType<Members>,
): Pausable<Source[]> {
  const sources: Source[] = [];
  const empty = c.create(SET);
  for (let at = firstAt; at < endAt; at++) {
    const members = c.find(at) ? c.openFound(at, c.state.found.type === SET.code ? SET : type) : empty;
    sources.push({ members, weight: 1 });
    if (c.shouldPause()) yield;
  }
  return sources;
}

/** The weighted score of the source's current member. NaN for infinity times 0. */
function scoreIn({ members, weight }: Source, aggregate: Aggregate): number {
  return weight * (members instanceof SortedSet && aggregate !== 'count' ? members.score : 1);
}

function aggregateOf(aggregate: Aggregate, a: number, b: number): number {
  if (aggregate === 'sum' || aggregate === 'count') return a + b || 0;
  return (aggregate === 'min' ? b < a : b > a) ? b : a;
}

/** Returns the ranks of the members of `first` that any of `others` has too. */
function* sharedRanks(c: CommandContext, first: Members, others: readonly Source[]): Pausable<RankSet> {
  const ranks = new RankSet(c.work, first.size, first.size);
  for (const { members: other } of others) {
    // Walking the smaller of the two keeps the work linear, however many sources there are.
    const walksFirst = first.charge <= other.charge;
    const [walked, searched] = walksFirst ? [first, other] : [other, first];
    for (let rank = 0; rank < walked.size; rank++) {
      walked.read(rank);
      if (!walksFirst || !ranks.has(rank)) {
        const found = searched.find(walked.bytes, walked.memberStart, walked.memberEnd);
        if (found !== ABSENT) ranks.add(walksFirst ? rank : found);
      }
      if (c.shouldPause()) yield;
    }
  }
  return ranks;
}

function* combine(
  c: CommandContext,
  operation: Operation,
  given: readonly Source[],
  aggregate: Aggregate,
  emit: Emit,
): Pausable<void> {
  // Redis adds scores in this order, from the smallest source to the largest. The order determines how the sum is
  // rounded.
  const sources = operation === 'diff' ? given : given.toSorted((a, b) => a.members.size - b.members.size);
  const others = operation === 'inter' ? sources.slice(1) : [];
  for (const source of operation === 'union' ? sources : sources.slice(0, 1)) {
    const { members } = source;
    const excluded = operation === 'diff' ? yield* sharedRanks(c, members, sources.slice(1)) : null;
    for (let rank = 0; rank < members.size; rank++) {
      members.read(rank);
      let score = scoreIn(source, aggregate) || 0;
      let isInResult = excluded === null || !excluded.has(rank);
      for (let i = 0; i < others.length && isInResult; i++) {
        const other = others[i] as Source;
        isInResult = other.members.find(members.bytes, members.memberStart, members.memberEnd) !== ABSENT;
        if (isInResult) score = aggregateOf(aggregate, score, scoreIn(other, aggregate));
        if (c.shouldPause()) yield;
        // A pause may invalidate the current member, so read it again. Do so even without a pause, because the work
        // charged to the command must not depend on where a replica pauses.
        members.read(rank);
      }
      if (isInResult && emit(members, score) === false) return;
      if (c.shouldPause()) yield;
    }
  }
}

function* putIntersectionSize(c: CommandContext, sources: readonly Source[], limit: number): Pausable<void> {
  let count = 0;
  yield* combine(c, 'inter', sources, 'sum', () => ++count !== limit);
  putInt(c.out, count);
}

// Sets.

function* runSets(c: CommandContext, operation: Operation, isStored: boolean): Pausable<void> {
  const sources = yield* openSources(c, isStored ? 2 : 1, c.args.count, SET);
  const result = c.create(SET);
  yield* combine(c, operation, sources, 'sum', ({ bytes, memberStart, memberEnd }) => {
    result.add(bytes, memberStart, memberEnd);
    c.onBuilt(result);
  });
  if (!isStored) return yield* putMembers(c, result) ?? [];
  c.saveAs(result, 1, EventName[`s${operation}store`]);
  putInt(c.out, result.size);
}

function* runSintercard(c: CommandContext): Pausable<void> {
  const { args } = c;
  const endAt = 2 + integerFrom(args, 1, 1, 'ERR numkeys should be greater than 0');
  if (endAt > args.count) reject("ERR Number of keys can't be greater than number of args");
  let limit = 0;
  for (let at = endAt; at < args.count; at += 2) {
    if (!isWord(args, at, 'limit') || at + 1 === args.count) reject(SYNTAX_ERROR);
    limit = integerFrom(args, at + 1, 0, NEGATIVE_LIMIT);
  }
  yield* putIntersectionSize(c, yield* openSources(c, 2, endAt, SET), limit);
}

// Sorted sets.

function* runSortedSets(
  c: CommandContext,
  operation: Operation,
  output: 'reply' | 'store' | 'count',
): Pausable<void> {
  const { args } = c;
  const firstAt = output === 'store' ? 3 : 2;
  const count = integerAt(args, firstAt - 1);
  if (count < 1) reject(`ERR at least 1 input key is needed for '${c.command.name}' command`);
  if (firstAt + count > args.count) reject(SYNTAX_ERROR);
  const sources = yield* openSources(c, firstAt, firstAt + count, SORTED_SET);
  const hasWeights = operation !== 'diff' && output !== 'count';
  let aggregate: Aggregate = 'sum';
  let hasScores = false;
  let limit = 0;
  for (let at = firstAt + count; at < args.count; at++) {
    const left = args.count - 1 - at;
    if (hasWeights && left >= count && isWord(args, at, 'weights')) {
      for (const source of sources) {
        source.weight = floatAt(args, ++at, 'ERR weight value is not a float', c);
        if (c.shouldPause()) yield;
      }
    } else if (hasWeights && left >= 1 && isWord(args, at, 'aggregate'))
      aggregate = wordAt(args, ++at, ['sum', 'min', 'max', 'count'] as const) ?? reject(SYNTAX_ERROR);
    else if (output === 'reply' && isWord(args, at, 'withscores')) hasScores = true;
    else if (output === 'count' && left >= 1 && isWord(args, at, 'limit'))
      limit = integerFrom(args, ++at, 0, NEGATIVE_LIMIT);
    else reject(SYNTAX_ERROR);
  }
  if (output === 'count') return yield* putIntersectionSize(c, sources, limit);
  const result = c.create(SORTED_SET);
  yield* combine(c, operation, sources, aggregate, ({ bytes, memberStart, memberEnd }, score) => {
    const rank = result.find(bytes, memberStart, memberEnd);
    result.set(
      rank,
      rank === ABSENT ? score : aggregateOf(aggregate, result.score, score),
      bytes,
      memberStart,
      memberEnd,
    );
    c.onBuilt(result);
  });
  if (output === 'reply') return yield* putRange(c, result, 0, result.size, false, hasScores) ?? [];
  c.saveAs(result, 1, EventName[`z${operation}store`]);
  putInt(c.out, result.size);
}

// Definitions.

const complexity = 'O(N log N) for N members in all sources';
const SETS = {
  ...READS,
  group: 'set',
  since: '1.0.0',
  arity: -2,
  keys: [keysFrom(1, 'RO access')],
  tips: UNORDERED,
  complexity,
} as const;
const STORED_SETS = {
  group: 'set',
  since: '1.0.0',
  arity: -3,
  flags: ['write', 'denyoom'],
  keys: [key(1, 'OW update'), keysFrom(2, 'RO access')],
  growth: storesResult,
  complexity,
} as const;
const COUNTED = {
  ...READS,
  group: 'sorted-set',
  since: '6.2.0',
  arity: -3,
  flags: ['readonly', 'movablekeys'],
  keys: [countedKeys(1, 'RO access')],
  complexity,
} as const;
const STORED_SORTED_SETS = {
  ...STORED_SETS,
  group: 'sorted-set',
  since: '2.0.0',
  arity: -4,
  flags: ['write', 'denyoom', 'movablekeys'],
  keys: [key(1, 'OW update'), countedKeys(2, 'RO access')],
} as const;

export const ALGEBRA_COMMANDS: readonly CommandDefinition[] = [
  {
    ...SETS,
    id: 280,
    name: 'sunion',
    summary: 'Get the union of sets',
    run: (c) => runSets(c, 'union', false),
  },
  {
    ...SETS,
    id: 281,
    name: 'sinter',
    summary: 'Get the intersection of sets',
    run: (c) => runSets(c, 'inter', false),
  },
  {
    ...SETS,
    id: 282,
    name: 'sdiff',
    summary: 'Get the difference between the first set and the other sets',
    run: (c) => runSets(c, 'diff', false),
  },
  {
    ...STORED_SETS,
    id: 283,
    name: 'sunionstore',
    growth: storesUnion,
    summary: 'Store the result of SUNION',
    run: (c) => runSets(c, 'union', true),
  },
  {
    ...STORED_SETS,
    id: 284,
    name: 'sinterstore',
    summary: 'Store the result of SINTER',
    run: (c) => runSets(c, 'inter', true),
  },
  {
    ...STORED_SETS,
    id: 285,
    name: 'sdiffstore',
    summary: 'Store the result of SDIFF',
    run: (c) => runSets(c, 'diff', true),
  },
  {
    ...COUNTED,
    id: 286,
    name: 'sintercard',
    group: 'set',
    since: '7.0.0',
    summary: 'Count the members in the intersection of sets',
    run: runSintercard,
  },
  {
    ...COUNTED,
    id: 330,
    name: 'zunion',
    summary: 'Get the union of sorted sets',
    run: (c) => runSortedSets(c, 'union', 'reply'),
  },
  {
    ...COUNTED,
    id: 331,
    name: 'zinter',
    summary: 'Get the intersection of sorted sets',
    run: (c) => runSortedSets(c, 'inter', 'reply'),
  },
  {
    ...COUNTED,
    id: 332,
    name: 'zdiff',
    summary: 'Get the difference between the first sorted set and the others',
    run: (c) => runSortedSets(c, 'diff', 'reply'),
  },
  {
    ...STORED_SORTED_SETS,
    id: 333,
    name: 'zunionstore',
    growth: storesUnion,
    summary: 'Store the result of ZUNION',
    run: (c) => runSortedSets(c, 'union', 'store'),
  },
  {
    ...STORED_SORTED_SETS,
    id: 334,
    name: 'zinterstore',
    summary: 'Store the result of ZINTER',
    run: (c) => runSortedSets(c, 'inter', 'store'),
  },
  {
    ...STORED_SORTED_SETS,
    id: 335,
    name: 'zdiffstore',
    since: '6.2.0',
    summary: 'Store the result of ZDIFF',
    run: (c) => runSortedSets(c, 'diff', 'store'),
  },
  {
    ...COUNTED,
    id: 336,
    name: 'zintercard',
    since: '7.0.0',
    summary: 'Count the members in the intersection of sorted sets',
    run: (c) => runSortedSets(c, 'inter', 'count'),
  },
];
