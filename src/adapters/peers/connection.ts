/**
 * One TCP connection between two nodes, from the first byte of the handshake until it closes. Malformed data closes
 * only this connection. The connection reports events to its owner, which manages the links and decides which
 * connection carries a node's frames (network.ts).
 */
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import {
  assert,
  BUFFERS,
  ByteWriter,
  EMPTY_BYTES,
  type Counter,
  type MonoMs,
} from '../../foundation/base/index.js';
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
} from '../../replication/codec/index.js';
import { COPIED_FRAME_BYTES_MAX, type Clock, type Crc32 } from '../../foundation/ports/index.js';
import { DnsError } from '../dns/name-resolver.js';
import { DirectWriter, readDirectly } from '../tcp/streams.js';

/** `onClosed` is called once, never from within `close`, and nothing is called after it. */
export interface ConnectionOwner {
  /** The other side's handshake message: a hello on an incoming connection, or a welcome on an outgoing one. */
  onHandshake(connection: PeerConnection, payload: Uint8Array): void;
  /** Called whenever data arrives on an open connection. */
  onPiece(connection: PeerConnection): void;
  onFrame(connection: PeerConnection, frame: Uint8Array, isForward: boolean): void;
  /** Called for a `PieceKind.move`. */
  onMove(connection: PeerConnection): void;
  onProgress(connection: PeerConnection): void;
  /** If malformed data closed the connection, `malformed` describes the problem. */
  onClosed(connection: PeerConnection, malformed: string | null): void;
}

export interface ConnectionDeps {
  readonly crc32: Crc32;
  readonly clock: Clock;
  readonly frameBytesMax: number;
  readonly bytesIn: Counter;
  readonly bytesOut: Counter;
  readonly writes: Counter;
}

export class PeerConnection {
  readonly outbox: Outbox;
  /** The handshake was accepted, so frames may be sent. */
  open = false;
  closed = false;
  /** The address that an incoming connection came from. */
  readonly remoteAddress: string;
  /** When the handshake began, which is after the lookup of the other side's name. */
  sinceMs: MonoMs;
  /** The other side's name is being looked up, which has its own time limit. */
  isResolving = false;
  lastReceivedMs: MonoMs;
  lastSentMs: MonoMs;
  private readonly parser: FrameParser;

  /** The connection was refused because no process is listening there. */
  wasRefused = false;
  /** Why either side's certificate was rejected, or '' if neither was. */
  tlsProblem = '';
  /** The fingerprint of the other side's certificate, or '' without one. It is set when that side is authenticated. */
  certificate = '';
  /** Nothing is sent until the other side is authenticated, or while a move to this connection is unconfirmed. */
  isHeld = true;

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
    this.outbox = new Outbox(socket, deps, overtaking, () => owner.onProgress(this));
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
      if (isTlsProblem(error) && !(error instanceof DnsError)) this.tlsProblem = error.message;
    });
    socket.on('end', () => socket.destroy());
    socket.on('close', () => this.onSocketClosed());
  }

  /** Call this for a socket that connects to a host name. */
  awaitLookup(): void {
    this.isResolving = true;
    this.socket.once('lookup', () => {
      this.isResolving = false;
      this.sinceMs = this.deps.clock.monoMs();
    });
  }

  /** The IP address that the socket is connected to, or ''. */
  get connectedAddress(): string {
    return this.socket.remoteAddress ?? '';
  }

  /** Starts reading and sending. Until then, the socket belongs to TLS and the authenticator. */
  release(): void {
    this.certificate = (this.socket as Partial<TLSSocket>).getPeerCertificate?.()?.fingerprint256 ?? '';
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

  /** Marks the handshake as complete. */
  accept(): void {
    this.open = true;
    this.parser.onAccepted();
  }

  /** Sends the outbox's contents. */
  flush(): void {
    if (this.closed || this.isHeld) return;
    this.lastSentMs = this.deps.clock.monoMs();
    this.outbox.pump();
  }

  keepAlive(): void {
    this.outbox.addPiece(PieceKind.keepAlive, EMPTY_BYTES);
    this.flush();
  }

  sendMove(): void {
    this.outbox.addPiece(PieceKind.move, EMPTY_BYTES);
    this.flush();
  }

  /** Closes once everything queued has been sent, so that the other side can read why it was rejected. */
  endAfterFlush(): void {
    this.socket.end();
  }

  /** Closes the connection immediately, without notifying the owner. */
  close(): void {
    if (this.closed) return;
    this.closed = true;
    this.outbox.close();
    this.parser.stop();
    this.socket.destroy();
  }

  /** Closes the connection immediately, and notifies the owner. */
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
    else if (kind === PieceKind.move) this.owner.onMove(this);
    else if ((kind === PieceKind.welcome) === this.outgoing) this.owner.onHandshake(this, payload);
    else throw new MalformedFrame('a handshake from the wrong side');
    return !this.closed;
  }

  private onSocketClosed(): void {
    this.fail(null);
  }
}

/** TLS and certificate errors have a code but no OS error number. */
function isTlsProblem({ code, errno }: NodeJS.ErrnoException): boolean {
  return code !== undefined && errno === undefined;
}

/** The size of a segment, which is a pooled buffer that small frames share. It fits those of one event loop turn. */
const SEGMENT_BYTES = 128 * 1024;
/**
 * How many unsent bytes the socket may hold. It is the size of one piece of a large frame. A higher limit would make
 * small frames wait longer.
 */
const WRITE_AHEAD_BYTES = PIECE_BYTES_MAX;
/**
 * The maximum number of large-frame pieces written per event loop turn. Without this limit, a socket that accepts
 * everything immediately would block the event loop until the whole queue is sent.
 */
const PIECES_PER_TURN_MAX = 8;

/** A send buffer, and the number of bytes in it. */
interface Segment {
  /** It is held until the socket is done with it. For a piece of a large frame, it is a part of that frame. */
  readonly buffer: Uint8Array;
  length: number;
}

/**
 * One peer connection's send queue. A small frame is copied once, with its header, into a segment, which is a buffer
 * that is passed to the socket. Small frames share segments, so that all of a turn's frames go out in one write. A
 * large frame is cut into pieces only as the socket accepts them, so the work is spread over time.
 *
 * Forward frames carry client commands and gossip, and the bulk channel carries checkpoints
 * (foundation/ports/peer-network.ts). The queue has two lanes:
 *   - `express` holds segments of small frames. On the bulk channel it also holds the large frames, in order.
 *   - `large` holds large Raft frames. Its frames are sent piece by piece, and only while `express` is empty. A forward
 *     frame goes into this lane if it is large, or if `express` has a backlog, so that a flood of forward frames
 *     doesn't delay heartbeats. While one forward frame waits here, later ones queue behind it to stay in order.
 *
 * The socket gets at most about `WRITE_AHEAD_BYTES` at a time. The rest waits here, where a later small frame can still
 * overtake the pieces of a large one.
 */
export class Outbox {
  /** Bytes that are queued but not yet written. */
  bytes = 0;
  /**
   * The part of `bytes` that belongs to frames from `addWithBody`. A frame counts until its last piece is passed to the
   * socket.
   */
  bodyBytes = 0;
  /** The part of `bytes` that belongs to forward frames in `large`. */
  forwardBytes = 0;
  /** The number of queued frames from `addWithBody`. It tells a sender whether a small frame would overtake any. */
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
    private readonly deps: ConnectionDeps,
    /** Whether small frames may overtake large ones. */
    private readonly overtaking: boolean,
    /** Called after a write, when the queue may have space again. */
    private readonly onProgress: () => void,
  ) {
    this.direct = new DirectWriter(socket);
  }

  /** Queues a frame as described in `PeerNetwork.send`. `pump` sends it. */
  add(frame: Uint8Array): void {
    if (frame.length <= PIECE_BYTES_MAX) {
      this.addPiece(PieceKind.whole, frame);
      return;
    }
    const cutter = new FrameCutter(EMPTY_BYTES, keepFrame(frame), this.deps.crc32);
    if (this.overtaking) this.large.push({ cutter, bodyBytes: 0 });
    else this.express.push(cutter);
    this.bytes += framedBytes(frame.length);
  }

  /** Like `add`, but for the forward channel. */
  addForward(frame: Uint8Array): void {
    if (frame.length <= PIECE_BYTES_MAX && this.forwardBytes === 0 && this.express.length <= 1)
      return this.addPiece(PieceKind.wholeForward, frame);
    const kept = keepFrame(frame);
    this.large.push({ cutter: new FrameCutter(EMPTY_BYTES, kept, this.deps.crc32, true), bodyBytes: 0 });
    this.bytes += framedBytes(frame.length);
    this.forwardBytes += framedBytes(frame.length);
  }

  /** Queues a frame after the large frames, regardless of its size. Copies `head`, and holds `body`. */
  addWithBody(head: Uint8Array, body: Uint8Array): void {
    BUFFERS.hold(body);
    const cutter = new FrameCutter(BUFFERS.copy(head), body, this.deps.crc32);
    const bodyBytes = framedBytes(cutter.frameBytes);
    this.large.push({ cutter, bodyBytes });
    this.bytes += bodyBytes;
    this.bodyBytes += bodyBytes;
    this.bodyFrames++;
  }

  /** Queues a small piece of any kind, in order with the other small pieces. */
  addPiece(kind: PieceKind, payload: Uint8Array): void {
    const size = PIECE_HEADER_BYTES + payload.length;
    let segment = this.express.at(-1);
    if (
      segment === undefined ||
      segment instanceof FrameCutter ||
      segment.length + size > segment.buffer.length
    ) {
      segment = { buffer: BUFFERS.take(Math.max(size, SEGMENT_BYTES)), length: 0 };
      this.express.push(segment);
    }
    segment.length = putPiece(segment.buffer, segment.length, kind, payload, this.deps.crc32);
    this.bytes += size;
  }

  /** Passes as much to the socket as is currently allowed, in one write. */
  pump(): void {
    if (this.closed || this.writingBytes >= WRITE_AHEAD_BYTES || !this.hasMore()) return;
    const first = this.express[0];
    const isAlone = this.express.length === 1 && this.large.length === 0 && this.writing.length === 0;
    if (isAlone && first !== undefined && !(first instanceof FrameCutter)) return this.writeAlone(first);
    const { writingBytes } = this;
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
    if (this.writingBytes > writingBytes) this.deps.writes.inc();
    this.socket.uncork();
  }

  /** Usually all of a turn's frames are in one segment, and the OS accepts it immediately. */
  private writeAlone(segment: Segment): void {
    this.express.pop();
    this.deps.writes.inc();
    const writtenBytes = this.direct.write(segment.buffer, segment.length);
    if (writtenBytes === segment.length) this.release(segment);
    else this.write(segment, segment.buffer.subarray(writtenBytes, segment.length));
  }

  private writePiece(cutter: FrameCutter): void {
    if (this.piecesThisTurn++ === 0) setImmediate(() => this.onNextTurn());
    for (const part of cutter.next()) {
      BUFFERS.hold(part);
      this.write({ buffer: part, length: part.length }, part);
    }
    if (!cutter.isDone) return;
    giveFrame(cutter);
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

  /** Discards everything when the connection closes. */
  close(): void {
    this.closed = true;
    for (const next of this.express)
      if (next instanceof FrameCutter) giveFrame(next);
      else BUFFERS.give(next.buffer);
    for (const { cutter } of this.large) giveFrame(cutter);
    this.express = [];
    this.large = [];
    this.bytes = this.bodyBytes = this.forwardBytes = this.bodyFrames = 0;
  }

  private hasMore(): boolean {
    return this.express.length > 0 || this.large.length > 0;
  }

  /** Node.js also calls this if the socket fails or is destroyed first. */
  private onWritten(): void {
    const segment = this.writing.shift();
    assert(segment !== undefined, 'a write finished that was never started');
    this.writingBytes -= segment.length;
    if (this.closed) BUFFERS.give(segment.buffer);
    else this.release(segment);
  }

  private release(segment: Segment): void {
    this.bytes -= segment.length;
    this.deps.bytesOut.inc(segment.length);
    BUFFERS.give(segment.buffer);
    this.pump();
    this.onProgress();
  }
}

function keepFrame(frame: Uint8Array): Uint8Array {
  return frame.length > COPIED_FRAME_BYTES_MAX ? frame : BUFFERS.copy(frame);
}

function giveFrame({ head, body }: FrameCutter): void {
  BUFFERS.give(head);
  BUFFERS.give(body);
}
