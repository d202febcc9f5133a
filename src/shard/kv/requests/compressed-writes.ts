/**
 * The plain lengths of the compressed strings that a leader has admitted lately. An APPEND that follows such a write in
 * a pipeline needs memory for the whole plain string, although its key doesn't show that yet. Not replicated.
 */
import type { ShardMs } from '../../../foundation/base/index.js';

/** A write is applied by then, or has failed. Until then, a wrong length only makes an estimate too high. */
const KEPT_MS = 5000;
/** A forgotten write is still checked when it is applied. */
const COUNT_MAX = 1024;

export class CompressedWrites {
  /** By the key's hash, oldest first. */
  private readonly writes = new Map<number, { readonly plainLength: number; readonly atMs: ShardMs }>();

  add(hash: number, plainLength: number, nowMs: ShardMs): void {
    const { writes } = this;
    writes.delete(hash | 0);
    writes.set(hash | 0, { plainLength, atMs: nowMs });
    if (writes.size < 2 * COUNT_MAX) return;
    for (const oldest of writes.keys()) if (writes.delete(oldest) && writes.size === COUNT_MAX) break;
  }

  /** 0 if there is no such write. */
  plainLengthOf(hash: number, nowMs: ShardMs): number {
    const write = this.writes.get(hash | 0);
    return write !== undefined && nowMs - write.atMs < KEPT_MS ? write.plainLength : 0;
  }
}
