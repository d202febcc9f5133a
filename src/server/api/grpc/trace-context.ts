/** What identifies one request in traces, logs and the audit trail. */
import type { Correlated } from '../../../foundation/base/index.js';
import type { Span } from '../../../foundation/ports/index.js';

export interface CorrelationIdSource {
  correlationIdOf(traceParent: string): string;
}

/** A unary call has one context. On a stream, each operation has its own. */
export class TraceContext implements Correlated {
  /** The client's `traceparent`, which is empty if it sent none. */
  traceParent = '';
  /** Null if the request isn't traced. */
  span: Span | null = null;
  /** Most requests are never logged or audited, so the ID is created on demand. */
  private knownId: string | null = null;

  constructor(private readonly ids: CorrelationIdSource) {}

  get correlationId(): string {
    return (this.knownId ??= this.ids.correlationIdOf(this.span?.traceParent ?? this.traceParent));
  }

  reset(traceParent: string, span: Span | null): void {
    this.traceParent = traceParent;
    this.span = span;
    this.knownId = null;
  }
}
