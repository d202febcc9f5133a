/**
 * The simulated `Cache` service. Operation streams and shard map streams are carried over simulated byte streams, so
 * they are subject to the same delays, resets, partitions and crashes. The server side is the handler that a node gave
 * its `RpcServer`. The client side is the port that the SDK uses.
 *
 * A frame is `u8 kind | u32 length | payload`. The client first sends `pipeline`, `watch` or `shardMap` (with its
 * request), and then `message` frames. The server sends `opened`, then `message` frames, and finally `end` (a reason, a
 * space and a description) before it closes the stream.
 *
 * As over gRPC, a pipeline's messages are in pooled buffers in both directions, so the simulator checks their use.
 */
import {
  BUFFERS,
  ByteReader,
  ByteWriter,
  concatBytes,
  copyBytes,
  decodeUtf8,
  EMPTY_BYTES,
  encodeUtf8,
  readU32,
  type ErrorReason,
} from '../../../src/foundation/base/index.js';
import type {
  ByteStream,
  CacheFailure,
  ClientStream,
  ClientStreamHandler,
  ClientTransport,
  MessageStream,
  MessageStreamHandler,
  RpcHandlers,
  StreamHandler,
  WriteListener,
} from '../../../src/foundation/ports/index.js';
import type { Owner } from './loop.js';
import type { SimStreamWorld } from './network-streams.js';
import { FakeCaller } from '../../support/access.js';

const Kind = { pipeline: 1, shardMap: 2, message: 3, opened: 4, end: 5, watch: 6 } as const;
const HEAD_BYTES = 5;

/** Returns the byte stream address of the `Cache` service on the node with this gRPC address. */
export function cacheAddress(grpc: string): string {
  return `${grpc}/cache`;
}

function frame(kind: number, payload: Uint8Array): Uint8Array {
  const w = new ByteWriter(HEAD_BYTES + payload.length);
  w.u8(kind);
  w.u32(payload.length);
  w.bytes(payload);
  return w.take();
}

/** Lends a message in a pooled buffer, which is overwritten as soon as nobody holds it. */
function lend(payload: Uint8Array, handler: Pick<MessageStreamHandler, 'onMessage'>): void {
  const message = BUFFERS.copy(payload);
  handler.onMessage(message);
  BUFFERS.give(message);
}

/** Reassembles frames one at a time, so that a side that pauses in between receives no more. */
class Frames {
  private rest: Uint8Array = EMPTY_BYTES;

  push(bytes: Uint8Array): void {
    this.rest = concatBytes([this.rest, bytes]);
  }

  next(): { kind: number; payload: Uint8Array } | null {
    const { rest } = this;
    if (rest.length < HEAD_BYTES) return null;
    const end = HEAD_BYTES + readU32(rest, 1);
    if (rest.length < end) return null;
    this.rest = copyBytes(rest, end);
    return { kind: new ByteReader(rest).u8(), payload: copyBytes(rest, HEAD_BYTES, end) };
  }
}

/** A call as the node's handler sees it. */
class ServerCall implements MessageStream, StreamHandler {
  readonly pool = BUFFERS;
  private readonly frames = new Frames();
  private lendsMessages = false;
  private handler: MessageStreamHandler | null = null;
  private readonly caller: FakeCaller;
  private paused = false;
  private over = false;
  private writtenBytes = 0;

  constructor(
    private readonly stream: ByteStream,
    private readonly handlers: RpcHandlers,
  ) {
    this.caller = new FakeCaller(stream.remoteAddress);
  }

  onData(bytes: Uint8Array): void {
    this.frames.push(bytes);
    this.deliver();
  }

  onDrain(): void {
    if (!this.over) this.handler?.onDrain();
  }

  onClose(): void {
    this.over = true;
    this.handler?.onClose();
    this.caller.close();
  }

  write(bytes: Uint8Array, onWritten?: WriteListener): boolean {
    if (this.over) {
      onWritten?.(false);
      return false;
    }
    const message = frame(Kind.message, bytes);
    this.writtenBytes += message.length;
    const hasRoom = this.stream.write(message);
    // The simulated stream's buffer stands for the operating system's.
    onWritten?.(this.stream.isLost !== true);
    return hasRoom;
  }

  /** Excludes the `opened` frame, which is sent first and doesn't come from the handler. */
  bufferedBytes(): number {
    return Math.min(this.stream.bufferedBytes(), this.writtenBytes);
  }

  pause(): void {
    this.paused = true;
    this.stream.pause();
  }

  resume(): void {
    if (!this.paused) return;
    this.paused = false;
    this.stream.resume();
    this.deliver();
  }

  end(failure: CacheFailure | null): void {
    if (this.over) return;
    this.over = true;
    const words = failure === null ? 'UNAVAILABLE ended' : `${failure.code} ${failure.message}`;
    this.stream.write(frame(Kind.end, encodeUtf8(words)));
    this.stream.end();
  }

  private deliver(): void {
    while (!this.paused && !this.over) {
      const next = this.frames.next();
      if (next === null) return;
      if (next.kind !== Kind.message) this.open(next.kind, next.payload);
      else if (this.lendsMessages && this.handler !== null) lend(next.payload, this.handler);
      else this.handler?.onMessage(next.payload);
    }
  }

  /** The simulated SDK sends no credentials, so authentication completes immediately. */
  private open(kind: number, request: Uint8Array): void {
    this.handlers.logIn(this.caller, '', ({ rejection, cache }) => {
      if (rejection !== null) return this.end(rejection);
      this.stream.write(frame(Kind.opened, EMPTY_BYTES));
      this.lendsMessages = kind === Kind.pipeline;
      if (kind === Kind.shardMap) this.handler = cache.watchShardMap(request, this);
      else this.handler = kind === Kind.pipeline ? cache.pipeline(this) : cache.watch(this);
    });
  }
}

/** Accepts a node's incoming calls. `done` is called as for any listener. */
export function listenForCache(
  world: SimStreamWorld,
  owner: Owner,
  grpc: string,
  handlers: RpcHandlers,
  done: (close: (closed: () => void) => void) => void,
): void {
  world.listeners(owner).listen(
    cacheAddress(grpc),
    (stream) => new ServerCall(stream, handlers),
    (_error, _bound, close) => done(close),
  );
}

/** The SDK's port for one simulated client. */
export class SimCacheTransport implements ClientTransport {
  readonly pool = BUFFERS;
  private readonly open = new Set<ByteStream>();

  constructor(
    private readonly world: SimStreamWorld,
    private readonly owner: Owner,
    private readonly resolve: (address: string) => string,
  ) {}

  openPipeline(address: string, handler: ClientStreamHandler): ClientStream {
    return this.openStream(address, Kind.pipeline, handler);
  }

  openWatch(address: string, handler: ClientStreamHandler): ClientStream {
    return this.openStream(address, Kind.watch, handler);
  }

  private openStream(address: string, kind: number, handler: ClientStreamHandler): ClientStream {
    const stream = this.call(address, kind, EMPTY_BYTES, handler);
    return {
      write: (bytes) => stream.write(frame(Kind.message, bytes)),
      close: () => this.drop(stream),
    };
  }

  watchShardMap(address: string, handler: ClientStreamHandler): { close(): void } {
    const stream = this.call(address, Kind.shardMap, EMPTY_BYTES, handler);
    return { close: () => this.drop(stream) };
  }

  close(): void {
    for (const stream of [...this.open]) this.drop(stream);
  }

  private drop(stream: ByteStream): void {
    this.open.delete(stream);
    stream.destroy();
  }

  private call(address: string, kind: number, payload: Uint8Array, handler: ClientStreamHandler): ByteStream {
    const frames = new Frames();
    const lendsMessages = kind === Kind.pipeline && handler.borrowsMessages === true;
    let ended = false;
    const end = (code: ErrorReason, message: string): void => {
      if (ended || !this.open.has(stream)) return;
      ended = true;
      this.open.delete(stream);
      handler.onEnd({ code, message });
    };
    const stream = this.world.connect(this.owner, cacheAddress(this.resolve(address)), {
      onData: (bytes) => {
        frames.push(bytes);
        while (!ended && this.open.has(stream)) {
          const next = frames.next();
          if (next === null) return;
          if (next.kind === Kind.opened) handler.onOpen();
          else if (next.kind === Kind.message && lendsMessages) lend(next.payload, handler);
          else if (next.kind === Kind.message) handler.onMessage(next.payload);
          else {
            const [code, ...words] = decodeUtf8(next.payload).split(' ');
            end(code as ErrorReason, words.join(' '));
          }
        }
      },
      onDrain: () => {
        if (!ended && this.open.has(stream)) handler.onDrain();
      },
      onClose: () => end('UNAVAILABLE', `${address}: the stream broke`),
    });
    this.open.add(stream);
    stream.write(frame(kind, payload));
    return stream;
  }
}
