/**
 * Checks restored backups and points in time. Each counts as one atomic read of every key, made while the backup
 * command was taking the cut. A restored cluster must therefore pass the `bank` workload's audit, and must fit into the
 * `append` workload's history as one more transaction. (A restored write without a write that it depends on would form
 * a dependency cycle.) Every other key, present or missing, is added as a read to that key's history, which must remain
 * linearizable. Keys with a TTL are skipped, because they may have expired before the restore.
 */
import { checkHistory } from '../history/check-history.js';
import { checkListAppend, type ListTransaction } from '../history/check-list-append.js';
import type { RecordedOperation } from '../history/history-record.js';
import type { Reply } from '../clients/resp-client.js';
import { recordedValue } from '../clients/values.js';
import { twinOf, workloadOf } from '../clients/workloads.js';
import { elementsOf } from '../workloads/list-append.js';
import type { AppendFindings } from './check-appends.js';
import { createLedgers } from './check-bank.js';
import { firstFew, type Check } from './check.js';

export interface RestoredCut {
  readonly name: string;
  /** The cut was taken between these times. */
  readonly callNs: number;
  readonly returnNs: number;
  /** The restored strings, lists and sets, by key. */
  readonly values: ReadonlyMap<string, string | readonly string[]>;
  /** If false, `values` only has the keys of the `bank`, `append` and `transaction` workloads. */
  readonly isComplete: boolean;
}

export interface BackupFindings {
  readonly made: number;
  /** The number of `backup create` runs that were killed or failed. */
  readonly unfinished: number;
  /** The number of cuts in the archive. */
  readonly cuts: number;
  /** Every backup, and some of the archive's cuts. */
  readonly restored: readonly RestoredCut[];
}

/** What the clients did to the cluster that was backed up. */
export interface Original {
  readonly operations: readonly RecordedOperation[];
  readonly hasBank: boolean;
  readonly appends: Pick<AppendFindings, 'history' | 'keys'> | null;
}

export function checkBackups(
  { operations, hasBank, appends }: Original,
  { made, unfinished, cuts, restored }: BackupFindings,
): Check {
  const histories = new Map<string, RecordedOperation[]>();
  for (const operation of operations) {
    const list = histories.get(operation.asked.key);
    if (list) list.push(operation);
    else histories.set(operation.asked.key, [operation]);
  }
  const problems = restored.length === 0 ? ['no backup was restored'] : [];
  if (hasBank) problems.push(...restored.flatMap(bankProblems));
  if (appends !== null) {
    const anomaly = checkListAppend([
      ...appends.history,
      ...restored.map((cut) => readAllOf(appends.keys, cut)),
    ]);
    if (anomaly !== null) problems.push(`with the restored clusters as reads, ${anomaly.explanation}`);
  }
  const pairs = [...histories.keys()].filter((key) => workloadOf(key) === 'transaction');
  for (const { name, values } of restored) {
    for (const key of values.keys())
      if (workloadOf(key) !== null && !histories.has(key))
        problems.push(`${name} has ${key}, which nobody wrote`);
    for (const key of pairs)
      if (values.get(key) !== values.get(twinOf(key)))
        problems.push(`${name} has half of a transaction on ${key}`);
  }
  const complete = restored.filter(({ isComplete }) => isComplete);
  let compared = 0;
  for (const [key, history] of histories) {
    if (history.some(({ asked }) => asked.ttlMs > 0)) continue;
    compared++;
    const failure = checkHistory({
      operations: [...history, ...complete.map((cut, i) => readOf(key, cut, i))],
    });
    if (failure !== null) problems.push(`restored key ${key}: ${failure.what}\n${failure.lines}`);
  }
  return {
    name: 'backups',
    holds:
      `all ${made} backups (${unfinished} more were not finished) and ${restored.length - made} of the archive's ${cuts} cuts were restored, ` +
      `and each is a consistent point in time; in ${complete.length} of them, ${compared} more keys match their histories`,
    problems: firstFew(problems),
  };
}

function bankProblems({ name, values }: RestoredCut): string[] {
  return createLedgers()
    .flat()
    .flatMap((workload) => {
      const { reads } = workload;
      const replies = reads.map(([command, key = '']) => values.get(key) ?? (command === 'GET' ? null : []));
      const problem = workload.problemIn(replies as Reply[]);
      return problem === null ? [] : [`${name} (${reads[0]?.[1]} and others) ${problem}`];
    });
}

function readAllOf(
  keys: readonly string[],
  { name, callNs, returnNs, values }: RestoredCut,
): ListTransaction {
  const steps = keys.map(
    (key) => ({ op: 'read', key, elements: elementsOf(values.get(key) ?? null) }) as const,
  );
  return { steps, status: 'ok', callNs, returnNs, label: name };
}

/**
 * Converts a restored key to a read in the history. Its client number is negative, so that it can't clash with a real
 * client's.
 */
function readOf(key: string, { callNs, returnNs, values }: RestoredCut, number: number): RecordedOperation {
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
    output: values.has(key) ? recordedValue(String(values.get(key))) : null,
    version: undefined,
    returnNs,
  };
}
