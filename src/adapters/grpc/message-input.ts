/**
 * Counts gRPC messages that have arrived in part against the budget for input (base/input-budget.ts).
 *
 * grpc-js collects the parts of a message itself, and reports only whole messages. So this listens to the same
 * HTTP/2 stream, and reads the lengths in front of the messages. If a stream has to wait, it is paused.
 * HTTP/2's flow control then makes the client wait, while other calls of the connection continue.
 */
import { constants, type ServerHttp2Stream } from 'node:http2';
import { status, type ServerInterceptingCallInterface } from '@grpc/grpc-js';
import { assert, SMALL_INPUT_BYTES, type InputBudget, type PartialInput } from '../../base/index.js';

/** In front of each message: a byte that says whether it is compressed, and four with its length. */
const HEADER_BYTES = 5;
const TOO_SLOW = 'the message came too slowly: other clients wait for the memory that its first part uses';

/** To be called before the call is started. */
export function countInput(call: ServerInterceptingCallInterface, budget: InputBudget): void {
  // The library does not export the stream. Its version is pinned, and a test fails if the name changes.
  const { stream } = call as unknown as { readonly stream?: ServerHttp2Stream };
  assert(stream !== undefined, 'a gRPC call without its stream');
  new MessageInput(call, stream, budget);
}

/**
 * Lets a call receive only small messages, compressed or not: for calls whose requests are read before a login. The library has
 * one limit for a whole server, so this sets its fields. A test fails if their names change.
 */
export function acceptOnlySmallMessages(call: ServerInterceptingCallInterface): void {
  const fields = call as unknown as {
    maxReceiveMessageSize: number;
    decoder: { maxReadMessageLength: number };
  };
  fields.maxReceiveMessageSize = fields.decoder.maxReadMessageLength = SMALL_INPUT_BYTES;
}

class MessageInput implements PartialInput {
  receivedBytes = 0;
  /** Received bytes of the current message's header. */
  private headerBytes = 0;
  private missingBytes = 0;
  private heldBytes = 0;
  private isCounted = false;
  private waitsForInput = false;

  constructor(
    private readonly call: ServerInterceptingCallInterface,
    private readonly stream: ServerHttp2Stream,
    private readonly budget: InputBudget,
  ) {
    stream.on('data', (bytes: Buffer) => this.onData(bytes));
    stream.once('close', () => this.release());
  }

  private onData(bytes: Buffer): void {
    this.receivedBytes += bytes.length;
    for (let at = 0; at < bytes.length;) at += this.take(bytes, at);
    if (this.heldBytes <= SMALL_INPUT_BYTES) return;
    this.isCounted = true;
    if (this.budget.hold(this, this.heldBytes)) return;
    this.waitsForInput = true;
    this.stream.pause();
  }

  /** Reads the header or the message that continues at `at`. Returns the number of bytes read. */
  private take(bytes: Buffer, at: number): number {
    if (this.headerBytes < HEADER_BYTES) {
      if (this.headerBytes > 0) this.missingBytes = this.missingBytes * 256 + (bytes[at] as number);
      this.headerBytes++;
      if (this.headerBytes === HEADER_BYTES && this.missingBytes === 0) this.endMessage();
      return 1;
    }
    const count = Math.min(this.missingBytes, bytes.length - at);
    this.missingBytes -= count;
    this.heldBytes += count;
    if (this.missingBytes === 0) this.endMessage();
    return count;
  }

  private endMessage(): void {
    this.headerBytes = this.heldBytes = 0;
    this.release();
  }

  private release(): void {
    if (!this.isCounted) return;
    this.isCounted = this.waitsForInput = false;
    this.budget.release(this);
  }

  // Called by the budget.

  /** The call's handler has paused the stream. */
  get isBlockedByNode(): boolean {
    return !this.waitsForInput && this.stream.isPaused();
  }

  resumeInput(): void {
    this.waitsForInput = false;
    this.stream.resume();
  }

  refuseInput(): void {
    this.release();
    this.call.sendStatus({ code: status.RESOURCE_EXHAUSTED, details: TOO_SLOW });
    // The client may never end its side. Closing the stream frees the parts of its message.
    this.stream.close(constants.NGHTTP2_NO_ERROR);
  }
}
