/**
 * Transfers a group's leadership to another replica. All transfers go through this file, whether they are for a
 * shutdown, a replica move, a wrong clock or an administrator's request. That way there is one rule for choosing the
 * transferee, one backoff policy and one metric.
 *
 * The transferee must be a voter that is replicating, was recently active, and hasn't reported lost data. Its node must
 * be up, with a correct clock and enough disk space, and must not be shutting down. If several voters qualify, these
 * criteria apply in order:
 *   1. Its node isn't shedding leadership. A node sheds leadership if it is being drained or most nodes can't reach it,
 *      so it would soon pass the group on again.
 *   2. It has had the fewest failed transfers in this term.
 *   3. It is the group's preferred leader.
 *   4. It is missing the fewest entries.
 *   5. Its node is in the leader zones.
 *   6. Its node has received the fewest transfers from this node.
 *
 * Each attempt can briefly block the group's writes. A replica that failed to take over is therefore skipped for a
 * while, with exponential backoff. The delay doesn't grow if the leader is shutting down or an administrator is
 * waiting.
 */
import {
  Backoff,
  type Counter,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
  type ReplicaId,
  type Term,
} from '../../foundation/base/index.js';
import type { Replica } from '../group/index.js';
import type { Clock, Timers } from '../../foundation/ports/index.js';
import { transferCandidates, transferLag, type FollowerStatus, type RaftStatus } from '../raft/index.js';

/** How long a planned leadership transfer may pause writes. */
export const TRANSFER_PAUSE_MS_MAX = 200;

/** The delay after a failed attempt. Even the first delay is longer than an attempt takes. */
const RETRY_BACKOFF = new Backoff(1_000, 60_000);
/** How often to check whether a transfer has finished. */
const POLL_MS = 5;
/**
 * `watch` gives up after this long. The Raft core aborts a transfer after one election timeout, so this limit is
 * reached only if the replica has stopped.
 */
const TRANSFER_MS_MAX = 8_000;

const GIVEN_UP_HELP = 'Attempts by this node to transfer leadership or step down, by reason';

const REASONS = [
  'balance',
  'clock',
  'disk',
  'disk_full',
  'drain',
  'halted',
  'inconsistent',
  'move',
  'request',
  'shutdown',
  'zone',
] as const;

/** The reason for a leadership transfer, for the metric's label and the event. */
export type TransferReason = (typeof REASONS)[number];

export interface LeaderTransferRequest {
  readonly reason: TransferReason;
  /** If set, only this replica may become the leader. */
  readonly to?: ReplicaId;
  /** Replicas that must not become the leader because they are about to leave the group. */
  readonly except?: readonly ReplicaId[];
  /** The replica that placement prefers as the leader. */
  readonly preferred?: ReplicaId;
  /**
   * How far behind the transferee may be. With `none`, the transferee must have persisted the whole log. With `close`,
   * it must be able to catch up in less time than a transfer takes. By default there is no limit.
   */
  readonly lag?: 'none' | 'close';
  /** The transferee's node must have been up for this long. */
  readonly upForMs?: number;
  /** Whether to exclude nodes that are shedding leadership. */
  readonly mustKeep?: boolean;
  /** Whether to exclude nodes outside the leader zones. */
  readonly mustBeInZones?: boolean;
}

export interface TransferOutcome {
  /** Whether the group now has a different leader. */
  readonly isDone: boolean;
  readonly tookMs: number;
  /** Whether writes had to wait, and for how long. */
  readonly hasPaused: boolean;
  readonly pausedMs: number;
}

export interface LeaderTransfersOptions {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly metrics: MetricsRegistry;
  /** Whether a node is shedding leadership, because it is being drained or most nodes can't reach it. */
  readonly evictsLeaders: (node: NodeId) => boolean;
  readonly isOutsideLeaderZones: (node: NodeId) => boolean;
}

export interface GivenUp {
  readonly group: GroupId;
  readonly reason: TransferReason;
  /** The transferee's node, or 0 if the leader stepped down. */
  readonly to: NodeId;
}

/** The part of `Host` that this file uses. */
interface TransferHost {
  nodeOf(group: GroupId, replica: ReplicaId): NodeId;
  /** Whether a node accepts leadership and has been up for this long. */
  mayLead(node: NodeId, upForMs?: number): boolean;
  markDirty(replica: Replica): void;
}

interface Attempts {
  readonly count: number;
  readonly lastAtMs: MonoMs;
}

/** The replicas that failed to take over a group during one of this node's terms as leader. */
interface FailedTransferees {
  readonly term: Term;
  readonly attempts: Map<ReplicaId, Attempts>;
}

export class LeaderTransfers {
  private readonly failed = new Map<GroupId, FailedTransferees>();
  /** The number of transfers attempted to each node. */
  private readonly given = new Map<NodeId, number>();
  private readonly lastAttempts = new Map<Replica, GivenUp & { term: Term; atMs: MonoMs }>();
  private readonly givenUp: GivenUp[] = [];
  private readonly counters: ReadonlyMap<TransferReason, Counter>;

  constructor(
    private readonly host: TransferHost,
    private readonly options: LeaderTransfersOptions,
  ) {
    const counter = (reason: TransferReason): Counter =>
      options.metrics.counter('leaderships_given_up_total', GIVEN_UP_HELP, { reason });
    this.counters = new Map(REASONS.map((reason) => [reason, counter(reason)]));
  }

  /** Starts a transfer and returns the transferee. Returns 0 if no replica qualifies or a transfer is in progress. */
  begin(replica: Replica, request: LeaderTransferRequest): ReplicaId {
    const { raft, group } = replica;
    if (raft.role !== 'leader') return 0;
    const status = raft.status();
    if (status.transferTarget !== 0) return 0;
    const to = this.choose(group, status, request);
    if (to === 0 || !raft.transferLeader(to)) return 0;
    // Count the attempt as failed up front. If it succeeds, the term changes and this record is discarded.
    const { attempts } = this.failedIn(group, status.term);
    attempts.set(to, { count: (attempts.get(to)?.count ?? 0) + 1, lastAtMs: this.options.clock.monoMs() });
    const node = this.host.nodeOf(group, to);
    this.given.set(node, this.givenTo(node) + 1);
    this.onAttempt(replica, request.reason, node);
    return to;
  }

  /**
   * Monitors a transfer in progress. If writes are blocked for `pauseMsMax`, aborts the transfer so that the old leader
   * resumes.
   */
  watch(replica: Replica, pauseMsMax: number, done: (outcome: TransferOutcome) => void): void {
    const { host } = this;
    const { clock, timers } = this.options;
    const begunAtMs = clock.monoMs();
    const pause = new TransferPause(replica, pauseMsMax, clock);
    const poll = (): void => {
      const tookMs = clock.monoMs() - begunAtMs;
      if (!pause.isOver() && tookMs < TRANSFER_MS_MAX) {
        timers.after(POLL_MS, poll);
        return;
      }
      const isDone = replica.raft.role !== 'leader' && replica.leaderNode !== 0;
      if (replica.raft.role === 'leader') {
        replica.raft.cancelTransfer();
        host.markDirty(replica);
      }
      const { hasPaused, pausedMs } = pause;
      done({ isDone, tookMs, hasPaused, pausedMs });
    };
    poll();
  }

  /** Whether a voter on another node could lead the group, possibly after catching up. */
  hasOtherLeader({ id, group, configuration: { voters } }: Replica): boolean {
    return voters.some((voter) => voter !== id && this.host.mayLead(this.host.nodeOf(group, voter)));
  }

  /** Returns the number of failed transfer attempts in the current term. */
  attemptsOf({ group, raft }: Replica): number {
    const { attempts } = this.failedIn(group, raft.term);
    return [...attempts.values()].reduce((sum, { count }) => sum + count, 0);
  }

  /** See `LeaderTransfersOptions`. */
  evictsLeaders(node: NodeId): boolean {
    return this.options.evictsLeaders(node);
  }

  isOutsideLeaderZones(node: NodeId): boolean {
    return this.options.isOutsideLeaderZones(node);
  }

  /** Steps down without a transferee, so that the other replicas elect a leader. */
  stepDown(replica: Replica, reason: TransferReason): void {
    replica.raft.stepDown();
    this.onAttempt(replica, reason, 0);
  }

  /** Returns the leaderships that this node has given up since the last call, which must be within seconds. */
  takeGivenUp(): GivenUp[] {
    for (const replica of this.lastAttempts.keys()) this.settleAttempt(replica);
    return this.givenUp.splice(0);
  }

  private settleAttempt(replica: Replica): void {
    const attempt = this.lastAttempts.get(replica);
    if (attempt === undefined) return;
    // The replica may have become the leader again since then.
    const hasEnded = replica.raft.role !== 'leader' || replica.raft.term !== attempt.term;
    if (hasEnded) this.givenUp.push(attempt);
    if (hasEnded || this.options.clock.monoMs() - attempt.atMs >= TRANSFER_MS_MAX)
      this.lastAttempts.delete(replica);
  }

  private onAttempt(replica: Replica, reason: TransferReason, to: NodeId): void {
    const { group, raft } = replica;
    if (this.lastAttempts.get(replica)?.term !== raft.term) this.settleAttempt(replica);
    this.lastAttempts.set(replica, { group, reason, to, term: raft.term, atMs: this.options.clock.monoMs() });
    this.counters.get(reason)?.inc();
    this.host.markDirty(replica);
  }

  /** Called when the group's replica is removed from this node. */
  forget(group: GroupId): void {
    this.failed.delete(group);
  }

  private choose(group: GroupId, status: RaftStatus, request: LeaderTransferRequest): ReplicaId {
    const { attempts } = this.failedIn(group, status.term);
    const candidates = transferCandidates(status)
      .filter((follower) => this.isCandidate(group, status, follower, request))
      .map((follower) => {
        const node = this.host.nodeOf(group, follower.id);
        const ranks = [
          Number(this.options.evictsLeaders(node)),
          attempts.get(follower.id)?.count ?? 0,
          Number(follower.id !== request.preferred),
          transferLag(follower, status),
          Number(this.options.isOutsideLeaderZones(node)),
          this.givenTo(node),
        ];
        return { id: follower.id, ranks };
      });
    return candidates.sort((a, b) => compareRanks(a.ranks, b.ranks))[0]?.id ?? 0;
  }

  private isCandidate(
    group: GroupId,
    status: RaftStatus,
    follower: FollowerStatus,
    request: LeaderTransferRequest,
  ): boolean {
    const { reason, to = follower.id, except = [], lag, upForMs = 0, mustKeep = false } = request;
    const { id, match } = follower;
    if (id !== to || except.includes(id)) return false;
    if (lag === 'none' && match !== status.lastIndex) return false;
    if (lag === 'close' && transferLag(follower, status) > 0) return false;
    const node = this.host.nodeOf(group, id);
    if (!this.host.mayLead(node, upForMs) || (mustKeep && this.options.evictsLeaders(node))) return false;
    if (request.mustBeInZones === true && this.options.isOutsideLeaderZones(node)) return false;
    const failed = this.failedIn(group, status.term).attempts.get(id);
    if (failed === undefined) return true;
    const waitMs = RETRY_BACKOFF.delayMs(reason === 'request' || reason === 'shutdown' ? 1 : failed.count);
    return this.options.clock.monoMs() - failed.lastAtMs >= waitMs;
  }

  private failedIn(group: GroupId, term: Term): FailedTransferees {
    let failed = this.failed.get(group);
    if (failed?.term !== term) {
      failed = { term, attempts: new Map() };
      this.failed.set(group, failed);
    }
    return failed;
  }

  private givenTo(node: NodeId): number {
    return this.given.get(node) ?? 0;
  }
}

function compareRanks(a: readonly number[], b: readonly number[]): number {
  const differing = a.findIndex((rank, i) => rank !== b[i]);
  return differing < 0 ? 0 : (a[differing] as number) - (b[differing] as number);
}

/** A group that has had no leader for this long is considered down rather than paused by the transfer. */
const LEADERLESS_MS_MAX = 3000;

/**
 * Measures how long a leadership transfer blocks the group's writes, and reports when that exceeds the limit. Writes
 * are blocked from when the old leader stops accepting them until the group has a new leader.
 */
class TransferPause {
  private pausedAtMs: MonoMs | null = null;

  constructor(
    private readonly replica: Replica,
    private readonly pauseMsMax: number,
    private readonly clock: Clock,
  ) {}

  get hasPaused(): boolean {
    return this.pausedAtMs !== null;
  }

  /** How long writes have waited so far. */
  get pausedMs(): number {
    return this.pausedAtMs === null ? 0 : this.clock.monoMs() - this.pausedAtMs;
  }

  /**
   * Whether the transfer has finished, or should be aborted because writes have been blocked for `pauseMsMax`. Call
   * this every few milliseconds.
   */
  isOver(): boolean {
    const { raft, leaderNode } = this.replica;
    const isLeaderless = raft.role !== 'leader' && leaderNode === 0;
    if (raft.isTransferring || isLeaderless) this.pausedAtMs ??= this.clock.monoMs();
    if (raft.role !== 'leader') return !isLeaderless || this.pausedMs > LEADERLESS_MS_MAX;
    return raft.status().transferTarget === 0 || this.pausedMs > this.pauseMsMax;
  }
}
