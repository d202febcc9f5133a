/**
 * Splits a peer connection's byte stream into frames. The stream consists of pieces:
 *
 *   u32 payload length | u8 kind | u32 CRC-32 of the payload, seeded with the kind | payload
 *
 * A frame is normally one `whole` piece. A frame above 256 KiB is a `first` piece (u32 total length, then bytes)
 * followed by `more` pieces until the total is reached. Small frames may be interleaved with a large frame's pieces,
 * but the sender does this only when order doesn't matter. Only one large frame is sent at a time. The `forward` and
 * `raft` channels (foundation/ports/peer-network.ts) share a connection. To tell them apart, `forward` uses
 * `wholeForward` and `firstForward` instead of `whole` and `first`.
 *
 * `FrameParser` consumes bytes as they arrive. It throws `MalformedFrame` on garbage, an oversized length, an unknown
 * kind or a CRC mismatch, and the connection is then unusable.
 */
import { BUFFERS, readU32 } from '../../../foundation/base/index.js';
import type { Crc32 } from '../../../foundation/ports/index.js';
import { HANDSHAKE_BYTES_MAX } from './handshake.js';
import { MalformedFrame } from '../malformed.js';

/**
 * These numbers are sent on the wire and must never be reused. 0 is unused, so that zeros can't pass for a keepalive.
 */
export const PieceKind = {
  keepAlive: 1,
  hello: 2,
  welcome: 3,
  whole: 4,
  first: 5,
  more: 6,
  wholeForward: 7,
  firstForward: 8,
  /** Moves the sender's frames to the link's other connection, or confirms that move. */
  move: 9,
} as const;
export type PieceKind = (typeof PieceKind)[keyof typeof PieceKind];

export const PIECE_HEADER_BYTES = 9;
/** Larger frames are split. A piece takes 2 ms at 1 Gbit/s and 0.2 s at 10 Mbit/s, well below an election timeout. */
export const PIECE_BYTES_MAX = 256 * 1024;
/** The default frame size limit, which fits the largest command (64 MiB) and its headers. */
export const FRAME_BYTES_MAX = 80 * 1024 * 1024;
const TOTAL_BYTES = 4;

/** Writes a piece at `at` and returns the position after it. Doesn't modify `source`. */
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

/** Returns how many bytes a frame takes up in the stream, including piece headers. */
export function framedBytes(frameBytes: number): number {
  if (frameBytes <= PIECE_BYTES_MAX) return PIECE_HEADER_BYTES + frameBytes;
  const payload = frameBytes + TOTAL_BYTES;
  return payload + PIECE_HEADER_BYTES * Math.ceil(payload / PIECE_BYTES_MAX);
}

/** Splits a frame, which consists of `head` and `body`, into pieces one at a time without copying it. */
export class FrameCutter {
  readonly frameBytes: number;
  private takenBytes = 0;

  constructor(
    readonly head: Uint8Array,
    readonly body: Uint8Array,
    private readonly crc32: Crc32,
    readonly isForward = false,
  ) {
    this.frameBytes = head.length + body.length;
  }

  get isDone(): boolean {
    return this.takenBytes === this.frameBytes;
  }

  /** Returns the next piece as its header followed by views into the frame. */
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
   * Receives a complete frame, hello, welcome or move. The bytes are valid only during the call. Return false to stop
   * the parser permanently.
   */
  onFrame(kind: PieceKind, frame: Uint8Array): boolean;
}

export class FrameParser {
  /** Buffers an incomplete piece. It grows to at most the size of one piece. */
  private pending = new Uint8Array(0);
  private pendingBytes = 0;
  /** The large frame that is being assembled, or null. The receiver may keep one that is too large for the pool. */
  private large: Uint8Array | null = null;
  private largeBytes = 0;
  private largeKind: PieceKind = PieceKind.whole;
  private stopped = false;
  /** False until the handshake completes. Until then, only hello and welcome are accepted, with a small size limit. */
  private open = false;

  constructor(
    private readonly crc32: Crc32,
    private readonly sink: FrameSink,
    private readonly frameBytesMax = FRAME_BYTES_MAX,
  ) {}

  /** Called when the handshake completes. From then on, frames are accepted and handshake messages aren't. */
  onAccepted(): void {
    this.open = true;
  }

  /** Ignores all further bytes, because the connection is closed. */
  stop(): void {
    this.stopped = true;
    if (this.large !== null) BUFFERS.give(this.large);
    this.large = null;
  }

  /** Consumes the stream's next bytes without keeping a reference to them. Throws `MalformedFrame`. */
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

  /** Appends the missing bytes to the incomplete piece, and returns how many bytes were consumed. */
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

  /** Returns the size of the piece that starts at `at`, or 0 if its header is incomplete. */
  private pieceBytes(bytes: Uint8Array, at: number, end: number): number {
    if (end - at < PIECE_HEADER_BYTES) return 0;
    const payload = readU32(bytes, at);
    const kind = bytes[at + 4] as number;
    if (!this.expects(kind)) throw new MalformedFrame(`unexpected piece of kind ${kind}`);
    const limit = this.open ? Math.min(PIECE_BYTES_MAX, this.frameBytesMax) : HANDSHAKE_BYTES_MAX;
    if (payload > limit) throw new MalformedFrame(`piece of ${payload} bytes exceeds the limit of ${limit}`);
    return PIECE_HEADER_BYTES + payload;
  }

  private expects(kind: number): boolean {
    switch (kind) {
      case PieceKind.hello:
      case PieceKind.welcome:
        return !this.open;
      case PieceKind.keepAlive:
      case PieceKind.move:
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
    if (this.crc32(payload, kind) >>> 0 !== readU32(bytes, at + 5)) throw new MalformedFrame('CRC mismatch');
    this.sink.onPiece();
    if (this.stopped) return;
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
      throw new MalformedFrame(`frame of ${total} bytes exceeds the limit of ${this.frameBytesMax}`);
    }
    if (total <= PIECE_BYTES_MAX)
      throw new MalformedFrame(`frame of ${total} bytes is too small to be sent in pieces`);
    this.large = BUFFERS.take(total).subarray(0, total);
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
    BUFFERS.give(large);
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
