/**
 * What the server needs from the internals of grpc-js and Node's `http2`. grpc-js has no options to limit how much a
 * client can make it buffer, so the server has to see each session and stream before the library does
 * (docs/design/clients.md#grpc-js). The library's version is pinned, and
 * `test/unit/adapters/grpc/internals.test.ts` fails if an assumption made here no longer holds.
 */
import type { Http2Server, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2';
import type { Server } from '@grpc/grpc-js';
import { must } from '../../foundation/base/index.js';

export type StreamHandler = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => void;

/**
 * Returns the Node.js HTTP/2 server that grpc-js created when `server.createConnectionInjector` was called. There must
 * have been exactly one such call. Also detaches grpc-js's handler for new streams and returns it. That handler runs
 * `server`'s interceptors synchronously.
 */
export function detachStreamHandler(server: Server): { http2: Http2Server; handleStream: StreamHandler } {
  const [found] = (server as unknown as { http2Servers: Map<Http2Server, unknown> }).http2Servers.keys();
  const http2 = must(found, 'the HTTP/2 server of grpc-js');
  const handleStream = must(http2.listeners('stream')[0], 'the stream handler of grpc-js');
  http2.off('stream', handleStream);
  return { http2, handleStream: handleStream as unknown as StreamHandler };
}

const ORDINARY_HEADER_BYTES = 1024;
const BALLAST_BYTES = 8 * 1024 * 1024;
let uncountedBytes = 0;
let ballast: WeakRef<Buffer>[] = [];

/**
 * Makes V8 account for the memory of large headers. Node.js keeps long header values outside the heap until the next
 * full garbage collection. V8 doesn't count that memory when it schedules collections, so a flood of large headers
 * would pile up.
 *
 * This function therefore allocates the same amount of memory as buffers, which V8 does count. The buffers are never
 * written, so they use no physical memory. They are held by `WeakRef`s, so that only a full collection frees them.
 */
export function countHeaderGarbage(bytes: number): void {
  if (bytes <= ORDINARY_HEADER_BYTES) return;
  uncountedBytes += bytes;
  if (uncountedBytes < BALLAST_BYTES) return;
  uncountedBytes = 0;
  // Never call `deref`, which would keep the buffers alive. V8 collects them long before the list is full.
  ballast = [...ballast.slice(-31), new WeakRef(Buffer.allocUnsafeSlow(BALLAST_BYTES))];
}

/**
 * Receives a request's bytes as they arrive, in place of grpc-js. The bytes bypass the stream's own buffer. In that
 * buffer, each frame of a paused call would be a separate object, and even a one-byte frame would keep a whole socket
 * read in memory.
 */
export class RequestReader {
  private isPaused = true;
  private isWindowFrozen = true;

  constructor(private readonly stream: ServerHttp2Stream) {}

  start(onData: (bytes: Buffer) => void): void {
    const { stream } = this;
    stream.removeAllListeners('data');
    let buffered = stream.read() as Buffer | null;
    // `read` returns only the first buffered chunk.
    while (buffered !== null && stream.readableLength > 0)
      buffered = Buffer.concat([buffered, stream.read() as Buffer]);
    const push = stream.push.bind(stream);
    // When `push` returns false, Node.js stops renewing the stream's flow-control window until `_read` is called.
    stream.push = (bytes: Buffer | null): boolean => {
      if (bytes === null) return push(null);
      onData(bytes);
      this.isWindowFrozen = this.isPaused;
      return !this.isPaused;
    };
    if (buffered !== null) onData(buffered);
  }

  /** A paused request still receives what its flow-control window allows. */
  setPaused(isPaused: boolean): void {
    this.isPaused = isPaused;
    if (isPaused || !this.isWindowFrozen) return;
    this.isWindowFrozen = false;
    this.stream._read(0);
  }
}
