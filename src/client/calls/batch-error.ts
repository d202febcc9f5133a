/** The error of a call for many keys, of which some items failed. It has the result of each item. */
import { QuorateError, recogniseInAllCopies } from '../../base/index.js';
import type { ErrorReason } from '../../base/index.js';

export type ItemResult<T> =
  | { readonly ok: true; readonly value: T }
  | { readonly ok: false; readonly error: QuorateError };

/** The message names this many keys for each reason, and shows this many bytes of each key. */
const KEYS_NAMED = 3;
const KEY_BYTES_SHOWN = 40;

/**
 * At least one item of `getMany`, `setMany` or `deleteMany` failed; the others have their result in `results`.
 * `code` is OUTCOME_UNKNOWN if that of any item is, else the first failed item's. The message counts the failures by
 * their reason; logs show that, and not the result of each item.
 */
export class BatchError<T = unknown> extends QuorateError {
  /** One for each item, in the order of the call. Not enumerable: a log would show thousands of them. */
  declare readonly results: readonly ItemResult<T>[];

  constructor(results: readonly ItemResult<T>[], first: QuorateError, failedCount: number, summary: string) {
    super(
      first.code,
      `${failedCount} of ${results.length} items failed\n${summary}`,
      { failedCount, itemCount: results.length },
      { cause: first },
    );
    Object.defineProperty(this, 'results', { value: results, enumerable: false });
    // The error is made when the last answer comes: its stack shows only the client's own frames, and not the call.
    this.stack = `BatchError: ${this.message}`;
  }

  /** What `console.log` and `util.inspect` show. */
  [Symbol.for('nodejs.util.inspect.custom')](): string {
    return `BatchError: ${this.message}`;
  }
}
recogniseInAllCopies(BatchError, 'BatchError');

interface FailuresOfReason {
  count: number;
  readonly first: QuorateError;
  readonly keys: string[];
}

/** The values if all items succeeded; throws `BatchError` otherwise. `keyOf`: the key of an item. */
export function unwrapAll<T>(results: readonly ItemResult<T>[], keyOf: (index: number) => Uint8Array): T[] {
  const values: T[] = [];
  const failures = new Map<ErrorReason, FailuresOfReason>();
  let failedCount = 0;
  for (const [index, result] of results.entries()) {
    if (result.ok) {
      values.push(result.value);
      continue;
    }
    failedCount++;
    const { error } = result;
    let failed = failures.get(error.code);
    if (failed === undefined) {
      failed = { count: 0, first: error, keys: [] };
      failures.set(error.code, failed);
    }
    if (failed.count++ < KEYS_NAMED) failed.keys.push(shownKey(keyOf(index)));
  }
  if (failedCount === 0) return values;
  const all = [...failures.values()];
  const worst = failures.get('OUTCOME_UNKNOWN') ?? (all[0] as FailuresOfReason);
  throw new BatchError(results, worst.first, failedCount, all.map(describe).join('\n'));
}

function describe({ count, first, keys }: FailuresOfReason): string {
  const names = keys.join(', ') + (count > keys.length ? ', …' : '');
  return `  ${count} ${first.code} (${names}): ${first.message}`;
}

function shownKey(key: Uint8Array): string {
  const text = JSON.stringify(new TextDecoder().decode(key.subarray(0, KEY_BYTES_SHOWN)));
  return key.length > KEY_BYTES_SHOWN ? `${text}…` : text;
}
