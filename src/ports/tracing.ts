/**
 * The spans of requests inside a node (docs/operations/tracing.md). The log of requests is made of them, too. An embedded node
 * without `tracing.endpoint` has no tracer, and a request that is neither sampled nor logged has no span.
 * So every caller checks for that first, and pays nothing else.
 */
import type { MonoMs } from '../base/index.js';

/** Keys and values of clients are never among them. */
export type SpanAttributes = Readonly<Record<string, string | number>>;

export interface Span {
  /** The W3C `traceparent` that names this span. */
  readonly traceParent: string;
  /** Tells the request's first key, for the log. It is never exported. */
  setKey(bytes: Uint8Array, start?: number, end?: number): void;
  /** Begins a span below this one; `client` for a call to another node. Returns null if the request has too many. */
  child(name: string, attributes?: SpanAttributes, kind?: 'internal' | 'client'): Span | null;
  /** Adds a span below this one that is over already. That is possible also after this one has ended. */
  record(name: string, startMs: MonoMs, endMs: MonoMs, attributes?: SpanAttributes): void;
  /** `error` is the code of a failure. Only the first end counts. */
  end(error?: string | null): void;
  /** The request has its result. Ends the span, and a child `reply`, when this turn's replies are written. */
  endWithReply(error: string | null): void;
}

export interface Tracer {
  /**
   * Begins the span of a client's request; null if it is not sampled. `traceParent` is what the client sent, or empty. If it
   * is valid, it decides about sampling. `client` is the client's address. `correlationId` is given if the request has one already,
   * and is the id of a new trace.
   */
  beginRequest(
    protocol: 'resp' | 'grpc' | 'http',
    operation: string,
    traceParent: string,
    client?: string,
    correlationId?: string,
  ): Span | null;
  /** Begins a span below one of another node; null unless that is sampled, or requests are logged. */
  beginForwarded(traceParent: string, attributes: SpanAttributes): Span | null;
  /** Adds to what all spans say about the node that they come from. */
  describeNode(attributes: SpanAttributes): void;
  /** Sends the spans that have ended, and waits for that for a second at most. For a node that stops. */
  flush(done: () => void): void;
}
