/** Collects the parts of the long replies that arrive on one stream (`OperationResult.part` in cache.proto). */
import { BUFFERS } from '../../foundation/base/index.js';
import type { PipelineResponseReader } from '../../foundation/cache-codec/index.js';
import type { OperationReply } from './operation.js';
import { keepLent } from '../lent-bytes.js';

/** The arguments of `decodeReply`. */
export type KeptReply = readonly [last: Uint8Array, earlierParts: readonly Uint8Array[]];

/** Keeps a command's reply beyond its response, so that it can be decoded later. */
export function keepReply({ bytes, valueStart, valueEnd, earlierParts = [] }: OperationReply): KeptReply {
  return [keepLent(bytes.subarray(valueStart, valueEnd)), earlierParts.map(keepLent)];
}

export class ReplyParts {
  /** The operations whose long replies have been announced, and haven't ended. */
  private readonly announced = new Set<number>();
  /** The reply that is arriving. A node sends one at a time. */
  private id = 0;
  /** Views of its messages, which are held in `BUFFERS`. */
  private readonly parts: Uint8Array[] = [];
  /** The parts of the replies that the current message has completed. */
  private readonly delivered: Uint8Array[] = [];

  isArriving(id: number): boolean {
    return this.announced.has(id);
  }

  /**
   * Call this for each result. Returns whether the result is its operation's last one. If it is a reply's last part, the
   * reader's `earlierParts` are then valid until `release`.
   */
  take(reader: PipelineResponseReader): boolean {
    const { id, part, more } = reader;
    if (more) this.announced.add(id);
    else if (this.announced.size === 0 || !this.announced.delete(id)) return part <= 1;
    if (part === 0) {
      if (!more && id === this.id) this.dropParts();
      return !more;
    }
    if (part === 1) {
      this.dropParts();
      this.id = id;
    }
    // The error of a retry may have ended the operation in the middle of an earlier attempt's reply.
    if (id !== this.id || part !== this.parts.length + 1) return false;
    if (more) {
      BUFFERS.hold(reader.bytes);
      this.parts.push(reader.bytes.subarray(reader.valueStart, reader.valueEnd));
      return false;
    }
    reader.earlierParts = this.parts.splice(0);
    for (const part of reader.earlierParts) this.delivered.push(part);
    return true;
  }

  /** Call this after each message. */
  release(): void {
    while (this.delivered.length > 0) BUFFERS.give(this.delivered.pop() as Uint8Array);
  }

  /** Call this when the stream closes. */
  clear(): void {
    this.announced.clear();
    this.release();
    this.dropParts();
  }

  private dropParts(): void {
    for (const part of this.parts.splice(0)) BUFFERS.give(part);
  }
}
