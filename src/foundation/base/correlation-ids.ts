/**
 * Correlation IDs identify one request's log lines across all nodes (docs/design/cluster.md#traces-and-logs). They are
 * W3C trace IDs.
 *
 * An ID isn't secret and proves nothing, because a client can send any ID.
 */
import { Prng } from './prng.js';

/** Matches a W3C `traceparent` value. Versions after 00 may have more fields. */
const TRACE_PARENT =
  /^(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-|$)/;
const CORRELATION_ID = Symbol('correlationId');

/** A request with a correlation ID, which may be generated lazily. */
export interface Correlated {
  readonly correlationId: string;
}

export class CorrelationIds {
  private readonly prng: Prng;

  /** `nonce` is 16 random hexadecimal digits, generated each time the node starts. */
  constructor(private readonly nonce: string) {
    this.prng = new Prng(parseInt(nonce.slice(0, 8), 16));
  }

  /** Returns the trace ID of `traceParent` if it is valid, and otherwise a new ID. */
  of(traceParent = ''): string {
    return parseTraceParent(traceParent)?.traceId ?? this.nonce + this.drawDigits() + this.drawDigits();
  }

  private drawDigits(): string {
    return this.prng.u32().toString(16).padStart(8, '0');
  }
}

/**
 * Parses a W3C `traceparent` value. Returns null for invalid text, in which case the standard requires starting a new
 * trace.
 */
export function parseTraceParent(
  text: string,
): { traceId: string; spanId: string; isSampled: boolean } | null {
  if (text === '') return null;
  const [, version, traceId = '', spanId = '', flags = '', rest] = TRACE_PARENT.exec(text) ?? [];
  if (version === undefined || (version === '00' && rest !== '')) return null;
  return { traceId, spanId, isSampled: (parseInt(flags, 16) & 1) === 1 };
}

/** Builds a `traceparent` that carries only this ID. It has no real span and doesn't request sampling. */
export function traceParentFor(correlationId: string): string {
  return `00-${correlationId}-0000000000000001-00`;
}

/** Attaches the ID to a control call's request. The ID survives an object spread, and encoders ignore it. */
export function withCorrelationId<T extends object>(request: T, id: string | undefined): T {
  return id === undefined ? request : { ...request, [CORRELATION_ID]: id };
}

/** Returns the ID that `withCorrelationId` attached, or undefined for a call that a node initiated itself. */
export function correlationIdOf(request: object): string | undefined {
  return (request as { readonly [CORRELATION_ID]?: string })[CORRELATION_ID];
}
