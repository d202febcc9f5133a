/**
 * Compares the server's resident memory with its container's limit, and sets the node's memory pressure
 * (docs/design/memory.md#the-containers-limit). The leaders of the node's shards then stop those shards from growing
 * (replication/shard-replica/memory/memory-ceiling.ts).
 */
import { MemoryPressure, type MetricsRegistry, type MonoMs } from '../../foundation/base/index.js';
import type { CancelTimer, Clock, Logger, ProcessMemory, Timers } from '../../foundation/ports/index.js';

const MIB = 1024 * 1024;
/** The pressure begins this far below the limit. That leaves room for the writes in flight, and for reads. */
const MARGIN_BYTES = 64 * MIB;
const MARGIN_RATIO = 1 / 16;
/** A node checks again before it could have reached the next threshold at this speed. */
const GROWTH_BYTES_PER_MS = MIB / 2;
const CHECK_MS_MIN = 50;
const CHECK_MS_MAX = 1000;
/** Near the limit, garbage is collected after this much growth, and also periodically while there is pressure. */
const COLLECT_AFTER_BYTES = 8 * MIB;
const COLLECT_PAUSE_MS = 500;
const COLLECT_AGAIN_MS = 10_000;
/** Scripts that use less than this fit into the bound without scripts. */
const SCRIPT_BYTES_MIN = 16 * MIB;
/** How long the memory of a finished script may stay resident. */
const SCRIPT_GARBAGE_MS = 60_000;

export interface MemoryGuardDeps {
  readonly memory: ProcessMemory;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  /** The number of the server's processes. */
  readonly processes: number;
  /** The documented bound on the server's resident memory, or Infinity without a `memory.max`. */
  readonly boundBytes: (withScripts: boolean) => number;
  /** The memory of compiled scripts and running requests. */
  readonly scriptBytes: () => number;
  readonly onPressure: (pressure: MemoryPressure) => void;
}

export class MemoryGuard {
  pressure: MemoryPressure = MemoryPressure.none;
  private cancel: CancelTimer | null = null;
  private collectedAtMs: MonoMs = -Infinity;
  /** The least resident memory since the last collection. */
  private leastBytes = 0;
  private scriptsUntilMs: MonoMs = -Infinity;

  constructor(private readonly deps: MemoryGuardDeps) {
    const { metrics, memory, clock, boundBytes, processes } = deps;
    metrics.gaugeValue(
      'memory_pressure',
      "1 if the server's resident memory is near its limit, so that its shards can't grow, and 2 if it is critical",
      () => this.pressure,
    );
    metrics.gaugeValue(
      'memory_available_bytes',
      "The memory limit of the server's container or machine, minus the server's resident memory",
      () => memory.limitBytes() - memory.residentBytes(),
    );
    metrics.gaugeValue(
      'resident_memory_limit_bytes',
      "The resident memory that this process should stay below: the bound for its `memory.max`, or its share of the container's or machine's memory if that is less",
      () =>
        Math.floor(
          Math.min(boundBytes(clock.monoMs() < this.scriptsUntilMs), memory.limitBytes()) / processes,
        ),
    );
  }

  poll(nowMs: MonoMs): void {
    this.noteScripts(nowMs);
    if (this.cancel === null) this.check();
  }

  stop(): void {
    this.cancel?.();
  }

  private noteScripts(nowMs: MonoMs): void {
    if (this.deps.scriptBytes() >= SCRIPT_BYTES_MIN) this.scriptsUntilMs = nowMs + SCRIPT_GARBAGE_MS;
  }

  private readonly check = (): void => {
    const { memory, clock, timers, boundBytes } = this.deps;
    const nowMs = clock.monoMs();
    this.noteScripts(nowMs);
    const residentBytes = memory.residentBytes();
    const limitBytes = memory.limitBytes();
    const marginBytes = MARGIN_BYTES + limitBytes * MARGIN_RATIO;
    // A server that keeps a promise that fits its container is left alone.
    const bounds = [boundBytes(nowMs < this.scriptsUntilMs), boundBytes(false)];
    const safeBytes = bounds.find((bytes) => bytes <= limitBytes) ?? 0;
    const lowBytes = Math.max(safeBytes, limitBytes - marginBytes);
    const criticalBytes = (lowBytes + limitBytes) / 2;
    const collectBytes = Math.max(safeBytes, lowBytes - marginBytes / 2);
    // Each level ends some way below where it begins, so that it doesn't flap.
    const slackBytes = (level: MemoryPressure): number => (this.pressure >= level ? marginBytes / 4 : 0);
    let pressure: MemoryPressure = MemoryPressure.none;
    if (residentBytes > Math.max(safeBytes, lowBytes - slackBytes(MemoryPressure.low))) {
      const isCritical = residentBytes > criticalBytes - slackBytes(MemoryPressure.critical);
      pressure = isCritical ? MemoryPressure.critical : MemoryPressure.low;
    }
    this.leastBytes = Math.min(this.leastBytes, residentBytes);
    if (residentBytes > collectBytes) this.collectIfDue(residentBytes, pressure, nowMs);
    if (pressure !== this.pressure) this.change(pressure, { residentBytes, limitBytes });
    const safeMs = (lowBytes - residentBytes) / GROWTH_BYTES_PER_MS;
    this.cancel = timers.after(
      Math.min(CHECK_MS_MAX, Math.max(CHECK_MS_MIN, safeMs)),
      this.check,
      'periodic',
    );
  };

  private collectIfDue(residentBytes: number, pressure: MemoryPressure, nowMs: MonoMs): void {
    const sinceMs = nowMs - this.collectedAtMs;
    const hasGrown = pressure > this.pressure || residentBytes - this.leastBytes >= COLLECT_AFTER_BYTES;
    const isDue = hasGrown
      ? sinceMs >= COLLECT_PAUSE_MS
      : pressure !== MemoryPressure.none && sinceMs >= COLLECT_AGAIN_MS;
    if (!isDue) return;
    this.collectedAtMs = nowMs;
    this.leastBytes = residentBytes;
    this.deps.memory.collectGarbage();
  }

  private change(pressure: MemoryPressure, facts: { residentBytes: number; limitBytes: number }): void {
    const { logger, onPressure } = this.deps;
    this.pressure = pressure;
    if (pressure === MemoryPressure.none) logger.info('memory is no longer near its limit', facts);
    else
      logger.warn("memory is near its limit, so this node's shards can't grow", {
        ...facts,
        isCritical: pressure === MemoryPressure.critical,
        next: "delete keys, raise the container's memory limit, or lower memory.max",
      });
    onPressure(pressure);
  }
}
