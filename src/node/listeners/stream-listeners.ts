/** The listeners for Redis clients, before and after the node becomes a member of a cluster. */
import { encodeUtf8 } from '../../base/index.js';
import { FAILURE_TEXTS } from '../../kv/index.js';
import type { ByteStream, CloseListener, StreamHandler, StreamListeners } from '../../ports/index.js';

export interface StreamAddress {
  readonly address: string;
  readonly accept: (stream: ByteStream) => StreamHandler;
}

/** Listens at several addresses for streams. They are opened one after the other, and closed together. */
export class Listeners {
  private readonly closers: CloseListener[] = [];
  private isClosed = false;

  constructor(
    private readonly streams: StreamListeners,
    private readonly addresses: readonly StreamAddress[],
  ) {}

  /** `done` gets the error of the first address where listening fails. */
  open(done: (error: Error | null) => void): void {
    const next = this.addresses[this.closers.length];
    if (next === undefined || this.isClosed) return done(null);
    this.streams.listen(next.address, next.accept, (error, _bound, close) => {
      if (error !== null) return done(error);
      this.closers.push(close);
      if (this.isClosed) this.close();
      this.open(done);
    });
  }

  /** Frees the addresses. Open streams go on: their handlers end them. */
  close(): void {
    this.isClosed = true;
    for (const close of this.closers.splice(0)) close(() => undefined);
  }
}

const WHY_NOBODY_SERVES = encodeUtf8(`-${FAILURE_TEXTS.NOT_INITIALISED}\r\n`);

/**
 * Listens at the addresses for Redis clients from the start of the process, before the node is a member of a cluster. So a port
 * that is taken ends the process at once, and not while a cluster is being founded. Clients that connect get an error with the
 * reason.
 */
export class PortReservation {
  private readonly listeners: Listeners;
  private readonly clients = new Set<ByteStream>();

  constructor(streams: StreamListeners, resp: readonly string[]) {
    const listeners = resp.map((address) => ({
      address,
      accept: (stream: ByteStream) => this.explain(stream),
    }));
    // For port 0 the system chooses a free port later.
    this.listeners = new Listeners(
      streams,
      listeners.filter(({ address }) => !address.endsWith(':0')),
    );
  }

  /** `done` gets the error of the first address that is taken. */
  reserve(done: (error: Error | null) => void): void {
    this.listeners.open(done);
  }

  /** Frees the addresses at once, so that the front end can listen there. */
  release(): void {
    this.listeners.close();
    for (const stream of this.clients) stream.destroy();
  }

  private explain(stream: ByteStream): StreamHandler {
    this.clients.add(stream);
    let isTold = false;
    return {
      onData: () => {
        // A request may come in several pieces. It gets one answer.
        if (isTold) return;
        isTold = true;
        stream.write(WHY_NOBODY_SERVES);
        stream.end();
      },
      onDrain: () => undefined,
      onClose: () => this.clients.delete(stream),
    };
  }
}
