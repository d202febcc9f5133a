/** Which requests are sampled, the limits on their spans, and when they are exported. */
import { describe, expect, it } from 'vitest';

import {
  createTracer,
  WAITING_SPANS_MAX,
  type EndedSpan,
  type ExportProblem,
  type TracerOptions,
} from '../../../src/adapters/telemetry/tracer.js';
import { MetricsRegistry, Prng, type Counter } from '../../../src/foundation/base/index.js';
import type { Logger } from '../../../src/foundation/ports/index.js';
import { loadSettings } from '../../../src/foundation/settings/index.js';
import { SeededEntropy } from '../../sim/world/ports.js';
import { ManualTime } from '../server/api/resp/resp-harness.js';

const TRACE_ID = '0af7651916cd43dd8448eb211c80319c';
const SPAN_ID = 'b7ad6b7169203331';
const SAMPLED = `00-${TRACE_ID}-${SPAN_ID}-01`;

function setUp(options: Partial<TracerOptions & { requestsPerSecondMax: number }> = {}) {
  const time = new ManualTime();
  const metrics = new MetricsRegistry();
  const warnings: unknown[] = [];
  const ignore = (): void => undefined;
  const logger: Logger = {
    debug: ignore,
    info: ignore,
    error: ignore,
    warn: (_event, fields) => warnings.push(fields),
    child: () => logger,
  };
  const exports: { spans: readonly EndedSpan[]; done: (problem: ExportProblem | null) => void }[] = [];
  const settings = { sampleRatio: options.sampleRatio ?? 0 };
  const tracer = createTracer(settings, {
    requestsPerSecondMax: options.requestsPerSecondMax ?? 100_000,
    clock: time,
    timers: time,
    entropy: new SeededEntropy(new Prng(66)),
    logger,
    metrics,
    exportSpans: (spans, _node, done) => exports.push({ spans, done }),
  });
  /** Sends `count` requests, and returns how many were traced. */
  const send = (count: number, traceParent = ''): number =>
    Array.from({ length: count }, () => tracer.beginRequest('grpc', 'Get', traceParent))
      .filter((span) => span !== null)
      .map((span) => span.end()).length;
  const counted = (name: string): number[] =>
    metrics
      .list()
      .find((family) => family.name === name)
      ?.cells.map(({ cell }) => (cell as Counter).value) ?? [];
  return { time, tracer, exports, warnings, send, counted, settings };
}

describe('sampling', () => {
  it('uses a changed ratio from the next request on', () => {
    const { send, settings } = setUp();
    settings.sampleRatio = 1;
    expect(send(10)).toBe(10);
  });

  it('follows the ratio', () => {
    expect([0, 1].map((sampleRatio) => setUp({ sampleRatio }).send(1000))).toEqual([0, 1000]);
    expect(Math.abs(setUp({ sampleRatio: 0.01 }).send(100_000) - 1000)).toBeLessThan(120);
  });

  it("follows the client's decision instead, if it has made one", () => {
    expect(setUp({ sampleRatio: 0 }).send(10, SAMPLED)).toBe(10);
    expect(setUp({ sampleRatio: 0 }).send(10, `01-${TRACE_ID}-${SPAN_ID}-03-more`)).toBe(10);
    expect(setUp({ sampleRatio: 1 }).send(10, `00-${TRACE_ID}-${SPAN_ID}-02`)).toBe(0);
  });

  it.each([
    'nonsense',
    `${SAMPLED}-more`,
    SAMPLED.toUpperCase(),
    SAMPLED.replace('00', 'ff'),
    SAMPLED.replace(TRACE_ID, '0'.repeat(32)),
    SAMPLED.replace(SPAN_ID, '0'.repeat(16)),
  ])('treats %s as no context', (text) => {
    expect(setUp({ sampleRatio: 0 }).send(1, text)).toBe(0);
    const { tracer } = setUp({ sampleRatio: 1 });
    expect(tracer.beginForwarded(text, {})).toBeNull();
    expect(tracer.beginRequest('http', 'GET', text)?.traceParent).toMatch(
      /^00-(?!0af7|0000)[0-9a-f]{32}-[0-9a-f]{16}-01$/,
    );
  });

  it('O2 stays within the rate limit, whatever clients request', () => {
    const { time, send, counted } = setUp({ requestsPerSecondMax: 100 });
    expect(send(1000, SAMPLED)).toBe(100);
    time.advance(250);
    expect(send(1000, SAMPLED)).toBe(25);
    expect(counted('trace_requests_limited_total')).toEqual([1875]);
  });
});

describe('the export', () => {
  it('O2 holds a limited number of spans for a silent collector, and catches up when it answers', () => {
    const { time, send, exports, counted } = setUp();
    send(10_000, SAMPLED);
    time.advance(5_000);
    expect(exports).toHaveLength(1);
    for (const { done } of exports) done(null);
    expect(counted('trace_spans_total')).toEqual([WAITING_SPANS_MAX, 10_000 - WAITING_SPANS_MAX]);
  });

  it('drops what the collector rejects, waits before the next attempt, and warns once a minute', () => {
    const { time, send, exports, warnings, counted } = setUp();
    send(1000, SAMPLED);
    for (let i = 0; i < 3; i++) {
      time.advance(1_000);
      exports[i]?.done({ text: 'rejected', droppedCount: 256, pauseMs: 0 });
      expect(exports).toHaveLength(i + 1);
    }
    expect([warnings, counted('trace_spans_total')]).toEqual([[{ problem: 'rejected' }], [0, 768]]);
  });

  it('counts only the rejected spans of a partial success as dropped, and goes on at once', () => {
    const { time, send, exports, warnings, counted } = setUp();
    send(512, SAMPLED);
    time.advance(1_000);
    exports[0]?.done({ text: 'a warning', droppedCount: 0, pauseMs: 0 });
    exports[1]?.done({ text: 'too old', droppedCount: 6, pauseMs: 0 });
    expect(counted('trace_spans_total')).toEqual([506, 6]);
    expect(warnings).toEqual([{ problem: 'a warning' }, { problem: 'too old' }]);
  });

  it('keeps later spans for as long as the collector has asked for a pause', () => {
    const { time, send, exports } = setUp();
    send(257, SAMPLED);
    time.advance(1_000);
    exports[0]?.done({ text: 'busy', droppedCount: 256, pauseMs: 30_000 });
    time.advance(29_000);
    expect(exports).toHaveLength(1);
    time.advance(1_000);
    expect(exports[1]?.spans).toHaveLength(1);
  });

  it.each([true, false])('lets a node stop, whether the collector answers or not (%s)', (replies) => {
    const { time, tracer, send, exports } = setUp();
    let flushedCount = 0;
    send(1, SAMPLED);
    tracer.flush(() => flushedCount++);
    if (replies) exports[0]?.done(null);
    expect(flushedCount).toBe(Number(replies));
    time.advance(1_000);
    expect([exports.length, flushedCount]).toEqual([1, 1]);
  });
});

describe('the endpoint', () => {
  it.each<[Record<string, string>, string, number]>([
    [{}, 'http://c:4318/otlp/v1/traces', 0],
    [{ OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: 'http://t/spans' }, 'http://t/spans', 0],
    [{ QUORATE_TRACING_ENDPOINT: '' }, '', 0],
    [{ OTEL_SDK_DISABLED: 'true' }, '', 0],
    [{ OTEL_EXPORTER_OTLP_PROTOCOL: 'grpc' }, '', 1],
    [{ OTEL_EXPORTER_OTLP_PROTOCOL: 'GRPC' }, '', 1],
    [{ OTEL_TRACES_EXPORTER: 'NONE' }, '', 0],
    [{ OTEL_TRACES_EXPORTER: 'zipkin' }, '', 0],
    [{ OTEL_TRACES_EXPORTER: 'console, OTLP' }, 'http://c:4318/otlp/v1/traces', 0],
    [{ OTEL_EXPORTER_OTLP_ENDPOINT: 'c:4317' }, '', 1],
  ])("takes the endpoint from OpenTelemetry's variables, with %o", (more, endpoint, warningCount) => {
    const environment = { OTEL_EXPORTER_OTLP_ENDPOINT: 'http://c:4318/otlp/', ...more };
    expect(loadSettings({ flags: new Map(), environment, file: null, stored: null })).toMatchObject({
      loaded: { settings: { tracing: { endpoint } }, warnings: { length: warningCount } },
    });
  });

  it.each(['collector:4318', 'grpc://collector:4317', 'http://user:secret@collector', 'http://a b'])(
    'rejects the endpoint %s',
    (endpoint) => {
      const read = loadSettings({
        flags: new Map([['tracing.endpoint', endpoint]]),
        environment: {},
        file: null,
        stored: null,
      });
      expect(read).toMatchObject({ ok: false, problems: [expect.stringContaining('http://collector:4318')] });
    },
  );
});
