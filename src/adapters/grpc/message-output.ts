/**
 * Writes a call's messages to its HTTP/2 stream, in a server or in the SDK. grpc-js would copy each one into a new buffer,
 * only to put five bytes in front of it.
 *
 * Invariant: a pooled message is held until the operating system has all of it, and is never reused if that is in doubt.
 */
import type { Http2Stream } from 'node:http2';
import { BUFFERS } from '../../foundation/base/index.js';

/** Each message starts with a one-byte compression flag and a four-byte length. */
export const PREFIX_BYTES = 5;
/** Copying this much costs less than a second write. */
const JOINED_BYTES_MAX = 8 * 1024;

type Done = (error?: Error | null) => void;

export class MessageOutput {
  /** The messages that Node.js may still read, oldest first. */
  private readonly held: Uint8Array[] = [];

  constructor(private readonly stream: Http2Stream) {}

  /** The stream's headers must have been sent. `done` may never be called if the stream closes. */
  write(message: Uint8Array, done: Done): void {
    const { stream } = this;
    const isJoined = message.length <= JOINED_BYTES_MAX;
    const start = Buffer.allocUnsafe(PREFIX_BYTES + (isJoined ? message.length : 0));
    start[0] = 0;
    start.writeUInt32BE(message.length, 1);
    if (isJoined) {
      start.set(message, PREFIX_BYTES);
      return void stream.write(start, done);
    }
    BUFFERS.hold(message);
    this.held.push(message);
    stream.cork();
    stream.write(start);
    stream.write(message, (error) => {
      // When a stream is reset, Node.js ends its writes although a part of one may still wait for the socket.
      if (error || stream.closed || stream.destroyed) this.close();
      const written = this.held.shift();
      if (written !== undefined) BUFFERS.give(written);
      done(error);
    });
    stream.uncork();
  }

  /** Call this when the stream has closed. */
  close(): void {
    for (const message of this.held.splice(0)) BUFFERS.disown(message);
  }
}

/** Reads the length from the prefix at `start`. */
export function lengthAt(bytes: Uint8Array, start: number): number {
  let length = 0;
  for (let at = start + 1; at < start + PREFIX_BYTES; at++) length = length * 256 + (bytes[at] as number);
  return length;
}
