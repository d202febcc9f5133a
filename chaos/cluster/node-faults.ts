/**
 * The disk and clock faults of one node. The harness passes them to the module that it preloads into each server
 * (chaos/preload/main.ts). They are stored in a file next to the data directory, so they persist across restarts.
 */
import { readFileSync, renameSync, writeFileSync } from 'node:fs';

export interface NodeFaults {
  /** Extra latency for every write and fsync. */
  readonly slowMs: number;
  /** Every new fsync or `O_DSYNC` write hangs until the power cut. Its bytes are written but not durable. */
  readonly holdsSyncs: boolean;
  /** The free disk space. Writes use it up, and each restart resets it. Null means that no limit is imposed. */
  readonly freeBytes: number | null;
  /** How far the wall clock is ahead. A negative value means that it is behind. */
  readonly clockAheadMs: number;
  /** The clock's speed relative to real time, starting at the real time `clockSinceMs`. 1 is normal speed. */
  readonly clockRate: number;
  readonly clockSinceMs: number;
}

export const NO_FAULTS: NodeFaults = {
  slowMs: 0,
  holdsSyncs: false,
  freeBytes: null,
  clockAheadMs: 0,
  clockRate: 1,
  clockSinceMs: 0,
};

export function nodeFaultsPath(data: string): string {
  return `${data}.faults`;
}

export function writeNodeFaults(data: string, faults: NodeFaults): void {
  const file = nodeFaultsPath(data);
  writeFileSync(`${file}.tmp`, JSON.stringify(faults));
  renameSync(`${file}.tmp`, file); // so that a partial file is never read
}

export function readNodeFaults(data: string): NodeFaults {
  return JSON.parse(readFileSync(nodeFaultsPath(data), 'utf8')) as NodeFaults;
}
