/**
 * Counts the commands of one connection (or stream) that have no answer yet, by shard. The counts decide what its next command
 * on a shard must wait for (docs/decisions/0001-order-and-batching.md).
 *
 * Shards share 32 counters of each kind. When two shards use the same counter, a read may go through the log without need.
 */
import type { GroupId } from '../base/index.js';
import { CommandFlag, hasFlag, withFlag } from '../group/index.js';

const BUCKETS = 32;

export class PendingCounts {
  /** Over all shards. `ordered` commands go through the log. */
  reads = 0;
  ordered = 0;
  /** Row of the newest one in the gateway's table, which keeps it; -1: none. */
  firstRow = -1;
  /** For each bucket the reads and the ordered commands. Made with the first command, so that idle connections are cheap. */
  private counters: Uint32Array | null = null;

  get total(): number {
    return this.reads + this.ordered;
  }

  readsOf(shard: GroupId): number {
    return this.counters === null ? 0 : (this.counters[indexOf(shard)] as number);
  }

  orderedOf(shard: GroupId): number {
    return this.counters === null ? 0 : (this.counters[indexOf(shard) + 1] as number);
  }

  /** Adds to the flags of the connection's next command on the shard what its unanswered commands require. */
  withOrder(flags: number, shard: GroupId): number {
    const isWrite = hasFlag(flags, CommandFlag.write);
    const ordered = this.orderedOf(shard);
    if (!isWrite && ordered === 0) return flags;
    const inLog = isWrite ? flags : withFlag(flags, CommandFlag.readInLog);
    if (this.readsOf(shard) > 0) return withFlag(inLog, CommandFlag.afterReads);
    return ordered === 0 ? withFlag(inLog, CommandFlag.alone) : inLog;
  }

  add(shard: GroupId, isOrdered: boolean): void {
    this.counters ??= new Uint32Array(2 * BUCKETS);
    const at = indexOf(shard) + (isOrdered ? 1 : 0);
    this.counters[at] = (this.counters[at] as number) + 1;
    if (isOrdered) this.ordered++;
    else this.reads++;
  }

  remove(shard: GroupId, isOrdered: boolean): void {
    const counters = this.counters as Uint32Array;
    const at = indexOf(shard) + (isOrdered ? 1 : 0);
    counters[at] = (counters[at] as number) - 1;
    if (isOrdered) this.ordered--;
    else this.reads--;
  }
}

function indexOf(shard: GroupId): number {
  return 2 * (shard & (BUCKETS - 1));
}
