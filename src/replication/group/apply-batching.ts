/**
 * Lets a follower apply small entries in batches. This uses much less CPU than applying them one by one, because the
 * code and the shard's hash table stay in the CPU cache (docs/design/requests.md#short-paths). No entry is delayed
 * beyond the next tick. Larger batches, up to a whole tick's entries, showed no gain.
 */
import type { LogIndex } from '../../foundation/base/index.js';
import { totalBytes, type Message, type Raft } from '../raft/index.js';

/** A batch is applied once it reaches this size. */
const BATCH_BYTES = 32 * 1024;
/** Each append message counts as this many bytes toward `BATCH_BYTES`, in addition to the size of its entries. */
const APPEND_BYTES = 1024;

export class ApplyBatching {
  /** Entries up to this index must be applied without delay. */
  dueIndex: LogIndex;
  private bytes = 0;

  constructor(private readonly raft: Pick<Raft, 'commit'>) {
    this.dueIndex = raft.commit;
  }

  /**
   * Called after the Raft core has processed a message. Appends and read rounds come from client traffic, so they let
   * the batch grow. Any other message, such as a vote request, flushes the batch.
   */
  onMessage(message: Message): void {
    if (message.type === 'append') this.bytes += APPEND_BYTES + totalBytes(message.entries);
    else if (message.type !== 'read_round') this.release();
    if (this.bytes >= BATCH_BYTES) this.release();
  }

  /** Flushes the batch by marking all committed entries as due. */
  release(): void {
    this.dueIndex = this.raft.commit;
    this.bytes = 0;
  }
}
