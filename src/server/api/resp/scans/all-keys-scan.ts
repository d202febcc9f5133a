/**
 * KEYS reads a few shards at a time. Unlike in Redis, it doesn't block other clients' commands. Its reply begins with the
 * number of keys, so the node collects all of them in its memory for clients, and then sends them as the client reads
 * (docs/design/requests.md#long-replies).
 */
import { ByteWriter, type SlotRange } from '../../../../foundation/base/index.js';
import type { Gathering } from '../../../gateway/port.js';
import { Outcome, writeArray, writeBulk } from '../../../../shard/protocol/index.js';
import { KEYS_CURSORS_MAX } from '../limits.js';
import type { LongReply } from '../long-reply.js';
import { HASH_END, SlotsScan } from './multi-shard-scan.js';

const TOO_MANY_KEYS =
  "ERR KEYS matched too many keys for this node's memory for clients; use SCAN, or raise memory.max";
/** Keys are kept in chunks of about this size, so that a growing reply is never copied. A shorter reply is sent whole. */
const CHUNK_BYTES = 64 * 1024;

export class AllKeysScan extends SlotsScan {
  /** The keys found, encoded for the reply. The latest are in `last`. */
  private chunks: Uint8Array[] = [];
  private readonly last = new ByteWriter(1024);
  private foundBytes = 0;
  private foundCount = 0;

  /** In a transaction, each shard returns all of its keys in one page, and limits their size. */
  constructor(
    slots: readonly SlotRange[],
    private readonly keyPattern: Uint8Array | null,
    private readonly gathering: Gathering,
    private readonly isInOneStep = false,
  ) {
    super(slots, isInOneStep ? slots.length : KEYS_CURSORS_MAX, keyPattern, isInOneStep ? HASH_END : 1);
  }

  get keptBytes(): number {
    return this.foundBytes;
  }

  override inOneStep(): AllKeysScan {
    return new AllKeysScan(this.slots, this.keyPattern, this.gathering, true);
  }

  mayQuery(retry: () => void): boolean {
    return this.hasFailed || this.gathering.mayGrow(this, retry);
  }

  close(): void {
    this.gathering.end(this);
  }

  takeKeyAhead(bytes: Uint8Array, start: number, end: number, isLimited: boolean): void {
    if (this.hasFailed) return;
    this.takeKey(bytes, start, end);
    if (isLimited && this.foundBytes > this.gathering.bytesMax) this.reject(TOO_MANY_KEYS);
  }

  protected takeKey(bytes: Uint8Array, start: number, end: number): boolean {
    const { last } = this;
    const before = last.length;
    writeBulk(last, bytes, start, end);
    this.foundCount++;
    this.foundBytes += last.length - before;
    if (last.length < CHUNK_BYTES) return true;
    this.chunks.push(last.take());
    last.reset();
    return this.isInOneStep || this.foundBytes <= this.gathering.bytesMax || this.reject(TOO_MANY_KEYS);
  }

  protected writeReply(w: ByteWriter): void {
    writeArray(w, this.foundCount);
    for (const chunk of [...this.chunks, this.last.view()]) w.bytes(chunk);
  }

  longReply(): LongReply | null {
    if (this.chunks.length === 0) return null;
    const head = new ByteWriter(16);
    writeArray(head, this.foundCount);
    return new ChunkedReply([head.view(), ...this.chunks.splice(0), this.last.take()]);
  }

  protected drop(): void {
    this.chunks = [];
    this.last.reset();
    this.foundBytes = this.foundCount = 0;
  }
}

/** A reply that is already encoded. Each chunk is freed when it has been sent. */
class ChunkedReply implements LongReply {
  readonly outcome = Outcome.ok;
  readonly needsResult = false;
  heldBytes: number;
  /** The next chunk is last. */
  private readonly chunks: Uint8Array[];

  constructor(chunks: Uint8Array[]) {
    this.chunks = chunks.reverse();
    this.heldBytes = chunks.reduce((sum, { length }) => sum + length, 0);
  }

  get isWritten(): boolean {
    return this.heldBytes === 0;
  }

  writeSlice(w: ByteWriter, bytesEnough: number): void {
    for (let leftBytes = bytesEnough; leftBytes > 0 && !this.isWritten;) {
      const chunk = this.chunks.pop() as Uint8Array;
      const bytes = Math.min(leftBytes, chunk.length);
      w.bytes(chunk, 0, bytes);
      if (bytes < chunk.length) this.chunks.push(chunk.subarray(bytes));
      leftBytes -= bytes;
      this.heldBytes -= bytes;
    }
  }
}
