/**
 * Transfers the leadership of a group to another replica. Whatever wants a leadership elsewhere (a node that stops, a move, a
 * clock that is wrong, an administrator) asks here, so there is one rule for the transferee, one back-off and one metric.
 *
 * The transferee is a voter that replicates, answered lately and trusts its own log, on a node that accepts
 * leaderships. If there are several, the rule prefers, in this order:
 *   1. a voter whose node keeps leaderships: a node that is being drained would soon transfer it again
 *   2. a voter that has not failed to take the leadership in this term
 *   3. the voter that placement prefers as leader
 *   4. the voter that lacks the fewest entries
 *   5. the voter whose node got the fewest leaderships from this node
 *
 * Each attempt may stop the group's writes for a moment. So a replica that did not take the leadership is asked again only
 * after a wait, which doubles with each attempt. It does not double where the leader ends anyway, or a person waits.
 */
import type { Counter, GroupId, MetricsRegistry, MonoMs, NodeId, ReplicaId, Term } from '../base/index.js';
import type { Replica } from '../group/index.js';
import type { Clock, Timers } from '../ports/index.js';
import { transferCandidates, transferLag, type FollowerStatus, type RaftStatus } from '../raft/index.js';

/** The wait after a first failed attempt; longer than an attempt takes. */
const RETRY_MS_MIN = 1_000;
const RETRY_MS_MAX = 60_000;
/** How often it is checked whether a transfer has ended. */
const POLL_MS = 5;
/** A transfer ends by itself after an election time-out. If it lasts longer, its replica has stopped. */
const TRANSFER_MS_MAX = 8_000;

const GIVEN_UP_HELP = 'Attempts of this node to transfer a leadership, or to give it up, by reason';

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
] as const;

/** Why a leadership goes elsewhere: a label of the metric. */
export type TransferReason = (typeof REASONS)[number];

export interface LeaderTransferRequest {
  readonly reason: TransferReason;
  /** Only this replica may get the leadership. */
  readonly to?: ReplicaId;
  /** These replicas must not get the leadership: they are about to leave the group. */
  readonly except?: readonly ReplicaId[];
  /** The replica that placement prefers as the leader. */
  readonly preferred?: ReplicaId;
  /**
   * How far the transferee may be behind. `none`: it holds the whole log, durably. `close`: it gets the rest in less time than a
   * transfer takes. Default: any.
   */
  readonly lag?: 'none' | 'close';
  /** The transferee's node must have been up for this long. */
  readonly upForMs?: number;
  /** Whether to exclude nodes that would transfer the leadership again. */
  readonly mustKeep?: boolean;
}

export interface TransferOutcome {
  /** Whether the group has another leader now. */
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
  /** Whether a node transfers all its leaderships to others: it is being drained, or most nodes can't reach it. */
  readonly evictsLeaders: (node: NodeId) => boolean;
}

/** The part of `Host` that this file uses. */
interface TransferHost {
  nodeOf(group: GroupId, replica: ReplicaId): NodeId;
  /** Whether a node accepts leaderships, and has been up for this long. */
  mayLead(node: NodeId, upForMs?: number): boolean;
  markDirty(replica: Replica): void;
}

interface Attempts {
  readonly count: number;
  readonly lastAtMs: MonoMs;
}

/** Replicas that were asked to lead a group during one leadership of this node, and did not take over. */
interface FailedTransferees {
  readonly term: Term;
  readonly attempts: Map<ReplicaId, Attempts>;
}

export class LeaderTransfers {
  private readonly failed = new Map<GroupId, FailedTransferees>();
  /** Leaderships that each node was asked to take. */
  private readonly given = new Map<NodeId, number>();
  private readonly counters: ReadonlyMap<TransferReason, Counter>;

  constructor(
    private readonly host: TransferHost,
    private readonly options: LeaderTransfersOptions,
  ) {
    const counter = (reason: TransferReason): Counter =>
      options.metrics.counter('leaderships_given_up_total', GIVEN_UP_HELP, { reason });
    this.counters = new Map(REASONS.map((reason) => [reason, counter(reason)]));
  }

  /** Begins a transfer. Returns the transferee; 0 when no replica can take the leadership now, or a transfer is under way. */
  begin(replica: Replica, request: LeaderTransferRequest): ReplicaId {
    const { raft, group } = replica;
    if (raft.role !== 'leader') return 0;
    const status = raft.status();
    if (status.transferTarget !== 0) return 0;
    const to = this.choose(group, status, request);
    if (to === 0 || !raft.transferLeader(to)) return 0;
    // Success ends the term, and this record with it.
    const { attempts } = this.failedIn(group, status.term);
    attempts.set(to, { count: (attempts.get(to)?.count ?? 0) + 1, lastAtMs: this.options.clock.monoMs() });
    const node = this.host.nodeOf(group, to);
    this.given.set(node, this.givenTo(node) + 1);
    this.counters.get(request.reason)?.inc();
    this.host.markDirty(replica);
    return to;
  }

  /**
   * Watches a transfer that has begun, and undoes it when writes have waited for `pauseMsMax`: the old leader then goes on.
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

  /** Whether a voter on another node could lead the group, perhaps once it has caught up. */
  hasOtherLeader({ id, group, configuration: { voters } }: Replica): boolean {
    return voters.some((voter) => voter !== id && this.host.mayLead(this.host.nodeOf(group, voter)));
  }

  /** How many attempts to transfer this leadership have failed. */
  attemptsOf({ group, raft }: Replica): number {
    const { attempts } = this.failedIn(group, raft.term);
    return [...attempts.values()].reduce((sum, { count }) => sum + count, 0);
  }

  /** See `LeaderTransfersOptions`. */
  evictsLeaders(node: NodeId): boolean {
    return this.options.evictsLeaders(node);
  }

  /** Gives a leadership up without a transferee: the others elect a leader. */
  stepDown(replica: Replica, reason: TransferReason): void {
    replica.raft.stepDown();
    this.counters.get(reason)?.inc();
    this.host.markDirty(replica);
  }

  /** The group's replica was removed from this node. */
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
    { reason, to = follower.id, except = [], lag, upForMs = 0, mustKeep = false }: LeaderTransferRequest,
  ): boolean {
    const { id, match } = follower;
    if (id !== to || except.includes(id)) return false;
    if (lag === 'none' && match !== status.lastIndex) return false;
    if (lag === 'close' && transferLag(follower, status) > 0) return false;
    const node = this.host.nodeOf(group, id);
    if (!this.host.mayLead(node, upForMs) || (mustKeep && this.options.evictsLeaders(node))) return false;
    const failed = this.failedIn(group, status.term).attempts.get(id);
    if (failed === undefined) return true;
    const doublings = reason === 'request' || reason === 'shutdown' ? 0 : failed.count - 1;
    const waitMs = Math.min(RETRY_MS_MAX, RETRY_MS_MIN * 2 ** doublings);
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

/** A group that has had no leader for this long is not paused by the transfer any more: it is down. */
const LEADERLESS_MS_MAX = 3000;

/**
 * Measures for how long a leader transfer keeps the writes of its group waiting, and ends the transfer when that takes too long.
 * Writes wait from the moment at which the old leader takes no more of them until the group has another leader.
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

  /** Whether the transfer has ended, or should end because writes have waited for `pauseMsMax`. Call it every few milliseconds. */
  isOver(): boolean {
    const { raft, leaderNode } = this.replica;
    const isLeaderless = raft.role !== 'leader' && leaderNode === 0;
    if (raft.isTransferring || isLeaderless) this.pausedAtMs ??= this.clock.monoMs();
    if (raft.role !== 'leader') return !isLeaderless || this.pausedMs > LEADERLESS_MS_MAX;
    return raft.status().transferTarget === 0 || this.pausedMs > this.pauseMsMax;
  }
}
