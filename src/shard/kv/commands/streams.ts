/** Commands on the entries of streams. XREAD runs here in its non-blocking form, as it does in a transaction. */
import {
  hasWord,
  integerAt,
  isWord,
  KvError,
  lengthOf,
  putArray,
  putError,
  putErrorText,
  putInt,
  putNil,
  putNullArray,
  putOk,
  putTable,
  reject,
  rejectOverLimit,
  RESULT_BYTES_MAX,
  SYNTAX_ERROR,
  wordAt,
  wrongArityText,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import {
  BLOCK_ENTRIES_MAX,
  chargeOfRecord,
  NUMBER_BYTES_MAX,
  STREAM,
  StreamId,
  type Stream,
} from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import { INSPECTS, putArgument, RANDOM, READS, REMOVES } from './collections.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';
import {
  addToStream,
  beginCounted,
  boundAt,
  checkIds,
  findStream,
  ID_ARGUMENT_BYTES_MAX,
  idAt,
  INVALID_ID,
  putEntries,
  putId,
  readOptionsOf,
  setCount,
  STREAM_DOCS,
  streamKeys,
  streamTimeMs,
  waitOfXread,
  xreadIdAt,
} from './stream-arguments.js';
import { allOrNothing, nameAt } from './stream-groups.js';
import {
  chargeOfMessage,
  checkName,
  digestOfFields,
  findByShortDigest,
  MESSAGE_STEPS,
} from './stream-idempotence.js';
import { POLICIES, trimAcknowledged, trimWithReferences, type Policy } from './stream-references.js';

/** The most entries that trimming with `~` removes without LIMIT. */
const TRIM_LIMIT_DEFAULT = 100 * BLOCK_ENTRIES_MAX;
/** Maximum cost of finding an entry and removing it from the middle of a page. */
const DELETE_STEPS = 1200;
/**
 * The maximum size of an entry. A larger entry wouldn't fit into a reply, so a consumer group could never get past it.
 */
export const ENTRY_BYTES_MAX = RESULT_BYTES_MAX - 1024 * 1024;
const STAR = 0x2a;
const DASH = 0x2d;

// Adding and trimming.

/** The arguments of XADD and XTRIM. All calls that don't pause share one object. */
class AddOptions {
  strategy: 'none' | 'maxlen' | 'minid' = 'none';
  lengthMax = 0;
  readonly minId = new StreamId();
  isApproximate = false;
  /** Maximum number of entries to trim. 0 means no limit, and -1 means that LIMIT wasn't given. */
  limit = -1;
  createsStream = true;
  /** Which parts of `id` the client specified. */
  given: 'nothing' | 'ms' | 'all' = 'nothing';
  readonly id = new StreamId();
  policy: Policy | undefined = undefined;
  /** The arguments of IDMP, or 0. IDMPAUTO has only a producer. */
  producerAt = 0;
  messageAt = 0;

  get consultsGroups(): boolean {
    return this.policy === 'delref' || this.policy === 'acked';
  }

  /**
   * Parses the arguments, and returns the index of XADD's first field.
   * @throws ArgumentError
   */
  read(args: Arguments, isAdd: boolean): number {
    this.strategy = 'none';
    this.isApproximate = false;
    this.limit = -1;
    this.createsStream = true;
    this.policy = undefined;
    this.producerAt = this.messageAt = 0;
    let at = 2;
    for (; at < args.count; at++) {
      if (isAdd && lengthOf(args, at) === 1) break;
      const hasValue = at + 1 < args.count;
      if (hasValue && isWord(args, at, 'maxlen')) at = this.readThreshold(args, at + 1, 'maxlen');
      else if (hasValue && isWord(args, at, 'minid')) at = this.readThreshold(args, at + 1, 'minid');
      else if (hasValue && isWord(args, at, 'limit')) {
        if ((this.limit = integerAt(args, ++at)) < 0) reject('ERR The LIMIT argument must be >= 0.');
      } else if (this.policy === undefined && (this.policy = wordAt(args, at, POLICIES)) !== undefined)
        continue;
      else if (!isAdd) reject(SYNTAX_ERROR);
      else if (isWord(args, at, 'nomkstream')) this.createsStream = false;
      else if (hasValue && isWord(args, at, 'idmpauto')) at = this.readProducer(args, at + 1, 'IDMPAUTO');
      else if (at + 2 < args.count && isWord(args, at, 'idmp')) at = this.readProducer(args, at + 1, 'IDMP');
      else break;
    }
    if (at < args.count) this.readId(args, at);
    if (at < args.count && this.producerAt !== 0 && this.given !== 'nothing')
      reject('ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs');
    if (this.strategy === 'none' && this.limit > 0)
      reject('ERR syntax error, LIMIT cannot be used without specifying a trimming strategy');
    if (this.strategy === 'none' && !isAdd)
      reject('ERR syntax error, XTRIM must be called with a trimming strategy');
    if (this.limit >= 0 && !this.isApproximate)
      reject('ERR syntax error, LIMIT cannot be used without the special ~ option');
    return at + 1;
  }

  /** Trims without consulting the groups, and returns the number of removed entries. */
  trim(stream: Stream): number {
    const excess = this.excessOf(stream);
    return this.isApproximate ? stream.trimWholeBlocks(excess) : stream.trim(excess);
  }

  /** The most entries that may be trimmed. */
  excessOf(stream: Stream): number {
    if (this.strategy === 'none') return 0;
    const { size } = stream;
    const excess =
      this.strategy === 'minid' ? stream.indexOf(this.minId) : Math.max(0, size - this.lengthMax);
    if (!this.isApproximate) return excess;
    return Math.min(excess, this.limit < 0 ? TRIM_LIMIT_DEFAULT : this.limit || excess);
  }

  /** Parses the arguments of IDMP or IDMPAUTO, and returns the index of the last one. */
  private readProducer(args: Arguments, at: number, option: 'IDMP' | 'IDMPAUTO'): number {
    if (this.producerAt !== 0) reject('ERR syntax error, IDMP/IDMPAUTO specified multiple times');
    this.producerAt = checkName(args, at, `ERR syntax error, ${option} requires a non-empty producer ID`);
    if (option === 'IDMPAUTO') return at;
    return (this.messageAt = checkName(
      args,
      at + 1,
      'ERR syntax error, IDMP requires a non-empty idempotent ID',
    ));
  }

  /** Parses the arguments of MAXLEN or MINID, and returns the index of the last one. */
  private readThreshold(args: Arguments, at: number, strategy: 'maxlen' | 'minid'): number {
    if (this.strategy !== 'none')
      reject('ERR syntax error, MAXLEN and MINID options at the same time are not compatible');
    this.strategy = strategy;
    this.isApproximate = at + 1 < args.count && isWord(args, at, '~');
    if (this.isApproximate || (at + 1 < args.count && isWord(args, at, '='))) at++;
    if (strategy === 'minid') idAt(args, at, this.minId);
    else if ((this.lengthMax = integerAt(args, at)) < 0) reject('ERR The MAXLEN argument must be >= 0.');
    return at;
  }

  private readId(args: Arguments, at: number): void {
    const { bytes } = args;
    const end = args.end(at);
    const length = lengthOf(args, at);
    this.given = length === 0 || bytes[end - 1] !== STAR ? 'all' : length === 1 ? 'nothing' : 'ms';
    if (this.given === 'all') idAt(args, at, this.id);
    if (this.given !== 'ms') return;
    if (
      length > ID_ARGUMENT_BYTES_MAX ||
      bytes[end - 2] !== DASH ||
      !this.id.ms.parse(bytes, end - length, end - 2)
    )
      reject(INVALID_ID);
  }
}

const options = new AddOptions();

/**
 * Generates the parts of the ID that the client omitted. Returns whether the ID is greater than the stream's last ID.
 */
function completeId(c: CommandContext, { id, given }: AddOptions, lastId: StreamId): boolean {
  if (given === 'all') return id.compare(lastId) > 0;
  if (given === 'nothing') id.ms.value = streamTimeMs(c);
  id.sequence.setWords(0, 0);
  const order = id.ms.compare(lastId.ms);
  if (order > 0) return true;
  return given === 'nothing' ? id.copy(lastId).step(1) : order === 0 && id.copy(lastId).sequence.step(1);
}

function runXadd(c: CommandContext): RemainingWork {
  const { args } = c;
  const fieldsAt = options.read(args, true);
  if (fieldsAt >= args.count || (args.count - fieldsAt) % 2 !== 0) reject(wrongArityText('xadd'));
  if (options.given === 'all' && options.id.isZero)
    reject('ERR The ID specified in XADD must be greater than 0-0');
  if (args.end(args.count - 1) - args.start(fieldsAt) > ENTRY_BYTES_MAX)
    rejectOverLimit('ERR Elements are too large to be stored');
  if (options.consultsGroups) return allOrNothing(c, addPausing(c));
  if (options.producerAt !== 0) return addPausing(c);
  const stream = c.open(1, STREAM);
  if (!append(c, options, stream, fieldsAt)) return;
  c.save(stream, options.trim(stream) > 0 ? EventName['xadd xtrim'] : EventName.xadd);
}

/** Writes XADD's reply, and returns whether the entry was added. */
function append(c: CommandContext, given: AddOptions, stream: Stream, fieldsAt: number): boolean {
  const { args, out } = c;
  if (!stream.exists && !given.createsStream) putNil(out);
  else if (stream.lastId.isMax)
    putErrorText(out, 'ERR The stream has exhausted the last possible ID, unable to add more items');
  else if (!completeId(c, given, stream.lastId))
    putErrorText(out, 'ERR The ID specified in XADD is equal or smaller than the target stream top item');
  else {
    putId(c, given.id);
    stream.appendArguments(given.id, args, fieldsAt);
    return true;
  }
  return false;
}

function* addPausing(c: CommandContext): Pausable<void> {
  const { args } = c;
  const own = new AddOptions();
  const fieldsAt = own.read(args, true);
  const producer = nameAt(args, own.producerAt);
  let name: Uint8Array | null = null;
  if (own.producerAt !== 0) {
    c.work.charge(MESSAGE_STEPS);
    name = own.messageAt === 0 ? yield* digestOfFields(c, fieldsAt) : nameAt(args, own.messageAt);
  }
  const stream = c.open(1, STREAM);
  const { producers } = stream;
  let known = name && producers.findUnexpired(producer, name, streamTimeMs(c));
  if (name !== null && own.messageAt === 0) known ??= yield* findByShortDigest(c, stream, producer, fieldsAt);
  if (known !== null) {
    putId(c, known);
    const state = producers.readState();
    producers.putState({ ...state, duplicates: state.duplicates + 1 });
    return c.save(stream, EventName.silent);
  }
  if (!append(c, own, stream, fieldsAt)) return;
  if (name !== null) producers.remember({ producer, name, id: own.id }, streamTimeMs(c));
  c.save(stream, (yield* trim(c, own, stream)) > 0 ? EventName['xadd xtrim'] : EventName.xadd);
}

/** What XADD's IDMP or IDMPAUTO may add to the stream. */
function chargeOfProducer(args: Arguments): number {
  options.read(args, true);
  const { producerAt, messageAt } = options;
  return producerAt === 0 ? 0 : chargeOfMessage(args.end(messageAt || producerAt) - args.start(producerAt));
}

/** Returns the number of removed entries. */
function* trim(c: CommandContext, own: AddOptions, stream: Stream): Pausable<number> {
  if (!own.consultsGroups) return own.trim(stream);
  const { size } = stream;
  const excess = own.excessOf(stream);
  if (excess === 0) return 0;
  if (own.policy === 'delref') yield* trimWithReferences(c, stream, excess);
  else
    yield* trimAcknowledged(c, stream, excess, own.strategy === 'minid' ? stream.indexOf(own.minId) : size);
  return size - stream.size;
}

function* trimPausing(c: CommandContext): Pausable<void> {
  const own = new AddOptions();
  own.read(c.args, false);
  const stream = findStream(c, 1);
  if (stream === null) return putInt(c.out, 0);
  putInt(c.out, yield* trim(c, own, stream));
  c.save(stream, EventName.xtrim);
}

function runXtrim(c: CommandContext): RemainingWork {
  options.read(c.args, false);
  if (options.consultsGroups) return allOrNothing(c, trimPausing(c));
  const stream = findStream(c, 1);
  if (stream === null) return putInt(c.out, 0);
  const removedCount = options.trim(stream);
  c.save(stream, EventName.xtrim);
  putInt(c.out, removedCount);
}

function* runXdel(c: CommandContext): Pausable<void> {
  const { args } = c;
  const stream = findStream(c, 1);
  if (stream === null) return putInt(c.out, 0);
  yield* checkIds(c, 2);
  c.work.ensure(DELETE_STEPS * (args.count - 2));
  const { size } = stream;
  for (let at = 2; at < args.count; at++) {
    const index = stream.find(idAt(args, at));
    if (index >= 0) stream.delete(index);
    if (c.shouldPause()) yield;
  }
  c.save(stream, EventName.xdel);
  putInt(c.out, size - stream.size);
}

function runXsetid(c: CommandContext): void {
  const { args, out } = c;
  const lastId = idAt(args, 2);
  const maxDeletedId = new StreamId();
  let entriesAdded: number | null = null;
  for (let at = 3; at < args.count; at += 2) {
    if (at + 1 === args.count) reject(SYNTAX_ERROR);
    if (isWord(args, at, 'entriesadded')) {
      if ((entriesAdded = integerAt(args, at + 1)) < 0) reject('ERR entries_added must be positive');
    } else if (!isWord(args, at, 'maxdeletedid')) reject(SYNTAX_ERROR);
    else if (lastId.compare(idAt(args, at + 1, maxDeletedId)) < 0)
      reject('ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id');
  }
  const stream = findStream(c, 1);
  if (stream === null) return putError(out, KvError.noSuchKey);
  if (lastId.compare(stream.maxDeletedId) < 0)
    return putErrorText(out, 'ERR The ID specified in XSETID is smaller than current max_deleted_entry_id');
  if (stream.hasEntriesAfter(lastId))
    return putErrorText(out, 'ERR The ID specified in XSETID is smaller than the target stream top item');
  if (entriesAdded !== null && entriesAdded < stream.size)
    return putErrorText(
      out,
      'ERR The entries_added specified in XSETID is smaller than the target stream length',
    );
  stream.setCounters(
    lastId,
    maxDeletedId.isZero ? stream.maxDeletedId : maxDeletedId,
    entriesAdded ?? stream.entriesAdded,
  );
  c.save(stream, EventName.xsetid);
  putOk(out);
}

// Reading.

function* runRange(c: CommandContext, isReversed: boolean): Pausable<void> {
  const { args, out } = c;
  const first = boundAt(args, isReversed ? 3 : 2, 'start');
  const last = boundAt(args, isReversed ? 2 : 3, 'end');
  let countMax = Infinity;
  for (let at = 4; at < args.count; at += 2) {
    if (at + 1 === args.count || !isWord(args, at, 'count')) reject(SYNTAX_ERROR);
    countMax = integerAt(args, at + 1);
  }
  const stream = findStream(c, 1);
  if (stream === null) return putArray(out, 0);
  if (countMax <= 0) return putNullArray(out);
  const [from, to] = [stream.indexOf(first), stream.indexOf(last, true)];
  const count = Math.min(countMax, Math.max(0, to - from));
  yield* putEntries(c, stream, isReversed ? to - 1 : from, count, isReversed ? -1 : 1);
}

function* runXread(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  const { firstAt, keyCount, countMax } = readOptionsOf(args, false);
  const begunAt = beginCounted(c, putTable);
  let served = 0;
  for (let at = firstAt; at < firstAt + keyCount; at++) {
    const stream = findStream(c, at);
    const after = xreadIdAt(args, at + keyCount);
    const readsLast = isWord(args, at + keyCount, '+');
    if (stream !== null && (after === null ? readsLast && stream.size > 0 : stream.hasEntriesAfter(after))) {
      const from = after === null ? stream.size - 1 : stream.indexOf(after, true);
      setCount(c, begunAt, ++served);
      putArgument(c, at);
      yield* putEntries(c, stream, from, Math.min(countMax, stream.size - from));
    }
    c.closeCollections();
    if (c.shouldPause()) yield;
  }
  if (served > 0) return;
  out.length = c.command.resultAt;
  putNullArray(out);
}

// Definitions.

const RANGE = { ...STREAM_DOCS, ...READS, arity: -4, complexity: 'O(log N + M) for M entries' } as const;

export const STREAM_COMMANDS: readonly CommandDefinition[] = [
  {
    ...STREAM_DOCS,
    id: 350,
    name: 'xadd',
    arity: -5,
    flags: ['write', 'denyoom', 'fast'],
    keys: [key(1, 'RW update')],
    tips: RANDOM,
    complexity: 'O(log N). With DELREF or ACKED, also for each inspected entry and group',
    summary: 'Append an entry to a stream',
    growth(growth, args, keyAt) {
      const bytes = 2 * NUMBER_BYTES_MAX + args.end(args.count - 1) - args.end(2) + 4 * args.count;
      addToStream(growth, keyAt, chargeOfRecord(bytes, false) + chargeOfProducer(args));
    },
    // The last value. Field names may be shared between entries, and trimming may free more than is added.
    leastGrowth: (args, exists) =>
      hasWord(args, 2, exists ? ['maxlen', 'minid', 'idmp', 'idmpauto'] : ['nomkstream'])
        ? null
        : lengthOf(args, args.count - 1),
    run: runXadd,
  },
  {
    ...STREAM_DOCS,
    ...INSPECTS,
    id: 351,
    name: 'xlen',
    arity: 2,
    summary: 'Get the number of entries in a stream',
    run: (c) => putInt(c.out, findStream(c, 1)?.size ?? 0),
  },
  {
    ...RANGE,
    id: 352,
    name: 'xrange',
    summary: 'Get the entries of a stream in a range of IDs',
    run: (c) => runRange(c, false),
  },
  {
    ...RANGE,
    id: 353,
    name: 'xrevrange',
    summary: 'Get the entries of a stream in a range of IDs, newest first',
    run: (c) => runRange(c, true),
  },
  {
    ...STREAM_DOCS,
    ...REMOVES,
    id: 354,
    name: 'xdel',
    arity: -3,
    flags: ['write', 'fast'],
    complexity: 'O(log N) for each ID',
    summary: 'Remove entries from a stream',
    run: runXdel,
  },
  {
    ...STREAM_DOCS,
    ...REMOVES,
    id: 355,
    name: 'xtrim',
    arity: -4,
    tips: RANDOM,
    complexity: 'O(log N). With DELREF or ACKED, also for each inspected entry and group',
    summary: 'Remove the oldest entries of a stream',
    run: runXtrim,
  },
  {
    ...STREAM_DOCS,
    id: 356,
    name: 'xsetid',
    arity: -3,
    flags: ['write', 'denyoom', 'fast'],
    keys: [key(1, 'RW update')],
    summary: 'Set the last ID and the counters of a stream',
    growth: (growth, _args, keyAt) => growth.addElements(keyAt, 0),
    run: runXsetid,
  },
  {
    ...RANGE,
    id: 357,
    name: 'xread',
    flags: ['readonly', 'blocking', 'movablekeys'],
    keys: [streamKeys(1)],
    complexity: 'O(log N + M) for each stream and its M entries',
    summary: 'Get the entries of streams after an ID, or wait for one',
    waitOf: waitOfXread,
    run: runXread,
  },
];
