/**
 * The state of one replica. The other files in this directory operate on it.
 *
 * Invariants: the term never decreases, and `vote` is set at most once per term. `followers` is empty except on a
 * leader. `leader` equals `id` if and only if this replica is the leader. Each term has at most one leader.
 */
import {
  appended,
  assert,
  NO_ITEMS,
  type LogIndex,
  type ReadyNumber,
  type ReplicaId,
  type Term,
} from '../../foundation/base/index.js';
import { Backoff } from './backoff.js';
import { checkConfiguration, isMember, isSoleVoter, isVoter, peersOf } from './configuration.js';
import { FollowerLease, LeaseState } from './lease-state.js';
import { RaftLog } from './log.js';
import { IndexRequests, ReadRounds } from './read-state.js';
import { Tracing } from './tracer.js';
import type {
  Configuration,
  Entry,
  FetchRequest,
  FollowerStatus,
  HardState,
  Message,
  MessageType,
  RaftInitial,
  RaftOptions,
  RaftStatus,
  ReadOutcome,
  Role,
  RoleChange,
  SnapshotMeta,
} from './types.js';

/** The member of the message union with this type. */
export type MessageOf<T extends MessageType> = Extract<Message, { readonly type: T }>;

/** A fetch of committed entries that must be applied but are no longer in memory. */
export interface ApplyFetch {
  readonly id: number;
  readonly lo: LogIndex;
  readonly hi: LogIndex;
  atTick: number;
  /** The fetched entries, until a Ready takes them. */
  entries: readonly Entry[] | null;
}

export interface QuiescenceState {
  /** This replica is quiesced and ignores ticks. */
  quiesced: boolean;
  /** Leader only: this tick's heartbeats offer to quiesce. */
  offering: boolean;
  /**
   * Leader only: the number of consecutive idle ticks, the most recent idle tick, and the last log index at that tick.
   */
  idleTicks: number;
  lastTick: number;
  lastIndex: LogIndex;
}

export class RaftState {
  readonly id: ReplicaId;
  readonly log: RaftLog;
  readonly outbox = new Outbox();
  readonly reads = new ReadRounds();
  /** Non-leaders only: pending requests to the leader for a read index. */
  readonly requests: IndexRequests;
  readonly leases: LeaseState;
  /** Managed by quiescence.ts, except that election.ts wakes the replica when it loses its leader. */
  readonly quiescence: QuiescenceState = {
    quiesced: false,
    offering: false,
    idleTicks: 0,
    lastTick: 0,
    lastIndex: 0,
  };
  /** Emits trace events for tests. Null in production. */
  readonly tracing: Tracing | null;

  role: Role = 'follower';
  term: Term;
  /** The candidate that this replica voted for in `term`, or 0. */
  vote: ReplicaId;
  leader: ReplicaId = 0;

  configuration: Configuration;
  /** All other members, in a fixed order. */
  peers: readonly ReplicaId[] = [];
  /** Whether this replica is in the configuration's `voters` or `outgoing`. */
  isVoter = false;
  isSoleVoter = false;
  /**
   * The group's configuration version according to the first message, if this replica started without a configuration.
   * Otherwise 0.
   */
  versionAtJoin = 0;

  ticks = 0;
  /** Ticks since the leader's last message or the last granted vote. On a leader, ticks since the last CheckQuorum. */
  electionElapsed = 0;
  /** The current election timeout in ticks. It is randomized again on every role change. */
  electionTimeout = 0;
  readonly backoff: Backoff;
  heartbeatElapsed = 0;

  /** The votes received in the current election or pre-vote. */
  readonly votes = new Map<ReplicaId, boolean>();
  /** Leader only: the progress of each peer. */
  followers: Progress[] = [];
  /** The index of the empty entry that this leader appended when it was elected. */
  termStart: LogIndex = 0;
  /**
   * The index of the leader's newest entry that may be a configuration change. No other change is proposed until that
   * entry is applied. A new leader conservatively assumes that its last entry may be one.
   */
  changeIndex: LogIndex = 0;
  /** An append may be due for some follower. */
  replicationDue = false;
  heartbeatDue = false;
  /** The target of the leadership transfer in progress, or 0. */
  transferTarget: ReplicaId = 0;
  transferElapsed = 0;
  /** The transfer target has nearly caught up. The leader rejects proposals so that the target can finish. */
  isTransferring = false;

  /** This replica received TimeoutNow, and will campaign once it has applied all committed entries. */
  campaignOrdered = false;

  /** A snapshot that was accepted but hasn't been handed to the host to install yet. */
  pendingSnapshot: SnapshotMeta | null = null;
  applyFetch: ApplyFetch | null = null;
  lastFetchId = 0;

  /** The last Ready's number, and the hard state and role that the host was last given. */
  readyNumber: ReadyNumber = 0;
  readonly handedHardState: { -readonly [K in keyof HardState]: HardState[K] };
  handedRole: RoleChange;

  constructor(
    readonly options: RaftOptions,
    initial: RaftInitial,
  ) {
    checkOptions(options);
    const { hardState } = initial;
    assert(Number.isSafeInteger(hardState.term), `invalid term ${hardState.term}`);
    assert(Number.isSafeInteger(initial.lastIndex), `invalid last index ${initial.lastIndex}`);
    this.id = options.id;
    this.backoff = new Backoff(options.electionTicks);
    this.term = hardState.term;
    this.vote = hardState.vote;
    // The commit index isn't persisted on every commit, so a checkpoint may be ahead of it.
    let commit = Math.max(
      hardState.commit,
      initial.truncatedIndex,
      initial.appliedIndex,
      initial.configurationIndex,
    );
    let applied = initial.appliedIndex;
    if (options.suspect) {
      // Suspect means that the replica may have lost data on disk, including committed or even applied entries. The
      // entries that it still has may be outdated versions that were later overwritten, or may depend on lost state.
      // The replica therefore stops applying entries.
      applied = Math.min(applied, initial.lastIndex);
      commit = applied;
    }
    this.log = new RaftLog(initial, commit, applied, options.tailBytesMax);
    if (options.suspect && this.log.lastTerm > this.term) {
      // The hard state was lost too, so take the term from the log. Forgetting the vote is safe, because a suspect
      // replica never votes again.
      this.term = this.log.lastTerm;
      this.vote = 0;
    }
    assert(
      this.log.lastTerm <= this.term,
      `log term ${this.log.lastTerm} is above the current term ${this.term}`,
    );
    this.requests = new IndexRequests(options);
    this.leases = new LeaseState(options.lease ?? null, initial.promiseMs ?? 0);
    this.configuration = initial.configuration;
    this.setConfiguration(initial.configuration);
    this.handedHardState = { term: this.term, vote: this.vote, commit };
    this.handedRole = { role: this.role, term: this.term, leader: this.leader };
    this.restartElectionTimer();
    const { tracer = null } = options;
    this.tracing = tracer === null ? null : new Tracing(this, tracer);
    this.tracing?.report({ name: 'InitState' });
  }

  setConfiguration(configuration: Configuration): void {
    checkConfiguration(configuration);
    this.tracing?.report({ name: 'ApplyConfChange', newVoters: configuration.voters });
    this.configuration = configuration;
    this.peers = peersOf(configuration, this.id);
    this.isVoter = isVoter(configuration, this.id);
    this.isSoleVoter = isSoleVoter(configuration, this.id);
    // The lease was granted by the old configuration's voters.
    this.leases.leader.void();
    // A new replica may replay configurations from before it joined. Those don't mean that it was removed, and can be
    // recognized because their `highestId` is below its id. A real removal is reported to the host (the code that
    // drives this replica). It is reported again after a restart, in case the host hadn't confirmed it yet.
    if (!this.isMember && this.id <= configuration.highestId)
      this.outbox.removedFromVersion = configuration.version;
  }

  get isMember(): boolean {
    return isMember(this.configuration, this.id);
  }

  get leaderReady(): boolean {
    return this.role === 'leader' && this.log.commit >= this.termStart;
  }

  /** Whether this leader's read rounds ask for promises, which give it a lease (leases.ts). */
  get wantsPromises(): boolean {
    return this.leases.isAllowed && this.leases.leader.barredTerm !== this.term;
  }

  /** A follower that has reads is awake, even if it had agreed to quiesce. */
  noteReadsAt(follower: Progress): void {
    follower.recentlyActive = true;
    follower.agreed = false;
    this.quiescence.idleTicks = 0;
    this.quiescence.offering = false;
  }

  /** Gives up the requests to the leader and the lease from it, because the leader or the term has changed. */
  forgetLeader(newLeader: ReplicaId): void {
    this.requests.abort(newLeader, this.outbox);
    this.leases.held.drop();
  }

  endTransfer(): void {
    this.transferTarget = 0;
    this.isTransferring = false;
  }

  follower(id: ReplicaId): Progress | null {
    for (const progress of this.followers) if (progress.id === id) return progress;
    return null;
  }

  /** Requests the entries for `applyFetch` from the host. */
  pushApplyFetch(): void {
    const fetch = this.applyFetch;
    if (fetch === null) return;
    fetch.atTick = this.ticks;
    const { id, lo, hi } = fetch;
    this.outbox.addFetch({ id, lo, hi, bytesMax: this.options.committedBytesMax, purpose: 'apply' });
  }

  restartElectionTimer(): void {
    this.electionElapsed = 0;
    const { electionTicks, random } = this.options;
    const draw = random(electionTicks);
    assert(
      Number.isInteger(draw) && draw >= 0 && draw < electionTicks,
      `random() returned ${draw}, which is out of range`,
    );
    this.electionTimeout = electionTicks + draw;
  }

  // Callbacks for `quorumNumber` and `quorumVote`. They are allocated once because they run on every acknowledgment.
  // They must not return Infinity. V8 would then store the commit index as a double, and so every index derived from it.

  readonly matchOf = (id: ReplicaId): number =>
    id === this.id ? this.log.persisted : (this.follower(id)?.match ?? 0);

  readonly roundOf = (id: ReplicaId): number =>
    id === this.id ? this.reads.lastRound : (this.follower(id)?.roundConfirmed ?? 0);

  /** The whole milliseconds for which a replica's promise still holds. */
  readonly promisedMsOf = (id: ReplicaId): number => {
    const { nowMs, promiseMs } = this.leases;
    if (id === this.id) return promiseMs;
    return Math.max(0, (this.follower(id)?.lease.promisedUntilMs ?? nowMs) - nowMs) | 0;
  };

  readonly activeOf = (id: ReplicaId): boolean =>
    id === this.id || (this.follower(id)?.recentlyActive ?? false);

  readonly voteOf = (id: ReplicaId): boolean | undefined => this.votes.get(id);
}

function checkOptions(options: RaftOptions): void {
  const { id, electionTicks, heartbeatTicks } = options;
  assert(Number.isSafeInteger(id) && id > 0, `invalid replica id ${id}`);
  assert(Number.isInteger(heartbeatTicks) && heartbeatTicks >= 1, `invalid heartbeatTicks ${heartbeatTicks}`);
  assert(Number.isInteger(electionTicks), `invalid electionTicks ${electionTicks}`);
  assert(
    electionTicks > heartbeatTicks,
    `electionTicks ${electionTicks} must exceed heartbeatTicks ${heartbeatTicks}`,
  );
  const limits = [
    options.inflightMessagesMax,
    options.inflightBytesMax,
    options.catchUpBytesMax,
    options.appendBytesMax,
    options.uncommittedBytesMax,
    options.committedBytesMax,
    options.pendingReadsMax,
  ];
  assert(options.checkQuorum || (options.lease ?? null) === null, 'leases require checkQuorum');
  assert(
    Number.isInteger(options.quiesceTicks) && options.quiesceTicks >= 0,
    `invalid quiesceTicks ${options.quiesceTicks}`,
  );
  for (const limit of limits) assert(limit >= 1, `limits must be at least 1, got ${limit}`);
  assert(options.tailBytesMax >= 0, `invalid tailBytesMax ${options.tailBytesMax}`);
}

/** Returns a copy of the replica's state and its followers' progress, for administrators, metrics and tests. */
export function statusOf(state: RaftState): RaftStatus {
  const { log } = state;
  return {
    id: state.id,
    role: state.role,
    term: state.term,
    vote: state.vote,
    leader: state.leader,
    commit: log.commit,
    applied: log.applied,
    persisted: log.persisted,
    firstIndex: log.truncatedIndex + 1,
    lastIndex: log.lastIndex,
    configuration: state.configuration,
    transferTarget: state.transferTarget,
    uncommittedBytes: log.uncommittedBytes,
    tailBytes: log.tail.bytes,
    followers: state.followers.map((follower) => ({
      id: follower.id,
      state: follower.state,
      match: follower.match,
      next: follower.next,
      recentlyActive: follower.recentlyActive,
      suspect: follower.suspect,
      configurationVersion: follower.configurationVersion,
      holdsLease: state.leases.nowMs < follower.lease.grantedUntilMs,
      isTooSlowForLease: state.leases.isAllowed && follower.lease.isSlow,
      inflightMessages: follower.inflights.count,
      inflightBytes: follower.inflights.bytes,
    })),
  };
}

/** Accumulates the contents of the next Ready. */
export class Outbox {
  messages: readonly Message[] = NO_ITEMS;
  messagesAfterPersist: readonly Message[] = NO_ITEMS;
  reads: readonly ReadOutcome[] = NO_ITEMS;
  fetches: readonly FetchRequest[] = NO_ITEMS;
  snapshotsWanted: readonly ReplicaId[] = NO_ITEMS;
  /** The version of the configuration that removed this replica; 0 if none is known. */
  removedFromVersion = 0;

  send(message: Message): void {
    this.messages = appended(this.messages, message);
  }

  sendAfterPersist(message: Message): void {
    this.messagesAfterPersist = appended(this.messagesAfterPersist, message);
  }

  addRead(outcome: ReadOutcome): void {
    this.reads = appended(this.reads, outcome);
  }

  addFetch(fetch: FetchRequest): void {
    this.fetches = appended(this.fetches, fetch);
  }

  wantSnapshot(to: ReplicaId): void {
    this.snapshotsWanted = appended(this.snapshotsWanted, to);
  }

  get isEmpty(): boolean {
    return (
      this.messages.length === 0 &&
      this.messagesAfterPersist.length === 0 &&
      this.reads.length === 0 &&
      this.fetches.length === 0 &&
      this.snapshotsWanted.length === 0 &&
      this.removedFromVersion === 0
    );
  }
}

/**
 * The leader's view of one peer (follower or learner).
 *
 *            accepted                      rejected, unreachable
 *   probe ------------> replicate        replicate ------------> probe
 *     |  needs compacted entries            |  needs compacted entries
 *     +------------> snapshot <-------------+
 *   snapshot -- sent or failed --> probe    snapshot -- peer caught up to the log's start --> replicate
 *
 * Invariant: match < next. In `probe`, only one append is in flight, and the peer is `paused` until it responds to that
 * append or to a heartbeat. In `replicate`, a flow control window limits the appends in flight. In `snapshot`, only
 * heartbeats and read rounds are sent.
 */
export class Progress {
  state: FollowerStatus['state'] = 'probe';
  /** The peer's log is durable and matches the leader's up to this index. Never decreases. */
  match: LogIndex = 0;
  /** The index of the next entry to send. */
  next: LogIndex;
  /** In `probe`: a probe is in flight. */
  paused = false;
  /** In `replicate`: send an append even if there are no new entries. The response shows whether appends were lost. */
  nudged = false;
  /** The commit index that the peer will have if all sent messages arrive. */
  commitSent: LogIndex = 0;
  /** The peer has sent a message in this term since the last CheckQuorum. */
  recentlyActive = false;
  /** The number of consecutive CheckQuorum intervals in which the peer was inactive. */
  silentRounds = 0;
  /** The peer agreed to quiesce in its last heartbeat response. */
  agreed = false;
  /** The peer reported that it may have lost data on disk, so it never counts toward a quorum. */
  suspect = false;
  /** The configuration version in the peer's last message. Never decreases. */
  configurationVersion = 0;
  /** The newest read round that the peer acknowledged. A round confirms leadership for reads (read-index.ts). */
  roundConfirmed = 0;
  readonly lease = new FollowerLease();
  /** The id of the pending fetch for entries that are no longer in memory, or 0. */
  fetchId = 0;
  fetchAtTick = 0;
  /**
   * The peer has received a snapshot but hasn't acknowledged it. Until this tick, a rejected probe doesn't trigger
   * another snapshot.
   */
  installUntilTick = 0;
  readonly inflights: Inflights;

  constructor(
    readonly id: ReplicaId,
    next: LogIndex,
    options: RaftOptions,
  ) {
    this.next = next;
    this.inflights = new Inflights(options.inflightMessagesMax, options.inflightBytesMax);
  }

  /** Records the configuration version from a message that the peer sent in this term. */
  noteConfigurationVersion(configurationVersion: number): void {
    if (configurationVersion > this.configurationVersion) this.configurationVersion = configurationVersion;
  }

  becomeProbe(next = this.match + 1): void {
    this.state = 'probe';
    this.next = Math.max(next, this.match + 1);
    this.paused = false;
    this.forgetSent();
  }

  becomeReplicate(): void {
    this.state = 'replicate';
    this.next = this.match + 1;
    this.paused = false;
    this.installUntilTick = 0;
    this.forgetSent();
  }

  becomeSnapshot(): void {
    this.state = 'snapshot';
    this.paused = false;
    this.forgetSent();
  }

  /** Records an acknowledgment, and returns whether `match` advanced. */
  acknowledge(index: LogIndex): boolean {
    if (this.state === 'replicate') this.inflights.freeTo(index);
    if (index <= this.match) return false;
    this.match = index;
    if (this.next <= index) this.next = index + 1;
    this.paused = false;
    return true;
  }

  private forgetSent(): void {
    this.inflights.clear();
    this.nudged = false;
    this.fetchId = 0;
  }
}

const SLOTS_MIN = 8;

/**
 * The flow control window for one follower: a ring buffer with the last index and size of each append in flight. Both
 * messages and bytes are limited. One message may exceed the byte limit, so that a large entry can always be sent.
 */
export class Inflights {
  private lastIndexes: number[] = new Array<number>(SLOTS_MIN).fill(0);
  private sizes: number[] = new Array<number>(SLOTS_MIN).fill(0);
  private head = 0;
  count = 0;
  bytes = 0;

  constructor(
    private readonly messagesMax: number,
    private readonly bytesMax: number,
  ) {}

  get full(): boolean {
    return this.count >= this.messagesMax || this.bytes >= this.bytesMax;
  }

  /** Records a sent append whose last entry is `lastIndex`. */
  add(lastIndex: LogIndex, bytes: number): void {
    if (this.full)
      assert(false, `cannot send up to ${lastIndex}: the window is full with ${this.count} messages`);
    if (this.count === this.lastIndexes.length) this.grow();
    const at = (this.head + this.count) % this.lastIndexes.length;
    this.lastIndexes[at] = lastIndex;
    this.sizes[at] = bytes;
    this.count++;
    this.bytes += bytes;
  }

  /** Frees the appends that the follower has acknowledged, up to `index`. */
  freeTo(index: LogIndex): void {
    while (this.count > 0 && (this.lastIndexes[this.head] as number) <= index) {
      this.bytes -= this.sizes[this.head] as number;
      this.head = (this.head + 1) % this.lastIndexes.length;
      this.count--;
    }
  }

  clear(): void {
    this.head = 0;
    this.count = 0;
    this.bytes = 0;
  }

  private grow(): void {
    const capacity = this.lastIndexes.length * 2;
    const lastIndexes = new Array<number>(capacity).fill(0);
    const sizes = new Array<number>(capacity).fill(0);
    for (let i = 0; i < this.count; i++) {
      const from = (this.head + i) % this.lastIndexes.length;
      lastIndexes[i] = this.lastIndexes[from] as number;
      sizes[i] = this.sizes[from] as number;
    }
    this.lastIndexes = lastIndexes;
    this.sizes = sizes;
    this.head = 0;
  }
}
