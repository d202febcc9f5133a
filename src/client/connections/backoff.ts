/** Exponential backoff for retries. The delay doubles up to a limit, and half of it is random. */
import type { Entropy } from '../../ports/index.js';

const DOUBLINGS_MAX = 16;

/**
 * Returns the delay in milliseconds after `failures` consecutive failures (1 or more). It is in [w / 2, w], where w =
 * min(maxMs, baseMs * 2^(failures - 1)). The exponent is capped at `DOUBLINGS_MAX`.
 */
export function backoffMs(entropy: Entropy, failures: number, baseMs: number, maxMs: number): number {
  const wholeMs = Math.min(maxMs, baseMs * 2 ** Math.min(Math.max(failures, 1) - 1, DOUBLINGS_MAX));
  const fixedMs = wholeMs / 2;
  return fixedMs + entropy.below(Math.floor(fixedMs) + 1);
}
