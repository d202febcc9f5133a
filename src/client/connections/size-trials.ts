/**
 * Keeps a request that is too large for its route from holding up the others (docs/decisions/0188-reaching-a-node.md). A proxy
 * that limits the size of requests breaks the whole stream, often without closing it.
 *
 * So a request that is larger than any that its address has carried is *on trial*: it is sent alone on a stream of its own.
 * An advertised address is trusted until the request has been lost once.
 */
import { QuorateError } from '../../base/index.js';
import { BATCH_BYTES_MAX, type NodeLink } from './node-link.js';
import { isRead, operationBytes, type ClientOperation } from './operation.js';

/** One failed trial may be a node's failure. */
const FAILED_TRIALS_MAX = 2;

export class SizeTrials {
  private readonly carriedBytes = new Map<string, number>();
  /** The number of failed trials of each large operation that has been lost. */
  private readonly failures = new WeakMap<ClientOperation, number>();

  isNeeded(operation: ClientOperation, bytes: number, link: NodeLink): boolean {
    return this.isLargest(bytes, link) && (!link.known.isAdvertised || this.failures.has(operation));
  }

  /** A request of this size has reached the node. */
  onCarried(bytes: number, link: NodeLink): void {
    if (this.isLargest(bytes, link)) this.carriedBytes.set(link.address, bytes);
  }

  /** Returns the operation's error if it must not be sent again. A write's lookup is as large as the write, so it isn't tried. */
  onLost(operation: ClientOperation, link: NodeLink, why: string): QuorateError | null {
    const requestBytes = operationBytes(operation);
    if (!this.isLargest(requestBytes, link)) return null;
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

  private isLargest(bytes: number, { address }: NodeLink): boolean {
    return bytes > BATCH_BYTES_MAX && bytes > (this.carriedBytes.get(address) ?? 0);
  }
}
