/** A response of server-sent events. While nothing happens it sends comments, so that proxies keep it and clients see that it lives. */
import type { CancelTimer, HttpRequest, HttpStream, Timers } from '../../ports/index.js';

const HEARTBEAT_MS = 10_000;

export class EventStream {
  /** The client has not read what was sent before. */
  isFull = false;
  isClosed = false;
  private readonly stream: HttpStream;
  private cancelHeartbeat: CancelTimer;

  constructor(
    request: HttpRequest,
    private readonly timers: Timers,
    listener: { onDrain?(): void; onClose?(): void } = {},
  ) {
    this.stream = request.openStream('text/event-stream', {
      onDrain: () => {
        this.isFull = false;
        listener.onDrain?.();
      },
      onClose: () => {
        this.end();
        listener.onClose?.();
      },
    });
    this.cancelHeartbeat = this.beatLater();
  }

  /** A client that connects again sends the last `id` as the header `Last-Event-ID`. */
  send(event: string, json: string, id?: string): void {
    this.write(`event: ${event}\n${id === undefined ? '' : `id: ${id}\n`}data: ${json}\n\n`);
  }

  end(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.cancelHeartbeat();
    this.stream.end();
  }

  private write(text: string): void {
    if (!this.isClosed && !this.stream.write(text)) this.isFull = true;
  }

  private beatLater(): CancelTimer {
    return this.timers.after(HEARTBEAT_MS, () => {
      if (!this.isFull) this.write(':\n\n');
      this.cancelHeartbeat = this.beatLater();
    });
  }
}
