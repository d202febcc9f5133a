/**
 * Checks a whole history key by key, for linearizability and for the order of each connection's operations. "Undecided"
 * counts as a failure, because a check that gives up proves nothing.
 */
import { checkKey } from './check-linearizability.js';
import { NO_EXPIRY_SLACK, type ExpiryBounds } from './check-key-model.js';
import {
  encodeHistory,
  toHistoryLine,
  type History,
  type HistoryLine,
  type OpenOperation,
  type RecordedOperation,
} from './history-record.js';

interface Recorded {
  readonly operation: RecordedOperation;
  /** The earliest time at which the operation may have taken effect. */
  readonly earliestNs: number;
}

export interface HistoryFailure {
  readonly key: string;
  readonly what: string;
  /** The search gave up, so it is unknown whether the key's history is valid. */
  readonly isUndecided: boolean;
  /** The key's operations as lines, ordered by call time. They are enough to repeat the check elsewhere. */
  readonly lines: string;
}

/** Returns null if every key's history is linearizable. */
export function checkHistory(
  history: Pick<History, 'operations'>,
  bounds: ExpiryBounds = NO_EXPIRY_SLACK,
  stepsMax = 2_000_000,
): HistoryFailure | null {
  const keys = new Map<string, Recorded[]>();
  for (const operation of history.operations) {
    const { key } = operation.asked;
    const recorded = { operation, earliestNs: earliestNs(operation.asked) };
    const list = keys.get(key);
    if (list) list.push(recorded);
    else keys.set(key, [recorded]);
  }
  for (const [key, operations] of [...keys].sort((a, b) => (a[0] < b[0] ? -1 : 1))) {
    operations.sort(
      (a, b) => a.earliestNs - b.earliestNs || a.operation.asked.position - b.operation.asked.position,
    );
    const lines = operations.map((recorded) => toHistoryLine(recorded.operation, recorded.earliestNs));
    const verdict = checkKey(lines, { bounds, stepsMax, before: connectionOrder(operations) });
    if (verdict.kind === 'linearizable') continue;
    const isUndecided = verdict.kind === 'undecided';
    const what =
      verdict.kind === 'undecided'
        ? `undecided after ${verdict.steps} steps`
        : `no order explains ${describeOperation(verdict.stuck)}`;
    return { key, what, isUndecided, lines: encodeHistory(lines) };
  }
  return null;
}

/**
 * Returns the earliest time at which an operation may have taken effect. That is its call time, except for a stale
 * read, which may return a value from up to its staleness bound before the call. The bound is widened slightly, because
 * a node enforces it with its own clock, which may drift by 0.1%.
 */
function earliestNs({ callNs, staleMs }: OpenOperation): number {
  return staleMs === undefined ? callNs : Math.max(0, callNs - Math.ceil(staleMs * 1.002e6));
}

/**
 * For each operation, finds the last acknowledged operation on the same key and connection that it must follow.
 * Depending on the connection's guarantee, that is either any operation or any write.
 */
function connectionOrder(operations: readonly Recorded[]): (number | null)[] {
  const before = new Array<number | null>(operations.length).fill(null);
  const bySending = operations.map(({ operation }, i) => ({ operation, i }));
  bySending.sort((a, b) => a.operation.asked.position - b.operation.asked.position);
  const last = new Map<number, number>();
  for (const { operation, i } of bySending) {
    const { order, connection, op } = operation.asked;
    if (order === 'none') continue;
    before[i] = last.get(connection) ?? null;
    const isFollowed = order !== 'writes' || op !== 'get';
    if (operation.status === 'ok' && isFollowed) last.set(connection, i);
  }
  return before;
}

export function describeOperation(line: HistoryLine): string {
  const argument = line.value === null ? '' : ` ${line.value}`;
  const version = line.version === undefined ? '' : ` version ${line.version}`;
  const outcome = line.status === 'ok' ? `${line.output}${version}` : line.status;
  const end = line.return_ns === null ? '…' : `${line.return_ns / 1e6}`;
  return `client ${line.client} ${line.op} ${line.key}${argument} -> ${outcome} (${line.call_ns / 1e6}..${end} ms)`;
}
