/**
 * Frees the write buffer of the log's store when writes have ended. LevelDB keeps it, up to 64 MiB, until it is full,
 * which on a node that is only read from is never. A flush writes it to a table, as a full buffer would.
 */
import { statfsSync } from 'node:fs';

export const IDLE_CHECK_MS = 1000;
/** A smaller buffer isn't worth a file of its own, which later has to be merged. */
const FLUSHED_BYTES_MIN = 8 * 1024 * 1024;
/** With fewer bytes between two checks the store is idle. */
const IDLE_BYTES_MAX = 32 * 1024;
/** A flush that finds the disk full would end the node. */
const FREE_BYTES_MIN = 256 * 1024 * 1024;

export class IdleFlush {
  private sinceFlushBytes = 0;
  private sinceCheckBytes = 0;

  onWrite(bytes: number): void {
    this.sinceFlushBytes += bytes;
    this.sinceCheckBytes += bytes;
  }

  /** Called every `IDLE_CHECK_MS`. True once after each burst of writes. */
  isDue(): boolean {
    const isIdle = this.sinceCheckBytes < IDLE_BYTES_MAX;
    this.sinceCheckBytes = 0;
    if (!isIdle || this.sinceFlushBytes < FLUSHED_BYTES_MIN) return false;
    this.sinceFlushBytes = 0;
    return true;
  }
}

/** Whether the write buffer of the store at `path` is large enough to be flushed, and its disk has room. */
export function mayFlush(path: string, bufferBytes: number): boolean {
  if (bufferBytes <= FLUSHED_BYTES_MIN) return false;
  const { bavail, bsize } = statfsSync(path);
  return bavail * bsize >= FREE_BYTES_MIN;
}
