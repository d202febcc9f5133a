/**
 * Limits what each shard has in flight on one stream (docs/design/clients.md#flow-control). Operations beyond a shard's
 * window wait in the client, where they are certain to have had no effect.
 *
 * A window is the smaller of two amounts. One is what is still free of the node's limits, so that a shard that doesn't
 * respond can't shut out the others. The other is an equal share of what the node serves quickly, because operations that
 * aren't served within a fraction of a second could time out in its queue.
 */

/** A node stops reading a stream at about these limits. The size of a response is estimated from recent ones. */
const COUNT_MAX = 8192;
const BYTES_MAX = 4 * 1024 * 1024;
const REPLY_BYTES_MAX = 8 * 1024 * 1024;
/** The fraction of these limits that a new stream gets, and the smallest fraction that a slow stream gets. */
const FRACTION_FIRST = 1 / 4;
const FRACTION_MIN = 1 / 64;
/**
 * Each measured round trip is compared with the fastest one so far. The response counts as fast if it took less than
 * `QUICK_MS` longer, and as slow if it took more than `SLOW_MS` longer. The thresholds are relative because a node may
 * be far away.
 */
const QUICK_MS = 200;
const SLOW_MS = 400;
const QUICKEST_MS_MAX = 500;
/** The expected size of a response, until the first response arrives. */
const FIRST_VALUE_BYTES = 1024;
/** The weight of each response in the moving average of response sizes. */
const WEIGHT = 1 / 16;

/** Operations that are waiting for a response. */
export class InFlight {
  count = 0;
  bytes = 0;
  readCount = 0;

  change(count: number, bytes: number, isRead: boolean): void {
    this.count += count;
    this.bytes += bytes;
    if (isRead) this.readCount += count;
  }
}

export class SendWindows {
  readonly total = new InFlight();
  /** Whether the node has stopped reading the stream. It resumes when half of its limits are free. */
  isNodePaused = false;
  /** The number of shards that have operations in flight. */
  private activeCount = 0;
  private valueBytesMean = FIRST_VALUE_BYTES;
  private fraction = FRACTION_FIRST;
  private quickestMs = QUICKEST_MS_MAX;
  /** Whether an operation is waiting for room, and whether one has waited since the last measurement. */
  private isWanted = false;
  private wasWanted = false;

  /** Whether the shard may send another operation, of any size. If not, `remove` reports when to ask again. */
  admits(shard: InFlight): boolean {
    if (this.useOf(shard) < this.size) return true;
    this.isWanted = this.wasWanted = true;
    return false;
  }

  add(shard: InFlight, bytes: number, isRead: boolean, weight = 1): void {
    if (shard.count === 0) this.activeCount++;
    shard.change(weight, bytes, isRead);
    this.total.change(weight, bytes, isRead);
    if (this.total.bytes >= BYTES_MAX) this.isNodePaused = true;
  }

  /** Returns true if waiting operations should ask again. That takes half a window, so that it isn't after every response. */
  remove(shard: InFlight, bytes: number, isRead: boolean, weight = 1): boolean {
    shard.change(-weight, -bytes, isRead);
    this.total.change(-weight, -bytes, isRead);
    if (shard.count === 0) this.activeCount--;
    if (this.total.bytes <= BYTES_MAX / 2) this.isNodePaused = false;
    if (!this.isWanted || 2 * this.useOf(shard) > this.size) return false;
    this.isWanted = false;
    return true;
  }

  /** Records the size of the value in a read's response. The extra byte keeps the mean from becoming a slow subnormal number. */
  noteValue(valueBytes: number): void {
    this.valueBytesMean += (valueBytes + 1 - this.valueBytesMean) * WEIGHT;
  }

  /** Records the time between sending an operation and receiving its response. */
  noteRoundTrip(ms: number): void {
    this.quickestMs = Math.min(this.quickestMs, ms);
    const waitedMs = ms - this.quickestMs;
    if (waitedMs > SLOW_MS) this.fraction = Math.max(FRACTION_MIN, this.fraction / 2);
    else if (waitedMs < QUICK_MS && this.wasWanted) this.fraction = Math.min(1, this.fraction * 2);
    this.wasWanted = this.isWanted;
  }

  /** The size of a window, as a fraction of the node's limits. */
  private get size(): number {
    if (this.isNodePaused) return 0;
    return Math.min(1 - this.useOf(this.total), this.fraction / Math.max(1, this.activeCount));
  }

  private useOf({ count, bytes, readCount }: InFlight): number {
    return Math.max(
      count / COUNT_MAX,
      bytes / BYTES_MAX,
      (readCount * this.valueBytesMean) / REPLY_BYTES_MAX,
    );
  }
}
