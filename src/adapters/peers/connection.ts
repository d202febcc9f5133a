/**
 * One TCP connection between two nodes, from the first byte of the handshake to the end. The node that opened
 * it sends its frames on it; the node that accepted it sends only the welcome and keep-alives. Malformed bytes
 * close this connection and no other. It reports to its owner, which decides about links.
 */
import type { Socket } from 'node:net';
import { assert, ByteWriter, copyBytes, EMPTY_BYTES, type Counter, type MonoMs } from '../../base/index.js';
import {
  encodeHello,
  encodeWelcome,
  FrameCutter,
  framedBytes,
  FrameParser,
  MalformedFrame,
  PIECE_BYTES_MAX,
  PIECE_HEADER_BYTES,
  PieceKind,
  putPiece,
  type Hello,
  type Welcome,
} from '../../codec/index.js';
import { COPIED_FRAME_BYTES_MAX, type Clock, type Crc32 } from '../../ports/index.js';
import { DirectWriter, readDirectly } from '../tcp/streams.js';

/** Nothing is called after `onClosed`, which is called once, and not from within `close`. */
export interface ConnectionOwner {
  /**
   * The handshake of the other side: a hello on an accepted connection, a welcome on one that this node opened.
   */
  onHandshake(connection: PeerConnection, payload: Uint8Array): void;
  /** Something was received on an open connection. */
  onPiece(connection: PeerConnection): void;
  onFrame(connection: PeerConnection, frame: Uint8Array, isForward: boolean): void;
  onProgress(connection: PeerConnection): void;
  /** `malformed`: what was wrong with the bytes, if that was the reason. */
  onClosed(connection: PeerConnection, malformed: string | null): void;
}

export interface ConnectionDeps {
  readonly crc32: Crc32;
  readonly clock: Clock;
  readonly pool: SegmentPool;
  readonly frameBytesMax: number;
  readonly bytesIn: Counter;
}

export class PeerConnection {
  readonly outbox: Outbox;
  /** The handshake was accepted, so frames may be sent. */
  open = false;
  closed = false;
  readonly remoteAddress: string;
  readonly sinceMs: MonoMs;
  lastReceivedMs: MonoMs;
  lastSentMs: MonoMs;
  private readonly parser: FrameParser;

  /** The connection was refused, since no process listens there. */
  wasRefused = false;
  /** Why the certificate of the other side, or of this one, was refused; empty: it was not. */
  tlsProblem = '';
  /** The other side is not checked yet, so nothing is sent or read. */
  private isHeld = true;

  constructor(
    private readonly socket: Socket,
    /** Whether this node opened the connection. */
    readonly outgoing: boolean,
    overtaking: boolean,
    private readonly deps: ConnectionDeps,
    private readonly owner: ConnectionOwner,
  ) {
    const now = deps.clock.monoMs();
    this.remoteAddress = socket.remoteAddress ?? '';
    this.sinceMs = now;
    this.lastReceivedMs = now;
    this.lastSentMs = now;
    this.outbox = new Outbox(socket, deps.crc32, deps.pool, overtaking, () => owner.onProgress(this));
    const sink = {
      onPiece: (): void => {
        if (this.open) owner.onPiece(this);
      },
      onFrame: (kind: PieceKind, payload: Uint8Array): boolean => this.onPayload(kind, payload),
    };
    this.parser = new FrameParser(deps.crc32, sink, deps.frameBytesMax);
    socket.setNoDelay(true);
    // Every error is followed by 'close'.
    socket.on('error', (error: NodeJS.ErrnoException) => {
      this.wasRefused = error.code === 'ECONNREFUSED';
      if (isTlsProblem(error)) this.tlsProblem = error.message;
    });
    socket.on('end', () => socket.destroy());
    socket.on('close', () => this.onSocketClosed());
  }

  /** Begins to read and to send. Until then the socket belongs to TLS and to the authenticator. */
  release(): void {
    this.isHeld = false;
    readDirectly(this.socket, (bytes) => this.onData(bytes));
    this.flush();
  }

  sendHello(hello: Hello): void {
    this.outbox.addPiece(PieceKind.hello, encodeHello(new ByteWriter(), hello));
    this.flush();
  }

  sendWelcome(welcome: Welcome): void {
    this.outbox.addPiece(PieceKind.welcome, encodeWelcome(new ByteWriter(), welcome));
    this.flush();
  }

  /** The handshake is over. */
  accept(): void {
    this.open = true;
    this.parser.onAccepted();
  }

  /** Sends what the outbox holds. */
  flush(): void {
    if (this.closed || this.isHeld) return;
    this.lastSentMs = this.deps.clock.monoMs();
    this.outbox.pump();
  }

  keepAlive(): void {
    this.outbox.addPiece(PieceKind.keepAlive, EMPTY_BYTES);
    this.flush();
  }

  /** Closes once everything queued was sent, so that the other side can read why it was refused. */
  endAfterFlush(): void {
    this.socket.end();
  }

  /** Closes the connection at once, without calling the owner. */
  close(): void {
    if (this.closed) return;
    this.closed = true;
    this.outbox.close();
    this.socket.destroy();
  }

  /** Closes the connection at once, and calls the owner. */
  fail(malformed: string | null): void {
    if (this.closed) return;
    this.close();
    this.owner.onClosed(this, malformed);
  }

  private onData(bytes: Uint8Array): void {
    if (this.closed) return;
    this.lastReceivedMs = this.deps.clock.monoMs();
    this.deps.bytesIn.inc(bytes.length);
    try {
      this.parser.push(bytes);
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.fail(error.message);
    }
  }

  private onPayload(kind: PieceKind, payload: Uint8Array): boolean {
    if (this.closed) return false;
    if (kind === PieceKind.whole || kind === PieceKind.wholeForward)
      this.owner.onFrame(this, payload, kind === PieceKind.wholeForward);
    else if ((kind === PieceKind.welcome) === this.outgoing) this.owner.onHandshake(this, payload);
    else throw new MalformedFrame('a handshake from the wrong side');
    return !this.closed;
  }

  private onSocketClosed(): void {
    this.fail(null);
  }
}

/** Errors of TLS and of certificates have no number of the operating system. */
function isTlsProblem({ code, errno }: NodeJS.ErrnoException): boolean {
  return code !== undefined && errno === undefined;
}

/**
 * Size of a shared segment: enough for the small frames of a turn, or for a chunk of a checkpoint (128 KiB)
 * with its headers.
 */
const SEGMENT_BYTES = 132 * 1024;
/** One piece: with more, small frames would wait longer. */
const WRITE_AHEAD_BYTES = PIECE_BYTES_MAX;
/** Free segments kept for the next turns (2 MiB). */
const FREE_SEGMENTS_MAX = 16;
/** A socket that takes everything at once would else keep the event loop until the whole queue is sent. */
const PIECES_PER_TURN_MAX = 8;

/** Bytes for the socket. */
interface Segment {
  /** Empty for a piece of a large frame. */
  readonly buffer: Uint8Array;
  length: number;
}

/** Free segments, shared by all connections of a network. */
export class SegmentPool {
  private readonly free: Uint8Array[] = [];

  take(): Uint8Array {
    return this.free.pop() ?? new Uint8Array(new ArrayBuffer(SEGMENT_BYTES));
  }

  give(buffer: Uint8Array): void {
    if (buffer.length === SEGMENT_BYTES && this.free.length < FREE_SEGMENTS_MAX) this.free.push(buffer);
  }
}

/**
 * The send queue of one peer connection. A small frame is copied once, with its header, into a segment; a segment
 * is one buffer that is passed to the socket. Small frames share segments, so that all frames of one turn are
 * one write. A large frame is cut into pieces only when the socket takes them, so its size costs nothing at once.
 *
 *   express  segments of small frames; on the bulk channel also the large frames, in order
 *   large    large raft frames, and forward frames that are large, or find `express` long, or follow such a one. A piece is
 *            sent whenever `express` is empty. So forward frames stay in order, and a flood of them delays no heartbeat.
 *
 * The socket gets at most about `WRITE_AHEAD_BYTES` at a time. The rest waits here, where a later small frame
 * can still overtake the pieces of a large one.
 */
export class Outbox {
  /** Bytes that were added and are not written yet. */
  bytes = 0;
  /** The part of `bytes` that belongs to frames with a body, until their last piece is passed to the socket. */
  bodyBytes = 0;
  /** The same for forward frames in `large`. */
  forwardBytes = 0;
  /** The number of frames with a body, which a small one would pass. */
  bodyFrames = 0;
  private express: (Segment | FrameCutter)[] = [];
  private large: { readonly cutter: FrameCutter; readonly bodyBytes: number }[] = [];
  private piecesThisTurn = 0;
  /** Segments that the socket is writing, in order. */
  private writing: Segment[] = [];
  private writingBytes = 0;
  private closed = false;
  private readonly direct: DirectWriter;
  private readonly written = (): void => this.onWritten();

  constructor(
    private readonly socket: Socket,
    private readonly crc32: Crc32,
    private readonly pool: SegmentPool,
    /** Whether small frames may pass large ones. */
    private readonly overtaking: boolean,
    /** Something was written, so the queue may have space again. */
    private readonly onProgress: () => void,
  ) {
    this.direct = new DirectWriter(socket);
  }

  /** Adds the frame to the queue, as `PeerNetwork.send` says; `pump` sends it. */
  add(frame: Uint8Array): void {
    if (frame.length <= PIECE_BYTES_MAX) {
      this.addPiece(PieceKind.whole, frame);
      return;
    }
    const kept = frame.length > COPIED_FRAME_BYTES_MAX ? frame : copyBytes(frame);
    const cutter = new FrameCutter(EMPTY_BYTES, kept, this.crc32);
    if (this.overtaking) this.large.push({ cutter, bodyBytes: 0 });
    else this.express.push(cutter);
    this.bytes += framedBytes(frame.length);
  }

  /** As `add`, for a frame of the forward channel. */
  addForward(frame: Uint8Array): void {
    if (frame.length <= PIECE_BYTES_MAX && this.forwardBytes === 0 && this.express.length <= 1)
      return this.addPiece(PieceKind.wholeForward, frame);
    const kept = frame.length > COPIED_FRAME_BYTES_MAX ? frame : copyBytes(frame);
    this.large.push({ cutter: new FrameCutter(EMPTY_BYTES, kept, this.crc32, true), bodyBytes: 0 });
    this.bytes += framedBytes(frame.length);
    this.forwardBytes += framedBytes(frame.length);
  }

  /** Adds a frame behind the large ones, whatever its size. Copies `head`, and keeps `body`. */
  addWithBody(head: Uint8Array, body: Uint8Array): void {
    const cutter = new FrameCutter(copyBytes(head), body, this.crc32);
    const bodyBytes = framedBytes(cutter.frameBytes);
    this.large.push({ cutter, bodyBytes });
    this.bytes += bodyBytes;
    this.bodyBytes += bodyBytes;
    this.bodyFrames++;
  }

  /** Adds a small piece of any kind, in order with the other small ones. */
  addPiece(kind: PieceKind, payload: Uint8Array): void {
    const size = PIECE_HEADER_BYTES + payload.length;
    let segment = this.express.at(-1);
    if (
      segment === undefined ||
      segment instanceof FrameCutter ||
      segment.length + size > segment.buffer.length
    ) {
      segment = { buffer: size > SEGMENT_BYTES ? new Uint8Array(size) : this.pool.take(), length: 0 };
      this.express.push(segment);
    }
    segment.length = putPiece(segment.buffer, segment.length, kind, payload, this.crc32);
    this.bytes += size;
  }

  /** Passes as much to the socket as it may have now, as one write. */
  pump(): void {
    if (this.closed || this.writingBytes >= WRITE_AHEAD_BYTES || !this.hasMore()) return;
    const first = this.express[0];
    const isAlone = this.express.length === 1 && this.large.length === 0 && this.writing.length === 0;
    if (isAlone && first !== undefined && !(first instanceof FrameCutter)) return this.writeAlone(first);
    this.socket.cork();
    while (this.writingBytes < WRITE_AHEAD_BYTES) {
      const next = this.express[0] ?? this.large[0]?.cutter;
      if (next === undefined) break;
      if (next instanceof FrameCutter) {
        if (this.piecesThisTurn === PIECES_PER_TURN_MAX) break;
        this.writePiece(next);
      } else {
        this.express.shift();
        this.write(next, next.buffer.subarray(0, next.length));
      }
    }
    this.socket.uncork();
  }

  /** Usually all frames of a turn are in one segment, and the system takes it at once. */
  private writeAlone(segment: Segment): void {
    this.express.pop();
    const writtenBytes = this.direct.write(segment.buffer, segment.length);
    if (writtenBytes === segment.length) this.release(segment);
    else this.write(segment, segment.buffer.subarray(writtenBytes, segment.length));
  }

  private writePiece(cutter: FrameCutter): void {
    if (this.piecesThisTurn++ === 0) setImmediate(() => this.onNextTurn());
    for (const part of cutter.next()) this.write({ buffer: EMPTY_BYTES, length: part.length }, part);
    if (!cutter.isDone) return;
    if (this.express[0] === cutter) return void this.express.shift();
    const bodyBytes = this.large.shift()?.bodyBytes ?? 0;
    this.bodyBytes -= bodyBytes;
    if (bodyBytes > 0) this.bodyFrames--;
    if (cutter.isForward) this.forwardBytes -= framedBytes(cutter.frameBytes);
  }

  private onNextTurn(): void {
    this.piecesThisTurn = 0;
    this.pump();
  }

  private write(segment: Segment, bytes: Uint8Array): void {
    this.writing.push(segment);
    this.writingBytes += segment.length;
    this.socket.write(bytes, this.written);
  }

  /** Drops everything, since the connection is closed. */
  close(): void {
    this.closed = true;
    this.express = [];
    this.large = [];
    this.writing = [];
    this.bytes = this.bodyBytes = this.forwardBytes = this.bodyFrames = 0;
  }

  private hasMore(): boolean {
    return this.express.length > 0 || this.large.length > 0;
  }

  private onWritten(): void {
    if (this.closed) return;
    const segment = this.writing.shift();
    assert(segment !== undefined, 'a write ended that had not begun');
    this.writingBytes -= segment.length;
    this.release(segment);
  }

  private release(segment: Segment): void {
    this.bytes -= segment.length;
    this.pool.give(segment.buffer);
    this.pump();
    this.onProgress();
  }
}
