/** The listeners' fixed limits that server/api/limit-table.ts lists, and the counter for the hits of all limits. */
import type { MetricsRegistry } from './metrics.js';

export const GRPC_METADATA_BYTES_MAX = 32 * 1024;
export const HTTP_CONNECTIONS_MAX = 256;
/** A connection with more pending requests than this is closed. */
export const HTTP_PIPELINED_MAX = 32;
/** The size limit of a JSON body that doesn't carry values. */
export const HTTP_SMALL_BODY_BYTES_MAX = 64 * 1024;

/** `limit` is the limit's name in the table. */
export function countLimitHit(metrics: MetricsRegistry, limit: string, count = 1): void {
  metrics
    .counter('limit_hits_total', 'Requests that failed, waited or had another effect because of a limit', {
      limit,
    })
    .inc(count);
}
