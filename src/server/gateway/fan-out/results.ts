/** Joins the results that a divided request's pieces got (shard/protocol/result.ts). */
import {
  ByteReader,
  ByteWriter,
  ERROR_REASONS,
  reasonFromNumber,
  type ErrorReason,
} from '../../../foundation/base/index.js';
import {
  failureText,
  KvError,
  kvErrorText,
  partlyAppliedText,
  putFailed,
  putInt,
  putTable,
  readErrorText,
  Tag,
  worseFailure,
} from '../../../shard/protocol/index.js';
import type { Join } from '../../../shard/kv/index.js';

export function resultOf(put: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter(64);
  put(w);
  return w.view();
}

/** Joins the results of a command such as DEL or MSET. For arrays, see joiner.ts. */
export function joinResults(join: Join, results: readonly Uint8Array[]): Uint8Array {
  if (join === 'ok') return results[0] as Uint8Array;
  const sum = results.reduce((total, result) => total + new ByteReader(result, 1).u64(), 0);
  return resultOf((w) => putInt(w, sum));
}

/** Takes one read result for each stream, and returns those that have entries. */
export function tablesOf(results: readonly Uint8Array[]): Uint8Array[] {
  return results.filter(([tag]) => tag === Tag.table || tag === Tag.stream);
}

export function headOfTables(tables: readonly Uint8Array[]): Uint8Array {
  return resultOf((w) => putTable(w, tables.length));
}

/** Whether the result is an error or a failure. */
export function isProblem(result: Uint8Array): boolean {
  return result[0] === Tag.error || result[0] === Tag.failed;
}

export function reasonOf(failure: Uint8Array): ErrorReason {
  return reasonFromNumber(failure[1] as number);
}

/**
 * Returns the result of a request if any of its pieces had a problem, and otherwise null. It reports the worst problem.
 * If only some pieces were applied, neither success nor "nothing was applied" would be true, so the outcome is unknown.
 *
 * @param isWrite Whether the piece with this index is a write.
 */
export function problemOf(
  results: readonly Uint8Array[],
  isWrite: (index: number) => boolean,
): Uint8Array | null {
  // `replyDropped` means that the piece ran, and only its result is missing.
  const hasRun = (result: Uint8Array): boolean =>
    !isProblem(result) || (result[0] === Tag.error && result[1] === KvError.replyDropped);
  const problems = results.filter((result) => !hasRun(result));
  if (problems.length === 0) return results.find(isProblem) ?? null;
  const worst = problems.reduce((a, b) => (isWorse(b, a) ? b : a));
  const isUnknown = worst[0] === Tag.failed && !ERROR_REASONS[reasonOf(worst)].definite;
  if (isUnknown || !results.some((result, index) => hasRun(result) && isWrite(index))) return worst;
  return resultOf((w) => putFailed(w, 'OUTCOME_UNKNOWN', partlyAppliedText(textOfProblem(worst)), 0));
}

function isWorse(a: Uint8Array, than: Uint8Array): boolean {
  if (a[0] !== Tag.failed) return false;
  return than[0] !== Tag.failed || worseFailure(reasonOf(than), reasonOf(a)) !== reasonOf(than);
}

/** The text that a Redis client gets for an error or a failure. */
export function textOfProblem(problem: Uint8Array): string {
  const rest = new ByteReader(problem, 2);
  if (problem[0] === Tag.failed) return failureText(reasonOf(problem), rest.string16());
  return problem[1] === KvError.other ? readErrorText(rest) : kvErrorText(problem[1] as number, '');
}
