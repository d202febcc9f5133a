/**
 * Lets a follower apply small entries several at a time, which takes much less CPU time than one by one: the code and the table
 * stay in the CPU cache (docs/decisions/0101-fewer-rounds.md). An entry waits at most until the next tick.
 */
import type { LogIndex } from '../base/index.js';
import { totalBytes, type Message, type Raft } from '../raft/index.js';

/** A batch is due at this size. */
const BATCH_BYTES = 32 * 1024;
/** What an append counts besides its entries. */
const APPEND_BYTES = 1024;

export class ApplyBatching {
  /** Entries up to here must not wait. */
  dueIndex: LogIndex;
  private bytes = 0;

  constructor(private readonly raft: Pick<Raft, 'commit'>) {
    this.dueIndex = raft.commit;
  }

  /** After the core has stepped the message. Anything but the traffic of clients ends the batch: an election, for example. */
  onMessage(message: Message): void {
    if (message.type === 'append') this.bytes += APPEND_BYTES + totalBytes(message.entries);
    else if (message.type !== 'read_round') this.release();
    if (this.bytes >= BATCH_BYTES) this.release();
  }

  /** Makes all committed entries due. */
  release(): void {
    this.dueIndex = this.raft.commit;
    this.bytes = 0;
  }
}
