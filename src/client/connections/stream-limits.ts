/**
 * Keeps calls going behind a proxy that limits the total size of a stream (docs/design/clients.md#reaching-a-node). Such a proxy
 * breaks the whole stream, often without closing it, and never says what its limit is.
 *
 * So once a large stream has broken, its address is *limited* to what that stream had carried. Streams are then replaced after
 * half of that, and only requests of up to the other half share them. A larger request is *on trial*: it is sent alone on a
 * stream of its own. So is one that is larger than all that an endpoint has carried. An address that a node advertises is
 * trusted until the request has been lost once, so that a direct connection pays nothing. That request is then already in its
 * shard's order, so the shard's later writes wait until it has ended.
 */
import { QuorateError, type MonoMs } from '../../foundation/base/index.js';
import { BATCH_BYTES_MAX, type NodeLink } from './node-link.js';
import { isRead, operationBytes, type ClientOperation } from './operation.js';

/** One failed trial may be a node's failure. */
const FAILED_TRIALS_MAX = 2;
/** So may a broken stream, and replacing streams costs throughput. */
const LIMITED_FOR_MS = 60_000;

export class StreamLimits {
  /** By address, the most that one stream has carried since the last limit was set. */
  private readonly carriedBytes = new Map<string, number>();
  private readonly limitedUntil = new Map<string, MonoMs>();
  /** The number of failed trials of each large operation that has been lost. */
  private readonly failures = new WeakMap<ClientOperation, number>();

  /** Whether the stream must get no more operations. */
  isSpent(link: NodeLink, now: MonoMs): boolean {
    return link.isTrial || (this.isLimited(link, now) && link.addedBytes >= this.shareOf(link, 1 / 2));
  }

  needsTrial(operation: ClientOperation, bytes: number, link: NodeLink, now: MonoMs): boolean {
    if (bytes <= BATCH_BYTES_MAX) return false;
    if (this.isLimited(link, now)) return bytes > this.shareOf(link, 1 / 2);
    return bytes > this.shareOf(link, 1) && (!link.known.isAdvertised || this.failures.has(operation));
  }

  /** Call this after each response. On trial, any response shows that the request has arrived. */
  onResponse(link: NodeLink): void {
    const pendingBytes = link.windows.total.bytes;
    const bytes = link.isTrial ? Math.max(link.addedBytes, pendingBytes) : link.addedBytes - pendingBytes;
    link.carriedBytes = bytes;
    if (bytes > this.shareOf(link, 1)) this.carriedBytes.set(link.address, bytes);
  }

  /** A stream that was idle, small or within its limit has broken for another reason. */
  onStreamLost(link: NodeLink, now: MonoMs): void {
    const safeBytes = this.isLimited(link, now) ? 2 * this.shareOf(link, 1 / 2) : BATCH_BYTES_MAX;
    if (link.isTrial || link.addedBytes <= Math.max(safeBytes, link.carriedBytes)) return;
    this.carriedBytes.set(link.address, link.carriedBytes);
    this.limitedUntil.set(link.address, now + LIMITED_FOR_MS);
  }

  /** Returns the operation's error if it must not be sent again. A write's lookup is as large as the write, so it isn't tried. */
  onLost(operation: ClientOperation, link: NodeLink, why: string): QuorateError | null {
    const requestBytes = operationBytes(operation);
    if (requestBytes <= this.shareOf(link, 1)) return null;
    const failures = (this.failures.get(operation) ?? 0) + Number(link.isTrial);
    this.failures.set(operation, failures);
    if (failures < FAILED_TRIALS_MAX) return null;
    const { address } = link;
    const message = `${address} accepts new streams, but they break when this request of ${requestBytes} bytes is sent (${why}); a proxy may limit the size of requests`;
    const details = { address, requestBytes };
    return isRead(operation)
      ? new QuorateError('UNAVAILABLE', message, details)
      : new QuorateError('OUTCOME_UNKNOWN', `${message}; the write may have taken effect`, details);
  }

  private isLimited({ address }: NodeLink, now: MonoMs): boolean {
    const { limitedUntil } = this;
    if (limitedUntil.size === 0) return false;
    // This runs for every operation, so one broken stream must not cost a lookup forever.
    for (const [each, until] of limitedUntil) if (now >= until) limitedUntil.delete(each);
    return limitedUntil.has(address);
  }

  private shareOf({ address }: NodeLink, fraction: number): number {
    return Math.max(BATCH_BYTES_MAX, fraction * (this.carriedBytes.get(address) ?? 0));
  }
}
