/**
 * A leader's limit on its shard's size while one of the shard's nodes is near its container's memory limit
 * (docs/design/memory.md#the-containers-limit). Unlike the budget, the ceiling isn't part of the shard's state.
 *
 * Leadership doesn't move away from that node, because a follower needs as much memory as a leader. Only a leader that sees
 * the pressure become critical evicts for it, so that elections don't empty a cache.
 */
import { MemoryPressure, type MonoMs, type NodeId } from '../../../foundation/base/index.js';
import type { Configuration } from '../../raft/index.js';
import type { HostServices } from '../../group/index.js';

/** For this long after the pressure has risen, writes wait instead of failing, because it may be only garbage. */
const COLLECTION_MS = 1000;
/** The part of its size that a shard evicts, if it may, once the pressure has stayed critical. */
const EVICTED_RATIO = 1 / 8;

export class MemoryCeiling {
  pressure: MemoryPressure = MemoryPressure.none;
  /** The node with that pressure. */
  node: NodeId = 0;
  /** The charge that the shard must not exceed. */
  bytes = Infinity;
  /** Until this time, a garbage collection may still end the pressure. */
  collectsUntilMs: MonoMs = 0;
  /** The pressure has become critical during this leadership, and the ceiling hasn't been lowered for that yet. */
  private mustShrink = false;

  constructor(
    private readonly host: Pick<HostServices, 'nodeId' | 'clock' | 'memoryPressures' | 'isNodeDown'>,
  ) {}

  get isCritical(): boolean {
    return this.pressure === MemoryPressure.critical;
  }

  /** Whether `update` has anything to do. */
  get mayChange(): boolean {
    return this.pressure !== MemoryPressure.none || this.host.memoryPressures.size > 0;
  }

  reset(): void {
    this.pressure = MemoryPressure.none;
    this.bytes = Infinity;
  }

  /** Called on a new leader. If the pressure is already critical, an earlier leader has shrunk the shard. */
  takeOver(configuration: Configuration): void {
    this.reset();
    this.update(configuration, Infinity);
    this.mustShrink = false;
  }

  /** Keys that arrive in a slot migration have left another shard, so they must not count as growth. */
  raiseTo(shardBytes: number): void {
    this.bytes = Math.max(this.bytes, shardBytes);
  }

  /** `shardBytes` is the shard's charge including the writes in flight, or Infinity while that is unknown. */
  update({ homes }: Configuration, shardBytes: number): void {
    const { host } = this;
    let worst: MemoryPressure = MemoryPressure.none;
    for (const { node } of homes) {
      const pressure = host.memoryPressures.get(node) ?? MemoryPressure.none;
      if (pressure <= worst || (node !== host.nodeId && host.isNodeDown(node))) continue;
      worst = pressure;
      this.node = node;
    }
    if (worst === MemoryPressure.none) return this.reset();
    if (worst > this.pressure) this.collectsUntilMs = host.clock.monoMs() + COLLECTION_MS;
    if (worst !== this.pressure) this.mustShrink = worst === MemoryPressure.critical;
    if (worst !== this.pressure || this.bytes === Infinity) this.bytes = Math.min(this.bytes, shardBytes);
    this.pressure = worst;
    if (!this.mustShrink || this.bytes === Infinity || host.clock.monoMs() < this.collectsUntilMs) return;
    this.bytes = Math.floor(this.bytes * (1 - EVICTED_RATIO));
    this.mustShrink = false;
  }
}
