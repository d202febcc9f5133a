/**
 * Runs a cluster under a random schedule: ticks, lost, duplicated and reordered messages, slow disks, crashes that lose
 * unpersisted data, cut links, compaction, snapshots, transfers and membership changes. Raft's guarantees (paper,
 * figure 3) and read linearizability are checked after every step. `heal` then requires the cluster to recover.
 */
import { Prng, encodeUtf8 } from '../../../src/foundation/base/index.js';
import {
  isJoint,
  membersOf,
  type Message,
  type Raft,
  type RaftOptions,
} from '../../../src/replication/raft/index.js';
import { makeConfiguration } from './builders.js';
import { ChaosChecks } from './chaos-checks.js';
import { ChaosLeases } from './chaos-leases.js';
import { ChaosMembers } from './chaos-members.js';
import { scheduleOf, type ChaosProfile, type Schedule } from './chaos-schedules.js';
import { ChaosTalk } from './chaos-messages.js';
import { RaftCluster } from './cluster.js';
import type { ReplicaDisk } from './cluster.js';

/** Measured in steps. A replica ticks about once every 25 steps. */
const PROMISE_STEPS = 1000;
const PROMISE_STEPS_LONG = 3000;
/** While a cluster heals, all replicas tick at the same time. */
const HEALING_TICK_STEPS = 25;
/** Several election timeouts without faults, which is enough even for a follower that needs a snapshot first. */
const READY_TICKS_MAX = 60;
/**
 * The limit on messages in flight, chosen per run. A high limit makes most messages stale, and a low limit keeps them
 * current.
 */
const NETWORK_MAX = [12, 25, 60, 300];
const NETWORK_MAX_VOTES = 12;
const KEPT_MESSAGES_MAX = 16;

export class RaftChaos {
  readonly cluster: RaftCluster;
  private readonly prng: Prng;
  private readonly weights: Schedule;
  private readonly weightTotal: number;
  private readonly networkMax: number;

  /** Terms whose deposed leaders have already been sent a read. */
  private readonly askedOld = new Set<number>();
  private nextContext = 1;
  private proposals = 0;
  private nowMs = 0;
  /** A paused process. Only its clock keeps running. */
  private asleep = 0;
  private asleepUntilMs = 0;
  /** Each candidate's most recent vote requests. */
  private readonly lastVotes = new Map<number, readonly Message[]>();
  private readonly keptMessages: Message[] = [];
  private heldForSleeper: Message[] = [];
  /** Replicas whose disks lost data, and earlier states of the disks. */
  private readonly suspects = new Set<number>();
  private readonly oldDisks = new Map<number, ReplicaDisk>();
  private crashes = 0;
  private sleeps = 0;
  private readonly checks: ChaosChecks;
  private readonly leases: ChaosLeases | null;
  private readonly talk: ChaosTalk;
  readonly members: ChaosMembers;

  constructor(
    readonly seed: number,
    profile: ChaosProfile = 'all',
    /** Real time advances by one millisecond per step. */
    readonly withLeases = profile === 'leases' || profile === 'pairs' || profile === 'holders',
  ) {
    this.prng = new Prng(seed);
    const options = this.prng.stream('options');
    const isNarrow = !['all', 'elections', 'members', 'pairs', 'holders'].includes(profile);
    this.networkMax = profile === 'votes' ? NETWORK_MAX_VOTES : this.prng.stream('network').pick(NETWORK_MAX);
    const size = options.pick([1, 2, 3, 3, 4, 5]);
    const voters = [1, 2, 3, 4, 5].slice(0, votersOf(profile, size));
    const learners = options.chance(0.3) ? [voters.length + 1] : [];
    const drawn: Partial<RaftOptions> = {
      electionTicks: 5,
      heartbeatTicks: options.between(1, 2),
      sendCommitEagerly: options.chance(0.5),
      preVote: profile === 'prevotes' || (options.chance(0.5) && !isNarrow),
      checkQuorum: options.chance(0.5) && !isNarrow,
      inflightMessagesMax: options.between(1, 8),
      inflightBytesMax: options.pick([1, 200, 100_000]),
      appendBytesMax: Math.min(options.pick([1, 100, 100_000]), profile === 'majorities' ? 1 : Infinity),
      committedBytesMax: options.pick([1, 100, 100_000]),
      tailBytesMax: profile === 'pairs' ? 0 : options.pick([0, 200, 100_000]),
      uncommittedBytesMax: options.pick([200, 100_000]),
      pendingReadsMax: 20,
      quiesceTicks: isNarrow ? 0 : options.pick([0, 1, 3, 6]),
      promotionLagMax: options.pick([0, 2, 100]),
      catchUpBytesMax: options.pick([1, 200, 100_000]),
    };
    const promiseMs = profile === 'leases' || profile === 'pairs' ? PROMISE_STEPS_LONG : PROMISE_STEPS;
    this.leases = withLeases ? new ChaosLeases(this.prng.stream('leases'), promiseMs) : null;
    const optionsOf = (id: number): Partial<RaftOptions> => {
      const random = this.prng.stream(`timeouts ${id}`);
      const leases = this.leases && { lease: this.leases.optionsOf(id), checkQuorum: true };
      return { ...drawn, ...leases, random: (limit) => random.below(limit) };
    };
    this.cluster = new RaftCluster(makeConfiguration(voters, { learners }), optionsOf, new Map(), {
      onReady: (replica, ready) => {
        this.checks.checkReady(replica, ready);
        this.talk.checkReady(replica, ready);
        const votes = ready.messages.filter(({ type }) => type === 'vote');
        if (votes.length > 0) this.lastVotes.set(replica.options.id, votes);
      },
      onPersisted: (replica, ready) => this.talk.checkPersisted(replica, ready),
      onApply: (replica, entry) => {
        const isFirst = this.checks.checkApplied(replica, entry);
        if (isFirst) this.members.checkApplied(replica, entry);
      },
    });
    this.checks = new ChaosChecks(seed, this.cluster, this.suspects);
    const membersChange = profile === 'members' || profile === 'pairs' || profile === 'holders';
    this.talk = new ChaosTalk(this.cluster, this.checks, this.suspects, membersChange);
    this.members = new ChaosMembers(this.cluster, this.prng.stream('members'), this.checks);
    const isSlow = profile === 'elections' || profile === 'votes' || profile === 'power';
    if (isSlow) for (const replica of this.cluster.replicas.values()) replica.slow = true;
    this.weights = scheduleOf(profile, this, options);
    this.weightTotal = this.weights.reduce((sum, one) => sum + one.weight, 0);
  }

  /** Counts rare events, so that a test can check that they happened. */
  get counts(): ChaosChecks['counts'] & { crashes: number; sleeps: number } {
    return { ...this.checks.counts, crashes: this.crashes, sleeps: this.sleeps };
  }

  private checkAll(): void {
    this.checks.checkAll();
    this.leases?.read(this.cluster, this.checks);
    this.talk.noteRoles();
  }

  run(steps: number): void {
    for (let i = 0; i < steps; i++) {
      this.nowMs++;
      if (this.nowMs === this.asleepUntilMs) this.wakeUp();
      this.leases?.advanceTo(this.nowMs, this.cluster);
      let at = this.prng.below(this.weightTotal);
      for (const one of this.weights) {
        at -= one.weight;
        if (at >= 0) continue;
        one.act(this.anyId());
        break;
      }
      const { network } = this.cluster;
      if (network.length > this.networkMax) network.splice(0, network.length - this.networkMax);
      this.checkAll();
    }
  }

  /** Ends all faults. The cluster must elect a leader and replicate a new entry to every replica. */
  heal(): void {
    const { cluster } = this;
    cluster.heal();
    if (this.asleep !== 0) this.wakeUp();
    this.members.destroyRemoved();
    for (const [id, replica] of cluster.replicas) {
      replica.slow = false;
      replica.holdFetches = false;
      if (replica.raft === null) replica.start();
      // Hosts do this when they reconnect.
      replica.live.wake(this.prng.chance(0.5));
      cluster.persist(id);
      cluster.releaseFetches(id);
    }
    let unready = 0;
    for (let round = 0; round < 400; round++) {
      this.nowMs += HEALING_TICK_STEPS;
      this.leases?.advanceTo(this.nowMs, cluster);
      cluster.run(1);
      for (const id of cluster.ids()) this.stream(id);
      this.checkAll();
      const leader = cluster.leader();
      unready = leader?.leaderReady === false ? unready + 1 : 0;
      const waits = `${leader?.id} leads term ${leader?.term} for ${unready} ticks without faults, and has committed nothing of it`;
      this.checks.demand('a leader commits what it took over', unready <= READY_TICKS_MAX, waits);
      if (!leader?.leaderReady) continue;
      if (leader.status().transferTarget !== 0) continue;
      this.propose();
      cluster.settle();
      cluster.run(2); // a heartbeat may be needed to announce the commit
      this.checkAll();
      if (this.isConverged()) return;
    }
    const statuses = [...cluster.replicas.values()].map((one) => JSON.stringify(one.live.status()));
    throw new Error(`seed ${this.seed}: no convergence\n${statuses.join('\n')}`);
  }

  private isConverged(): boolean {
    const leader = this.cluster.leader();
    if (leader === null) return false;
    const { configuration } = leader;
    if (isJoint(configuration)) return false;
    const isThere = (id: number): boolean => this.cluster.at(id).applied.length === leader.lastIndex;
    return membersOf(configuration).every((id) => this.suspects.has(id) || isThere(id));
  }

  // The actions that a schedule can choose from (chaos-schedules.ts).

  /** Delivers a stale snapshot that no replica is waiting for. */
  lateSnapshot(id: number): void {
    const { cluster } = this;
    if (cluster.at(id).raft?.role !== 'leader' || cluster.at(id).applied.length === 0) return;
    const to = this.anyId();
    if (to !== id) cluster.network.push(cluster.snapshotMessage(id, to));
  }

  /** Redelivers the replica's last vote requests much later. A response can reveal a new term to an old candidate. */
  lateVotes(id: number): void {
    this.cluster.network.push(...(this.lastVotes.get(id) ?? []));
  }

  /** Pauses a leader that holds a lease while another replica campaigns, with all links up. */
  oversleep(): void {
    const live = [...this.cluster.replicas.values()].flatMap(({ raft }) => raft ?? []);
    const lessor = live.find((raft) => raft.role === 'leader' && this.checks.checkLease(raft));
    if (lessor === undefined || !live.some(({ role }) => role === 'candidate')) return;
    this.fallAsleep(lessor.id);
    this.cluster.heal();
  }

  /** A voter's disk loses the term that elected a new leader, and the voter then meets the old leader. */
  loseVote(): void {
    const { cluster } = this;
    const leaders = cluster.ids().filter((id) => cluster.at(id).raft?.role === 'leader');
    const [old, young] = leaders.sort((a, b) => cluster.raft(a).term - cluster.raft(b).term);
    if (old === undefined || young === undefined) return;
    const { term } = cluster.raft(old);
    const isVictim = (id: number): boolean => {
      const terms = [this.oldDisks.get(id)?.hardState.term ?? Infinity, cluster.at(id).disk.hardState.term];
      return !leaders.includes(id) && terms[0] === term && terms[1] !== term;
    };
    const victim = cluster.ids().find(isVictim);
    if (victim === undefined) return;
    this.loseDisk(victim);
    cluster.heal();
    cluster.isolate(young);
  }

  private anyId(): number {
    return this.prng.pick(this.cluster.ids());
  }

  tick(id: number): void {
    const { raft } = this.cluster.at(id);
    if (raft === null || id === this.asleep) return;
    const wasAsleep = raft.quiesced;
    raft.tick(!this.prng.chance(0.1));
    // Hosts may be wrong about which nodes are down. That may cause delays, but must not affect safety.
    if (this.prng.chance(0.9)) raft.quiesce(() => this.prng.chance(0.2));
    if (raft.quiesced && !wasAsleep) this.sleeps++;
  }

  private wakeUp(): void {
    this.asleep = 0;
    this.cluster.network.push(...this.heldForSleeper.splice(0));
  }

  wake(id: number): void {
    this.cluster.at(id).raft?.wake(this.prng.chance(0.5));
  }

  /** Pauses the process for a while. */
  fallAsleep(id: number): void {
    if (this.asleep !== 0) return;
    this.asleep = id;
    this.asleepUntilMs = this.nowMs + this.prng.between(100, 2 * PROMISE_STEPS);
  }

  takeReady(id: number): void {
    if (id !== this.asleep && this.cluster.at(id).raft?.hasReady()) this.cluster.take(id);
  }

  deliver(): void {
    const { network } = this.cluster;
    if (network.length === 0) return;
    // Messages are usually delivered in order, but not always.
    const at = this.prng.chance(0.7) ? 0 : this.prng.below(network.length);
    const [message] = network.splice(at, 1);
    if (message === undefined) return;
    if (message.to === this.asleep) this.heldForSleeper.push(message);
    else this.talk.watch(message, () => this.cluster.deliver(message));
  }

  persist(id: number): void {
    if (this.cluster.at(id).raft !== null) this.cluster.persist(id, 1);
  }

  loseOne(): void {
    const { network } = this.cluster;
    if (network.length > 0) network.splice(this.prng.below(network.length), 1);
  }

  doubleOne(): void {
    const { network } = this.cluster;
    if (network.length > 0) network.push(this.prng.pick(network));
  }

  propose(): void {
    const data = encodeUtf8(`p${++this.proposals}`);
    for (const { raft } of this.cluster.replicas.values()) if (raft?.role === 'leader') raft.propose(data);
  }

  read(): void {
    for (const { raft } of this.cluster.replicas.values()) if (raft?.role === 'leader') this.ask(raft);
  }

  /** The replica asks its leader for a read index, unless it leads. */
  readAt(id: number): void {
    const { raft } = this.cluster.at(id);
    if (raft !== null) this.ask(raft);
  }

  /** The node's `reads` setting changes, or its readers come or go. */
  redrawReads(id: number): void {
    this.leases?.redraw(id);
  }

  /** Keeps a copy of a message in flight, and sends one that was kept earlier. */
  replay(): void {
    const { network } = this.cluster;
    if (network.length === 0) return;
    const at = this.prng.below(KEPT_MESSAGES_MAX);
    const old = this.keptMessages[at];
    this.keptMessages[at] = this.prng.pick(network);
    if (old !== undefined) network.push(old);
  }

  private ask(raft: Raft): void {
    const context = this.nextContext++;
    this.checks.onRead(context, () => raft.readIndex(context, true).kind === 'accepted');
  }

  toggleSlow(id: number): void {
    this.cluster.at(id).slow = !this.cluster.at(id).slow;
  }

  toggleFetches(id: number): void {
    this.cluster.at(id).holdFetches = !this.cluster.at(id).holdFetches;
  }

  loseLink(id: number): void {
    this.cluster.at(id).raft?.onUnreachable(this.anyId());
  }

  /** Sends one read to a leader that was deposed without noticing, after other replicas have committed more. */
  readOld(): void {
    for (const { raft } of this.cluster.replicas.values()) {
      if (raft?.role !== 'leader' || raft.commit >= this.checks.committedMax || this.askedOld.has(raft.term))
        continue;
      if (raft.term >= (this.cluster.leader()?.term ?? 0)) continue;
      this.askedOld.add(raft.term);
      this.ask(raft);
    }
  }

  crash(id: number): void {
    const replica = this.cluster.at(id);
    if (replica.raft === null) return;
    this.crashes++;
    this.cluster.crash(id, this.prng.below(replica.unsaved.length + 1));
  }

  /** Cuts and immediately restores power. Everything that wasn't durable is lost. */
  losePower(id: number): void {
    this.crashes++;
    this.cluster.crash(id);
    this.cluster.at(id).start();
  }

  /** Starts a campaign on a follower that has persisted its term but not all of its log. */
  campaignUnsaved(): void {
    for (const { raft, disk, unsaved } of this.cluster.replicas.values()) {
      if (raft?.role !== 'follower' || disk.hardState.term !== raft.term) continue;
      if (!unsaved.some(({ entries }) => entries.length > 0)) continue;
      raft.campaign();
      return;
    }
  }

  /**
   * A candidate loses power before its vote is durable, and campaigns again while the first responses are in flight.
   */
  losePowerCampaigning(): void {
    for (const [id, { raft, disk }] of this.cluster.replicas) {
      if (raft === null || disk.hardState.term >= raft.term) continue;
      if (raft.role !== 'candidate' && raft.role !== 'leader') continue;
      this.losePower(id);
      this.campaign(id);
      return;
    }
  }

  campaign(id: number): void {
    this.cluster.at(id).raft?.campaign();
  }

  /** Notifies the replica, possibly wrongly, that the leader's process has exited. */
  loseLeader(id: number): void {
    this.cluster.at(id).raft?.loseLeader(this.prng.between(1, 6));
  }

  /** Picks a new bare majority and isolates it from the other replicas. */
  regroup(): void {
    const { cluster } = this;
    const ids = cluster.ids();
    const side = this.prng.shuffle([...ids]).slice(0, (ids.length >> 1) + 1);
    cluster.heal();
    for (const id of ids) if (!side.includes(id)) cluster.isolate(id);
  }

  remember(id: number): void {
    if (!this.suspects.has(id)) this.oldDisks.set(id, { ...this.cluster.at(id).disk });
  }

  /** Rolls the disk back to an earlier state, and permanently marks the replica as suspect. */
  loseDisk(id: number): void {
    const old = this.oldDisks.get(id);
    const { voters } = this.cluster.configuration;
    if (old === undefined || this.suspects.has(id) || !voters.includes(id)) return;
    if (this.suspects.size >= (voters.length - 1) >> 1) return;
    this.suspects.add(id);
    this.crash(id);
    const replica = this.cluster.at(id);
    Object.assign(replica.disk, old);
    Object.assign(replica.options, { suspect: true });
    replica.start();
  }

  start(id: number): void {
    const replica = this.cluster.at(id);
    if (replica.raft === null) replica.start();
  }

  cutOrHeal(): void {
    const what = this.prng.unit();
    const leader = this.cluster.leader()?.id ?? this.anyId();
    if (what < 0.4) this.cluster.heal();
    else if (what < 0.6) this.cluster.isolate(leader);
    else this.cluster.cuts.add(`${this.anyId()}>${this.anyId()}`);
  }

  compact(id: number): void {
    const replica = this.cluster.at(id);
    if (replica.raft === null || replica.unsaved.length > 0) return;
    const { truncatedIndex } = replica.disk;
    const applied = replica.applied.length;
    if (applied > truncatedIndex) this.cluster.compact(id, this.prng.between(truncatedIndex + 1, applied));
  }

  stream(id: number): void {
    const replica = this.cluster.at(id);
    const to = replica.snapshotsWanted.shift();
    if (to === undefined || replica.raft?.role !== 'leader') return;
    const message = this.cluster.snapshotMessage(id, to);
    const ok = this.prng.chance(0.7);
    if (ok) this.cluster.network.push(message);
    if (message.type === 'snapshot') replica.raft.onSnapshotSent(to, message.snapshot.index, ok);
  }

  transfer(): void {
    this.cluster.leader()?.transferLeader(this.anyId());
  }

  releaseFetches(id: number): void {
    if (this.cluster.at(id).raft !== null) this.cluster.releaseFetches(id);
  }
}

/** A small group can't survive losing a replica, and figure 8 needs majorities that overlap in one replica. */
function votersOf(profile: ChaosProfile, drawn: number): number {
  switch (profile) {
    case 'majorities':
    case 'reads':
    case 'prevotes':
      return 5;
    case 'slow':
    case 'power':
    case 'votes':
    case 'suspects':
      return drawn > 3 ? 5 : 3;
    case 'leases':
      return 3;
    case 'holders':
    case 'snapshots':
      return Math.max(3, drawn);
    case 'all':
    case 'elections':
    case 'members':
      return drawn;
    case 'pairs':
      return drawn > 3 ? 3 : 2;
  }
}
