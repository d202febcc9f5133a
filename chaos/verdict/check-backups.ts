/**
 * A backup is a read of every key, which takes effect between the start and the end of its command. So each key of a restored cluster,
 * present or absent, becomes such a read in the key's history, which must stay linearizable. Keys that had a time to live are left
 * out: they may have expired before they were restored.
 */
import { checkHistory } from '../history/check-history.js';
import type { RecordedOperation } from '../history/history-record.js';
import type { BackupFindings, RestoredBackup } from '../backups.js';
import { twinOf, workloadOf } from '../clients/workloads.js';
import { firstFew, type Check } from './check.js';

export function checkBackups(
  operations: readonly RecordedOperation[],
  { made, unfinished, restored }: BackupFindings,
): Check {
  const keys = new Map<string, RecordedOperation[]>();
  for (const operation of operations) {
    const list = keys.get(operation.asked.key);
    if (list) list.push(operation);
    else keys.set(operation.asked.key, [operation]);
  }
  const problems = restored.length === 0 ? ['no backup was restored'] : [];
  for (const { id, values } of restored) {
    for (const [key, value] of values) {
      if (workloadOf(key) !== null && !keys.has(key))
        problems.push(`backup ${id} has ${key}, which nobody wrote`);
      const isPair = workloadOf(key) === 'transaction';
      if (isPair && values.get(twinOf(key)) !== value)
        problems.push(`backup ${id} has half of a transaction on ${key}`);
    }
  }
  let compared = 0;
  for (const [key, history] of keys) {
    if (history.some(({ asked }) => asked.ttlMs > 0)) continue;
    compared++;
    const failure = checkHistory({
      operations: [...history, ...restored.map((backup, i) => readOf(key, backup, i))],
    });
    if (failure !== null) problems.push(`key ${key} as it was restored: ${failure.what}\n${failure.lines}`);
  }
  return {
    name: 'backups',
    holds:
      `${made} backups were made and ${unfinished} were not finished; in the ${restored.length} that were restored, ` +
      `each of ${compared} keys is as it was at some moment of the backup`,
    problems: firstFew(problems),
  };
}

/** Clients of the history have positive numbers. */
function readOf(
  key: string,
  { callNs, returnNs, values }: RestoredBackup,
  number: number,
): RecordedOperation {
  const client = -1 - number;
  return {
    asked: {
      client,
      op: 'get',
      key,
      value: null,
      expected: null,
      ttlMs: 0,
      callNs,
      connection: client,
      position: 0,
      order: 'none',
    },
    status: 'ok',
    output: values.get(key) ?? null,
    version: undefined,
    returnNs,
  };
}
