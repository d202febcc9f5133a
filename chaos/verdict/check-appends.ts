/** Checks the `append` workload: its transactions must have a serial order that is consistent with real time. */
import { checkListAppend, type ListTransaction } from '../history/check-list-append.js';
import type { Check } from './check.js';

export const LIST_KEYS = 'append:list:';
/** The prefix of string keys, in which each element is followed by a space. */
export const TEXT_KEYS = 'append:text:';

export interface AppendFindings {
  readonly history: readonly ListTransaction[];
  /** All keys that the transactions could use. */
  readonly keys: readonly string[];
  /** How many transactions of each kind succeeded. */
  readonly acknowledged: ReadonlyMap<string, number>;
}

export function checkAppends({ history }: Pick<AppendFindings, 'history'>): Check {
  const count = (wanted: string): number => history.filter(({ status }) => status === wanted).length;
  const anomaly = checkListAppend(history);
  return {
    name: 'serializable',
    holds: `${count('ok')} acknowledged transactions have a serial order that is consistent with real time (${count('fail')} others failed, and ${count('unknown')} have an unknown outcome)`,
    problems: anomaly === null ? [] : [anomaly.explanation],
  };
}
