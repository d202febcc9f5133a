/** Byte streams of RESP clients over `node:net`, and a function to open one. */
import { connect, createServer, type Socket } from 'node:net';
import {
  COPIED_WRITE_BYTES,
  type ByteStream,
  type CloseListener,
  type StreamHandler,
  type StreamListeners,
} from '../../ports/index.js';
import { copyOf } from './buffers.js';
import { DirectWriter, isBorrowed, readDirectly } from './direct-io.js';
import { boundAddress, formatAddress, parseAddress } from './address.js';
import { closeServer, listenOn } from './listen.js';
import { subjectOf } from '../access/callers.js';

/** Connections that wait to be accepted while the event loop is busy. */
const BACKLOG = 1024;

/** A client that ended its side gets the answers under way, until none has come for this long. */
const HALF_OPEN_MS = 250;

let nextStreamId = 1;

/** Returns whether a new connection may stay; closes it if not. `isPlain`: it is not encrypted, so it can be told why. */
export type Admit = (socket: Socket, isPlain: boolean) => boolean;

/**
 * Puts TLS before a listener: returns the function that takes its TCP connections, and passes on those that may talk.
 * `isForHealthChecks`: a connection without TLS that may make health checks and nothing else.
 */
export type Protect = (
  serve: (socket: Socket, isForHealthChecks?: boolean) => void,
) => (socket: Socket) => void;

/** `protectOf`: null for an address without TLS. */
export function createTcpStreams(
  admit: Admit,
  protectOf: (address: string) => Protect | null = () => null,
): StreamListeners {
  return { listen: (address, accept, done) => listen(admit, protectOf(address), address, accept, done) };
}

function listen(
  admit: Admit,
  protect: Protect | null,
  address: string,
  accept: (stream: ByteStream) => StreamHandler,
  done: (error: Error | null, bound: string, close: CloseListener) => void,
): void {
  const asked = parseAddress(address);
  const serve = (socket: Socket): void => {
    const stream = new TcpStream(socket);
    stream.attach(accept(stream));
  };
  const begin = protect?.(serve) ?? serve;
  const server = createServer({ noDelay: true, allowHalfOpen: true }, (socket) => {
    // Every error is followed by 'close', which is handled.
    socket.on('error', () => undefined);
    if (admit(socket, protect === null)) begin(socket);
  });
  listenOn(server, { ...asked, backlog: BACKLOG }, address, (error) => {
    // The address is free at once. Open streams continue, and their handlers close them.
    const close: CloseListener = (closed) => {
      closeServer(server, () => undefined);
      process.nextTick(closed);
    };
    done(error, error === null ? boundAddress(asked, server.address()) : '', close);
  });
}

/** Opens a stream, which is usable at once. If it can't be opened, `onClose` is called. */
export function connectTcpStream(address: string, handler: StreamHandler): ByteStream {
  return streamOver(connect({ ...parseAddress(address), noDelay: true, allowHalfOpen: true }), handler);
}

/** A stream over a socket that was just opened. */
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
    readDirectly(socket, (bytes) => handler.onData(isBorrowed(bytes) ? copyOf(bytes) : bytes));
    socket.on('drain', () => handler.onDrain());
    // A client that ended its side (`printf … | nc`) still gets the answers under way.
    socket.on('end', () => {
      socket.setTimeout(HALF_OPEN_MS, () => socket.end());
      handler.onEnd?.();
    });
    socket.on('close', () => handler.onClose());
  }

  write(bytes: Uint8Array): boolean {
    if (this.socket.destroyed || this.socket.writableEnded) return false;
    if (bytes.length >= COPIED_WRITE_BYTES) return this.socket.write(bytes);
    const written = this.direct.write(bytes, bytes.length);
    return written === bytes.length || this.socket.write(Buffer.from(bytes.subarray(written)));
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
}
