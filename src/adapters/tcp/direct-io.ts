/**
 * Reads and writes a TCP socket past Node's stream classes. For each read Node allocates 64 KiB and shrinks them, and for each
 * write it makes a request object and a callback. With one small command at a time, that costs as much as the command.
 *
 * Node offers a buffer of one's own only for sockets that a program opens (`onread` of `net.connect`), not for accepted ones.
 * So this file uses the socket's native handle, which Node doesn't document. Where the handle isn't as expected, and with TLS,
 * the streams do the work. They always handle the end, errors, and bytes that have to wait.
 */
import { writeSync } from 'node:fs';
import type { Socket } from 'node:net';
import { plainBytes } from './buffers.js';

/** All sockets read into this buffer, one after the other. */
const received = new Uint8Array(64 * 1024);

interface TcpHandle {
  /** Negative on Windows. */
  readonly fd: number;
  readonly bytesRead: number;
  reading: boolean;
  onread: (this: TcpHandle) => void;
  useUserBuffer(buffer: Uint8Array): void;
  readStop(): number;
}

/** Null for a socket with TLS, one that is closed, and a version of Node whose handles are different. */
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

/** Whether the bytes are in the buffer that the next read of any socket overwrites. */
export function isBorrowed(bytes: Uint8Array): boolean {
  return bytes.buffer === received.buffer;
}

/**
 * Calls `onData` with what the socket receives, in order, unless the socket is paused. The bytes may be valid only during the
 * call: see `isBorrowed`.
 */
export function readDirectly(socket: Socket, onData: (bytes: Uint8Array) => void): void {
  socket.on('data', (bytes) => onData(plainBytes(bytes)));
  if (socket.connecting) socket.once('connect', () => takeOverReads(socket, onData));
  else takeOverReads(socket, onData);
}

function takeOverReads(socket: Socket, onData: (bytes: Uint8Array) => void): void {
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
    const bytes = received.subarray(0, length);
    if (socket.readableFlowing === true && socket.readableLength === 0) onData(bytes);
    else if (!socket.push(Buffer.from(bytes))) {
      // The stream is full. It starts reading again by itself.
      handle.reading = false;
      handle.readStop();
    }
  };
}

export class DirectWriter {
  /** Negative when there is none that may be used; null until the first write, since a socket gets it when it connects. */
  private fd: number | null = null;

  constructor(private readonly socket: Socket) {}

  /**
   * Writes as many of the first `length` bytes as the system takes at once, and returns their number. The caller passes the rest
   * to `socket.write`, which also reports an error. The bytes aren't kept.
   */
  write(bytes: Uint8Array, length: number): number {
    const { socket } = this;
    // A socket whose other side has ended may have a time-out, which only the stream's own writes put off.
    if (socket.writableLength > 0 || !socket.writable || socket.connecting || socket.readableEnded) return 0;
    this.fd ??= handleOf(socket)?.fd ?? -1;
    if (this.fd < 0) return 0;
    try {
      return writeSync(this.fd, bytes, 0, length);
    } catch {
      return 0;
    }
  }
}
