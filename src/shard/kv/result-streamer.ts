/**
 * Turns the long result of a read into a stream (docs/design/requests.md#long-replies). The read writes its result as
 * usual, but may leave out runs of elements, which are produced later from a clone of their collection. At the end, the
 * bytes that it has written and those runs become one source, and a handle replaces the result.
 *
 * Only the replica that serves a read has a streamer, so nothing here has to be deterministic.
 */
import { ByteReader, ByteWriter, copyBytes } from '../../foundation/base/index.js';
import { isStringTag, skipHead } from '../protocol/index.js';
import type { ResultSource, StreamOpener } from './result-source.js';
import { shouldPauseAfter } from './long-values.js';
import type { Forest } from '../store/index.js';
import type { Pausable, WorkBudget } from '../compute/index.js';

/** The limit on the bytes that a read writes. Their buffer may be twice as large. */
export const BUFFERED_RESULT_BYTES_MAX = 1024 * 1024 * 1024;
/** The bytes are copied when their buffer grows, and again at the end. */
const BUFFER_COPIES = 2;
/** The memory that a run needs. A shorter run is written instead. */
const RUN_BYTES = 1024;
/** A request's runs are released in one event loop turn. Its further elements are written instead. */
export const RUNS_MAX = 32_768;
/** Each handle costs its reader round trips, so a result below this fraction of a slice is written instead. */
const HANDLE_SLICE_SHARE = 1 / 8;
/** The streams of one request are opened and closed in one event loop turn. Half of them are reserved for long results. */
const HANDLES_MAX = 8192;
/** Opening a run takes time, however short its elements are. */
const SLICE_SEGMENTS_MAX = 4096;

/** The node has no memory for the bytes of a streamed result. The read may be retried. */
export class ClientMemoryFullError extends Error {
  override readonly name = 'ClientMemoryFullError';
}

/** Consecutive elements of one version of a collection. */
export interface ElementRun {
  readonly forest: Forest;
  readonly count: number;
  /** Appends at least one element, until `out` has about `endBytes` bytes. Returns the position of the next one. */
  read(first: number, endBytes: number, out: ByteWriter): number;
}

interface OmittedRun {
  /** Where the elements belong in the output. */
  readonly at: number;
  readonly run: ElementRun;
  readonly builtBytes: number;
}

export class ResultStreamer {
  /** The streams that the request has opened, and where its output has their handles. */
  readonly handles: { readonly id: number; readonly at: number }[] = [];
  /** A part of a cross-shard read should stream what would be written beyond this position. */
  wholeEnd = Infinity;
  /** The number of shards that take part in the read. */
  shardCount = 1;
  private out = new ByteWriter(0);
  /** Where the current result begins in `out`. */
  private start = 0;
  private readonly runs: OmittedRun[] = [];
  /** The runs of the whole request, including those in its streams. */
  private runCount = 0;
  /** The size of the collections that only `runs` use. */
  private builtBytes = 0;
  /** The memory of `runs`, apart from their collections. During `finish`, it includes the written bytes. */
  private bufferBytes = 0;
  private isTooLongForWhole = false;

  constructor(private readonly opener: StreamOpener) {}

  /** A result up to this size isn't streamed. */
  get wholeBytesMax(): number {
    return this.opener.wholeBytesMax;
  }

  get memoryBytes(): number {
    return this.builtBytes + this.bufferBytes;
  }

  /** Whether the result is incomplete or too long, unless `finish` is called. */
  get isNeeded(): boolean {
    return this.runs.length > 0 || this.isTooLongForWhole;
  }

  /** The previous request's streams now belong to its caller. */
  beginRequest(): void {
    if (this.handles.length > 0) this.handles.length = 0;
    this.wholeEnd = Infinity;
    this.shardCount = 1;
    this.runCount = 0;
  }

  /** Begins a result at the end of `out`. Returns null if it can't be streamed. */
  begin(out: ByteWriter): this | null {
    this.out = out;
    this.start = out.length;
    this.builtBytes = this.bufferBytes = 0;
    this.isTooLongForWhole = false;
    if (this.handles.length >= HANDLES_MAX / 2) this.wholeEnd = Infinity;
    return this.handles.length < HANDLES_MAX ? this : null;
  }

  /** Whether the node has memory for one more collection that only this result uses. */
  canKeep(builtBytes: number): boolean {
    return this.opener.canKeep(this.builtBytes + builtBytes, this.bufferBytes);
  }

  /** Whether elements of this size should be left out, instead of being written at the position `at`. */
  shouldOmit(at: number, bytes: number): boolean {
    const { wholeBytesMax } = this.opener;
    if (this.runCount === RUNS_MAX) return false;
    if (bytes > wholeBytesMax) return true;
    return bytes > RUN_BYTES && at + bytes > Math.min(this.wholeEnd, this.start + wholeBytesMax);
  }

  /** Takes over a run that belongs at the end of the output. `builtBytes` is 0 if its collection is a stored one. */
  omit(run: ElementRun, builtBytes: number): void {
    this.runs.push({ at: this.out.length, run, builtBytes });
    this.runCount++;
    this.builtBytes += builtBytes;
    this.bufferBytes += RUN_BYTES;
  }

  /** Counts other memory that a run needs. */
  countBuffer(bytes: number): void {
    this.bufferBytes += bytes;
  }

  /** Whether the output may grow to this length, although the result exceeds its limit. If so, it will be streamed. */
  growTo(length: number): boolean {
    const bytes = length - this.start;
    const fits =
      bytes <= BUFFERED_RESULT_BYTES_MAX &&
      this.opener.canKeep(this.builtBytes, this.bufferBytes + BUFFER_COPIES * bytes);
    this.isTooLongForWhole ||= fits;
    return fits;
  }

  /** Whether a part of a cross-shard read may return this many bytes whole, although they exceed its limit. */
  mayReturnPart(bytes: number): boolean {
    const copies = Math.max(BUFFER_COPIES, this.shardCount);
    return bytes <= BUFFERED_RESULT_BYTES_MAX && this.opener.canKeep(0, copies * bytes);
  }

  /** Has a complete result streamed if it ends beyond `wholeEnd`, and the node has memory for it. */
  streamIfBeyondShare(): void {
    const { length } = this.out;
    if (length > this.wholeEnd && length - this.start > HANDLE_SLICE_SHARE * this.opener.sliceBytes)
      this.growTo(length);
  }

  /** Call it when an error has replaced the output from this position on. */
  dropFrom(position: number): void {
    const { runs } = this;
    while ((runs.at(-1)?.at ?? -1) > position) {
      const { run, builtBytes } = runs.pop() as OmittedRun;
      this.builtBytes -= builtBytes;
      run.forest.release();
    }
    if (position <= this.start) this.isTooLongForWhole = false;
  }

  /** Releases everything that the request has kept or opened, because nobody will get its result. */
  discard(): void {
    this.dropFrom(-1);
    this.builtBytes = this.bufferBytes = 0;
    for (const { id } of this.handles.splice(0)) this.opener.close(id);
  }

  /**
   * Replaces the result with the handle of a stream.
   * @throws ClientMemoryFullError
   */
  *finish(work: WorkBudget): Pausable<void> {
    const { opener, out, start, runs } = this;
    const { sliceBytes } = opener;
    const written = new ByteReader(out.buffer, start, out.length);
    this.bufferBytes += written.remaining;
    if (this.bufferBytes > opener.wholeBytesMax && !opener.hasRoomFor(this.bufferBytes))
      throw new ClientMemoryFullError('the memory for clients is full');
    out.length = start;
    const segments: Segment[] = [];
    for (let i = 0; i <= runs.length; i++) {
      const omitted = runs[i];
      for (const end = omitted?.at ?? written.end; written.position < end;) {
        const bytes = takeElements(written, end, sliceBytes);
        const isPiece = bytes.length > sliceBytes && isStringTag(bytes[0] as number);
        const step = isPiece ? sliceBytes : bytes.length;
        for (let at = 0; at < bytes.length; at += step) {
          segments.push({ bytes: copyBytes(bytes, at, Math.min(bytes.length, at + step)), isPiece });
          if (shouldPauseAfter(work, RUN_BYTES + step)) yield;
        }
      }
      if (omitted !== undefined) segments.push(omitted.run);
    }
    const forests = runs.splice(0).map(({ run }) => run.forest);
    const source = new SegmentSource(segments, forests, this.bufferBytes);
    this.handles.push({ id: opener.open(source, out, this.builtBytes), at: start });
    this.begin(out);
  }
}

/** Returns the next elements before `end` that fit into `bytesMax` together, but at least one. */
function takeElements(reader: ByteReader, end: number, bytesMax: number): Uint8Array {
  const start = reader.position;
  skipHead(reader);
  let fittingEnd = reader.position;
  while (fittingEnd < end) {
    skipHead(reader);
    if (reader.position - start > bytesMax) break;
    fittingEnd = reader.position;
  }
  reader.position = fittingEnd;
  return reader.buffer.subarray(start, fittingEnd);
}

/** Whole elements that fit into a slice, or a piece of a longer string. */
interface WrittenBytes {
  readonly bytes: Uint8Array;
  readonly isPiece: boolean;
}

type Segment = WrittenBytes | ElementRun;

/** Each written byte and each element of a run has one position. */
class SegmentSource implements ResultSource {
  readonly heldBytes = 0;
  /** The first position of each segment, and the position after the last one. */
  private readonly starts = [0];

  constructor(
    private readonly segments: readonly Segment[],
    readonly forests: readonly Forest[],
    readonly bufferBytes: number,
  ) {
    let end = 0;
    for (const each of segments) this.starts.push((end += 'bytes' in each ? each.bytes.length : each.count));
  }

  read(first: number, bytesEnough: number, out: ByteWriter): number {
    const { segments, starts } = this;
    const endBytes = out.length + bytesEnough;
    let position = first;
    const from = this.indexAt(first);
    const to = Math.min(segments.length, from + SLICE_SEGMENTS_MAX);
    for (let i = from; i < to && out.length < endBytes; i++) {
      const [segment, start, end] = [segments[i] as Segment, starts[i] as number, starts[i + 1] as number];
      if ('bytes' in segment) {
        const { bytes, isPiece } = segment;
        if (position > first && (isPiece || out.length + bytes.length > endBytes)) break;
        out.bytes(bytes);
        position = end;
        if (isPiece) break;
      } else if ((position = start + segment.read(position - start, endBytes, out)) < end) break;
    }
    return position;
  }

  /** The index of the segment that has this position, or the number of segments. */
  private indexAt(position: number): number {
    let [low, high] = [0, this.segments.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.starts[middle + 1] as number) <= position) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  close(): void {
    for (const forest of this.forests) forest.release();
  }
}
