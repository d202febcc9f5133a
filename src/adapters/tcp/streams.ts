/**
 * Byte streams over `node:net` for RESP connections, both incoming and outgoing. This file also has the fast socket I/O
 * that these streams and the peer links use.
 */
import { BUFFERS, noteAllocation } from '../../foundation/base/index.js';
import fs from 'node:fs';
import { createServer, type Socket } from 'node:net';
import {
  COPIED_WRITE_BYTES,
  type ByteStream,
  type CloseListener,
  type StreamHandler,
  type StreamListeners,
} from '../../foundation/ports/index.js';
import { boundAddress, formatAddress, parseAddress } from './address.js';
import { plainBytes } from './buffers.js';
import { addClientHolder, resetConnection } from './client-holders.js';
import { closeServer, listenOn, subjectOf, type Protect } from './listen.js';

/** The number of connections that can wait to be accepted while the event loop is busy. */
const BACKLOG = 1024;

/** A half-closed connection is ended once it has been silent for this long, unless its handler `owesReplies`. */
const HALF_OPEN_MS = 250;

/** Client IDs outlive a node behind the proxy, so a restarted node must not begin with the same ones. */
let nextStreamId = 1 + Math.floor(Math.random() * 2 ** 30);

/** `admit` also gets the listener's address. */
type AdmitAt = (socket: Socket, isPlain: boolean, address: string) => boolean;

/** `protectOf` returns null for an address without TLS. */
export function createTcpStreams(
  admit: AdmitAt,
  protectOf: (address: string) => Protect | null = () => null,
): StreamListeners {
  return { listen: (address, accept, done) => listen(admit, protectOf(address), address, accept, done) };
}

function listen(
  admit: AdmitAt,
  protect: Protect | null,
  address: string,
  accept: (stream: ByteStream) => StreamHandler,
  done: (error: Error | null, bound: string, close: CloseListener) => void,
): void {
  const asked = parseAddress(address);
  const serve = (socket: Socket): void => serveStream(socket, accept);
  const begin = protect?.(serve) ?? serve;
  const server = createServer({ noDelay: true, allowHalfOpen: true }, (socket) => {
    // Every error is followed by 'close', which is handled.
    socket.on('error', () => undefined);
    if (admit(socket, protect === null, address)) begin(socket);
  });
  listenOn(server, { ...asked, backlog: BACKLOG }, address, (error) => {
    // The address is released immediately. Open streams continue until their handlers close them.
    const close: CloseListener = (closed) => {
      closeServer(server, () => undefined);
      process.nextTick(closed);
    };
    done(error, error === null ? boundAddress(asked, server.address()) : '', close);
  });
}

/** Wraps an accepted socket in a stream. */
export function serveStream(socket: Socket, accept: (stream: ByteStream) => StreamHandler): void {
  const stream = new TcpStream(socket);
  stream.attach(accept(stream));
}

/** Wraps a newly opened socket in a stream. */
export function streamOver(socket: Socket, handler: StreamHandler): ByteStream {
  socket.on('error', () => undefined);
  const stream = new TcpStream(socket);
  stream.attach(handler);
  return stream;
}

class TcpStream implements ByteStream {
  readonly id = nextStreamId++;
  readonly remoteAddress: string;
  readonly localAddress: string;
  readonly subject: string;
  private readonly direct: DirectWriter;

  constructor(private readonly socket: Socket) {
    this.remoteAddress = formatAddress(socket.remoteAddress, socket.remotePort);
    this.subject = subjectOf(socket);
    this.direct = new DirectWriter(socket);
    this.localAddress = formatAddress(socket.localAddress, socket.localPort);
  }

  attach(handler: StreamHandler): void {
    const { socket } = this;
    readDirectly(socket, (bytes) => handler.onData(bytes));
    socket.on('drain', () => handler.onDrain());
    // A client that has half-closed its connection (`printf … | nc`) still gets its pending replies.
    socket.on('end', () => {
      socket.setTimeout(HALF_OPEN_MS);
      socket.on('timeout', () =>
        handler.owesReplies?.() === true ? socket.setTimeout(HALF_OPEN_MS) : socket.end(),
      );
      handler.onEnd?.();
    });
    socket.on('close', () => handler.onClose());
    if (handler.holder !== undefined) addClientHolder(socket, handler.holder);
  }

  get isLost(): boolean {
    const { socket } = this;
    return socket.destroyed || socket.writableEnded || socket.errored !== null;
  }

  write(bytes: Uint8Array): boolean {
    if (this.socket.destroyed || this.socket.writableEnded) return false;
    // The kernel's buffers grow by as much.
    noteAllocation(bytes.length);
    if (bytes.length >= COPIED_WRITE_BYTES) return this.socket.write(bytes);
    const written = this.direct.write(bytes, bytes.length);
    return written === bytes.length || this.writeCopy(bytes.subarray(written));
  }

  /** Node.js calls back once it no longer reads the copy, also if the socket fails or is destroyed first. */
  private writeCopy(bytes: Uint8Array): boolean {
    if (!BUFFERS.hasSize(bytes.length)) return this.socket.write(Buffer.from(bytes));
    const copy = BUFFERS.copy(bytes);
    return this.socket.write(copy, () => BUFFERS.give(copy));
  }

  bufferedBytes(): number {
    return this.socket.writableLength;
  }

  pause(): void {
    this.socket.pause();
  }

  resume(): void {
    this.socket.resume();
  }

  end(): void {
    this.socket.end();
  }

  destroy(): void {
    this.socket.destroy();
  }

  reset(): void {
    resetConnection(this.socket);
  }
}

// Reads and writes a TCP socket without going through Node's stream classes. For each read, Node allocates 64 KiB and
// then shrinks the buffer, and for each write it creates a request object and a callback. With one small command at a
// time, that costs as much as the command itself.
//
// Node supports a custom read buffer only for outgoing sockets (`onread` in `net.connect`), not for accepted ones, so
// this code uses the socket's undocumented native handle. It falls back to Node's streams if the socket uses TLS or the
// handle isn't as expected. Even on the fast path, Node's streams handle end of input, errors, and bytes that can't be
// delivered or written immediately.

/** Look the function up once, because in the bundled program every use of an import from `node:fs` is a slow lookup. */
const { writeSync } = fs;

/** All sockets read into this buffer, one at a time. */
const received = new Uint8Array(64 * 1024);
/** A view for each short length, so that most reads allocate none. */
const shortViews = Array.from({ length: 512 }, (_, length) => received.subarray(0, length));

interface TcpHandle {
  /** Negative on Windows. */
  readonly fd: number;
  readonly bytesRead: number;
  reading: boolean;
  onread: (this: TcpHandle) => void;
  useUserBuffer(buffer: Uint8Array): void;
  readStop(): number;
}

/** Returns null for a TLS socket, a closed socket, or a Node version whose handles are different. */
function handleOf(socket: Socket): TcpHandle | null {
  const handle = (socket as { _handle?: Partial<TcpHandle> | null })._handle;
  const isKnown =
    typeof handle?.fd === 'number' &&
    typeof handle.bytesRead === 'number' &&
    typeof handle.onread === 'function' &&
    typeof handle.useUserBuffer === 'function' &&
    typeof handle.readStop === 'function';
  return isKnown && !('encrypted' in socket) ? (handle as TcpHandle) : null;
}

type OnData = (bytes: Uint8Array) => void;

/**
 * Calls `onData` with the data that the socket receives, in order, unless the socket is paused. The bytes are valid
 * only during the call.
 */
export function readDirectly(socket: Socket, onData: OnData): void {
  socket.on('data', (bytes: Buffer) => {
    noteAllocation(bytes.length);
    onData(plainBytes(bytes));
  });
  if (socket.connecting) socket.once('connect', () => takeOverReads(socket, onData));
  else takeOverReads(socket, onData);
}

function takeOverReads(socket: Socket, onData: OnData): void {
  const handle = handleOf(socket);
  if (handle === null) return;
  const onEndOrError = handle.onread;
  let totalBytes = handle.bytesRead;
  handle.useUserBuffer(received);
  handle.onread = () => {
    const length = handle.bytesRead - totalBytes;
    if (length === 0) return onEndOrError.call(handle);
    totalBytes += length;
    if (socket.destroyed) return;
    noteAllocation(length);
    const bytes =
      length < shortViews.length ? (shortViews[length] as Uint8Array) : received.subarray(0, length);
    if (socket.readableFlowing === true && socket.readableLength === 0) onData(bytes);
    else if (!socket.push(Buffer.from(bytes))) {
      // The stream's buffer is full. It resumes reading on its own.
      handle.reading = false;
      handle.readStop();
    }
  };
}

export class DirectWriter {
  /**
   * Negative if there is no usable descriptor. Null until the first write, because a socket gets its descriptor when it
   * connects.
   */
  private fd: number | null = null;

  constructor(private readonly socket: Socket) {}

  /**
   * Writes as many of the first `length` bytes as the OS accepts immediately, and returns how many. The caller passes
   * the rest to `socket.write`, which also reports any error. The bytes aren't retained.
   */
  write(bytes: Uint8Array, length: number): number {
    const { socket } = this;
    // Don't write directly to a half-closed socket (`readableEnded`). It may have an idle timeout, which only
    // `socket.write` resets.
    if (
      socket.writableLength > 0 ||
      socket.destroyed ||
      socket.writableEnded ||
      socket.connecting ||
      socket.readableEnded
    )
      return 0;
    this.fd ??= handleOf(socket)?.fd ?? -1;
    if (this.fd < 0) return 0;
    try {
      return writeSync(this.fd, bytes, 0, length);
    } catch {
      return 0;
    }
  }
}
