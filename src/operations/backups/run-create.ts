/** `quorate backup create`: one backup, or one after the other on a schedule. */
import { QuorateError } from '../../base/errors/index.js';
import { META_GROUP } from '../../base/index.js';
import { bytesText, count, durationText } from '../text.js';
import type { ClusterRun, CommandRun } from '../../cli/runtime/command-run.js';
import { EXIT } from '../../cli/runtime/exit-codes.js';
import { isAccessError, nextStepOf } from '../../cli/runtime/failures.js';
import { Interrupt, unlessInterrupted } from '../interrupt.js';
import { ClusterCalls } from './cluster-calls.js';
import { readKeyFile } from './stored-backup.js';
import { Target } from './target.js';
import { summaryOf } from './list-backups.js';
import { Pace } from './pace.js';
import { createBackup } from './create-backup.js';
import { removeOldBackups } from './retention.js';

/** After a failure a schedule tries again this soon. It also looks at the time this often, since timers have a limit. */
const RETRY_MS = 60_000;
/** The cluster's record of the target is for people, and has little room. */
const TARGET_LENGTH_MAX = 400;

export interface CreateOptions {
  readonly incremental?: boolean;
  readonly keyFile?: string;
  /** Bytes a second. */
  readonly rate: number;
  /** In milliseconds. */
  readonly every?: number;
  readonly keep?: number;
}

export async function runCreate(run: CommandRun, name: string, options: CreateOptions): Promise<number> {
  const secret = readKeyFile(options.keyFile);
  const target = await Target.open(run.deps, name);
  if (options.every !== undefined) {
    // In JSON each backup is one line.
    const each = run.options.json === true ? run.asFrame((line) => run.deps.print(line)) : run;
    return onSchedule(run, options.every, () => backUp(each, target, secret, options));
  }
  return unlessInterrupted(run.deps.tty, backUp(run, target, secret, options), () => {
    const next = 'repeat the command; --keep removes unfinished backups together with the old ones';
    return new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the backup is unfinished', { next });
  });
}

/** Makes one backup, records it in the cluster, and prints what it has. Resolves to the exit code. */
export async function backUp(
  run: ClusterRun,
  target: Target,
  secret: string | null,
  options: CreateOptions,
): Promise<number> {
  const calls = await ClusterCalls.connect(run);
  const pace = new Pace(run.deps, options.rate);
  const request = { isIncremental: options.incremental === true, secret };
  const manifest = await pace.during(() => createBackup(calls, target, pace, request));
  const summary = summaryOf(manifest);
  const { id, beganMs } = manifest;
  const kind = manifest.base === null ? '' : `incremental after ${manifest.base}, `;
  run.printLines([
    `backup ${id} in ${target.name}: ${count(summary.keys, 'key')} of ${count(summary.shards, 'shard')}, ${kind}` +
      `${bytesText(summary.writtenBytes)} ${secret === null ? '' : 'encrypted and '}written ` +
      `in ${durationText(pace.elapsedMs)}, read at ${pace.rateText}`,
  ]);

  // From here on the backup is whole, whatever fails.
  const problems: string[] = [];
  const noting = (what: string) => (error: unknown) => {
    if (!QuorateError.is(error)) throw error;
    problems.push(`${what}: ${error.message}`);
    return null;
  };
  const last = { id, target: target.name.slice(0, TARGET_LENGTH_MAX), beganMs, everyMs: options.every ?? 0 };
  await calls
    .askLeader(META_GROUP, 'backupDone', last)
    .catch(noting('the cluster does not know of the backup'));
  const removal =
    options.keep === undefined
      ? null
      : await removeOldBackups(target, manifest, options.keep).catch(noting('old backups are still there'));
  if (removal !== null && removal.problem !== null)
    problems.push(`old backups are still there: ${removal.problem}`);
  const removed = removal?.removed ?? [];
  run.print({ ...summary, target: target.name, removed, troubles: problems }, [
    ...(removed.length === 0 ? [] : [`removed ${count(removed.length, 'old backup')}`]),
    ...problems.map((problem) => `! ${problem}`),
  ]);
  return problems.length === 0 ? EXIT.done : EXIT.failed;
}

/** Runs until Ctrl-C. It also ends if the user is refused at the first backup, since the command is most likely wrong. */
async function onSchedule(
  run: CommandRun,
  everyMs: number,
  backUpOnce: () => Promise<number>,
): Promise<number> {
  const { tty } = run.deps;
  const interrupt = new Interrupt(tty);
  try {
    for (let isFirst = true; !interrupt.hasCome; isFirst = false) {
      let nextMs = tty.monoMs() + everyMs;
      try {
        await unlessEnded(run, backUpOnce());
      } catch (error) {
        if (!QuorateError.is(error) || (isFirst && isAccessError(error))) throw error;
        const waitMs = Math.min(everyMs, RETRY_MS);
        nextMs = tty.monoMs() + waitMs;
        run.printNote(`quorate: the backup failed: ${error.message} (${error.code})`);
        run.printNote(`  next: ${nextStepOf(error)}; it is tried again in ${durationText(waitMs)}`);
      }
      await sleepUntil(run, nextMs, interrupt);
    }
    return EXIT.done;
  } finally {
    interrupt.forget();
  }
}

async function sleepUntil(run: CommandRun, endMs: number, interrupt: Interrupt): Promise<void> {
  const { tty } = run.deps;
  while (!interrupt.hasCome && tty.monoMs() < endMs)
    await unlessEnded(run, tty.sleep(Math.min(RETRY_MS, endMs - tty.monoMs())));
}

/** Waits for the work or for Ctrl-C. A race with one promise that lasts for months would keep every result in memory. */
async function unlessEnded(run: CommandRun, work: Promise<unknown>): Promise<void> {
  const interrupt = new Interrupt(run.deps.tty);
  await Promise.race([work, interrupt.came]).finally(interrupt.forget);
}
