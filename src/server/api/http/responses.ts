/**
 * Builds responses: JSON, errors with the closest HTTP status, server-sent events, and large bodies that take several
 * event loop turns to encode.
 */
import {
  allocateBytes,
  decodeExactUtf8,
  ERROR_REASONS,
  isBytes,
  type ErrorReason,
  type QuorateError,
} from '../../../foundation/base/index.js';
import type {
  CancelTimer,
  HttpRequest,
  HttpResponse,
  HttpStream,
  Timers,
} from '../../../foundation/ports/index.js';
import { FILE_TYPES, object, oneOf, text } from './route.js';

/**
 * Error codes that only the HTTP API has. In other protocols, a missing key or a failed condition is a normal result.
 */
const OWN_STATUSES = {
  NOT_FOUND: 404,
  METHOD_NOT_ALLOWED: 405,
  CONDITION_FAILED: 412,
  RANGE_NOT_SATISFIABLE: 416,
} as const;

/**
 * The HTTP status for each error reason. Any other reason maps to 503 if the request can be retried, and otherwise to
 * 409.
 */
const STATUSES: Partial<Record<ErrorReason, number>> = {
  INVALID_ARGUMENT: 400,
  BAD_BACKUP: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  TOO_LARGE: 413,
  QUOTA_EXCEEDED: 429,
  // Avoid 502 to 504, which make proxies retry the request automatically.
  OUTCOME_UNKNOWN: 500,
  INCOMPLETE: 500,
  INTERNAL: 500,
  OUT_OF_MEMORY: 507,
  DISK_FULL: 507,
  PREFIX_FULL: 507,
  SHARD_FULL: 507,
  MEMORY_SHARE_EXCEEDED: 507,
  LOW_MEMORY: 507,
};

export interface ApiFailure {
  readonly code: ErrorReason | keyof typeof OWN_STATUSES;
  readonly message: string;
  readonly details?: QuorateError['details'];
}

export const errorSchema = () =>
  object(
    {
      code: text(
        `An error reason as in gRPC and the SDK, such as QUOTA_EXCEEDED, or one of ${Object.keys(OWN_STATUSES).join(', ')}.`,
      ),
      message: text('A human-readable description. It may change between releases.'),
      retry: oneOf(
        '`backoff` means that the request had no effect and can be retried. `unknown_outcome` means that it may have taken effect.',
        ['never', 'backoff', 'unknown_outcome'],
      ),
    },
    {
      next: text(
        "A suggested next step. It uses the CLI's option names, so `--to-database` means the `toDatabase` parameter.",
      ),
    },
  );
export const failureSchema = () => object({ error: errorSchema() });

/** Converts a value to JSON, with bytes encoded as Base64. */
export function toJson(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, name, converted: unknown) {
    const original = this[name];
    if (typeof original === 'bigint') return Number(original);
    return typeof original === 'object' && isBytes(original) ? original.toBase64() : converted;
  });
}

export function jsonResponse(value: unknown, headers: Readonly<Record<string, string>> = {}): HttpResponse {
  return { status: 200, contentType: 'application/json', body: `${toJson(value)}\n`, headers };
}

export function errorOf({
  code,
  message,
  details = {},
}: ApiFailure): ApiFailure & { readonly retry: string } {
  const { next } = details;
  const retry = isReason(code) ? ERROR_REASONS[code].retry : 'never';
  return {
    code,
    message,
    retry: retry === 'redirect' ? 'backoff' : retry,
    ...(next !== undefined && { next }),
  };
}

export function failureResponse(
  failure: ApiFailure,
  headers: Readonly<Record<string, string>> = {},
): HttpResponse {
  const { code } = failure;
  const error = errorOf(failure);
  const isRepeatable = error.retry === 'backoff';
  const status = isReason(code) ? (STATUSES[code] ?? (isRepeatable ? 503 : 409)) : OWN_STATUSES[code];
  const advice = {
    ...(isRepeatable && { 'retry-after': '1' }),
    // With `Basic`, a browser would show its own login dialog instead of the console's.
    ...(status === 401 && { 'www-authenticate': 'Bearer realm="quorate"' }),
  };
  return { ...jsonResponse({ error }, { ...advice, ...headers }), status };
}

/**
 * The response to a failed request. An `EventSource` gives up permanently at any status other than 200. So if it is
 * reconnecting and the failure is temporary, it gets a stream that only reports the failure, and then tries again.
 */
export function failureResponseTo(request: Pick<HttpRequest, 'header'>, failure: ApiFailure): HttpResponse {
  const error = errorOf(failure);
  const id = request.header('last-event-id');
  if (error.retry !== 'backoff' || id === '' || request.header('accept') !== FILE_TYPES.events)
    return failureResponse(failure);
  return { status: 200, contentType: FILE_TYPES.events, body: eventText('failure', toJson({ error }), id) };
}

function eventText(event: string, json: string, id?: string): string {
  return `event: ${event}\n${id === undefined ? '' : `id: ${id}\n`}data: ${json}\n\n`;
}

function isReason(code: string): code is ErrorReason {
  return code in ERROR_REASONS;
}

const HEARTBEAT_MS = 10_000;

/** A server-sent events response. While idle, it sends comments as heartbeats for proxies and clients. */
export class EventStream {
  /** True if the client hasn't read the previous events yet. */
  isFull = false;
  isClosed = false;
  private readonly stream: HttpStream;
  private cancelHeartbeat: CancelTimer;

  constructor(
    request: HttpRequest,
    private readonly timers: Timers,
    listener: { onDrain?(): void; onClose?(): void } = {},
  ) {
    this.stream = request.openStream(FILE_TYPES.events, {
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

  /** A client that reconnects sends the last `id` in the `Last-Event-ID` header. */
  send(event: string, json: string, id?: string): void {
    this.write(eventText(event, json, id));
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

/** The work per turn, in bytes or characters. It is a multiple of three, so that Base64 slices need no padding. */
export const SLICE_LENGTH = 3 * 64 * 1024;
/** The bytes copied per turn. This limit is higher because copying is much faster than encoding. */
const COPIED_BYTES_PER_TURN = 4 * 1024 * 1024;
const UTF8 = new TextEncoder();

/** Yields the JSON of an object with these fields plus `value`, or `valueBase64` if the bytes aren't UTF-8, in slices. */
export function* jsonWithValue(fields: object, value: Uint8Array): Generator<string, void> {
  const text = decodeExactUtf8(value);
  const { length } = text ?? value;
  let piece = `${JSON.stringify(fields).slice(0, -1)},"${text === null ? 'valueBase64' : 'value'}":"`;
  for (let at = 0; ; piece = '') {
    const end = at + SLICE_LENGTH;
    // If this splits a surrogate pair, its halves are written as escapes, which parsers rejoin.
    piece +=
      text === null ? value.subarray(at, end).toBase64() : JSON.stringify(text.slice(at, end)).slice(1, -1);
    if (end >= length) return yield `${piece}"}`;
    yield piece;
    at = end;
  }
}

/**
 * Builds a large response body over many event loop turns. A multi-megabyte value takes too long to encode as JSON in
 * one turn, and may grow sixfold.
 */
export class SlicedBody {
  private readonly pieces: Uint8Array[] = [];
  private bytes = 0;
  private encodedInTurn = 0;

  constructor(
    private readonly nextTurn: () => Promise<void>,
    private readonly bytesMax: number,
  ) {}

  add(json: string): void {
    const piece = UTF8.encode(json);
    this.pieces.push(piece);
    this.bytes += piece.length;
  }

  /**
   * Adds an object with these fields plus `value`, or `valueBase64` if the bytes aren't UTF-8. If the body would exceed
   * its limit, adds nothing and returns false.
   */
  async addWithValue(fields: object, value: Uint8Array): Promise<boolean> {
    const [pieceCount, bytes] = [this.pieces.length, this.bytes];
    await this.pace(value.length);
    let count = 0;
    for (const piece of jsonWithValue(fields, value)) {
      if (this.bytes > this.bytesMax) break;
      if (count++ > 0) await this.nextTurn();
      this.add(piece);
    }
    if (this.bytes <= this.bytesMax) return true;
    this.pieces.length = pieceCount;
    this.bytes = bytes;
    return false;
  }

  async finish(): Promise<Uint8Array> {
    const body = allocateBytes(this.bytes);
    let [at, pauseAt] = [0, COPIED_BYTES_PER_TURN];
    for (const piece of this.pieces) {
      body.set(piece, at);
      at += piece.length;
      if (at < pauseAt) continue;
      pauseAt = at + COPIED_BYTES_PER_TURN;
      await this.nextTurn();
    }
    return body;
  }

  /** Waits for the next turn if `length` more bytes would exceed this turn's budget. */
  private async pace(length: number): Promise<void> {
    this.encodedInTurn += length;
    if (this.encodedInTurn <= SLICE_LENGTH) return;
    this.encodedInTurn = length;
    await this.nextTurn();
  }
}
