/**
 * Combines the writes of a client that mostly reads (docs/decisions/0178-independent-reads.md). Each of its messages
 * would otherwise bring a few writes, and cost a commit, which takes more CPU time than all of the message's reads.
 *
 * A write that follows unanswered writes in its shard waits for their responses, and then for the next batch of reads.
 * It waits at most `BATCH_WAIT_MS_MAX`. Waiting can't change the order of calls, because the whole queue waits.
 */
import { NO_ITEMS } from '../../foundation/base/index.js';
import { isIndependent, Lane, type ShardQueue, type ShardQueues } from './shard-queues.js';

export const BATCH_WAIT_MS_MAX = 2;
/** A client mostly reads if it has this many pending reads for each pending write. */
const READS_PER_WRITE_MIN = 4;
const X6 = Number(process.env['X6'] ?? 0);
const X5 = Number(process.env['X5'] ?? 4);

export class WriteBatching<Stream> {
  private waiting: ShardQueue<Stream>[] = [];
  /** The number of independent reads that are due in this turn. */
  private readCount = 0;

  constructor(private readonly queues: ShardQueues<Stream>) {}

  get hasWaiting(): boolean {
    return this.waiting.length > 0;
  }

  /** Call it in each turn for each ready queue. If it returns true, the queue must not send until `takeDue` returns it. */
  defers(queue: ShardQueue<Stream>): boolean {
    if (isIndependent(queue)) this.readCount += queue.fresh.count;
    if (queue.lane !== Lane.main) return false;
    if (this.waiting.includes(queue)) return true;
    if ((queue.sentWrites === 0 && X6 === 0) || queue.fresh.count === 0 || !this.mostlyReads) return false;
    (queue as any).skip = X6;
    this.waiting.push(queue);
    return true;
  }

  /** Ends a turn, and returns the queues whose wait is over. With `isOverdue`, that is all of them. */
  takeDue(isOverdue: boolean): readonly ShardQueue<Stream>[] {
    const { waiting, readCount } = this;
    this.readCount = 0;
    if (waiting.length === 0) return NO_ITEMS;
    if (readCount > 16) for (const q of waiting) (q as any).skip--;
    const waits = (queue: ShardQueue<Stream>): boolean =>
      (X6 > 0 && (queue as any).skip >= 0) ||
      queue.sentWrites > 0 ||
      readCount < (X5 === 0 ? 1 : X5 * queue.fresh.count);
    this.waiting = isOverdue || !this.mostlyReads ? [] : waiting.filter(waits);
    return waiting.filter((queue) => !this.waiting.includes(queue));
  }

  private get mostlyReads(): boolean {
    const { table, writeCount } = this.queues;
    return table.count - writeCount >= READS_PER_WRITE_MIN * writeCount;
  }
}
