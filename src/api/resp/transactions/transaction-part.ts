/** The commands of a transaction for one shard, as the transaction that this shard gets. */
import { appendCommand, ByteWriter, type Slot } from '../../../base/index.js';
import {
  beginNestedCommands,
  beginTransaction,
  finishTransaction,
  isWriteOp,
  type Script,
} from '../../../kv/index.js';
import { SCRATCH_BYTES_KEPT_MAX } from '../../../gateway/index.js';
import type { WatchedKeys } from './watched-keys.js';

const BUFFER_INITIAL = 256;

export class TransactionPart {
  /** A slot of the shard. */
  slot: Slot = 0;
  shard = 0;
  /** Whether a command of it may change something. */
  isWrite = false;
  encoded = new ByteWriter(BUFFER_INITIAL);
  /** The scripts whose text is in it. */
  readonly scripts = new Set<Script>();
  private commandsAt = 0;
  private count = 0;

  begin(shard: number, slot: Slot, watched: WatchedKeys | null): void {
    this.shard = shard;
    this.slot = slot;
    this.isWrite = false;
    this.count = 0;
    this.encoded.reset();
    beginTransaction(this.encoded, watched === null ? 0 : watched.slots.length);
    watched?.writeTo(this.encoded);
    this.commandsAt = beginNestedCommands(this.encoded);
  }

  add({ buffer, length }: ByteWriter): void {
    appendCommand(this.encoded, buffer, 0, length);
    this.count++;
    this.isWrite ||= isWriteOp(buffer[0] as number);
  }

  finish(): void {
    if (this.scripts.size > 0) this.scripts.clear();
    finishTransaction(this.encoded, 0, this.commandsAt, this.count, !this.isWrite);
  }

  shrink(): void {
    if (this.encoded.buffer.length > SCRATCH_BYTES_KEPT_MAX) this.encoded = new ByteWriter(BUFFER_INITIAL);
  }
}
