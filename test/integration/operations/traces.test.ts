/** Uses a real node and a small collector to check that the node continues the trace of each kind of client. */
import { readFileSync } from 'node:fs';
import { Client, credentials, Metadata } from '@grpc/grpc-js';
import { trace } from '@opentelemetry/api';
import {
  BasicTracerProvider,
  InMemorySpanExporter,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-base';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';

import { asIs, toBuffer } from '../../../src/adapters/tcp/buffers.js';
import { UNARY_REQUESTS } from '../../../src/foundation/cache-codec/index.js';
import { connect } from '../../../src/roots/sdk.js';
import { loadSettings } from '../../../src/foundation/settings/index.js';
import { OtlpReceiver } from '../../support/clients/otlp-receiver.js';
import { startSingle } from '../../support/processes/live-node.js';
import { Sandbox, until, type ServerNode } from '../../../chaos/processes/process-cluster.js';

const WRITE = 'route(apply, batch, commit, fsync)';
const SECRET = Buffer.from('secret');
const receiver = new OtlpReceiver();
let sandbox: Sandbox;
let node: ServerNode;

beforeAll(async () => {
  sandbox = new Sandbox();
  node = await startSingle(sandbox, [
    '--tracing-endpoint',
    await receiver.listen(),
    '--tracing-sample-ratio',
    '0',
  ]);
});
afterAll(async () => {
  await sandbox.close();
  await receiver.close();
});

/** The client's span id is this digit repeated sixteen times. */
const contextOf = (digit: string, flags = '01'): string =>
  `00-${digit.repeat(32)}-${digit.repeat(16)}-${flags}`;

async function treeBelow(spanId: string): Promise<string> {
  // The request's span is the last to end.
  await until(() => receiver.treeBelow(spanId) !== '', `the spans below ${spanId} arrive`);
  return receiver.treeBelow(spanId);
}

function call(method: string, request: Uint8Array, traceParent: string): Promise<unknown> {
  const client = new Client(node.grpc, credentials.createInsecure(), { 'grpc.enable_http_proxy': 0 });
  onTestFinished(() => client.close());
  const metadata = new Metadata();
  metadata.set('traceparent', traceParent);
  return new Promise((resolve) =>
    client.makeUnaryRequest(`/quorate.v1.Cache/${method}`, toBuffer, asIs, request, metadata, resolve),
  );
}

it("O1 the node continues the SDK's trace", async () => {
  const exporter = new InMemorySpanExporter();
  trace.setGlobalTracerProvider(
    new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }),
  );
  onTestFinished(() => trace.disable());
  const cache = await connect({ endpoints: [node.grpc], tracing: true, deadline: '60s' });
  await cache.set('secret', 'secret');
  await cache.close();
  const { spanId = '', traceId } = exporter.getFinishedSpans()[0]?.spanContext() ?? {};
  expect(await treeBelow(spanId)).toBe(`set(reply, ${WRITE})`);
  expect(new Set(receiver.spans.map((span) => span.traceId))).toEqual(new Set([traceId]));
  expect(receiver.spans[0]?.resource).toMatchObject({ 'service.name': 'quorate', 'quorate.node': '1' });
});

it('O1 the node continues sampled traces from gRPC metadata and HTTP headers', async () => {
  await call('Get', UNARY_REQUESTS.Get.encode({ key: SECRET }), contextOf('1', '00'));
  await call('Increment', UNARY_REQUESTS.Increment.encode({ key: SECRET, delta: 1 }), contextOf('2'));
  await call('BatchGet', UNARY_REQUESTS.BatchGet.encode({ keys: [SECRET] }), contextOf('3'));
  const headers = { traceparent: contextOf('4') };
  await fetch(`http://127.0.0.1:${node.ports.http}/v1/keys/secret`, { method: 'PUT', body: SECRET, headers });
  expect(await treeBelow('2'.repeat(16))).toBe(`Increment!NOT_A_NUMBER(reply, ${WRITE})`);
  expect(await treeBelow('3'.repeat(16))).toBe('BatchGet(reply, route(read, read index))');
  expect(await treeBelow('4'.repeat(16))).toBe(`PUT /v1/keys/{key}(reply, ${WRITE})`);
  expect(receiver.treeBelow('1'.repeat(16))).toBe('');
});

it('O3 no span has a key or a value', () => {
  expect(receiver.requests).not.toEqual([]);
  for (const { body } of receiver.requests) expect(body).not.toContain('secret');
});

it('the example gives the nodes valid settings, and each part the address of the next', () => {
  const read = (name: string): unknown => parse(readFileSync(`deploy/tracing/${name}.yml`, 'utf8'));
  const { services } = read('compose') as {
    services: Record<string, { environment: Record<string, string> }>;
  };
  for (const name of ['n1', 'n2', 'n3']) {
    expect(
      loadSettings({
        flags: new Map(),
        environment: services[name]?.environment ?? {},
        file: null,
        stored: null,
      }),
    ).toMatchObject({
      loaded: { settings: { tracing: { endpoint: 'http://collector:4318', sampleRatio: 1 } }, warnings: [] },
    });
  }
  expect(Object.keys(services)).toEqual(expect.arrayContaining(['collector', 'jaeger']));
  expect(read('collector')).toMatchObject({
    receivers: { otlp: { protocols: { http: { endpoint: '0.0.0.0:4318' } } } },
    exporters: { otlp: { endpoint: 'jaeger:4317' } },
  });
});
