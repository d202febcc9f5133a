/** Responses in JSON, and failures with the codes of base/errors and the nearest HTTP status. */
import { ERROR_REASONS, isBytes, QuorateError, type ErrorReason } from '../../base/index.js';
import type { HttpResponse } from '../../ports/index.js';
import { toBase64 } from './bytes-text.js';
import { object, oneOf, text } from './route.js';

/** Outcomes that other protocols report as results, and HTTP as failures. */
const OWN_STATUSES = { NOT_FOUND: 404, METHOD_NOT_ALLOWED: 405, CONDITION_FAILED: 412 } as const;

/** Other reasons have 503 if the request may be repeated, and else 409. */
const STATUSES: Partial<Record<ErrorReason, number>> = {
  INVALID_ARGUMENT: 400,
  BAD_BACKUP: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  TOO_LARGE: 413,
  QUOTA_EXCEEDED: 429,
  // Not 502 to 504, after which proxies repeat a request by themselves.
  OUTCOME_UNKNOWN: 500,
  INTERNAL: 500,
  OUT_OF_MEMORY: 507,
  DISK_FULL: 507,
  PREFIX_FULL: 507,
};

export interface ApiFailure {
  readonly code: ErrorReason | keyof typeof OWN_STATUSES;
  readonly message: string;
  readonly details?: QuorateError['details'];
}

export const ERROR_SCHEMA = object(
  {
    code: text(
      `A reason as in gRPC and the SDK, such as QUOTA_EXCEEDED, or one of ${Object.keys(OWN_STATUSES).join(', ')}.`,
    ),
    message: text('For people. It may change from release to release.'),
    retry: oneOf(
      '`backoff`: it had no effect, and may be repeated. `unknown_outcome`: it may have taken effect.',
      ['never', 'backoff', 'unknown_outcome'],
    ),
  },
  {
    next: text(
      'What to do, in the words of the command line: `--to-database` is the parameter `toDatabase`.',
    ),
  },
);
export const FAILURE_SCHEMA = object({ error: ERROR_SCHEMA });

/** Bytes become Base64. */
export function toJson(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, name, converted: unknown) {
    const original = this[name];
    if (typeof original === 'bigint') return Number(original);
    return typeof original === 'object' && isBytes(original) ? toBase64(original) : converted;
  });
}

export function jsonResponse(value: unknown, headers: Readonly<Record<string, string>> = {}): HttpResponse {
  return { status: 200, contentType: 'application/json', body: `${toJson(value)}\n`, headers };
}

export function errorOf({
  code,
  message,
  details = {},
}: ApiFailure): ApiFailure & { readonly retry: string } {
  const { next } = details;
  const retry = isReason(code) ? ERROR_REASONS[code].retry : 'never';
  return {
    code,
    message,
    retry: retry === 'redirect' ? 'backoff' : retry,
    ...(next !== undefined && { next }),
  };
}

export function failureResponse(
  failure: ApiFailure,
  headers: Readonly<Record<string, string>> = {},
): HttpResponse {
  const { code } = failure;
  const error = errorOf(failure);
  const isRepeatable = error.retry === 'backoff';
  const status = isReason(code) ? (STATUSES[code] ?? (isRepeatable ? 503 : 409)) : OWN_STATUSES[code];
  const advice = {
    ...(isRepeatable && { 'retry-after': '1' }),
    // With `Basic` a browser would put its own dialogue in front of the console's.
    ...(status === 401 && { 'www-authenticate': 'Bearer realm="quorate"' }),
  };
  return { ...jsonResponse({ error }, { ...advice, ...headers }), status };
}

/** Resolves to the `QuorateError` in the place of rejecting with it. */
export async function orFailure<T>(work: Promise<T>): Promise<T | QuorateError> {
  try {
    return await work;
  } catch (error) {
    if (QuorateError.is(error)) return error;
    throw error;
  }
}

function isReason(code: string): code is ErrorReason {
  return code in ERROR_REASONS;
}
