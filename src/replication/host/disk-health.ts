/** Keeps a node from being a leader while its disk is stalled or almost full. */
import type { MetricsRegistry, MonoMs, NodeId, ReplicaId } from '../../foundation/base/index.js';
import type { Replica } from '../group/index.js';
import type { Clock, Logger } from '../../foundation/ports/index.js';
import type { RaftStatus } from '../raft/index.js';
import type { LogStore } from '../storage/index.js';
import type { LeaderTransfers } from './leader-transfers.js';

/** The number of leadership transfers to attempt before the leader steps down and leaves it to an election. */
const TRANSFERS_MAX = 3;

export interface DiskStallDeps {
  readonly store: Pick<LogStore, 'partialWrites'>;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly nowMs: () => MonoMs;
  readonly transfers: LeaderTransfers;
  readonly limitTicks: number;
}

/**
 * Detects a stalled log write and moves leadership off this node. A leader with a stalled disk still sends heartbeats,
 * so its followers would keep following it even though its shards can't acknowledge writes. The limit is far above a
 * normal fsync, because waiting out a short stall is cheaper than a leader change.
 *
 * Once a write has made no progress for `limitTicks`:
 * - Each leader transfers leadership to a replica that has the whole log. If that fails and the other replicas form a
 *   quorum on their own, the leader steps down so that they elect a new leader.
 * - No replica on this node campaigns or accepts a leadership transfer, because it couldn't persist its own vote.
 *
 * Time is measured in ticks, which stop while the event loop is blocked. A blocked event loop must not count as a
 * stalled disk, because the write may already have completed, with its callback still queued.
 */
export class DiskStall {
  /** Ticks since the current write began or made progress, or null if no write is in flight. */
  private ticks: number | null = null;
  private sinceMs: MonoMs = 0;
  private isLogged = false;
  private partialWrites = 0;

  constructor(private readonly deps: DiskStallDeps) {
    const { metrics } = deps;
    metrics.gaugeValue(
      'log_write_stalled',
      '1 while a log write is taking longer than raft.diskStallMs',
      () => (this.isStalled ? 1 : 0),
    );
  }

  get isStalled(): boolean {
    return this.ticks !== null && this.ticks >= this.deps.limitTicks;
  }

  /** How many ticks the current write has taken. Ticks don't advance while the whole process is paused. */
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
    this.deps.logger.warn('the stalled log write has completed', {
      stalledMs: this.deps.nowMs() - this.sinceMs,
    });
  }

  tick(): void {
    const { partialWrites } = this.deps.store;
    const hasProgressed = partialWrites !== this.partialWrites;
    this.partialWrites = partialWrites;
    if (this.ticks === null) return;
    this.ticks = hasProgressed ? 0 : this.ticks + 1;
    if (!this.isStalled || this.isLogged) return;
    this.isLogged = true;
    this.deps.logger.error('a log write is stalled; giving up leadership of all groups', {
      stalledMs: this.deps.nowMs() - this.sinceMs,
    });
  }

  /**
   * Takes the next step toward moving this group's leadership elsewhere. The transferee must have the whole log, which
   * proves that its disk works.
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
 * A node is still considered low on disk space for this long after it recovers. Checkpoints free some space and the log
 * fills it again, so without this delay leadership would flap.
 */
const RECOVERY_MS = 30_000;

/**
 * Tracks which nodes are low on disk space. Such a node rejects writes, so it must not be a leader. Each batch of Raft
 * messages that a node sends says whether the node is low on space.
 */
export class PeerDiskStatus {
  private shortAtMs: MonoMs = -Infinity;
  /** Peers that are low on disk space. */
  private readonly shortPeers = new Set<NodeId>();

  constructor(
    private readonly clock: Clock,
    /** Whether this node currently has enough disk space to accept writes. */
    private readonly hasRoom: () => boolean,
  ) {}

  /** Whether this node is low on disk space, or recently was. */
  isShort(): boolean {
    if (!this.hasRoom()) this.shortAtMs = this.clock.monoMs();
    return this.shortAtMs > -Infinity && this.clock.monoMs() - this.shortAtMs < RECOVERY_MS;
  }

  note(peer: NodeId, isShort: boolean): void {
    if (isShort) this.shortPeers.add(peer);
    else if (this.shortPeers.size > 0) this.shortPeers.delete(peer);
  }

  isPeerShort(peer: NodeId): boolean {
    return this.shortPeers.has(peer);
  }
}
