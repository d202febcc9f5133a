/**
 * Divides the byte stream of a peer connection into frames. The stream consists of pieces:
 *
 *   u32 length of the payload | u8 kind | u32 CRC-32 of the payload, seeded with the kind | payload
 *
 * A frame is one `whole` piece. Above 256 KiB it is a `first` piece (u32 total length, then bytes) followed by `more`
 * pieces until the total is reached. Small whole frames may come between the pieces of a large one; the sender does
 * this only where order doesn't matter. Only one large frame is sent at a time. Frames of the forward channel share the
 * raft channel's connection, and have `wholeForward` and `firstForward` instead.
 *
 * `FrameParser` gets bytes as they arrive. Garbage, an oversized length, an unknown kind or a wrong CRC throws
 * `MalformedFrame`, after which the connection can't be used any more.
 */
import { readU32, Scratch } from '../../base/index.js';
import { COPIED_FRAME_BYTES_MAX, type Crc32 } from '../../ports/index.js';
import { HANDSHAKE_BYTES_MAX } from './handshake.js';
import { MalformedFrame } from '../malformed.js';

/** Numbers are sent on the wire, and must never be reused. None is 0, so that a run of zeros is no keep-alive. */
export const PieceKind = {
  keepAlive: 1,
  hello: 2,
  welcome: 3,
  whole: 4,
  first: 5,
  more: 6,
  wholeForward: 7,
  firstForward: 8,
} as const;
export type PieceKind = (typeof PieceKind)[keyof typeof PieceKind];

export const PIECE_HEADER_BYTES = 9;
/** Larger frames are divided. At 1 Gbit/s a piece takes 2 ms, at 10 Mbit/s 0.2 s, well below an election time-out. */
export const PIECE_BYTES_MAX = 256 * 1024;
/** Default limit for a frame: the largest command (64 MiB) and its headers. */
export const FRAME_BYTES_MAX = 80 * 1024 * 1024;
const TOTAL_BYTES = 4;

/** Writes a piece at `at`; returns the position after it. Doesn't change `source`. */
export function putPiece(
  target: Uint8Array,
  at: number,
  kind: PieceKind,
  source: Uint8Array,
  crc32: Crc32,
): number {
  const start = at + PIECE_HEADER_BYTES;
  target.set(source, start);
  putHeader(target, at, kind, source.length, crc32(source, kind));
  return start + source.length;
}

/** Number of bytes of a frame in the stream. */
export function framedBytes(frameBytes: number): number {
  if (frameBytes <= PIECE_BYTES_MAX) return PIECE_HEADER_BYTES + frameBytes;
  const payload = frameBytes + TOTAL_BYTES;
  return payload + PIECE_HEADER_BYTES * Math.ceil(payload / PIECE_BYTES_MAX);
}

/** Divides a frame into pieces, one at a time and without copying it. The frame consists of `head` and `body`. */
export class FrameCutter {
  readonly frameBytes: number;
  private takenBytes = 0;

  constructor(
    private readonly head: Uint8Array,
    private readonly body: Uint8Array,
    private readonly crc32: Crc32,
    readonly isForward = false,
  ) {
    this.frameBytes = head.length + body.length;
  }

  get isDone(): boolean {
    return this.takenBytes === this.frameBytes;
  }

  /** The next piece: its header, and then views of the frame. */
  next(): Uint8Array[] {
    const { head, body, frameBytes, takenBytes: from, crc32 } = this;
    const isWhole = frameBytes <= PIECE_BYTES_MAX;
    let kind: PieceKind = PieceKind.more;
    if (isWhole) kind = this.isForward ? PieceKind.wholeForward : PieceKind.whole;
    else if (from === 0) kind = this.isForward ? PieceKind.firstForward : PieceKind.first;
    const prefixBytes = !isWhole && from === 0 ? TOTAL_BYTES : 0;
    const to = Math.min(frameBytes, from + PIECE_BYTES_MAX - prefixBytes);
    const header = new Uint8Array(PIECE_HEADER_BYTES + prefixBytes);
    if (prefixBytes > 0) putU32(header, PIECE_HEADER_BYTES, frameBytes);
    const views = [
      head.subarray(from, to),
      body.subarray(Math.max(0, from - head.length), Math.max(0, to - head.length)),
    ].filter((view) => view.length > 0);
    let crc = crc32(header.subarray(PIECE_HEADER_BYTES), kind);
    for (const view of views) crc = crc32(view, crc);
    putHeader(header, 0, kind, prefixBytes + to - from, crc);
    this.takenBytes = to;
    return [header, ...views];
  }
}

export interface FrameSink {
  /** A piece of any kind arrived, which shows that the sender is alive. Called before `onFrame`. */
  onPiece(): void;
  /**
   * A complete frame, hello or welcome arrived; it is a view, valid during the call. Return false to stop the parser
   * for good.
   */
  onFrame(kind: PieceKind, frame: Uint8Array): boolean;
}

export class FrameParser {
  /** Bytes of an incomplete piece; grows up to one piece. */
  private pending = new Uint8Array(0);
  private pendingBytes = 0;
  /** The large frame that is being assembled, or null. */
  private large: Uint8Array | null = null;
  /** Larger frames are assembled in a buffer of their own, which the receiver may keep. */
  private readonly scratch = new Scratch(COPIED_FRAME_BYTES_MAX);
  private largeBytes = 0;
  private largeKind: PieceKind = PieceKind.whole;
  private stopped = false;
  /** False until the handshake is over: only hello and welcome are accepted, with a short limit. */
  private open = false;

  constructor(
    private readonly crc32: Crc32,
    private readonly sink: FrameSink,
    private readonly frameBytesMax = FRAME_BYTES_MAX,
  ) {}

  /** The handshake is over: from now on frames are accepted, and handshakes are not. */
  onAccepted(): void {
    this.open = true;
  }

  /** Takes the next bytes of the stream, and doesn't keep them. Throws `MalformedFrame`. */
  push(bytes: Uint8Array): void {
    let at = 0;
    while (this.pendingBytes > 0 && at < bytes.length && !this.stopped) at += this.complete(bytes, at);
    while (!this.stopped && at < bytes.length) {
      const size = this.pieceBytes(bytes, at, bytes.length);
      if (size === 0 || at + size > bytes.length) {
        this.keep(bytes, at, bytes.length, size);
        return;
      }
      this.piece(bytes, at, at + size);
      at += size;
    }
  }

  /** Appends to the incomplete piece what it lacks; returns the number of bytes taken. */
  private complete(bytes: Uint8Array, at: number): number {
    const known = this.pieceBytes(this.pending, 0, this.pendingBytes);
    const wanted = (known === 0 ? PIECE_HEADER_BYTES : known) - this.pendingBytes;
    const taken = Math.min(wanted, bytes.length - at);
    this.keep(bytes, at, at + taken, known);
    const size = known === 0 ? this.pieceBytes(this.pending, 0, this.pendingBytes) : known;
    if (size !== 0 && this.pendingBytes === size) {
      this.pendingBytes = 0;
      this.piece(this.pending, 0, size);
    }
    return taken;
  }

  /** Size of the piece that begins at `at`; 0 while its header is incomplete. */
  private pieceBytes(bytes: Uint8Array, at: number, end: number): number {
    if (end - at < PIECE_HEADER_BYTES) return 0;
    const payload = readU32(bytes, at);
    const kind = bytes[at + 4] as number;
    if (!this.expects(kind)) throw new MalformedFrame(`unexpected piece of kind ${kind}`);
    const limit = this.open ? Math.min(PIECE_BYTES_MAX, this.frameBytesMax) : HANDSHAKE_BYTES_MAX;
    if (payload > limit) throw new MalformedFrame(`piece of ${payload} bytes, at most ${limit}`);
    return PIECE_HEADER_BYTES + payload;
  }

  private expects(kind: number): boolean {
    switch (kind) {
      case PieceKind.hello:
      case PieceKind.welcome:
        return !this.open;
      case PieceKind.keepAlive:
      case PieceKind.whole:
      case PieceKind.wholeForward:
        return this.open;
      case PieceKind.first:
      case PieceKind.firstForward:
        return this.open && this.large === null;
      case PieceKind.more:
        return this.open && this.large !== null;
      default:
        return false;
    }
  }

  private piece(bytes: Uint8Array, at: number, end: number): void {
    const kind = bytes[at + 4] as PieceKind;
    const payload = bytes.subarray(at + PIECE_HEADER_BYTES, end);
    if (this.crc32(payload, kind) >>> 0 !== readU32(bytes, at + 5)) throw new MalformedFrame('wrong CRC');
    this.sink.onPiece();
    switch (kind) {
      case PieceKind.keepAlive:
        return;
      case PieceKind.first:
      case PieceKind.firstForward:
        this.largeKind = kind === PieceKind.first ? PieceKind.whole : PieceKind.wholeForward;
        this.beginLarge(payload);
        return;
      case PieceKind.more:
        this.addLarge(payload, 0);
        return;
      default:
        this.deliver(kind, payload);
    }
  }

  private beginLarge(payload: Uint8Array): void {
    if (payload.length < TOTAL_BYTES) throw new MalformedFrame('large frame without its length');
    const total = readU32(payload, 0);
    if (total > this.frameBytesMax) {
      throw new MalformedFrame(`frame of ${total} bytes, at most ${this.frameBytesMax}`);
    }
    if (total <= PIECE_BYTES_MAX) throw new MalformedFrame(`frame of ${total} bytes came in pieces`);
    this.large = this.scratch.take(total);
    this.largeBytes = 0;
    this.addLarge(payload, TOTAL_BYTES);
  }

  private addLarge(payload: Uint8Array, start: number): void {
    const large = this.large as Uint8Array;
    const count = payload.length - start;
    if (count === 0) throw new MalformedFrame('empty piece of a large frame');
    if (this.largeBytes + count > large.length) throw new MalformedFrame('large frame longer than announced');
    large.set(start === 0 ? payload : payload.subarray(start), this.largeBytes);
    this.largeBytes += count;
    if (this.largeBytes < large.length) return;
    this.large = null;
    this.deliver(this.largeKind, large);
  }

  private deliver(kind: PieceKind, frame: Uint8Array): void {
    if (!this.sink.onFrame(kind, frame)) this.stopped = true;
  }

  private keep(bytes: Uint8Array, start: number, end: number, size: number): void {
    const needed = Math.max(size, this.pendingBytes + end - start);
    if (needed > this.pending.length) {
      const grown = new Uint8Array(Math.max(needed, 2048));
      grown.set(this.pending.subarray(0, this.pendingBytes));
      this.pending = grown;
    }
    this.pending.set(bytes.subarray(start, end), this.pendingBytes);
    this.pendingBytes += end - start;
  }
}

function putHeader(target: Uint8Array, at: number, kind: PieceKind, payload: number, crc: number): void {
  putU32(target, at, payload);
  target[at + 4] = kind;
  putU32(target, at + 5, crc);
}

function putU32(target: Uint8Array, at: number, value: number): void {
  target[at] = value >>> 24;
  target[at + 1] = value >>> 16;
  target[at + 2] = value >>> 8;
  target[at + 3] = value;
}
