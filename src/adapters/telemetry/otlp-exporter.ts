/**
 * Sends spans to a collector with OTLP over HTTP, in the JSON encoding. Failed requests aren't retried. The headers
 * file is read for each request, so a token in it can be changed while the node runs.
 */
import { readFile } from 'node:fs/promises';
import { hostname } from 'node:os';
import { unescape } from 'node:querystring';
import { VERSION, type MonoMs } from '../../foundation/base/index.js';
import type { Clock, SpanAttributes } from '../../foundation/ports/index.js';
import { NameResolver } from '../dns/name-resolver.js';
import type { EndedSpan, ExportSpans } from './tracer.js';

const TIMEOUT_MS = 10_000;
const TRACES_PATH = '/v1/traces';
const KINDS = { internal: 1, server: 2, client: 3 } as const;
const STATUS_ERROR = 2;
/** The smallest difference that counts as a change of the wall clock, which has a resolution of one millisecond. */
const CLOCK_STEP_MS_MIN = 2;

export interface OtlpOptions {
  /** A URL. If it has no path, the standard path is used. */
  readonly endpoint: string;
  /** A file with one `NAME: VALUE` line per header, or '' for none. */
  readonly headersFile: string;
}

/** `environment` provides OpenTelemetry's standard variables for headers and the service description. */
export function createOtlpExporter(
  { endpoint, headersFile }: OtlpOptions,
  clock: Clock,
  environment: Readonly<Record<string, string | undefined>> = {},
  names = new NameResolver(),
): ExportSpans {
  const url = new URL(endpoint);
  if (url.pathname === '/') url.pathname = TRACES_PATH;
  const attributes = parsePairs(environment['OTEL_RESOURCE_ATTRIBUTES']);
  const service = {
    'service.version': VERSION,
    'host.name': hostname(),
    ...attributes,
    'service.name': environment['OTEL_SERVICE_NAME'] || attributes['service.name'] || 'quorate',
  };
  const fixedHeaders = parsePairs(
    environment['OTEL_EXPORTER_OTLP_TRACES_HEADERS'] || environment['OTEL_EXPORTER_OTLP_HEADERS'],
  );
  const send = async (body: string): Promise<void> => {
    const headers = headersFile === '' ? {} : parseHeaders(await readFile(headersFile, 'utf8'), headersFile);
    await post(url, { ...fixedHeaders, ...headers, 'content-type': 'application/json' }, body, names);
  };
  return (spans, node, done) => {
    const originMs = monoOriginMs(clock);
    const scopeSpans = [
      { scope: { name: 'quorate', version: VERSION }, spans: spans.map((span) => spanOf(span, originMs)) },
    ];
    const resource = { attributes: attributesOf({ ...service, ...node }) };
    send(JSON.stringify({ resourceSpans: [{ resource, scopeSpans }] })).then(
      () => done(null),
      (error: NodeJS.ErrnoException) => done(error.message || (error.code ?? error.name)),
    );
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

/** Parses `name=value,name=value` with percent-encoded values. */
function parsePairs(text = ''): Record<string, string> {
  const pairs = [...text.matchAll(/([^,=\s]+)\s*=([^,]*)/g)];
  return Object.fromEntries(pairs.map(([, name = '', value = '']) => [name, unescape(value.trim())]));
}

/** Errors identify a line only by its number, because the line may contain a secret. */
function parseHeaders(text: string, file: string): Record<string, string> {
  const headers: Record<string, string> = {};
  for (const [i, line] of text.split('\n').entries()) {
    if (line.trim() === '') continue;
    const [, name, value = ''] = /^([\w-]+):\s*([ -~]+)$/.exec(line.trim()) ?? [];
    if (name === undefined) throw new Error(`line ${i + 1} of ${file} is not NAME: VALUE`);
    headers[name.toLowerCase()] = value;
  }
  return headers;
}

async function post(
  url: URL,
  headers: Record<string, string>,
  body: string,
  { lookup }: NameResolver,
): Promise<void> {
  const { request } = url.protocol === 'https:' ? await import('node:https') : await import('node:http');
  return new Promise((resolve, reject) => {
    const sent = request(url, { method: 'POST', headers, lookup }, (response) => {
      const { statusCode = 0 } = response;
      response.on('error', reject).resume();
      if (statusCode < 300) response.on('end', resolve);
      else reject(new Error(`${url.origin}${url.pathname} responded with status ${statusCode}`));
    });
    const timer = setTimeout(
      () => sent.destroy(new Error(`${url.origin} didn't respond within ${TIMEOUT_MS} ms`)),
      TIMEOUT_MS,
    );
    timer.unref();
    sent.on('socket', (socket) => socket.unref());
    sent.on('error', reject).on('close', () => clearTimeout(timer));
    sent.end(body);
  });
}
