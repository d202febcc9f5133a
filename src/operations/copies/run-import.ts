/** The steps of an import that ends, whatever its source is: the checks, the claim on the cluster, the copy, and the report. */
import { QuorateError } from '../../base/errors/index.js';
import { durationText } from '../text.js';
import type { ClusterRun } from '../../cli/runtime/command-run.js';
import { usageError } from '../../cli/commands/keys/with-cache.js';
import { Claim, Promoted, type ClaimOptions } from './claim.js';
import { dryRunTarget, printDryRun } from './dry-run.js';
import type { ProgressLine } from './progress-line.js';
import type { SourceEntry, Tally } from './tally.js';
import { DATABASES, type DatabaseChoice, type Target } from './target.js';
import { withBulk } from './with-bulk.js';

export interface TargetFlags {
  readonly merge?: boolean;
  readonly replace?: boolean;
  readonly toDatabase?: number;
}

/** What is imported once. */
export interface Input {
  readonly name: string;
  /** Finds out whether it can be read, before the cluster is touched. */
  verify(): Promise<void>;
  copyTo(target: Target, signal: AbortSignal): Promise<void>;
}

type Options = Omit<ClaimOptions, 'reason'>;

export async function dryRun(
  run: ClusterRun,
  input: Input,
  { choice }: Options,
  tally: Tally,
  line: ProgressLine,
): Promise<void> {
  const beganMs = run.deps.tty.monoMs();
  const copy = (signal: AbortSignal): Promise<void> => input.copyTo(dryRunTarget(tally, choice), signal);
  if (!(await line.during(() => `read ${tally.sizeText()}`, copy))) throw interrupted('nothing was changed');
  printDryRun(run, input.name, tally, run.deps.tty.monoMs() - beganMs);
}

export function importOnce(
  run: ClusterRun,
  input: Input,
  options: Options,
  tally: Tally,
  line: ProgressLine,
): Promise<void> {
  return withBulk(run, async (bulk) => {
    const { tty } = run.deps;
    const claim = new Claim(run, bulk, { ...options, reason: `the import of ${input.name} is not complete` });
    await claim.check();
    if (
      !(await line.during(
        () => `checking ${input.name}`,
        () => input.verify(),
      ))
    )
      throw interrupted('nothing was changed');
    const beganMs = tty.monoMs();
    const text = (): string =>
      `imported ${tally.sizeText()}, ${Math.round((1000 * tally.keys) / (tty.monoMs() - beganMs))} keys/s`;
    try {
      const copy = async (signal: AbortSignal): Promise<void> => {
        await input.copyTo(await claim.renew(tally), signal);
        await claim.checkWritten(tally);
      };
      if (!(await line.during(text, copy)))
        throw new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the import is not complete');
    } catch (error) {
      if (QuorateError.is(error) && error.code === 'READ_ONLY' && claim.token !== 0) await claim.verify();
      throw await claim.explain(error);
    }
    await claim.release().catch((error: unknown) => {
      if (!(error instanceof Promoted)) throw error;
    });
    const durationMs = Math.round(tty.monoMs() - beganMs);
    run.print({ source: input.name, durationMs, ...tally.data() }, [
      `imported ${tally.sizeText()} from ${input.name} in ${durationText(durationMs)}${tally.isComplete ? '' : ', but the copy is incomplete'}`,
      ...tally.skippedLines(),
    ]);
  });
}

/** Reads the entries of a file to their end, which checks it. */
export async function checkEntries(file: AsyncIterable<readonly SourceEntry[]>): Promise<void> {
  for await (const entries of file) void entries;
}

/**
 * The next entries are read while the last ones are written. Existing keys are deleted only once the input has produced a key or
 * ended properly, so a pipe from a failed command deletes nothing.
 */
export async function copyEntries(
  file: AsyncIterable<readonly SourceEntry[]>,
  target: Target,
  signal: AbortSignal,
): Promise<void> {
  let isClearDue = target.isExclusive && !target.isEmpty;
  let writing = Promise.resolve();
  try {
    for await (const entries of file) {
      await writing;
      signal.throwIfAborted();
      if (entries.length === 0) continue;
      if (isClearDue) await target.clear();
      isClearDue = false;
      writing = target.write(entries, false);
      writing.catch(() => undefined);
    }
  } finally {
    await writing;
  }
  if (isClearDue) await target.clear();
}

/** `from` is the only database of the source that is imported. */
export function claimOptionsOf(
  { merge, replace, toDatabase }: TargetFlags,
  from: number | undefined,
): Options {
  if (merge === true && replace === true) throw usageError('--merge and --replace exclude each other');
  if (from === undefined && toDatabase !== undefined) throw usageError('--to-database needs --database');
  const choice: DatabaseChoice | null = from === undefined ? null : { from, to: toDatabase ?? from };
  if (choice !== null && choice.to >= DATABASES.length)
    throw usageError(
      `Quorate has the databases 0 to ${DATABASES.length - 1}`,
      'name one of them with --to-database',
    );
  const mode = merge === true ? 'merge' : replace === true ? 'replace' : 'refuse';
  return { choice, mode, advice: '--merge adds to its keys, and --replace deletes them' };
}

function interrupted(next: string): QuorateError {
  return new QuorateError('REFUSED', 'interrupted', { next });
}
