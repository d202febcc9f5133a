/**
 * One gRPC call as the services see it: a grpc-js call with backpressure in both directions and memory accounting.
 *
 * Invariants: of the call's methods, only `listen` may call the handler synchronously. The handler's `onClose` is
 * called once, and nothing is called after it. Once the call has a status, the handler gets only `onClose`.
 */
import type { IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2';
import { Metadata, status, type StatusObject, type ServerInterceptingCallInterface } from '@grpc/grpc-js';
import { BUFFERS, EMPTY_BYTES, noteAllocation, type InputBudget } from '../../foundation/base/index.js';
import type {
  Caller,
  CallHandlers,
  MessageStreamHandler,
  WriteListener,
} from '../../foundation/ports/index.js';
import { plainBytes } from '../tcp/buffers.js';
import { RequestReader } from './internals.js';
import { MessageInput, type MessageReceiver } from './message-input.js';
import { MessageOutput } from './message-output.js';
import { statusOf, type CallFailure } from './status-details.js';

/**
 * `write` returns false when more than this many bytes are queued. `onDrain` is called when the queue falls below it
 * again.
 */
const HIGH_WATER_BYTES = 64 * 1024;
/**
 * The object overhead that is counted for each queued message. Calls without a login have a memory limit, and many tiny
 * responses could far exceed it if only their bytes were counted.
 */
const QUEUED_MESSAGE_BYTES = 512;

/** Serves calls to one method. */
export type Method = (call: ServerCall) => void;

/** Finds a call's handlers based on its connection and metadata. */
export type LogIn = (call: ServerCall, done: (handlers: CallHandlers) => void) => void;

/**
 * State shared by one connection's calls. A call reports the memory that it holds through the `count…` methods, and
 * passes a negative number when it frees that memory. Exceeding a limit closes the connection.
 */
export interface CallConnection {
  readonly caller: Caller;
  readonly options: {
    readonly input: InputBudget;
    readonly limits: { readonly grpcMessageBytesMax: number };
    readonly onTooLarge?: () => void;
  };
  readonly hasLogin: boolean;
  /** The connection is about to be closed. */
  readonly isCutOff: boolean;
  /** An upper bound on the unsent results of writes, which are exempt from the size limits (`CallerOutput.keep`). */
  readonly keptBytes: number;
  /** The open calls. Each adds and removes itself. */
  readonly calls: Set<ServerCall>;
  /** Set once a response has had a `WriteListener`, which relies on the operating system to deliver it. */
  hasReportedWrites: boolean;
  onLogin(): void;
  /** Counts queued responses. */
  countOutput(bytes: number): void;
  /** Counts calls without a login, and the bytes that they hold. */
  countAnonymous(bytes: number, calls: number): void;
  /**
   * Charges the connection's rate limit for an action that costs the server more than the client, such as abandoning a
   * call while its work continues.
   */
  spend(): void;
  cutOff(reason: 'output_limit'): void;
}

export class ServerCall implements MessageReceiver {
  /** The maximum size of a request message. */
  messageBytesMax = 0;
  queuedBytes = 0;
  /** Set for a stream of operations. Its failure is never definite, because some of them may have been applied. */
  hasOperations = false;
  /** Set if the handler uses a message only during `onMessage`, or holds it. Otherwise it owns its messages. */
  lendsMessages = false;
  private readonly input: MessageInput;
  private readonly output: MessageOutput;
  private handler: MessageStreamHandler | null = null;
  /** The bytes that this call holds while it has no login. Null once the call has logged in or closed. */
  private anonymousBytes: number | null = 0;
  private isFinished = false;
  private isClosed = false;
  private isFull = false;
  private wantsInput = false;
  /** The listeners of queued messages. */
  private unwritten: Set<WriteListener> | null = null;

  constructor(
    private readonly call: ServerInterceptingCallInterface,
    readonly connection: CallConnection,
    private readonly stream: ServerHttp2Stream,
    private readonly headers: IncomingHttpHeaders,
    headerBytes: number,
  ) {
    const reader = new RequestReader(stream);
    this.input = new MessageInput(this, reader, connection.options.input);
    this.output = new MessageOutput(stream);
    connection.calls.add(this);
    const unused = (): void => undefined;
    call.start({
      onReceiveMetadata: unused,
      onReceiveMessage: unused,
      onReceiveHalfClose: unused,
      onCancel: () => this.onStatusSent(),
    });
    stream.on('close', () => this.onClose());
    stream.on('end', () => {
      // A reset without an error code also triggers 'end'. Destroy the stream in that case, or Node.js would keep it in
      // memory as long as it has unsent output.
      if (stream.closed) stream.destroy();
      else if (!this.isOver) this.input.add(EMPTY_BYTES, true);
    });
    this.countAnonymous(connection.hasLogin ? 0 : headerBytes, 1);
    reader.start((bytes) => {
      if (this.isOver) return;
      if (!connection.hasLogin) this.countAnonymous(bytes.length);
      this.input.add(plainBytes(bytes), false);
    });
  }

  /** Whether the call has a status, has expired, or is closed. */
  get isOver(): boolean {
    return this.isFinished || this.connection.isCutOff || this.stream.writableEnded || this.stream.destroyed;
  }

  /** The size of the request's buffered bytes and of the queued responses. */
  get heldBytes(): number {
    return this.input.heldBytes + this.queuedBytes;
  }

  /** The request's metadata value with this name, or '' if there is none. */
  header(name: string): string {
    return String(this.headers[name] ?? '');
  }

  /** The time until the call's deadline, or Infinity if it has none. */
  get timeLeftMs(): number {
    return Math.max(0, Number(this.call.getDeadline()) - Date.now());
  }

  /** Exempts the call and its connection from the limits for anonymous clients. */
  onLogin(): void {
    this.releaseAnonymous();
    this.connection.onLogin();
  }

  onTooLarge(): void {
    this.connection.options.onTooLarge?.();
  }

  /** Starts reading the request, whose messages are limited to `messageBytesMax` bytes. */
  listen(
    handler: MessageStreamHandler,
    messageBytesMax = this.connection.options.limits.grpcMessageBytesMax,
  ): void {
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

  /** Sends the response headers. Writing the first message also sends them. */
  respond(): void {
    if (!this.isOver) this.call.sendMetadata(new Metadata());
  }

  /** Queues a message, and holds it if it is pooled. Returns false if the caller should wait for `onDrain`. */
  write(message: Uint8Array, onWritten?: WriteListener): boolean {
    const { length } = message;
    const messageBytesMax = this.connection.options.limits.grpcMessageBytesMax;
    if (length - this.connection.keptBytes > messageBytesMax) {
      // The call may have made a change, so the reason must not be definite.
      const why = `the response is larger than ${messageBytesMax} bytes`;
      this.fail({ code: 'INTERNAL', message: why }, status.RESOURCE_EXHAUSTED);
    }
    if (this.isOver || this.stream.closed) {
      onWritten?.(false);
      return false;
    }
    if (onWritten !== undefined) {
      (this.unwritten ??= new Set()).add(onWritten);
      this.connection.hasReportedWrites = true;
    }
    noteAllocation(length);
    if (!this.stream.headersSent) this.respond();
    this.output.write(message, (error) => {
      if (error) this.fail({ code: 'INTERNAL', message: "can't write a response" });
      else this.onSent(length, onWritten);
    });
    this.countOutput(length);
    this.countAnonymous(length + QUEUED_MESSAGE_BYTES);
    this.isFull = this.queuedBytes > HIGH_WATER_BYTES;
    return !this.isFull;
  }

  /** Sends the call's only message and finishes it. */
  reply(message: Uint8Array, onWritten?: WriteListener): void {
    this.write(message, onWritten);
    this.finish();
  }

  /** Sends the status OK after the queued messages, unless the call has already finished. */
  finish(): void {
    this.sendStatus({ code: status.OK, details: '', metadata: new Metadata() });
  }

  /** Like `finish`, for a failure. Pass `code` only if gRPC prescribes another status than the reason's. */
  fail(failure: CallFailure, code?: status): void {
    this.sendStatus(statusOf(failure, !this.hasOperations, code));
  }

  private sendStatus(result: StatusObject): void {
    this.input.stop();
    if (this.isOver) return;
    this.isFinished = true;
    this.call.sendStatus(result);
  }

  // Called by the `MessageInput`.

  get encoding(): string {
    return this.header('grpc-encoding');
  }

  onMessage(bytes: Uint8Array): void {
    if (!this.lendsMessages) BUFFERS.disown(bytes);
    if (!this.isOver) this.handler?.onMessage(bytes);
  }

  onMessagePart(): void {
    if (!this.isOver) this.handler?.onMessagePart?.();
  }

  onHalfClose(): void {
    if (!this.isOver) this.handler?.onHalfClose();
  }

  // Called by grpc-js and the stream.

  private onSent(bytes: number, onWritten: WriteListener | undefined): void {
    if (this.isClosed) return;
    // Node.js also reports success for the writes that it discards when the stream is reset.
    if (onWritten !== undefined && this.unwritten?.delete(onWritten) === true)
      onWritten(!this.stream.destroyed && !this.stream.rstCode);
    this.countOutput(-bytes);
    this.countAnonymous(-bytes - QUEUED_MESSAGE_BYTES);
    if (!this.isFull || this.queuedBytes > HIGH_WATER_BYTES) return;
    this.isFull = false;
    if (!this.isOver) this.handler?.onDrain();
  }

  /**
   * If the client is still sending, this closes the stream to make it stop (RFC 9113, section 8.1). The close is
   * deferred, because Node.js sends the trailers from a `setImmediate` callback, and they must go first.
   */
  private onStatusSent(): void {
    const { stream } = this;
    this.input.stop();
    if (!stream.readableEnded && !stream.destroyed) setImmediate(() => stream.close());
  }

  private onClose(): void {
    this.isClosed = true;
    this.connection.calls.delete(this);
    this.input.stop();
    this.output.close();
    this.countOutput(-this.queuedBytes);
    this.releaseAnonymous();
    // A call that closes unfinished counts toward the rate limit on stream resets, even if its deadline expired.
    // Otherwise, a client could use short deadlines to bypass that limit.
    if (!this.isFinished) this.connection.spend();
    for (const onWritten of this.unwritten ?? []) onWritten(false);
    this.handler?.onClose();
  }

  private countOutput(bytes: number): void {
    this.queuedBytes += bytes;
    this.connection.countOutput(bytes);
  }

  private countAnonymous(bytes: number, calls = 0): void {
    if (this.anonymousBytes === null) return;
    this.anonymousBytes += bytes;
    this.connection.countAnonymous(bytes, calls);
  }

  private releaseAnonymous(): void {
    this.countAnonymous(-(this.anonymousBytes ?? 0), -1);
    this.anonymousBytes = null;
  }
}

/**
 * Reads a single-message request. `serve` may return a function, which is called once when the call closes, whether or
 * not it got a response.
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
    rejectEmptyRequest(this.call);
  }

  onDrain(): void {
    // A single response never waits for a drain.
  }

  onClose(): void {
    this.whenClosed?.();
  }
}

export function rejectEmptyRequest(call: ServerCall): void {
  call.fail({ code: 'INVALID_ARGUMENT', message: 'the call has no request' });
}
