/**
 * Runs one group's consensus cores on an in-memory network, and traces every event for a model check. The run includes
 * elections, a partition that forces log truncation, a crash, a learner that catches up by snapshot, and a joint
 * membership change. The seed determines their order and which messages are delayed or lost. The stages repeat until
 * there are enough events.
 *
 * The run follows the model's assumptions: a Ready is durable immediately, a replica crashes only when it has no
 * pending Ready, no message is duplicated, and the group starts with one committed entry of term 1 for each initial
 * voter.
 */
import { must, Prng } from '../../../src/foundation/base/index.js';
import type {
  Entry,
  MembershipChange,
  Message,
  Raft,
  TraceEvent,
} from '../../../src/replication/raft/index.js';
import { EntryKind } from '../../../src/replication/raft/index.js';
import { makeConfiguration, makeOptions } from '../../support/raft/builders.js';
import { RaftCluster, type ReplicaDisk } from '../../support/raft/cluster.js';
import { formatEvent } from './format.js';

export interface TraceOptions {
  readonly seed: number;
  readonly preVote: boolean;
  /** Leaves out what etcd's specification models differently: snapshots, membership changes, and appends across the commit index. */
  readonly isBasic?: boolean;
  /** The number of events to trace. */
  readonly events: number;
}

const ELECTION_TICKS = 10;
const HEARTBEAT_TICKS = 2;
const LATE_CHANCE = 0.15;
const LOSS_CHANCE = 0.02;
/** Bounds the wait for a condition. A run that exceeds it is stuck, which is a bug. */
const ROUNDS_MAX = 200;
const FIRST_VOTERS = [1, 2, 3];

/** Returns the trace, with one JSON line per event. */
export function traceRun(options: TraceOptions): string[] {
  const run = new TraceRun(options);
  run.play();
  return run.lines;
}

class TraceRun {
  readonly lines: string[] = [];
  private readonly prng: Prng;
  private readonly cluster: RaftCluster;
  private nextId = FIRST_VOTERS.length + 1;
  private proposals = 0;

  constructor(private readonly options: TraceOptions) {
    this.prng = new Prng(options.seed).stream('trace');
    const configuration = makeConfiguration(FIRST_VOTERS);
    const { configurations } = makeOptions(1);
    const initialEntries = FIRST_VOTERS.map((_, i): Entry => ({
      index: i + 1,
      term: 1,
      kind: EntryKind.configuration,
      data: configurations.encode(configuration),
    }));
    const disk: Partial<ReplicaDisk> = {
      hardState: { term: 1, vote: 0, commit: initialEntries.length },
      entries: initialEntries,
      checkpoint: initialEntries,
    };
    const random = this.prng.stream('timeouts');
    this.cluster = new RaftCluster(
      configuration,
      () => ({
        electionTicks: ELECTION_TICKS,
        heartbeatTicks: HEARTBEAT_TICKS,
        sendCommitEagerly: false,
        preVote: options.preVote,
        // Without PreVote, leader stickiness is off too, because the model has neither.
        checkQuorum: options.preVote,
        random: (limit) => random.below(limit),
        tracer: { onEvent: (event) => this.add(event) },
      }),
      new Map(FIRST_VOTERS.map((id) => [id, disk])),
    );
  }

  play(): void {
    this.elect();
    this.write(2);
    const stages = [() => this.partition(), () => this.crash()];
    if (this.options.isBasic !== true) stages.push(() => this.changeMembers());
    while (this.lines.length < this.options.events) {
      for (const stage of this.prng.shuffle([...stages])) {
        if (this.lines.length < this.options.events) stage();
      }
    }
  }

  private add(event: TraceEvent): void {
    if (this.lines.length < this.options.events) this.lines.push(formatEvent(event, this.lines.length));
  }

  // ---- stages; each leaves a whole group with a leader behind ----------------------------------------------------

  private elect(): void {
    this.until('a leader', () => this.cluster.leader()?.leaderReady === true);
  }

  private write(count: number): void {
    for (let i = 0; i < count; i++) {
      this.leader().propose(new TextEncoder().encode(`p${++this.proposals}`));
      this.settle();
    }
  }

  /**
   * Isolates the leader with unreplicated entries. The other replicas continue, and the old leader later discards them.
   */
  private partition(): void {
    const old = this.leader();
    this.cluster.isolate(old.id);
    for (let i = this.prng.between(1, 2); i > 0; i--) {
      old.propose(new TextEncoder().encode(`lost ${++this.proposals}`));
    }
    this.settle();
    const others = this.cluster.ids().filter((id) => id !== old.id);
    this.until(
      'another leader',
      () => {
        const leader = this.cluster.leader();
        return leader !== null && leader.id !== old.id && leader.leaderReady;
      },
      others,
    );
    this.write(1);
    this.cluster.heal();
    this.catchUp();
  }

  /** One replica loses power, and restarts with what it had persisted. */
  private crash(): void {
    const voters = this.leader().status().configuration.voters;
    const id = this.prng.pick(voters);
    this.settle();
    this.cluster.crash(id);
    this.elect();
    this.write(1);
    this.cluster.at(id).start();
    this.catchUp();
  }

  /** A new replica catches up by snapshot, and replaces a follower in one joint change. */
  private changeMembers(): void {
    const newcomer = this.nextId++;
    this.catchUp();
    const leader = this.leader();
    this.cluster.compact(leader.id, leader.status().applied);
    this.cluster.create(newcomer);
    this.change({ addLearners: [{ replica: newcomer, node: newcomer }] });
    this.catchUp();
    const { voters } = this.leader().status().configuration;
    const leaves = this.prng.pick(voters.filter((id) => id !== this.leader().id));
    this.change({ promote: [newcomer], remove: [leaves] });
    this.until('the joint change is over', () => {
      const { configuration } = this.leader().status();
      return configuration.outgoing.length === 0 && !configuration.voters.includes(leaves);
    });
    this.cluster.crash(leaves);
    this.cluster.replicas.delete(leaves);
    this.catchUp();
  }

  private change(change: Omit<MembershipChange, 'expectedVersion'>): void {
    let before = 0;
    this.until('the change is taken', () => {
      const leader = this.leader();
      before = leader.status().configuration.version;
      return leader.proposeChange({ ...change, expectedVersion: before }).kind === 'appended';
    });
    this.until('the change is in force', () => this.leader().status().configuration.version > before);
  }

  /** Acts as the host. The snapshot is reported as sent, and is in flight once the leader has produced a Ready. */
  private sendSnapshot(): boolean {
    const leader = this.leader();
    const to = this.cluster.at(leader.id).snapshotsWanted.shift();
    if (to === undefined) return false;
    const message = this.cluster.snapshotMessage(leader.id, to);
    if (message.type !== 'snapshot') return false;
    const { term, vote, commit, lastIndex, configuration } = leader.status();
    const { index } = message.snapshot;
    this.add({
      name: 'Send',
      message: {
        type: 'MsgSnap',
        term,
        from: leader.id,
        to,
        entries: index,
        logTerm: 0,
        index: 0,
        commit: 0,
        reject: false,
        rejectHint: 0,
      },
      progress: null,
      id: leader.id,
      term,
      vote,
      commit,
      role: 'leader',
      lastIndex,
      voters: configuration.voters,
      outgoing: configuration.outgoing,
    });
    leader.onSnapshotSent(to, index, true);
    for (let i = 0; i < HEARTBEAT_TICKS; i++) leader.tick(true);
    this.drain();
    this.cluster.network.push(message);
    return true;
  }

  // ---- time and messages -----------------------------------------------------------------------------------------

  private leader(): Raft {
    this.elect();
    return must(this.cluster.leader(), 'leader');
  }

  /** Ticks the given replicas, or all of them, until the condition holds. */
  private until(what: string, isSo: () => boolean, ids: readonly number[] = []): void {
    for (let round = 0; round < ROUNDS_MAX; round++) {
      this.settle();
      if (isSo()) return;
      for (const [id, { raft }] of this.cluster.replicas) {
        if (ids.length === 0 || ids.includes(id)) raft?.tick(true);
      }
    }
    throw new Error(`seed ${this.options.seed}: ${what}: not in ${ROUNDS_MAX} ticks`);
  }

  /** Runs until every member has the leader's whole log, and knows that it is committed. */
  private catchUp(): void {
    this.until('all have all', () => {
      if (this.cluster.leader()?.leaderReady !== true) return false;
      if (this.sendSnapshot()) return false;
      return this.cluster.ids().every((id) => this.hasAll(id));
    });
  }

  private hasAll(id: number): boolean {
    const leader = this.cluster.leader();
    const raft = this.cluster.at(id).raft;
    return (
      raft !== null && leader !== null && raft.lastIndex === leader.lastIndex && raft.commit === leader.commit
    );
  }

  /** Delivers messages until none is in flight. Some are delayed, and a few are lost. */
  private settle(): void {
    const { cluster, prng } = this;
    this.drain();
    while (cluster.network.length > 0) {
      const at = prng.chance(LATE_CHANCE) ? prng.below(cluster.network.length) : 0;
      const [message] = cluster.network.splice(at, 1);
      if (message === undefined) continue;
      if (this.options.isBasic === true && this.crossesCommit(message)) continue;
      // A lost snapshot would be requested again only after an election timeout. After a lost acknowledgment, the
      // leader may repeat an append across the commit index forever.
      const isNeeded =
        message.type === 'snapshot' || (this.options.isBasic === true && message.type === 'append_response');
      if (isNeeded || !prng.chance(LOSS_CHANCE)) cluster.deliver(asModeled(message));
      this.drain();
    }
  }

  /** Whether the message is an append that starts below its receiver's commit index and ends above it. */
  private crossesCommit(message: Message): boolean {
    const commit = this.cluster.replicas.get(message.to)?.raft?.commit ?? 0;
    return (
      message.type === 'append' &&
      message.prevIndex < commit &&
      commit < message.prevIndex + message.entries.length
    );
  }

  /** Processes all Readys. Their contents, including the commit index, are durable immediately. */
  private drain(): void {
    for (const [id, replica] of this.cluster.replicas) {
      while (replica.raft?.hasReady() === true) {
        this.cluster.take(id);
        const { term, vote, commit } = replica.raft.status();
        replica.disk.hardState = { term, vote, commit };
      }
    }
  }
}

/** A real voter reports its commit index, but the model's doesn't. */
function asModeled(message: Message): Message {
  return message.type === 'vote_response' ? { ...message, commit: 0, commitTerm: 0 } : message;
}
