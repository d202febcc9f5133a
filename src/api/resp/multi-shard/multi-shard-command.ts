import type { ByteReader, ByteWriter, Slot } from '../../../base/index.js';
import type { Outcome } from '../../../kv/index.js';
import { type RespVersion, type ResultEncoder } from '../../../kv/index.js';

/**
 * A command whose reply is made of several results: from several shards (scatter-gather.ts) or one after the other
 * (multi-shard-scan.ts).
 */
export interface MultiShardCommand {
  /** Its place in the order of replies. */
  readonly sequence: number;
  /** Bytes of results that are kept until the reply is written. */
  readonly keptBytes: number;
  /** Whether all results are there. */
  readonly isComplete: boolean;
  /**
   * Takes the result of a part, which begins at the reader. Returns true when the part sends another query. More than
   * `bytesMax` is not kept for the reply.
   */
  takeResult(part: number, reader: ByteReader, bytesMax: number): boolean;
  /** Appends the reply of a complete command. After a failure the reason is in the encoder. */
  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome;
}

/** One that sends a query at a time for each of its cursors. The connection's later commands wait for its reply. */
export interface QueryingCommand extends MultiShardCommand {
  // These two are set when it begins.
  sequence: number;
  database: number;
  readonly cursorCount: number;
  /** The same command for a transaction, where each cursor has only one query. */
  inOneStep(): QueryingCommand;
  /** Writes the next query of a cursor, and returns a slot of the shard that it is for. */
  encodeQuery(cursor: number, w: ByteWriter): Slot;
}

/** One whose parts are all sent at once. */
export interface PartedCommand extends MultiShardCommand {
  /** The number of the next part to be submitted. */
  nextPart(): number;
}
