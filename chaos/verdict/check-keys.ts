/**
 * Checks every key's history with the simulator's checker, and counts the acknowledged operations that were covered. If
 * the search gives up on a key, its operations count as unchecked.
 */
import { checkHistory } from '../history/check-history.js';
import type { ExpiryBounds } from '../history/check-key-model.js';
import type { History, RecordedOperation } from '../history/history-record.js';
import { firstFew, type Check } from './check.js';

export function checkKeys(
  history: Pick<History, 'operations' | 'acknowledged'>,
  bounds: ExpiryBounds,
  stepsMax?: number,
): Check {
  const keys = new Map<string, RecordedOperation[]>();
  for (const operation of history.operations) {
    const list = keys.get(operation.asked.key);
    if (list) list.push(operation);
    else keys.set(operation.asked.key, [operation]);
  }
  const problems: string[] = [];
  let checked = 0;
  for (const [key, operations] of keys) {
    const failure = checkHistory({ operations }, bounds, stepsMax);
    if (failure !== null) {
      const isOnlyOrder =
        !failure.isUndecided && checkHistory(withoutOrder(operations), bounds, stepsMax) === null;
      const kind = isOnlyOrder ? "linearizable, but not in the order of the SDK's calls: " : '';
      problems.push(`key ${key}: ${kind}${failure.what}\n${failure.lines}`);
    }
    if (failure?.isUndecided === true) continue;
    checked += operations.filter(({ status }) => status === 'ok').length;
  }
  const unchecked = history.acknowledged - checked;
  if (unchecked !== 0) problems.push(`${unchecked} acknowledged operations were not checked`);
  return {
    name: 'linearizable',
    holds: `each of ${keys.size} keys has one order that explains all ${checked} acknowledged operations`,
    problems: firstFew(problems),
  };
}

function withoutOrder(operations: readonly RecordedOperation[]): Pick<History, 'operations'> {
  return { operations: operations.map((each) => ({ ...each, asked: { ...each.asked, order: 'none' } })) };
}
