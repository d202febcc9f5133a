/**
 * The state of one replica. The files beside this one change it.
 *
 * Invariants: term and vote only move forward (`vote` is set at most once in a term); `followers` is empty unless
 * leader; `leader` is this replica exactly when it leads; there is at most one leader in a term.
 */
import { assert } from '../base/index.js';
import type { LogIndex, ReadyNumber, ReplicaId, Term } from '../base/index.js';
import { IndexRequests } from './reads/index-requests.js';
import { Lease } from './reads/lease.js';
import { RaftLog } from './log/log.js';
import { checkConfiguration, isMember, isSoleVoter, isVoter, peersOf } from './membership/membership.js';
import { Outbox } from './outbox.js';
import type { Progress } from './replication/progress.js';
import { ReadRounds } from './reads/read-rounds.js';
import { Tracing } from './trace/tracer.js';
import type {
  Configuration,
  Entry,
  HardState,
  Message,
  MessageType,
  RaftInitial,
  RaftOptions,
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

  restartElectionTimer(): void {
    this.electionElapsed = 0;
    const { electionTicks, random } = this.options;
    const draw = random(electionTicks);
    assert(Number.isInteger(draw) && draw >= 0 && draw < electionTicks, `random drew ${draw}`);
    this.electionTimeout = electionTicks + draw;
  }

  // The functions that `quorum.ts` calls for each member. Created once, because they run for every acknowledgement.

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
