/**
 * Recognizes the messages that a resumable connection has published again, because it lost its node before the reply
 * (docs/design/reads.md#pubsub). Each node delivers such a message only if it hasn't yet.
 *
 * An error for a resent PUBLISH would be simpler, but Celery and RQ publish with their results, and would fail jobs
 * that have succeeded.
 */
import type { ByteReader, ByteWriter } from '../../../../foundation/base/index.js';

/** Beyond this many remembered messages, the connections that have published least recently are forgotten. */
const MESSAGES_MAX = 100_000;

/** Identifies a message of a resumable connection, whichever node it is sent through. */
export interface MessageOrigin {
  /** The connection's `PUBLISHER` option, which isn't 0. */
  readonly publisher: number;
  /** The command's number, and the message's position in a transaction. */
  readonly number: number;
  readonly ordinal: number;
  /** The client has the replies up to this number. */
  readonly acknowledged: number;
}

export function putOrigin(w: ByteWriter, origin: MessageOrigin | null): void {
  w.u64(origin?.publisher ?? 0);
  if (origin === null) return;
  w.u64(origin.number);
  w.u32(origin.ordinal);
  w.u64(origin.acknowledged);
}

export function readOrigin(r: ByteReader): MessageOrigin | null {
  const publisher = r.u64();
  return publisher === 0 ? null : { publisher, number: r.u64(), ordinal: r.u32(), acknowledged: r.u64() };
}

export interface DeliveredMessage {
  readonly number: number;
  readonly ordinal: number;
  /** How many clients got it. It is 0 until the delivery has finished. */
  count: number;
}

interface Publisher {
  acknowledged: number;
  /** The unacknowledged messages, in the order of their numbers and ordinals. */
  readonly messages: DeliveredMessage[];
}

export class ResentMessages {
  /** The publishers in `older` haven't published since `recent` was last full. */
  private recent = new Map<number, Publisher>();
  private older = new Map<number, Publisher>();
  private recentCount = 0;

  /** Returns the number of receivers if this node has had the message before. Otherwise returns the new record of it. */
  add({ publisher: id, number, ordinal, acknowledged }: MessageOrigin): DeliveredMessage | number {
    const publisher = this.publisherOf(id);
    const { messages } = publisher;
    if (acknowledged > publisher.acknowledged) {
      publisher.acknowledged = acknowledged;
      const kept = messages.findIndex((each) => each.number > acknowledged);
      this.recentCount -= messages.splice(0, kept < 0 ? messages.length : kept).length;
    }
    // A node that the client has left may send its commands much later.
    if (number <= publisher.acknowledged) return 0;
    const at = messages.findLastIndex((each) => (each.number - number || each.ordinal - ordinal) <= 0);
    const before = messages[at];
    if (before?.number === number && before.ordinal === ordinal) return before.count;
    const message = { number, ordinal, count: 0 };
    messages.splice(at + 1, 0, message);
    this.recentCount++;
    return message;
  }

  private publisherOf(id: number): Publisher {
    if (this.recentCount + this.recent.size >= MESSAGES_MAX / 2) {
      [this.older, this.recent] = [this.recent, new Map()];
      this.recentCount = 0;
    }
    let publisher = this.recent.get(id);
    if (publisher !== undefined) return publisher;
    publisher = this.older.get(id) ?? { acknowledged: 0, messages: [] };
    // A transaction with very many messages must not fill each new map at once.
    publisher.messages.splice(MESSAGES_MAX / 4);
    this.recent.set(id, publisher);
    this.recentCount += publisher.messages.length;
    return publisher;
  }
}
