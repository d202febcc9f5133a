/**
 * Evictions as part of a history, so that a key may be absent without a client's doing only where its eviction is on record.
 *
 * An eviction is written as what it is: the cluster's own comparison with the value that was there, and its deletion. Its
 * moment is when the first replica applied it. Before that nobody can have seen the key gone, and a read that was called
 * later is answered from a log that has the eviction. Its entry may have waited long for a majority, so the item's time to live
 * may be over by then.
 */
import type { History, HistoryValue, OpenOperation, RecordedOperation } from './history-record.js';

export interface Eviction {
  readonly key: string;
  /** What was there, as the history knows values. */
  readonly value: HistoryValue;
  /** When the first replica applied it. */
  readonly atNs: number;
}

export function toOperation(
  { key, value, atNs }: Eviction,
  history: Pick<History, 'freshClient'>,
): RecordedOperation {
  const client = history.freshClient();
  const asked: OpenOperation = {
    ...{ client, op: 'cad', key, value: null, expected: value, ttlMs: 0, callNs: atNs },
    ...{ connection: client, position: 0, order: 'none', isEviction: true },
  };
  return { asked, status: 'ok', output: 1, returnNs: atNs, version: undefined };
}
