/**
 * Checks that the run tested the order of the SDK's calls. check-keys.ts checks that order, but it only says more than
 * linearizability does where a call was made while the previous one on its key was still in flight.
 */
import { SDK_CONNECTION } from '../clients/call-order.js';
import type { RecordedOperation } from '../history/history-record.js';
import type { Check } from './check.js';

export function checkUnawaited(operations: readonly RecordedOperation[]): Check {
  const counts = { 'write after a write': 0, 'read after a write': 0, 'write after a read': 0 };
  const calls = operations
    .filter(
      ({ asked, status }) => asked.connection === SDK_CONNECTION && asked.order !== 'none' && status === 'ok',
    )
    .sort((a, b) => a.asked.position - b.asked.position);
  const last = new Map<string, RecordedOperation>();
  for (const call of calls) {
    const { key, op, callNs } = call.asked;
    const earlier = last.get(key);
    last.set(key, call);
    if (earlier === undefined || (earlier.returnNs as number) < callNs) continue;
    if (earlier.asked.op !== 'get') counts[op === 'get' ? 'read after a write' : 'write after a write']++;
    else if (op !== 'get' && earlier.asked.order === 'all') counts['write after a read']++;
  }
  const kinds = Object.entries(counts);
  return {
    name: 'unawaited',
    holds: `the order of overlapping SDK calls on a key was checked: ${kinds.map(([kind, count]) => `${count} times a ${kind}`).join(', ')}`,
    problems: kinds
      .filter(([, count]) => count === 0)
      .map(([kind]) => `no ${kind} was checked for its order`),
  };
}
