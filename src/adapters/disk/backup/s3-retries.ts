/** Retries requests to S3 through an outage, which the AWS SDK's own few attempts don't outlast. */
import { setTimeout as sleep } from 'node:timers/promises';

import { Backoff } from '../../../foundation/base/index.js';
import type { NameResolver } from '../../dns/name-resolver.js';

/** A transfer is retried until it has made no progress for this long. */
const OUTAGE_MS_MAX = 300_000;
const RETRY_BACKOFF = new Backoff(50, 10_000);
/** The error codes of Node.js that are worth a retry. */
const TRANSIENT_CODES: ReadonlySet<string> = new Set([
  'EADDRNOTAVAIL',
  'EAI_AGAIN',
  'ECONNABORTED',
  'ECONNREFUSED',
  'ECONNRESET',
  'EHOSTDOWN',
  'EHOSTUNREACH',
  'ENETDOWN',
  'ENETUNREACH',
  'ENOTFOUND',
  'EPIPE',
  'ERR_STREAM_PREMATURE_CLOSE',
  'ETIMEDOUT',
]);
/** The errors of S3 and the AWS SDK that are worth a retry, whatever their status. */
const TRANSIENT_NAMES: ReadonlySet<string> = new Set([
  'BadDigest',
  'IncompleteBody',
  'OperationAborted',
  'RequestTimeout',
  'TimeoutError',
]);
const TRANSIENT_STATUSES: ReadonlySet<number> = new Set([408, 429, 500, 502, 503, 504]);

export interface S3Error extends NodeJS.ErrnoException {
  readonly $metadata?: { readonly httpStatusCode?: number };
  readonly $response?: { readonly headers: Readonly<Record<string, string>> };
}

export class S3Retries {
  /**
   * Whether the store has ever responded. Until it has, a failure is more likely a wrong address than an outage, so it
   * is reported immediately.
   */
  private hasReplied = false;

  constructor(private readonly names: NameResolver) {}

  /** Retries one step of a transfer while the store or the network is failing. */
  async persist<T>(step: () => Promise<T>): Promise<T> {
    const endMs = performance.now() + OUTAGE_MS_MAX;
    for (let attempt = 1; ; attempt++) {
      try {
        const result = await step();
        this.hasReplied = true;
        return result;
      } catch (thrown) {
        const error = thrown as S3Error;
        const status = error.$metadata?.httpStatusCode ?? 0;
        this.hasReplied ||= status !== 0;
        const isTransient =
          TRANSIENT_CODES.has(error.code ?? '') ||
          TRANSIENT_NAMES.has(error.name) ||
          TRANSIENT_STATUSES.has(status);
        if (!isTransient || !this.hasReplied || performance.now() >= endMs) throw this.withCause(error);
      }
      await sleep(RETRY_BACKOFF.delayMs(attempt));
    }
  }

  /** Adds the cause to a message that doesn't name it. */
  private withCause(error: S3Error): S3Error {
    const [dns] = error.name === 'TimeoutError' ? this.names.problems() : [];
    if (dns !== undefined) error.message += `; ${dns.text}`;
    const location = error.$response?.headers['x-amz-bucket-region'];
    if (location !== undefined && error.$metadata?.httpStatusCode === 301)
      error.message = `the bucket is in another region: set AWS_REGION=${location}`;
    return error;
  }
}
