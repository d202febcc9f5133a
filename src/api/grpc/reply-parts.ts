/**
 * Sends a Pipeline stream's long replies in parts, as its client reads them (docs/decisions/0133-streamed-replies.md). Each
 * part is a `Reply` of the kind `flat`.
 *
 * Invariant: the replies are sent one after the other, so the parts of two replies never alternate.
 */
import type { ByteReader } from '../../base/index.js';
import { WireWriter } from '../../base/protobuf/index.js';
import { ReplyListTag, ReplyTag } from '../../codec/cache/index.js';
import type { ResultStream } from '../../gateway/port.js';
import { ResultWalk, resultsIn, Tag } from '../../kv/index.js';
import type { CommandCall } from './command-call.js';
import { open, putFlatScriptReply, putSize } from './script-reply.js';

/** Room for a part's last element, which usually exceeds the part's size. */
const PART_MARGIN_BYTES = 4096;

export class ReplyInParts {
  /** The number of parts so far, and the size of the result that they contain. */
  partCount = 0;
  resultBytes = 0;
  private readonly walk = new ResultWalk();
  private isScriptReply = false;

  constructor(
    readonly token: number,
    readonly call: CommandCall,
    readonly stream: ResultStream,
  ) {}

  get isComplete(): boolean {
    return this.isScriptReply ? this.stream.reader.remaining === 0 : this.walk.isDone;
  }

  /** Encodes the next part. The stream must have unread bytes. */
  nextPart(bytesEnough: number): Uint8Array {
    const { reader } = this.stream;
    const start = reader.position;
    const w = new WireWriter(bytesEnough + PART_MARGIN_BYTES);
    if (this.partCount++ === 0 && reader.buffer[start] === Tag.reply) {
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
    this.resultBytes += reader.position - start;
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
