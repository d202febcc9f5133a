/**
 * One gRPC call at the listener for clients: its messages, its deadline and its status, on a stream of HTTP/2.
 *
 * Invariants: the handler is never called from inside a method of the call other than `listen`. Its `onClose` is
 * called once, and nothing after it. Once the call has its status, the handler gets nothing but `onClose`.
 */
import { status } from '@grpc/grpc-js';
import type { InputBudget } from '../../base/index.js';
import type { Caller, MessageStreamHandler } from '../../ports/index.js';
import type { Http2Connection } from '../http2/connection.js';
import { encodeHeaders } from '../http2/hpack.js';
import type { Http2Stream, StreamListener } from '../http2/stream.js';
import { MessageInput, PREFIX_BYTES, type MessageReceiver } from './message-input.js';

/** Above this number of queued bytes `write` returns false; `onDrain` is called when it has fallen below. */
const HIGH_WATER_BYTES = 64 * 1024;
/** Node.js would fire a longer timer at once. A later deadline counts as none. */
const TIMER_MS_MAX = 2 ** 31 - 1;
const MS_OF_UNIT: Readonly<Record<string, number>> = {
  H: 3_600_000,
  M: 60_000,
  S: 1000,
  m: 1,
  u: 1e-3,
  n: 1e-6,
};

const RESPONSE_FIELDS = { ':status': '200', 'content-type': 'application/grpc' };
const RESPONSE_HEADERS = encodeHeaders(RESPONSE_FIELDS);
const OK_TRAILERS = encodeHeaders({ 'grpc-status': String(status.OK) });

/** Serves the calls of one method. */
export type Method = (call: ServerCall) => void;

/** What the calls of one connection share. */
export interface CallOrigin {
  readonly connection: Http2Connection;
  readonly caller: Caller;
  readonly input: InputBudget;
  /** The largest message in either direction. */
  readonly messageBytesMax: number;
}

export class ServerCall implements StreamListener, MessageReceiver {
  messageBytesMax = 0;
  /** The call has its status, or is closed. */
  isOver = false;
  private readonly input: MessageInput;
  private handler: MessageStreamHandler | null = null;
  private hasResponded = false;
  private isFull = false;
  private wantsInput = false;
  private deadlineAtMs = Infinity;
  private timer: ReturnType<typeof setTimeout> | null = null;

  constructor(
    readonly origin: CallOrigin,
    private readonly stream: Http2Stream,
    private readonly headers: ReadonlyMap<string, string>,
  ) {
    this.input = new MessageInput(this, stream, origin.input);
    stream.listener = this;
    const timeout = headers.get('grpc-timeout');
    if (timeout !== undefined) this.setDeadline(timeout);
  }

  /** The request's metadata of that name; empty without it. */
  header(name: string): string {
    return this.headers.get(name) ?? '';
  }

  /** Infinity without a deadline. */
  get timeLeftMs(): number {
    return this.deadlineAtMs === Infinity ? Infinity : Math.max(0, this.deadlineAtMs - performance.now());
  }

  get queuedBytes(): number {
    return this.stream.queuedBytes;
  }

  /** Begins to read the request, whose messages may have at most `messageBytesMax` bytes. */
  listen(handler: MessageStreamHandler, messageBytesMax = this.origin.messageBytesMax): void {
    this.handler = handler;
    this.messageBytesMax = messageBytesMax;
    this.wantsInput = true;
    this.input.resume();
  }

  pause(): void {
    this.wantsInput = false;
    this.input.pause();
  }

  resume(): void {
    if (this.wantsInput || this.handler === null) return;
    this.wantsInput = true;
    if (!this.input.holdsInput) return this.input.resume();
    process.nextTick(() => {
      if (this.wantsInput) this.input.resume();
    });
  }

  /** Sends the headers of the response, unless they were sent. The first message does that, too. */
  respond(): void {
    if (this.hasResponded || this.isOver) return;
    this.hasResponded = true;
    this.stream.respond(RESPONSE_HEADERS);
  }

  /** Queues a message, which must not be changed afterwards. Returns false if the caller should wait for `onDrain`. */
  write(message: Uint8Array): boolean {
    const { length } = message;
    if (length > this.origin.messageBytesMax)
      this.finish(status.RESOURCE_EXHAUSTED, `the answer has more than ${this.origin.messageBytesMax} bytes`);
    if (this.isOver) return false;
    this.respond();
    const prefix = new Uint8Array(PREFIX_BYTES);
    for (let at = 1; at < PREFIX_BYTES; at++) prefix[at] = length >>> (8 * (PREFIX_BYTES - 1 - at));
    this.stream.write(prefix);
    this.stream.write(message);
    this.isFull = this.queuedBytes > HIGH_WATER_BYTES;
    return !this.isFull;
  }

  /** Ends the call with its only message. */
  answer(message: Uint8Array): void {
    this.write(message);
    this.finish(status.OK, '');
  }

  /** Sends the status behind the queued messages, unless the call is over. The values of `metadata` must be ASCII. */
  finish(code: status, message: string, metadata?: Readonly<Record<string, string>>): void {
    if (this.isOver) return;
    this.stop();
    if (code === status.OK && this.hasResponded) return this.stream.end(OK_TRAILERS);
    const trailers = { 'grpc-status': String(code), 'grpc-message': percentEncoded(message), ...metadata };
    this.stream.end(encodeHeaders(this.hasResponded ? trailers : { ...RESPONSE_FIELDS, ...trailers }));
  }

  private setDeadline(timeout: string): void {
    if (!/^\d{1,8}[HMSmun]$/.test(timeout))
      return this.finish(status.INTERNAL, 'the header grpc-timeout is malformed');
    const timeoutMs = Math.ceil(parseInt(timeout, 10) * (MS_OF_UNIT[timeout.slice(-1)] as number));
    if (timeoutMs > TIMER_MS_MAX) return;
    this.deadlineAtMs = performance.now() + timeoutMs;
    this.timer = setTimeout(expire, timeoutMs, this);
  }

  private stop(): void {
    this.isOver = true;
    if (this.timer !== null) clearTimeout(this.timer);
    this.input.stop();
  }

  // Called by the input.

  get encoding(): string {
    return this.header('grpc-encoding');
  }

  onMessage(bytes: Uint8Array): void {
    this.handler?.onMessage(bytes);
  }

  onHalfClose(): void {
    this.handler?.onHalfClose();
  }

  // Called by the stream.

  onData(bytes: Uint8Array, start: number, end: number, isLast: boolean): void {
    this.input.add(bytes, start, end, isLast);
  }

  onSent(): void {
    if (!this.isFull || this.queuedBytes > HIGH_WATER_BYTES) return;
    this.isFull = false;
    if (!this.isOver) this.handler?.onDrain();
  }

  onClose(): void {
    if (!this.isOver) this.stop();
    this.handler?.onClose();
  }
}

function expire(call: ServerCall): void {
  call.finish(status.DEADLINE_EXCEEDED, 'Deadline exceeded');
  // Otherwise a short deadline would do what a reset does, without its limit.
  call.origin.connection.spend();
}

/** gRPC wants a message as UTF-8, with `%` and all bytes but printable ASCII escaped. HTTP/2 allows no blank at either end. */
function percentEncoded(text: string): string {
  return text.replace(/[^ -$&-~]+|^ | $/g, (run) =>
    Buffer.from(run).toString('hex').toUpperCase().replace(/../g, '%$&'),
  );
}

/**
 * Reads a request of one message. `serve` may return a function, which is called once when the call is closed, whether it
 * was answered or not.
 */
export function readRequest(
  call: ServerCall,
  messageBytesMax: number,
  serve: (request: Uint8Array) => (() => void) | void,
): void {
  call.listen(new SingleRequest(call, serve), messageBytesMax);
}

class SingleRequest implements MessageStreamHandler {
  private whenClosed: (() => void) | void = undefined;

  constructor(
    private readonly call: ServerCall,
    private readonly serve: (request: Uint8Array) => (() => void) | void,
  ) {}

  onMessage(bytes: Uint8Array): void {
    this.whenClosed = this.serve(bytes);
    // A second message is never read.
    this.call.pause();
  }

  onHalfClose(): void {
    refuseEmptyRequest(this.call);
  }

  onDrain(): void {
    // Nothing waits for it.
  }

  onClose(): void {
    this.whenClosed?.();
  }
}

export function refuseEmptyRequest(call: ServerCall): void {
  call.finish(status.INVALID_ARGUMENT, 'the call has no request');
}
