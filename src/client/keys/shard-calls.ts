/** Makes the calls that concern more than one key of a shard: transactions, pages of a scan, and clearing. */
import { concatBytes, copyBytes, encodeUtf8, equalBytes, QuorateError, type Slot } from '../../base/index.js';
import {
  CacheSetCondition,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
  SCAN_OPERATION,
  SCAN_PAGE,
  TRANSACTION_COMPARISONS,
  type Comparison,
  type ScanPage,
} from '../../codec/cache/index.js';
import { Call } from '../calls/call.js';
import { writeOperation } from '../connections/operation.js';
import { errorOf } from '../dispatch/failures.js';
import type { Duration } from '../durations.js';
import { hashTagOf } from './hash-tags.js';
import type { Key } from './keys-and-values.js';
import { incrementCall, readApplied, setCall, ttlCall } from './operations.js';

type ResultsOf<Steps extends readonly Call<unknown>[]> = {
  -readonly [I in keyof Steps]: Steps[I] extends Call<infer T> ? T : never;
};

/**
 * The outcome of a transaction. `results` is null if it was not applied. It may also be null if the transaction was sent twice:
 * a session keeps only results of up to 31 bytes. That is 5, and 1 for each set, 23 for a comparing one, and 9 for each other
 * operation that has no value.
 */
export interface Transacted<Results> {
  readonly applied: boolean;
  readonly results: Results | null;
}

/** Runs the steps if all comparisons hold. It is rejected with the error of the first step that failed. */
export function transactionCall<const Steps extends readonly Call<unknown>[]>(
  comparisons: readonly Comparison[],
  steps: Steps,
): Call<Transacted<ResultsOf<Steps>>> {
  const writer = new PipelineRequestWriter();
  writer.begin({});
  for (const [id, step] of steps.entries()) writeOperation(writer, id, step);
  const { key } = (steps[0] ?? comparisons[0]) as { readonly key: Uint8Array };
  const call = new Call(OperationKind.transaction, key, ({ applied, bytes, valueStart, valueEnd }) => {
    if (valueStart === valueEnd) return { applied, results: null };
    const reader = new PipelineResponseReader().reset(bytes.subarray(valueStart, valueEnd));
    const results = steps.map((step) => {
      reader.nextResult();
      if (reader.errorReason !== 0) throw errorOf(step, reader.error);
      return step.read(reader);
    });
    return { applied, results: results as ResultsOf<Steps> };
  });
  call.otherKeys = steps.map((step) => step.key).filter((other) => !equalBytes(other, key));
  call.value = concatBytes([writer.finish(), TRANSACTION_COMPARISONS.encode({ comparisons })]);
  return call;
}

export interface Counted {
  readonly count: number | bigint;
  /** Infinity if the key existed without a time to live. */
  readonly ttlMs: number;
}

/** Adds to a counter in one step. An absent one begins at `initial`, and gets the time to live. */
export function countCall(key: Key, delta: unknown, ttl: Duration, initial = '0'): Call<Counted> {
  const create = setCall(key, initial, { ttl }, readApplied, CacheSetCondition.ifAbsent);
  return transactionCall([], [create, incrementCall(key, delta), ttlCall(key)]).map(({ results }) => {
    if (results === null)
      throw new QuorateError('OUTCOME_UNKNOWN', 'the counter was changed, and its value got lost');
    return { count: results[1], ttlMs: results[2] ?? 0 };
  });
}

/** Reads a page of the keys of the shard that has this slot. */
export function scanCall(
  slot: Slot,
  prefix: Uint8Array,
  cursor: number,
  count: number,
  database = 0,
): Call<ScanPage> {
  const call = new Call(OperationKind.scan, encodeUtf8(hashTagOf(slot)), ({ bytes, valueStart, valueEnd }) =>
    SCAN_PAGE.decode(copyBytes(bytes, valueStart, valueEnd)),
  );
  call.value = SCAN_OPERATION.encode({ prefix, cursor, count, database });
  return call;
}

/** Deletes all keys of the shard that has this slot. */
export function clearCall(slot: Slot): Call<void> {
  return new Call(OperationKind.clear, encodeUtf8(hashTagOf(slot)), () => undefined);
}
