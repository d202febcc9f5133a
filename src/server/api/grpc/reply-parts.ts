/**
 * Sends a Pipeline stream's long replies in parts, as its client reads them (docs/design/requests.md#long-replies). Each
 * part of a call's reply is a `Reply` of the kind `flat`, and each part of a transaction's is a `TransactionResult`.
 *
 * Invariant: the replies are sent one after the other, so the parts of two replies never alternate.
 */
import type { ByteReader } from '../../../foundation/base/index.js';
import { WireWriter } from '../../../foundation/base/protobuf/index.js';
import { ReplyListTag, ReplyTag } from '../../../foundation/cache-codec/index.js';
import type { SliceEncoder } from '../../gateway/port.js';
import { resultsIn, ResultWalk, Tag } from '../../../shard/protocol/index.js';
import type { CommandCall } from './command-call.js';
import { UnexpectedResult } from './operation-outcome.js';
import { open, putFlatScriptReply, putSize } from './script-reply.js';
import type { ShardOperation } from './shard-operations.js';

/** Room for a part's last element, which usually exceeds the part's size. */
const PART_MARGIN_BYTES = 4096;

export abstract class ReplyInParts implements SliceEncoder {
  readonly needsResult = true;
  readonly heldBytes = 0;
  /** The number of parts so far, and the size of the result that they contain. */
  partCount = 0;
  resultBytes = 0;

  constructor(
    readonly token: number,
    protected readonly result: ByteReader,
    readonly isWrite: boolean,
  ) {}

  abstract get isComplete(): boolean;

  /** The value of `OperationResult.applied`. */
  abstract get isApplied(): boolean;

  /**
   * Encodes the next part. The result must have unread bytes. Returns null if the result belongs to another write with
   * the same sequence number.
   */
  nextPart(bytesEnough: number): Uint8Array | null {
    const reader = this.result;
    const start = reader.position;
    const part = this.encode(reader, bytesEnough);
    this.partCount++;
    this.resultBytes += reader.position - start;
    return part;
  }

  protected abstract encode(reader: ByteReader, bytesEnough: number): Uint8Array | null;
}

export class TransactionInParts extends ReplyInParts {
  readonly isApplied = true;

  constructor(
    token: number,
    result: ByteReader,
    private readonly transaction: ShardOperation,
  ) {
    super(token, result, transaction.isWrite);
  }

  get isComplete(): boolean {
    return !this.transaction.hasMoreResults;
  }

  protected encode(reader: ByteReader, bytesEnough: number): Uint8Array | null {
    try {
      if (this.partCount === 0) {
        reader.skip(1); // the array's tag
        this.transaction.beginResults(reader);
      }
      return this.transaction.nextResults(reader, bytesEnough);
    } catch (error) {
      if (error instanceof UnexpectedResult) return null;
      throw error;
    }
  }
}

export class CallInParts extends ReplyInParts {
  private readonly walk = new ResultWalk();
  private isScriptReply = false;

  constructor(
    token: number,
    result: ByteReader,
    private readonly call: CommandCall,
  ) {
    super(token, result, call.isWrite);
  }

  get isComplete(): boolean {
    return this.isScriptReply ? this.result.remaining === 0 : this.walk.isDone;
  }

  get isApplied(): boolean {
    return this.isWrite && this.call.error === null;
  }

  protected encode(reader: ByteReader, bytesEnough: number): Uint8Array {
    const w = new WireWriter(bytesEnough + PART_MARGIN_BYTES);
    if (this.partCount === 0 && reader.buffer[reader.position] === Tag.reply) {
      this.isScriptReply = true;
      reader.skip(5);
      this.call.onScriptReply(reader);
    }
    const listAt = open(w, ReplyTag.flat);
    do {
      if (this.walk.pairTag === Tag.pairs) putItem(w, ReplyTag.arraySize, 2);
      const itemAt = open(w, ReplyListTag.items);
      if (this.isScriptReply) putFlatScriptReply(w, reader);
      else this.putNext(w, reader);
      w.closeNested(itemAt);
    } while (w.length < bytesEnough && reader.remaining > 0);
    w.closeNested(listAt);
    return w.view();
  }

  private putNext(w: WireWriter, r: ByteReader): void {
    const tag = r.buffer[r.position] as number;
    if (resultsIn(tag) === 0) {
      this.call.putReply(w, r);
      return this.walk.step(tag, 0);
    }
    r.skip(1);
    const count = r.u32();
    const isMap = tag === Tag.map || tag === Tag.table;
    putSize(w, isMap ? ReplyTag.mapSize : tag === Tag.set ? ReplyTag.setSize : ReplyTag.arraySize, count);
    this.walk.step(tag, count * resultsIn(tag));
  }
}

function putItem(w: WireWriter, sizeTag: number, size: number): void {
  const itemAt = open(w, ReplyListTag.items);
  putSize(w, sizeTag, size);
  w.closeNested(itemAt);
}
