/**
 * The state of read leases: a voter's promise, the leader's lease that a quorum of promises supports, and the leases that
 * the leader grants to followers. The protocol is in leases.ts.
 *
 * All times are on this replica's monotonic clock. Messages carry only durations.
 */
import {
  assert,
  type LogIndex,
  type MonoMs,
  type ReadyNumber,
  type Term,
} from '../../foundation/base/index.js';
import type { LeaseOptions } from './types.js';

/** Allows for the rounding error of a clock with millisecond resolution. */
const MARGIN_MS = 2;
/** A replica *has readers* for this many promise durations after a read. */
const READER_PROMISES = 10;
const ROUNDS_KEPT_MAX = 64;

/** The options of a replica that neither makes promises nor holds leases. */
const NO_LEASES: LeaseOptions = { promiseMs: 0, driftRatio: 0, startedAtMs: 0 };

/**
 * A voter's promise not to elect another leader. A restarted replica doesn't know when it last promised, so it
 * promises from its start for the duration in its *promise record*. It never promises for longer than the durable
 * record says, whatever its settings were or have become.
 */
export class VoterPromise {
  untilMs: MonoMs;
  /** The newest value of the record, and the part of it that is durable. */
  recordedMs: number;
  durableMs: number;
  /** Whether the next Ready must carry the record. */
  isRecordDue = false;
  /** The Ready that carried the newest record. */
  recordReady: ReadyNumber = 0;
  /** The end of the promise that the replica started with. */
  private readonly inheritedUntilMs: MonoMs;

  constructor(startedAtMs: MonoMs, recordedMs: number) {
    this.recordedMs = this.durableMs = recordedMs;
    this.untilMs = this.inheritedUntilMs = recordedMs === 0 ? -Infinity : startedAtMs + recordedMs;
  }

  extendTo(untilMs: MonoMs): void {
    if (untilMs > this.untilMs) this.untilMs = untilMs;
  }

  raiseRecord(durationMs: number): void {
    if (durationMs <= this.recordedMs) return;
    this.recordedMs = durationMs;
    this.isRecordDue = true;
  }

  /** No promise of this process may have more than `durationMs` left. */
  lowerRecord(durationMs: number, nowMs: MonoMs): void {
    if (durationMs >= this.recordedMs || nowMs < this.inheritedUntilMs) return;
    this.recordedMs = durationMs;
    this.durableMs = Math.min(this.durableMs, durationMs);
    this.isRecordDue = true;
  }

  /** Returns the record for the Ready with this number, or null if it hasn't changed. */
  takeRecord(ready: ReadyNumber): number | null {
    if (!this.isRecordDue) return null;
    this.isRecordDue = false;
    this.recordReady = ready;
    return this.recordedMs;
  }

  onPersisted(ready: ReadyNumber): void {
    if (!this.isRecordDue && ready >= this.recordReady) this.durableMs = this.recordedMs;
  }
}

/** A read round in which the leader asked for promises. */
export interface PromiseRound {
  readonly number: number;
  readonly openedAtMs: MonoMs;
  /** When a quorum had responded, or null until then. */
  confirmedAtMs: MonoMs | null;
}

/** The time for which no other replica can become leader. */
export class LeaderLease {
  untilMs: MonoMs = -Infinity;
  /** The term in which this leader sent `timeout_now`, and the tick. It can't hold a lease in that term. */
  barredTerm: Term = 0;
  barredAtTick = 0;
  /** The highest index that a quorum had synced at the last tick. */
  quorumIndexAtTick: LogIndex = 0;
  private rounds: PromiseRound[] = [];

  open(number: number, nowMs: MonoMs): void {
    if (this.rounds.length >= ROUNDS_KEPT_MAX) this.rounds.shift();
    this.rounds.push({ number, openedAtMs: nowMs, confirmedAtMs: null });
  }

  round(number: number): PromiseRound | null {
    for (let i = this.rounds.length - 1; i >= 0; i--)
      if (this.rounds[i]?.number === number) return this.rounds[i] as PromiseRound;
    return null;
  }

  /** Ends the lease. Responses to rounds that are already in flight won't renew it. */
  void(): void {
    this.untilMs = -Infinity;
    this.rounds = [];
  }
}

/** What the leader knows about one follower's promise and lease. */
export class FollowerLease {
  /** The follower won't elect another leader before this time. */
  promisedUntilMs: MonoMs = -Infinity;
  /** The follower may be serving reads alone until this time. */
  grantedUntilMs: MonoMs = -Infinity;
  /** Numbers the grants in this term, so that the return of an old lease can't end a newer one. */
  lastGrant = 0;
  /** The highest index that the follower was sent in this term. No receipt names a later uncommitted entry. */
  sent: LogIndex = 0;
  /** The follower has had the entries up to this index, though perhaps only in memory. */
  received: LogIndex = 0;
  /** Whether a lease for this follower would slow writes down. That is assumed until it has responded in time. */
  isSlow = true;
  /** Rises with each late response, and falls with each timely one. */
  lateness = 1;
}

/** A follower's own lease, and its request for the next one. */
export class HeldLease {
  untilMs: MonoMs = -Infinity;
  /** See `FollowerLease.lastGrant`. */
  grant = 0;
  /** The id of the unanswered request, or 0. */
  requestId = 0;
  requestedAtMs: MonoMs = -Infinity;

  /** Ends the lease. A grant that is already in flight won't renew it. */
  drop(): void {
    this.untilMs = -Infinity;
    this.requestId = 0;
  }
}

export class LeaseState {
  /**
   * The host sets this before each input. It may be outdated afterward, which is safe. A promise or a grant counts from
   * a time after its request arrived, and a lease from a time before it was requested.
   */
  nowMs: MonoMs;
  /** Whether the replica asks for promises and leases, and serves reads from them. It honors others' leases regardless. */
  isAllowed = false;
  lastReadMs: MonoMs = -Infinity;
  /** The longest promise that this replica makes or asks for. */
  readonly promiseMs: number;
  readonly promise: VoterPromise;
  readonly leader = new LeaderLease();
  readonly held = new HeldLease();
  private readonly driftRatio: number;

  constructor(options: LeaseOptions | null, recordedPromiseMs: number) {
    const { promiseMs, driftRatio, startedAtMs } = options ?? NO_LEASES;
    assert(Number.isInteger(promiseMs) && promiseMs >= 0, `invalid promiseMs ${promiseMs}`);
    assert(driftRatio >= 0 && driftRatio < 1, `invalid driftRatio ${driftRatio}`);
    this.nowMs = startedAtMs;
    this.promiseMs = promiseMs;
    this.driftRatio = driftRatio;
    this.promise = new VoterPromise(startedAtMs, recordedPromiseMs);
  }

  noteTime(nowMs: MonoMs): void {
    if (nowMs > this.nowMs) this.nowMs = nowMs;
  }

  get isPromised(): boolean {
    return this.nowMs < this.promise.untilMs;
  }

  get hasReaders(): boolean {
    return this.isAllowed && this.nowMs - this.lastReadMs < READER_PROMISES * this.promiseMs;
  }

  /** How long this replica may rely on a duration that another replica measures. */
  lessDrift(durationMs: number): number {
    return durationMs * (1 - this.driftRatio) - MARGIN_MS;
  }
}
