/**
 * Coordinates the cross-shard transactions of this node's clients (docs/design/transactions.md#across-shards).
 * The coordinator makes one attempt at a transaction. Retrying it, and keeping the client's requests in order, is left
 * to the client's queue. The shard that records a transaction's outcome is called its primary. The coordinator locks
 * keys with `prepare` requests, and then commits by sending `decide` to the primary.
 *
 *   locking --`decide` is sent--> in doubt --the primary commits--> committed
 *      |                             \--the primary definitely hasn't committed--> rejected --> aborted
 *       \--a step fails, or the deadline passes-------------------------------------------------> aborted
 *
 * A transaction that stays in doubt is never aborted here. Its participants determine the outcome (resolver.ts).
 */
import {
  appendCommand,
  assert,
  BUFFERS,
  ByteReader,
  ByteWriter,
  Consistency,
  ERROR_REASONS,
  LONG_RESULT_BYTES,
  writerIn,
  type ErrorReason,
  type GroupId,
  type MonoMs,
  type PreparedBuffer,
} from '../../../foundation/base/index.js';
import { readFlags } from '../../../replication/group/index.js';
import {
  beginCommand,
  beginDecide,
  beginPrepare,
  beginReadPart,
  COMMAND_HEADER_BYTES,
  encodeFinish,
  encodeForget,
  handlesOfPart,
  hasTaken,
  isLockedResult,
  isSliced,
  isStreamed,
  KvError,
  NESTED_LENGTH_BYTES,
  Op,
  PartFlag,
  putFailed,
  putRoutingEpoch,
  putValue,
  RESULT_BYTES_MAX,
  Tag,
  writeSessionFields,
  type PartHead,
  type TransactionId,
} from '../../../shard/protocol/index.js';
import { BUFFERED_RESULT_BYTES_MAX } from '../../../shard/kv/index.js';
import type { Pausable } from '../../../shard/compute/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { AttemptOutcome, GatewayMetrics } from '../gateway-metrics.js';
import type { BusyShards } from '../busy-shards.js';
import type { ClientQueue, Home, QueueSession } from '../client-queue.js';
import type { Piece } from '../fan-out/division.js';
import { Joiner, type JoinerStreams } from '../fan-out/joiner.js';
import { isDefiniteFailure } from '../pending/command-replies.js';
import { internalClient, Request } from '../request.js';
import type { ShardView } from '../shard-view.js';
import { resultsOf, roundAfter, type Round } from './plans.js';
import {
  COPIES,
  DROPPED_REPLY,
  StepRunner,
  type Step,
  type StepOptions,
  type StepRunnerDeps,
  type Steps,
} from './step-runner.js';
import type { Wave } from './wave.js';

/**
 * The timeout of two requests: `finish`, which tells a participant the outcome, and `forget`, which drops the primary's
 * commit record. If they time out, the shards' leaders complete them (resolver.ts).
 */
export const FINISH_MS = 2000;
/**
 * How long an ordered attempt (see `Attempt.isOrdered`) may keep locking shards one by one after taking its first lock.
 * After this time, it prepares all remaining shards in parallel. Without this limit, the first shard's leader might
 * consider the transaction abandoned, and have it aborted (resolver.ts). One with `Round.locksShards` conflicts with every
 * other transaction, and would never get its locks that way. It keeps to the order, and announces that it is alive.
 */
const ORDERED_MS_MAX = 750;
/** Commit records are dropped in batches, this often. */
const FORGET_MS = 200;
const BYTES_HEAD_BYTES = 5;
/** Enough for the fields before a step's part, unless there are many participants. */
const STEP_HEAD_BYTES = 128;
/** A transaction keeps its locks for this long after its last progress, such as a slice of a long reply. */
const PROGRESS_MS = 1000;

export interface TransactionCoordinatorDeps extends StepRunnerDeps {
  readonly streams: StepRunnerDeps['streams'] & JoinerStreams;
  /** The limit on the replies that an attempt with `isSliced` collects before it commits. */
  readonly slicedReplyBytesMax: number;
  readonly metrics: GatewayMetrics;
  /** See `TransactionId.coordinator`. */
  readonly coordinatorId: number;
}

/**
 * A request of a gRPC client's session, or of a resumable connection (see `Request.commandNumber`). `index` is its position
 * in the attempt's results.
 */
export type TaggedRequest = { readonly index: number } & (
  | { readonly home: Home }
  | { readonly session: QueueSession; readonly number: number; readonly shape: number }
);

export interface Attempt extends StepOptions {
  readonly plan: Round;
  /** The map that the plan is based on. */
  readonly map: ShardMap;
  /** The routing epoch of each shard of the plan, which lets it detect a request that was routed with an old map. */
  readonly views: ReadonlyMap<GroupId, Pick<ShardView, 'routingEpoch'>>;
  readonly isRead: boolean;
  /** See `mayStreamAcrossShards`. */
  readonly mayStream: boolean;
  /** True if an earlier attempt found that the result is long. */
  readonly isLong: boolean;
  /** The shards whose steps get `PartFlag.sameKeys`. */
  readonly sameKeysIn?: readonly GroupId[];
  /**
   * True if an earlier attempt had a conflict. This attempt then takes its locks in shard order, and waits for them.
   */
  readonly isOrdered: boolean;
  /** See `Request.flags`. */
  readonly flags: number;
  /** The clients' queues, which count the transaction while it is committed but unfinished. */
  readonly queues?: readonly ClientQueue[];
  /** The requests whose replies are stored, if any. The primary's part is then prepared too, so that `decide` has the results. */
  readonly tagged?: readonly TaggedRequest[] | undefined;
  /** The primary shard, if the requests have a `Home`. It may have no part. */
  readonly home?: GroupId | undefined;
  readonly wave?: Wave | undefined;
  /** See `Origin.memory`. */
  readonly memory?: PreparedBuffer | undefined;
  /** Called when the attempt's locks are released, or this node is no longer responsible for them. */
  readonly onUnlocked?: () => void;
  /** Called repeatedly while a long reply is arriving or being joined. */
  readonly onProgress?: (() => void) | undefined;
}

/**
 * How an attempt ended. With any kind except `done` and `unknown`, nothing was applied.
 * - `done`: `results` has the result of each request.
 * - `unknown`: it may have committed, and `result` is the failure.
 * - `failed`: `result` is the error, and `shard` is where it came from. With `isLost`, only the reply to a `prepare` was
 *   lost, so a retry may succeed.
 * - `conflict`: a retry may succeed. See `Attempt.isLong`.
 * - `stale`: `shard` no longer serves the request's keys.
 */
export type Outcome =
  | { readonly kind: 'done'; readonly results: readonly Uint8Array[] }
  | { readonly kind: 'unknown'; readonly result: Uint8Array }
  | {
      readonly kind: 'failed';
      readonly result: Uint8Array;
      readonly shard?: GroupId;
      readonly isLost?: boolean;
    }
  | { readonly kind: 'conflict'; readonly isLong: boolean }
  | { readonly kind: 'stale'; readonly shard: GroupId };

const CONFLICT: Outcome = { kind: 'conflict', isLong: false };
const LONG_CONFLICT: Outcome = { kind: 'conflict', isLong: true };
const REPLY_DROPPED = Uint8Array.of(Tag.error, KvError.replyDropped);
const TOO_LARGE: Outcome = { kind: 'failed', result: Uint8Array.of(Tag.error, KvError.tooLarge) };

/** A running attempt. */
interface Run {
  readonly attempt: Attempt;
  readonly joiner: Joiner;
  /** The limit on the results of a round, apart from those of `decide`, which only its shard can check in time. */
  readonly bytesMax: number;
}

/** The results of a read's last round, and the first round's `ReadStamp`s. */
interface Read {
  readonly kind: 'read';
  readonly round: Round;
  readonly results: Uint8Array[];
  readonly stamps: { readonly shard: GroupId; readonly stamp: Uint8Array }[];
  readonly hasStreams: boolean;
}

/** One shard's share of a round of requests (plans.ts). `indexes` refers to `Round.pieces`. */
interface Part {
  readonly shard: GroupId;
  readonly indexes: number[];
}

/** An attempt that takes locks. */
interface Transaction {
  readonly id: TransactionId;
  /** The shards that may have locks. */
  readonly locked: Set<GroupId>;
  readonly attempt: Attempt;
  readonly joiner: Joiner;
  /** See `Attempt.onProgress`. */
  progressMs: MonoMs;
  /** Empty after the first round, because the locks then keep the keys from moving. */
  views: Attempt['views'];
  phase: 'locking' | 'inDoubt' | 'rejected' | 'committed' | 'aborted';
}

export class TransactionCoordinator {
  private lastSequence = 0;
  /** The running attempts that may hold locks. */
  private readonly running = new Map<Attempt, Transaction>();
  /** The commits that all participants have finished, by primary shard. */
  private readonly finished = new Map<GroupId, TransactionId[]>();

  constructor(private readonly deps: TransactionCoordinatorDeps) {}

  /** `done` is never called from inside this call. The outcome's results are valid only while it runs. */
  run(attempt: Attempt, done: (outcome: Outcome) => void): void {
    const { deps } = this;
    attempt.wave?.onStart();
    const joiner = new Joiner(deps.streams);
    const onOutcome = (outcome: Outcome): void => {
      this.running.delete(attempt);
      deps.metrics.transactions[labelOf(outcome, attempt.isRead)].inc();
      attempt.wave?.onOutcome();
      done(outcome);
      joiner.release();
    };
    const onProgress = (): void => {
      const transaction = this.running.get(attempt);
      if (transaction !== undefined) transaction.progressMs = deps.clock.monoMs();
      attempt.onProgress?.();
    };
    const bytesMax = this.replyBytesMaxOf(attempt);
    const run = { attempt, joiner, bytesMax };
    const steps = attempt.isRead && !attempt.isOrdered ? readAndValidate(run) : this.commit(run);
    new StepRunner(deps, steps, attempt, bytesMax, onProgress, onOutcome).advance();
  }

  private replyBytesMaxOf({ isSliced, mayStream }: Attempt): number {
    const { slicedReplyBytesMax, memory } = this.deps;
    if (!isSliced) return RESULT_BYTES_MAX;
    const readBytesMax = mayStream ? Math.min(BUFFERED_RESULT_BYTES_MAX, memory.limitBytes / COPIES) : 0;
    return Math.max(slicedReplyBytesMax, readBytesMax);
  }

  /** Whether the attempt is waiting for the reply to its `decide`. */
  isInDoubt(attempt: Attempt): boolean {
    return this.running.get(attempt)?.phase === 'inDoubt';
  }

  /** Yields the running transactions that use one of these shards, or are making slow progress toward their commit. */
  *waitingFor(busy: BusyShards): Iterable<TransactionId> {
    const sinceMs = this.deps.clock.monoMs() - PROGRESS_MS;
    for (const [{ views }, { id, phase, progressMs }] of this.running) {
      const isBusy = busy.hasAny && [...views.keys()].some((shard) => busy.has(shard));
      if (isBusy || (phase === 'locking' && progressMs > sinceMs)) yield id;
    }
  }

  private nextId(): TransactionId {
    this.lastSequence = Math.max(this.lastSequence + 1, Math.floor(this.deps.clock.wallMs()) * 1000);
    return { coordinator: this.deps.coordinatorId, sequence: this.lastSequence };
  }

  /**
   * A long read first only takes its locks, and then reads outside the log, where it can return streams. If `decide`
   * succeeds, no shard can have released the locks in between. Writers of its keys wait, and may time out, until the
   * results that aren't streams have arrived.
   */
  private *commit(run: Run): Steps<Outcome> {
    const { attempt, joiner } = run;
    const { map, isRead, views } = attempt;
    const locksOnly = attempt.mayStream && attempt.isLong;
    const { clock } = this.deps;
    const id = this.nextId();
    const primary = attempt.home ?? (partsOf(attempt.plan, map).at(-1) as Part).shard;
    const transaction: Transaction = {
      id,
      locked: new Set(),
      attempt,
      joiner,
      progressMs: -Infinity,
      views,
      phase: 'locking',
    };
    this.running.set(attempt, transaction);
    const { locksShards = false } = attempt.plan;
    const unavailable = locksShards ? yield* probeShards(attempt) : null;
    if (unavailable !== null)
      return yield* this.withStoredReply(this.abort(transaction, unavailable), attempt, primary);
    for (let round = attempt.plan; ; transaction.views = new Map()) {
      const isFirst = round === attempt.plan;
      const flags =
        (isRead ? PartFlag.read : 0) |
        (isFirst ? 0 : PartFlag.holdsLocks) |
        (round.drains === true ? PartFlag.drains : 0) |
        (locksOnly ? PartFlag.locksOnly : 0);
      const head = { id, flags, mapVersion: map.version };
      const parts = partsOf(round, map);
      const decidesWithPart = round.next === undefined && !locksOnly && attempt.tagged === undefined;
      const last = decidesWithPart && parts.at(-1)?.shard === primary ? parts.pop() : undefined;
      const results: Uint8Array[] = [];

      for (let lockedAtMs = Infinity; parts.length > 0; lockedAtMs = Math.min(lockedAtMs, clock.monoMs())) {
        const isInOrder = attempt.isOrdered && (locksShards || clock.monoMs() - lockedAtMs < ORDERED_MS_MAX);
        const waits = isFirst && (isInOrder || parts.length === 1);
        const prepareHead = waits ? { ...head, flags: flags | PartFlag.waits } : head;
        const together = parts.splice(0, waits ? 1 : parts.length);
        const replies = yield together.map((part) =>
          stepOf(part, round, transaction.views, 0, attempt.memory, (w) =>
            beginPrepare(w, headOf(part, prepareHead, attempt), primary),
          ),
        );
        for (const [at, { shard }] of together.entries())
          if (mayHaveRun(replies[at] as Uint8Array)) transaction.locked.add(shard);
        const failure = yield* collect(together, replies, results, round, waits, run);
        if (failure !== null)
          return yield* this.withStoredReply(this.abort(transaction, failure), attempt, primary);
        if (locksShards && isInOrder) transaction.progressMs = clock.monoMs();
      }
      if (locksOnly) {
        const read = yield* readParts(run, (transaction.views = new Map()));
        if (read.kind !== 'read') return this.abort(transaction, read);
        const lastHead = { ...head, flags: PartFlag.read | PartFlag.holdsLocks };
        return yield* this.decide(
          lastHead,
          { shard: primary, indexes: [] },
          read.round,
          read.results,
          transaction,
          0,
        );
      }
      if (round.next !== undefined) {
        round = yield* roundAfter(round, results, joiner);
        if (round.error === undefined) continue;
        const aborted = this.abort(transaction, { kind: 'failed', result: round.error });
        return yield* this.withStoredReply(aborted, attempt, primary);
      }
      const part = last ?? { shard: primary, indexes: [] };
      return yield* this.decide(head, part, round, results, transaction, isRead ? 0 : attempt.flags);
    }
  }

  private *decide(
    head: PartHead,
    part: Part,
    round: Round,
    results: Uint8Array[],
    transaction: Transaction,
    flags: number,
  ): Steps<Outcome> {
    assert(transaction.phase === 'locking', 'a transaction was decided twice');
    const { tagged } = transaction.attempt;
    const joined = tagged && (yield* resultsOf(round, results, transaction.joiner));
    transaction.phase = 'inDoubt';
    const isRead = (head.flags & PartFlag.read) !== 0;
    const others = [...transaction.locked].filter((shard) => shard !== part.shard);
    // A read needs no commit record, because its locks are released whatever the outcome.
    const [reply] = (yield [
      tagged && joined
        ? {
            shard: part.shard,
            request: decideWithReplies(
              { ...head, flags: transaction.locked.has(part.shard) ? head.flags | PartFlag.holdsLocks : 0 },
              part.shard,
              isRead ? [] : others,
              tagged,
              joined,
            ),
            flags,
          }
        : stepOf(part, round, transaction.views, flags, transaction.attempt.memory, (w) =>
            beginDecide(w, headOf(part, head, transaction.attempt), isRead ? [] : others),
          ),
    ]) as [Uint8Array];
    // Whatever became of a read, it has written nothing.
    if (isRead || !mayHaveRun(reply)) transaction.phase = 'rejected';
    if (reply[0] === Tag.int) {
      this.lastSequence = Math.max(this.lastSequence, new ByteReader(reply, 1).u64());
      return this.abort(transaction, CONFLICT);
    }
    if (!isRead && reply[0] !== Tag.array && mayHaveRun(reply)) {
      transaction.attempt.onUnlocked?.();
      return { kind: 'unknown', result: reply };
    }
    if (reply[0] !== Tag.array) return this.abort(transaction, failureOf(reply, part.shard, round, true));
    transaction.phase = 'committed';
    this.finish(transaction, others, true, isRead ? null : part.shard);
    if (tagged && joined) {
      for (const each of tagged)
        if ('number' in each)
          each.session.in(part.shard).onStored(each.number, (joined[each.index] as Uint8Array).length);
      return { kind: 'done', results: joined };
    }
    const { joiner } = transaction;
    store(part, yield* joiner.elementsOf(reply), results);
    return { kind: 'done', results: yield* resultsOf(round, results, joiner) };
  }

  /**
   * A request that was aborted by its own condition or error gets a stored reply too. If it were resent, it couldn't run again,
   * because the connection's later commands may have run.
   */
  private *withStoredReply(
    outcome: Outcome,
    { tagged, isBatch, map, plan }: Attempt,
    primary: GroupId,
  ): Steps<Outcome> {
    if (tagged === undefined || isBatch || outcome.kind !== 'failed') return outcome;
    const { result } = outcome;
    if (result[0] === Tag.failed || isLockedResult(result, 0)) return outcome;
    const head = { id: this.nextId(), flags: 0, mapVersion: map.version };
    const [reply] = (yield [
      { shard: primary, request: decideWithReplies(head, primary, [], tagged, [result]), flags: 0 },
    ]) as [Uint8Array];
    if (reply[0] === Tag.int) {
      this.lastSequence = Math.max(this.lastSequence, new ByteReader(reply, 1).u64());
      return CONFLICT;
    }
    // Without the stored reply, the request may run in the next attempt, so this result must not be its reply.
    return reply[0] === Tag.array ? outcome : failureOf(reply, primary, plan, true);
  }

  private abort(transaction: Transaction, outcome: Outcome): Outcome {
    const { phase, attempt } = transaction;
    assert(phase === 'locking' || phase === 'rejected', 'a transaction that may have committed was aborted');
    transaction.phase = 'aborted';
    this.finish(transaction, [...transaction.locked], false, null);
    // The result has grown since the attempt without locks.
    const needsStreams = attempt.mayStream && !attempt.isLong && outcome.kind === 'failed';
    return needsStreams && isTooLarge(outcome.result) ? LONG_CONFLICT : outcome;
  }

  /**
   * Sends the outcome to these shards in the background. Once they have all applied it, `primary` may drop its commit
   * record.
   */
  private finish(
    transaction: Transaction,
    shards: readonly GroupId[],
    isCommitted: boolean,
    primary: GroupId | null,
  ): void {
    if (shards.length === 0) return transaction.attempt.onUnlocked?.();
    const { id } = transaction;
    const { clock, submit } = this.deps;
    const w = new ByteWriter(32);
    encodeFinish(w, id, isCommitted);
    const queues = isCommitted ? (transaction.attempt.queues ?? []) : [];
    for (const queue of queues) queue.beginFinishing();
    let missing = shards.length;
    let isFinished = true;
    const client = internalClient((_token, bytes, start) => {
      isFinished &&= bytes[start] === Tag.ok;
      if (--missing > 0) return;
      if (isFinished && primary !== null) this.forgetSoon(primary, id);
      transaction.attempt.onUnlocked?.();
      for (const queue of queues) queue.endFinishing();
    });
    const send = (): void => {
      const request = Request.of(w.view(), clock.monoMs() + FINISH_MS);
      for (const shard of shards) submit(client, request.toShard(shard));
    };
    const { wave } = transaction.attempt;
    if (wave !== undefined && isCommitted) wave.afterOutcomes(clock.monoMs(), send);
    else send();
  }

  forgetSoon(primary: GroupId, id: TransactionId): void {
    const { finished } = this;
    if (finished.size === 0) this.deps.timers.after(FORGET_MS, this.forgetAll);
    const ids = finished.get(primary);
    if (ids === undefined) finished.set(primary, [id]);
    else ids.push(id);
  }

  private readonly forgetAll = (): void => {
    const { clock, submit } = this.deps;
    for (const [primary, ids] of this.finished) {
      const w = new ByteWriter(64);
      encodeForget(w, ids);
      submit(internalClient(), Request.of(w.view(), clock.monoMs() + FINISH_MS).toShard(primary));
    }
    this.finished.clear();
  };
}

/** A result that doesn't fit into a log entry is delivered, but can't be replayed. */
function decideWithReplies(
  head: PartHead,
  primary: GroupId,
  participants: readonly GroupId[],
  tagged: readonly TaggedRequest[],
  results: readonly Uint8Array[],
): Uint8Array {
  const w = new ByteWriter(256);
  const ofClients = tagged.some((each) => 'home' in each) ? PartFlag.ofClients : 0;
  beginDecide(w, { ...head, flags: head.flags | PartFlag.replies | ofClients }, participants);
  for (const each of tagged) {
    const result = results[each.index] as Uint8Array;
    if ('home' in each) {
      if (each.home.call !== undefined && !hasTaken(result, 0)) continue;
      each.home.call?.used.add(primary);
      writeSessionFields(w, each.home);
    } else each.session.in(primary).tagOf(each.number, each.shape).write(w);
    putValue(w, w.length + result.length > RESULT_BYTES_MAX ? REPLY_DROPPED : result);
  }
  return w.view();
}

/**
 * Returns a failure unless every shard has a majority, which a read of no keys shows. Locks on whole shards would otherwise
 * spread one shard's outage to all the others, for as long as it lasts if that shard gets the `decide`.
 */
function* probeShards({ plan, map, views }: Attempt): Steps<Outcome | null> {
  const steps = partsOf(plan, map).map(({ shard }) =>
    stepOf({ shard, indexes: [] }, plan, views, readFlags(Consistency.quorum), undefined, (w) =>
      beginReadPart(w, 0),
    ),
  );
  for (const [at, reply] of (yield steps).entries())
    if (reply[0] !== Tag.array) return failureOf(reply, (steps[at] as Step).shard, plan, true);
  return null;
}

/** Reads without locks, and then checks that no key has changed since it was first read. */
function* readAndValidate(run: Run): Steps<Outcome> {
  const { views, flags } = run.attempt;
  const read = yield* readParts(run, views);
  if (read.kind !== 'read') return read;
  const { round, results, stamps, hasStreams } = read;
  const isLong = hasStreams || results.some(({ length }) => length > LONG_RESULT_BYTES);
  const validations = stamps.map(({ shard, stamp }): Step => {
    const w = new ByteWriter(COMMAND_HEADER_BYTES + stamp.length);
    beginCommand(w, Op.validate);
    putRoutingEpoch(w.buffer, 0, views.get(shard)?.routingEpoch ?? 0);
    w.bytes(stamp, BYTES_HEAD_BYTES, stamp.length);
    return { shard, request: w.view(), flags };
  });
  for (const [at, reply] of (yield validations).entries()) {
    if (reply[0] !== Tag.int) return failureOf(reply, (validations[at] as Step).shard, round, true);
    if (reply.at(-1) === 0) return isLong ? LONG_CONFLICT : CONFLICT;
  }
  return { kind: 'done', results: yield* resultsOf(round, results, run.joiner) };
}

/** Whether a request's result may be a stream. */
export function mayStreamAcrossShards(request: Uint8Array): boolean {
  if (request[0] === Op.callRead) return isSliced(request, 0);
  return request[0] === Op.readTransaction && isStreamed(request, 0);
}

/** Runs all rounds of a read outside the log. */
function* readParts(run: Run, views: Attempt['views']): Steps<Outcome | Read> {
  const { attempt, joiner } = run;
  const stamps: Read['stamps'] = [];
  let hasStreams = false;
  for (let round = attempt.plan; ;) {
    const parts = partsOf(round, attempt.map);
    const steps = parts.map((part) =>
      stepOf(part, round, views, attempt.flags, attempt.memory, (w) =>
        beginReadPart(w, attempt.mayStream ? parts.length : 0),
      ),
    );
    const replies = steps.length === 0 ? [] : [...(yield steps)];
    for (const [at, reply] of replies.entries()) {
      if (reply[0] !== Tag.array || reply === DROPPED_REPLY) continue;
      const [result, stamp] = (yield* joiner.elementsOf(reply)) as [Uint8Array, Uint8Array];
      replies[at] = result;
      hasStreams ||= handlesOfPart(reply, 0, reply.length).length > 0;
      if (round === attempt.plan) stamps.push({ shard: (parts[at] as Part).shard, stamp });
    }
    const results: Uint8Array[] = [];
    const failure = yield* collect(parts, replies, results, round, true, run);
    if (failure !== null) return failure;
    if (round.next === undefined) return { kind: 'read', round, results, stamps, hasStreams };
    round = yield* roundAfter(round, results, joiner);
  }
}

/** Returns the parts in ascending shard order. */
function partsOf({ pieces }: Round, map: ShardMap): Part[] {
  const parts = new Map<GroupId, Part>();
  pieces.forEach(({ slot }, index) => {
    const shard = map.shardIdOfSlot(slot);
    const part = parts.get(shard);
    if (part === undefined) parts.set(shard, { shard, indexes: [index] });
    else part.indexes.push(index);
  });
  return [...parts.values()].sort((a, b) => a.shard - b.shard);
}

function headOf({ shard }: Part, head: PartHead, { sameKeysIn }: Attempt): PartHead {
  return sameKeysIn?.includes(shard) === true ? { ...head, flags: head.flags | PartFlag.sameKeys } : head;
}

function stepOf(
  { shard, indexes }: Part,
  { pieces }: Round,
  views: Attempt['views'],
  flags: number,
  memory: Attempt['memory'],
  begin: (w: ByteWriter) => void,
): Step {
  let bytes = STEP_HEAD_BYTES;
  for (const index of indexes) bytes += NESTED_LENGTH_BYTES + (pieces[index] as Piece).request.length;
  const w = memory === undefined ? new ByteWriter(bytes, BUFFERS) : writerIn(memory, bytes);
  begin(w);
  putRoutingEpoch(w.buffer, 0, views.get(shard)?.routingEpoch ?? 0);
  for (const index of indexes) {
    const { request } = pieces[index] as Piece;
    appendCommand(w, request, 0, request.length);
  }
  return { shard, request: w.view(), flags };
}

/** Stores the results of the parts' pieces in `results`. Returns the failure if there is one, and otherwise null. */
function* collect(
  parts: readonly Part[],
  replies: readonly Uint8Array[],
  results: Uint8Array[],
  round: Round,
  hasWaited: boolean,
  { joiner, bytesMax }: Run,
): Pausable<Outcome | null> {
  let failure: Outcome | null = null;
  for (const [at, { shard }] of parts.entries()) {
    const reply = replies[at] as Uint8Array;
    if (reply[0] === Tag.array || (failure !== null && failure.kind !== 'conflict')) continue;
    failure = failureOf(reply, shard, round, hasWaited);
    if (failure.kind === 'failed' && hasReason(reply, 'OUTCOME_UNKNOWN'))
      failure = { ...failure, isLost: true };
  }
  if (failure !== null) return failure;
  if (replies.includes(DROPPED_REPLY)) return TOO_LARGE;
  for (const [at, part] of parts.entries())
    store(part, yield* joiner.elementsOf(replies[at] as Uint8Array), results);
  return results.reduce((sum, { length }) => sum + length, 0) > bytesMax ? TOO_LARGE : null;
}

function store({ indexes }: Part, elements: readonly Uint8Array[], results: Uint8Array[]): void {
  elements.forEach((result, i) => (results[indexes[i] as number] = result));
}

/**
 * Interprets the response to a step that commits nothing. Even if that step's outcome is unknown, the transaction
 * definitely didn't commit.
 */
function failureOf(reply: Uint8Array, shard: GroupId, round: Round, hasWaited: boolean): Outcome {
  if (hasReason(reply, 'STALE_MAP')) return { kind: 'stale', shard };
  if (reply[0] === Tag.int || (isLockedResult(reply, 0) && !hasWaited)) return CONFLICT;
  if (reply[0] === Tag.bytes) return { kind: 'failed', result: reply.subarray(BYTES_HEAD_BYTES) };
  if (reply[0] === Tag.nil) return { kind: 'failed', result: round.ifChanged ?? reply };
  if (!mayHaveRun(reply) || hasReason(reply, 'INTERNAL')) return { kind: 'failed', result: reply, shard };
  const w = new ByteWriter(128);
  putFailed(w, 'UNAVAILABLE', `shard ${shard} did not respond, so the transaction was aborted`, 0);
  return { kind: 'failed', result: w.view(), shard };
}

function isTooLarge([tag, error]: Uint8Array): boolean {
  return tag === Tag.error && (error === KvError.tooLarge || error === KvError.transactionTooLarge);
}

function hasReason([tag, number]: Uint8Array, reason: ErrorReason): boolean {
  return tag === Tag.failed && number === ERROR_REASONS[reason].number;
}

/** Whether a step with this response may have changed its shard. */
function mayHaveRun(reply: Uint8Array): boolean {
  const [tag, error] = reply;
  if (tag === Tag.failed) return !isDefiniteFailure(reply, 0);
  return (
    tag === Tag.array ||
    (tag === Tag.error && (error === KvError.replyDropped || error === KvError.sequenceAcknowledged))
  );
}

function labelOf({ kind }: Outcome, isRead: boolean): AttemptOutcome {
  if (kind === 'done') return isRead ? 'read' : 'committed';
  return kind === 'failed' ? 'aborted' : kind === 'stale' ? 'rerouted' : kind;
}
