/**
 * Deliberate bugs that prove that the checkers can detect them. Each wraps the node's consensus core and breaks one
 * guarantee. The rest of the node is unchanged.
 *
 * - `vote_before_persist`: a vote is sent before it is durable, so the voter can vote again after a crash.
 * - `ack_before_fsync`: an append is acknowledged before it is durable, so a power loss can drop committed entries.
 * - `read_without_quorum`: a leader serves reads without confirming them, so a deposed leader returns stale values.
 * - `write_skips_holder`: a leader commits without waiting for lease holders, so a holder returns stale values.
 */
import type {
  LogIndex,
  MonoMs,
  NodeId,
  ReadyNumber,
  ReplicaId,
  Term,
} from '../../../src/foundation/base/index.js';
import type {
  ChangeResult,
  Configuration,
  Entry,
  MembershipChange,
  Message,
  ProposeResult,
  Raft,
  RaftInitial,
  RaftOptions,
  RaftStatus,
  ReadOutcome,
  ReadResult,
  Ready,
  Role,
  StepVerdict,
} from '../../../src/replication/raft/index.js';
import type { FaultKind } from '../faults/fault-plan.js';
import type { Swarm } from '../random-runs/swarm.js';

export const BREAK_RULES = [
  'vote_before_persist',
  'ack_before_fsync',
  'read_without_quorum',
  'write_skips_holder',
] as const;
export type BreakRule = (typeof BREAK_RULES)[number];
/** The faults that trigger each bug. */
export const BREAK_FAULTS: Readonly<Record<BreakRule, readonly FaultKind[]>> = {
  vote_before_persist: ['strike_election', 'crash'],
  ack_before_fsync: ['strike_acknowledgement', 'crash'],
  read_without_quorum: ['isolate_leader', 'crash'],
  write_skips_holder: ['partition'],
};
/** What else a run needs for a bug to show. */
export const BREAK_SWARMS: Readonly<Partial<Record<BreakRule, Partial<Swarm>>>> = {
  write_skips_holder: {
    reads: 'lease',
    nodes: 3,
    network: 'near',
    memory: null,
    faultsPerSecond: 2.5,
    thinkMsMax: 120,
    clients: { resp: 6, readers: 3, sdk: 0, scanners: 0 },
  },
};
export type RaftFactory = (options: RaftOptions, initial: RaftInitial) => Raft;

export function isBreakRule(name: string): name is BreakRule {
  return (BREAK_RULES as readonly string[]).includes(name);
}

/** A factory whose replicas break `rule`. */
export function breakRaft(create: RaftFactory, rule: BreakRule): RaftFactory {
  return (options, initial) => {
    const inner = create(options, initial);
    switch (rule) {
      case 'vote_before_persist':
        return new EarlySender(inner, (m) => m.type === 'vote_response');
      case 'ack_before_fsync':
        return new EarlySender(inner, (m) => m.type === 'append_response');
      case 'read_without_quorum':
        return new UnconfirmedReader(inner);
      case 'write_skips_holder':
        return new HolderSkipper(inner);
    }
  };
}

/** Delegates every call. Each subclass breaks one behavior. */
class WrappedRaft implements Raft {
  constructor(protected readonly inner: Raft) {}

  get id(): ReplicaId {
    return this.inner.id;
  }
  get role(): Role {
    return this.inner.role;
  }
  get term(): Term {
    return this.inner.term;
  }
  get leader(): ReplicaId {
    return this.inner.leader;
  }
  get commit(): LogIndex {
    return this.inner.commit;
  }
  get lastIndex(): LogIndex {
    return this.inner.lastIndex;
  }
  get leaderReady(): boolean {
    return this.inner.leaderReady;
  }
  get isTransferring(): boolean {
    return this.inner.isTransferring;
  }
  get hasReaders(): boolean {
    return this.inner.hasReaders;
  }
  get roundTripMs(): number {
    return this.inner.roundTripMs;
  }
  recentEntry(index: number): ReturnType<Raft['recentEntry']> {
    return this.inner.recentEntry(index);
  }
  get silentTicks(): number {
    return this.inner.silentTicks;
  }
  get quiesced(): boolean {
    return this.inner.quiesced;
  }
  quiesce(isGone: (id: ReplicaId) => boolean): void {
    this.inner.quiesce(isGone);
  }
  wake(isLeaderLost: boolean): void {
    this.inner.wake(isLeaderLost);
  }

  loseLeader(timeoutTicks: number): void {
    this.inner.loseLeader(timeoutTicks);
  }
  tick(decide: boolean): void {
    this.inner.tick(decide);
  }
  get configuration(): Configuration {
    return this.inner.configuration;
  }
  step(message: Message): StepVerdict {
    return this.inner.step(message);
  }
  proposeChange(change: MembershipChange): ChangeResult {
    return this.inner.proposeChange(change);
  }
  targetOf(entry: Entry): Configuration | null {
    return this.inner.targetOf(entry);
  }
  applyConfiguration(configuration: Configuration): void {
    this.inner.applyConfiguration(configuration);
  }
  propose(data: Uint8Array): ProposeResult {
    return this.inner.propose(data);
  }
  readIndex(context: number, viaLeader?: boolean, mayWait?: boolean): ReadResult {
    return this.inner.readIndex(context, viaLeader, mayWait);
  }
  hurryReads(): void {
    this.inner.hurryReads();
  }
  leaseIndex(): LogIndex {
    return this.inner.leaseIndex();
  }
  allowLeases(isAllowed: boolean): void {
    this.inner.allowLeases(isAllowed);
  }
  setNearestNode(node: NodeId): void {
    this.inner.setNearestNode(node);
  }
  noteTime(nowMs: MonoMs): void {
    this.inner.noteTime(nowMs);
  }
  limitTail(bytesMax: number): void {
    this.inner.limitTail(bytesMax);
  }
  transferLeader(to: ReplicaId): boolean {
    return this.inner.transferLeader(to);
  }
  cancelTransfer(): void {
    this.inner.cancelTransfer();
  }
  stepDown(): void {
    this.inner.stepDown();
  }
  campaign(): void {
    this.inner.campaign();
  }
  hasReady(): boolean {
    return this.inner.hasReady();
  }
  ready(): Ready {
    return this.inner.ready();
  }
  onPersisted(number: ReadyNumber): void {
    this.inner.onPersisted(number);
  }
  onApplied(index: LogIndex): void {
    this.inner.onApplied(index);
  }
  onFetched(fetchId: number, entries: readonly Entry[] | null): void {
    this.inner.onFetched(fetchId, entries);
  }
  onCompacted(index: LogIndex): void {
    this.inner.onCompacted(index);
  }
  onSnapshotSent(to: ReplicaId, index: LogIndex, ok: boolean): void {
    this.inner.onSnapshotSent(to, index, ok);
  }
  onUnreachable(to: ReplicaId): void {
    this.inner.onUnreachable(to);
  }
  termAt(index: LogIndex): Term {
    return this.inner.termAt(index);
  }
  status(): RaftStatus {
    return this.inner.status();
  }
}

/** Sends messages immediately instead of waiting for the fsync. */
class EarlySender extends WrappedRaft {
  constructor(
    inner: Raft,
    private readonly isEarly: (message: Message) => boolean,
  ) {
    super(inner);
  }

  override ready(): Ready {
    const ready = this.inner.ready();
    return {
      ...ready,
      messages: [...ready.messages, ...ready.messagesAfterPersist.filter(this.isEarly)],
      messagesAfterPersist: ready.messagesAfterPersist.filter((m) => !this.isEarly(m)),
    };
  }
}

/** Confirms a read immediately if the replica considers itself the leader. */
class UnconfirmedReader extends WrappedRaft {
  private replies: ReadOutcome[] = [];
  private lastNumber: ReadyNumber = 0;
  private lastPersisted: ReadyNumber = 0;

  override get leaderReady(): boolean {
    return this.inner.role === 'leader';
  }

  override readIndex(context: number, viaLeader?: boolean): ReadResult {
    if (this.inner.role !== 'leader') return this.inner.readIndex(context, viaLeader);
    this.replies.push({ kind: 'confirmed', context, index: this.inner.commit });
    return { kind: 'accepted' };
  }

  override hasReady(): boolean {
    return this.replies.length > 0 || this.inner.hasReady();
  }

  override ready(): Ready {
    const reads = this.replies;
    this.replies = [];
    if (!this.inner.hasReady()) return readsOnly(this.lastNumber, reads);
    const ready = this.inner.ready();
    this.lastNumber = ready.number;
    return { ...ready, reads: [...ready.reads, ...reads] };
  }

  override onPersisted(number: ReadyNumber): void {
    if (number <= this.lastPersisted) return;
    this.lastPersisted = number;
    this.inner.onPersisted(number);
  }
}

/** Acts as if every lease holder had received each entry at once. */
class HolderSkipper extends WrappedRaft {
  override propose(data: Uint8Array): ProposeResult {
    const result = this.inner.propose(data);
    const { id: to, term, lastIndex: index, configuration, followers } = this.inner.status();
    const configurationVersion = configuration.version;
    for (const { id: from, holdsLease } of followers)
      if (holdsLease)
        this.inner.step({ type: 'append_receipt', from, to, term, configurationVersion, index });
    return result;
  }
}

/** A synthetic Ready. It reuses the number of the last real one, and has nothing to persist. */
function readsOnly(number: ReadyNumber, reads: readonly ReadOutcome[]): Ready {
  return {
    number,
    mustPersist: false,
    hardState: null,
    promiseMs: null,
    entries: [],
    snapshot: null,
    messages: [],
    messagesAfterPersist: [],
    committed: [],
    reads,
    fetches: [],
    snapshotsWanted: [],
    removedFromVersion: 0,
    roleChange: null,
  };
}
