/** Geospatial commands. They work on sorted sets whose scores are positions (types/geometry.ts). */
import {
  integerAt,
  isWord,
  putArray,
  putDouble,
  putInt,
  putNil,
  putNullArray,
  putString,
  reject,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import {
  ABSENT,
  boxAround,
  circleAround,
  DISTANCE_STEPS,
  geohashOf,
  isInBounds,
  LATITUDE_MAX,
  LONGITUDE_MAX,
  metersBetween,
  pointOf,
  Polygon,
  scoreOf,
  scoreRangesOf,
  SORTED_SET,
  type Area,
  type Point,
  type SortedSet,
} from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import {
  addsElements,
  findArgument,
  floatAt,
  putMember,
  READS,
  replyCount,
  storesResult,
} from './collections.js';
import type { CommandContext } from './command-context.js';
import { key, keyAfter, type CommandDefinition, type KeySpec } from './command.js';
import { sortedIndexes } from './merge-sort.js';
import { checkReplyBytes } from './streamed-result.js';

/** The cost of converting between a point and a score. */
const POINT_STEPS = 15;
const PRINT_STEPS = 60;
const OPTION_STEPS = 20;
/** The cost of working out which scores to search. */
const SEARCH_STEPS = 500;
/** The memory that remembers one member that a search has found. */
const MATCH_BYTES = 24;

// Arguments and replies.

const UNITS = ['m', 'km', 'ft', 'mi'] as const;
const METERS = { m: 1, km: 1000, ft: 0.3048, mi: 1609.34 } as const;

function unitMetersAt(args: Arguments, at: number): number {
  return METERS[wordAt(args, at, UNITS) ?? reject('ERR unsupported unit provided. please use M, KM, FT, MI')];
}

/** Like C's `%f`. */
function formatDegrees(degrees: number): string {
  if (degrees < 0 || Object.is(degrees, -0)) return `-${formatDegrees(-degrees)}`;
  if (degrees === Infinity) return 'inf';
  return degrees < 1e21 ? degrees.toFixed(6) : `${BigInt(degrees)}.000000`;
}

function pointAt(c: CommandContext, at: number): Point {
  const longitude = floatAt(c.args, at, undefined, c);
  const latitude = floatAt(c.args, at + 1, undefined, c);
  c.work.spend(POINT_STEPS);
  if (Math.abs(longitude) > LONGITUDE_MAX || Math.abs(latitude) > LATITUDE_MAX)
    reject(`ERR invalid longitude,latitude pair ${formatDegrees(longitude)},${formatDegrees(latitude)}`);
  return { longitude, latitude };
}

function pointOfMember(c: CommandContext, zset: SortedSet, at: number): Point | null {
  c.work.spend(POINT_STEPS);
  return findArgument(c, zset, at) === ABSENT ? null : pointOf(zset.score);
}

/** Call it before appending a number or a geohash. */
function beginNumber(c: CommandContext): void {
  c.work.spend(PRINT_STEPS);
  replyCount(c, ++c.command.replyElements);
  checkReplyBytes(c);
}

function putPoint(c: CommandContext, { longitude, latitude }: Point): void {
  putArray(c.out, 2);
  for (const degrees of [longitude, latitude]) {
    beginNumber(c);
    putDouble(c.out, degrees);
  }
}

function putDistance(c: CommandContext, distance: number): void {
  beginNumber(c);
  putString(c.out, distance.toFixed(4));
}

// Single members.

const ADD_OPTIONS = ['nx', 'xx', 'ch'] as const;
/** Each option's bit in `c.command.options`. The higher bits hold the argument index of the first longitude. */
const Add = { nx: 1, xx: 2, ch: 4 } as const;
const ADD_BITS = 3;

function runGeoadd(c: CommandContext): RemainingWork {
  const { args } = c;
  let options = 0;
  let firstAt = 2;
  for (let word; firstAt < args.count && (word = wordAt(args, firstAt, ADD_OPTIONS)) !== undefined; firstAt++)
    options |= Add[word];
  const count = (args.count - firstAt) / 3;
  if (count === 0 || !Number.isInteger(count) || (options & Add.nx && options & Add.xx)) reject(SYNTAX_ERROR);
  c.command.options = (firstAt << ADD_BITS) | options;
  return c.repeat(count, 0, count, checkPoint, addPoints);
}

function checkPoint(c: CommandContext, _count: number, i: number): void {
  pointAt(c, (c.command.options >>> ADD_BITS) + 3 * i);
}

function addPoints(c: CommandContext, count: number): RemainingWork {
  return c.repeat(c.open(1, SORTED_SET), 0, count, addPoint, finishAdd);
}

function addPoint(c: CommandContext, zset: SortedSet, i: number): void {
  const { args } = c;
  const { options } = c.command;
  const at = (options >>> ADD_BITS) + 3 * i;
  const score = scoreOf(pointAt(c, at));
  const rank = findArgument(c, zset, at + 2);
  if (rank === ABSENT ? options & Add.xx : options & Add.nx || score === zset.score) return;
  zset.set(rank, score, args.bytes, args.start(at + 2), args.end(at + 2));
  if (rank === ABSENT || options & Add.ch) c.command.count++;
}

function finishAdd(c: CommandContext, zset: SortedSet): void {
  c.save(zset, EventName.zadd);
  putInt(c.out, c.command.count);
}

function putEachMember(c: CommandContext, put: typeof putPosition): RemainingWork {
  const zset = c.open(1, SORTED_SET);
  putArray(c.out, c.args.count - 2);
  return c.repeat(zset, 2, c.args.count, put, () => undefined);
}

function putPosition(c: CommandContext, zset: SortedSet, at: number): void {
  const point = pointOfMember(c, zset, at);
  if (point === null) putNullArray(c.out);
  else putPoint(c, point);
}

function putGeohash(c: CommandContext, zset: SortedSet, at: number): void {
  const point = pointOfMember(c, zset, at);
  if (point === null) return putNil(c.out);
  beginNumber(c);
  putString(c.out, geohashOf(point));
}

function runGeodist(c: CommandContext): void {
  const { args } = c;
  if (args.count > 5) reject(SYNTAX_ERROR);
  const unitMeters = args.count === 5 ? unitMetersAt(args, 4) : 1;
  const zset = c.open(1, SORTED_SET);
  const [from, to] = [pointOfMember(c, zset, 2), pointOfMember(c, zset, 3)];
  if (from === null || to === null) return putNil(c.out);
  c.work.spend(DISTANCE_STEPS);
  putDistance(c, metersBetween(from, to) / unitMeters);
}

// Searches.

/** Where the options of GEORADIUS and GEORADIUSBYMEMBER start. */
const OPTIONS_AT = { fromlonlat: 6, frommember: 5 } as const;
type Origin = keyof typeof OPTIONS_AT;
const SWITCHES = ['withdist', 'withhash', 'withcoord', 'any'] as const;
const STORE_OPTIONS = ['store', 'storedist'] as const;

/** One run of a search command. */
class Search {
  private readonly zset: SortedSet;
  private origin: Origin | 'bypolygon' | null = null;
  private center: Point = { longitude: 0, latitude: 0 };
  private shape: 'byradius' | 'bybox' | 'bypolygon' | null = null;
  private areaAround: ((center: Point) => Area) | null = null;
  private unitMeters = 1;
  private readonly has = { withdist: false, withhash: false, withcoord: false, any: false };
  /** 1 for the nearest first, -1 for the farthest first, and 0 for any order. */
  private direction = 0;
  private countMax = Infinity;
  /** 0 if the result is the reply. */
  private targetAt = 0;
  private storesDistances = false;
  // The members that were found.
  private readonly indexes: number[] = [];
  private readonly meters: number[] = [];

  constructor(
    private readonly c: CommandContext,
    private readonly keyAt: number,
  ) {
    this.zset = c.open(keyAt, SORTED_SET);
  }

  *runGeoradius(origin: Origin, mayStore: boolean): Pausable<void> {
    const { c } = this;
    const { args } = c;
    const radiusAt = this.readOrigin(origin, 2);
    if (origin === 'fromlonlat' || this.zset.exists) this.readRadius(radiusAt);
    for (let at: number = OPTIONS_AT[origin]; at < args.count;) {
      if (mayStore && at + 1 < args.count && wordAt(args, at, STORE_OPTIONS) !== undefined) {
        this.storesDistances = isWord(args, at++, 'storedist');
        this.targetAt = at++;
      } else at = this.readCommonOption(at);
      c.work.spend(OPTION_STEPS);
      if (c.shouldPause()) yield;
    }
    this.checkStore('STORE option in GEORADIUS');
    yield* this.finish(EventName.georadiusstore);
  }

  *runGeosearch(): Pausable<void> {
    const { c } = this;
    const { args } = c;
    this.targetAt = this.keyAt - 1;
    let at = this.keyAt + 1;
    // An option may be repeated, but not combined with its alternatives.
    const isAt = (word: string, valueCount: number, chosen: string | null): boolean =>
      isWord(args, at, word) && at + valueCount < args.count && (chosen ?? word) === word;
    while (at < args.count) {
      if (isAt('frommember', 1, this.origin)) at = this.readOrigin('frommember', at + 1);
      else if (isAt('fromlonlat', 2, this.origin)) at = this.readOrigin('fromlonlat', at + 1);
      else if (isAt('byradius', 2, this.shape)) at = this.readRadius(at + 1);
      else if (isAt('bybox', 3, this.shape)) at = this.readBox(at + 1);
      else if (isAt('bypolygon', 2, this.shape ?? this.origin)) at = yield* this.readPolygon(at + 1);
      else if (this.targetAt !== 0 && isWord(args, at, 'storedist')) {
        this.storesDistances = true;
        at++;
      } else at = this.readCommonOption(at);
      c.work.spend(OPTION_STEPS);
      if (c.shouldPause()) yield;
    }
    this.checkStore('GEOSEARCHSTORE');
    if (this.origin === null)
      reject(`ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for ${c.command.name}`);
    if (this.shape === null)
      reject(`ERR exactly one of BYRADIUS and BYBOX can be specified for ${c.command.name}`);
    yield* this.finish(EventName.geosearchstore);
  }

  // Each of these methods returns the index after the arguments that it has read.

  private readOrigin(origin: Origin, at: number): number {
    const { c, zset } = this;
    this.origin = origin;
    if (origin === 'fromlonlat') this.center = pointAt(c, at++);
    else if (zset.exists)
      this.center = pointOfMember(c, zset, at) ?? reject('ERR could not decode requested zset member');
    return at + 1;
  }

  private readRadius(at: number): number {
    const { c } = this;
    const radius = floatAt(c.args, at, 'ERR need numeric radius', c);
    if (radius < 0) reject('ERR radius cannot be negative');
    this.unitMeters = unitMetersAt(c.args, at + 1);
    this.shape = 'byradius';
    this.areaAround = (center) => circleAround(center, radius * this.unitMeters);
    return at + 2;
  }

  private readBox(at: number): number {
    const { c } = this;
    const width = floatAt(c.args, at, 'ERR need numeric width', c);
    const height = floatAt(c.args, at + 1, 'ERR need numeric height', c);
    if (width < 0 || height < 0) reject('ERR height or width cannot be negative');
    this.unitMeters = unitMetersAt(c.args, at + 2);
    this.shape = 'bybox';
    this.areaAround = (center) => boxAround(center, width * this.unitMeters, height * this.unitMeters);
    return at + 3;
  }

  private *readPolygon(countAt: number): Pausable<number> {
    const { c } = this;
    const count = integerAt(c.args, countAt, 'ERR invalid number of vertices');
    const endAt = countAt + 1 + 2 * count;
    if (count < 3 || endAt > c.args.count) reject('ERR GEOSEARCH BYPOLYGON must have at least 3 vertices');
    const polygon = new Polygon();
    for (let at = countAt + 1; at < endAt; at += 2) {
      polygon.add(pointAt(c, at));
      c.work.spend(DISTANCE_STEPS);
      if (c.shouldPause()) yield;
    }
    this.origin = this.shape = 'bypolygon';
    this.areaAround = () => polygon;
    return endAt;
  }

  private readCommonOption(at: number): number {
    const { args } = this.c;
    if (isWord(args, at, 'asc')) this.direction = 1;
    else if (isWord(args, at, 'desc')) this.direction = -1;
    else if (isWord(args, at, 'count') && at + 1 < args.count) {
      this.countMax = integerAt(args, ++at);
      if (this.countMax <= 0) reject('ERR COUNT must be > 0');
    } else this.has[wordAt(args, at, SWITCHES) ?? reject(SYNTAX_ERROR)] = true;
    return at + 1;
  }

  /** How many things the reply tells about each member. */
  private get detailCount(): number {
    return Number(this.has.withdist) + Number(this.has.withhash) + Number(this.has.withcoord);
  }

  private checkStore(subject: string): void {
    if (this.targetAt !== 0 && this.detailCount > 0)
      reject(`ERR ${subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options`);
  }

  private *finish(event: EventName): Pausable<void> {
    const { c, zset, meters, has, countMax } = this;
    if (has.any && countMax === Infinity) reject('ERR the ANY argument requires COUNT argument');
    if (this.areaAround !== null) yield* this.find(this.areaAround(this.center));
    const direction = this.direction || Number(countMax < Infinity && !has.any);
    const compare = (a: number, b: number): number =>
      direction * ((meters[a] as number) - (meters[b] as number));
    const order = direction === 0 ? null : yield* sortedIndexes(c, meters.length, compare);
    const count = Math.min(meters.length, countMax);
    const result = this.targetAt === 0 ? null : c.create(SORTED_SET);
    if (result === null) putArray(c.out, count);
    for (let position = 0; position < count; position++) {
      const match = order?.[position] ?? position;
      const distance = (meters[match] as number) / this.unitMeters;
      zset.at(this.indexes[match] as number);
      if (result === null) this.putMatch(distance);
      else {
        const { bytes, memberStart, memberEnd } = zset;
        const score = this.storesDistances ? distance : zset.score;
        result.set(result.find(bytes, memberStart, memberEnd), score, bytes, memberStart, memberEnd);
        c.onBuilt(result);
      }
      if (c.shouldPause()) yield;
    }
    if (result === null) return;
    c.saveAs(result, this.targetAt, event);
    putInt(c.out, count);
  }

  private *find(area: Area): Pausable<void> {
    const { c, zset } = this;
    c.work.spend(SEARCH_STEPS);
    for (const [from, to] of scoreRangesOf(area)) {
      for (
        let index = zset.indexOfScore(from, false), end = zset.indexOfScore(to, false);
        index < end;
        index++
      ) {
        zset.at(index);
        const point = pointOf(zset.score);
        const isNear = isInBounds(area.bounds, point);
        c.work.spend(POINT_STEPS + (isNear ? area.steps : 0));
        const meters = isNear ? area.metersTo(point) : -1;
        if (meters >= 0) {
          c.work.spendHeap(MATCH_BYTES);
          this.indexes.push(index);
          if (this.meters.push(meters) === this.countMax && this.has.any) return;
        }
        if (c.shouldPause()) yield;
      }
    }
  }

  private putMatch(distance: number): void {
    const { c, zset, has, detailCount } = this;
    if (detailCount > 0) putArray(c.out, 1 + detailCount);
    putMember(c, zset);
    if (has.withdist) putDistance(c, distance);
    if (has.withhash) {
      beginNumber(c);
      putInt(c.out, BigInt(Math.trunc(zset.score)));
    }
    if (has.withcoord) putPoint(c, pointOf(zset.score));
  }
}

// Definitions.

const LOOKUP = { ...READS, group: 'geo', since: '3.2.0', complexity: 'O(log N) for each member' } as const;
const SEARCH = { ...LOOKUP, complexity: 'O(log N + M log M) for M members near the area' } as const;

/** The fields of GEORADIUS or GEORADIUSBYMEMBER. Only the last STORE or STOREDIST option counts. */
function storingRadius(origin: Origin): Omit<CommandDefinition, 'id' | 'name' | 'summary'> {
  const optionsAt = OPTIONS_AT[origin];
  const targetAt = (args: Arguments): number => {
    let found = args.count;
    for (let at: number = optionsAt; at + 1 < args.count; at++)
      if (wordAt(args, at, STORE_OPTIONS) !== undefined) found = ++at;
    return found;
  };
  const specOf = (word: string): KeySpec =>
    keyAfter(word.toUpperCase(), optionsAt, 'OW update', (args) => {
      const at = targetAt(args);
      return isWord(args, at - 1, word) ? at : args.count;
    });
  return {
    ...SEARCH,
    arity: -optionsAt,
    flags: ['write', 'denyoom', 'movablekeys'],
    keys: [...READS.keys, ...STORE_OPTIONS.map(specOf)],
    isTaking: (args) => targetAt(args) === args.count,
    growth: storesResult,
    run: (c) => new Search(c, 1).runGeoradius(origin, true),
  };
}

export const GEO_COMMANDS: readonly CommandDefinition[] = [
  {
    id: 610,
    name: 'geoadd',
    group: 'geo',
    since: '3.2.0',
    arity: -5,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'RW update')],
    complexity: LOOKUP.complexity,
    summary: 'Add members with positions to a sorted set, or move them',
    growth: addsElements(SORTED_SET, 2, 3),
    run: runGeoadd,
  },
  {
    ...LOOKUP,
    id: 611,
    name: 'geopos',
    arity: -2,
    summary: 'Get the longitudes and latitudes of members',
    run: (c) => putEachMember(c, putPosition),
  },
  {
    ...LOOKUP,
    id: 612,
    name: 'geohash',
    arity: -2,
    summary: 'Get the positions of members as geohash strings',
    run: (c) => putEachMember(c, putGeohash),
  },
  {
    ...LOOKUP,
    id: 613,
    name: 'geodist',
    arity: -4,
    summary: 'Get the distance between two members',
    run: runGeodist,
  },
  {
    ...SEARCH,
    id: 614,
    name: 'geosearch',
    arity: -7,
    since: '6.2.0',
    summary: 'Find the members in a circle, box or polygon',
    run: (c) => new Search(c, 1).runGeosearch(),
  },
  {
    id: 615,
    name: 'geosearchstore',
    group: 'geo',
    since: '6.2.0',
    arity: -8,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'OW update'), key(2, 'RO access')],
    complexity: SEARCH.complexity,
    summary: 'Store the result of GEOSEARCH',
    growth: storesResult,
    run: (c) => new Search(c, 2).runGeosearch(),
  },
  {
    ...storingRadius('fromlonlat'),
    id: 616,
    name: 'georadius',
    summary: 'Get or store the members near a position',
  },
  {
    ...storingRadius('frommember'),
    id: 617,
    name: 'georadiusbymember',
    summary: 'Get or store the members near a member',
  },
  {
    ...SEARCH,
    id: 618,
    name: 'georadius_ro',
    arity: -6,
    since: '3.2.10',
    summary: 'The read-only form of GEORADIUS',
    run: (c) => new Search(c, 1).runGeoradius('fromlonlat', false),
  },
  {
    ...SEARCH,
    id: 619,
    name: 'georadiusbymember_ro',
    arity: -5,
    since: '3.2.10',
    summary: 'The read-only form of GEORADIUSBYMEMBER',
    run: (c) => new Search(c, 1).runGeoradius('frommember', false),
  },
];
