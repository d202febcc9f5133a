/** Maps a command's failure to an exit code, and prints it as text or JSON. */
import { CommanderError } from 'commander';

import { isError, QuorateError, type ErrorReason } from '../../foundation/base/errors/index.js';
import type { CliDeps } from './cli-deps.js';
import { EXIT } from './exit-codes.js';

const EXIT_BY_CODE: Partial<Record<ErrorReason, number>> = {
  INVALID_ARGUMENT: EXIT.usage,
  REJECTED: EXIT.rejected,
  READ_ONLY: EXIT.rejected,
  ALREADY_INITIALIZED: EXIT.rejected,
  UNAUTHENTICATED: EXIT.rejected,
  PERMISSION_DENIED: EXIT.rejected,
  WRONG_CLUSTER: EXIT.rejected,
  NODE_REMOVED: EXIT.rejected,
  OLD_DATA_DIRECTORY: EXIT.rejected,
  UNSUPPORTED_VERSION: EXIT.rejected,
  DEADLINE_EXCEEDED: EXIT.unknown,
  OUTCOME_UNKNOWN: EXIT.unknown,
  INCOMPLETE: EXIT.unknown,
  UNAVAILABLE: EXIT.unreachable,
};

const MAY_HAVE_APPLIED =
  'the command may still have taken effect; check with `quorate status` before you retry';

const NEXT_BY_CODE: Partial<Record<ErrorReason, string>> = {
  INVALID_ARGUMENT: 'check the names with `quorate status`, and the usage with --help',
  REJECTED: 'nothing was changed; `quorate status` shows the state of the cluster',
  ALREADY_INITIALIZED: '`quorate status` shows the cluster',
  NOT_INITIALIZED: 'run `quorate init` to create a cluster from the waiting nodes',
  UNSUPPORTED_VERSION: '`quorate upgrade status` shows which versions the nodes support',
  UNAUTHENTICATED:
    'log in with --user NAME or --token-file FILE; if you lost the password, see docs/operations/security.md',
  PERMISSION_DENIED: 'log in as another user, or ask an administrator for a role with this permission',
  QUOTA_EXCEEDED: 'try again in a moment',
  DEADLINE_EXCEEDED: MAY_HAVE_APPLIED,
  OUTCOME_UNKNOWN: MAY_HAVE_APPLIED,
  UNAVAILABLE: 'check that a node is running at that address, or try other nodes with --endpoint A,B',
  SHARD_LEADER_UNKNOWN:
    'try again in a moment; if it still fails, `quorate node show` shows what the node is waiting for',
};

/** Returns the user's next step: the error's own advice, or the default advice for its code. */
export function nextStepOf({ code, details }: QuorateError): string {
  const { next } = details;
  return typeof next === 'string'
    ? next
    : (NEXT_BY_CODE[code] ?? '`quorate status` shows the state of the cluster');
}

/**
 * Prints the failure and returns the exit code. An unrecognized error is a bug, so it is rethrown with its stack trace.
 */
export function reportFailure(thrown: unknown, isJson: boolean, deps: CliDeps): number {
  if (thrown instanceof CommanderError) {
    // Commander has printed it already, but not as JSON.
    if (isJson)
      print(new QuorateError('INVALID_ARGUMENT', thrown.message.replace(/^error: /, '')), true, deps);
    return EXIT.usage;
  }
  const error = QuorateError.is(thrown) ? thrown : fileErrorOf(thrown);
  if (error === null) throw thrown;
  print(error, isJson, deps);
  return EXIT_BY_CODE[error.code] ?? EXIT.failed;
}

const WRITABLE_PATH = 'choose a path that this user can write to; in a container, mount a volume there';
const FREE_SPACE = 'free some disk space, or choose a path on another disk';
const CHECK_PATH = 'check the path, and that its directory exists';
const NEXT_BY_FILE_ERROR: Readonly<Partial<Record<string, string>>> = {
  EROFS: WRITABLE_PATH,
  EACCES: "check this user's permissions, or choose another path",
  EPERM: "check this user's permissions, or choose another path",
  ENOSPC: FREE_SPACE,
  EDQUOT: FREE_SPACE,
  EFBIG: FREE_SPACE,
  EIO: 'check the disk, or choose a path on another disk',
};

/** Explains an error from the file system, which is the user's to fix rather than a bug. Returns null for other errors. */
export function fileErrorOf(thrown: unknown, next?: string): QuorateError | null {
  if (!isError(thrown) || !('syscall' in thrown)) return null;
  const { code = '', message } = thrown as NodeJS.ErrnoException;
  // An error in `write` or `fsync` has no path.
  const advice = NEXT_BY_FILE_ERROR[code] ?? ('path' in thrown ? CHECK_PATH : null);
  if (advice === null) return null;
  return new QuorateError('INVALID_ARGUMENT', `a file can't be used: ${message}`, { next: next ?? advice });
}

function print(error: QuorateError, isJson: boolean, deps: CliDeps): void {
  const { code, message } = error;
  const next = nextStepOf(error);
  if (isJson) deps.print(JSON.stringify({ error: { code, message, next } }, null, 2));
  else {
    deps.printError(`quorate: ${message} (${code})`);
    deps.printError(`  next: ${next}`);
  }
}
