/**
 * Delivers an export request to a collector as OTLP/HTTP specifies, with its retries, throttling and partial successes.
 * The files with headers and certificates are read for each export, so they can be changed while the node runs.
 */
import { readFile } from 'node:fs/promises';
import type { ClientRequest, IncomingHttpHeaders, IncomingMessage } from 'node:http';
import type { RequestOptions } from 'node:https';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { Backoff, VERSION } from '../../foundation/base/index.js';
import type { Clock, Entropy, Timers } from '../../foundation/ports/index.js';
import type { NameResolver } from '../dns/name-resolver.js';
import { HEADER_NAME, type OtlpOptions } from './otlp-options.js';
import type { ExportProblem } from './tracer.js';
import { pemOfFile, textOfFile, whyUnusable } from '../../foundation/base/text-files/index.js';

const RETRY_BACKOFF = new Backoff(500, 4_000);
/** OTLP forbids a retry after any other status. */
const TRANSIENT_STATUSES: readonly number[] = [408, 429, 502, 503, 504];
/** The message that comes with these may repeat the credentials. */
const LOGIN_STATUSES: readonly number[] = [401, 403];
const RESPONSE_BYTES_MAX = 4 * 1024 * 1024;
const MESSAGE_CHARACTERS_MAX = 300;
/** A mistaken `Retry-After` mustn't turn tracing off until the node restarts. */
const PAUSE_MS_MAX = 300_000;

export interface OtlpDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly names: NameResolver;
}

interface Response {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  /** Null if it is too large. */
  readonly body: string | null;
}

interface Failure extends ExportProblem {
  readonly isTransient: boolean;
}

/** The fields of `ExportTraceServiceResponse` and `Status`. */
interface ResponseMessage {
  readonly partialSuccess?: { readonly rejectedSpans?: unknown; readonly errorMessage?: unknown } | null;
  readonly message?: unknown;
}

/** Resolves to null if the collector has accepted all `spanCount` spans in `json`. Never rejects. */
export async function deliver(
  json: string,
  spanCount: number,
  options: OtlpOptions,
  { clock, timers, entropy, names }: OtlpDeps,
): Promise<ExportProblem | null> {
  const { url, timeoutMs } = options;
  const endMs = clock.monoMs() + timeoutMs;
  try {
    const request = { ...(await requestOf(options)), lookup: names.lookup };
    const body = options.isCompressed ? await promisify(gzip)(json) : json;
    const { request: send } =
      url.protocol === 'https:' ? await import('node:https') : await import('node:http');
    for (let failures = 1; ; failures++) {
      // An invalid header or key throws here, and isn't retried.
      const sent = send(url, request);
      const failure = await exchange(sent, body, endMs - clock.monoMs(), options).then(
        (response) => failureOf(response, spanCount, url, clock),
        (error: unknown): Failure => ({ ...lossOf(error, spanCount), isTransient: true }),
      );
      if (failure === null || !failure.isTransient) return failure;
      const delayMs = Math.max(failure.pauseMs, RETRY_BACKOFF.jitteredMs(failures, entropy));
      if (clock.monoMs() + delayMs >= endMs) return failure;
      await new Promise<void>((resolve) => void timers.after(delayMs, resolve));
    }
  } catch (error) {
    return lossOf(error, spanCount);
  }
}

function lossOf(error: unknown, droppedCount: number): ExportProblem {
  const { message, code, name } = error as NodeJS.ErrnoException;
  return { text: message || (code ?? name), droppedCount, pauseMs: 0 };
}

async function requestOf({
  url,
  headers,
  headersFile,
  tlsFiles,
  isCompressed,
}: OtlpOptions): Promise<RequestOptions> {
  const request: RequestOptions = {
    method: 'POST',
    headers: {
      'user-agent': `Quorate-OTLP-Exporter-JavaScript/${VERSION}`,
      ...headers,
      ...(headersFile !== '' && parseHeadersFile(await readText(headersFile, textOfFile), headersFile)),
      'content-type': 'application/json',
      ...(isCompressed && { 'content-encoding': 'gzip' }),
    },
  };
  for (const option of ['ca', 'cert', 'key'] as const)
    if (url.protocol === 'https:' && tlsFiles[option] !== '')
      request[option] = await readText(tlsFiles[option], pemOfFile);
  return request;
}

async function readText(file: string, decode: (bytes: Uint8Array) => string): Promise<string> {
  try {
    return decode(await readFile(file));
  } catch (cause) {
    throw new Error(`can't read ${file}: ${whyUnusable(cause)}`, { cause });
  }
}

/** Errors identify a line only by its number, because the line may contain a secret. */
function parseHeadersFile(text: string, file: string): Record<string, string> {
  const headers: Record<string, string> = {};
  for (const [i, line] of text.split('\n').entries()) {
    if (line.trim() === '') continue;
    const [, name = '', value = ''] = /^([^:]+):\s*([ -~]+)$/.exec(line.trim()) ?? [];
    if (!HEADER_NAME.test(name)) throw new Error(`line ${i + 1} of ${file} is not NAME: VALUE`);
    headers[name.toLowerCase()] = value;
  }
  return headers;
}

/** Rejects if there is no complete response within `remainingMs`. It doesn't keep the process alive. */
function exchange(
  sent: ClientRequest,
  body: string | Buffer,
  remainingMs: number,
  { url, timeoutMs }: OtlpOptions,
): Promise<Response> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(
      () => sent.destroy(new Error(`${url.origin} didn't respond within ${timeoutMs} ms`)),
      Math.max(1, remainingMs),
    );
    timer.unref();
    sent.on('socket', (socket) => socket.unref());
    sent.on('response', (response) => void readResponse(response).then(resolve, reject));
    sent.on('error', reject).on('close', () => clearTimeout(timer));
    sent.end(body);
  });
}

async function readResponse(response: IncomingMessage): Promise<Response> {
  const { statusCode: status = 0, headers } = response;
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    if (bytes > RESPONSE_BYTES_MAX) return { status, headers, body: null };
    chunks.push(chunk);
  }
  return { status, headers, body: Buffer.concat(chunks).toString() };
}

function failureOf(
  { status, headers, body }: Response,
  spanCount: number,
  url: URL,
  clock: Clock,
): Failure | null {
  const collector = url.origin + url.pathname;
  const final = { droppedCount: spanCount, pauseMs: 0, isTransient: false };
  if (body === null)
    return { ...final, text: `${collector} responded with more than ${RESPONSE_BYTES_MAX} bytes` };
  const { partialSuccess, message } = parseMessage(body);
  if (status < 300) {
    const droppedCount = Math.min(
      spanCount,
      Math.max(0, Math.trunc(Number(partialSuccess?.rejectedSpans)) || 0),
    );
    const detail = detailOf(partialSuccess?.errorMessage);
    if (droppedCount === 0 && detail === '') return null;
    return {
      ...final,
      droppedCount,
      text: `${collector} rejected ${droppedCount} of ${spanCount} spans${detail}`,
    };
  }
  const text = `${collector} responded with status ${status}${LOGIN_STATUSES.includes(status) ? '' : detailOf(message)}`;
  if (!TRANSIENT_STATUSES.includes(status)) return { ...final, text };
  return { ...final, text, isTransient: true, pauseMs: pauseMsOf(headers['retry-after'] ?? '', clock) };
}

/** A proxy in front of the collector may respond with any text, and then only the status counts. */
function parseMessage(body: string): ResponseMessage {
  try {
    return (JSON.parse(body) as ResponseMessage | null) ?? {};
  } catch {
    return {};
  }
}

function detailOf(message: unknown): string {
  return typeof message === 'string' && message !== '' ? `: ${message.slice(0, MESSAGE_CHARACTERS_MAX)}` : '';
}

/** `retryAfter` is a number of seconds or a date. */
function pauseMsOf(retryAfter: string, clock: Clock): number {
  const pauseMs = /^\d+$/.test(retryAfter)
    ? Number(retryAfter) * 1000
    : Date.parse(retryAfter) - clock.wallMs();
  return Math.min(PAUSE_MS_MAX, Math.max(0, pauseMs || 0));
}
