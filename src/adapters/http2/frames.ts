/** The numbers of HTTP/2 (RFC 9113), and the error that ends a connection. */

export const PREFACE = new TextEncoder().encode('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');

/** A frame begins with its length (3 bytes), type, flags and stream (4 bytes). */
export const FRAME_HEADER_BYTES = 9;
/** The largest payload that every endpoint accepts. This server neither sends nor accepts larger ones. */
export const PAYLOAD_BYTES_MAX = 16_384;
/** The flow-control window with which connections and streams begin. */
export const WINDOW_BYTES_FIRST = 65_535;
export const WINDOW_BYTES_MAX = 2 ** 31 - 1;

export const FrameType = {
  data: 0,
  headers: 1,
  priority: 2,
  reset: 3,
  settings: 4,
  pushPromise: 5,
  ping: 6,
  goaway: 7,
  windowUpdate: 8,
  continuation: 9,
} as const;

export const Flag = { endStream: 1, ack: 1, endHeaders: 4, padded: 8, priority: 32 } as const;

export const Setting = {
  headerTableSize: 1,
  enablePush: 2,
  maxConcurrentStreams: 3,
  initialWindowSize: 4,
  maxFrameSize: 5,
  maxHeaderListSize: 6,
} as const;

export const ErrorCode = {
  none: 0,
  protocol: 1,
  flowControl: 3,
  streamClosed: 5,
  frameSize: 6,
  refusedStream: 7,
  compression: 9,
  enhanceYourCalm: 11,
} as const;
export type ErrorCode = (typeof ErrorCode)[keyof typeof ErrorCode];

/** The client broke the protocol or a limit. It gets the code and the message in a GOAWAY frame. */
export class ConnectionError extends Error {
  override readonly name = 'ConnectionError';

  constructor(
    readonly code: ErrorCode,
    message: string,
  ) {
    super(message);
  }
}

export function u32At(bytes: Uint8Array, at: number): number {
  return (bytes[at] as number) * 0x1000000 + u24At(bytes, at + 1);
}

export function u24At(bytes: Uint8Array, at: number): number {
  return ((bytes[at] as number) << 16) | u16At(bytes, at + 1);
}

export function u16At(bytes: Uint8Array, at: number): number {
  return ((bytes[at] as number) << 8) | (bytes[at + 1] as number);
}
