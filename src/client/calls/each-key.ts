/** Runs a multi-step operation for each of many keys, and reports results and errors as a batch call does. */
import { QuorateError, type ErrorReason } from '../../foundation/base/index.js';
import { checkFunction } from '../arguments.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import type { ManyOptions } from '../client-options.js';
import { PROGRESS_ITEMS, unwrapAll, type ItemResult } from './batch-call.js';

/**
 * How many keys are processed at a time. This keeps a large batch well below the client's default limit on pending
 * calls.
 */
const CHUNK_ITEMS = 5000;

/**
 * Calls `run` for each key, one chunk of keys at a time. The first chunk starts synchronously, so later calls can't
 * overtake it. Rejects with `BatchError`.
 */
export async function runForEachKey<T>(
  { events }: ClientDeps,
  keys: readonly unknown[],
  onProgress: ManyOptions['onProgress'],
  run: (index: number) => Promise<T>,
): Promise<T[]> {
  if (onProgress !== undefined) checkFunction('onProgress', onProgress);
  const total = keys.length;
  const results = new Array<ItemResult<T>>(total);
  let [done, failed] = [0, 0];
  const settle = async (index: number): Promise<void> => {
    try {
      results[index] = { ok: true, value: await run(index) };
    } catch (error) {
      // An error that isn't a `QuorateError` rejects the whole call. It is an abort reason, or the call's loader threw it.
      if (!QuorateError.is(error)) throw error;
      results[index] = { ok: false, error };
      failed++;
    }
    done++;
    if (onProgress !== undefined && (done % PROGRESS_ITEMS === 0 || done === total))
      events.callListener('onProgress', onProgress, { done, failed, total });
  };
  for (let first = 0; first < total; first += CHUNK_ITEMS)
    await Promise.all(
      Array.from({ length: Math.min(CHUNK_ITEMS, total - first) }, (_, i) => settle(first + i)),
    );
  return unwrapAll(results, keys);
}

/** Makes an error of the application's code the result of one key, so that it doesn't reject the whole call. */
export function asItemError(code: ErrorReason, what: string, cause: unknown): QuorateError {
  return QuorateError.is(cause)
    ? cause
    : new QuorateError(code, `${what}: ${messageOf(cause)}`, {}, { cause });
}
