/** Gives a command a client of the SDK, at the node that any other command would ask. */
import { QuorateError, type ErrorReason } from '../../../base/errors/index.js';
import type { CacheClient } from '../../../client/index.js';
import type { ClusterRun, CommandRun } from '../../runtime/command-run.js';
import { unlessInterrupted } from '../../../operations/interrupt.js';

const MAY_BE_DONE = 'a write may have been applied all the same: read the key before you repeat it';
const SEE_HELP = '--help shows what the command accepts';

/** Where the advice for commands on the cluster doesn't fit. */
const NEXT_BY_CODE: Partial<Record<ErrorReason, string>> = {
  INVALID_ARGUMENT: SEE_HELP,
  OUTCOME_UNKNOWN: MAY_BE_DONE,
  DEADLINE_EXCEEDED: '`quorate status` shows whether all shards have a leader; --timeout waits longer',
  OUT_OF_MEMORY: 'nothing was written; `quorate doctor` says how to get more memory',
  PREFIX_FULL: 'nothing was written; `quorate rules list` shows the limit',
  READ_ONLY: 'nothing was written; `quorate status` shows why the cluster is read-only',
  TOO_LARGE: 'nothing was written; docs/settings.md has the limits',
};

export async function withCache<T>(run: ClusterRun, work: (cache: CacheClient) => Promise<T>): Promise<T> {
  let cache: CacheClient | null = null;
  try {
    cache = await run.deps.connect({ endpoints: [await run.chosenAddress()], deadline: run.timeoutMs });
    return await work(cache);
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    const next = error.details['next'] ?? NEXT_BY_CODE[error.code];
    throw next === undefined ? error : new QuorateError(error.code, error.message, { next });
  } finally {
    await cache?.close();
  }
}

/** The result of a write. After Ctrl-C it rejects with OUTCOME_UNKNOWN. */
export function awaitWrite<T>(run: CommandRun, write: Promise<T>): Promise<T> {
  return unlessInterrupted(run.deps.tty, write, () => new QuorateError('OUTCOME_UNKNOWN', 'interrupted'));
}

export function usageError(message: string, next = SEE_HELP): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message, { next });
}

/** Writes to standard output, as slowly as its reader reads. Returns false if the reader is gone, which is no failure. */
export async function writeOut(run: CommandRun, data: Uint8Array | string): Promise<boolean> {
  const error: NodeJS.ErrnoException | null = await run.deps.write(data);
  if (error === null) return true;
  if (error.code === 'EPIPE' || error.code === 'ECONNRESET') return false;
  throw new QuorateError('INTERNAL', `standard output can't be written: ${error.message}`, {
    next: 'the output is incomplete: check where it goes, and repeat the command',
  });
}
