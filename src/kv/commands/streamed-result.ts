/**
 * A read whose result is produced in slices, as its client asks for them (docs/decisions/0133-streamed-replies.md). It
 * holds one version of its collection, which shares its pages with the stored collection until that changes. It needs
 * nothing else from its shard.
 */
import { ByteWriter, copyBytes } from '../../base/index.js';
import { REPLY_TOO_LARGE, type ResultSource } from '../encoding/result.js';
import { Item } from '../table/item.js';
import type { Forest } from '../table/tree.js';
import { takeCollection, type Collection, type ValueType } from '../types/collection.js';
import { hostForReading } from '../types/kept-collections.js';
import { WorkBudget, type Pausable } from '../work-budget.js';
import type { CommandContext, ReplyContext } from './command-context.js';

/** Appends the reply for the element at this position of the result. */
export type PutElement<C extends Collection> = (c: ReplyContext, collection: C, position: number) => void;

/**
 * Appends `count` elements, which must be the end of the command's result. If they are many and the caller accepts
 * slices, it replaces the whole result with the handle of a stream instead.
 */
export function* putOrStream<C extends Collection>(
  c: CommandContext,
  collection: C,
  count: number,
  put: PutElement<C>,
): Pausable<void> {
  const { out, resultAt, builtBytes } = c;
  // If the node can't keep a collection that was built for this read, it would drop it in the middle of the reply.
  const isWhole = collection.isPacked || (builtBytes > 0 && c.streams?.canKeep(builtBytes) === false);
  const streams = isWhole ? null : c.streams;
  if (streams === null && count > c.replyElementsMax) throw REPLY_TOO_LARGE;
  const headEnd = out.length;
  const expectedBytes = count === 0 ? 0 : (collection.charge / collection.size) * count;
  for (let position = 0; position < count; position++) {
    if (streams !== null && Math.max(expectedBytes, out.length - resultAt) > streams.wholeBytesMax) {
      const source = new StreamedResult(copyBytes(out.buffer, resultAt, headEnd), collection, count, put);
      out.length = resultAt;
      return streams.open(source, out, builtBytes);
    }
    put(c, collection, position);
    if (c.shouldPause()) yield;
  }
}

/** More than any slice uses. */
const SLICE_STEPS_MAX = 1_000_000_000;
const work = new WorkBudget();
const HOST = hostForReading(work);
const NO_WRITER = new ByteWriter(0);

class StreamedResult<C extends Collection> implements ResultSource, ReplyContext {
  readonly forest: Forest;
  readonly heldBytes = 0;
  out = NO_WRITER;
  readonly work = work;
  readonly resultAt = 0;
  replyElements = 0;
  readonly replyElementsMax = Infinity;
  readonly replyBytesMax = Infinity;
  readonly popBytesMax = Infinity;
  private readonly type: ValueType<C>;
  private readonly item = new Item();

  /** `head` is the part of the result before the elements. */
  constructor(
    private readonly head: Uint8Array,
    collection: C,
    private readonly count: number,
    private readonly put: PutElement<C>,
  ) {
    this.type = collection.type as ValueType<C>;
    collection.show(this.item);
    this.forest = (this.item.forest as Forest).clone();
    this.item.setForest(this.type.code, this.forest);
  }

  read(first: number, bytesEnough: number, out: ByteWriter): number {
    const endBytes = out.length + bytesEnough;
    if (first === 0) out.bytes(this.head);
    work.reset(SLICE_STEPS_MAX);
    this.out = out;
    this.replyElements = 0;
    const collection = takeCollection(this.type, HOST, this.item);
    let position = first;
    while (position < this.count && (position === first || (out.length < endBytes && !work.shouldPause)))
      this.put(this, collection, position++);
    collection.close();
    this.out = NO_WRITER;
    return position;
  }

  close(): void {
    this.forest.release();
  }
}
