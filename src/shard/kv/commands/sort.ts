/**
 * SORT and SORT_RO. The keys that BY and GET read are treated like a script's undeclared keys
 * (docs/design/data.md#commands). Nothing is changed until all of them have been read.
 *
 * As in Redis, a pattern needs permission to read all keys, so the call doesn't carry its user's rules. The shard then can't
 * tell which keys that user may have placed, and the gateway adds that to the link. Outside a script, the shard records no
 * link, or a user who may only read could pin any keys to one shard. So the keys are placed after a split, and not before.
 */
import { ByteWriter, copyInto, EMPTY_BYTES, PlacementHint } from '../../../foundation/base/index.js';
import { KeyUse } from '../acl/index.js';
import {
  integerAt,
  isWord,
  KEY_BYTES_MAX,
  lengthOf,
  putArray,
  putInt,
  putNil,
  reject,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { UNKNOWN_USER } from '../state/used-keys.js';
import {
  ABSENT,
  HASH,
  List,
  LIST,
  SET,
  SORTED_SET,
  SortedSet,
  typeNameOf,
  type Members,
  type RecordView,
} from '../../store/index.js';
import { stepsForBytes, type Pausable, type WorkBudget } from '../../compute/index.js';
import { floatAt, parseShortFloat, putElement, replyCount, storesResult } from './collections.js';
import { KeysApartError, WrongShardError, type CommandContext } from './command-context.js';
import { key, keyAfter, Verdict, type AccessCheck, type CommandDefinition } from './command.js';
import { sortedIndexes } from './merge-sort.js';
import { checkReplyBytes } from './streamed-result.js';

const [STAR, MINUS, GREATER, OPEN_BRACE] = [0x2a, 0x2d, 0x3e, 0x7b];
const NOT_A_NUMBER = "ERR One or more scores can't be converted into double";
const OTHER_SHARD = 'ERR the keys that SORT reads for BY and GET must be in the same shard as its other keys';
const OPTION_STEPS = 20;
const ELEMENT_STEPS = 10;

// Options.

const WITH_ONE_VALUE = ['by', 'get', 'store'];

function nextOptionAt(args: Arguments, at: number): number {
  return at + (wordAt(args, at, WITH_ONE_VALUE) !== undefined ? 2 : isWord(args, at, 'limit') ? 3 : 1);
}

/** The index of the last STORE option's key, or `args.count`. */
function targetAt(args: Arguments): number {
  let found = args.count;
  for (let at = 2; at + 1 < args.count; at = nextOptionAt(args, at))
    if (isWord(args, at, 'store')) found = at + 1;
  return found;
}

/** The position of the argument's first `*` in `args.bytes`, or -1. A later one couldn't be part of a key. */
function starOf(args: Arguments, at: number): number {
  const end = Math.min(args.end(at), args.start(at) + KEY_BYTES_MAX + 1);
  for (let i = args.start(at); i < end; i++) if (args.bytes[i] === STAR) return i;
  return -1;
}

/** The index of the first BY or GET option that reads other keys, or 0. */
function firstLookupAt(args: Arguments): number {
  for (let at = 2; at + 1 < args.count; at = nextOptionAt(args, at)) {
    if (!isWord(args, at, 'by') && !isWord(args, at, 'get')) continue;
    // This function can't pause, so it assumes the worst of a huge command.
    if (args.start(at) - args.end(1) > KEY_BYTES_MAX || starOf(args, at + 1) >= 0) return at;
  }
  return 0;
}

/** As in Redis, a pattern needs permission to read all keys. */
const checkAccess: AccessCheck = (grant, args, budget) => {
  const { bytes } = args;
  if (!grant.allowsKey(KeyUse.read, bytes, args.start(1), args.end(1), budget)) return 1;
  const at = targetAt(args);
  if (at < args.count && !grant.allowsKey(KeyUse.write, bytes, args.start(at), args.end(at), budget))
    return at;
  const lookupAt = firstLookupAt(args);
  if (lookupAt === 0 || grant.allowsAllKeys(KeyUse.read)) return Verdict.allowed;
  return isWord(args, lookupAt, 'by') ? Verdict.sortByDenied : Verdict.sortGetDenied;
};

/** `prefix*suffix` or `prefix*suffix->field`, as positions in the arguments' bytes. */
interface KeyPattern {
  readonly start: number;
  readonly star: number;
  readonly keyEnd: number;
  readonly end: number;
}

type Pattern = KeyPattern | 'element' | 'nothing';

function patternOf({ args, work }: CommandContext, at: number): Pattern {
  const [start, star, end] = [args.start(at), starOf(args, at), args.end(at)];
  work.spend(Math.min(lengthOf(args, at), KEY_BYTES_MAX));
  if (star < 0) return isWord(args, at, '#') ? 'element' : 'nothing';
  for (let i = star + 1; i + 2 < end && i <= start + KEY_BYTES_MAX + 1; i++)
    if (args.bytes[i] === MINUS && args.bytes[i + 1] === GREATER) return { start, star, keyEnd: i, end };
  return { start, star, keyEnd: end, end };
}

// Weights.

function numberOf(c: CommandContext, { bytes, start, end }: RecordView): number {
  const short = parseShortFloat(bytes, start, end);
  if (!Number.isNaN(short)) return short;
  c.work.spend(stepsForBytes(end - start));
  return floatAt({ bytes, count: 1, start: () => start, end: () => end }, 0, NOT_A_NUMBER, c);
}

/** The memory of one weight, without its text. */
const WEIGHT_BYTES = 20;
const CHUNK_BYTES_MAX = 1024 * 1024;

/** What the elements are sorted by: a number, and then a text. The texts are copies, so they survive pauses. */
class Weights {
  private readonly numbers: Float64Array;
  /** For each text: its chunk, start and length. */
  private readonly spans: Int32Array;
  private readonly chunks: Uint8Array[] = [EMPTY_BYTES];
  private usedBytes = 0;

  constructor(
    private readonly work: WorkBudget,
    count: number,
  ) {
    work.spendHeap(WEIGHT_BYTES * count);
    work.check();
    this.numbers = new Float64Array(count);
    this.spans = new Int32Array(3 * count);
  }

  setNumber(index: number, number: number): void {
    this.numbers[index] = number;
  }

  setText(index: number, { bytes, start, end }: RecordView): void {
    const { chunks, spans, work } = this;
    const length = end - start;
    let chunk = chunks.at(-1) as Uint8Array;
    if (this.usedBytes + length > chunk.length) {
      const size = Math.max(length, Math.min(CHUNK_BYTES_MAX, 64 + 4 * chunk.length));
      work.spendHeap(size);
      work.check();
      chunks.push((chunk = new Uint8Array(size)));
      this.usedBytes = 0;
    }
    work.spend(stepsForBytes(length));
    copyInto(chunk, this.usedBytes, bytes, start, end);
    spans[3 * index] = chunks.length - 1;
    spans[3 * index + 1] = this.usedBytes;
    spans[3 * index + 2] = length;
    this.usedBytes += length;
  }

  compare(a: number, b: number): number {
    const { numbers, spans, chunks } = this;
    if (numbers[a] !== numbers[b]) return (numbers[a] as number) < (numbers[b] as number) ? -1 : 1;
    const aBytes = chunks[spans[3 * a] as number] as Uint8Array;
    const bBytes = chunks[spans[3 * b] as number] as Uint8Array;
    const aStart = spans[3 * a + 1] as number;
    const bStart = spans[3 * b + 1] as number;
    const aLength = spans[3 * a + 2] as number;
    const bLength = spans[3 * b + 2] as number;
    const length = Math.min(aLength, bLength);
    let same = 0;
    while (same < length && aBytes[aStart + same] === bBytes[bStart + same]) same++;
    this.work.spend(2 + (same >>> 2));
    return same === length
      ? aLength - bLength
      : (aBytes[aStart + same] as number) - (bBytes[bStart + same] as number);
  }
}

// Sorting.

/** One run of the command. As a `RecordView`, it is the value that `read` has found. */
class Sort implements RecordView {
  bytes: Uint8Array = EMPTY_BYTES;
  start = 0;
  end = 0;
  private isDescending = false;
  private isAlpha = false;
  private keepsOrder = false;
  private offset = 0;
  private limit = -1;
  private by: Pattern = 'element';
  private readonly gets: Pattern[] = [];
  /** 0 without STORE. */
  private targetAt = 0;
  private source!: List | Members;
  private hasOpenHash = false;
  /** The key that a pattern refers to. */
  private readonly name = new ByteWriter(64);

  constructor(private readonly c: CommandContext) {}

  *run(mayStore: boolean): Pausable<void> {
    const { c } = this;
    yield* this.readOptions(mayStore);
    const code = c.find(1) ? c.state.found.type : null;
    if (code === SET.code) this.source = c.openFound(1, SET);
    else if (code === SORTED_SET.code) this.source = c.openFound(1, SORTED_SET);
    else this.source = code === null ? c.create(LIST) : c.openFound(1, LIST);
    if (this.keepsOrder) this.by = 'element';
    if (this.keepsOrder && code === SET.code) {
      // A set has no order to keep or reverse. Redis sorts it if the result may be written.
      this.isAlpha = true;
      this.keepsOrder = this.targetAt === 0 && c.request.script === null;
      this.isDescending &&= !this.keepsOrder;
    }
    const patterns = code === null ? [] : [this.by, ...this.gets].filter((each) => typeof each !== 'string');
    const isLikeScript = patterns.length > 0 && c.request.script === null;
    if (isLikeScript) this.declareKeys();
    try {
      yield* this.addPrefixes(patterns);
      yield* this.putResult(this.keepsOrder ? null : yield* this.sortedOrder());
    } finally {
      if (isLikeScript) c.usedKeys.endScript(true, c.state.links, c.request.nowMs);
    }
  }

  private *readOptions(mayStore: boolean): Pausable<void> {
    const { c } = this;
    const { args } = c;
    for (let at = 2; at < args.count; at = nextOptionAt(args, at)) {
      if (nextOptionAt(args, at) > args.count) reject(SYNTAX_ERROR);
      if (isWord(args, at, 'asc')) this.isDescending = false;
      else if (isWord(args, at, 'desc')) this.isDescending = true;
      else if (isWord(args, at, 'alpha')) this.isAlpha = true;
      else if (isWord(args, at, 'limit')) {
        this.offset = Math.max(0, integerAt(args, at + 1));
        this.limit = integerAt(args, at + 2);
      } else if (isWord(args, at, 'by')) {
        this.by = patternOf(c, at + 1);
        this.keepsOrder ||= typeof this.by === 'string';
      } else if (isWord(args, at, 'get')) this.gets.push(patternOf(c, at + 1));
      else if (mayStore && isWord(args, at, 'store')) this.targetAt = at + 1;
      else reject(SYNTAX_ERROR);
      c.work.spend(OPTION_STEPS);
      if (c.shouldPause()) yield;
    }
    if (this.gets.length === 0) this.gets.push('element');
  }

  private get declaredAt(): number[] {
    return this.targetAt === 0 ? [1] : [1, this.targetAt];
  }

  private declareKeys(): void {
    const { args, usedKeys, state } = this.c;
    usedKeys.beginScript();
    for (const at of this.declaredAt)
      usedKeys.add(state.placements, state.database, args.bytes, args.start(at), args.end(at));
    usedKeys.runScript(state.placements, state.database, UNKNOWN_USER);
  }

  /** Lets one move bring the keys of all patterns. With a hash tag or without a prefix, the keys themselves tell more. */
  private *addPrefixes(patterns: readonly KeyPattern[]): Pausable<void> {
    const { args, usedKeys, state, work } = this.c;
    for (const { start, star, keyEnd } of patterns) {
      if (star > start && !args.bytes.subarray(start, keyEnd).includes(OPEN_BRACE))
        usedKeys.addPrefix(state.placements, state.database, args.bytes.subarray(start, star));
      work.spend(OPTION_STEPS + stepsForBytes(keyEnd - start));
      if (this.c.shouldPause()) yield;
    }
  }

  private *sortedOrder(): Pausable<Int32Array> {
    const { c, by } = this;
    const { size } = this.source;
    const weights = new Weights(c.work, size);
    for (let index = 0; index < size; index++) {
      const exists = this.read(index, by);
      if (!this.isAlpha) {
        if (exists) weights.setNumber(index, numberOf(c, this));
        if (by !== 'element') this.read(index, 'element');
        weights.setText(index, this);
      } else if (exists) weights.setText(index, this);
      else weights.setNumber(index, -1);
      if (c.shouldPause()) yield;
    }
    return yield* sortedIndexes(c, size, (a, b) =>
      this.isDescending ? weights.compare(b, a) : weights.compare(a, b),
    );
  }

  private *putResult(order: Int32Array | null): Pausable<void> {
    const { c, gets } = this;
    const { size } = this.source;
    const from = Math.min(size, this.offset);
    const to = this.limit < 0 ? size : Math.min(size, from + this.limit);
    this.closeHash();
    const result = this.targetAt === 0 ? null : c.create(LIST);
    if (result === null) putArray(c.out, replyCount(c, (to - from) * gets.length));
    for (let position = from; position < to; position++) {
      const index = order?.[position] ?? (this.isDescending ? size - 1 - position : position);
      for (const pattern of gets) {
        const exists = this.read(index, pattern);
        if (result !== null) {
          if (!exists) this.show(EMPTY_BYTES, 0, 0);
          result.insert(result.size, this.bytes, this.start, this.end);
          c.onBuilt(result);
        } else if (exists) putElement(c, this.bytes, this.start, this.end);
        else {
          checkReplyBytes(c, 1);
          putNil(c.out);
        }
        if (c.shouldPause()) yield;
      }
    }
    if (result === null) return;
    c.saveAs(result, this.targetAt, EventName.sortstore);
    putInt(c.out, result.size);
  }

  /** Finds a pattern's value for an element, and returns whether there is one. It is valid until the next call or pause. */
  private read(index: number, pattern: Pattern): boolean {
    const { source } = this;
    this.c.work.spend(ELEMENT_STEPS);
    if (source instanceof List) {
      const { bytes, start, end } = source.at(index);
      this.show(bytes, start, end);
    } else {
      if (source instanceof SortedSet) source.at(index);
      else source.read(index);
      this.show(source.bytes, source.memberStart, source.memberEnd);
    }
    return typeof pattern === 'string' ? pattern === 'element' : this.lookUp(pattern);
  }

  private lookUp({ start, star, keyEnd, end }: KeyPattern): boolean {
    const { c, name } = this;
    const { bytes } = c.args;
    if (keyEnd - start - 1 + this.end - this.start > KEY_BYTES_MAX) return false;
    name.reset();
    name.bytes(bytes, start, star);
    name.bytes(this.bytes, this.start, this.end);
    name.bytes(bytes, star + 1, keyEnd);
    if (!this.findKey()) return false;
    const { found } = c.state;
    if (typeNameOf(found.type) !== (keyEnd === end ? 'string' : 'hash')) return false;
    if (keyEnd === end) return this.show(c.foundValue, 0, c.foundLength);
    this.closeHash();
    const hash = c.openFound(0, HASH);
    this.hasOpenHash = true;
    return (
      hash.find(bytes, keyEnd + 2, end) !== ABSENT &&
      this.show(hash.valueBytes, hash.valueStart, hash.valueEnd)
    );
  }

  /** @throws KeysApartError */
  private findKey(): boolean {
    const { c, name } = this;
    try {
      return c.findKey(name.buffer, 0, name.length);
    } catch (error) {
      const isApart =
        error instanceof KeysApartError || (error instanceof WrongShardError && error.key !== null);
      if (!isApart || c.request.script !== null) throw error;
      const { args, usedKeys, state } = c;
      const hint = new PlacementHint();
      for (const at of this.declaredAt) hint.add(state.database, args.bytes, args.start(at), args.end(at));
      usedKeys.add(state.placements, state.database, name.buffer, 0, name.length);
      throw new KeysApartError(
        `${OTHER_SHARD}. ${hint.add(state.database, name.view()).text()}`,
        usedKeys.scriptLink(),
      );
    }
  }

  private closeHash(): void {
    if (this.hasOpenHash) this.c.closeLastCollection();
    this.hasOpenHash = false;
  }

  private show(bytes: Uint8Array, start: number, end: number): true {
    this.bytes = bytes;
    this.start = start;
    this.end = end;
    return true;
  }
}

const SORTS = {
  group: 'generic',
  arity: -2,
  categories: ['set', 'sortedset', 'list', 'dangerous'],
  complexity: 'O(N log N) for N elements',
  returnsValues: true,
  checkAccess,
  readsOtherKeys: (args: Arguments) => firstLookupAt(args) !== 0,
} as const;

export const SORT_COMMANDS: readonly CommandDefinition[] = [
  {
    ...SORTS,
    id: 620,
    name: 'sort',
    flags: ['write', 'denyoom', 'movablekeys'],
    keys: [key(1, 'RO access'), keyAfter('STORE', 2, 'OW update', targetAt)],
    since: '1.0.0',
    summary: 'Sort the elements of a list, set or sorted set, and get or store them',
    isTaking: (args) => targetAt(args) === args.count,
    growth: storesResult,
    run: (c) => new Sort(c).run(true),
  },
  {
    ...SORTS,
    id: 621,
    name: 'sort_ro',
    flags: ['readonly', 'movablekeys'],
    keys: [key(1, 'RO access')],
    since: '7.0.0',
    summary: 'The read-only form of SORT',
    run: (c) => new Sort(c).run(false),
  },
];
