/**
 * What is wrong with one node's disk and clock: the word of the harness to the module that it starts each server with
 * (chaos/preload/main.ts). It stands in a file beside the data directory, so that it holds for the node's next start as well.
 */
import { readFileSync, renameSync, writeFileSync } from 'node:fs';

export interface Ailments {
  /** Every write and fsync takes so much longer. */
  readonly slowMs: number;
  /** An fsync or `O_DSYNC` write that begins hangs until the power cut: its bytes are written, but not durable. */
  readonly holdsSyncs: boolean;
  /** What is free on the disk; used up by writes, and there anew with each start. Null: as much as there is. */
  readonly roomBytes: number | null;
  /** The wall clock is so far ahead; negative: behind. */
  readonly clockAheadMs: number;
  /** And goes so much faster than it should, since `clockSinceMs` of the true clock. 1: as it should. */
  readonly clockRate: number;
  readonly clockSinceMs: number;
}

export const WELL: Ailments = {
  slowMs: 0,
  holdsSyncs: false,
  roomBytes: null,
  clockAheadMs: 0,
  clockRate: 1,
  clockSinceMs: 0,
};

export function ailmentsPath(data: string): string {
  return `${data}.ailments`;
}

export function tellAilments(data: string, ailments: Ailments): void {
  const file = ailmentsPath(data);
  writeFileSync(`${file}.tmp`, JSON.stringify(ailments));
  renameSync(`${file}.tmp`, file); // never read half written
}

export function readAilments(data: string): Ailments {
  return JSON.parse(readFileSync(ailmentsPath(data), 'utf8')) as Ailments;
}
