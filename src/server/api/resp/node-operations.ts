/**
 * The interface through which INFO, CONFIG, BGSAVE and similar commands query and control the node, and the settings
 * that they change.
 */
import type { Permissions, UserChange } from '../../access/index.js';
import type { ErrorReason, LoadProgress, QuorateError, WallMs } from '../../../foundation/base/index.js';
import type { Advice, ProcessStats, SlowCommandInfo } from '../../../foundation/ports/index.js';
import type { ArenaFigures } from '../../../shard/store/index.js';

/** A section of INFO: `# Name`, then `key:value` lines. */
export interface InfoSection {
  /** The displayed name. Clients may request it in upper or lower case. */
  readonly name: string;
  readonly rows: readonly InfoRow[];
}

export type InfoRow = readonly [key: string, value: string | number];

export interface MemoryFacts {
  /** The memory limit for the node's tables, or 0 for no limit. */
  readonly bytesMax: number;
  /** The tables' current size, and their peak size since the node started. */
  readonly tableBytes: number;
  readonly tableBytesMax: number;
  readonly peakAtMs: WallMs;
  /** The part of `tableBytes` that holds keys and values. */
  readonly dataBytes: number;
  /** How much larger `dataBytes` would be without compression. */
  readonly savedBytes: number;
  /** The allocator from which all tables in the process get their memory. */
  readonly arenas: ArenaFigures;
  /** The Redis name of the eviction policy. */
  readonly policy: string;
}

/** Checkpoints take the place of Redis' RDB saves. The log on disk has every acknowledged write even without them. */
export interface CheckpointFacts {
  /** Most commands would fail with LOADING. */
  readonly isLoading: boolean;
  /** This node's own load, during which other nodes may serve its commands. */
  readonly load: (LoadProgress & { readonly startedAtMs: WallMs }) | null;
  readonly isWriting: boolean;
  readonly written: number;
  /** Whether the last `writeCheckpoints` failed. */
  readonly hasFailed: boolean;
  /** When the last checkpoint was written, or when the node started. It does not advance until `writeCheckpoints` has succeeded. */
  readonly lastAtMs: WallMs;
  /** The number of log entries after the latest checkpoints. */
  readonly newerEntries: number;
}

/** A database that has keys, according to this node's replicas. */
export interface DatabaseFacts {
  readonly database: number;
  readonly keys: number;
  /** The number of keys that have a TTL. */
  readonly expires: number;
  /** The average TTL of the keys that have a TTL, or 0 if unknown. */
  readonly averageTtlMs: number;
}

export interface NodeFacts {
  readonly version: string;
  readonly nodeId: number;
  readonly clusterId: string;
  readonly uptimeSeconds: number;
  readonly processStats: ProcessStats;
  readonly memory: MemoryFacts;
  readonly checkpoints: CheckpointFacts;
  /** True if the node writes nothing to disk. Default: false. */
  readonly isInMemory?: boolean;
  /** The number of keys that expired on this node, and the number that were evicted. */
  readonly expiredKeys: number;
  readonly evictedKeys: number;
  readonly databases: readonly DatabaseFacts[];
  /** Sections that Redis doesn't have. */
  readonly sections: readonly InfoSection[];
}

export type ConfigRow = readonly [name: string, value: string];

/** `problem` is '' on success. Otherwise it describes the error, and `reason` is set if the cluster gave one. */
export type OperationDone = (problem: string, reason?: ErrorReason) => void;

export interface NodeOperations {
  facts(): NodeFacts;
  /**
   * Counts each database's keys across the cluster. If the counts aren't available yet, returns null and calls `done`
   * later, with null if some shard's keys couldn't be counted.
   */
  countKeys(done: (databases: readonly DatabaseFacts[] | null) => void): readonly DatabaseFacts[] | null;
  /** The node and cluster settings that CONFIG GET shows, under their Redis names. */
  config(): readonly ConfigRow[];
  /** `memory.max` in this node's own settings, or 0 for no limit. */
  readonly configuredMemoryBytesMax: number;
  /** Changes a cluster setting on all nodes. An empty value restores the default. */
  changeClusterSetting(name: string, value: string, done: OperationDone): void;
  /** Changes the cluster's users. */
  changeUsers(change: UserChange, done: (error: QuorateError | null) => void): void;
  /** Gets the latest slow commands from all nodes that respond. */
  slowCommands(limit: number, done: (commands: readonly SlowCommandInfo[]) => void): void;
  /** Gets the cluster's recommendations, without the prefixes that this user may not read. */
  advice(user: Permissions, done: (advice: readonly Advice[]) => void): void;
  /** Makes all replicas on this node write a checkpoint. */
  writeCheckpoints(done: OperationDone): void;
}

const MICROSECONDS_A_MS = 1_000;

/**
 * The settings of this node's RESP front end that CONFIG SET changes at run time. They aren't persisted, so a restart
 * restores the configured values.
 */
export class RuntimeSettings {
  slowLogEntriesMax = 128;
  /** A client that sends nothing for this long is disconnected. 0 disables the timeout. */
  idleSecondsMax = 0;
  /** The parameters that clients may set although they have no effect, by Redis name. */
  readonly withoutEffect = new Map<string, string>();
  /** Commands that take less time than this are recorded in neither the slow log nor the LATENCY samples. */
  longMs = 0;
  private slowMicros = 10_000;
  private latencyMs = 0;
  private maxClients = Infinity;

  constructor(private readonly limits: { readonly connectionsMax: number }) {
    this.updateLongMs();
  }

  get connectionsMax(): number {
    return Math.min(this.maxClients, this.limits.connectionsMax);
  }

  /** Setting it to `limits.connectionsMax` makes it follow that limit again. */
  set connectionsMax(count: number) {
    this.maxClients = count < this.limits.connectionsMax ? count : Infinity;
  }

  /** Sentinel clients have a limit of their own, so that they can't lock out the others. */
  get sentinelConnectionsMax(): number {
    return Math.ceil(this.limits.connectionsMax / 2);
  }

  /** Commands that take at least this long are added to the slow log. A negative value disables the slow log. */
  get slowLogMicros(): number {
    return this.slowMicros;
  }

  set slowLogMicros(micros: number) {
    this.slowMicros = micros;
    this.updateLongMs();
  }

  /** Commands that take at least this long are recorded as LATENCY samples. 0 disables sampling. */
  get latencyThresholdMs(): number {
    return this.latencyMs;
  }

  set latencyThresholdMs(ms: number) {
    this.latencyMs = ms;
    this.updateLongMs();
  }

  isSlow(durationMs: number): boolean {
    return this.slowMicros >= 0 && durationMs * MICROSECONDS_A_MS >= this.slowMicros;
  }

  isLatencySample(durationMs: number): boolean {
    return this.latencyMs > 0 && durationMs >= this.latencyMs;
  }

  private updateLongMs(): void {
    const slowMs = this.slowMicros < 0 ? Infinity : this.slowMicros / MICROSECONDS_A_MS;
    this.longMs = Math.min(slowMs, this.latencyMs === 0 ? Infinity : this.latencyMs);
  }
}
