/** A fixed-window rate limiter. Each request increments a counter that expires at the end of the window. */
import { failed } from '../calls/call-errors.js';
import { sharedDeadline } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, type CallOptions } from '../client-options.js';
import { checkOptions, invalidArgument, parseDuration, readInteger, type Duration } from '../arguments.js';
import { encodeKey, type Key } from '../keys-and-values.js';
import { WindowCounters } from './window-counters.js';

/** The options of `cache.rateLimit`. Windows are fixed, so up to twice the limit may pass around a window's end. */
export interface RateLimitOptions extends CallOptions {
  /** The total cost allowed per window. */
  readonly limit: number;
  /**
   * The window's length, measured by the cluster's clock. A window starts with the first request after the previous
   * window ends. Each length has its own count, so one key can have a burst limit and an hourly limit, and a new length
   * starts at zero. Limits with the same key and length share a count. Deleting the key resets only the length that
   * was used first.
   */
  readonly window: Duration;
  /** How much this request counts toward the limit, whether or not it is allowed. Default 1. */
  readonly cost?: number;
}

/** The result of `cache.rateLimit`. */
export interface RateLimitResult {
  /** Whether the window's total cost, including this request, is within the limit. */
  readonly allowed: boolean;
  /** How much of the limit remains in this window. */
  readonly remaining: number;
  /** Milliseconds until the window ends. */
  readonly resetMs: number;
}

export class RateLimits {
  private readonly counters: WindowCounters;

  constructor(private readonly deps: ClientDeps) {
    this.counters = new WindowCounters(deps);
  }

  async request(key: Key, options: RateLimitOptions): Promise<RateLimitResult> {
    try {
      if (options === undefined) throw invalidArgument('options', options, 'an object with limit and window');
      checkOptions(options, [...CALL_OPTIONS, 'limit', 'window', 'cost']);
      const limit = readInteger('limit', options.limit, 0);
      const { count, ttlMs } = await this.counters.count(
        encodeKey(key),
        parseDuration('window', options.window),
        readInteger('cost', options.cost ?? 1, 0),
        sharedDeadline(this.deps, options),
      );
      return { allowed: count <= limit, remaining: Math.max(0, limit - Number(count)), resetMs: ttlMs };
    } catch (error) {
      return failed('rateLimit', error, options);
    }
  }
}
