/**
 * Counts the headers and data of the open streams of a connection that has not logged in yet. Without it such a client could fill
 * the window and the header list of every stream.
 */
import { ConnectionError, ErrorCode } from './frames.js';

/** The connection's window until the login. A client that has more to send waits, and is not refused. */
export const HELD_DATA_BYTES_MAX = 256 * 1024;
/** Enough for the usual headers of a thousand calls. */
export const HELD_HEADER_BYTES_MAX = 512 * 1024;
/** What RFC 9113 adds to the size of each field. */
const FIELD_BYTES = 32;

export class HeldInput {
  dataBytes = 0;
  private headerBytes = 0;
  private readonly streams = new Map<number, { readonly headerBytes: number; dataBytes: number }>();

  /** Returns false if the stream has to be refused. */
  open(id: number, headers: ReadonlyMap<string, string>): boolean {
    let headerBytes = 0;
    for (const [name, value] of headers) headerBytes += name.length + value.length + FIELD_BYTES;
    if (this.headerBytes + headerBytes > HELD_HEADER_BYTES_MAX) return false;
    this.headerBytes += headerBytes;
    this.streams.set(id, { headerBytes, dataBytes: 0 });
    return true;
  }

  /** Returns false if the stream is closed, so that nothing is held. Throws `ConnectionError`. */
  add(id: number, bytes: number): boolean {
    const stream = this.streams.get(id);
    if (stream === undefined) return false;
    stream.dataBytes += bytes;
    this.dataBytes += bytes;
    if (this.dataBytes <= HELD_DATA_BYTES_MAX) return true;
    throw new ConnectionError(ErrorCode.flowControl, 'the connection has sent more than its window');
  }

  /** Returns the bytes of data that the stream has held. */
  close(id: number): number {
    const { headerBytes = 0, dataBytes = 0 } = this.streams.get(id) ?? {};
    this.streams.delete(id);
    this.headerBytes -= headerBytes;
    this.dataBytes -= dataBytes;
    return dataBytes;
  }
}
