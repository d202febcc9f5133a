/**
 * Elements of a result that are produced in slices, as the client asks for them (docs/design/requests.md#long-replies).
 * They come from one version of their collection, which shares its pages with the stored collection until that changes.
 * They need nothing else from their shard.
 */
import { ByteWriter } from '../../../foundation/base/index.js';
import { REPLY_TOO_LARGE } from '../../protocol/index.js';
import type { ElementRun, ResultStreamer } from '../result-streamer.js';
import {
  hostForReading,
  Item,
  takeCollection,
  type Collection,
  type CollectionHost,
  type Forest,
  type ValueType,
} from '../../store/index.js';
import { WorkBudget, type Pausable } from '../../compute/index.js';
import type { CommandContext, ReplyContext } from './command-context.js';

/** Appends the reply for the element with this index. */
export type PutElement<C extends Collection> = (c: ReplyContext, collection: C, index: number) => void;

/** This much of a result is written without pausing, and so without a generator. */
const SHORT_RESULT_COUNT_MAX = 128;
const SHORT_RESULT_BYTES_MAX = 16 * 1024;
/** How long it takes to keep a version of a collection. A transaction may do that for each of its commands. */
const CLONE_STEPS = 1000;

/**
 * Appends `count` elements, from the index `first` on in the direction of `step`. If they are many and the result may be
 * streamed, it leaves them to the stream instead. Returns the remaining work, if there is any.
 */
export function putOrStream<C extends Collection>(
  c: CommandContext,
  collection: C,
  count: number,
  put: PutElement<C>,
  first = 0,
  step: 1 | -1 = 1,
): Pausable<void> | undefined {
  const { out } = c;
  const { builtBytes } = c.command;
  // If the node can't keep a collection that was built for this read, it would drop it in the middle of the reply.
  const canKeep =
    !collection.isPacked && (builtBytes === 0 || c.request.streams?.canKeep(builtBytes) === true);
  const streams = canKeep ? c.request.streams : null;
  if (count > c.replyElementsMax) throw REPLY_TOO_LARGE;
  const headEnd = out.length;
  for (let position = 0; position < count; position++) {
    const isLong = count > SHORT_RESULT_COUNT_MAX || out.length - headEnd > SHORT_RESULT_BYTES_MAX;
    if (isLong || streams?.shouldOmit(headEnd, sizeOf(c, collection, count, headEnd)) === true)
      return putRest(c, streams, collection, count, byPosition(put, first, step), headEnd, position);
    put(c, collection, (first + step * position) | 0);
  }
  return undefined;
}

/**
 * Call it while a command writes a result that may be long, and before it appends `addedBytes` more.
 * @throws REPLY_TOO_LARGE
 */
export function checkReplyBytes(c: ReplyContext, addedBytes = 0): void {
  const length = c.out.length + addedBytes;
  if (length - c.command.resultAt > c.replyBytesMax && c.request.streams?.growTo(length) !== true)
    throw REPLY_TOO_LARGE;
}

/** Returns a function that takes an element's position in the result, instead of its index. */
function byPosition<C extends Collection>(put: PutElement<C>, first: number, step: number): PutElement<C> {
  return (c, collection, position) => put(c, collection, (first + step * position) | 0);
}

/** Estimates the size of `count` elements, of which some may have been written from `headEnd` on. */
function sizeOf({ out }: CommandContext, collection: Collection, count: number, headEnd: number): number {
  return Math.max((collection.charge / collection.size) * count, out.length - headEnd);
}

function* putRest<C extends Collection>(
  c: CommandContext,
  streams: ResultStreamer | null,
  collection: C,
  count: number,
  put: PutElement<C>,
  headEnd: number,
  from: number,
): Pausable<void> {
  for (let position = from; position < count; position++) {
    if (c.shouldPause()) yield;
    if (streams?.shouldOmit(headEnd, sizeOf(c, collection, count, headEnd)) === true) {
      c.out.length = headEnd;
      c.work.shortenSlice(CLONE_STEPS);
      const host = hostForReading(work, c.timestampMs);
      return streams.omit(new ClonedElements(collection, count, put, host), c.command.builtBytes);
    }
    put(c, collection, position);
  }
}

/** More than any slice uses. */
const SLICE_STEPS_MAX = 1_000_000_000;
const work = new WorkBudget();
const NO_WRITER = new ByteWriter(0);

class ClonedElements<C extends Collection> implements ElementRun, ReplyContext {
  readonly forest: Forest;
  out = NO_WRITER;
  readonly work = work;
  readonly request = { streams: null };
  readonly command = { resultAt: 0, replyElements: 0 };
  readonly replyElementsMax = Infinity;
  readonly replyBytesMax = Infinity;
  private readonly type: ValueType<C>;
  private readonly item = new Item();

  constructor(
    collection: C,
    readonly count: number,
    private readonly put: PutElement<C>,
    private readonly host: CollectionHost,
  ) {
    this.type = collection.type as ValueType<C>;
    collection.show(this.item);
    this.forest = (this.item.forest as Forest).clone();
    this.item.setForest(this.type.code, this.forest);
  }

  read(first: number, endBytes: number, out: ByteWriter): number {
    work.reset(SLICE_STEPS_MAX);
    this.out = out;
    this.command.replyElements = 0;
    const collection = takeCollection(this.type, this.host, this.item);
    let position = first;
    while (position < this.count && (position === first || (out.length < endBytes && !work.shouldPause)))
      this.put(this, collection, position++);
    collection.close();
    this.out = NO_WRITER;
    return position;
  }
}
