/** Encodes spans in OTLP's JSON, and sends them to a collector. */
import { VERSION, type MonoMs } from '../../foundation/base/index.js';
import type { Clock, Logger, SpanAttributes } from '../../foundation/ports/index.js';
import { deliver, type OtlpDeps } from './otlp-http.js';
import { otlpOptionsOf, type Environment, type OtlpSettings } from './otlp-options.js';
import type { EndedSpan, ExportSpans } from './tracer.js';

const KINDS = { internal: 1, server: 2, client: 3 } as const;
const STATUS_ERROR = 2;
/** The smallest difference that counts as a change of the wall clock, which has a resolution of one millisecond. */
const CLOCK_STEP_MS_MIN = 2;

export function createOtlpExporter(
  settings: OtlpSettings,
  deps: OtlpDeps & { readonly environment: Environment; readonly logger: Pick<Logger, 'warn'> },
): ExportSpans {
  const options = otlpOptionsOf(settings, deps.environment, deps.logger);
  return (spans, node, done) => {
    const originMs = monoOriginMs(deps.clock);
    const scopeSpans = [
      { scope: { name: 'quorate', version: VERSION }, spans: spans.map((span) => spanOf(span, originMs)) },
    ];
    const resource = { attributes: attributesOf({ ...options.resource, ...node }) };
    const json = JSON.stringify({ resourceSpans: [{ resource, scopeSpans }] });
    void deliver(json, spans.length, options, deps).then(done);
  };
}

/**
 * Returns the wall time at which the monotonic clock was 0. `performance.timeOrigin` is the exact value, unless the
 * wall clock has been changed since the process started. In that case, the value is computed from the two clocks.
 */
function monoOriginMs(clock: Clock): number {
  const measuredMs = clock.wallMs() - clock.monoMs();
  return Math.abs(measuredMs - performance.timeOrigin) < CLOCK_STEP_MS_MIN
    ? performance.timeOrigin
    : measuredMs;
}

function spanOf(
  { traceId, spanId, parentId, name, kind, startMs, endMs, attributes, error }: EndedSpan,
  originMs: number,
): object {
  const nanosOf = (ms: MonoMs): string => `${Math.round((originMs + ms) * 1000)}000`;
  return {
    traceId,
    spanId,
    parentSpanId: parentId,
    name,
    kind: KINDS[kind],
    startTimeUnixNano: nanosOf(startMs),
    endTimeUnixNano: nanosOf(endMs),
    attributes: attributesOf(error === null ? attributes : { ...attributes, 'error.type': error }),
    status: error === null ? {} : { code: STATUS_ERROR, message: error },
  };
}

function attributesOf(attributes: SpanAttributes): object[] {
  return Object.entries(attributes).map(([key, value]) => ({
    key,
    value: typeof value === 'string' ? { stringValue: value } : { intValue: String(Math.round(value)) },
  }));
}
