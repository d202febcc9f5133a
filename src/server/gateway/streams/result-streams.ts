/**
 * Reads long results in slices, from this node or from another one (docs/design/requests.md#long-replies). The reader
 * asks for each slice, so a result moves at its client's pace. These messages travel in `stream` frames:
 *
 *   read    u8 1 | u64 stream | u64 position
 *   slice   u8 2 | u64 stream | u64 position | u64 next position | bytes
 *   gone    u8 3 | u64 stream
 *   renew   u8 4 | u64 stream…
 *   close   u8 5 | u64 stream
 *
 * Any of them may be lost. Invariant: a node waits for at most `READS_MAX` slices from each node, so that slices can't
 * fill a link or an event loop turn.
 */
import {
  allocateBytes,
  BUFFERS,
  ByteReader,
  ByteWriter,
  copyBytes,
  EMPTY_BYTES,
  readU32,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import { beginStreamFrame, STREAM_FRAME_HEAD_BYTES } from '../../../replication/codec/index.js';
import {
  ARRAY_HEAD_BYTES,
  copyResult,
  disownResult,
  giveResult,
  heldBytesOf,
  holdResult,
  isStringTag,
  keepResult,
  KvError,
  putStreamHandle,
  readStreamHandle,
  skipHead,
  SLICED_RESULT_BYTES_MAX,
  STREAM_HANDLE_BYTES,
  Tag,
  type StreamHandle,
} from '../../../shard/protocol/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import { UNUSED_MS_MAX, type ResultSources } from './result-sources.js';

const Message = { read: 1, slice: 2, gone: 3, renew: 4, close: 5 } as const;

const READS_MAX = 4;
const RESEND_MS = 500;
const RENEW_MS = 2000;
const RENEWED_MAX = 4096;
/** The node in the handle of a stream that this node joins from several results. */
const JOINED = 0;
/** Room for a slice's last element, which usually exceeds the slice's size. */
export const SLICE_MARGIN_BYTES = 4096;

const STRING_HEAD_BYTES = 5;
/** A string that is put together is later copied in one piece, so a longer one is replaced by an error. */
const ASSEMBLED_BYTES_MAX = SLICED_RESULT_BYTES_MAX + STRING_HEAD_BYTES;
const TOO_LARGE = Uint8Array.of(Tag.error, KvError.tooLarge);

/**
 * Where a stream's slices may end: between two elements, also inside a `Tag.bytes`, or anywhere. A reader of whole elements
 * may keep them. Any other reader copies what it reads, so its slices are reused after the next `fill` or `close`.
 */
export type SliceEnds = 'elements' | 'strings' | 'anywhere';

export interface ResultStreamsDeps {
  readonly nodeId: NodeId;
  readonly sources: ResultSources;
  readonly timers: Timers;
  readonly now: () => MonoMs;
  /** Sends a frame to another node. It may be lost. */
  readonly send: (node: NodeId, frame: Uint8Array) => void;
  /** A stream fails if its node has sent no slice for this long. */
  readonly limits: { readonly requestTimeoutMs: number };
}

/** One long result. */
export class ResultStream {
  /** The unread part of the current slice. */
  readonly reader = new ByteReader(EMPTY_BYTES);
  hasFailed = false;
  /** The position of the next slice. */
  position = 0;
  /** When the next slice was last requested. -Infinity if the request is waiting for its turn, and NaN if there is none. */
  requestedMs: MonoMs = NaN;
  /** How much of a long string has yet to arrive, and that string if it is being put together. */
  private missingBytes = 0;
  private assembled: Uint8Array | null = null;
  /** Whether the bytes of `reader` have to be given back. */
  private isSliceHeld = false;

  /** `peer` is null if the reader has the whole result. */
  constructor(
    private readonly peer: Peer | null,
    readonly id: number,
    readonly onSlice: () => void,
    private readonly ends: SliceEnds = 'elements',
  ) {}

  /** The memory that the stream holds on this node. */
  get heldBytes(): number {
    return this.reader.end + (this.assembled?.length ?? 0);
  }

  /** Takes over a complete result that is being delivered. */
  takeWhole(bytes: Uint8Array, start: number, end: number): this {
    if (this.ends === 'elements') this.setSlice(keepResult(bytes, start, end));
    else this.setSlice(holdResult(bytes, start, end), true);
    return this;
  }

  /** Copies the slice at `position`. Returns false if `reader` gets nothing until the rest of a string has arrived. */
  take(slice: Uint8Array, next: number): boolean {
    const { ends, position } = this;
    const isString = ends !== 'anywhere' && this.missingBytes === 0 && isStringTag(slice[0] as number);
    const stringBytes = isString ? STRING_HEAD_BYTES + readU32(slice, 1) : 0;
    if (stringBytes > slice.length && (ends === 'elements' || slice[0] !== Tag.bytes)) {
      if (stringBytes > ASSEMBLED_BYTES_MAX) return this.take(TOO_LARGE, position + stringBytes);
      this.assembled = allocateBytes(stringBytes);
    }
    this.position = next;
    this.missingBytes ||= Math.max(slice.length, stringBytes);
    const { assembled } = this;
    assembled?.set(slice, assembled.length - this.missingBytes);
    this.missingBytes -= slice.length;
    if (assembled !== null && this.missingBytes > 0) return false;
    this.assembled = null;
    if (assembled !== null) this.setSlice(assembled);
    else if (ends === 'elements') this.setSlice(copyBytes(slice));
    else this.setSlice(copyResult(slice), true);
    return true;
  }

  private setSlice(slice: Uint8Array, isHeld = false): void {
    if (this.isSliceHeld) giveResult(this.reader.buffer);
    this.isSliceHeld = isHeld;
    this.reader.reset(slice);
  }

  /**
   * Whether `reader` has unread bytes. If not, this requests the next slice, and `onSlice` is called when it has arrived
   * or the stream has failed. Don't call it after the result's last element.
   */
  fill(): boolean {
    if (this.reader.remaining > 0) return true;
    this.setSlice(EMPTY_BYTES);
    if (!this.hasFailed && Number.isNaN(this.requestedMs)) this.peer?.request(this);
    return false;
  }

  /** Must be called, also after a failure. */
  close(): void {
    this.setSlice(EMPTY_BYTES);
    this.assembled = null;
    this.peer?.close(this);
  }

  /** Replaces `close` if nothing has been read, and the handle will be opened again or discarded. */
  detach(): void {
    this.peer?.streams.delete(this.id);
  }
}

/** The results that a `JoinedStream` is made of. See `ResultStreams.join`. */
interface Pieces {
  readonly head: Uint8Array;
  readonly collections: readonly Uint8Array[];
  /** For each result of the stream, the collection whose next result it is. */
  readonly order: readonly number[];
  readonly skippedBytes: number;
  readonly joinedMs: MonoMs;
}

/** A collection whose results come from several other collections. It holds at most one slice of each. */
class JoinedStream extends ResultStream {
  private readonly slice: ByteWriter;
  /** The position in `pieces.order`, and how many results that element still lacks. */
  private at = 0;
  private missing = 1;
  private readonly hasBegun: boolean[] = [];

  /** `inputs` read the collections of `pieces`. */
  constructor(
    private readonly pieces: Pieces,
    private readonly inputs: readonly ResultStream[],
    private readonly sliceBytes: number,
    onSlice: () => void,
  ) {
    super(null, 0, onSlice);
    this.slice = new ByteWriter(pieces.head.length);
    this.slice.bytes(pieces.head);
  }

  override get heldBytes(): number {
    return this.inputs.reduce((sum, { heldBytes }) => sum + heldBytes, this.slice.buffer.length);
  }

  override fill(): boolean {
    const { reader, slice, sliceBytes, inputs, hasBegun } = this;
    const { order, skippedBytes } = this.pieces;
    if (reader.remaining > 0) return true;
    reader.reset(EMPTY_BYTES);
    while (this.at < order.length && slice.length < sliceBytes + ARRAY_HEAD_BYTES) {
      const index = order[this.at] as number;
      const input = inputs[index] as ResultStream;
      if (!input.fill()) {
        this.hasFailed = input.hasFailed;
        return false;
      }
      const from = input.reader;
      if (hasBegun[index] !== true) {
        hasBegun[index] = true;
        from.skip(skippedBytes);
        continue;
      }
      const start = from.position;
      const count = skipHead(from);
      const isLarge = from.position - start > sliceBytes;
      if (isLarge && slice.length > 0) {
        from.position = start;
        break;
      }
      // A large element is a slice by itself, and isn't copied.
      if (isLarge) reader.reset(from.buffer.subarray(start, from.position));
      else slice.bytes(from.buffer, start, from.position);
      if (from.remaining === 0) from.reset(EMPTY_BYTES);
      if ((this.missing += count - 1) === 0) {
        this.at++;
        this.missing = 1;
      }
      if (isLarge) return true;
    }
    reader.reset(slice.view());
    slice.reset();
    return true;
  }

  override close(): void {
    super.close();
    for (const input of this.inputs) input.close();
  }
}

/** The streams from one node. */
class Peer {
  readonly streams = new Map<number, ResultStream>();
  /** The streams whose requests are in flight, and those that are waiting for their turn. */
  private readonly reading = new Set<ResultStream>();
  private readonly queued = new Set<ResultStream>();
  /** When the last slice arrived, or the node was asked for one after a break. */
  private heardMs: MonoMs = 0;
  /** When that slice was requested. The node answers in order, so it won't answer an earlier request. */
  private answeredMs: MonoMs = -Infinity;
  private renewedMs: MonoMs;

  constructor(
    private readonly deps: ResultStreamsDeps,
    private readonly send: (kind: number, ...numbers: number[]) => void,
  ) {
    this.renewedMs = deps.now();
  }

  request(stream: ResultStream): void {
    if (this.reading.size === 0) this.heardMs = this.deps.now();
    stream.requestedMs = -Infinity;
    this.queued.add(stream);
    this.sendQueued();
  }

  private sendQueued(): void {
    for (const stream of this.queued) {
      if (this.reading.size === READS_MAX) return;
      this.queued.delete(stream);
      this.reading.add(stream);
      this.sendRead(stream);
    }
  }

  private sendRead(stream: ResultStream): void {
    stream.requestedMs = this.deps.now();
    this.send(Message.read, stream.id, stream.position);
  }

  onSlice(id: number, position: number, next: number, slice: Uint8Array): void {
    const stream = this.streams.get(id);
    if (stream?.position !== position || !this.reading.has(stream)) return;
    this.heardMs = this.deps.now();
    this.answeredMs = stream.requestedMs;
    // The stream keeps its turn, so few strings are put together at a time.
    if (!stream.take(slice, next)) return this.sendRead(stream);
    this.reading.delete(stream);
    stream.requestedMs = NaN;
    this.sendQueued();
    stream.onSlice();
  }

  fail(stream: ResultStream | undefined): void {
    if (stream === undefined || !this.close(stream)) return;
    stream.hasFailed = true;
    stream.onSlice();
  }

  /** Returns false if the stream was already closed. */
  close(stream: ResultStream): boolean {
    if (!this.streams.delete(stream.id)) return false;
    this.reading.delete(stream);
    this.queued.delete(stream);
    this.send(Message.close, stream.id);
    this.sendQueued();
    return true;
  }

  poll(nowMs: MonoMs): void {
    if (this.reading.size > 0 && nowMs - this.heardMs > this.deps.limits.requestTimeoutMs)
      for (const stream of [...this.queued, ...this.reading]) this.fail(stream);
    for (const stream of this.reading) {
      const { requestedMs } = stream;
      const sinceMs = requestedMs < this.answeredMs ? requestedMs : Math.max(requestedMs, this.heardMs);
      if (nowMs - sinceMs >= RESEND_MS) this.sendRead(stream);
    }
    if (nowMs - this.renewedMs < RENEW_MS) return;
    this.renewedMs = nowMs;
    const ids = [...this.streams.keys()];
    for (let at = 0; at < ids.length; at += RENEWED_MAX)
      this.send(Message.renew, ...ids.slice(at, at + RENEWED_MAX));
  }
}

export class ResultStreams {
  private readonly peers = new Map<NodeId, Peer>();
  /** The joined streams that haven't been opened yet. */
  private readonly joined = new Map<number, Pieces>();
  private lastJoinedId = 0;

  constructor(private readonly deps: ResultStreamsDeps) {}

  /** How many bytes of a long reply a front end should encode at a time. */
  get sliceBytes(): number {
    return this.deps.sources.sliceBytes;
  }

  /** Whether the result `bytes[start, end)` must be read with `open`. */
  isLong(bytes: Uint8Array, start: number, end: number): boolean {
    return end - start > this.deps.sources.wholeBytesMax || bytes[start] === Tag.stream;
  }

  /** Takes over a long result, which is either complete or the handle of a stream. See `ResultStream.fill`. */
  open(bytes: Uint8Array, start: number, end: number, onSlice: () => void, ends?: SliceEnds): ResultStream {
    if (bytes[start] !== Tag.stream)
      return new ResultStream(null, 0, onSlice, ends).takeWhole(bytes, start, end);
    const handle = readStreamHandle(bytes, start);
    const pieces = this.takeJoined(handle);
    if (pieces === undefined) return this.openHandle(handle, onSlice, ends);
    const inputs = pieces.collections.map((each) =>
      each[0] === Tag.stream ? this.open(each, 0, each.length, onSlice) : wholeStream(each, onSlice),
    );
    return new JoinedStream(pieces, inputs, this.sliceBytes, onSlice);
  }

  /**
   * Returns the handle of a stream that only this node can read. It consists of `head`, and then of the results
   * that `order` chooses. Each collection is a handle, or a result that is held. Its results begin after
   * `skippedBytes`.
   */
  join(
    head: Uint8Array,
    collections: readonly Uint8Array[],
    order: readonly number[],
    skippedBytes = ARRAY_HEAD_BYTES,
  ): Uint8Array {
    const id = ++this.lastJoinedId;
    for (const each of [head, ...collections]) disownResult(each);
    this.joined.set(id, { head, collections, order, skippedBytes, joinedMs: this.deps.now() });
    const w = new ByteWriter(STREAM_HANDLE_BYTES);
    putStreamHandle(w, {
      node: JOINED,
      id,
      wholeBytes: collections.reduce((sum, each) => sum + heldBytesOf(each, 0, each.length), 0),
    });
    return w.view();
  }

  private takeJoined({ node, id }: StreamHandle): Pieces | undefined {
    if (node !== JOINED) return undefined;
    const pieces = this.joined.get(id);
    this.joined.delete(id);
    return pieces;
  }

  /** Drops a result that no client will read. */
  discard(bytes: Uint8Array, start: number): void {
    if (bytes[start] !== Tag.stream) return;
    const handle = readStreamHandle(bytes, start);
    const pieces = this.takeJoined(handle);
    if (pieces === undefined) this.sendNumbers(handle.node, Message.close, [handle.id]);
    else for (const each of pieces.collections) this.discard(each, 0);
  }

  openHandle({ node, id, wholeBytes }: StreamHandle, onSlice: () => void, ends?: SliceEnds): ResultStream {
    let peer = this.peers.get(node);
    if (peer === undefined) {
      peer = new Peer(this.deps, (kind, ...numbers) => this.sendNumbers(node, kind, numbers));
      this.peers.set(node, peer);
    }
    const stream = new ResultStream(peer, id, onSlice, wholeBytes > 0 ? 'anywhere' : ends);
    peer.streams.set(id, stream);
    return stream;
  }

  /** Handles the content of a `stream` frame, which is valid only during the call. Throws `ShortBytesError`. */
  onFrame(from: NodeId, bytes: Uint8Array, start: number, end: number): void {
    const { sources } = this.deps;
    const r = new ByteReader(bytes, start, end);
    const kind = r.u8();
    const id = r.u64();
    const peer = this.peers.get(from);
    if (kind === Message.read) this.sendSlice(from, id, r.u64());
    else if (kind === Message.slice) peer?.onSlice(id, r.u64(), r.u64(), r.view(r.remaining));
    else if (kind === Message.gone) peer?.fail(peer.streams.get(id));
    else if (kind === Message.close) sources.close(id);
    else if (kind === Message.renew) for (sources.renew(id); r.remaining > 0;) sources.renew(r.u64());
  }

  private sendSlice(to: NodeId, id: number, position: number): void {
    const { nodeId, sources, send } = this.deps;
    const w = new ByteWriter(this.sliceBytes + SLICE_MARGIN_BYTES, BUFFERS);
    putMessage(w, Message.slice, [id, position, 0]);
    const nextAt = w.length - 8;
    const next = sources.read(id, position, w);
    if (next <= position) this.sendNumbers(to, Message.gone, [id]);
    else {
      w.putU32(nextAt, Math.floor(next / 2 ** 32));
      w.putU32(nextAt + 4, next % 2 ** 32);
      // This node's own request has already waited for a new turn.
      if (to === nodeId) this.onFrame(to, w.buffer, STREAM_FRAME_HEAD_BYTES, w.length);
      else send(to, w.view());
    }
    BUFFERS.give(w.buffer);
  }

  private sendNumbers(to: NodeId, kind: number, numbers: readonly number[]): void {
    const { nodeId, timers, send } = this.deps;
    const w = new ByteWriter(32);
    putMessage(w, kind, numbers);
    const frame = w.view();
    if (to !== nodeId) send(to, frame);
    else timers.soon(() => this.onFrame(to, frame, STREAM_FRAME_HEAD_BYTES, frame.length));
  }

  /** Call this a few times a second. */
  poll(nowMs: MonoMs): void {
    for (const [node, peer] of this.peers) {
      peer.poll(nowMs);
      if (peer.streams.size === 0) this.peers.delete(node);
    }
    for (const [id, { joinedMs }] of this.joined)
      if (nowMs - joinedMs > UNUSED_MS_MAX) this.joined.delete(id);
  }

  stop(): void {
    for (const peer of this.peers.values()) for (const stream of peer.streams.values()) peer.fail(stream);
  }
}

function wholeStream(result: Uint8Array, onSlice: () => void): ResultStream {
  const stream = new ResultStream(null, 0, onSlice);
  stream.reader.reset(result);
  return stream;
}

function putMessage(w: ByteWriter, kind: number, numbers: readonly number[]): void {
  beginStreamFrame(w);
  w.u8(kind);
  for (const number of numbers) w.u64(number);
}
