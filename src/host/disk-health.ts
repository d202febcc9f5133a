/** Keeps nodes from leading while their disk is stalled or almost full. */
import type { MetricsRegistry, MonoMs, NodeId, ReplicaId } from '../base/index.js';
import type { Replica } from '../group/index.js';
import type { Clock, Logger } from '../ports/index.js';
import type { RaftStatus } from '../raft/index.js';
import type { LeaderTransfers } from './leader-transfers.js';

/** Attempts to transfer a leadership before the leader steps down without a transferee. */
const TRANSFERS_MAX = 3;

export interface DiskStallDeps {
  readonly limitTicks: number;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly nowMs: () => MonoMs;
  readonly transfers: LeaderTransfers;
}

/**
 * Detects a log write that does not end, and gives the node's leaderships up then. Such a leader still sends
 * heartbeats, so the others would keep it, although its shards acknowledge no write.
 *
 * When a write has been in flight for `limitTicks`
 *   - a leader transfers its leadership to a replica that has the whole log. If none takes it, and the others
 *     are a quorum without this replica, it steps down and they elect a leader;
 *   - no replica of the node campaigns or accepts a leadership: it could not make its own vote durable.
 *
 * The time is counted in ticks. While the event loop is blocked there are none, and the end of the write may
 * be waiting in its queue.
 */
export class DiskStall {
  /** Ticks since the write in flight began; null when there is none. */
  private ticks: number | null = null;
  private sinceMs: MonoMs = 0;
  private isLogged = false;

  constructor(private readonly deps: DiskStallDeps) {
    const { metrics } = deps;
    metrics.gaugeValue('log_write_stalled', '1 while a log write takes longer than raft.diskStallMs', () =>
      this.isStalled ? 1 : 0,
    );
  }

  get isStalled(): boolean {
    return this.ticks !== null && this.ticks >= this.deps.limitTicks;
  }

  /** For how many ticks the write in flight has lasted. Ticks don't pass while the whole process stands still. */
  get writeTicks(): number {
    return this.ticks ?? 0;
  }

  onWriteStarted(): void {
    this.ticks = 0;
    this.sinceMs = this.deps.nowMs();
  }

  onWriteDone(): void {
    this.ticks = null;
    if (!this.isLogged) return;
    this.isLogged = false;
    this.deps.logger.warn('the log write has ended', { stoodMs: this.deps.nowMs() - this.sinceMs });
  }

  tick(): void {
    if (this.ticks === null) return;
    this.ticks++;
    if (!this.isStalled || this.isLogged) return;
    this.isLogged = true;
    this.deps.logger.error('a log write does not end: leaderships are given up', {
      stoodMs: this.deps.nowMs() - this.sinceMs,
    });
  }

  /**
   * Takes one step towards another leader of this group. The transferee must have the whole log, which shows
   * that its disk works.
   */
  giveUpLeadership(replica: Replica): void {
    const { raft } = replica;
    const { transfers } = this.deps;
    if (raft.role !== 'leader') return;
    const status = raft.status();
    if (status.transferTarget !== 0) return;
    const mayTry = transfers.attemptsOf(replica) < TRANSFERS_MAX;
    if (mayTry && transfers.begin(replica, { reason: 'disk', lag: 'none' }) !== 0) return;
    if (othersHaveQuorum(status)) transfers.stepDown(replica, 'disk');
  }
}

/** Whether the group's other replicas can elect a leader. */
function othersHaveQuorum(status: RaftStatus): boolean {
  const active = new Set(status.followers.filter((f) => f.recentlyActive && !f.suspect).map((f) => f.id));
  const isMajority = (ids: readonly ReplicaId[]): boolean =>
    ids.filter((id) => active.has(id)).length > ids.length / 2;
  const { voters, outgoing } = status.configuration;
  return isMajority(voters) && (outgoing.length === 0 || isMajority(outgoing));
}

/**
 * For this long after there was too little space, the node still counts as short of it. Checkpoints free
 * some, and the log fills it again: leaderships would else move to and fro.
 */
const RECOVERY_MS = 30_000;

/**
 * Knows which nodes are short of disk space. Such a node refuses writes, and so must not lead. Each node
 * tells the others in every Raft frame.
 */
export class PeerDiskStatus {
  private shortAtMs: MonoMs = -Infinity;
  /** Peers that are short of disk space. */
  private readonly shortPeers = new Set<NodeId>();

  constructor(
    private readonly clock: Clock,
    /** Whether this node accepts writes now. */
    private readonly hasRoom: () => boolean,
  ) {}

  /** Whether this node is short of disk space, or was a moment ago. */
  isShort(): boolean {
    const nowMs = this.clock.monoMs();
    if (!this.hasRoom()) this.shortAtMs = nowMs;
    return nowMs - this.shortAtMs < RECOVERY_MS;
  }

  note(peer: NodeId, isShort: boolean): void {
    if (isShort) this.shortPeers.add(peer);
    else this.shortPeers.delete(peer);
  }

  isPeerShort(peer: NodeId): boolean {
    return this.shortPeers.has(peer);
  }
}
