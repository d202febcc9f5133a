/**
 * State for linearizable reads: the leader's read rounds, and a follower's requests to the leader. The protocol is in
 * read-index.ts.
 */
import {
  assert,
  type LogIndex,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../foundation/base/index.js';
import type { RaftOptions, ReadOutcome } from './types.js';

interface ReadOutbox {
  addRead(outcome: ReadOutcome): void;
}

/** A read that another replica requested. `context` is that replica's id for the request. */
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

/** A confirmed remote read whose response hasn't been sent yet. */
export interface RemoteReply {
  readonly read: RemoteRead;
  readonly index: LogIndex;
}

/** Shared by all rounds that have no remote reads. Never modified. */
const NO_REMOTES: RemoteRead[] = [];

/**
 * New reads open a round only while fewer than this many rounds are in flight. Otherwise they wait for the next round.
 * With a round trip of 16 ms, this is still enough for one round per millisecond.
 */
const ROUNDS_FOR_READS_MAX = 16;
/**
 * The limit on all rounds in flight. The extra capacity is for retries. There is one retry per heartbeat interval,
 * which is far longer than a response takes.
 */
const ROUNDS_MAX = 64;

/**
 * Reads that are waiting for a quorum to confirm the leader (Raft thesis, section 6.4), batched into rounds.
 *
 * A round covers the reads that arrived before its messages were built, and serves them at the commit index of that
 * moment. By acknowledging round r, a peer shows that it still recognized this leader after r was built, and therefore
 * after every earlier round was built. It is thus enough to track the newest round that each peer acknowledged. A lost
 * round doesn't have to be resent, because any later round confirms its reads too.
 *
 * A leader never reuses a round number, and responses carry the term, so a response can't confirm a round from another
 * term.
 *
 * A read is either local or `remote`, meaning that a follower requested it (see `IndexRequests`).
 */
export class ReadRounds {
  /** The contexts (the caller's ids) of reads that aren't in a round yet. */
  private pending: number[] = [];
  private pendingRemotes: RemoteRead[] = [];
  /** The rounds in flight, oldest first. */
  private rounds: Round[] = [];
  private lastNumber = 0;
  /** Confirmed reads from followers, added by `confirmUpTo`. The caller sends the responses and clears the list. */
  readonly replies: RemoteReply[] = [];
  /** Set when reads are still waiting at the next heartbeat, because their round's messages may have been lost. */
  private retryDue = false;
  /** Whether the pending reads need a round even though another one is in flight. */
  private isUrgent = false;
  /** The number of waiting reads, whether or not they are in a round. */
  waiting = 0;
  /**
   * The node that acknowledges rounds fastest. If the voter on that node and the leader together form a quorum, rounds
   * may be sent to that voter alone. 0 means that rounds go to all voters.
   */
  nearestNode: NodeId = 0;

  get lastRound(): number {
    return this.lastNumber;
  }

  get wantsRound(): boolean {
    if (this.retryDue) return true;
    return this.hasPending && this.rounds.length < (this.isUrgent ? ROUNDS_FOR_READS_MAX : 1);
  }

  private get hasPending(): boolean {
    return this.pending.length > 0 || this.pendingRemotes.length > 0;
  }

  /** Whether the next round is a retry of earlier rounds or a lease renewal. */
  get isRetryDue(): boolean {
    return this.retryDue;
  }

  /** With `mayWait`, the read doesn't open a round until those in flight are confirmed, or `hurry` is called. */
  add(context: number, mayWait: boolean): void {
    this.pending.push(context);
    this.waiting++;
    if (!mayWait) this.isUrgent = true;
  }

  addRemote(read: RemoteRead): void {
    this.pendingRemotes.push(read);
    this.waiting++;
    this.isUrgent = true;
  }

  /** The pending reads stop waiting for the rounds in flight. */
  hurry(): void {
    this.isUrgent = this.hasPending;
  }

  /** Cancels a scheduled retry or lease renewal. No reads may be waiting. */
  cancelRetry(): void {
    assert(this.waiting === 0, 'cannot cancel a retry while reads are waiting');
    this.retryDue = false;
  }

  /** Schedules another round if any round is unconfirmed. With `always`, schedules one regardless. */
  requestRetry(always: boolean): void {
    if (always || this.rounds.length > 0) this.retryDue = true;
  }

  /** Discards the rounds in flight after a membership change. Their reads move to the next round. */
  restart(): void {
    if (this.rounds.length === 0) return;
    const rounds = this.rounds;
    this.rounds = [];
    this.pending = rounds.flatMap((round) => round.contexts).concat(this.pending);
    this.pendingRemotes = rounds.flatMap((round) => round.remotes).concat(this.pendingRemotes);
    this.retryDue = false;
  }

  /** Opens a round for all pending reads, to be served at `index`, and returns the round's number. */
  open(index: LogIndex): number {
    assert(this.wantsRound, 'opened a read round that is not needed');
    this.retryDue = this.isUrgent = false;
    if (this.rounds.length >= ROUNDS_MAX) this.mergeOldest();
    this.lastNumber++;
    const hasRemotes = this.pendingRemotes.length > 0;
    const remotes = hasRemotes ? this.pendingRemotes : NO_REMOTES;
    this.rounds.push({ number: this.lastNumber, index, contexts: this.pending, remotes });
    this.pending = [];
    if (hasRemotes) this.pendingRemotes = [];
    return this.lastNumber;
  }

  /** Confirms all rounds up to `number`. */
  confirmUpTo(number: number, outbox: ReadOutbox): void {
    let count = 0;
    for (; count < this.rounds.length; count++) {
      const round = this.rounds[count] as Round;
      if (round.number > number) break;
      for (const context of round.contexts)
        outbox.addRead({ kind: 'confirmed', context, index: round.index });
      for (const read of round.remotes) this.replies.push({ read, index: round.index });
      this.waiting -= round.contexts.length + round.remotes.length;
    }
    while (count-- > 0) this.rounds.shift();
    if (this.rounds.length === 0) this.retryDue = false;
  }

  /**
   * Aborts all waiting reads because they can no longer be confirmed. Followers abort their own reads when they learn
   * of a new leader.
   */
  abort(leader: ReplicaId, outbox: ReadOutbox): void {
    for (const round of this.rounds) {
      for (const context of round.contexts) outbox.addRead({ kind: 'aborted', context, leader });
    }
    for (const context of this.pending) outbox.addRead({ kind: 'aborted', context, leader });
    this.rounds = [];
    this.pending = [];
    this.pendingRemotes = [];
    this.retryDue = this.isUrgent = false;
    this.waiting = 0;
  }

  /**
   * Moves the oldest round's reads to the next round. This is safe because the next round also began after those reads
   * arrived.
   */
  private mergeOldest(): void {
    const oldest = this.rounds.shift();
    const next = this.rounds[0];
    assert(oldest !== undefined && next !== undefined, 'no rounds to merge');
    next.contexts = oldest.contexts.concat(next.contexts);
    if (oldest.remotes.length > 0) next.remotes = oldest.remotes.concat(next.remotes);
  }
}

interface IndexRequest {
  /** The context that the caller passed to `readIndex`. */
  readonly context: number;
  readonly atTick: number;
  readonly atMs: MonoMs;
}

/**
 * Request ids start at `random(START_IDS) * IDS_PER_START`. The two constants are small enough for that product to be a
 * safe integer.
 */
const START_IDS = 2 ** 30;
const IDS_PER_START = 2 ** 22;

/**
 * A follower's pending requests to the leader for a read index (Raft thesis, section 6.4, last paragraph).
 *
 * A response counts only if its id matches a pending request. Every attempt gets a new id, so a late response to an
 * aborted request is ignored. Ids start at a random number, so a response to a request from before a restart is ignored
 * too. Requests are aborted when the leader or term changes, and after an election timeout.
 */
export class IndexRequests {
  /** The pending requests by id, oldest first. */
  private readonly open = new Map<number, IndexRequest>();
  private lastId = 0;
  /** How long the leader took to respond to the last request for an index or a lease. */
  roundTripMs = 0;

  constructor(private readonly options: Pick<RaftOptions, 'random' | 'electionTicks'>) {}

  get count(): number {
    return this.open.size;
  }

  nextId(): number {
    if (this.lastId === 0) this.lastId = this.options.random(START_IDS) * IDS_PER_START;
    return ++this.lastId;
  }

  /** Adds a request and returns its id. */
  add(context: number, atTick: number, atMs: MonoMs): number {
    const id = this.nextId();
    this.open.set(id, { context, atTick, atMs });
    return id;
  }

  /**
   * Confirms the request with this id, and all earlier ones. Their reads had arrived when it was sent, so its index
   * is valid for them too. Reads thus keep their order even if a message is lost.
   */
  confirmUpTo(lastId: number, index: LogIndex, nowMs: MonoMs, outbox: ReadOutbox): void {
    const last = this.open.get(lastId);
    if (last === undefined) return;
    this.roundTripMs = nowMs - last.atMs;
    for (const [id, { context }] of this.open) {
      if (id > lastId) return;
      this.open.delete(id);
      outbox.addRead({ kind: 'confirmed', context, index });
    }
  }

  has(id: number): boolean {
    return this.open.has(id);
  }

  abort(leader: ReplicaId, outbox: ReadOutbox): void {
    if (this.open.size === 0) return;
    for (const { context } of this.open.values()) outbox.addRead({ kind: 'aborted', context, leader });
    this.open.clear();
  }

  /** Aborts requests that have timed out, either because a message was lost or because the leader has no quorum. */
  expire(tick: number, outbox: ReadOutbox): void {
    for (const [id, { context, atTick }] of this.open) {
      if (tick - atTick < this.options.electionTicks) return;
      this.open.delete(id);
      outbox.addRead({ kind: 'aborted', context, leader: 0 });
    }
  }
}
