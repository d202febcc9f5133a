/** A rate limit with fixed windows: one counter, whose time to live is the window. Each decision is one write. */
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, type CallOptions } from '../client-options.js';
import { checkOptions, invalidArgument, parseDuration, readInteger, type Duration } from '../arguments.js';
import type { Key } from '../keys-and-values.js';
import { countCall } from '../keys/operations.js';

export interface RateLimitOptions extends CallOptions {
  /** What is allowed in one window. */
  readonly limit: number;
  /** A window begins with the first request after the one before has ended, by the cluster's clock. */
  readonly window: Duration;
  /** What this request counts, whether it is allowed or not. Default 1. */
  readonly cost?: number;
}

export interface RateLimitResult {
  readonly allowed: boolean;
  /** What is left in this window. */
  readonly remaining: number;
  /** Time until the window ends. */
  readonly resetMs: number;
}

export function rateLimit(
  { runner }: ClientDeps,
  key: Key,
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  return runner.run('rateLimit', options, () => {
    if (options === undefined) throw invalidArgument('options', options, 'an object with limit and window');
    checkOptions(options, [...CALL_OPTIONS, 'limit', 'window', 'cost']);
    const limit = readInteger('limit', options.limit, 0);
    const cost = readInteger('cost', options.cost ?? 1, 0);
    return countCall(key, cost, parseDuration('window', options.window)).map(({ count, ttlMs }) => ({
      allowed: count <= limit,
      remaining: Math.max(0, limit - Number(count)),
      resetMs: ttlMs,
    }));
  });
}
