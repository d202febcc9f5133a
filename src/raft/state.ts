/**
 * The state of one replica. The files beside this one change it.
 *
 * Invariants: term and vote only move forward (`vote` is set at most once in a term); `followers` is empty unless
 * leader; `leader` is this replica exactly when it leads; there is at most one leader in a term.
 */
import { assert, type LogIndex, type ReadyNumber, type ReplicaId, type Term } from '../base/index.js';
import { checkConfiguration, isMember, isSoleVoter, isVoter, peersOf } from './configuration.js';
import { RaftLog } from './log.js';
import { IndexRequests, Lease, ReadRounds } from './read-state.js';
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

/** A fetch of committed entries that are no longer in the tail and have to be applied. */
export interface ApplyFetch {
  readonly id: number;
  readonly lo: LogIndex;
  readonly hi: LogIndex;
  atTick: number;
  /** The fetched entries, until a Ready takes them. */
  entries: readonly Entry[] | null;
}

export interface QuiescenceState {
  /** This replica has stopped the group's clock. */
  asleep: boolean;
  /** Leader: the heartbeats of this tick offer to quiesce. */
  offering: boolean;
  /** Leader: the number of idle ticks in a row, the latest of them, and the last index of the log at that time. */
  stillTicks: number;
  lastTick: number;
  lastIndex: LogIndex;
}

export class RaftState {
  readonly id: ReplicaId;
  readonly log: RaftLog;
  readonly outbox = new Outbox();
  readonly reads = new ReadRounds();
  /** On other replicas than the leader: open requests to the leader for a read index. */
  readonly requests: IndexRequests;
  /** Null if leases are disabled. */
  readonly lease: Lease | null;
  /** Changed by quiescence.ts. A change of leader ends quiescence. */
  readonly quiescence: QuiescenceState = {
    asleep: false,
    offering: false,
    stillTicks: 0,
    lastTick: 0,
    lastIndex: 0,
  };
  /** Null in production. */
  readonly tracing: Tracing | null;

  role: Role = 'follower';
  term: Term;
  /** The candidate that got this replica's vote in `term`; 0 if none. */
  vote: ReplicaId;
  leader: ReplicaId = 0;

  configuration: Configuration;
  /** All other members, in a fixed order. */
  peers: readonly ReplicaId[] = [];
  /** In `voters` or `outgoing`. */
  isVoter = false;
  isSoleVoter = false;

  ticks = 0;
  /** Ticks since the last message of the leader or the last vote; on a leader, since the last CheckQuorum. */
  electionElapsed = 0;
  /** Drawn at random at every change of role. */
  electionTimeout = 0;
  heartbeatElapsed = 0;

  /** Votes received in the present election or pre-election. */
  readonly votes = new Map<ReplicaId, boolean>();
  /** One per peer while leader. */
  followers: Progress[] = [];
  /** Index of the empty entry that opened this leadership. */
  termStart: LogIndex = 0;
  /**
   * The newest entry of this leader's log that may be a configuration. Until it is applied no other change is
   * proposed. After an election any entry may be one.
   */
  changeIndex: LogIndex = 0;
  /** An append may be due for some follower. */
  replicationDue = false;
  heartbeatDue = false;
  /** The transferee; 0 if there is no transfer. */
  transferTarget: ReplicaId = 0;
  transferElapsed = 0;
  /** The transferee is nearly up to date: no proposals are accepted any more. */
  isTransferring = false;

  /** The leader told this replica to campaign, which it does once it has applied all committed entries. */
  campaignOrdered = false;

  /** A snapshot that was accepted, but not yet handed out to be installed. */
  pendingSnapshot: SnapshotMeta | null = null;
  applyFetch: ApplyFetch | null = null;
  lastFetchId = 0;

  /** The number of the last Ready, and the values that it had. */
  readyNumber: ReadyNumber = 0;
  handedHardState: HardState;
  handedRole: RoleChange;

  constructor(
    readonly options: RaftOptions,
    initial: RaftInitial,
  ) {
    checkOptions(options);
    const { hardState } = initial;
    assert(Number.isSafeInteger(hardState.term), `term ${hardState.term}`);
    assert(Number.isSafeInteger(initial.lastIndex), `last index ${initial.lastIndex}`);
    this.id = options.id;
    this.term = hardState.term;
    this.vote = hardState.vote;
    // The commit index is not written with each commit, so a checkpoint may be ahead of it.
    let commit = Math.max(
      hardState.commit,
      initial.truncatedIndex,
      initial.appliedIndex,
      initial.configurationIndex,
    );
    let applied = initial.appliedIndex;
    if (options.suspect) {
      // A suspect replica may have lost entries that it knew to be committed, or even applied. Entries in its log may
      // have been replaced since, or depend on a state that is lost. So it applies nothing more.
      applied = Math.min(applied, initial.lastIndex);
      commit = applied;
    }
    this.log = new RaftLog(initial, commit, applied, options.tailBytesMax);
    if (options.suspect && this.log.lastTerm > this.term) {
      // It doesn't know its votes either, so it never votes again.
      this.term = this.log.lastTerm;
      this.vote = 0;
    }
    assert(this.log.lastTerm <= this.term, `log of term ${this.log.lastTerm} under hard state ${this.term}`);
    this.requests = new IndexRequests(options);
    const leaseOptions = options.lease ?? null;
    this.lease = leaseOptions === null ? null : new Lease(leaseOptions, hardState.term > 0);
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
    // A lease depends on the configuration's voters.
    this.lease?.void();
    // A new replica may apply configurations from before it joined, which don't mean that it was removed. A removal is
    // reported again after a restart, which may have come between the removal and its confirmation.
    if (!this.isMember && this.id <= configuration.highestId)
      this.outbox.removedFromVersion = configuration.version;
  }

  get isMember(): boolean {
    return isMember(this.configuration, this.id);
  }

  get leaderReady(): boolean {
    return this.role === 'leader' && this.log.commit >= this.termStart;
  }

  endTransfer(): void {
    this.transferTarget = 0;
    this.isTransferring = false;
  }

  follower(id: ReplicaId): Progress | null {
    for (const progress of this.followers) if (progress.id === id) return progress;
    return null;
  }

  /** Asks the host for the entries of `applyFetch`. */
  pushApplyFetch(): void {
    const fetch = this.applyFetch;
    if (fetch === null) return;
    fetch.atTick = this.ticks;
    const { id, lo, hi } = fetch;
    this.outbox.fetches.push({ id, lo, hi, bytesMax: this.options.committedBytesMax, purpose: 'apply' });
  }

  restartElectionTimer(): void {
    this.electionElapsed = 0;
    const { electionTicks, random } = this.options;
    const draw = random(electionTicks);
    assert(Number.isInteger(draw) && draw >= 0 && draw < electionTicks, `random drew ${draw}`);
    this.electionTimeout = electionTicks + draw;
  }

  // The functions that `quorumNumber` and `quorumVote` call for each member. Created once, because they run for every acknowledgement.

  readonly matchOf = (id: ReplicaId): number =>
    id === this.id ? this.log.persisted : (this.follower(id)?.match ?? 0);

  readonly roundOf = (id: ReplicaId): number =>
    id === this.id ? Infinity : (this.follower(id)?.roundAnswered ?? 0);

  readonly promisedOf = (id: ReplicaId): number =>
    id === this.id ? Infinity : (this.follower(id)?.roundPromised ?? 0);

  readonly activeOf = (id: ReplicaId): boolean =>
    id === this.id || (this.follower(id)?.recentlyActive ?? false);

  readonly voteOf = (id: ReplicaId): boolean | undefined => this.votes.get(id);
}

function checkOptions(options: RaftOptions): void {
  const { id, electionTicks, heartbeatTicks } = options;
  assert(Number.isSafeInteger(id) && id > 0, `replica id ${id}`);
  assert(Number.isInteger(heartbeatTicks) && heartbeatTicks >= 1, `heartbeatTicks ${heartbeatTicks}`);
  assert(Number.isInteger(electionTicks), `electionTicks ${electionTicks}`);
  assert(electionTicks > heartbeatTicks, `electionTicks ${electionTicks} not above ${heartbeatTicks}`);
  const limits = [
    options.inflightMessagesMax,
    options.inflightBytesMax,
    options.catchUpBytesMax,
    options.appendBytesMax,
    options.uncommittedBytesMax,
    options.committedBytesMax,
    options.pendingReadsMax,
  ];
  assert(options.checkQuorum || (options.lease ?? null) === null, 'leases without checkQuorum');
  assert(
    Number.isInteger(options.quiesceTicks) && options.quiesceTicks >= 0,
    `quiesceTicks ${options.quiesceTicks}`,
  );
  for (const limit of limits) assert(limit >= 1, `a limit of ${limit} lets nothing through`);
  assert(options.tailBytesMax >= 0, `tailBytesMax ${options.tailBytesMax}`);
}

/** A copy of a replica's state and of its followers' progress, for administrators, metrics and tests. */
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
      inflightMessages: follower.inflights.count,
      inflightBytes: follower.inflights.bytes,
    })),
  };
}

/** Collects the content of the next Ready. */
export class Outbox {
  messages: Message[] = [];
  messagesAfterPersist: Message[] = [];
  reads: ReadOutcome[] = [];
  fetches: FetchRequest[] = [];
  snapshotsWanted: ReplicaId[] = [];
  /** The version of the configuration that removed this replica; 0 if none is known. */
  removedFromVersion = 0;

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
 * The state that a leader keeps for one peer (follower or learner) during its leadership.
 *
 *            accepted                      rejected, unreachable
 *   probe ------------> replicate        replicate ------------> probe
 *     |  needs compacted entries            |  needs compacted entries
 *     +------------> snapshot <-------------+
 *   snapshot -- sent, failed --> probe      snapshot -- acknowledged up to the log --> replicate
 *
 * Invariant: match < next. In `probe` one message is in flight at a time (`paused` until it or a heartbeat is
 * answered). In `replicate` the window limits the messages in flight. In `snapshot` only heartbeats and read rounds
 * are sent.
 */
export class Progress {
  state: FollowerStatus['state'] = 'probe';
  /** Up to here the peer's log is durable and equals the leader's. Never decreases. */
  match: LogIndex = 0;
  /** First entry of the next append. */
  next: LogIndex;
  /** In `probe`: a probe is in flight. */
  paused = false;
  /** In `replicate`: an append is due even without new entries. The answer shows whether appends were lost. */
  nudged = false;
  /** The commit index that the peer learns from what was sent, if nothing is lost. */
  commitSent: LogIndex = 0;
  /** The peer has sent a message of this term since the last CheckQuorum. */
  recentlyActive = false;
  /** The number of CheckQuorums in a row that found the peer inactive. */
  silentRounds = 0;
  /** Agreed to quiesce, in its last answer to a heartbeat. */
  agreed = false;
  /** The peer reported that it is suspect, so it never counts for a quorum. */
  suspect = false;
  /** The configuration version in the peer's last message. Never decreases. */
  configurationVersion = 0;
  /** The newest read round that the peer answered. */
  roundAnswered = 0;
  /** The newest read round that the peer answered with a promise. */
  roundPromised = 0;
  /** The open fetch of entries that are no longer in the tail; 0 if none. */
  fetchId = 0;
  fetchAtTick = 0;
  /**
   * The peer has a snapshot, but hasn't acknowledged it. Until this tick a rejected probe doesn't mean that it needs
   * another one.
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

  /** The peer sent a message of this term. */
  hear(configurationVersion: number): void {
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

  /** Returns whether `match` moved. */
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
 * Append messages in flight to one follower: a ring of (last index, bytes), limited in messages and in bytes. At most
 * one message exceeds the limit of bytes, so that a single large entry can always be sent.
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

  /** A message that ends at `lastIndex` was sent. */
  add(lastIndex: LogIndex, bytes: number): void {
    if (this.full) assert(false, `append to ${lastIndex} into a full window of ${this.count} messages`);
    if (this.count === this.lastIndexes.length) this.grow();
    const at = (this.head + this.count) % this.lastIndexes.length;
    this.lastIndexes[at] = lastIndex;
    this.sizes[at] = bytes;
    this.count++;
    this.bytes += bytes;
  }

  /** The follower has received all entries up to `index`. */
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
