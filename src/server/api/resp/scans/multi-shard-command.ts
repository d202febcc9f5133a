import type { ByteReader, ByteWriter, Slot } from '../../../../foundation/base/index.js';
import type { Outcome, RespVersion, ResultEncoder } from '../../../../shard/protocol/index.js';
import type { LongReply } from '../long-reply.js';

/**
 * A command whose reply combines multiple results: a scan (multi-shard-scan.ts), or a transaction. The command has
 * numbered parts, each of which gets its own results.
 */
export interface MultiShardCommand {
  /** The command's position in the order of replies. */
  readonly sequence: number;
  /** The size of the results that are buffered until the reply is written. */
  readonly keptBytes: number;
  /** Whether all results have arrived. */
  readonly isComplete: boolean;
  /**
   * Reads a part's result from the reader. Returns true if the part has another query to send. At most `bytesMax` bytes
   * are buffered for the reply.
   */
  takeResult(part: number, reader: ByteReader, bytesMax: number): boolean;
  /** Appends the reply of a complete command. If the command failed, the reason is stored in `encoder`. */
  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome;
  /** Replaces `encode` unless it returns null. */
  longReply?(version: RespVersion): LongReply | null;
}

/**
 * A command in which each part sends a series of queries, one at a time. Such a part is called a cursor, and the
 * cursors run in parallel. The connection's later commands wait for this command's reply.
 */
export interface QueryingCommand extends MultiShardCommand {
  // These two are set when the command starts.
  sequence: number;
  database: number;
  readonly cursorCount: number;
  /** Returns the variant for use in a transaction, where each cursor has only one query. */
  inOneStep(): QueryingCommand;
  /** Encodes a cursor's next query, and returns a slot of the target shard. */
  encodeQuery(cursor: number, w: ByteWriter): Slot;
  /**
   * For a command whose pages may be too long to take at once. Takes one key of a page, which `takeResult` later gets
   * without its keys. If `isLimited`, the command fails once its keys exceed the node's memory for clients.
   */
  takeKeyAhead?(bytes: Uint8Array, start: number, end: number, isLimited: boolean): void;
  /** Whether the next queries may be sent now. If not, `retry` is called when it is worth asking again. */
  mayQuery?(retry: () => void): boolean;
  /** Called when the command is complete, or its connection is closed. */
  close?(): void;
}

/** A command whose parts are all sent at once. */
export interface PartedCommand extends MultiShardCommand {
  /** The number of the next part to be submitted. */
  nextPart(): number;
}
