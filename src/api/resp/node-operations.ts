/** The node's state as INFO, CONFIG, BGSAVE and the like see it: what they ask of the node, and the settings they change. */
import type { Permissions, UserChange } from '../../access/index.js';
import type { QuorateError, WallMs } from '../../base/index.js';
import type { Advice, ProcessFigures, SlowCommandInfo } from '../../ports/index.js';

/** A section of INFO: `# Name`, then `key:value` lines. */
export interface InfoSection {
  /** As shown; clients may ask for it in any case. */
  readonly name: string;
  readonly rows: readonly InfoRow[];
}

export type InfoRow = readonly [key: string, value: string | number];

export interface MemoryFacts {
  /** What the node may give to its tables; 0: no limit. */
  readonly bytesMax: number;
  /** What the tables take now, and at most since the start. */
  readonly tableBytes: number;
  readonly tableBytesMax: number;
  /** The part of it that is keys and values. */
  readonly dataBytes: number;
  /** The eviction policy, as Redis names it. */
  readonly policy: string;
}

/** Checkpoints take the place of Redis' saved files. The log on disk has every acknowledged write anyway. */
export interface CheckpointFacts {
  readonly isLoading: boolean;
  readonly isWriting: boolean;
  readonly written: number;
  /** When the last one was written, or the node was started. */
  readonly lastAtMs: WallMs;
  /** Log entries behind the newest checkpoints. */
  readonly newerEntries: number;
}

/** A database that has keys, as far as this node's replicas show. */
export interface DatabaseFacts {
  readonly database: number;
  readonly keys: number;
  /** Keys that have a time to live. */
  readonly expires: number;
  /** Their average time to live; 0 when it isn't known. */
  readonly averageTtlMs: number;
}

export interface NodeFacts {
  readonly version: string;
  readonly nodeId: number;
  readonly clusterId: string;
  readonly uptimeSeconds: number;
  readonly processFigures: ProcessFigures;
  readonly memory: MemoryFacts;
  readonly checkpoints: CheckpointFacts;
  /** The node writes nothing to disk. Default: it does. */
  readonly isInMemory?: boolean;
  /** Items that this node dropped because their time was over, or to make room. */
  readonly expiredKeys: number;
  readonly evictedKeys: number;
  readonly databases: readonly DatabaseFacts[];
  /** Sections that Redis doesn't have. */
  readonly sections: readonly InfoSection[];
}

export type ConfigRow = readonly [name: string, value: string];

/** `problem` is '' when all went well; else it says what didn't, without an error's code word. */
export type OperationDone = (problem: string) => void;

export interface NodeOperations {
  facts(): NodeFacts;
  /** Counts the keys of each database in the whole cluster. If that takes time, it returns null, and `done` is called later. */
  countKeys(done: (databases: readonly DatabaseFacts[]) => void): readonly DatabaseFacts[] | null;
  /** What CONFIG GET shows of the settings of node and cluster, by Redis' names. */
  config(): readonly ConfigRow[];
  /** Changes a setting of the cluster, for all nodes. An empty value restores the default. */
  changeClusterSetting(name: string, value: string, done: OperationDone): void;
  /** Changes the users of the cluster. */
  changeUsers(change: UserChange, done: (error: QuorateError | null) => void): void;
  /** The newest slow commands of all nodes that answer. */
  slowCommands(limit: number, done: (commands: readonly SlowCommandInfo[]) => void): void;
  /** The cluster's advice, without the prefixes that this user may not read. */
  advice(user: Permissions, done: (advice: readonly Advice[]) => void): void;
  /** Has all replicas on this node write a checkpoint. */
  writeCheckpoints(done: OperationDone): void;
}

const MICROSECONDS_A_MS = 1_000;

/**
 * Settings of the RESP front end of this node that CONFIG SET changes while it runs. They are not stored: after a start the
 * node's own settings hold again.
 */
export class RuntimeSettings {
  slowLogEntriesMax = 128;
  /** A client that sends nothing for this long is disconnected; 0: never. */
  idleSecondsMax = 0;
  /** Settings that clients may change though they mean nothing here, by Redis' name. */
  readonly withoutEffect = new Map<string, string>();
  /** Commands that took less are neither in the slow log nor among the samples of LATENCY. */
  longMs = 0;
  private slowMicros = 10_000;
  private latencyMs = 0;

  constructor(public connectionsMax: number) {
    this.updateLongMs();
  }

  /** Commands that took at least this long are in the slow log; negative: none are. */
  get slowLogMicros(): number {
    return this.slowMicros;
  }

  set slowLogMicros(micros: number) {
    this.slowMicros = micros;
    this.updateLongMs();
  }

  /** Times from this on are samples for LATENCY; 0: none are. */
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
