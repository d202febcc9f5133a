/**
 * Checks the SDK's rate limits against docs/guides/locks.md#rate-limiting. A reply doesn't name its window. But each window
 * admits at most one request with each value of `remaining`, so two such requests must be from different windows.
 */
import type { RateLimitResult } from '../../src/client/index.js';
import type { ExpiryTolerance } from '../expiry-bounds.js';
import type { Span } from '../report/outages.js';
import { firstFew, type Check } from './check.js';

export const RATE_LIMIT = { limit: 5, window: 2_000 } as const;

/** A request of cost 1 that got a reply. Any other request can only make the limit stricter. */
export interface LimitedRequest extends Span, RateLimitResult {
  readonly key: string;
}

export interface RateLimitFindings {
  readonly requests: readonly LimitedRequest[];
  /** The keys that admitted no further request, after the faults had ended. */
  readonly stuck: readonly string[];
}

export function checkRateLimits({ requests, stuck }: RateLimitFindings, earlyMs: ExpiryTolerance): Check {
  const admitted = requests.filter(({ allowed }) => allowed).sort((a, b) => a.fromMs - b.fromMs);
  const rejected = requests.length - admitted.length;
  const problems = [...new Set(admitted.map(({ key }) => key))].flatMap((key) => {
    const own = admitted.filter((request) => request.key === key);
    return [...sharedPlaces(own, earlyMs), ...bursts(own, earlyMs)];
  });
  problems.push(...stuck.map((key) => `the last window of ${key} never ended`));
  return {
    name: 'rate-limits',
    holds: `every window ended, and none admitted more than ${RATE_LIMIT.limit} requests (${admitted.length} were admitted, and ${rejected} rejected)`,
    problems: firstFew(problems),
  };
}

function toleranceMs({ fromMs, untilMs }: Span, earlyMs: ExpiryTolerance): number {
  return earlyMs(fromMs - RATE_LIMIT.window, untilMs + RATE_LIMIT.window);
}

function sharedPlaces(admitted: readonly LimitedRequest[], earlyMs: ExpiryTolerance): string[] {
  const windows = admitted.map((request) => ({
    ...request,
    earliestEndMs: request.fromMs + request.resetMs - toleranceMs(request, earlyMs),
  }));
  return windows.flatMap(({ key, remaining, untilMs, earliestEndMs }, i) => {
    const text = `${key} admitted a request with ${remaining} remaining at ${Math.round(untilMs)} ms`;
    if (remaining >= RATE_LIMIT.limit) return `${text}, without counting it`;
    const other = windows.find(
      (each, at) =>
        at < i &&
        each.remaining === remaining &&
        untilMs < each.earliestEndMs &&
        each.untilMs < earliestEndMs,
    );
    return other === undefined
      ? []
      : `${text}, and another in that window at ${Math.round(other.untilMs)} ms`;
  });
}

/** This doesn't rely on `remaining` or `resetMs`. A time that is shorter than a window touches at most two windows. */
function bursts(admitted: readonly LimitedRequest[], earlyMs: ExpiryTolerance): string[] {
  return admitted.flatMap((first) => {
    const { key, fromMs } = first;
    const endMs = fromMs + RATE_LIMIT.window - toleranceMs(first, earlyMs);
    const count = admitted.filter((each) => each.fromMs >= fromMs && each.untilMs < endMs).length;
    if (count <= 2 * RATE_LIMIT.limit) return [];
    return `${key} admitted ${count} requests from ${Math.round(fromMs)} to ${Math.round(endMs)} ms`;
  });
}
