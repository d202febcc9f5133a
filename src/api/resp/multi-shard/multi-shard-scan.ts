/**
 * The base of commands that send one query after the other until their reply is complete: SCAN, KEYS, RANDOMKEY.
 *
 * A scan has one or more cursors, which read different shards at the same time. A cursor has one query under way; the
 * next one is sent in the next turn of the event loop, so that the commands of other clients come in between. All
 * queries are reads. When one fails, the scan has failed, and the results of the others are dropped.
 */
import {
  assert,
  reasonFromNumber,
  type ByteReader,
  type ByteWriter,
  type ErrorReason,
  type Slot,
} from '../../../base/index.js';
import {
  failureText,
  kvErrorText,
  Outcome,
  outcomeOf,
  Tag,
  writeError,
  type RespVersion,
  type ResultEncoder,
} from '../../../kv/index.js';
import type { MultiShardCommand } from './multi-shard-command.js';

export abstract class MultiShardScan implements MultiShardCommand {
  // These are set when the scan begins.
  sequence = -1;
  database = 0;
  /** Cursors that are not at their end. */
  private activeCursors: number;
  private failure: ErrorReason | null = null;
  private detail = '';
  /** Text of the error that ended the command; '' for none. */
  private refusal = '';

  constructor(readonly cursorCount: number) {
    assert(cursorCount > 0, 'a scan without a cursor');
    this.activeCursors = cursorCount;
  }

  get isComplete(): boolean {
    return this.activeCursors === 0;
  }

  abstract get keptBytes(): number;

  /** This scan for a transaction, where each cursor has only one query: with a cursor for every shard, if it reads them all. */
  inOneStep(): MultiShardScan {
    return this;
  }

  /** Writes the next query of a cursor (kv/encoding/command-encoding.ts). Returns a slot of the shard that it is for. */
  abstract encodeQuery(cursor: number, w: ByteWriter): Slot;

  /** Takes the result of the query. Returns true when the cursor sends another one. */
  protected abstract takeAnswer(cursor: number, reader: ByteReader, bytesMax: number): boolean;

  /** The state machine refused the query. Returns true when the cursor sends another one. */
  protected abstract takeRefusal(cursor: number, error: number): boolean;

  /** Appends the reply of a scan that did not fail. */
  protected abstract writeReply(w: ByteWriter, version: RespVersion): void;

  /** Drops what was found, since the reply will be an error. */
  protected abstract drop(): void;

  takeResult(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    assert(this.activeCursors > 0, `a result for cursor ${cursor} of a complete scan`);
    const goesOn = this.takeAny(cursor, reader, bytesMax);
    if (!goesOn) this.activeCursors--;
    return goesOn;
  }

  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome {
    assert(this.isComplete, `${this.activeCursors} cursors of ${name} are not at their end`);
    encoder.values = encoder.nulls = 0;
    if (this.failure !== null) {
      encoder.reason = this.failure;
      writeError(w, failureText(this.failure, this.detail));
      return outcomeOf(this.failure);
    }
    if (this.refusal !== '') {
      writeError(w, this.refusal);
      return Outcome.error;
    }
    this.writeReply(w, version);
    return Outcome.ok;
  }

  /** Ends the scan with this error. */
  protected refuse(text: string): false {
    if (this.refusal === '') this.refusal = text;
    this.drop();
    return false;
  }

  /** Ends the scan with an error of the state machine. */
  protected refuseAs(error: number): false {
    return this.refuse(kvErrorText(error, ''));
  }

  private takeAny(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    const tag = reader.u8();
    if (tag === Tag.failed) return this.fail(reader);
    if (this.failure !== null || this.refusal !== '') return false;
    if (tag === Tag.error) return this.takeRefusal(cursor, reader.u8());
    reader.position--;
    return this.takeAnswer(cursor, reader, bytesMax);
  }

  private fail(reader: ByteReader): false {
    if (this.failure !== null) return false;
    this.failure = reasonFromNumber(reader.u8());
    this.detail = reader.string16();
    this.drop();
    return false;
  }
}
