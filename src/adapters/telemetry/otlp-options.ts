/** The trace exporter's options, from the node's settings and OpenTelemetry's standard environment variables. */
import { hostname } from 'node:os';
import { unescape } from 'node:querystring';
import { VERSION } from '../../foundation/base/index.js';
import type { Logger } from '../../foundation/ports/index.js';

const TRACES_PATH = '/v1/traces';
const TIMEOUT_MS_DEFAULT = 10_000;
/** The longest delay of a timer. It stands for a timeout of 0, which means no limit. */
const TIMEOUT_MS_MAX = 2 ** 31 - 1;
/** HTTP's syntax for a header's name. */
export const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;

export type Environment = Readonly<Record<string, string | undefined>>;

export interface OtlpSettings {
  /** A URL. */
  readonly endpoint: string;
  /** A file with one `NAME: VALUE` line per header, or '' for none. */
  readonly headersFile: string;
}

export interface OtlpOptions {
  readonly url: URL;
  /** The names are in lowercase. */
  readonly headers: Readonly<Record<string, string>>;
  readonly headersFile: string;
  /** The paths of PEM files, by their TLS option. A path is '' if there is no such file. */
  readonly tlsFiles: Readonly<Record<'ca' | 'cert' | 'key', string>>;
  /** The time for one export, including its retries. */
  readonly timeoutMs: number;
  readonly isCompressed: boolean;
  /** The attributes that describe this process. */
  readonly resource: Readonly<Record<string, string>>;
}

/** A platform may set the variables for all its programs, so an invalid one is ignored with a warning. */
export function otlpOptionsOf(
  { endpoint, headersFile }: OtlpSettings,
  environment: Environment,
  logger: Pick<Logger, 'warn'>,
): OtlpOptions {
  /** Returns the value of the first variable that is set, and that `parse` accepts. */
  const read = <T>(variables: readonly string[], parse: (text: string) => T | null): T | null => {
    for (const variable of variables) {
      const text = environment[variable]?.trim() ?? '';
      if (text === '') continue;
      const value = parse(text);
      if (value !== null) return value;
      // The value isn't logged, because it may be a secret.
      logger.warn('an OpenTelemetry variable is invalid, and is ignored', { variable });
    }
    return null;
  };
  const option = <T>(name: string, parse: (text: string) => T | null): T | null =>
    read([`OTEL_EXPORTER_OTLP_TRACES_${name}`, `OTEL_EXPORTER_OTLP_${name}`], parse);

  const url = new URL(endpoint);
  // This variable has the full URL, even if its path is the root.
  if (url.pathname === '/' && endpoint !== environment['OTEL_EXPORTER_OTLP_TRACES_ENDPOINT'])
    url.pathname = TRACES_PATH;
  const attributes = read(['OTEL_RESOURCE_ATTRIBUTES'], parseAttributes);
  return {
    url,
    headers: option('HEADERS', parseHeaders) ?? {},
    headersFile,
    tlsFiles: {
      ca: option('CERTIFICATE', String) ?? '',
      cert: option('CLIENT_CERTIFICATE', String) ?? '',
      key: option('CLIENT_KEY', String) ?? '',
    },
    timeoutMs: option('TIMEOUT', parseTimeoutMs) ?? TIMEOUT_MS_DEFAULT,
    isCompressed:
      option('COMPRESSION', (text) => /^(gzip|none)$/.exec(text.toLowerCase())?.[0] ?? null) === 'gzip',
    resource: {
      'service.version': VERSION,
      'host.name': hostname(),
      ...attributes,
      'service.name': environment['OTEL_SERVICE_NAME'] || attributes?.['service.name'] || 'quorate',
    },
  };
}

function parseTimeoutMs(text: string): number | null {
  return /^\d+$/.test(text) ? Math.min(Number(text) || Infinity, TIMEOUT_MS_MAX) : null;
}

function parseHeaders(text: string): Record<string, string> | null {
  const pairs = pairsOf(text);
  if (!pairs?.every(([name]) => HEADER_NAME.test(name))) return null;
  return Object.fromEntries(pairs.map(([name, value]) => [name.toLowerCase(), unescape(value)]));
}

function parseAttributes(text: string): Record<string, string> | null {
  try {
    const pairs = pairsOf(text)?.map(
      ([name, value]) => [decodeURIComponent(name), decodeURIComponent(value)] as const,
    );
    return pairs === undefined ? null : Object.fromEntries(pairs);
  } catch {
    return null; // the percent-encoding is invalid
  }
}

/** Splits `name=value,name=value`. */
function pairsOf(text: string): [name: string, value: string][] | null {
  const pairs: [string, string][] = [];
  for (const item of text.split(',').filter((one) => one.trim() !== '')) {
    const [, name, value = ''] = /^\s*([^=\s][^=]*)=(.*)$/s.exec(item) ?? [];
    if (name === undefined) return null;
    pairs.push([name.trim(), value.trim()]);
  }
  return pairs;
}
