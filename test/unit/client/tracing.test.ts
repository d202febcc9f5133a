/** Spans, their context on the wire, and the events for metrics. The real OpenTelemetry SDK records the spans. */
import { context, SpanStatusCode, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import {
  BasicTracerProvider,
  InMemorySpanExporter,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-base';
import { afterAll, expect, it } from 'vitest';

import { loadTracer } from '../../../src/adapters/sdk/index.js';
import { PipelineRequestReader } from '../../../src/foundation/cache-codec/index.js';
import { CacheWorld } from '../../sim/worlds/cache-world.js';

afterAll(() => {
  trace.disable();
  context.disable();
});

it("calls and loaders have child spans of the caller's span, and nodes receive their context", async () => {
  const exporter = new InMemorySpanExporter();
  trace.setGlobalTracerProvider(
    new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }),
  );
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  const [world, tracer] = [new CacheWorld({ nodes: 1, shards: 1 }), await loadTracer()];
  const transport = world.network.cacheTransport(world.loop.owner());
  const sent: string[] = [];
  const open = transport.openPipeline.bind(transport);
  transport.openPipeline = (address, handler) => {
    const stream = open(address, handler);
    const write = (bytes: Uint8Array): boolean => {
      sent.push(new PipelineRequestReader().reset(bytes).header.traceParent);
      return stream.write(bytes);
    };
    return { ...stream, write };
  };
  const own = trace.getTracer('test');
  await world.play(async () => {
    const cache = await world.connect({}, { tracer, transport });
    await own.startActiveSpan('request', async (span) => {
      await cache.getOrLoad('secret', () => own.startSpan('query').end() ?? 'text');
      await cache.increment('secret').catch(() => undefined);
      span.end();
    });
  });

  const spans = exporter.getFinishedSpans();
  const nameOf = (id?: string): string | undefined =>
    spans.find((span) => span.spanContext().spanId === id)?.name;
  expect(
    spans.map(({ name, parentSpanContext }) => `${name} in ${nameOf(parentSpanContext?.spanId)}`),
  ).toEqual([
    'quorate get in request',
    'quorate lease in request',
    'query in quorate load',
    'quorate load in request',
    'quorate set in request',
    'quorate increment in request',
    'request in undefined',
  ]);
  expect(spans[5]).toMatchObject({
    status: { code: SpanStatusCode.ERROR },
    attributes: { 'error.type': 'NOT_A_NUMBER' },
  });
  expect(JSON.stringify(spans.map(({ attributes }) => attributes))).not.toContain('secret');
  expect(sent.filter(Boolean).map((parent) => nameOf(parent.split('-')[2]))).toEqual(
    ['get', 'lease', 'set', 'increment'].map((name) => `quorate ${name}`),
  );
});

it('listeners are notified of calls, reads and loads, and a throwing listener affects no call', async () => {
  const world = new CacheWorld({ nodes: 1, shards: 1 });
  await world.play(async () => {
    const [heard, lines]: [string[], string[]] = [[], []];
    const cache = await world.connect({
      logger: { info: () => undefined, warn: (line) => lines.push(line) },
    });
    const stop = cache.on('call', ({ operation, durationMs }) =>
      heard.push(`${operation} ${durationMs > 0}`),
    );
    cache.on('read', ({ namespace, outcome }) => heard.push(`${namespace} ${outcome}`));
    cache.on('load', () => expect.unreachable('broken listener'));
    await cache.set('k', '1');
    stop();
    const rows = cache.namespace('rows', { near: true });
    for (let i = 0; i < 3; i++) expect(await rows.getOrLoad(1, () => 1)).toBe(1);
    expect(heard).toEqual(['set true', 'rows miss', 'rows hit', 'rows near']);
    expect(lines).toEqual([expect.stringMatching(/^quorate: the load listener threw: .*broken listener/)]);
    expect(() => cache.on('error' as never, () => undefined)).toThrow(
      /^event: expected one of .*, got "error"$/,
    );
  });
});

it('listeners are notified of calls with invalid arguments, which reject and never throw', async () => {
  const world = new CacheWorld({ nodes: 1, shards: 1 });
  await world.play(async () => {
    const cache = await world.connect();
    const heard: unknown[] = [];
    cache.on('call', ({ operation, error }) => heard.push([operation, error]));
    const calls = [
      cache.get(1 as never),
      cache.set('k', undefined as never),
      cache.delete(1 as never),
      cache.get('k', { deadline: -1 }),
    ];
    const errors = await Promise.all(calls.map((call) => call.catch((error: unknown) => error)));
    expect(errors).toMatchObject(calls.map(() => ({ code: 'INVALID_ARGUMENT' })));
    expect(heard).toEqual(['get', 'set', 'delete', 'get'].map((name, i) => [name, errors[i]]));
  });
});
