/**
 * Checks the invariants of every replica's log, commit index and role after each step of a random schedule (Raft paper,
 * figure 3), using their disks and the history of commits. chaos-messages.ts checks the messages.
 */
import type { Configuration, Entry, Raft, Ready } from '../../../src/replication/raft/index.js';
import type { RaftCluster, TestReplica } from './cluster.js';
import { RaftViolation } from './violation.js';

interface PendingRead {
  /** The highest index committed anywhere when the read arrived. The read must see it. */
  readonly committed: number;
}

export class ChaosChecks {
  committedMax = 0;
  readonly counts = { elections: 0, confirmed: 0, aborted: 0, installs: 0, applied: 0, leased: 0, held: 0 };
  /** By index: the term of each committed entry, and the committing replica's term. */
  readonly committedTerms: ({ readonly term: number; readonly at: number } | undefined)[] = [];
  /** The leader instance of each term. A restarted replica counts as a different leader. */
  private readonly leaders = new Map<number, Raft>();
  private readonly entries = new Map<string, { text: string; previousTerm: number }>();
  private readonly committed: Entry[] = [];
  private readonly commits = new Map<TestReplica, { raft: unknown; commit: number; term: number }>();
  private readonly reads = new Map<number, PendingRead>();
  /** The configurations that were active during this step. A decision may have used any of them. */
  private readonly inForce = new Map<TestReplica, Configuration[]>();

  constructor(
    private readonly seed: number,
    private readonly cluster: RaftCluster,
    /** Replicas whose disks lost data. Their earlier entries and votes can't be verified. */
    private readonly suspects: ReadonlySet<number>,
  ) {}

  /** `ask` returns false if the read was rejected. */
  onRead(context: number, ask: () => boolean): void {
    this.reads.set(context, { committed: this.committedMax });
    if (!ask()) this.reads.delete(context);
  }

  checkAll(): void {
    for (const replica of this.cluster.replicas.values()) {
      const { raft } = replica;
      if (raft === null) continue;
      const before = this.commits.get(replica);
      if (before?.raft === raft) {
        // This runs after every step, so the messages are built only on failure.
        if (!(raft.commit >= before.commit))
          this.fail(
            'monotonic commit and term',
            `commit of ${raft.id} fell from ${before.commit} to ${raft.commit}`,
          );
        if (!(raft.term >= before.term)) this.fail('monotonic commit and term', `term of ${raft.id} fell`);
      }
      const isSame = before?.raft === raft;
      if (!isSame || raft.commit > before.commit)
        this.checkCommitted(replica, isSame ? before.commit + 1 : 1);
      this.commits.set(replica, { raft, commit: raft.commit, term: raft.term });
      if (raft.role === 'leader') this.checkLeader(replica);
      if (raft.quiesced) this.checkSleeper(raft);
      const known = this.inForce.get(replica);
      if (known?.length !== 1 || known[0] !== raft.configuration)
        this.inForce.set(replica, [raft.configuration]);
      this.committedMax = Math.max(this.committedMax, raft.commit);
    }
  }

  /** Serves a read from the replica's lease, and returns whether it has one. Call `checkAll` first. */
  checkLease(raft: Raft): boolean {
    const index = raft.leaseIndex();
    if (index === 0) return false;
    this.counts[raft.role === 'leader' ? 'leased' : 'held']++;
    const { committedMax } = this;
    const hasAll =
      committedMax <= raft.commit || raft.termAt(committedMax) === this.committedTerms[committedMax]?.term;
    if (index < committedMax || !hasAll)
      this.fail(
        'a lease covers all that is committed',
        `${raft.role} ${raft.id} reads at ${index}@${raft.termAt(index)}, but ${committedMax} is committed`,
      );
    return true;
  }

  /** A quiesced replica doesn't tick, so it neither retransmits nor detects failures. */
  private checkSleeper(raft: Raft): void {
    if (raft.leader !== 0 && raft.commit === raft.lastIndex) return;
    const what = `${raft.role} ${raft.id} sleeps under ${raft.leader} at commit ${raft.commit} of ${raft.lastIndex}`;
    this.fail('who sleeps has nothing to do', what);
  }

  /** Requires these replicas to form all needed majorities in at least one configuration that may have been active. */
  private demandMajorities(
    rule: string,
    replica: TestReplica,
    isOne: (id: number) => boolean,
    what: string,
  ): void {
    const configurations = new Set([...(this.inForce.get(replica) ?? []), replica.live.configuration]);
    const texts: string[] = [];
    for (const { voters, outgoing } of configurations) {
      const [ones, olds] = [voters.filter(isOne), outgoing.filter(isOne)];
      const isMajority = ones.length * 2 > voters.length;
      if (isMajority && (outgoing.length === 0 || olds.length * 2 > outgoing.length)) return;
      texts.push(`(${ones.join(' ')}) of (${voters.join(' ')})`);
      if (outgoing.length > 0) texts.push(`and (${olds.join(' ')}) of (${outgoing.join(' ')})`);
    }
    this.fail(rule, `${what} ${texts.join(' ')}`);
  }

  /** A new leader's votes, including its own, must be durable on every majority that it needs. */
  private checkVotes(replica: TestReplica): void {
    const raft = replica.live;
    const hasVoted = (id: number): boolean => {
      const voter = this.cluster.replicas.get(id);
      // A removed replica may have voted before its removal.
      if (voter === undefined || this.suspects.has(id)) return true;
      const { term, vote } = voter.disk.hardState;
      // A replica in a later term voted before it advanced, and can't vote in this term again.
      return term > raft.term || (term === raft.term && vote === raft.id);
    };
    const what = `${raft.id} leads term ${raft.term} by votes on the disks of`;
    this.demandMajorities('votes are durable', replica, hasVoted, what);
  }

  /** A committed entry must be, or have been, durable on every majority that the leader needs. */
  private checkDurable(replica: TestReplica): void {
    const raft = replica.live;
    const index = raft.commit;
    const term = raft.termAt(index);
    const holds = (id: number): boolean => {
      const holder = this.cluster.replicas.get(id);
      // Data that a disk lost later was still durable when it was acknowledged.
      if (holder === undefined || this.suspects.has(id)) return true;
      return isOnDisk(holder, index, term);
    };
    const what = `${raft.id} committed ${index}@${term}, on the disks of`;
    this.demandMajorities('committed is durable', replica, holds, what);
  }

  private checkLeader(replica: TestReplica): void {
    const raft = replica.live;
    const known = this.leaders.get(raft.term);
    if (known === raft) return;
    const again = known?.id === raft.id ? ' again, after a restart' : '';
    const both = `replicas ${known?.id} and ${raft.id} both lead term ${raft.term}${again}`;
    this.demand('election safety', known === undefined, both);
    this.leaders.set(raft.term, raft);
    this.checkVotes(replica);
    this.counts.elections++;
    for (let index = raft.status().firstIndex; index < this.committedTerms.length; index++) {
      const known = this.committedTerms[index];
      // A leader elected late, in a term before the entry was committed, may lack it. That leader can't commit
      // anything.
      if (known === undefined || raft.term <= known.at) continue;
      const lacks = `leader ${raft.id} of term ${raft.term} lacks committed ${index}@${known.term}`;
      this.demand('leader completeness', raft.termAt(index) === known.term, lacks);
    }
  }

  /** An entry that any replica considers committed must stay committed, whether or not it was applied. */
  private checkCommitted(replica: TestReplica, from: number): void {
    const raft = replica.live;
    if (raft.role === 'leader' && raft.commit >= from) this.checkDurable(replica);
    for (let index = Math.max(from, raft.status().firstIndex); index <= raft.commit; index++) {
      const term = raft.termAt(index);
      const known = (this.committedTerms[index] ??= { term, at: raft.term });
      const what = `${raft.id} committed ${index}@${term}, elsewhere it is of term ${known.term}`;
      this.demand('state machine safety', known.term === term, what);
    }
  }

  checkReady(replica: TestReplica, ready: Ready): void {
    const raft = replica.live;
    for (const entry of ready.entries) {
      const key = `${entry.index}@${entry.term}`;
      const text = `${entry.kind} ${entry.data.join(',')}`;
      const first = ready.entries[0] as Entry;
      const previousTerm =
        entry === first
          ? raft.termAt(entry.index - 1)
          : (ready.entries[entry.index - first.index - 1] as Entry).term;
      const known = this.entries.get(key);
      if (known) {
        const isSame = known.text === text && known.previousTerm === previousTerm;
        this.demand('log matching', isSame, `two logs differ at ${key}`);
      } else this.entries.set(key, { text, previousTerm });
    }
    for (const { index, term } of ready.committed) {
      const isDurable = isOnDisk(replica, index, term);
      this.demand('apply what is durable', isDurable, `${index}@${term} applied, not on disk`);
    }
    if (ready.snapshot !== null) this.counts.installs++;
    for (const outcome of ready.reads) {
      if (outcome.kind === 'aborted') {
        this.counts.aborted++;
        this.reads.delete(outcome.context);
        continue;
      }
      this.counts.confirmed++;
      const read = this.reads.get(outcome.context);
      this.demand('linearizable reads', read !== undefined, `read ${outcome.context} answered twice`);
      this.demand(
        'linearizable reads',
        outcome.index >= (read?.committed ?? 0),
        `stale read: at ${outcome.index}, but ${read?.committed} was committed when it came`,
      );
      this.reads.delete(outcome.context);
    }
  }

  /** Returns true if this is the first replica to apply the entry. */
  checkApplied(replica: TestReplica, entry: Entry): boolean {
    this.inForce.get(replica)?.push(replica.live.configuration);
    const known = this.committed[entry.index - 1];
    if (known) {
      const same = known.term === entry.term && Buffer.compare(known.data, entry.data) === 0;
      const applied = `applied ${entry.index}@${entry.term}, elsewhere it is of term ${known.term}`;
      this.demand('state machine safety', same, applied);
      return false;
    }
    const isNext = entry.index === this.committed.length + 1;
    this.demand('state machine safety', isNext, `applied ${entry.index} with a gap`);
    this.committed.push(entry);
    this.counts.applied++;
    return true;
  }

  demand(rule: string, holds: boolean, what: string): void {
    if (!holds) this.fail(rule, what);
  }

  private fail(rule: string, what: string): never {
    throw new RaftViolation(rule, `seed ${this.seed}: ${rule}: ${what}`);
  }
}

function isOnDisk({ disk }: TestReplica, index: number, term: number): boolean {
  if (index <= disk.truncatedIndex) return true;
  return disk.entries[index - disk.truncatedIndex - 1]?.term === term;
}
