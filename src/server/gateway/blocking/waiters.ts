/**
 * The waiters of this node's blocked clients. A waiter is a client's place in line for keys in one shard. Parking a
 * waiter registers it with that shard's leader (wait-queues.ts). Any message may be lost, so a client must not rely on
 * a waiter unless `isParked` is true.
 *
 *   idle --park--> asked --the leader confirms--> parked
 *    ^---------------'------------------------------'  woken, rejected, leader changed, or messages lost
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  InFlightMap,
  type GroupId,
  type NodeId,
} from '../../../foundation/base/index.js';
import { BusTopic, type BusListener } from '../../../cluster/bus/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import type { ClusterDirectory } from '../../../foundation/topology/index.js';
import type { GatewayMetrics } from '../gateway-metrics.js';
import {
  addToDigest,
  WAITER_BYTES_MAX,
  WAITER_RENEWAL_MS,
  WaiterUpdate,
  type WaiterBus,
} from './waiter-messages.js';

/** Keeps waiter IDs far apart after a restart, so that a leader doesn't confuse old waiters with new ones. */
const IDS_PER_START = 0x9e3779b1;

export interface WaiterHolder {
  /**
   * The key at `keyIndex` has elements available. If `hasFailed` is true, the client's command would get an error on
   * that key instead. The waiter is idle again.
   */
  onWoken(waiter: Waiter, keyIndex: number, hasFailed: boolean): void;
  /** The waiter is idle again. If `hasNewLeader` is true, the holder can try to park it again immediately. */
  onWaiterLost(hasNewLeader: boolean): void;
}

export class Waiter {
  state: 'idle' | 'asked' | 'parked' = 'idle';
  /** The waiter's position in line. It is preserved when the waiter is parked again, even with another leader. */
  rank = 0;
  /** 0 until the waiter is first parked. */
  id = 0;
  /** The leader with which the waiter was last parked, or 0 if no leader was reachable. */
  node: NodeId = 0;
  /** Whether a leader has had no room for the waiter. */
  hasHitLimit = false;

  constructor(
    readonly holder: WaiterHolder,
    readonly shard: GroupId,
    readonly database: number,
    /** The maximum number of elements that the client takes. */
    readonly count: number,
  ) {}

  get isParked(): boolean {
    return this.state === 'parked';
  }
}

export interface WaitersDeps {
  readonly bus: WaiterBus;
  readonly directory: Pick<ClusterDirectory, 'leaderOf' | 'onChange'>;
  readonly timers: Timers;
  readonly bootNumber: number;
  readonly metrics: Pick<GatewayMetrics, 'onLimitHit'>;
}

export class Waiters implements BusListener {
  /** Oldest first. */
  private readonly waiters = new InFlightMap<number, Waiter>();
  /** The last known leader of each shard that has had waiters. */
  private readonly leaders = new Map<GroupId, NodeId>();
  private lastId: number;
  private isRenewalScheduled = false;
  private readonly w = new ByteWriter(256);
  private readonly reader = new ByteReader(EMPTY_BYTES);

  constructor(private readonly deps: WaitersDeps) {
    this.lastId = Math.imul(deps.bootNumber, IDS_PER_START) >>> 0;
    deps.bus.listen([BusTopic.waiterUpdate, BusTopic.waitersDiffer], this);
    deps.directory.onChange(() => this.followLeaders());
  }

  /**
   * Parks the waiter, even if it is already parked. `conditions` says what the client waits for, encoded as the arguments of the internal
   * `readiness` command (shard/kv/commands/waiting.ts).
   */
  park(waiter: Waiter, conditions: Uint8Array): void {
    const { w } = this;
    const { shard } = waiter;
    if (waiter.id === 0) {
      do this.lastId = (this.lastId + 1) >>> 0;
      while (this.lastId === 0 || this.waiters.has(this.lastId));
      this.waiters.set((waiter.id = this.lastId), waiter);
    }
    const node = conditions.length > WAITER_BYTES_MAX ? 0 : this.leaderOf(shard);
    if (node !== waiter.node) this.withdraw(waiter);
    if (!this.leaders.has(shard)) this.leaders.set(shard, node);
    if (node === 0) return;
    waiter.node = node;
    if (waiter.state === 'idle') waiter.state = 'asked';
    w.reset();
    w.u32(waiter.id);
    w.u32(shard);
    w.u8(waiter.database);
    w.u64(waiter.rank);
    w.u32(Math.min(waiter.count, 0xffff_ffff));
    w.bytes(conditions);
    this.deps.bus.send(node, BusTopic.waiterPark, w);
    this.scheduleRenewal();
  }

  private scheduleRenewal(): void {
    if (this.isRenewalScheduled) return;
    this.isRenewalScheduled = true;
    this.deps.timers.after(WAITER_RENEWAL_MS, () => this.renew(), 'periodic');
  }

  /** Tells each leader which waiters it should have. It responds only if it has others, because something was lost. */
  private renew(): void {
    const { w } = this;
    this.isRenewalScheduled = false;
    this.followLeaders();
    const digests = new Map<NodeId, number>();
    for (const { node, id } of this.waiters.values())
      if (node !== 0) digests.set(node, addToDigest(digests.get(node) ?? 0, id));
    for (const [node, digest] of digests) {
      w.reset();
      w.u32(digest);
      this.deps.bus.send(node, BusTopic.waitersRenew, w);
    }
    if (digests.size > 0) this.scheduleRenewal();
  }

  /** The client has stopped waiting. If it had been woken, the next client in line gets its turn. */
  leave(waiter: Waiter): void {
    this.withdraw(waiter);
    this.waiters.delete(waiter.id);
    waiter.id = 0;
  }

  private withdraw(waiter: Waiter): void {
    const { w } = this;
    if (waiter.node !== 0) {
      w.reset();
      w.u32(waiter.id);
      this.deps.bus.send(waiter.node, BusTopic.waiterLeave, w);
    }
    waiter.node = 0;
    waiter.state = 'idle';
  }

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    if (topic === BusTopic.waitersDiffer) return this.parkAgain(from, ({ isParked }) => isParked);
    const r = this.reader.reset(bytes, start, end);
    const waiter = this.waiters.get(r.u32());
    if (waiter?.node !== from) return;
    const update = r.u8();
    const rank = r.u64();
    waiter.rank ||= rank;
    waiter.state = update === WaiterUpdate.parked ? 'parked' : 'idle';
    if (update === WaiterUpdate.full && !waiter.hasHitLimit) {
      waiter.hasHitLimit = true;
      this.deps.metrics.onLimitHit('waiters');
    }
    if (update === WaiterUpdate.rejected || update === WaiterUpdate.full) waiter.holder.onWaiterLost(false);
    else if (update !== WaiterUpdate.parked)
      waiter.holder.onWoken(waiter, r.u32(), update === WaiterUpdate.failed);
  }

  onGap(node: NodeId): void {
    this.parkAgain(node, () => true);
  }

  private parkAgain(node: NodeId, isAffected: (waiter: Waiter) => boolean): void {
    for (const waiter of [...this.waiters.values()]) {
      if (waiter.node !== node || !isAffected(waiter)) continue;
      waiter.state = 'idle';
      waiter.holder.onWaiterLost(true);
    }
  }

  onLinkUp(): void {
    this.followLeaders();
  }

  /** Returns 0 if the leader is unknown or unreachable. */
  leaderOf(shard: GroupId): NodeId {
    const node = this.deps.directory.leaderOf(shard);
    return node !== 0 && this.deps.bus.reaches(node) ? node : 0;
  }

  private followLeaders(): void {
    const changed = new Set<GroupId>();
    for (const [shard, node] of this.leaders) if (this.leaderOf(shard) !== node) changed.add(shard);
    if (changed.size === 0) return;
    for (const shard of changed) this.leaders.set(shard, this.leaderOf(shard));
    for (const waiter of [...this.waiters.values()]) {
      if (!changed.has(waiter.shard) || waiter.node === this.leaders.get(waiter.shard)) continue;
      this.withdraw(waiter);
      waiter.holder.onWaiterLost(true);
    }
  }
}
