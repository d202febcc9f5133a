/**
 * KEYS reads a few shards at a time. Unlike in Redis, it doesn't block other clients' commands. Its reply begins with the
 * number of keys, so the node collects all of them in its memory for clients, and then sends them as the client reads
 * (docs/decisions/0133-streamed-replies.md#keys).
 */
import { ByteWriter, type ClientMemory, type SlotRange } from '../../../base/index.js';
import { Outcome, writeArray, writeBulk } from '../../../protocol/index.js';
import { KEYS_CURSORS_MAX } from '../limits.js';
import type { LongReply } from '../long-reply.js';
import { HASH_END, SlotsScan } from './multi-shard-scan.js';

const TOO_MANY_KEYS =
  "ERR KEYS matched too many keys for this node's memory for clients; use SCAN, or raise memory.max";
/** Keys are kept in chunks of about this size, so that a growing reply is never copied. A shorter reply is sent whole. */
const CHUNK_BYTES = 64 * 1024;
/** See `KeysMemory.mayGrow`. */
const SHARED_RATIO = 1 / 2;

/** Decides which of a node's KEYS commands may collect more keys. */
export class KeysMemory {
  /** The size of the keys that the running commands have collected. */
  bytes = 0;
  /** The running commands, oldest first. */
  readonly scans = new Set<AllKeysScan>();

  constructor(readonly clients: ClientMemory) {}

  /**
   * Once half of the memory is used, only the oldest command may grow beyond a chunk. Collected keys aren't freed until
   * their command ends, so it waits only for memory that something else holds, and commands can't deadlock.
   */
  mayGrow(scan: AllKeysScan): boolean {
    const { bytes, limitBytes, isFull } = this.clients;
    const sharedBytes = limitBytes * SHARED_RATIO;
    if (bytes <= sharedBytes || (scan.keptBytes < CHUNK_BYTES && !isFull)) return true;
    const isOldest = scan === this.scans.values().next().value;
    return isOldest && (bytes <= limitBytes || bytes - this.bytes <= sharedBytes);
  }
}

export class AllKeysScan extends SlotsScan {
  /** The keys found, encoded for the reply. The latest are in `last`. */
  private chunks: Uint8Array[] = [];
  private readonly last = new ByteWriter(1024);
  private foundBytes = 0;
  private foundCount = 0;

  /** `memory` is null in a transaction. There, each shard returns all of its keys in one page, and limits their size. */
  constructor(
    slots: readonly SlotRange[],
    private readonly keyPattern: Uint8Array | null,
    private memory: KeysMemory | null,
    private readonly clients = memory?.clients,
  ) {
    super(
      slots,
      memory === null ? slots.length : KEYS_CURSORS_MAX,
      keyPattern,
      memory === null ? HASH_END : 1,
    );
  }

  get keptBytes(): number {
    return this.foundBytes;
  }

  override inOneStep(): AllKeysScan {
    return new AllKeysScan(this.slots, this.keyPattern, null, this.clients);
  }

  mayQuery(retry: () => void): boolean {
    const { memory } = this;
    memory?.scans.add(this);
    if (memory === null || this.hasFailed || memory.mayGrow(this)) return true;
    memory.clients.waitForRoom(0, retry);
    return false;
  }

  close(): void {
    if (this.memory?.scans.delete(this) === true) this.memory.bytes -= this.foundBytes;
    this.memory = null;
  }

  takeKeyAhead(bytes: Uint8Array, start: number, end: number, isLimited: boolean): void {
    if (this.hasFailed) return;
    this.takeKey(bytes, start, end);
    if (isLimited && this.foundBytes > (this.clients?.limitBytes ?? Infinity)) this.reject(TOO_MANY_KEYS);
  }

  protected takeKey(bytes: Uint8Array, start: number, end: number): boolean {
    const { last, memory } = this;
    const before = last.length;
    writeBulk(last, bytes, start, end);
    this.foundCount++;
    this.addBytes(last.length - before);
    if (last.length < CHUNK_BYTES) return true;
    this.chunks.push(last.take());
    last.reset();
    return memory === null || this.foundBytes <= memory.clients.limitBytes || this.reject(TOO_MANY_KEYS);
  }

  private addBytes(bytes: number): void {
    this.foundBytes += bytes;
    if (this.memory !== null) this.memory.bytes += bytes;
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
    this.addBytes(-this.foundBytes);
    this.foundCount = 0;
  }
}

/** A reply that is already encoded. Each chunk is freed when it has been sent. */
class ChunkedReply implements LongReply {
  readonly outcome = Outcome.ok;
  heldBytes: number;
  /** The next chunk is last. */
  private readonly chunks: Uint8Array[];

  constructor(chunks: Uint8Array[]) {
    this.chunks = chunks.reverse();
    this.heldBytes = chunks.reduce((sum, { length }) => sum + length, 0);
  }

  get isComplete(): boolean {
    return this.heldBytes === 0;
  }

  prepare(): 'ready' {
    return 'ready';
  }

  writeSlice(w: ByteWriter, bytesEnough: number): void {
    for (let leftBytes = bytesEnough; leftBytes > 0 && !this.isComplete;) {
      const chunk = this.chunks.pop() as Uint8Array;
      const bytes = Math.min(leftBytes, chunk.length);
      w.bytes(chunk, 0, bytes);
      if (bytes < chunk.length) this.chunks.push(chunk.subarray(bytes));
      leftBytes -= bytes;
      this.heldBytes -= bytes;
    }
  }

  close(): void {
    this.chunks.length = 0;
  }
}
