/** What a shard and its node need from each other to stream a long result (docs/design/requests.md#long-replies). */
import type { ByteWriter } from '../../foundation/base/index.js';
import type { Forest } from '../store/index.js';

/**
 * A result that can be read in slices. The first slice is at position 0. Unless the source has `heldBytes`, a slice ends
 * between two elements, or is one piece of a long string. Each byte of such a string has one position.
 */
export interface ResultSource {
  /** The versions of collections that the source holds. */
  readonly forests: readonly Forest[];
  /** The result's size if its reader fetches all of it at once, and otherwise 0. */
  readonly heldBytes: number;
  /** Any other memory that the source holds until its client has read it. */
  readonly bufferBytes: number;
  /** Appends a slice of about `bytesEnough` bytes, and returns the position of the next one. */
  read(position: number, bytesEnough: number, out: ByteWriter): number;
  close(): void;
}

/** Takes over the long results of a node's reads. */
export interface StreamOpener {
  /** A result up to this size isn't streamed. */
  readonly wholeBytesMax: number;
  readonly sliceBytes: number;
  /** Whether the node has free memory for collections that only a source uses, and for that source's buffers. */
  canKeep(builtBytes: number, bufferBytes: number): boolean;
  /** Whether a result of this size may be buffered now. While little else is buffered, any size may. */
  hasRoomFor(bytes: number): boolean;
  /** Appends the source's handle, and returns its ID. `builtBytes` is 0 if its collections are stored ones. */
  open(source: ResultSource, out: ByteWriter, builtBytes: number): number;
  close(id: number): void;
}
