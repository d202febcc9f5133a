/** Transfers leadership away from this node: to each group's preferred replica, or to any replica before a shutdown. */
import type { GroupId, MonoMs, ReplicaId } from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import {
  TRANSFER_PAUSE_MS_MAX,
  type Host,
  type LeaderTransferRequest,
} from '../../replication/host/index.js';

/**
 * How long a replica keeps its leadership after it becomes leader, or after the last attempt to transfer it. Together
 * with `UP_FOR_MS`, this limits how often an unstable node or zone can move a leader.
 */
const TENURE_MS = 10_000;
/** Replaces `TENURE_MS` on a node that shouldn't lead any groups. */
const SHORT_TENURE_MS = 250;
/**
 * A restarted node doesn't get leadership back until it has been up for this long, because its code still needs to be
 * JIT-compiled.
 */
const UP_FOR_MS = 10_000;
/** Time between this node's transfers. */
const PAUSE_MS = 500;
/** Groups checked per poll. */
const GROUPS_PER_POLL = 64;
/**
 * The maximum number of transfers started per poll for quiesced groups, or on a node that is draining or unreachable.
 * These transfers don't wait for `PAUSE_MS`.
 */
const TRANSFERS_PER_POLL = 8;

export interface LeaderBalanceDeps {
  readonly host: Pick<Host, 'nodeId' | 'all' | 'isLowOnDisk' | 'leaderTransfers'>;
  /** The group's preferred leader, or 0 if there is none. */
  readonly preferredLeader: (group: GroupId) => ReplicaId;
  /** Called when a transfer paused writes, whether or not it succeeded. */
  readonly onPause: (pausedMs: number) => void;
  /** Whether this node is shutting down, in which case `ShutdownTransfers` takes over. */
  readonly isPaused: () => boolean;
}

/**
 * Moves leadership back to the preferred replicas. Each group has a preferred leader, but after a restart or failure,
 * another replica may lead. Each node handles the groups that it leads. It transfers one group at a time, so that
 * clients don't see many short pauses at once. Quiesced groups, which no client is using, are transferred several at a
 * time. Each poll checks a limited number of groups in round-robin order, so its cost doesn't grow with the number of
 * groups.
 *
 * While the preferred replica can't lead, a node outside the leader zones transfers to any replica inside them.
 *
 * Some nodes shouldn't lead any groups, and transfer all of them:
 *   - A node that is low on disk space, because it rejects writes.
 *   - A node that is being drained. It gives up leadership first, and then its replicas move to other nodes
 *     (plan-driver.ts).
 *   - A node that most other nodes can't reach. If it still reaches a quorum, no election replaces it, even though
 *     clients and the coordinator can't reach it.
 */
export class LeaderBalance {
  private readonly leadingSinceMs = new WeakMap<Replica, MonoMs>();
  private lastTransferMs: MonoMs = 0;
  private transfersLeft = 0;
  private round: Iterator<Replica> | null = null;

  constructor(private readonly deps: LeaderBalanceDeps) {}

  poll(nowMs: MonoMs): void {
    const { host, isPaused } = this.deps;
    if (isPaused()) return;
    this.transfersLeft = TRANSFERS_PER_POLL;
    const isDraining = host.leaderTransfers.evictsLeaders(host.nodeId);
    for (let left = GROUPS_PER_POLL; left > 0; left--) {
      this.round ??= host.all()[Symbol.iterator]();
      const next = this.round.next();
      if (next.done === true) {
        this.round = null;
        return;
      }
      this.pollGroup(next.value, isDraining, nowMs);
    }
  }

  private pollGroup(replica: Replica, isDraining: boolean, nowMs: MonoMs): void {
    if (!replica.serves) {
      this.leadingSinceMs.delete(replica);
      return;
    }
    const sinceMs = this.leadingSinceMs.get(replica);
    if (sinceMs === undefined) {
      this.leadingSinceMs.set(replica, nowMs);
      return;
    }
    const { host, onPause } = this.deps;
    const leadsNothing = host.isLowOnDisk || isDraining;
    if (nowMs - sinceMs <= (leadsNothing ? SHORT_TENURE_MS : TENURE_MS)) return;
    const isOneOfSeveral = replica.raft.quiesced || isDraining;
    const mustWait = isOneOfSeveral ? this.transfersLeft === 0 : nowMs - this.lastTransferMs <= PAUSE_MS;
    if (mustWait && !host.isLowOnDisk) return;
    const requests = this.requestsFor(replica, isDraining);
    if (!requests.some((request) => host.leaderTransfers.begin(replica, request) !== 0)) return;
    if (isOneOfSeveral) this.transfersLeft--;
    else this.lastTransferMs = nowMs;
    this.leadingSinceMs.set(replica, nowMs);
    host.leaderTransfers.watch(replica, TRANSFER_PAUSE_MS_MAX, ({ hasPaused, pausedMs }) => {
      if (hasPaused) onPause(pausedMs);
    });
  }

  /** Returns the transfers to try for a local leader, best first. There are none if it should remain the leader. */
  private requestsFor({ id, group }: Replica, isDraining: boolean): LeaderTransferRequest[] {
    const { host, preferredLeader } = this.deps;
    const preferred = preferredLeader(group);
    const constraints = { lag: 'close', mustKeep: true } as const;
    if (host.isLowOnDisk) return [{ reason: 'disk_full', preferred, ...constraints }];
    if (isDraining) return [{ reason: 'drain', preferred, ...constraints }];
    if (preferred === 0 || preferred === id) return [];
    const planned = { upForMs: UP_FOR_MS, ...constraints };
    const back = { reason: 'balance', to: preferred, ...planned } as const;
    if (!host.leaderTransfers.isOutsideLeaderZones(host.nodeId)) return [back];
    return [{ reason: 'zone', preferred, mustBeInZones: true, ...planned }, back];
  }
}

/** Maximum number of concurrent transfers. */
const IN_FLIGHT_MAX = 32;

/** Transfers leadership of all groups away from a node that is shutting down, a limited number at a time. */
export class ShutdownTransfers {
  private readonly inFlight = new Set<Replica>();

  constructor(private readonly host: Pick<Host, 'all' | 'leaderTransfers'>) {}

  /** Call this every few milliseconds. Returns true once this node leads no group that another node could lead. */
  poll(): boolean {
    const { leaderTransfers: transfers } = this.host;
    for (const replica of this.inFlight) {
      const isOver = replica.raft.role !== 'leader' || replica.raft.status().transferTarget === 0;
      if (isOver) this.inFlight.delete(replica);
    }
    let isWaiting = false;
    for (const replica of this.host.all()) {
      if (this.inFlight.size >= IN_FLIGHT_MAX) break;
      if (replica.raft.role !== 'leader' || this.inFlight.has(replica)) continue;
      if (!transfers.hasOtherLeader(replica)) continue;
      isWaiting = true;
      if (transfers.begin(replica, { reason: 'shutdown' }) !== 0) this.inFlight.add(replica);
    }
    return this.inFlight.size === 0 && !isWaiting;
  }
}
