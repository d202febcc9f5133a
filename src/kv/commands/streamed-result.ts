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

/** Appends the reply for the element with this index. */
export type PutElement<C extends Collection> = (c: ReplyContext, collection: C, index: number) => void;

/** This much of a result is written without pausing, and so without a generator. */
const SHORT_RESULT_COUNT_MAX = 128;
const SHORT_RESULT_BYTES_MAX = 16 * 1024;

/**
 * Appends `count` elements, from the index `first` on in the direction of `step`. They must be the end of the command's
 * result. If they are many and the caller accepts slices, it replaces the whole result with the handle of a stream
 * instead. Returns the remaining work, if there is any.
 */
export function putOrStream<C extends Collection>(
  c: CommandContext,
  collection: C,
  count: number,
  put: PutElement<C>,
  first = 0,
  step: 1 | -1 = 1,
): Pausable<void> | undefined {
  const { out, builtBytes } = c;
  // If the node can't keep a collection that was built for this read, it would drop it in the middle of the reply.
  if (collection.isPacked || (builtBytes > 0 && c.streams?.canKeep(builtBytes) === false)) c.streams = null;
  if (c.streams === null && count > c.replyElementsMax) throw REPLY_TOO_LARGE;
  const headEnd = out.length;
  for (let position = 0; position < count; position++) {
    const isLong = count > SHORT_RESULT_COUNT_MAX || out.length - headEnd > SHORT_RESULT_BYTES_MAX;
    if (isLong || needsStream(c, collection, count))
      return putRest(c, collection, count, byPosition(put, first, step), headEnd, position);
    put(c, collection, (first + step * position) | 0);
  }
  return undefined;
}

/** Returns a function that takes an element's position in the result, instead of its index. */
function byPosition<C extends Collection>(put: PutElement<C>, first: number, step: number): PutElement<C> {
  return (c, collection, position) => put(c, collection, (first + step * position) | 0);
}

function needsStream(
  { streams, out, resultAt, wholeBytesMax }: CommandContext,
  collection: Collection,
  count: number,
): boolean {
  if (streams === null) return false;
  const bytes = Math.max((collection.charge / collection.size) * count, out.length - resultAt);
  return bytes > Math.min(wholeBytesMax, streams.wholeBytesMax);
}

function* putRest<C extends Collection>(
  c: CommandContext,
  collection: C,
  count: number,
  put: PutElement<C>,
  headEnd: number,
  from: number,
): Pausable<void> {
  const { out, resultAt } = c;
  for (let position = from; position < count; position++) {
    if (c.shouldPause()) yield;
    if (needsStream(c, collection, count)) {
      const source = new StreamedResult(copyBytes(out.buffer, resultAt, headEnd), collection, count, put);
      out.length = resultAt;
      return c.streams?.open(source, out, c.builtBytes);
    }
    put(c, collection, position);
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
