/** Assigns queue IDs to clients (docs/design/requests.md#waiting-at-the-leader). */
import { ADMIN_QUEUE, SHARED_QUEUE } from '../../../replication/group/index.js';
import { QUEUE_ID_COUNT, type ClientQueue } from '../client-queue.js';

/** With more clients than this, they share IDs, because the search for a free one would get long. */
const SEARCHED_CLIENTS_MAX = 30_000;

/**
 * Clients that have commands pending at the same time get different IDs. Otherwise the leader would keep one's commands behind
 * the other's wait. Rotation alone doesn't ensure that: each HTTP request is a client, so it can come around within a second.
 * A client may still get the ID of one that disconnected while its command was waiting, but only after a full rotation.
 */
export class QueueIds {
  /** How many clients are using each ID. */
  private readonly counts = new Uint16Array(QUEUE_ID_COUNT);
  private clientCount = 0;
  private last = ADMIN_QUEUE;

  /** The client keeps its ID if it can, so that it stays behind its commands that have timed out but may still run. */
  take(queue: ClientQueue): void {
    const { counts } = this;
    while (queue.id === 0 || (counts[queue.id] !== 0 && this.clientCount < SEARCHED_CLIENTS_MAX)) {
      this.last = Math.max(ADMIN_QUEUE + 1, (this.last + 1) % SHARED_QUEUE);
      queue.id = this.last + (queue.isShared ? SHARED_QUEUE : 0);
    }
    counts[queue.id] = (counts[queue.id] as number) + 1;
    this.clientCount++;
    queue.isUsingId = true;
  }

  /** The client has no pending commands any more. */
  release(queue: ClientQueue): void {
    this.counts[queue.id] = (this.counts[queue.id] as number) - 1;
    this.clientCount--;
    queue.isUsingId = false;
  }
}
