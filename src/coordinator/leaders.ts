/** Moves leaderships away from this node: to their preferred replicas, or to any replica before a shutdown. */
import type { GroupId, MonoMs, ReplicaId } from '../base/index.js';
import type { Replica } from '../group/index.js';
import type { Host, LeaderTransferRequest } from '../host/index.js';

/** How long a leadership is left alone after it began, or after the last attempt to transfer it. */
const TENURE_MS = 10_000;
/** The same on a node that is to lead nothing. */
const SHORT_TENURE_MS = 250;
/** A node that was restarted gets no leadership back before it has been up for this long: its code has yet to be compiled. */
const UP_FOR_MS = 10_000;
/** Time between two transfers of this node. */
const PAUSE_MS = 500;
/** Groups looked at in one poll. */
const GROUPS_PER_POLL = 64;
/** Transfers begun in one poll, of sleeping groups and on a node that is to lead nothing. */
const TRANSFERS_PER_POLL = 8;

export interface LeaderBalanceDeps {
  readonly host: Pick<Host, 'nodeId' | 'all' | 'isShortOfDisk' | 'leaderTransfers'>;
  /** The replica that placement prefers as the leader of a group; 0 when there is none. */
  readonly preferredLeader: (group: GroupId) => ReplicaId;
  /** How long writes may wait for one transfer. */
  readonly pauseMsMax: () => number;
  /** Writes waited for a transfer, whether or not it succeeded. */
  readonly onPause: (pausedMs: number) => void;
  /** This node is stopping, and transfers its leaderships by itself. */
  readonly isPaused: () => boolean;
}

/**
 * Brings leaderships back to where placement wants them. Placement prefers one replica of each group as its leader; after a restart
 * or a failure others lead. Each node looks after the groups that it leads itself. It transfers one leadership at a time, so that
 * clients don't see many short pauses at once; sleeping groups, which no client uses, go several at a time. Each poll looks at a
 * limited number of groups in turn, so its cost doesn't grow with their number.
 *
 * Some nodes are to lead nothing, and transfer all their leaderships:
 *   - a node that is short of disk, which refuses writes
 *   - a node that is being drained: its replicas move after its leaderships (plan-driver.ts)
 *   - a node that most other nodes can't reach: a quorum may hear it, and yet clients and the coordinator don't get to its groups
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
      this.look(next.value, isDraining, nowMs);
    }
  }

  private look(replica: Replica, isDraining: boolean, nowMs: MonoMs): void {
    if (!replica.serves) {
      this.leadingSinceMs.delete(replica);
      return;
    }
    const sinceMs = this.leadingSinceMs.get(replica);
    if (sinceMs === undefined) {
      this.leadingSinceMs.set(replica, nowMs);
      return;
    }
    const { host, pauseMsMax, onPause } = this.deps;
    const leadsNothing = host.isShortOfDisk || isDraining;
    if (nowMs - sinceMs <= (leadsNothing ? SHORT_TENURE_MS : TENURE_MS)) return;
    const isOneOfSeveral = replica.raft.quiesced || isDraining;
    const mustWait = isOneOfSeveral ? this.transfersLeft === 0 : nowMs - this.lastTransferMs <= PAUSE_MS;
    if (mustWait && !host.isShortOfDisk) return;
    const request = this.requestFor(replica, isDraining);
    if (request === null || host.leaderTransfers.begin(replica, request) === 0) return;
    if (isOneOfSeveral) this.transfersLeft--;
    else this.lastTransferMs = nowMs;
    this.leadingSinceMs.set(replica, nowMs);
    host.leaderTransfers.watch(replica, pauseMsMax(), ({ hasPaused, pausedMs }) => {
      if (hasPaused) onPause(pausedMs);
    });
  }

  /** Returns the transfer that a leadership on this node needs; null when it is where it should be. */
  private requestFor({ id, group }: Replica, isDraining: boolean): LeaderTransferRequest | null {
    const preferred = this.deps.preferredLeader(group);
    const constraints = { lag: 'close', mustKeep: true } as const;
    if (this.deps.host.isShortOfDisk) return { reason: 'disk_full', preferred, ...constraints };
    if (isDraining) return { reason: 'drain', preferred, ...constraints };
    if (preferred === 0 || preferred === id) return null;
    return { reason: 'balance', to: preferred, upForMs: UP_FOR_MS, ...constraints };
  }
}

/** Transfers under way at the same time. */
const UNDER_WAY_MAX = 32;

/** Transfers all leaderships of a node that is stopping, a limited number at a time. */
export class ShutdownTransfers {
  private readonly underWay = new Set<Replica>();

  constructor(private readonly host: Pick<Host, 'all' | 'leaderTransfers'>) {}

  /** Takes one step; call it every few milliseconds. Returns true once this node leads no group that another node could lead. */
  poll(): boolean {
    const { leaderTransfers: transfers } = this.host;
    for (const replica of this.underWay) {
      const isOver = replica.raft.role !== 'leader' || replica.raft.status().transferTarget === 0;
      if (isOver) this.underWay.delete(replica);
    }
    let isWaiting = false;
    for (const replica of this.host.all()) {
      if (this.underWay.size >= UNDER_WAY_MAX) break;
      if (replica.raft.role !== 'leader' || this.underWay.has(replica)) continue;
      if (!transfers.hasOtherLeader(replica)) continue;
      isWaiting = true;
      if (transfers.begin(replica, { reason: 'shutdown' }) !== 0) this.underWay.add(replica);
    }
    return this.underWay.size === 0 && !isWaiting;
  }
}
