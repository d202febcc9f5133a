/** What an administrator can find out about a server's process while it runs (docs/logs.md). An embedded node has none of it. */
import type { ComponentLevel, TracedCommands } from './generated/control.js';
import type { LogComponent, LogLevel } from './logger.js';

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
