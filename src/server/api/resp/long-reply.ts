/** A reply that is encoded a slice at a time, as its client reads it (docs/design/requests.md#long-replies). */
import type { ByteReader, ByteWriter } from '../../../foundation/base/index.js';
import type { SliceEncoder } from '../../gateway/port.js';
import {
  SlicedEncoder,
  type Outcome,
  type RespVersion,
  type ResultEncoder,
} from '../../../shard/protocol/index.js';

export interface LongReply extends SliceEncoder {
  readonly isWritten: boolean;
  /** Valid after the first slice. */
  readonly outcome: Outcome;
  /** Appends about `bytesEnough` bytes. Adds to the encoder's counts of values and nulls. */
  writeSlice(w: ByteWriter, bytesEnough: number, encoder: ResultEncoder): void;
}

/** The reply to a single command. */
export class LongCommandReply implements LongReply {
  readonly needsResult = true;
  readonly heldBytes = 0;
  private readonly sliced: SlicedEncoder;

  constructor(
    private readonly result: ByteReader,
    version: RespVersion,
    name: string,
  ) {
    this.sliced = new SlicedEncoder(version, name);
  }

  get isWritten(): boolean {
    return this.sliced.isDone;
  }

  get outcome(): Outcome {
    return this.sliced.outcome;
  }

  writeSlice(w: ByteWriter, bytesEnough: number, encoder: ResultEncoder): void {
    this.sliced.encode(w, w.length + bytesEnough, this.result, encoder);
  }
}
