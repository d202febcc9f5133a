/**
 * The client connections of all protocols, and the memory that each of them holds. Near its memory limit, a server
 * disconnects those that hold the most (docs/design/requests.md#near-the-memory-limit).
 */
import { fstatSync } from 'node:fs';
import type { Socket } from 'node:net';
import type { ClientHolder } from '../../foundation/ports/index.js';
import { loadGlibcFunction, type GlibcFunction } from '../platform/glibc.js';

/** A connection that holds less is never disconnected. The limit on connections leaves room for all of them. */
const HELD_BYTES_MIN = 4 * 1024;
const LARGE_BYTES_MIN = 64 * 1024;
/** Clients may always keep this much, because disconnecting them doesn't help if something else fills the memory. */
const SPARED_BYTES = 8 * 1024 * 1024;
/** The more memory is missing, the longer the remaining clients are paused. */
const PAUSE_BYTES_PER_MS = 100 * 1024;
const PAUSE_MS_MAX = 500;
const PAUSE_CHECK_MS = 20;

const IPPROTO_TCP = 6;
const TCP_NOTSENT_LOWAT = 25;
/** The kernel accepts more bytes for a client only while fewer than this are unsent. Bytes in flight don't count. */
const KERNEL_UNSENT_BYTES = Int32Array.of(64 * 1024);

const holders = new Map<Socket, ClientHolder>();
/** The pauses that haven't ended. */
let pauseCount = 0;
let setSocketOption: GlibcFunction | null = null;

/**
 * From now on, new clients' unread replies stay in the process, which can drop them. Otherwise the kernel takes
 * several MiB for each client, and keeps them for minutes after an ordinary close.
 */
export function limitKernelSendQueues(): void {
  setSocketOption ??= loadGlibcFunction('int setsockopt(int, int, int, const int *, unsigned int)');
}

/** Registers a connection until its socket closes. */
export function addClientHolder(socket: Socket, holder: ClientHolder): void {
  if (socket.destroyed) return;
  holders.set(socket, holder);
  // This fails for a Unix socket, whose buffer is small anyway.
  setSocketOption?.(
    handleOf(socket)?.fd ?? -1,
    IPPROTO_TCP,
    TCP_NOTSENT_LOWAT,
    KERNEL_UNSENT_BYTES,
    KERNEL_UNSENT_BYTES.byteLength,
  );
  socket.once('close', () => holders.delete(socket));
}

export function disconnectClient(socket: Socket): void {
  const holder = holders.get(socket);
  holders.delete(socket);
  if (holder === undefined) socket.destroy();
  else holder.disconnect();
}

/**
 * Disconnects the largest holders, and returns their number. `kernelBytes` has the sizes of the kernel's buffers, by the
 * inode of their socket.
 */
export function disconnectLargestClients(
  excessBytes: number,
  kernelBytes: ReadonlyMap<number, number>,
): number {
  const sizes = [...holders].map(([socket, holder]) => {
    const inKernel = kernelBytes.size === 0 ? 0 : (kernelBytes.get(inodeOf(socket)) ?? 0);
    return { socket, bytes: holder.heldBytes + socket.readableLength + inKernel };
  });
  const chosen = largestOf(sizes, excessBytes);
  for (const { socket } of chosen) disconnectClient(socket);
  // Node.js frees much of their memory only some turns later, and the other clients could fill the rest meanwhile.
  if (chosen.length > 0) pauseClients(Math.min(PAUSE_MS_MAX, excessBytes / PAUSE_BYTES_PER_MS));
  return chosen.length;
}

function pauseClients(ms: number): void {
  for (const holder of holders.values()) holder.pauseFor?.(ms);
  pauseCount++;
  setTimeout(() => pauseCount--, ms).unref();
}

/**
 * Starts serving a new connection once the clients aren't paused, unless it has closed by then. Its first bytes may already
 * have been read, with hundreds of requests in them, so pausing it later wouldn't help.
 */
export function serveAfterPause(socket: Socket, serve: () => void): void {
  if (socket.destroyed) return;
  if (pauseCount === 0) return serve();
  // Each connection has its own timer, so that one of them can cause the next pause before the others are served.
  setTimeout(serveAfterPause, PAUSE_CHECK_MS, socket, serve).unref();
}

/**
 * Chooses enough to free `excessBytes`, and at least half of what the large holders have. Freeing less would soon need another full
 * garbage collection.
 */
export function largestOf<T extends { readonly bytes: number }>(all: readonly T[], excessBytes: number): T[] {
  const candidates = all.filter(({ bytes }) => bytes >= HELD_BYTES_MIN).sort((a, b) => b.bytes - a.bytes);
  let leftBytes = candidates.reduce((sum, { bytes }) => sum + bytes, 0);
  const largeBytes = candidates.reduce((sum, { bytes }) => sum + (bytes >= LARGE_BYTES_MIN ? bytes : 0), 0);
  const keptBytes = Math.max(SPARED_BYTES, leftBytes - Math.max(excessBytes, largeBytes / 2));
  return candidates.filter(({ bytes }) => (leftBytes -= bytes) + bytes > keptBytes);
}

/**
 * Closes a connection, and discards what the kernel hasn't sent. After an ordinary close, the kernel keeps up to several
 * MiB for a client that doesn't read, and they count toward a container's limit for minutes.
 */
export function resetConnection(socket: Socket): void {
  // Node.js can't reset a socket that it is shutting down, and would leak its descriptor.
  const isShutDown = socket.writableEnded && socket.writableLength === 0;
  // `resetAndDestroy` sets this flag too, but calling it on the socket inside a TLS socket can crash the process.
  if (!isShutDown && socket.localPort !== undefined)
    Object.assign(tcpSocketOf(socket), { resetAndClosing: true });
  socket.destroy();
}

/** Stops reading from a socket that Node.js' native HTTP/2 code reads, and that `pause` doesn't affect. The end of a write in progress also ends the pause. */
export function pauseNativeReads(socket: Socket, ms: number): void {
  const resume = (): void => {
    const handle = handleOf(socket);
    // Node.js itself doesn't read during a write. Reading now would defeat that backpressure.
    if (handle !== null && handle.writeQueueSize > 0) setTimeout(resume, PAUSE_MS_MAX).unref();
    else handle?.readStart();
  };
  handleOf(socket)?.readStop();
  setTimeout(resume, ms).unref();
}

interface TcpHandle {
  /** Negative on Windows. */
  readonly fd: number;
  readonly writeQueueSize: number;
  readStart(): void;
  readStop(): void;
}

/** Node.js has no public way to get the socket that a TLS socket wraps, or a socket's native handle. */
interface SocketInternals {
  readonly _parent?: Socket | null;
  readonly _handle?: TcpHandle | null;
}

function tcpSocketOf(socket: Socket): Socket {
  return (socket as SocketInternals)._parent ?? socket;
}

function handleOf(socket: Socket): TcpHandle | null {
  return (tcpSocketOf(socket) as SocketInternals)._handle ?? null;
}

function inodeOf(socket: Socket): number {
  const fd = handleOf(socket)?.fd ?? -1;
  return fd < 0 ? -1 : fstatSync(fd).ino;
}
