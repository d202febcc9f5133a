/**
 * Tracing spans for requests inside a node (docs/operations/tracing.md). The request log is built from them too. An
 * embedded node without `tracing.endpoint` has no tracer, and a request that is neither sampled nor logged has no span.
 * Callers check for a missing tracer or span first, and that check is the only overhead for untraced requests.
 */
import type { MonoMs } from '../base/index.js';

/** Attributes never include clients' keys or values. */
export type SpanAttributes = Readonly<Record<string, string | number>>;

export interface Span {
  /** The W3C `traceparent` value that identifies this span. */
  readonly traceParent: string;
  /** Sets the request's first key for the request log. The key is never exported. */
  setKey(bytes: Uint8Array, start?: number, end?: number): void;
  /**
   * Starts a child span. Use kind `client` for a call to another node. Returns null if the request has too many spans.
   */
  child(name: string, attributes?: SpanAttributes, kind?: 'internal' | 'client'): Span | null;
  /** Adds a child span that has already finished. This works even after this span has ended. */
  record(name: string, startMs: MonoMs, endMs: MonoMs, attributes?: SpanAttributes): void;
  /** Ends the span, with an error code if the request failed. Later calls are ignored. */
  end(error?: string | null): void;
  /**
   * Call this when the result is ready. It starts a `reply` child span, and ends both spans once the replies of this
   * event loop turn have been written.
   */
  endWithReply(error: string | null): void;
}

export interface Tracer {
  /**
   * Starts the span for a client's request. A request gets a span if its client is being traced. It also gets one if it
   * is sampled or logged, up to a rate limit. Otherwise, this returns null.
   *
   * @param traceParent The value that the client sent, or empty. A valid value decides whether the request is sampled.
   * @param client The client's address.
   * @param correlationId The request's correlation ID, if it already has one. It becomes the trace ID unless
   *   `traceParent` is valid.
   */
  beginRequest(
    protocol: 'resp' | 'grpc' | 'http',
    operation: string,
    traceParent: string,
    client?: string,
    correlationId?: string,
  ): Span | null;
  /** Starts a child of another node's span. Returns null unless that span is sampled or request logging is on. */
  beginForwarded(traceParent: string, attributes: SpanAttributes): Span | null;
  /** Adds attributes that describe this node to all spans. */
  describeNode(attributes: SpanAttributes): void;
  /** Exports the finished spans, waiting at most one second. Used during shutdown. */
  flush(done: () => void): void;
}
