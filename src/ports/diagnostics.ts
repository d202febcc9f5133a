/** What an administrator can find out about a node's process while it runs (docs/operations/logs.md). */
import type { ComponentLevel, TracedCommands } from './generated/control.js';
import type { LogComponent, LogLevel } from './logger.js';

/** What the operating system and the JavaScript engine say about this process, for people who watch the node. */
export interface ProcessFigures {
  readonly processId: number;
  /** Name, version and architecture, such as `Linux 6.1.0 x86_64`. */
  readonly operatingSystem: string;
  /** Processor time since the start. */
  readonly userCpuSeconds: number;
  readonly systemCpuSeconds: number;
  /** Memory of the process in RAM, now and at most since the start. */
  readonly residentBytes: number;
  readonly residentBytesMax: number;
  /** What the engine has allocated: its heap, and the buffers outside of it. */
  readonly allocatedBytes: number;
  /** Memory that the process can use: that of the machine, or the limit of its container. */
  readonly machineMemoryBytes: number;
}

export type ReadProcess = () => ProcessFigures;

// An embedded node has neither of the following.

export interface LogControl {
  /** The component logs at this level for so long, and then at the node's setting again. Null ends that at once. */
  setLevel(component: LogComponent, level: LogLevel | null, forMs: number): void;
  levels(): ComponentLevel[];
  /** The last lines that were logged, as JSON, oldest first. */
  recentLines(): string[];
}

export interface Diagnostics {
  readonly logs: LogControl;
  /**
   * Records the commands of the client at `HOST:PORT`, or of all clients at `HOST`, for some seconds from now. Returns those that
   * were answered since the last call; null if too many other clients are being traced.
   */
  traceClient(address: string): TracedCommands | null;
  /** Samples the stack, or what is allocated and stays. `done` gets V8's JSON in gzip, or else what went wrong. */
  profile(
    kind: 'cpu' | 'heap',
    durationMs: number,
    done: (problem: string | null, gzip: Uint8Array | null) => void,
  ): void;
}
