/**
 * The state behind linearizable reads: the leader's rounds, a follower's requests to its leader, and leases.
 * read-index.ts has the protocol.
 */
import { assert, type LogIndex, type MonoMs, type NodeId, type ReplicaId, type Term } from '../base/index.js';
import type { LeaseOptions, RaftOptions, ReadOutcome } from './types.js';

/** A read of another replica, which chose the context. */
export interface RemoteRead {
  readonly from: ReplicaId;
  readonly context: number;
}

interface Round {
  readonly number: number;
  readonly index: LogIndex;
  contexts: number[];
  remotes: RemoteRead[];
}

/** A confirmed read of another replica, which waits for the answer. */
export interface RemoteAnswer {
  readonly read: RemoteRead;
  readonly index: LogIndex;
}

/** Shared by rounds without remote reads. Never written to. */
const NO_REMOTES: RemoteRead[] = [];

/**
 * Limit of rounds in flight that are opened for new reads; more reads join the next round. Enough for a round every
 * turn at a latency of 10 ms.
 */
const ROUNDS_FOR_READS_MAX = 16;
/**
 * Limit of all rounds in flight. The difference is for retries, one per heartbeat, which is far longer than any
 * answer takes.
 */
const ROUNDS_MAX = 64;

/**
 * Reads that wait until their leader is confirmed (Raft thesis, section 6.4), grouped into rounds.
 *
 * A round covers the reads that arrived before its messages were built, all at the commit index of that moment. A
 * peer that answers round r had the leader's term after r was built, and so after every earlier round was built.
 * Therefore one number per peer, the newest round that it answered, confirms all rounds up to it. A lost round needs
 * no repetition, because a later one confirms its reads too.
 *
 * A leader never uses a round number twice, and answers have the term, so an answer can't confirm a round of another
 * term.
 *
 * Reads are this replica's own, or `remote`: requested by a follower (`IndexRequests`).
 */
export class ReadRounds {
  /** Contexts that no round covers yet. */
  private pending: number[] = [];
  private pendingRemotes: RemoteRead[] = [];
  /** Oldest first. */
  private rounds: Round[] = [];
  private lastNumber = 0;
  /** Filled by `confirmUpTo`; the sender of the answers empties it. */
  readonly answers: RemoteAnswer[] = [];
  /** A heartbeat is due and reads are still waiting, so the messages of their round may be lost. */
  private retryDue = false;
  /** The number of waiting reads, in rounds or not. */
  waiting = 0;
  /** The node whose voter may be asked alone; 0: all voters are asked. */
  nearestNode: NodeId = 0;

  get lastRound(): number {
    return this.lastNumber;
  }

  get wantsRound(): boolean {
    if (this.retryDue) return true;
    return (
      (this.pending.length > 0 || this.pendingRemotes.length > 0) && this.rounds.length < ROUNDS_FOR_READS_MAX
    );
  }

  /** Whether the next round repeats earlier ones, or renews a lease. */
  get isRetryDue(): boolean {
    return this.retryDue;
  }

  add(context: number): void {
    this.pending.push(context);
    this.waiting++;
  }

  addRemote(read: RemoteRead): void {
    this.pendingRemotes.push(read);
    this.waiting++;
  }

  /** No read is waiting, and no round is needed for anything else. */
  cancelRetry(): void {
    assert(this.waiting === 0, 'reads wait for a round');
    this.retryDue = false;
  }

  /** `always`: a round is needed even if no read waits for one. */
  requestRetry(always: boolean): void {
    if (always || this.rounds.length > 0) this.retryDue = true;
  }

  /** The members changed: open rounds are void, and a later one covers their reads. */
  restart(): void {
    if (this.rounds.length === 0) return;
    const rounds = this.rounds;
    this.rounds = [];
    this.pending = rounds.flatMap((round) => round.contexts).concat(this.pending);
    this.pendingRemotes = rounds.flatMap((round) => round.remotes).concat(this.pendingRemotes);
    this.retryDue = false;
  }

  /** Opens a round over all pending reads, to be served at `index`; returns its number. */
  open(index: LogIndex): number {
    assert(this.wantsRound, 'a read round that nobody waits for');
    this.retryDue = false;
    if (this.rounds.length >= ROUNDS_MAX) this.mergeOldest();
    this.lastNumber++;
    const hasRemotes = this.pendingRemotes.length > 0;
    const remotes = hasRemotes ? this.pendingRemotes : NO_REMOTES;
    this.rounds.push({ number: this.lastNumber, index, contexts: this.pending, remotes });
    this.pending = [];
    if (hasRemotes) this.pendingRemotes = [];
    return this.lastNumber;
  }

  /** Rounds up to `number` are confirmed. */
  confirmUpTo(number: number, outcomes: ReadOutcome[]): void {
    let count = 0;
    for (; count < this.rounds.length; count++) {
      const round = this.rounds[count] as Round;
      if (round.number > number) break;
      for (const context of round.contexts) outcomes.push({ kind: 'confirmed', context, index: round.index });
      for (const read of round.remotes) this.answers.push({ read, index: round.index });
      this.waiting -= round.contexts.length + round.remotes.length;
    }
    if (count > 0) this.rounds.splice(0, count);
    if (this.rounds.length === 0) this.retryDue = false;
  }

  /**
   * Aborts all waiting reads, which can't be confirmed any more. Followers abort their own when they learn of a new
   * leader.
   */
  abort(leader: ReplicaId, outcomes: ReadOutcome[]): void {
    for (const round of this.rounds) {
      for (const context of round.contexts) outcomes.push({ kind: 'aborted', context, leader });
    }
    for (const context of this.pending) outcomes.push({ kind: 'aborted', context, leader });
    this.rounds = [];
    this.pending = [];
    this.pendingRemotes = [];
    this.retryDue = false;
    this.waiting = 0;
  }

  /** The second oldest round takes over the oldest one's reads: it is later, but still began after they arrived. */
  private mergeOldest(): void {
    const oldest = this.rounds.shift();
    const next = this.rounds[0];
    assert(oldest !== undefined && next !== undefined, 'no rounds to merge');
    next.contexts = oldest.contexts.concat(next.contexts);
    if (oldest.remotes.length > 0) next.remotes = oldest.remotes.concat(next.remotes);
  }
}

interface IndexRequest {
  /** The caller's. */
  readonly context: number;
  readonly atTick: number;
}

/** The number of possible first ids, and of ids after each: together a safe integer. */
const PLACES = 2 ** 30;
const IDS_PER_PLACE = 2 ** 22;

/**
 * Requests for a read index that a follower has sent to its leader (Raft thesis, section 6.4, last paragraph).
 *
 * Every attempt has an id of its own, and ids begin at a random number. So an answer to a request from before a
 * restart, or to one that was given up, is ignored. Requests are aborted when the leader or its term changes, and
 * after an election time-out.
 */
export class IndexRequests {
  /** By id, oldest first. */
  private readonly open = new Map<number, IndexRequest>();
  private lastId = 0;

  constructor(private readonly options: Pick<RaftOptions, 'random' | 'electionTicks'>) {}

  get count(): number {
    return this.open.size;
  }

  /** Returns the id for the request. */
  add(context: number, atTick: number): number {
    if (this.lastId === 0) this.lastId = this.options.random(PLACES) * IDS_PER_PLACE;
    this.open.set(++this.lastId, { context, atTick });
    return this.lastId;
  }

  /** Returns the caller's context and removes the request; null for an unknown id. */
  take(id: number): number | null {
    const request = this.open.get(id);
    if (request === undefined) return null;
    this.open.delete(id);
    return request.context;
  }

  abort(leader: ReplicaId, outcomes: ReadOutcome[]): void {
    if (this.open.size === 0) return;
    for (const { context } of this.open.values()) outcomes.push({ kind: 'aborted', context, leader });
    this.open.clear();
  }

  /** Aborts requests without an answer in time: a message was lost, or the leader has no quorum. */
  expire(tick: number, outcomes: ReadOutcome[]): void {
    for (const [id, { context, atTick }] of this.open) {
      if (tick - atTick < this.options.electionTicks) return;
      this.open.delete(id);
      outcomes.push({ kind: 'aborted', context, leader: 0 });
    }
  }
}

interface OpenedRound {
  readonly number: number;
  readonly atMs: MonoMs;
}

/** The newest rounds without an answer are kept, up to this many. */
const ROUNDS_KEPT_MAX = 64;

/**
 * Leases: a leader with a lease answers reads without asking a quorum each time (docs/decisions/0007-reads.md).
 *
 * A voter that answers a read round promises to elect no other replica for `promiseMs`, counted from when it handled
 * the round. A leader whose round was answered in this way by a quorum has a lease for `holdMs`, counted from when it
 * opened the round, which was earlier. `holdMs` is shorter by as much as two monotonic clocks may drift apart. Every
 * election needs a voter of that quorum, so no other replica leads before the lease has ended.
 *
 * Both sides are here, since a replica may be either. The host sets the time (`noteTime`) before each input. An old
 * time only makes a lease shorter. A promise counts from a time at or after the message's arrival, so it is never too
 * short.
 *
 * A lease ends with the leadership, with a change of configuration, and for the rest of the term once `timeout_now`
 * was sent: the election that this starts ignores promises, and it may begin at any time.
 */
export class Lease {
  /** On a leader: until this time reads may be answered. 0: no lease. */
  untilMs: MonoMs = 0;
  private nowMs: MonoMs;
  private promisedUntilMs: MonoMs = 0;
  /** Oldest first. */
  private opened: OpenedRound[] = [];
  /** The term in which a transferee was told to campaign, so that there is no lease. */
  private barredTerm: Term = 0;

  /** `hasPast`: this replica was in a term before it started, so it may have promised. */
  constructor(
    private readonly options: LeaseOptions,
    hasPast: boolean,
  ) {
    const { promiseMs, holdMs, startedAtMs } = options;
    assert(holdMs > 0 && holdMs < promiseMs, `a lease of ${holdMs} ms on a promise of ${promiseMs} ms`);
    this.nowMs = startedAtMs;
    if (hasPast) this.promise();
  }

  noteTime(nowMs: MonoMs): void {
    if (nowMs > this.nowMs) this.nowMs = nowMs;
  }

  /** This voter answers a round now, and so makes its promise. */
  promise(): void {
    this.promisedUntilMs = this.nowMs + this.options.promiseMs;
  }

  get isPromised(): boolean {
    return this.nowMs < this.promisedUntilMs;
  }

  /** A leader sends a round. */
  open(number: number, term: Term): void {
    if (term === this.barredTerm) return;
    if (this.opened.length >= ROUNDS_KEPT_MAX) this.opened.shift();
    this.opened.push({ number, atMs: this.nowMs });
  }

  /** A quorum promised in answer to this round, or to a later one. */
  confirm(number: number): void {
    let count = 0;
    while (count < this.opened.length && (this.opened[count] as OpenedRound).number <= number) count++;
    if (count === 0) return;
    const newest = this.opened[count - 1] as OpenedRound;
    this.opened.splice(0, count);
    this.untilMs = newest.atMs + this.options.holdMs;
  }

  /** Ends the lease, and ignores answers to open rounds. */
  void(): void {
    this.untilMs = 0;
    this.opened = [];
  }

  bar(term: Term): void {
    this.barredTerm = term;
    this.void();
  }
}
