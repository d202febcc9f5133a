/** A reply that is encoded a slice at a time, as its client reads it (docs/decisions/0133-streamed-replies.md). */
import type { ByteWriter } from '../../base/index.js';
import type { ResultStream } from '../../gateway/port.js';
import { SlicedEncoder, type Outcome, type RespVersion, type ResultEncoder } from '../../protocol/index.js';

/** `waiting` means that the next slice hasn't arrived, and `failed` that it never will. */
export type LongReplyState = 'ready' | 'waiting' | 'failed';

export interface LongReply {
  /** The memory that the reply holds until it is complete. */
  readonly heldBytes: number;
  readonly isComplete: boolean;
  /** Valid after the first slice. */
  readonly outcome: Outcome;
  /** Call this before each slice. It requests the slice if necessary. */
  prepare(): LongReplyState;
  /** Appends about `bytesEnough` bytes. Adds to the encoder's counts of values and nulls. */
  writeSlice(w: ByteWriter, bytesEnough: number, encoder: ResultEncoder): void;
  close(): void;
}

/** The reply to a single command. */
export class LongCommandReply implements LongReply {
  private readonly sliced: SlicedEncoder;

  constructor(
    private readonly stream: ResultStream,
    version: RespVersion,
    name: string,
  ) {
    this.sliced = new SlicedEncoder(version, name);
  }

  get heldBytes(): number {
    return this.stream.heldBytes;
  }

  get isComplete(): boolean {
    return this.sliced.isDone;
  }

  get outcome(): Outcome {
    return this.sliced.outcome;
  }

  prepare(): LongReplyState {
    if (this.stream.fill()) return 'ready';
    return this.stream.hasFailed ? 'failed' : 'waiting';
  }

  writeSlice(w: ByteWriter, bytesEnough: number, encoder: ResultEncoder): void {
    this.sliced.encode(w, w.length + bytesEnough, this.stream.reader, encoder);
  }

  close(): void {
    this.stream.close();
  }
}
