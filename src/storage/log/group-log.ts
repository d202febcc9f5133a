/**
 * The state that the log store keeps in memory for one group: the range of its log, its checkpoints, and what isn't
 * written yet. `LevelLogStore` changes it.
 *
 * Invariants: truncatedIndex <= lastIndex; sizes.length = lastIndex - truncatedIndex.
 */
import type { GroupId, LogIndex, ReplicaId, Term } from '../../base/index.js';
import type { TermRun } from '../../raft/index.js';
import type { CheckpointPointer } from '../api.js';
import { EntrySizes } from './entry-sizes.js';

export const NOTHING_UNWRITTEN = Number.POSITIVE_INFINITY;

export class GroupLog {
  truncatedIndex: LogIndex = 0;
  truncatedTerm: Term = 0;
  lastIndex: LogIndex = 0;
  /** The term and vote that were saved last since the start; 0 before that. */
  savedTerm: Term = 0;
  savedVote: ReplicaId = 0;
  sizes = new EntrySizes();
  /** The records of the two newest checkpoints, in no order. */
  readonly checkpoints: (CheckpointPointer | null)[] = [null, null];
  /** The first log index that the open batch, and the batch in flight, write or delete. */
  openFrom = NOTHING_UNWRITTEN;
  inFlightFrom = NOTHING_UNWRITTEN;

  constructor(
    readonly group: GroupId,
    /** Recovery sets it when it finds the record. */
    public replica: ReplicaId,
  ) {}

  /** Entries below this index can be read from the store. */
  get writtenEnd(): LogIndex {
    return Math.min(this.openFrom, this.inFlightFrom, this.lastIndex + 1);
  }

  /** The index after the entries from `lo` on that have `bytes` together, or after the last one. At least one entry counts. */
  endOfBytes(lo: LogIndex, bytes: number): LogIndex {
    const { sizes, truncatedIndex, lastIndex } = this;
    const bytesLeft = sizes.bytesBehind(lo - 1 - truncatedIndex) - bytes;
    let last = lo;
    while (last < lastIndex && sizes.bytesBehind(last - truncatedIndex) > bytesLeft) last++;
    return last + 1;
  }

  newestCheckpoint(): CheckpointPointer | null {
    const [a, b] = this.checkpoints;
    if (!a || !b) return a ?? b ?? null;
    return a.index > b.index ? a : b;
  }

  /** Newest first. Without a checkpoint that ends before the log begins: entries after it are missing. */
  usableCheckpoints(): CheckpointPointer[] {
    return this.checkpoints
      .filter((pointer) => pointer !== null)
      .filter((pointer) => pointer.index >= this.truncatedIndex)
      .sort((a, b) => b.index - a.index);
  }

  /** The slot for a new checkpoint: that of the same index, an empty one, or that of the older one. */
  slotFor(checkpoint: CheckpointPointer): number {
    const [a, b] = this.checkpoints;
    if (a?.index === checkpoint.index) return 0;
    if (b?.index === checkpoint.index) return 1;
    if (!a) return 0;
    if (!b) return 1;
    return a.index < b.index ? 0 : 1;
  }
}

/** Terms of the entries after `truncated`, up to `last`. */
export function termRunsOf(
  truncated: LogIndex,
  last: LogIndex,
  termAt: (index: LogIndex) => Term,
): TermRun[] {
  const runs: TermRun[] = [];
  let term: Term = -1;
  for (let index = truncated + 1; index <= last; index++) {
    const next = termAt(index);
    if (next !== term) runs.push({ index, term: next });
    term = next;
  }
  return runs;
}
