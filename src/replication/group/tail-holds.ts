/**
 * Holds the pooled buffers of the entries that the Raft core has in memory (docs/design/memory.md#large-buffers). The core
 * can't give them back itself, because it may put an entry into a Ready and drop it from its tail in the same step.
 */
import { BUFFERS } from '../../foundation/base/index.js';
import type { Entry, Raft } from '../raft/index.js';

export class TailHolds {
  /** In the order of their appends, which is the order in which the core evicts them. */
  private readonly entries: Entry[] = [];

  constructor(private readonly raft: Pick<Raft, 'recentEntry'>) {}

  /** Call this for each entry that the core was offered, while its bytes are still valid. */
  add(entry: Entry | null): void {
    if (entry === null || !BUFFERS.has(entry.data) || !this.isInTail(entry)) return;
    BUFFERS.hold(entry.data);
    this.entries.push(entry);
  }

  /** Call this only when the core's Readys have been handled. A truncated entry waits for those before it. */
  releaseDropped(): void {
    const { entries } = this;
    while (entries.length > 0 && !this.isInTail(entries[0] as Entry))
      BUFFERS.give((entries.shift() as Entry).data);
  }

  /** The core's entries must not be read afterward. */
  releaseAll(): void {
    for (const { data } of this.entries.splice(0)) BUFFERS.give(data);
  }

  private isInTail({ index, data }: Entry): boolean {
    return this.raft.recentEntry(index)?.data === data;
  }
}
