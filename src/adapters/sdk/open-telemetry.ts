/**
 * Creates the SDK's spans through the OpenTelemetry API. The application configures how they are recorded and exported.
 * Attributes follow the semantic conventions for databases, and never include keys or values.
 */
import { isError, QuorateError } from '../../foundation/base/index.js';
import type { ClientTracer } from '../../foundation/ports/index.js';

/** Imports the API on demand, because only clients with `tracing` need it. */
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
