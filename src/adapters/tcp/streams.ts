/** Byte streams of RESP clients over `node:net`, and a function to open one. */
import { connect, createServer, type Socket } from 'node:net';
import {
  COPIED_WRITE_BYTES,
  type ByteStream,
  type CloseListener,
  type StreamHandler,
  type StreamListeners,
} from '../../ports/index.js';
import { DirectWriter, isBorrowed, readDirectly } from './direct-io.js';
import { boundAddress, formatAddress, parseAddress } from './address.js';
import { closeServer, listenOn, type Admit, type Protect } from './listen.js';
import { subjectOf } from '../access/callers.js';

/** Connections that wait to be accepted while the event loop is busy. */
const BACKLOG = 1024;

/** A client that ended its side gets the answers under way, until none has come for this long. */
const HALF_OPEN_MS = 250;

let nextStreamId = 1;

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

/** A copy keeps its whole slab alive, and each connection may keep one copy. */
const SLAB_BYTES = 4 * 1024;
let slab = new Uint8Array(0);
let slabUsedBytes = 0;

/** Small copies share their memory, since each allocation costs more than a small command. */
function copyOf(bytes: Uint8Array): Uint8Array {
  if (bytes.length > SLAB_BYTES / 4) return bytes.slice();
  if (slabUsedBytes + bytes.length > slab.length) {
    slab = new Uint8Array(SLAB_BYTES);
    slabUsedBytes = 0;
  }
  slab.set(bytes, slabUsedBytes);
  return slab.subarray(slabUsedBytes, (slabUsedBytes += bytes.length));
}
