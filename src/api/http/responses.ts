/**
 * Responses: JSON, failures with the nearest HTTP status, server-sent events, and large bodies that are built over
 * several turns.
 */
import { ERROR_REASONS, isBytes, type ErrorReason, type QuorateError } from '../../base/index.js';
import type { CancelTimer, HttpRequest, HttpResponse, HttpStream, Timers } from '../../ports/index.js';
import { textOf, toBase64 } from './bytes-text.js';
import { object, oneOf, text } from './route.js';

/** Outcomes that other protocols report as results, and HTTP as failures. */
const OWN_STATUSES = { NOT_FOUND: 404, METHOD_NOT_ALLOWED: 405, CONDITION_FAILED: 412 } as const;

/** Other reasons have 503 if the request may be repeated, and else 409. */
const STATUSES: Partial<Record<ErrorReason, number>> = {
  INVALID_ARGUMENT: 400,
  BAD_BACKUP: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  TOO_LARGE: 413,
  QUOTA_EXCEEDED: 429,
  // Not 502 to 504, after which proxies repeat a request by themselves.
  OUTCOME_UNKNOWN: 500,
  INTERNAL: 500,
  OUT_OF_MEMORY: 507,
  DISK_FULL: 507,
  PREFIX_FULL: 507,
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
        `A reason as in gRPC and the SDK, such as QUOTA_EXCEEDED, or one of ${Object.keys(OWN_STATUSES).join(', ')}.`,
      ),
      message: text('For people. It may change from release to release.'),
      retry: oneOf(
        '`backoff`: it had no effect, and may be repeated. `unknown_outcome`: it may have taken effect.',
        ['never', 'backoff', 'unknown_outcome'],
      ),
    },
    {
      next: text(
        'What to do, in the words of the command line: `--to-database` is the parameter `toDatabase`.',
      ),
    },
  );
export const failureSchema = () => object({ error: errorSchema() });

/** Bytes become Base64. */
export function toJson(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, name, converted: unknown) {
    const original = this[name];
    if (typeof original === 'bigint') return Number(original);
    return typeof original === 'object' && isBytes(original) ? toBase64(original) : converted;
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
    // With `Basic` a browser would put its own dialogue in front of the console's.
    ...(status === 401 && { 'www-authenticate': 'Bearer realm="quorate"' }),
  };
  return { ...jsonResponse({ error }, { ...advice, ...headers }), status };
}

function isReason(code: string): code is ErrorReason {
  return code in ERROR_REASONS;
}

const HEARTBEAT_MS = 10_000;

/** A response of server-sent events. While nothing happens it sends comments, so that proxies keep it and clients see that it lives. */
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

/** Work for one turn, in bytes or characters. A multiple of three, so that slices of Base64 need no padding. */
const SLICE_LENGTH = 3 * 64 * 1024;
/** Copying is much faster than encoding. */
const COPIED_BYTES_PER_TURN = 4 * 1024 * 1024;
const UTF8 = new TextEncoder();

/**
 * Builds a large response body over many turns of the event loop. A value of megabytes takes too long to encode as JSON in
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

  get isFull(): boolean {
    return this.bytes > this.bytesMax;
  }

  add(json: string): void {
    const piece = UTF8.encode(json);
    this.pieces.push(piece);
    this.bytes += piece.length;
  }

  /**
   * Adds an object with these fields, and with `value` if the bytes are UTF-8, or else `valueBase64`. Adds nothing and
   * returns false if the body would exceed its limit.
   */
  async addWithValue(fields: object, value: Uint8Array): Promise<boolean> {
    const [pieceCount, bytes] = [this.pieces.length, this.bytes];
    await this.pace(value.length);
    const text = textOf(value);
    this.add(`${JSON.stringify(fields).slice(0, -1)},"${text === null ? 'valueBase64' : 'value'}":"`);
    for (let at = 0; at < (text ?? value).length && this.bytes <= this.bytesMax; at += SLICE_LENGTH) {
      if (at > 0) await this.nextTurn();
      const end = at + SLICE_LENGTH;
      // The halves of a surrogate pair that is cut here are written as escapes, which parsers join again.
      this.add(
        text === null ? toBase64(value.subarray(at, end)) : JSON.stringify(text.slice(at, end)).slice(1, -1),
      );
    }
    this.add('"}');
    if (this.bytes <= this.bytesMax) return true;
    this.pieces.length = pieceCount;
    this.bytes = bytes;
    return false;
  }

  async finish(): Promise<Uint8Array> {
    const body = new Uint8Array(this.bytes);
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

  /** Waits for the next turn if this one has no room for `length` more bytes. */
  private async pace(length: number): Promise<void> {
    this.encodedInTurn += length;
    if (this.encodedInTurn <= SLICE_LENGTH) return;
    this.encodedInTurn = length;
    await this.nextTurn();
  }
}
