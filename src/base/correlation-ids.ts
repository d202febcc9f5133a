/** The ids by which the lines of one request are found on all nodes (docs/decisions/0070-correlation-ids.md). They are W3C trace ids. */
import { Prng } from './prng.js';

/** Later versions than 00 may have more fields. */
const TRACE_PARENT =
  /^(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-|$)/;
const CORRELATION_ID = Symbol('correlationId');

/** A request whose id may be made only when it is asked for. */
export interface Correlated {
  readonly correlationId: string;
}

export class CorrelationIds {
  private readonly prng: Prng;

  /** `nonce`: 16 hexadecimal digits that were drawn for this start of the node. */
  constructor(private readonly nonce: string) {
    this.prng = new Prng(parseInt(nonce.slice(0, 8), 16));
  }

  /** The trace id of a valid `traceparent`, and else a new id. */
  of(traceParent = ''): string {
    return parseTraceParent(traceParent)?.traceId ?? this.nonce + this.drawDigits() + this.drawDigits();
  }

  private drawDigits(): string {
    return this.prng.u32().toString(16).padStart(8, '0');
  }
}

/** Returns null if the text is not valid: the standard says to begin a new trace then. */
export function parseTraceParent(
  text: string,
): { traceId: string; spanId: string; isSampled: boolean } | null {
  if (text === '') return null;
  const [, version, traceId = '', spanId = '', flags = '', rest] = TRACE_PARENT.exec(text) ?? [];
  if (version === undefined || (version === '00' && rest !== '')) return null;
  return { traceId, spanId, isSampled: (parseInt(flags, 16) & 1) === 1 };
}

/** A `traceparent` that carries only this id: it names no real span, and asks for no sampling. */
export function traceParentFor(correlationId: string): string {
  return `00-${correlationId}-0000000000000001-00`;
}

/** The request of a control call with its id. A copy by `...` keeps the id, and no encoding sees it. */
export function withCorrelationId<T extends object>(request: T, id: string | undefined): T {
  return id === undefined ? request : { ...request, [CORRELATION_ID]: id };
}

/** Undefined for a call that a node makes by itself. */
export function correlationIdOf(request: object): string | undefined {
  return (request as { readonly [CORRELATION_ID]?: string })[CORRELATION_ID];
}
