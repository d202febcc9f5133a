/** Diagnostics that an administrator can get from a running node's process (docs/operations/logs.md). */
import type { ComponentLevel, TracedCommands } from './generated/control.js';
import type { LogComponent, LogLevel } from './logger.js';

/** Process statistics from the operating system and the JavaScript engine, for monitoring. */
export interface ProcessStats {
  readonly processId: number;
  /** The path of the Node.js executable. */
  readonly executable: string;
  /** Name, version and architecture, such as `Linux 6.1.0 x86_64`. */
  readonly operatingSystem: string;
  /** CPU time used since the process started. */
  readonly userCpuSeconds: number;
  readonly systemCpuSeconds: number;
  /** The current and peak resident set size (RSS). */
  readonly residentBytes: number;
  readonly residentBytesMax: number;
  /** The memory available to the process, which is the machine's total or the container's limit. */
  readonly machineMemoryBytes: number;
}

export type ReadProcess = () => ProcessStats;

/** The memory of a server, which is all of its processes together. */
export interface ProcessMemory {
  /** The container's limit, or the server's part of the machine's memory. */
  limitBytes(): number;
  residentBytes(): number;
  /** Releases what earlier garbage collections in this process have freed, and starts a full one, which runs in small steps. */
  collectGarbage(): void;
  /** Collects all garbage at once if memory is about to run out. Returns false if it still is. */
  makeRoom(): boolean;
}

/** Controls a running node's log. An embedded node has neither `LogControl` nor `Diagnostics`. */
export interface LogControl {
  /** Overrides a component's log level for `forMs`. A null level restores the node's configured level immediately. */
  setLevel(component: LogComponent, level: LogLevel | null, forMs: number): void;
  levels(): ComponentLevel[];
  /** Returns the most recent log lines as JSON, oldest first. */
  recentLines(): string[];
}

export interface Diagnostics {
  readonly logs: LogControl;
  /**
   * Traces the commands of the client at `HOST:PORT`, or of all clients at `HOST`, for the next few seconds. Returns
   * the commands answered since the last call, or null if too many other clients are being traced.
   */
  traceClient(address: string): TracedCommands | null;
  /**
   * Records a CPU profile or a profile of retained allocations. `done` receives V8's gzipped JSON or an error message.
   */
  profile(
    kind: 'cpu' | 'heap',
    durationMs: number,
    done: (problem: string | null, gzip: Uint8Array | null) => void,
  ): void;
  /** Packs a support bundle into a .tar.gz archive. `files` maps each path to its text. */
  packArchive(files: ReadonlyMap<string, string>, done: (gzip: Uint8Array | Error) => void): void;
}
