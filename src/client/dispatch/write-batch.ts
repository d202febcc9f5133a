/**
 * Combines the writes of a client that mostly reads (docs/design/requests.md#independent-reads). Otherwise each of its
 * messages would bring a few writes and cause a commit, which costs more CPU time than all of the message's reads.
 *
 * Holding small batches of reads too would delay them by up to a round trip. Making the leader answer a message's reads
 * before it proposes the writes lowered the rate.
 */
import type { MonoMs } from '../../foundation/base/index.js';

export const BATCH_WAIT_MS = 2;
/** Writes wait only while the shard has this many independent reads for each operation in its main queue. */
const READS_PER_WRITE_MIN = 4;

interface Counts {
  readonly fresh: { readonly count: number };
  readonly sent: { readonly count: number };
}

/**
 * Decides when a shard's main queue sends its new operations. They wait for the next result of the shard's independent
 * reads, whose callers may write next, and for the queue's operations in flight. A lone operation doesn't wait.
 *
 *   empty -> awaitingReads -> awaitingWrites -> due -> empty
 */
export class WriteBatch {
  private state: 'empty' | 'awaitingReads' | 'awaitingWrites' | 'due' = 'empty';
  private dueAt: MonoMs = 0;

  /** Returns 0 if the operations are to be sent now, and otherwise the time at which the wait ends at the latest. */
  sendableAt(main: Counts, reads: Counts | undefined, now: MonoMs): MonoMs {
    const count = main.fresh.count + main.sent.count;
    const readCount = reads === undefined ? 0 : reads.fresh.count + reads.sent.count;
    if (this.state !== 'due' && count > 1 && readCount >= READS_PER_WRITE_MIN * count) {
      if (this.state === 'empty') {
        this.state = 'awaitingReads';
        this.dueAt = now + BATCH_WAIT_MS;
      }
      if (now < this.dueAt && (this.state === 'awaitingReads' || main.sent.count > 0)) return this.dueAt;
    }
    // The queue may still stop, for example for an earlier read of a key. Its operations must not wait again then.
    this.state = 'due';
    return 0;
  }

  onReadEnded(): void {
    if (this.state === 'awaitingReads') this.state = 'awaitingWrites';
  }

  /** The queue has sent all of its new operations. */
  onSent(): void {
    this.state = 'empty';
  }
}
