/** The listeners for Redis clients, before and after the node becomes a cluster member. */
import { encodeUtf8 } from '../../../foundation/base/index.js';
import { FAILURE_TEXTS } from '../../../shard/protocol/index.js';
import type {
  ByteStream,
  CloseListener,
  StreamHandler,
  StreamListeners,
} from '../../../foundation/ports/index.js';

export interface StreamAddress {
  readonly address: string;
  readonly accept: (stream: ByteStream) => StreamHandler;
}

/** Listens for connections on several addresses. The listeners are opened one at a time and closed together. */
export class Listeners {
  private readonly closers: CloseListener[] = [];
  private readonly waiting: ((error: Error | null) => void)[] = [];
  private isClosed = false;

  constructor(
    private readonly streams: StreamListeners,
    private readonly addresses: readonly StreamAddress[],
  ) {}

  /** Can be called repeatedly. `done` gets the error from the first address that fails. */
  open(done: (error: Error | null) => void): void {
    if (this.waiting.push(done) > 1) return;
    this.openNext((error) => {
      for (const waiter of this.waiting.splice(0)) waiter(error);
    });
  }

  private openNext(done: (error: Error | null) => void): void {
    const next = this.addresses[this.closers.length];
    if (next === undefined || this.isClosed) return done(null);
    this.streams.listen(next.address, next.accept, (error, _bound, close) => {
      if (error !== null) return done(error);
      this.closers.push(close);
      if (this.isClosed) this.close();
      this.openNext(done);
    });
  }

  /** Releases the addresses. Open connections stay open until their handlers close them. */
  close(): void {
    this.isClosed = true;
    for (const close of this.closers.splice(0)) close(() => undefined);
  }
}

const NOT_INITIALIZED_REPLY = encodeUtf8(`-${FAILURE_TEXTS.NOT_INITIALIZED}\r\n`);

/**
 * Listens on the Redis addresses from process startup, before the node is a cluster member. If a port is in use, the
 * process therefore exits immediately rather than in the middle of creating a cluster. Clients that connect get an
 * error that explains why they can't be served yet.
 */
export class PortReservation {
  private readonly listeners: Listeners;
  private readonly clients = new Set<ByteStream>();

  constructor(streams: StreamListeners, resp: readonly string[]) {
    const listeners = resp.map((address) => ({
      address,
      accept: (stream: ByteStream) => this.explain(stream),
    }));
    // Don't reserve addresses with port 0. The OS assigns them a free port later.
    this.listeners = new Listeners(
      streams,
      listeners.filter(({ address }) => !address.endsWith(':0')),
    );
  }

  /** `done` gets the error from the first address that is in use. */
  reserve(done: (error: Error | null) => void): void {
    this.listeners.open(done);
  }

  /** Releases the addresses immediately, so that the Redis server can listen on them. */
  release(): void {
    this.listeners.close();
    for (const stream of this.clients) stream.destroy();
  }

  private explain(stream: ByteStream): StreamHandler {
    this.clients.add(stream);
    let hasReplied = false;
    return {
      onData: () => {
        // A request may arrive in several pieces, but gets only one reply.
        if (hasReplied) return;
        hasReplied = true;
        stream.write(NOT_INITIALIZED_REPLY);
        stream.end();
      },
      onDrain: () => undefined,
      onClose: () => this.clients.delete(stream),
    };
  }
}
