/**
 * Commands that change consumer groups. XREADGROUP runs here in its non-blocking form, as it does in a transaction.
 *
 * Delivering an entry stores a pending entry, which takes memory. Commands that deliver entries are allowed to exceed
 * the memory limit by `DRAIN_OVERDRAFT_BYTES`. Otherwise, once memory is full, consumers could never drain the stream.
 */
import { KeyUse } from '../acl/index.js';
import {
  integerAt,
  isWord,
  lengthOf,
  putArray,
  putErrorText,
  putInt,
  putNullArray,
  putOk,
  putTable,
  putText,
  quoted,
  reject,
  rejectOverLimit,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { DRAIN_OVERDRAFT_BYTES } from '../rules/shard-rules.js';
import {
  chargeOfRecord,
  INLINE_BYTES_MAX,
  isReleased,
  NAME_BYTES_MAX,
  STREAM,
  StreamId,
  type Consumer,
  type Group,
  type Pending,
  type Stream,
} from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import { integerFrom, putArgument, RANDOM, REMOVES } from './collections.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';
import {
  addToStream,
  beginCounted,
  boundAt,
  checkIds,
  findStream,
  idAt,
  idOrExtremeAt,
  parseId,
  putDeliveries,
  putEntry,
  putId,
  putIdAndFields,
  readOptionsOf,
  setCount,
  STREAM_DOCS,
  streamKeys,
  streamTimeMs,
  type ReadOptions,
  waitOfXreadgroup,
} from './stream-arguments.js';

/** Maximum cost of finding and removing a pending entry's two records. */
const ACK_STEPS = 350;
/** Maximum size of a group's or consumer's record, not counting its name. */
const NAMED_RECORD_BYTES = 48;
const SEEN_INTERVAL_MS = 1000;

export function nameAt(args: Arguments, at: number): Uint8Array {
  return args.bytes.subarray(args.start(at), args.end(at));
}

/** The name of a group or consumer that the command may create. */
function newNameAt(args: Arguments, at: number): Uint8Array {
  if (lengthOf(args, at) > NAME_BYTES_MAX)
    rejectOverLimit(`ERR the name of a consumer group or consumer is longer than ${NAME_BYTES_MAX} bytes`);
  return nameAt(args, at);
}

export interface OpenGroup {
  readonly stream: Stream;
  readonly group: Group;
}

/** Null if the key or the group is absent. */
export function findGroup(c: CommandContext, keyAt: number, groupAt: number): OpenGroup | null {
  const stream = findStream(c, keyAt);
  const group = stream?.groups.findGroup(nameAt(c.args, groupAt)) ?? null;
  return stream === null || group === null ? null : { stream, group };
}

export function putNoKeyOrGroup(
  { args, out }: CommandContext,
  keyAt: number,
  groupAt: number,
  more = '',
): void {
  putErrorText(
    out,
    `NOGROUP No such key '${quoted(args, keyAt)}' or consumer group '${quoted(args, groupAt)}'${more}`,
  );
}

export function putNoGroupToRead(c: CommandContext, keyAt: number, groupAt: number): void {
  putNoKeyOrGroup(c, keyAt, groupAt, ' in XREADGROUP with GROUP option');
}

/** For XGROUP and XINFO. */
export function putNoGroup({ args, out }: CommandContext): void {
  putErrorText(out, `NOGROUP No such consumer group '${quoted(args, 3)}' for key name '${quoted(args, 2)}'`);
}

export function rejectSubcommand(args: Arguments, container: string): never {
  reject(
    `ERR unknown subcommand or wrong number of arguments for '${quoted(args, 1)}'. Try ${container} HELP.`,
  );
}

/**
 * Runs `work`, and rolls back its changes if it throws. Use it for work that may exceed the reply, step or memory limit
 * after it has changed something.
 */
export function* allOrNothing(c: CommandContext, work: Pausable<void>): Pausable<void> {
  const savepoint = c.state.savepoint();
  try {
    yield* work;
  } catch (error) {
    c.closeCollections();
    yield* c.state.rollBack(savepoint);
    throw error;
  }
  c.state.releaseSavepoint(savepoint);
}

/**
 * Whether a read or claim that finds nothing has to store that it has seen the consumer. It does so at most once in
 * `SEEN_INTERVAL_MS`, because each change gives the stream a new version, which watchers and caches react to.
 */
export function isSeenDue(consumer: Consumer | null, nowMs: number): boolean {
  return consumer === null || nowMs - consumer.seenMs >= SEEN_INTERVAL_MS;
}

/** Delivers one stream's entries to one consumer, which it creates or marks as seen even if there are none. */
class Delivery {
  readonly stream: Stream;
  readonly group: Group;
  readonly nowMs: number;
  private acting: Consumer | null = null;
  private event: EventName = EventName.silent;
  private readonly chargeBefore: number;

  constructor(
    private readonly c: CommandContext,
    { stream, group }: OpenGroup,
    private readonly name: Uint8Array,
  ) {
    this.stream = stream;
    this.group = group;
    this.nowMs = streamTimeMs(c);
    this.chargeBefore = stream.charge;
  }

  /** Returns the consumer, after creating it if necessary. `save` stores its times. */
  consumer(): Consumer {
    if (this.acting !== null) return this.acting;
    const { group, name, nowMs } = this;
    const { groups } = this.stream;
    const known = groups.findConsumer(group, name);
    if (known === null) this.event = EventName['xgroup-createconsumer'];
    return (this.acting = known ?? groups.addConsumer(group, name, nowMs));
  }

  /** For a read that finds nothing. It doesn't use up the overdraft, which is there for deliveries. */
  poll(addedBytes: number): void {
    this.acting = this.stream.groups.findConsumer(this.group, this.name);
    if (this.acting === null && this.c.hasMemoryFor(addedBytes)) this.consumer();
  }

  /** Like `deliverAgain`, but the consumer also counts as active. */
  assign(id: StreamId, deliveries: number, deliveredMs = this.nowMs): void {
    this.consumer().activeMs = this.nowMs;
    this.deliverAgain(id, deliveries, deliveredMs);
  }

  /** Makes the entry pending for the consumer. */
  deliverAgain(id: StreamId, deliveries: number, deliveredMs = this.nowMs): void {
    this.stream.groups.putPending(this.group, {
      id,
      consumer: this.consumer().number,
      deliveredMs,
      deliveries,
    });
  }

  save(): void {
    const { acting, stream, nowMs } = this;
    if (acting !== null && (stream.isChanged || isSeenDue(acting, nowMs)))
      stream.groups.putConsumer(this.group, { ...acting, seenMs: nowMs });
    saveDraining(this.c, this.stream, this.chargeBefore, this.event);
  }
}

function saveDraining(c: CommandContext, stream: Stream, chargeBefore: number, event: EventName): void {
  const addedBytes = stream.charge - chargeBefore;
  if (addedBytes > 0) {
    if (!c.hasMemoryFor(addedBytes - DRAIN_OVERDRAFT_BYTES)) throw c.lackOfMemory();
    c.beginDraining();
  }
  c.save(stream, event);
}

/**
 * The time since the entry was delivered, or infinity if it was released. It is never negative, even if the clock has
 * gone back since then.
 */
export function idleMsOf(group: Group, pending: Pending, nowMs: number): number {
  return isReleased(group, pending) ? Infinity : Math.max(0, nowMs - pending.deliveredMs);
}

// XREADGROUP and XACK.

const DOLLAR_IN_GROUP =
  'ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a ' +
  'proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.';

/** The ID after which XREADGROUP reads the consumer's pending entries; null if it reads new entries. */
export function historyIdAt(args: Arguments, at: number): StreamId | null {
  if (isWord(args, at, '$')) reject(DOLLAR_IN_GROUP);
  if (isWord(args, at, '+')) reject(DOLLAR_IN_GROUP.replaceAll('$', '+'));
  const id = isWord(args, at, '>') ? null : idAt(args, at);
  return id === null || id.isMax ? null : id;
}

/**
 * Returns how many pending entries CLAIM delivers. They are then the first ones in the group's index by time, which is
 * built here if it is missing.
 */
function* countIdle(
  c: CommandContext,
  { stream, group, nowMs }: Delivery,
  claimMs: number,
  countMax: number,
): Pausable<number> {
  const { groups } = stream;
  if (!group.hasTimeIndex) {
    const [first, end] = groups.pendingRanks(group);
    if (first === end) return 0;
    for (let rank = first; rank < end; rank++) {
      const { deliveredMs, id } = groups.pendingAt(group, rank);
      groups.addToTimeIndex(group, deliveredMs, id);
      if (c.shouldPause()) yield;
    }
    group.hasTimeIndex = true;
    groups.putGroup(group);
  }
  const [from, to] = groups.ranksDeliveredBy(group, nowMs - claimMs);
  let count = 0;
  for (let left = to - from; left > 0 && count < countMax; left--) {
    const { deliveredMs, id } = groups.pendingAt(group, from + count);
    if (stream.find(id) >= 0) count++;
    else groups.removeFromTimeIndex(group, deliveredMs, id);
    if (c.shouldPause()) yield;
  }
  return count;
}

function putClaimed(
  c: CommandContext,
  stream: Stream,
  index: number,
  idleMs: number,
  deliveries: number,
): void {
  putArray(c.out, 4);
  putIdAndFields(c, stream, index);
  putInt(c.out, idleMs);
  putDeliveries(c, deliveries);
}

function* deliverIdle(c: CommandContext, delivery: Delivery, count: number): Pausable<void> {
  const { stream, group, nowMs } = delivery;
  const { groups } = stream;
  const [from] = groups.ranksDeliveredBy(group, nowMs);
  for (let rank = from; rank < from + count; rank++) {
    const pending = groups.pendingAt(group, rank);
    putClaimed(
      c,
      stream,
      stream.find(pending.id),
      Math.min(nowMs, idleMsOf(group, pending, nowMs)),
      pending.deliveries,
    );
    if (c.shouldPause()) yield;
  }
  // An assigned entry can only move to a higher rank, so going backward visits each entry once.
  for (let rank = from + count - 1; rank >= from; rank--) {
    const { id, deliveries } = groups.pendingAt(group, rank);
    delivery.assign(id, deliveries + 1);
    if (c.shouldPause()) yield;
  }
}

function* deliverNew(
  c: CommandContext,
  delivery: Delivery,
  { countMax, isNoAck, claimMs }: ReadOptions,
  idleCount: number,
): Pausable<void> {
  const { stream, group } = delivery;
  const from = stream.indexOf(group.lastId, true);
  const to = Math.min(stream.size, from + countMax - idleCount);
  delivery.consumer();
  putArray(c.out, idleCount + to - from);
  if (idleCount > 0) yield* deliverIdle(c, delivery, idleCount);
  for (let index = from; index < to; index++) {
    if (claimMs === null) putEntry(c, stream, index);
    else putClaimed(c, stream, index, 0, 0);
    stream.advance(group, index);
    if (!isNoAck) delivery.assign(group.lastId, 1);
    if (c.shouldPause()) yield;
  }
  stream.groups.putGroup(group);
}

function* deliverAgain(
  c: CommandContext,
  delivery: Delivery,
  after: StreamId,
  countMax: number,
): Pausable<void> {
  const { stream, group } = delivery;
  after.step(1);
  const [from, end] = stream.groups.pendingRanks(group, delivery.consumer(), after);
  const to = Math.min(end, from + countMax);
  putArray(c.out, to - from);
  for (let rank = from; rank < to; rank++) {
    const { id, deliveries } = stream.groups.pendingAt(group, rank);
    const index = stream.find(id);
    if (index >= 0) {
      putEntry(c, stream, index);
      delivery.deliverAgain(id, deliveries + 1);
    } else {
      putArray(c.out, 2);
      putId(c, id);
      putNullArray(c.out);
    }
    if (c.shouldPause()) yield;
  }
}

function* runXreadgroup(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  const options = readOptionsOf(args, true);
  const { firstAt, keyCount, groupAt, claimMs } = options;
  const name = newNameAt(args, groupAt + 1);
  for (let at = firstAt; at < firstAt + keyCount; at++) {
    if (findGroup(c, at, groupAt) === null) return putNoGroupToRead(c, at, groupAt);
    historyIdAt(args, at + keyCount);
    c.closeCollections();
    if (c.shouldPause()) yield;
  }
  const begunAt = beginCounted(c, putTable);
  let served = 0;
  for (let at = firstAt; at < firstAt + keyCount; at++) {
    // A key may be given twice, so each stream is opened only after the previous stream has been saved.
    const delivery = new Delivery(c, findGroup(c, at, groupAt) as OpenGroup, name);
    const after = historyIdAt(args, at + keyCount);
    const idleCount =
      after === null && claimMs !== null ? yield* countIdle(c, delivery, claimMs, options.countMax) : 0;
    if (after !== null || idleCount > 0 || delivery.stream.hasEntriesAfter(delivery.group.lastId)) {
      putArgument(c, at);
      yield* after === null
        ? deliverNew(c, delivery, options, idleCount)
        : deliverAgain(c, delivery, after, options.countMax);
      served++;
    } else delivery.poll(chargeOfName(args, groupAt + 1));
    delivery.save();
    c.closeCollections();
    if (c.shouldPause()) yield;
  }
  if (served > 0) return setCount(c, begunAt, served);
  out.length = c.command.resultAt;
  putNullArray(out);
}

function* runXack(c: CommandContext): Pausable<void> {
  const { args } = c;
  const found = findGroup(c, 1, 2);
  if (found === null) return putInt(c.out, 0);
  yield* checkIds(c, 3);
  c.work.ensure(ACK_STEPS * (args.count - 3));
  const { stream, group } = found;
  let acknowledged = 0;
  for (let at = 3; at < args.count; at++) {
    if (stream.groups.removePending(group, idAt(args, at))) acknowledged++;
    if (c.shouldPause()) yield;
  }
  c.save(stream, EventName.silent);
  putInt(c.out, acknowledged);
}

// XNACK.

const NACK_MODES = ['silent', 'fail', 'fatal'] as const;

function* runXnack(c: CommandContext): Pausable<void> {
  const { args } = c;
  const found = findGroup(c, 1, 2);
  if (found === null) return putNoKeyOrGroup(c, 1, 2);
  const mode = wordAt(args, 3, NACK_MODES) ?? reject('ERR mode must be SILENT, FAIL, or FATAL');
  let [firstAt, endAt] = [0, 0];
  let isForced = false;
  let deliveries = mode === 'fatal' ? Number.MAX_SAFE_INTEGER : null;
  for (let at = 4; at < args.count; at++) {
    const hasValue = at + 1 < args.count;
    if (isWord(args, at, 'force')) isForced = true;
    else if (hasValue && isWord(args, at, 'ids')) {
      firstAt = at + 2;
      const errorText = 'ERR numids must be a positive integer';
      const count = integerFrom(args, at + 1, 1, errorText);
      if (count >= 2 ** 31) reject(errorText);
      endAt = firstAt + count;
      if (endAt > args.count) reject("ERR number of IDs doesn't match numids");
      at = endAt - 1;
    } else if (hasValue && isWord(args, at, 'retrycount')) {
      if ((deliveries = integerAt(args, ++at)) < 0) reject('ERR Invalid RETRYCOUNT value, must be >= 0');
    } else reject(`ERR Unrecognized XNACK option '${quoted(args, at)}'`);
  }
  if (firstAt === 0) reject('ERR syntax error, expected IDS keyword');
  yield* checkIds(c, firstAt, endAt);
  const { stream, group } = found;
  const { groups, charge } = stream;
  let released = 0;
  for (let at = firstAt; at < endAt; at++) {
    const id = idAt(args, at);
    const pending = groups.findPending(group, id);
    if (pending !== null || (isForced && stream.find(id) >= 0)) {
      const counted = pending?.deliveries ?? 0;
      const isUncounted = mode === 'silent' && counted > 0 && counted < Number.MAX_SAFE_INTEGER;
      groups.release(group, id, deliveries ?? (isUncounted ? counted - 1 : counted));
      released++;
    }
    if (c.shouldPause()) yield;
  }
  saveDraining(c, stream, charge, EventName.silent);
  putInt(c.out, released);
}

// Claiming.

interface ClaimOptions {
  isForced: boolean;
  isJustId: boolean;
  deliveredMs: number;
  /** The value of RETRYCOUNT, or a negative number if that option isn't given. */
  deliveries: number;
  readonly lastId: StreamId;
}

function claimOptionsOf(args: Arguments, firstAt: number, nowMs: number): ClaimOptions {
  const options = {
    isForced: false,
    isJustId: false,
    deliveredMs: nowMs,
    deliveries: -1,
    lastId: new StreamId(),
  };
  const valueOf = (option: string, at: number): number =>
    integerAt(args, at, `ERR Invalid ${option} option argument for XCLAIM`);
  for (let at = firstAt; at < args.count; at++) {
    const hasValue = at + 1 < args.count;
    if (isWord(args, at, 'force')) options.isForced = true;
    else if (isWord(args, at, 'justid')) options.isJustId = true;
    else if (hasValue && isWord(args, at, 'idle')) options.deliveredMs = nowMs - valueOf('IDLE', ++at);
    else if (hasValue && isWord(args, at, 'time')) options.deliveredMs = valueOf('TIME', ++at);
    else if (hasValue && isWord(args, at, 'retrycount')) options.deliveries = valueOf('RETRYCOUNT', ++at);
    else if (hasValue && isWord(args, at, 'lastid')) idAt(args, ++at, options.lastId);
    else reject(`ERR Unrecognized XCLAIM option '${quoted(args, at)}'`);
  }
  if (options.deliveredMs < 0 || options.deliveredMs > nowMs) options.deliveredMs = nowMs;
  return options;
}

function* runXclaim(c: CommandContext): Pausable<void> {
  const { args } = c;
  const found = findGroup(c, 1, 2);
  if (found === null) return putNoKeyOrGroup(c, 1, 2);
  const idleMsMin = integerAt(args, 4, 'ERR Invalid min-idle-time argument for XCLAIM');
  const id = new StreamId();
  let endAt = 5;
  for (; endAt < args.count && parseId(args, endAt, id); endAt++) {
    c.work.spend(lengthOf(args, endAt));
    if (c.shouldPause()) yield;
  }
  const delivery = new Delivery(c, found, newNameAt(args, 3));
  const { stream, group, nowMs } = delivery;
  const { isForced, isJustId, deliveredMs, deliveries, lastId } = claimOptionsOf(args, endAt, nowMs);
  if (lastId.compare(group.lastId) > 0) stream.groups.putGroup({ ...group, lastId });
  delivery.consumer();
  const begunAt = beginCounted(c);
  let claimed = 0;
  for (let at = 5; at < endAt; at++) {
    const index = stream.find(idAt(args, at, id));
    const pending = stream.groups.findPending(group, id);
    if (index < 0) stream.groups.removePending(group, id);
    else if (pending === null ? isForced : idleMsOf(group, pending, nowMs) >= idleMsMin) {
      const counted = (pending?.deliveries ?? 1) + (isJustId ? 0 : 1);
      delivery.assign(id, deliveries < 0 ? counted : deliveries, deliveredMs);
      if (isJustId) putId(c, id);
      else putEntry(c, stream, index);
      claimed++;
    }
    if (c.shouldPause()) yield;
  }
  setCount(c, begunAt, claimed);
  delivery.save();
}

const AUTOCLAIM_COUNT_DEFAULT = 100;
const AUTOCLAIM_COUNT_MAX = 2 ** 59;
/** XAUTOCLAIM inspects this many pending entries for each entry that it may claim. */
const ATTEMPTS_PER_CLAIM = 10;

function* runXautoclaim(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  const idleMsMin = integerAt(args, 4, 'ERR Invalid min-idle-time argument for XAUTOCLAIM');
  const first = boundAt(args, 5, 'start');
  let countMax = AUTOCLAIM_COUNT_DEFAULT;
  let isJustId = false;
  for (let at = 6; at < args.count; at++) {
    if (isWord(args, at, 'justid')) isJustId = true;
    else if (at + 1 === args.count || !isWord(args, at, 'count')) reject(SYNTAX_ERROR);
    else if ((countMax = integerFrom(args, ++at, 1, 'ERR COUNT must be > 0')) > AUTOCLAIM_COUNT_MAX)
      reject('ERR COUNT must be > 0');
  }
  const found = findGroup(c, 1, 2);
  if (found === null) return putNoKeyOrGroup(c, 1, 2);
  const delivery = new Delivery(c, found, newNameAt(args, 3));
  const { stream, group, nowMs } = delivery;
  const { groups } = stream;
  // The reply has the cursor, the claimed entries and the deleted ones. Each takes its own pass, so that the command
  // needs no memory for each entry.
  let claimed = 0;
  let deleted = 0;
  const [from, end] = groups.pendingRanks(group, null, first);
  const to = Math.min(end, from + ATTEMPTS_PER_CLAIM * countMax);
  let rank = from;
  for (; rank < to && claimed + deleted < countMax; rank++) {
    const pending = groups.pendingAt(group, rank);
    if (stream.find(pending.id) < 0) deleted++;
    else if (idleMsOf(group, pending, nowMs) >= idleMsMin) claimed++;
    if (c.shouldPause()) yield;
  }
  putArray(out, 3);
  putId(c, rank < end ? groups.pendingAt(group, rank).id : new StreamId());
  // A new consumer shifts the ranks of the group's pending entries. Assigning an entry doesn't.
  delivery.consumer();
  const [firstRank] = groups.pendingRanks(group, null, first);
  putArray(out, claimed);
  for (rank = firstRank; claimed > 0; rank++) {
    const pending = groups.pendingAt(group, rank);
    const index = idleMsOf(group, pending, nowMs) >= idleMsMin ? stream.find(pending.id) : -1;
    if (index >= 0) {
      delivery.assign(pending.id, pending.deliveries + (isJustId ? 0 : 1));
      if (isJustId) putId(c, pending.id);
      else putEntry(c, stream, index);
      claimed--;
    }
    if (c.shouldPause()) yield;
  }
  putArray(out, deleted);
  for (rank = firstRank; deleted > 0;) {
    const { id } = groups.pendingAt(group, rank);
    if (stream.find(id) >= 0) rank++;
    else {
      groups.removePending(group, id);
      putId(c, id);
      deleted--;
    }
    if (c.shouldPause()) yield;
  }
  delivery.save();
}

// XGROUP.

const KEY_REQUIRED =
  'ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to ' +
  'create an empty stream automatically.';

/** The options of CREATE and SETID. */
function groupOptionsOf(
  args: Arguments,
  isCreate: boolean,
): { createsStream: boolean; entriesRead: number | null } {
  let createsStream = false;
  let entriesRead = -1;
  for (let at = 5; at < args.count; at++) {
    if (isCreate && isWord(args, at, 'mkstream')) createsStream = true;
    else if (at + 1 === args.count || !isWord(args, at, 'entriesread')) rejectSubcommand(args, 'XGROUP');
    else if ((entriesRead = integerAt(args, ++at)) < -1)
      reject('ERR value for ENTRIESREAD must be positive or -1');
  }
  return { createsStream, entriesRead: entriesRead < 0 ? null : entriesRead };
}

/** A group can't have read more entries than were added. */
function possibleCount(stream: Stream, entriesRead: number | null): number | null {
  return entriesRead === null ? null : Math.min(entriesRead, stream.entriesAdded);
}

/** Calls `run` if the stream and the group of a subcommand exist. */
function withGroup(c: CommandContext, run: (stream: Stream, group: Group) => RemainingWork): RemainingWork {
  const stream = findStream(c, 2);
  if (stream === null) return putErrorText(c.out, KEY_REQUIRED);
  const group = stream.groups.findGroup(nameAt(c.args, 3));
  return group === null ? putNoGroup(c) : run(stream, group);
}

function runCreate(c: CommandContext): void {
  const { args, out } = c;
  const { createsStream, entriesRead } = groupOptionsOf(args, true);
  const stream = c.open(2, STREAM);
  if (!stream.exists && !createsStream) return putErrorText(out, KEY_REQUIRED);
  if (args.count > 8) rejectSubcommand(args, 'XGROUP');
  const lastId = isWord(args, 4, '$') ? stream.lastId : idAt(args, 4);
  const name = newNameAt(args, 3);
  if (stream.groups.findGroup(name) !== null)
    return putErrorText(out, 'BUSYGROUP Consumer Group name already exists');
  stream.groups.addGroup(name, lastId, possibleCount(stream, entriesRead));
  c.save(stream, EventName['xgroup-create']);
  putOk(out);
}

function runSetId(c: CommandContext): RemainingWork {
  const { args } = c;
  const { entriesRead } = groupOptionsOf(args, false);
  return withGroup(c, (stream, group) => {
    if (args.count > 7) rejectSubcommand(args, 'XGROUP');
    const lastId = isWord(args, 4, '$') ? stream.lastId : idOrExtremeAt(args, 4);
    stream.groups.putGroup({ ...group, lastId, entriesRead: possibleCount(stream, entriesRead) });
    c.save(stream, EventName['xgroup-setid']);
    putOk(c.out);
  });
}

function runDestroy(c: CommandContext): void {
  const stream = findStream(c, 2);
  if (stream === null) return putErrorText(c.out, KEY_REQUIRED);
  const group = stream.groups.findGroup(nameAt(c.args, 3));
  if (group !== null) stream.groups.removeGroup(group);
  c.save(stream, EventName['xgroup-destroy']);
  putInt(c.out, group === null ? 0 : 1);
}

function createConsumer(c: CommandContext, stream: Stream, group: Group): void {
  const name = newNameAt(c.args, 4);
  const isNew = stream.groups.findConsumer(group, name) === null;
  if (isNew) stream.groups.addConsumer(group, name, streamTimeMs(c));
  c.save(stream, EventName['xgroup-createconsumer']);
  putInt(c.out, isNew ? 1 : 0);
}

function* deleteConsumer(c: CommandContext, stream: Stream, group: Group): Pausable<void> {
  const { groups } = stream;
  const consumer = groups.findConsumer(group, nameAt(c.args, 4));
  if (consumer === null) return putInt(c.out, 0);
  const [from, to] = groups.pendingRanks(group, consumer);
  // The stream's sorted tree has two records for each pending entry: one in the consumer's range `[from, to)`, and one
  // in the group's list, which comes earlier. Each removal deletes both. Deleting the earlier record shifts the
  // consumer's range down by one position, hence `from - i`.
  for (let i = 0; i < to - from; i++) {
    groups.removePending(group, groups.pendingAt(group, from - i).id);
    if (c.shouldPause()) yield;
  }
  groups.removeConsumer(group, consumer);
  c.save(stream, EventName['xgroup-delconsumer']);
  putInt(c.out, to - from);
}

/**
 * The most that a group or consumer with this name can count toward the memory limit. A name is stored in up to two
 * records, and escaping may double its length.
 */
function chargeOfName(args: Arguments, at: number): number {
  const length = 2 * lengthOf(args, at) + NAMED_RECORD_BYTES;
  return 2 * Math.max(chargeOfRecord(length, true), chargeOfRecord(Math.min(length, INLINE_BYTES_MAX), true));
}

/** The definition of a HELP subcommand. */
export function helpOf(id: number, container: string, lines: readonly string[]): CommandDefinition {
  const title = container.toUpperCase();
  const all = [
    `${title} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:`,
    ...lines,
    'HELP',
    '    Show this list of subcommands.',
  ];
  return {
    ...STREAM_DOCS,
    id,
    name: `${container}|help`,
    arity: 2,
    flags: ['loading', 'stale'],
    summary: `List the subcommands of ${title}`,
    run({ out }) {
      putArray(out, all.length);
      for (const line of all) putText(out, line);
    },
  };
}

// Definitions.

const UPDATES = {
  ...STREAM_DOCS,
  flags: ['write', 'fast'],
  keys: [key(1, 'RW update')],
  growth: null,
} as const;
const DELIVERS = { ...UPDATES, returnsValues: true, isTaking: true, isDeleting: false } as const;
const XGROUP = { ...STREAM_DOCS, ...REMOVES, keys: [key(2, 'RW delete')], complexity: 'O(log N)' } as const;
const XGROUP_ADDS = { ...XGROUP, flags: ['write', 'denyoom'], keys: [key(2, 'RW insert')] } as const;

export const STREAM_GROUP_COMMANDS: readonly CommandDefinition[] = [
  {
    ...DELIVERS,
    id: 358,
    name: 'xreadgroup',
    arity: -7,
    flags: ['write', 'blocking', 'movablekeys'],
    // Redis reports these keys as read-only, which lets a user with only read permission take entries from other
    // consumers. Quorate requires write permission too.
    keys: [{ ...streamKeys(4), uses: KeyUse.read | KeyUse.write, isWritten: true }],
    complexity: 'O(log N) for each entry',
    summary: 'Deliver entries of streams to a consumer of a group, or wait for one',
    waitOf: waitOfXreadgroup,
    run: (c) => allOrNothing(c, runXreadgroup(c)),
  },
  {
    ...UPDATES,
    id: 359,
    name: 'xack',
    arity: -4,
    complexity: 'O(log N) for each ID',
    summary: 'Acknowledge pending entries of a consumer group',
    run: runXack,
  },
  {
    ...DELIVERS,
    id: 360,
    name: 'xclaim',
    arity: -6,
    tips: RANDOM,
    complexity: 'O(log N) for each ID',
    summary: 'Transfer pending entries to another consumer',
    run: (c) => allOrNothing(c, runXclaim(c)),
  },
  {
    ...DELIVERS,
    id: 361,
    name: 'xautoclaim',
    arity: -6,
    keys: [key(1, 'RW delete')],
    tips: RANDOM,
    since: '6.2.0',
    complexity: 'O(log N) for each entry',
    summary: 'Transfer pending entries that have been idle to another consumer',
    run: (c) => allOrNothing(c, runXautoclaim(c)),
  },
  {
    ...XGROUP_ADDS,
    id: 362,
    name: 'xgroup|create',
    arity: -5,
    summary: 'Create a consumer group',
    growth: (growth, args, keyAt) => addToStream(growth, keyAt, chargeOfName(args, 3)),
    run: runCreate,
  },
  {
    ...XGROUP,
    id: 363,
    name: 'xgroup|setid',
    arity: -5,
    keys: [key(2, 'RW update')],
    summary: 'Set the last delivered ID of a consumer group',
    run: runSetId,
  },
  {
    ...XGROUP,
    id: 364,
    name: 'xgroup|destroy',
    arity: 4,
    summary: 'Remove a consumer group',
    run: runDestroy,
  },
  {
    ...XGROUP_ADDS,
    id: 365,
    name: 'xgroup|createconsumer',
    arity: 5,
    since: '6.2.0',
    summary: 'Create a consumer in a group',
    growth: (growth, args, keyAt) => growth.addElements(keyAt, chargeOfName(args, 4)),
    run: (c) => withGroup(c, (stream, group) => createConsumer(c, stream, group)),
  },
  {
    ...XGROUP,
    id: 366,
    name: 'xgroup|delconsumer',
    arity: 5,
    complexity: 'O(log N) for each pending entry of the consumer',
    summary: 'Remove a consumer and its pending entries from a group',
    run: (c) => withGroup(c, (stream, group) => allOrNothing(c, deleteConsumer(c, stream, group))),
  },
  {
    ...UPDATES,
    id: 693,
    name: 'xnack',
    arity: -7,
    since: '8.8.0',
    complexity: 'O(log N) for each ID',
    summary: 'Release pending entries, so that any consumer can claim them at once',
    run: (c) => allOrNothing(c, runXnack(c)),
  },
  helpOf(367, 'xgroup', [
    'CREATE <key> <groupname> <id|$> [option]',
    '    Add a consumer group that reads the entries after <id>, or only new entries with $.',
    '    * MKSTREAM',
    '      If the key is missing, start with an empty stream instead of failing.',
    '    * ENTRIESREAD entries_read',
    "      How many entries count as already read, which determines the group's lag.",
    'CREATECONSUMER <key> <groupname> <consumer>',
    '    Add a consumer to a group.',
    'DELCONSUMER <key> <groupname> <consumer>',
    '    Delete a consumer and its pending entries from a group.',
    'DESTROY <key> <groupname>',
    '    Delete a group, including its consumers and pending entries.',
    'SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]',
    "    Move a group's read position, so that it continues after <id>.",
  ]),
];
