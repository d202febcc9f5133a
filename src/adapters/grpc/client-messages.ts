/**
 * Carries the messages of one of the SDK's streams in pooled buffers (docs/design/clients.md#grpc-js). grpc-js opens the
 * call, delivers its responses and ends it, but it would allocate a buffer for each message in either direction.
 *
 * Invariant: messages keep their order, because grpc-js is bypassed only from a moment at which it holds none.
 */
import type { ClientHttp2Stream } from 'node:http2';
import type { ClientDuplexStream } from '@grpc/grpc-js';
import { BUFFERS } from '../../foundation/base/index.js';
import { toBuffer } from '../tcp/buffers.js';
import { takeOverCall, type ResponseDecoder } from './client-internals.js';
import { lengthAt, MessageOutput, PREFIX_BYTES } from './message-output.js';

/** `write` returns false at this many queued messages, like a stream of grpc-js. */
const QUEUED_MESSAGES_MAX = 16;

export class ClientMessages {
  private direct: { readonly stream: ClientHttp2Stream; readonly output: MessageOutput } | null = null;
  private readonly responses = new PooledDecoder();
  private hasWritten = false;
  private queuedCount = 0;
  private isFull = false;

  constructor(
    private readonly call: ClientDuplexStream<Uint8Array, Buffer>,
    private readonly onDrain: () => void,
  ) {}

  /** Call this when the server's headers have arrived. A node sends no response before the first request. */
  onOpen(): void {
    const stream = this.hasWritten ? null : takeOverCall(this.call, this.responses);
    if (stream !== null) this.direct = { stream, output: new MessageOutput(stream) };
  }

  write(message: Uint8Array): boolean {
    if (this.direct === null) {
      this.hasWritten = true;
      // grpc-js copies the message only later.
      BUFFERS.disown(message);
      return this.call.write(message);
    }
    const { stream, output } = this.direct;
    // The call's status follows.
    if (stream.closed || stream.destroyed || stream.writableEnded) return true;
    output.write(message, this.onWritten);
    if (++this.queuedCount >= QUEUED_MESSAGES_MAX) this.isFull = true;
    return !this.isFull;
  }

  /** Call this after each response has been handled. */
  onHandled(): void {
    this.responses.giveOldest();
  }

  close(): void {
    this.direct?.output.close();
    this.responses.close();
  }

  private readonly onWritten = (error?: Error | null): void => {
    // Node.js doesn't allow a stream to be used inside the callback of a write.
    if (error) return process.nextTick(() => this.direct?.stream.destroy(error));
    if (--this.queuedCount > 0 || !this.isFull) return;
    this.isFull = false;
    process.nextTick(this.onDrain);
  };
}

/** Splits a stream into messages, each with its prefix. One that arrives in several pieces is joined in a pooled buffer. */
export class PooledDecoder implements ResponseDecoder {
  /** The pieces of the incomplete message, and their total size. Its declared length reserves no memory. */
  private pieces: Buffer[] = [];
  private piecesBytes = 0;
  private readonly prefix = new Uint8Array(PREFIX_BYTES);
  /** The messages that haven't been handled yet, oldest first. */
  private readonly unhandled: Buffer[] = [];
  private isClosed = false;

  write(data: Buffer): Buffer[] {
    const messages: Buffer[] = [];
    for (let at = 0; at < data.length && !this.isClosed;) {
      for (let i = this.piecesBytes, from = at; i < PREFIX_BYTES && from < data.length; i++, from++)
        this.prefix[i] = data[from] as number;
      const hasPrefix = this.piecesBytes + data.length - at >= PREFIX_BYTES;
      const messageBytes = hasPrefix ? PREFIX_BYTES + lengthAt(this.prefix, 0) : Infinity;
      const end = Math.min(data.length, at + messageBytes - this.piecesBytes);
      const piece = end - at === data.length ? data : data.subarray(at, end);
      at = end;
      if (piece.length === messageBytes) messages.push(piece);
      else {
        this.pieces.push(piece);
        if ((this.piecesBytes += piece.length) === messageBytes) messages.push(this.join());
      }
    }
    for (const message of messages) this.unhandled.push(message);
    return messages;
  }

  giveOldest(): void {
    const message = this.unhandled.shift();
    if (message !== undefined) BUFFERS.give(message);
  }

  /** A message may be in use, if its handler has closed the stream. */
  close(): void {
    this.isClosed = true;
    this.pieces = [];
    for (const message of this.unhandled.splice(0)) BUFFERS.disown(message);
  }

  private join(): Buffer {
    const whole = BUFFERS.take(this.piecesBytes);
    let length = 0;
    for (const piece of this.pieces) {
      whole.set(piece, length);
      length += piece.length;
    }
    this.pieces = [];
    this.piecesBytes = 0;
    return toBuffer(whole.subarray(0, length));
  }
}
