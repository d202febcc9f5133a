/**
 * Adds evictions to a history, so that a key may only disappear without a client's action if its eviction was recorded.
 *
 * An eviction is modeled as a compare-and-delete by the cluster, at the time when the first replica applied it. No
 * client can have seen the key missing before then, and any read called later is served from a log that contains the
 * eviction. The log entry may have waited a long time for a majority, so the item may already have expired by then.
 */
import type { History, HistoryValue, OpenOperation, RecordedOperation } from './history-record.js';

export interface Eviction {
  readonly key: string;
  /** The evicted value, in the history's format. */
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
