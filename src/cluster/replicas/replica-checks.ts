/**
 * Continuously checks the replicas of the groups that this node leads
 * (docs/design/raft.md#replica-checks). There are two kinds of check. A comparison compares the replicas'
 * state hashes at the same log index. A rehash also makes each replica recompute the hash of its items, to find corrupt
 * memory. A replica that is corrupt or differs from the others is called divergent. A divergent replica is fenced
 * (taken out of service), and suspect-repair.ts then replaces it.
 *
 * Invariants: at most one comparison and one rehash run at a time, on different groups. A check that finds no divergent
 * replica doesn't wake a quiesced group (an idle group that has stopped its heartbeats).
 */
import {
  gather,
  META_GROUP,
  type Counter,
  type GroupId,
  type LogIndex,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import { TRANSFER_PAUSE_MS_MAX, type Host } from '../../replication/host/index.js';
import type { MetaState } from '../meta/index.js';
import type {
  AuditRequest,
  Clock,
  EventRecorder,
  FenceRequest,
  Logger,
} from '../../foundation/ports/index.js';
import type { Configuration, Home } from '../../replication/raft/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import { nameOf, type ClusterView, type NodeCalls, type Replied } from '../membership/index.js';
import type { ShardVerifier } from './shard-verify.js';

const KINDS = ['rehash', 'compare'] as const;
type CheckKind = (typeof KINDS)[number];
const OUTCOMES = ['equal', 'incomplete', 'inconsistent'] as const;

/** Time between searches for a group that is due for a check. When a check ends, the next search doesn't wait. */
const SEARCH_MS = 1_000;
/** How long a replica may take to reach the log index at which it is checked. */
const WAIT_MS = 5_000;
/** Extra time allowed for a rehash, per item. A rehash needs only a fraction of this, even with its pauses. */
const REHASH_MS_PER_ITEM = 0.2;
const REHASH_MS_PER_BYTE = 0.0004;
const WAIT_MS_MAX = 600_000;
const REPLY_MS = 1_000;
/** If a shard's local replica is fenced more often than this, rebuilding it clearly doesn't help. */
const FENCES_MAX = 3;
const FENCES_WINDOW_MS = 86_400_000;
/**
 * Staggers the groups' first checks. The fractional parts of this number's multiples are spread evenly between 0 and 1.
 */
const GOLDEN_RATIO = 0.6180339887;

export interface ReplicaChecksDeps {
  readonly host: Host;
  readonly view: ClusterView;
  readonly calls: NodeCalls;
  readonly verifier: ShardVerifier;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly events: EventRecorder;
  readonly metrics: MetricsRegistry;
}

export class ReplicaChecks {
  /** For each kind of check: when this node last checked each group, and the group that is being checked now. */
  private readonly checkedAtMs = { compare: new Map<GroupId, MonoMs>(), rehash: new Map<GroupId, MonoMs>() };
  private readonly running: Record<CheckKind, GroupId | null> = { compare: null, rehash: null };
  /** Groups in which this node found a divergent replica. A group is removed once a check finds all replicas equal. */
  private readonly inconsistent = new Set<GroupId>();
  /** Groups in which a replica didn't report a hash during the last rehash. */
  private readonly incomplete = new Set<GroupId>();
  /** The last `FENCES_MAX` times that each group's local replica was fenced. */
  private readonly fencedAtMs = new Map<GroupId, MonoMs[]>();
  /** Replicas that should have been fenced but had already reached `FENCES_MAX`. */
  private readonly spared = new WeakSet<Replica>();
  private readonly fenced: Counter;
  private readonly startedAtMs: MonoMs;
  private searchAtMs: MonoMs = 0;
  private isStopped = false;

  constructor(private readonly deps: ReplicaChecksDeps) {
    const { metrics, clock } = deps;
    this.startedAtMs = clock.monoMs();
    this.fenced = metrics.counter(
      'replicas_fenced_total',
      'Replicas on this node that were stopped for a rebuild because a check found their state corrupt or inconsistent',
    );
    for (const kind of KINDS) for (const outcome of OUTCOMES) this.counter(kind, outcome);
    metrics.gauge(
      'shard_inconsistent',
      '1 for each shard in which this node found a corrupt or inconsistent replica, until all replicas match again',
      () => [...this.inconsistent].map((group) => ({ labels: { shard: String(group) }, value: 1 })),
    );
    metrics.gauge(
      'shard_fencing_stopped',
      '1 for each shard whose replica on this node needs a rebuild but has already been rebuilt too often in the last day',
      () =>
        [...deps.host.all()]
          .filter((replica) => this.spared.has(replica) && replica.suspect === null)
          .map(({ group }) => ({ labels: { shard: String(group) }, value: 1 })),
    );
  }

  poll(nowMs: MonoMs): void {
    const { host } = this.deps;
    if (nowMs < this.searchAtMs) return;
    this.searchAtMs = nowMs + SEARCH_MS;
    for (const group of this.inconsistent) if (host.replica(group) === null) this.inconsistent.delete(group);
    for (const kind of KINDS) {
      const replica = this.running[kind] === null ? this.mostOverdue(kind, nowMs) : null;
      if (replica !== null) this.check(kind, replica, nowMs);
    }
  }

  /** Forgets retired shards. */
  onMap(state: MetaState): void {
    const known = new Set([META_GROUP, ...state.shards.map(({ id }) => id)]);
    for (const byGroup of [...Object.values(this.checkedAtMs), this.incomplete, this.fencedAtMs])
      for (const group of byGroup.keys()) if (!known.has(group)) byGroup.delete(group);
  }

  stop(): void {
    this.isStopped = true;
  }

  /** Handles `Fence`, which the group's leader sends when it finds that the local replica is divergent. */
  fence(request: FenceRequest, reply: Replied<'fence'>): void {
    const replica = this.deps.host.replica(request.group);
    const isTarget =
      replica?.id === request.replica &&
      replica.raft.term === request.term &&
      replica.configuration.version === request.configurationVersion;
    reply(null, { isFenced: isTarget && this.fenceHere(replica, describeMismatch(request)) });
  }

  // ---- checks ----------------------------------------------------------------------------------------------------

  private mostOverdue(kind: CheckKind, nowMs: MonoMs): Replica | null {
    let found: Replica | null = null;
    let earliestMs = nowMs;
    for (const replica of this.deps.host.all()) {
      const { group } = replica;
      if (!replica.serves && !this.inconsistent.has(group)) continue;
      if (this.running.compare === group || this.running.rehash === group) continue;
      const dueMs = this.dueMs(kind, group);
      if (dueMs > earliestMs) continue;
      found = replica;
      earliestMs = dueMs;
    }
    return found;
  }

  private dueMs(kind: CheckKind, group: GroupId): MonoMs {
    const { verifyCompareMs, verifyRehashMs } = clusterSettingsOf(this.deps.view.state);
    // Only a rehash can show that an inconsistent group is healthy again.
    const isInconsistent = this.inconsistent.has(group);
    if (kind === 'compare' && isInconsistent) return Infinity;
    let everyMs = kind === 'compare' ? verifyCompareMs : verifyRehashMs;
    if (isInconsistent || (this.incomplete.has(group) && everyMs < Infinity))
      everyMs = Math.min(everyMs, verifyCompareMs);
    if (everyMs === Infinity) return Infinity;
    const firstMs = this.startedAtMs + everyMs * ((group * GOLDEN_RATIO) % 1);
    return (this.checkedAtMs[kind].get(group) ?? firstMs) + everyMs;
  }

  private check(kind: CheckKind, replica: Replica, nowMs: MonoMs): void {
    const { group, configuration } = replica;
    const { term } = replica.raft;
    this.running[kind] = group;
    this.checkedAtMs[kind].set(group, nowMs);
    this.chooseIndex(replica, (index) =>
      this.askAll(kind, replica, index, (states) => {
        this.running[kind] = null;
        this.searchAtMs = 0;
        if (this.isStopped) return;
        const comparison = compareReplicas(states, configuration, replica.id);
        const isComplete = states.length === configuration.homes.length;
        this.record(kind, group, index, comparison, isComplete);
        const isUnchanged =
          replica.raft.term === term && replica.configuration.version === configuration.version;
        if (comparison.divergent.length > 0 && replica.serves && isUnchanged)
          this.remedy(replica, comparison);
      }),
    );
  }

  /**
   * Picks the log index at which to compare. In a busy shard, the leader appends a log entry called a mark. Each
   * replica remembers the hash that it had when it applied the mark. An idle group needs no mark, because all its
   * replicas are at its last index.
   */
  private chooseIndex(replica: Replica, done: (index: LogIndex) => void): void {
    if (replica.group === META_GROUP || replica.raft.quiesced || !replica.serves) done(replica.appliedIndex);
    else this.deps.verifier.mark(replica.group, (_, mark) => done(mark?.index ?? replica.appliedIndex));
  }

  private askAll(
    kind: CheckKind,
    { group, configuration: { homes } }: Replica,
    index: LogIndex,
    done: (states: readonly ReplicaState[]) => void,
  ): void {
    const { host, calls, verifier } = this.deps;
    const kv = host.shard(group)?.kv;
    const isRehash = kind === 'rehash' && kv !== undefined;
    const rehashMs = isRehash ? kv.itemCount * REHASH_MS_PER_ITEM + kv.bytes * REHASH_MS_PER_BYTE : 0;
    const waitMs = Math.min(WAIT_MS_MAX, Math.round(WAIT_MS + rehashMs));
    const ask = ({ replica, node }: Home, found: (state: ReplicaState | null) => void): void => {
      const request: AuditRequest = { group, replica, index, waitMs, mode: isRehash ? 'slow' : 'hash' };
      const reply: Replied<'audit'> = (_, audit) =>
        found(
          audit === null || audit.hash === ''
            ? null
            : { replica, node, hash: audit.hash, isCorrupt: audit.isCorrupt },
        );
      if (node === host.nodeId) verifier.audits.run(request, reply);
      else if (host.isNodeDown(node)) reply(null, null);
      else calls.ask(node, 'audit', request, waitMs + REPLY_MS, reply);
    };
    gather(homes, ask, (states) => done(states.filter((state) => state !== null)));
  }

  private record(
    kind: CheckKind,
    group: GroupId,
    index: LogIndex,
    { divergent, soundVoters, toFence }: Comparison,
    isComplete: boolean,
  ): void {
    const { logger, events } = this.deps;
    // A learner that is the only replica to respond doesn't count as inconsistent, because there is no voter to compare
    // it with.
    const isFound =
      divergent.some(({ isCorrupt }) => isCorrupt) ||
      (divergent.length > 0 && divergent.length + soundVoters.length > 1);
    this.counter(kind, isFound ? 'inconsistent' : isComplete ? 'equal' : 'incomplete').inc();
    if (kind === 'rehash' && isComplete) this.incomplete.delete(group);
    else if (kind === 'rehash') this.incomplete.add(group);
    if (isFound) {
      for (const state of this.inconsistent.has(group) ? [] : divergent) {
        const text = `the replica of ${nameOf(group)} on node ${state.node} must be rebuilt: ${describeMismatch(state)}`;
        events.record('replica_differs', text, { node: state.node, shard: group });
      }
      this.inconsistent.add(group);
      logger.error("a group's replicas are inconsistent", {
        group,
        index,
        divergent: divergent.map(
          (state) => `replica ${state.replica} on node ${state.node}: ${describeMismatch(state)}`,
        ),
        next:
          toFence === null
            ? 'no replica can be rebuilt from the others right now; run `quorate doctor`'
            : `the replica on node ${toFence.node} will be rebuilt from the others`,
      });
    } else if (isComplete && kind === 'rehash' && this.inconsistent.delete(group))
      logger.info("a group's replicas are consistent again", { group, index });
  }

  private counter(kind: CheckKind, outcome: (typeof OUTCOMES)[number]): Counter {
    const help = 'Replica consistency checks started by this node, by kind and outcome';
    return this.deps.metrics.counter('replica_checks_total', help, { kind, outcome });
  }

  // ---- fencing ---------------------------------------------------------------------------------------------------

  private remedy(leader: Replica, { divergent, soundVoters, toFence }: Comparison): void {
    const { host, calls } = this.deps;
    // The replicas' responses to the check may be minutes old. A voter that has failed since then doesn't count toward
    // the majority.
    const { followers } = leader.raft.status();
    const { group, configuration } = leader;
    const able = configuration.voters.filter(
      (id) =>
        id !== toFence?.replica &&
        (id === leader.id || !host.isNodeDown(host.nodeOf(group, id))) &&
        !followers.some((follower) => follower.id === id && follower.suspect),
    );
    const target = 2 * able.length > configuration.voters.length ? toFence : null;
    if (divergent.some(({ replica }) => replica === leader.id)) this.stepAside(leader, soundVoters, target);
    else if (target !== null) {
      const request: FenceRequest = {
        group,
        replica: target.replica,
        term: leader.raft.term,
        configurationVersion: configuration.version,
        isCorrupt: target.isCorrupt,
      };
      // Wake the group afterward, because a fenced replica asks to be replaced only when it gets a heartbeat.
      calls.ask(target.node, 'fence', request, WAIT_MS, () => {
        if (!this.isStopped && leader.serves) leader.quiescence.wake(false);
      });
    }
  }

  /**
   * Transfers leadership from a divergent leader to a healthy voter. `own` is the leader's state if the leader must be
   * fenced afterward, and null otherwise.
   */
  private stepAside(leader: Replica, soundVoters: readonly number[], own: ReplicaState | null): void {
    const { host, verifier } = this.deps;
    const { group, configuration } = leader;
    const except = configuration.voters.filter((id) => !soundVoters.includes(id));
    leader.quiescence.wake(false);
    const hasBegun = host.leaderTransfers.begin(leader, { reason: 'inconsistent', except }) !== 0;
    if (own === null) return;
    if (!hasBegun) return void this.fenceHere(leader, describeMismatch(own));
    // Keep this replica from responding to checks. It is about to be fenced, so the next leader must not count on it
    // when deciding whether the group can spare another replica.
    verifier.audits.withheld.add(group);
    host.leaderTransfers.watch(leader, TRANSFER_PAUSE_MS_MAX, () => {
      verifier.audits.withheld.delete(group);
      if (!this.isStopped && host.replica(group) === leader) this.fenceHere(leader, describeMismatch(own));
    });
  }

  /** Stops the replica so that it gets rebuilt. Returns false if that has happened too often. */
  fenceHere(replica: Replica, reason: string): boolean {
    if (replica.suspect !== null) return true;
    const { clock, host, logger } = this.deps;
    const { group } = replica;
    const nowMs = clock.monoMs();
    const recent = (this.fencedAtMs.get(group) ?? []).filter((atMs) => nowMs - atMs < FENCES_WINDOW_MS);
    if (recent.length >= FENCES_MAX) {
      if (!this.spared.has(replica))
        logger.error("the replica has needed too many rebuilds and won't be rebuilt again", {
          group,
          reason,
        });
      this.spared.add(replica);
      return false;
    }
    this.fencedAtMs.set(group, [...recent, nowMs]);
    this.fenced.inc();
    replica.markSuspect(reason);
    host.wake();
    return true;
  }
}

// ---- divergent replicas -----------------------------------------------------------------------------------------
//
// Uses the responses from a group's replicas to decide which of them are divergent, and whether one can be fenced
// (docs/design/raft.md#replica-checks). Pure.
//
// Invariant: a replica is fenced only if a healthy voter remains and the remaining voters are a majority.

/** The state that one replica reported at the check's index. */
export interface ReplicaState {
  readonly replica: ReplicaId;
  readonly node: NodeId;
  readonly hash: string;
  /** The replica's items in memory don't match its own hash. */
  readonly isCorrupt: boolean;
}

export interface Comparison {
  /**
   * Replicas that are corrupt or whose state differs from the healthy replicas. If none is healthy, all are divergent.
   */
  readonly divergent: readonly ReplicaState[];
  readonly soundVoters: readonly ReplicaId[];
  /** The divergent replica to fence now. Null if there is none or the group can't spare it. */
  readonly toFence: ReplicaState | null;
}

/** `states` has an entry for each replica that responded. */
export function compareReplicas(
  states: readonly ReplicaState[],
  { voters, outgoing }: Pick<Configuration, 'voters' | 'outgoing'>,
  leader: ReplicaId,
): Comparison {
  const voting = states.filter(({ replica }) => voters.includes(replica));
  const isMajority = (count: number): boolean => 2 * count > voters.length;
  const intact = new Set(voting.filter(({ isCorrupt }) => !isCorrupt).map(({ hash }) => hash));
  const right =
    voting.find(({ hash }) => isMajority(voting.filter((other) => other.hash === hash).length))?.hash ??
    (intact.size === 1 ? [...intact][0] : undefined);
  const divergent = states.filter(({ hash, isCorrupt }) => isCorrupt || hash !== right);
  const soundVoters = voting.filter((state) => !divergent.includes(state)).map(({ replica }) => replica);
  // The leader is fenced first, because it serves clients and any rebuilt replica would copy its state.
  const first =
    divergent.find(({ replica }) => replica === leader) ??
    divergent.toSorted((a, b) => a.replica - b.replica)[0];
  const remaining = voting.filter((state) => state !== first).length;
  const canFence = soundVoters.length > 0 && outgoing.length === 0 && isMajority(remaining);
  return { divergent, soundVoters, toFence: canFence ? (first ?? null) : null };
}

function describeMismatch({ isCorrupt }: Pick<ReplicaState, 'isCorrupt'>): string {
  return isCorrupt ? 'its data in memory is corrupt' : 'its state differs from the other replicas';
}
