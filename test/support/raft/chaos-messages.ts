/**
 * Checks the message invariants of a random schedule. An acknowledgment is true and stays true for its term. No replica
 * acknowledges or votes in an older term than before, even after disk loss. A prevote candidate has everything that was
 * committed when it asked. Non-members have no effect, and followers accept their leader's messages.
 */
import { isMember, type Message, type Ready } from '../../../src/replication/raft/index.js';
import type { ChaosChecks } from './chaos-checks.js';
import type { RaftCluster, TestReplica } from './cluster.js';

interface Acknowledged {
  readonly term: number;
  readonly index: number;
  /** The term of the entry at `index`. */
  readonly entryTerm: number;
}

export class ChaosTalk {
  /** By replica, across restarts: the highest term in which it acknowledged or voted. */
  private readonly promisedTerms = new Map<number, number>();
  /** By replica: the highest index that it acknowledged in its newest term. */
  private readonly acknowledged = new Map<number, Acknowledged>();
  /** By replica and term: the highest index committed anywhere when it first requested prevotes for that term. */
  private readonly askedAt = new Map<string, number>();

  constructor(
    private readonly cluster: RaftCluster,
    private readonly checks: ChaosChecks,
    private readonly suspects: ReadonlySet<number>,
    /** If members change, votes may be counted under an older configuration than the one that committed an entry. */
    private readonly membersChange: boolean,
  ) {}

  /** Called after every step. */
  noteRoles(): void {
    for (const { raft } of this.cluster.replicas.values()) {
      if (raft?.role !== 'precandidate') continue;
      const key = `${raft.id}@${raft.term}`;
      if (!this.askedAt.has(key)) this.askedAt.set(key, this.checks.committedMax);
    }
  }

  /** Called when a Ready is handed out and its `messages` are sent. */
  checkReady(replica: TestReplica, ready: Ready): void {
    if (this.membersChange || !replica.options.preVote) return;
    for (const message of ready.messages) {
      if (message.type !== 'vote' || message.pre || message.transfer) continue;
      const committed = this.askedAt.get(`${message.from}@${message.term - 1}`) ?? 0;
      const term = this.checks.committedTerms[committed]?.term ?? 0;
      const { lastIndex, lastTerm } = message;
      const hasAll = lastTerm > term || (lastTerm === term && lastIndex >= committed);
      const what = `${message.from} campaigns in term ${message.term} with a log up to ${lastIndex}@${lastTerm}, ${committed}@${term} was committed when it asked for prevotes`;
      this.checks.demand('prevotes are for who can win', hasAll, what);
    }
  }

  /** Called when a Ready is durable and the messages that waited for it are sent. */
  checkPersisted(replica: TestReplica, ready: Ready): void {
    for (const message of ready.messagesAfterPersist) {
      const isVote = message.type === 'vote_response' && message.granted && !message.pre;
      const isAck = message.type === 'append_response' && !message.reject;
      if (!isVote && !isAck) continue;
      const { from, term } = message;
      const promised = this.promisedTerms.get(from) ?? 0;
      const what = `${from} ${isVote ? 'votes' : 'acknowledges'} in term ${term}, after a promise in term ${promised}`;
      this.checks.demand('promises never go back', term >= promised, what);
      this.promisedTerms.set(from, term);
      if (isAck) this.checkAcknowledged(replica, term, message.index);
    }
  }

  private checkAcknowledged(replica: TestReplica, term: number, index: number): void {
    const raft = replica.live;
    // If the replica has moved to a later term, its log may have changed.
    if (raft.term !== term || index === 0) return;
    const entryTerm = raft.termAt(index);
    for (const { raft: leader } of this.cluster.replicas.values()) {
      if (leader?.role !== 'leader' || leader.term !== term) continue;
      const leaderHas = leader.termAt(index);
      // The terms of truncated entries are unknown, but those entries are committed.
      const isKnown = entryTerm > 0 && (leaderHas > 0 || index > leader.lastIndex);
      const what = `${raft.id} acknowledges ${index}, of term ${entryTerm}, which is of term ${leaderHas} at leader ${leader.id}`;
      this.checks.demand('what is acknowledged is the leader’s', !isKnown || leaderHas === entryTerm, what);
    }
    const known = this.acknowledged.get(raft.id);
    if (known !== undefined && known.term === term && known.index >= index) return;
    this.acknowledged.set(raft.id, { term, index, entryTerm });
  }

  /** Delivers the message with `step`, which returns whether it arrived, and checks the effect. */
  watch(message: Message, step: () => boolean): void {
    const receiver = this.cluster.replicas.get(message.to);
    if (!receiver?.raft) {
      step();
      return;
    }
    const raft = receiver.live;
    const isOutsideCluster =
      !isMember(raft.configuration, message.from) &&
      message.configurationVersion <= raft.configuration.version;
    const before = isOutsideCluster ? stateOf(receiver) : '';
    const mustHear = this.mustHear(receiver, message);
    if (!step()) return;
    if (isOutsideCluster) {
      const after = stateOf(receiver);
      const what = `${message.type} of ${message.from}, no member at ${raft.id}, turned ${before} into ${after}`;
      this.checks.demand('strangers move nothing', before === after, what);
    }
    if (mustHear) {
      const isHeard = raft.term === message.term && raft.leader === message.from;
      const what = `${raft.id} takes ${raft.leader} for leader of term ${raft.term}, after the ${message.type} of ${message.from} in term ${message.term}`;
      this.checks.demand('a leader is heard by those it leads', isHeard, what);
    }
    this.checkStillThere(receiver);
  }

  /**
   * True for a message from a current leader to one of its members, if the sender's configuration is at least as new.
   */
  private mustHear({ live: raft }: TestReplica, message: Message): boolean {
    if (message.type !== 'append' && message.type !== 'heartbeat') return false;
    const sender = this.cluster.replicas.get(message.from)?.raft ?? null;
    if (sender?.role !== 'leader' || sender.term !== message.term || message.term < raft.term) return false;
    if (message.configurationVersion < raft.configuration.version) return false;
    return isMember(sender.configuration, raft.id) && isMember(sender.configuration, sender.id);
  }

  /** Within a term, acknowledged entries must stay in the log. */
  private checkStillThere({ live: raft }: TestReplica): void {
    const known = this.acknowledged.get(raft.id);
    if (known === undefined || known.term !== raft.term || this.suspects.has(raft.id)) return;
    const term = raft.termAt(known.index);
    // An entry's term is unknown while a snapshot covers it. A crash can undo a snapshot that wasn't durable yet.
    const isComparable = term !== 0 && known.entryTerm !== 0;
    const isThere = known.index <= raft.lastIndex && (!isComparable || term === known.entryTerm);
    const what = `${raft.id} acknowledged ${known.index}@${known.entryTerm} in term ${known.term}, its log ends at ${raft.lastIndex} and has term ${term} there`;
    this.checks.demand('what is acknowledged stays', isThere, what);
  }
}

function stateOf({ live }: TestReplica): string {
  const { role, term, vote, leader, commit, lastIndex } = live.status();
  return `${role} term ${term} vote ${vote} leader ${leader} commit ${commit} last ${lastIndex}`;
}
