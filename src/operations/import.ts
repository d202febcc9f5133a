/** A one-time import from any source: the checks, the claim on the cluster, and the copy. */
import { QuorateError } from '../base/errors/index.js';
import { usageError, type ClusterRun } from '../cli/runtime/command-run.js';
import { COPIED_VALUE_BYTES_MAX, type KeyState } from '../client/index.js';
import { ITEM_CHARGE_BYTES } from '../kv/index.js';
import { Claim, Promoted, withBulk, type ClaimOptions } from './copies/claim.js';
import type { ProgressLine } from './copies/progress-line.js';
import type { SourceEntry, Tally } from './copies/tally.js';
import { DATABASES, Target, type DatabaseChoice, type KeyStore } from './copies/target.js';
import { bytesText, durationText } from './text.js';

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

/** What a small cluster is assumed to take. A dry run writes nothing, so it can't measure that. */
const KEYS_PER_SECOND = 50_000;
const BYTES_PER_SECOND = 20 * 1024 * 1024;

const TOO_LARGE = new QuorateError('TOO_LARGE', 'the value is too large');

function dryRunTarget(tally: Tally, choice: DatabaseChoice | null): Target {
  const isTooLarge = ({ value }: KeyState): boolean => (value?.length ?? 0) > COPIED_VALUE_BYTES_MAX;
  const store: KeyStore = {
    shards: [],
    get clusterMs() {
      return Date.now();
    },
    keysOf: async function* () {},
    write: (states) =>
      Promise.resolve(states.filter(isTooLarge).map((state) => ({ state, error: TOO_LARGE }))),
  };
  return new Target(store, tally, { writer: 0, choice, isEmpty: true, sample: null });
}

function printDryRun(run: ClusterRun, source: string, tally: Tally, readMs: number): void {
  const memoryBytes = tally.bytes + tally.keys * ITEM_CHARGE_BYTES;
  const writeMs = 1000 * (tally.keys / KEYS_PER_SECOND + tally.bytes / BYTES_PER_SECOND);
  const estimatedMs = Math.ceil(readMs + writeMs);
  run.print(
    { source, isDryRun: true, memoryBytes, readMs: Math.round(readMs), estimatedMs, ...tally.data() },
    [
      `${source} has ${tally.sizeText()} to import; nothing was written`,
      `memory: ${bytesText(memoryBytes)} for each replica of the data`,
      `time: about ${durationText(estimatedMs)}; reading took ${durationText(readMs)}, and the cluster is assumed to take ${KEYS_PER_SECOND} keys or ${bytesText(BYTES_PER_SECOND)} a second`,
      ...tally.skippedLines(),
    ],
  );
}
