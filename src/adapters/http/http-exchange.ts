/**
 * One HTTP request and its response. The body is read only when the handler asks for it, which is after the login. The
 * body counts against the input budget (foundation/base/input-budget.ts). Responses that clients haven't read yet share
 * one limit for the whole listener.
 */
import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import {
  BUFFERS,
  ByteWriter,
  holdBytes,
  noteAllocation,
  SMALL_INPUT_BYTES,
  WRITE_GRACE_MS,
  type ClientMemory,
  type InputBudget,
  type MemoryAccount,
} from '../../foundation/base/index.js';
import type {
  Caller,
  CallerOutput,
  ClientHolder,
  HttpRequest,
  HttpResponse,
  HttpStream,
  WriteListener,
} from '../../foundation/ports/index.js';
import { disconnectClient, resetConnection } from '../tcp/client-holders.js';

/** Browsers must not execute, frame, cache or share these responses. The console's page has its own policy. */
const HEADERS: OutgoingHttpHeaders = {
  'cache-control': 'no-store',
  'x-content-type-options': 'nosniff',
  'content-security-policy': "default-src 'none'; frame-ancestors 'none'; sandbox",
  'cross-origin-resource-policy': 'same-origin',
};

const TARGET = /^(?:https?:\/\/([^/?]*))?([^?]*)\??(.*)$/is;

/** Splits a request's target. If that is a whole URL, its `authority` replaces the Host header (RFC 9112, 3.2.2). */
export function targetOf({ url = '' }: IncomingMessage): {
  authority: string | undefined;
  path: string;
  query: string;
} {
  // `URL` would rewrite the keys in a path, such as `a/../b`.
  const [, authority, path, query = ''] = TARGET.exec(url) ?? [];
  return { authority, path: path || '/', query };
}

export class HttpExchange implements HttpRequest {
  readonly method: string;
  readonly path: string;
  readonly query: string;
  private readonly authority: string | undefined;
  /** After a call of `setHeader`, `writeHead` would take a slower path for all headers. */
  private readonly responseHeaders: OutgoingHttpHeaders = { ...HEADERS };

  constructor(
    private readonly request: IncomingMessage,
    private readonly response: ServerResponse,
    readonly caller: Caller,
    private readonly deps: {
      readonly input: InputBudget;
      readonly unsent: UnsentResponses;
      readonly output: HttpOutput;
      readonly holder: HttpHolder;
      readonly bodyMsMax: number;
      readonly onTooLarge?: () => void;
    },
  ) {
    noteAllocation(WAITING_REQUEST_BYTES);
    const { authority, path, query } = targetOf(request);
    this.method = request.method ?? 'GET';
    this.authority = authority;
    this.path = path;
    this.query = query;
    // The client may disconnect at any moment.
    request.on('error', () => undefined);
    response.on('error', () => undefined);
    if (this.header('content-length') === '' && this.header('transfer-encoding') === '') return;
    // Close the connection unless the body arrives in time.
    const { socket } = request;
    const timer = setTimeout(() => void (request.complete || socket.destroy()), deps.bodyMsMax).unref();
    request.once('close', () => clearTimeout(timer));
  }

  header(name: string): string {
    if (name === 'host' && this.authority !== undefined) return this.authority;
    const value = this.request.headers[name];
    // An empty If-Match is a list that nothing matches. It must not look like a missing header, which allows any write.
    return name === 'if-match' && value === '' ? ',' : String(value ?? '');
  }

  setResponseHeader(name: string, value: string): void {
    this.responseHeaders[name] = value;
  }

  readBody(bytesMax: number, done: Parameters<HttpRequest['readBody']>[1]): void {
    const { request } = this;
    const { input, holder, onTooLarge } = this.deps;
    if (request.destroyed) return done('OVERLOADED');
    if (Number(this.header('content-length')) > bytesMax) {
      onTooLarge?.();
      return done('TOO_LARGE');
    }
    // Copy the chunks instead of keeping them. A client may send one byte per chunk, and each chunk object uses
    // hundreds of bytes of memory.
    const body = new ByteWriter(0, BUFFERS);
    const finish = (outcome: Parameters<typeof done>[0]): void => {
      request.off('data', onData).off('end', onEnd).off('close', sender.rejectInput).resume();
      input.release(sender);
      holder.bodyBytes = 0;
      done(outcome);
      BUFFERS.give(body.buffer);
    };
    const sender = {
      receivedBytes: 0,
      isBlockedByNode: false,
      resumeInput: (): void => void request.resume(),
      rejectInput: (): void => finish('OVERLOADED'),
    };
    const onData = (chunk: Buffer): void => {
      noteAllocation(chunk.length);
      body.bytes(chunk);
      holder.bodyBytes = body.buffer.length;
      sender.receivedBytes += chunk.length;
      const bytes = sender.receivedBytes;
      if (bytes > bytesMax) {
        onTooLarge?.();
        finish('TOO_LARGE');
      } else if (bytes > SMALL_INPUT_BYTES && !input.hold(sender, bytes)) request.pause();
    };
    const onEnd = (): void => finish(body.view());
    request.on('data', onData).on('end', onEnd).on('close', sender.rejectInput);
  }

  onAbandoned(listener: () => void): void {
    const { request, response } = this;
    if (request.socket.destroyed) setImmediate(listener);
    else response.once('close', () => void (response.writableEnded || listener()));
  }

  reply({ status, contentType, body, headers, onWritten }: HttpResponse): void {
    const { response, request } = this;
    if (response.headersSent || request.socket.destroyed) return onWritten?.(false);
    if (onWritten !== undefined) this.reportWrite(onWritten);
    // Discard the rest of the body, because many clients don't read the response until they have sent everything.
    request.resume();
    let bytes = typeof body === 'string' ? Buffer.from(body, 'utf8') : body;
    noteAllocation(bytes.length);
    const hasBody = status !== 204 && status !== 304;
    const content = hasBody ? { 'content-type': contentType, 'content-length': bytes.length } : {};
    response.writeHead(status, Object.assign(this.responseHeaders, content, headers));
    if (!hasBody || this.method === 'HEAD') return void response.end();
    if (typeof body !== 'string') {
      bytes = holdBytes(body);
      // Unlike the callback of `end`, this event also follows if the client leaves first.
      response.once('close', () => BUFFERS.give(bytes));
    }
    const { socket } = request;
    if (this.deps.output.takeKeep()) {
      // The socket times out only if the client reads nothing.
      response.setTimeout(WRITE_GRACE_MS, () => socket.destroy());
      const account = this.deps.unsent.keep(bytes.length);
      response.once('close', () => account?.close());
      return void response.end(bytes);
    }
    this.deps.unsent.add(socket, bytes.length);
    response.end(bytes, () => this.deps.unsent.add(socket, -bytes.length));
  }

  private reportWrite(onWritten: WriteListener): void {
    const { response, request } = this;
    const { socket } = request;
    this.deps.holder.hasReportedWrites = true;
    // Node.js also emits 'finish' if the write fails. Its own listener may then close the socket, so this one goes first.
    const report = (isWritten: boolean): void => {
      response.off('finish', onFinish).off('close', onClose);
      onWritten(isWritten);
    };
    const onFinish = (): void => report(!socket.destroyed && socket.errored === null);
    const onClose = (): void => report(false);
    response.prependListener('finish', onFinish).on('close', onClose);
  }

  openStream(contentType: string, handler: Parameters<HttpRequest['openStream']>[1]): HttpStream {
    const { response, request } = this;
    const { socket } = request;
    // Listen for the socket's close event, because the stream and its connection close together. A pipelined response
    // that is still waiting for earlier responses gets no close event of its own.
    const onClose = (): void => handler.onClose();
    if (socket.destroyed) setImmediate(onClose);
    else socket.once('close', onClose);
    response.on('drain', () => handler.onDrain());
    // Without `x-accel-buffering`, nginx buffers the events.
    response.writeHead(200, {
      ...this.responseHeaders,
      'content-type': contentType,
      connection: 'close',
      'x-accel-buffering': 'no',
    });
    response.flushHeaders();
    const isKept = this.deps.output.takeKeep();
    return {
      write: (data) => {
        if (response.writableEnded || socket.destroyed) return false;
        noteAllocation(data.length);
        if (isKept) return response.write(data);
        this.deps.unsent.add(socket, data.length);
        return response.write(data, () => this.deps.unsent.add(socket, -data.length));
      },
      end: (onWritten) => {
        if (onWritten !== undefined) this.reportWrite(onWritten);
        response.end();
      },
      abort: () => void socket.destroy(),
    };
  }
}

/** A pipelined request that waits for its turn may have this many bytes of headers. */
const WAITING_REQUEST_BYTES = 16 * 1024;

/** What one connection holds. */
export class HttpHolder implements ClientHolder {
  /** The number of requests whose responses haven't been sent. */
  openCount = 0;
  bodyBytes = 0;
  /** Set once a response has had a `WriteListener`, which relies on the operating system to deliver it. */
  hasReportedWrites = false;

  constructor(private readonly socket: Socket) {}

  get heldBytes(): number {
    const waitingBytes = Math.max(0, this.openCount - 1) * WAITING_REQUEST_BYTES;
    return this.bodyBytes + this.socket.writableLength + waitingBytes;
  }

  disconnect(): void {
    if (this.hasReportedWrites) this.socket.destroy();
    else resetConnection(this.socket);
  }

  /** One read can have more than a thousand pipelined requests. */
  pauseFor(ms: number): void {
    const { socket } = this;
    if (socket.isPaused()) return;
    socket.pause();
    setTimeout(() => socket.resume(), ms).unref();
  }
}

/** A connection has one response in progress at a time, so none is unread while a request runs. */
export class HttpOutput implements CallerOutput {
  readonly fillRatio = 0;
  private keepsResponse = false;

  keep(): void {
    this.keepsResponse = true;
  }

  /** Whether `keep` was called for the response that is about to be sent. */
  takeKeep(): boolean {
    const { keepsResponse } = this;
    this.keepsResponse = false;
    return keepsResponse;
  }
}

/**
 * Tracks unsent response bytes. Over the listener's limit, the connections with the most unread bytes are closed. They also
 * count toward the node's memory for clients.
 */
export class UnsentResponses {
  private readonly bySocket = new Map<
    Socket,
    { bytes: number; readonly account: MemoryAccount | undefined }
  >();
  private readonly watched = new WeakSet<Socket>();
  private totalBytes = 0;

  constructor(
    private readonly bytesMax: () => number,
    private readonly memory?: ClientMemory,
  ) {}

  /** Counts a write's response, but only toward the node's memory. It is never evicted, because it has a timeout. */
  keep(bytes: number): MemoryAccount | undefined {
    const account = this.memory?.account({ readProgress: 0, graceMs: Infinity, evict: () => undefined });
    account?.set(bytes);
    return account;
  }

  /** `bytes` is negative for bytes that have been sent. */
  add(socket: Socket, bytes: number): void {
    if (socket.destroyed) return;
    if (!this.watched.has(socket)) socket.once('close', () => this.forget(socket));
    this.watched.add(socket);
    while (bytes > 0 && this.totalBytes + bytes > this.bytesMax() && this.bySocket.size > 0) {
      const [largest] = [...this.bySocket].reduce((most, each) =>
        each[1].bytes > most[1].bytes ? each : most,
      );
      this.close(largest);
      if (largest === socket) return;
    }
    // Node.js doesn't report how much of one response has been read, so every response gets the longer grace period.
    const held = this.bySocket.get(socket) ?? {
      bytes: 0,
      account: this.memory?.account({
        readProgress: 0,
        graceMs: WRITE_GRACE_MS,
        evict: () => this.close(socket),
      }),
    };
    this.bySocket.set(socket, held);
    this.totalBytes += bytes;
    held.bytes += bytes;
    if (held.bytes > 0) held.account?.set(held.bytes);
    else this.forget(socket);
  }

  private close(socket: Socket): void {
    this.forget(socket);
    disconnectClient(socket);
  }

  private forget(socket: Socket): void {
    const held = this.bySocket.get(socket);
    this.totalBytes -= held?.bytes ?? 0;
    this.bySocket.delete(socket);
    held?.account?.close();
  }
}
