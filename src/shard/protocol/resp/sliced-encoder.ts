/** Encodes one long result as a RESP reply, a slice at a time. */
import type { ByteReader, ByteWriter } from '../../../foundation/base/index.js';
import { Outcome, ResultWalk, resultsIn, Tag } from '../result.js';
import {
  writeArray,
  writeAsResp2,
  writeBulkHeader,
  writeCollectionHeader,
  writeLineEnd,
  hasNestedPairs,
  isErrorReply,
  type RespVersion,
  type ResultEncoder,
} from './reply-writer.js';

export class SlicedEncoder {
  outcome: Outcome = Outcome.ok;
  private readonly walk = new ResultWalk();
  /** How many bytes have yet to be copied unchanged, and whether they are a string that still needs its line end. */
  private rawBytes = 0;
  private needsLineEnd = false;
  /** How many bytes of a script's reply have yet to be converted to RESP2. */
  private scriptBytes = 0;
  private isAtStart = true;

  /** `name` is the command's name, for error messages. */
  constructor(
    private readonly version: RespVersion,
    private readonly name: string,
  ) {}

  get isDone(): boolean {
    return this.walk.isDone && this.rawBytes === 0 && this.scriptBytes === 0;
  }

  /**
   * Continues until `w` has about `endBytes` bytes, the result is complete, or the reader is empty. The reader may end
   * between any two elements, or inside a string. Adds to the encoder's counts of values and nulls.
   */
  encode(w: ByteWriter, endBytes: number, reader: ByteReader, encoder: ResultEncoder): void {
    while (w.length < endBytes && reader.remaining > 0 && !this.isDone) {
      if (this.rawBytes > 0)
        this.copy(w, Math.min(this.rawBytes, endBytes - w.length, reader.remaining), reader);
      else if (this.scriptBytes > 0) this.convertScriptReply(w, endBytes - w.length, reader);
      else this.encodeNext(w, reader, encoder);
    }
  }

  private copy(w: ByteWriter, count: number, reader: ByteReader): void {
    w.bytes(reader.buffer, reader.position, reader.position + count);
    reader.skip(count);
    this.rawBytes -= count;
    if (this.rawBytes > 0 || !this.needsLineEnd) return;
    this.needsLineEnd = false;
    writeLineEnd(w);
  }

  private convertScriptReply(w: ByteWriter, bytesEnough: number, reader: ByteReader): void {
    const { buffer, position } = reader;
    const end = position + this.scriptBytes;
    const { convertedTo, unchangedTo } = writeAsResp2(w, buffer, position, end, position + bytesEnough);
    reader.skip(convertedTo - position);
    this.rawBytes = unchangedTo - convertedTo;
    this.scriptBytes = end - unchangedTo;
  }

  private encodeNext(w: ByteWriter, reader: ByteReader, encoder: ResultEncoder): void {
    const { walk, version, isAtStart } = this;
    this.isAtStart = false;
    if (hasNestedPairs(walk.pairTag, version)) writeArray(w, 2);
    const tag = reader.buffer[reader.position] as number;
    const resultsPerItem = resultsIn(tag);
    if (tag !== Tag.bytes && tag !== Tag.reply && resultsPerItem === 0) {
      const outcome = encoder.encodeOne(w, reader, version, this.name);
      if (isAtStart) this.outcome = outcome;
      return walk.step(tag, 0);
    }
    reader.skip(1);
    const count = reader.u32();
    walk.step(tag, count * resultsPerItem);
    if (resultsPerItem > 0) return writeCollectionHeader(w, tag, count, version);
    if (tag === Tag.bytes) {
      encoder.values++;
      writeBulkHeader(w, count);
      this.rawBytes = count;
      this.needsLineEnd = true;
      if (count === 0) this.copy(w, 0, reader);
      return;
    }
    if (isAtStart && isErrorReply(reader.buffer, reader.position)) this.outcome = Outcome.error;
    if (version === 3) this.rawBytes = count;
    else this.scriptBytes = count;
  }
}
