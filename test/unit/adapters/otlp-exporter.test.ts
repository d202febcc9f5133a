/** The export of spans to a collector on loopback, as OTLP/HTTP and OpenTelemetry's variables specify it. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import type { ServerOptions } from 'node:https';
import os from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';

import { NameResolver } from '../../../src/adapters/dns/name-resolver.js';
import { createOtlpExporter } from '../../../src/adapters/telemetry/otlp-exporter.js';
import type { EndedSpan, ExportProblem } from '../../../src/adapters/telemetry/tracer.js';
import { Prng } from '../../../src/foundation/base/index.js';
import { SeededEntropy } from '../../sim/world/ports.js';
import { TestAuthority } from '../../support/certificates.js';
import { OtlpReceiver, type CollectorResponse } from '../../support/clients/otlp-receiver.js';
import { ManualTime } from '../server/api/resp/resp-harness.js';

const SPAN: EndedSpan = {
  traceId: '0af7651916cd43dd8448eb211c80319c',
  spanId: 'b7ad6b7169203331',
  parentId: '',
  name: 'set',
  kind: 'server',
  startMs: 1,
  endMs: 3.5,
  attributes: { 'quorate.shard': 7 },
  error: 'OVERLOADED',
};

/** The waits between retries are recorded, and pass at once. */
class SkippingTime extends ManualTime {
  readonly delaysMs: number[] = [];

  override after(delayMs: number, run: () => void): () => void {
    this.delaysMs.push(delayMs);
    this.mono += delayMs;
    run();
    return () => undefined;
  }
}

async function setUp(responses: CollectorResponse[] = [], tls?: ServerOptions) {
  const receiver = new OtlpReceiver(tls);
  receiver.responses = responses;
  const url = await receiver.listen();
  onTestFinished(async () => void (await receiver.close()));
  const time = new SkippingTime();
  const warnings: unknown[] = [];
  const deps = {
    clock: time,
    timers: time,
    entropy: new SeededEntropy(new Prng(66)),
    names: new NameResolver(),
    logger: { warn: (_event: string, fields: unknown) => void warnings.push(fields) },
  };
  /** Exports three spans. */
  const send = (environment = {}, endpoint = url, headersFile = ''): Promise<ExportProblem | null> =>
    new Promise((resolve) =>
      createOtlpExporter({ endpoint, headersFile }, { ...deps, environment })(
        [SPAN, SPAN, SPAN],
        { 'quorate.node': 2 },
        resolve,
      ),
    );
  return { receiver, url, send, delaysMs: time.delaysMs, warnings };
}

function fileWith(text: string): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-otlp-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(path.join(directory, 'file'), text);
  return path.join(directory, 'file');
}

it('sends spans with the headers from the file', async () => {
  const { receiver, url, send } = await setUp();
  const file = fileWith('\uFEFFAuthorization: Bearer secret\r\n\n');
  expect(await send({ OTEL_EXPORTER_OTLP_HEADERS: 'Authorization=other' }, url, file)).toBeNull();
  expect(receiver.requests[0]?.headers).toMatchObject({
    authorization: 'Bearer secret',
    'content-type': 'application/json',
  });
  expect(receiver.requests[0]?.headers['user-agent']).toMatch(/^Quorate-OTLP-Exporter-JavaScript\/\d/);
  const { startTimeUnixNano = '', endTimeUnixNano = '', ...fields } = receiver.spans[0] ?? {};
  expect(Number(BigInt(endTimeUnixNano) - BigInt(startTimeUnixNano)) / 1e6).toBeCloseTo(2.5, 1);
  expect(fields).toMatchObject({
    kind: 2,
    attributes: { 'quorate.shard': '7', 'error.type': 'OVERLOADED' },
    status: { code: 2 },
    resource: { 'service.name': 'quorate', 'quorate.node': '2' },
  });
  writeFileSync(file, 'secret');
  expect((await send({}, url, file))?.text).toBe(`line 1 of ${file} is not NAME: VALUE`);
});

it('adds the standard path only to an endpoint that has none, and never to the URL for traces', async () => {
  const { receiver, url, send } = await setUp();
  for (const endpoint of [url, `${url}/own/path`]) await send({}, endpoint);
  for (const endpoint of [url, `${url}/`])
    await send({ OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: endpoint }, endpoint);
  expect(receiver.requests.map((request) => request.path)).toEqual(['/v1/traces', '/own/path', '/', '/']);
});

describe('a failure', () => {
  it.for<CollectorResponse>([...[408, 429, 502, 503, 504].map((status) => ({ status })), 'reset'])(
    'is retried with the same request: %j',
    async (response) => {
      const { receiver, send } = await setUp([response]);
      expect(await send()).toBeNull();
      expect(receiver.requests.map(({ body }) => body)).toEqual(Array(2).fill(receiver.requests[0]?.body));
    },
  );

  it.for<[CollectorResponse, number, string]>([
    [{ status: 400, body: '{"message":"bad ID"}' }, 3, 'responded with status 400: bad ID'],
    [{ status: 401, body: '{"message":"wrong token secret"}' }, 3, 'responded with status 401'],
    [{ status: 500, body: '<html>' }, 3, 'responded with status 500'],
    [{ status: 503, body: ' '.repeat(2 ** 22 + 1) }, 3, 'responded with more than 4194304 bytes'],
    [
      { status: 200, body: '{"partialSuccess":{"rejectedSpans":"2","errorMessage":"old"}}' },
      2,
      'rejected 2 of 3 spans: old',
    ],
    [{ status: 200, body: '{"partialSuccess":{"rejectedSpans":9}}' }, 3, 'rejected 3 of 3 spans'],
    [
      { status: 200, body: '{"partialSuccess":{"errorMessage":"slow down"}}' },
      0,
      'rejected 0 of 3 spans: slow down',
    ],
  ])("isn't retried, and is reported (%#)", async ([response, droppedCount, text]) => {
    const { receiver, url, send } = await setUp([response]);
    expect(await send()).toMatchObject({ text: `${url}/v1/traces ${text}`, droppedCount });
    expect(receiver.requests).toHaveLength(1);
  });

  it.for(['', 'OK', 'null', '{"partialSuccess":{}}', '{"partialSuccess":null}'])(
    "isn't seen in the response %j",
    async (body) => {
      expect(await (await setUp([{ status: 200, body }])).send()).toBeNull();
    },
  );

  it('is retried with growing, random delays until the time for the export is over', async () => {
    const { receiver, send, delaysMs } = await setUp();
    await receiver.close();
    expect((await send())?.text).toContain('ECONNREFUSED');
    expect(delaysMs.slice(0, 4).map((ms, i) => ms > 250 * 2 ** i && ms < 500 * 2 ** i)).toEqual(
      Array(4).fill(true),
    );
    expect(delaysMs.reduce((sum, ms) => sum + ms)).toBeLessThan(10_000);
  });

  it('is retried after the seconds or at the date in Retry-After, or else passes the pause on', async () => {
    const date = new Date(new ManualTime().wallMs() + 5_000).toUTCString();
    const { send, delaysMs } = await setUp(
      ['2', date, '60'].map((after) => ({ status: 429, headers: { 'retry-after': after } })),
    );
    expect(await send()).toMatchObject({ droppedCount: 3, pauseMs: 60_000 });
    expect(delaysMs).toEqual([2000, 3000]);
  });
});

describe("OpenTelemetry's variables", () => {
  it('set the headers, the compression and the resource', async () => {
    const { receiver, send, warnings } = await setUp();
    await send({
      OTEL_EXPORTER_OTLP_HEADERS: 'Authorization=Basic%20YQ==, x-team=shop,',
      OTEL_EXPORTER_OTLP_TRACES_HEADERS: '',
      OTEL_EXPORTER_OTLP_COMPRESSION: 'none',
      OTEL_EXPORTER_OTLP_TRACES_COMPRESSION: 'GZIP',
      OTEL_RESOURCE_ATTRIBUTES: 'service.name=other,my zone%3D=a%2Cb',
      OTEL_SERVICE_NAME: 'cache',
    });
    expect(receiver.requests).toMatchObject([
      { headers: { authorization: 'Basic YQ==', 'x-team': 'shop', 'content-encoding': 'gzip' } },
    ]);
    expect([receiver.spans[0]?.resource, warnings]).toMatchObject([
      { 'service.name': 'cache', 'my zone=': 'a,b' },
      [],
    ]);
  });

  it("set the collector's CA and the node's certificate", async () => {
    const authority = await TestAuthority.create();
    const { send } = await setUp([], { ...(await authority.issue(['127.0.0.1'])), requestCert: true });
    const { cert, key } = await authority.issue();
    const ca = { OTEL_EXPORTER_OTLP_CERTIFICATE: fileWith(authority.cert) };
    const client = {
      OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE: fileWith(cert),
      OTEL_EXPORTER_OTLP_CLIENT_KEY: fileWith(key),
    };
    expect(await send({ ...ca, ...client })).toBeNull();
    expect([await send(ca), await send(client)]).toMatchObject([{ droppedCount: 3 }, { droppedCount: 3 }]);
  });

  it('set the time for an export, where 0 is no limit', async () => {
    const { url, send } = await setUp([
      { status: 503, headers: { 'retry-after': '60' } },
      { status: 200 },
      'silent',
    ]);
    expect(await send({ OTEL_EXPORTER_OTLP_TIMEOUT: '0' })).toBeNull();
    expect((await send({ OTEL_EXPORTER_OTLP_TIMEOUT: '20' }))?.text).toBe(
      `${url} didn't respond within 20 ms`,
    );
  });

  it.for([
    ['OTEL_EXPORTER_OTLP_TIMEOUT', '-1'],
    ['OTEL_EXPORTER_OTLP_COMPRESSION', 'zstd'],
    ['OTEL_EXPORTER_OTLP_HEADERS', 'Authorization: Basic YQ=='],
    ['OTEL_RESOURCE_ATTRIBUTES', 'service.name=other,load=100%'],
    ['OTEL_RESOURCE_ATTRIBUTES', 'service.name=other,zone'],
  ] as const)('are ignored with a warning if they are invalid: %s=%s', async ([variable, value]) => {
    const { receiver, send, warnings } = await setUp();
    expect(await send({ [variable]: value })).toBeNull();
    expect([warnings, receiver.spans[0]?.resource['service.name']]).toEqual([[{ variable }], 'quorate']);
  });
});
