/**
 * One TCP connection between two nodes, from the first byte of the handshake to the end. The node that opened
 * it sends its frames on it; the node that accepted it sends only the welcome and keep-alives. Malformed bytes
 * close this connection and no other. It reports to its owner, which decides about links.
 */
import type { Socket } from 'node:net';
import { ByteWriter, EMPTY_BYTES, type Counter, type MonoMs } from '../../base/index.js';
import {
  encodeHello,
  encodeWelcome,
  FrameParser,
  MalformedFrame,
  PieceKind,
  type Hello,
  type Welcome,
} from '../../codec/index.js';
import type { Clock, Crc32 } from '../../ports/index.js';
import { readDirectly } from './direct-io.js';
import { Outbox, type SegmentPool } from './outbox.js';

/** Nothing is called after `onClosed`, which is called once, and not from within `close`. */
export interface ConnectionOwner {
  /**
   * The handshake of the other side: a hello on an accepted connection, a welcome on one that this node opened.
   */
  onHandshake(connection: PeerConnection, payload: Uint8Array): void;
  /** Something was received on an open connection. */
  onPiece(connection: PeerConnection): void;
  onFrame(connection: PeerConnection, frame: Uint8Array): void;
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
    if (kind === PieceKind.whole) this.owner.onFrame(this, payload);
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
