/**
 * The spans of the SDK, by OpenTelemetry's API. The program sets up what records and exports them. Attributes follow the
 * semantic conventions for databases; keys and values are never among them.
 */
import { isError, QuorateError } from '../../base/index.js';
import type { ClientTracer } from '../../ports/index.js';

/** Loads the API, which only clients with `tracing` need. */
export async function loadTracer(): Promise<ClientTracer> {
  const { context, SpanKind, SpanStatusCode, trace, TraceFlags } = await import('@opentelemetry/api');
  const tracer = trace.getTracer('quorate');
  return {
    begin(operation) {
      const span = tracer.startSpan(`quorate ${operation}`, {
        kind: operation === 'load' ? SpanKind.INTERNAL : SpanKind.CLIENT,
        attributes: { 'db.system.name': 'quorate', 'db.operation.name': operation },
      });
      const { traceId, spanId, traceFlags } = span.spanContext();
      return {
        traceParent: (traceFlags & TraceFlags.SAMPLED) === 0 ? '' : `00-${traceId}-${spanId}-01`,
        run: (work) => context.with(trace.setSpan(context.active(), span), work),
        end(error) {
          if (error !== undefined) {
            span.setAttribute(
              'error.type',
              QuorateError.is(error) ? error.code : isError(error) ? error.name : '_OTHER',
            );
            span.setStatus({ code: SpanStatusCode.ERROR });
          }
          span.end();
        },
      };
    },
  };
}
