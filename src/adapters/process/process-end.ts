/** How a node's process exits: reasons and exit codes, signals, and detecting that its parent has exited. */
import { constants } from 'node:os';
import { EXIT_CODES, isError, QuorateError, type Fatal, type FatalReason } from '../../base/index.js';
import type { Logger } from '../../ports/index.js';
import { describeDenied } from '../disk/node-files.js';
import { RELOAD_SIGNAL, STOP_SIGNALS } from '../platform/index.js';

/** Error codes that mean this node can't use the data directory or be a member of the cluster. */
const REFUSALS: ReadonlySet<string> = new Set([
  'LOCKED',
  'REFUSED',
  'NEWER_FORMAT',
  'OLD_FORMAT',
  'UNKNOWN_FORMAT',
  'UNSUPPORTED_VERSION',
  'LOG_MISSING',
  'LOG_UNUSABLE',
  'CORRUPT',
  'CORRUPT_NODE_RECORD',
  'WRONG_CLUSTER',
  'OLD_DATA_DIRECTORY',
  'NODE_REMOVED',
  'EACCES',
  'EPERM',
  'ENOTDIR',
]);
const DENIED: ReadonlySet<string> = new Set(['EACCES', 'EPERM']);
const DAMAGED: ReadonlySet<string> = new Set(['CORRUPT', 'LOG_UNUSABLE', 'CORRUPT_NODE_RECORD']);
const PORT_PROBLEMS: ReadonlySet<string> = new Set(['EADDRINUSE', 'EADDRNOTAVAIL']);
const NO_SPACE: ReadonlySet<string> = new Set(['ENOSPC', 'EDQUOT', 'DISK_FULL']);
const DISK_PROBLEMS: ReadonlySet<string> = new Set([
  'ENOSPC',
  'EIO',
  'EROFS',
  'EDQUOT',
  'EMFILE',
  'DISK_FULL',
]);

/** Classifies the error that prevented a node from starting. */
export function fatalReasonOf(error: unknown): FatalReason {
  for (let cause: unknown = error; isError(cause); cause = cause.cause) {
    const code = 'code' in cause && typeof cause.code === 'string' ? cause.code : '';
    // EACCES from `listen` means a privileged port (below 1024), not a file permission problem.
    if (PORT_PROBLEMS.has(code) || ('syscall' in cause && cause.syscall === 'listen')) return 'port_in_use';
    if (REFUSALS.has(code)) return 'refused';
    if (DISK_PROBLEMS.has(code)) return 'disk';
  }
  return 'internal';
}

/** The message for the operator when a node fails to start. */
export function describeStartFailure(error: Error, dataDirectory: string): string {
  if (hasCode(error, new Set(['LOCKED']))) {
    return `the data directory ${dataDirectory} is in use by another process`;
  }
  const isDenied = fatalReasonOf(error) === 'refused' && hasCode(error, DENIED);
  return (isDenied ? describeDenied(dataDirectory) : null) ?? error.message;
}

function hasCode(error: unknown, codes: ReadonlySet<string>): boolean {
  for (let cause: unknown = error; isError(cause); cause = cause.cause) {
    if ('code' in cause && codes.has(String(cause.code))) return true;
  }
  return false;
}

/** What the operator can do. This goes in the log's last line. */
const NEXT: Readonly<Partial<Record<FatalReason, string>>> = {
  port_in_use: 'stop the process that is listening there, or give this node a different address',
  disk: 'check the disk and replace it if it is faulty, then restart the node; see docs/operations/troubleshooting.md#disk-failure',
  refused:
    'check which node this data directory belongs to; a new node needs an empty directory (--data DIR)',
  internal: 'restart the node (acknowledged writes are safe), and report this log line as a bug',
};

/** The advice for a write that failed because too many files were open, which isn't a disk problem. */
const NEXT_WITHOUT_FILES =
  'raise the open file limit (`ulimit -n`, LimitNOFILE in systemd, or nofile for a container), then restart the node';

function nextOf(reason: FatalReason, cause: unknown): string | undefined {
  if (reason === 'refused' && hasCode(cause, DENIED))
    return 'give this process read and write access to the files, then restart the node';
  if (reason === 'refused' && hasCode(cause, DAMAGED))
    return 'the data directory is corrupt; replace this node (docs/operations/troubleshooting.md#disk-failure)';
  if (hasCode(cause, new Set(['DIRECTORY_GONE'])))
    return 'restore the data directory and restart the node; with an empty directory, it joins as a new node';
  if (hasCode(cause, new Set(['EMFILE']))) return NEXT_WITHOUT_FILES;
  if (hasCode(cause, NO_SPACE))
    return 'free up disk space, then restart the node; see docs/operations/troubleshooting.md#disk-full';
  return NEXT[reason];
}

/** Logs the reason and exits immediately with the reason's exit code. */
export function createFatal(logger: Logger): Fatal {
  return (reason, message, cause) => {
    const exitCode = EXIT_CODES[reason];
    if (exitCode === 0) logger.info('ended', { reason, message });
    else
      logger.error('fatal', {
        reason,
        message,
        next: nextOf(reason, cause),
        exitCode,
        ...describeCause(cause),
      });
    process.exit(exitCode);
  };
}

function describeCause(cause: unknown): Record<string, unknown> {
  if (cause === undefined || cause === null) return {};
  if (!isError(cause)) return { cause: String(cause) };
  const code = QuorateError.is(cause) || 'code' in cause ? { code: cause.code } : {};
  return { cause: cause.message, ...code, stack: cause.stack };
}

/** Makes uncaught errors, such as broken invariants, exit the process with the reason `internal`. */
export function endOnUncaught(fatal: Fatal): void {
  process.on('uncaughtException', (error) => fatal('internal', 'uncaught error', error));
  process.on('unhandledRejection', (reason) => fatal('internal', 'unhandled rejection', reason));
}

/**
 * Calls `onRequest` the first time the process is asked to stop. A second signal exits immediately, except in a
 * supervised process. If `reload` is given, SIGHUP calls it instead of stopping.
 *
 * If `watchParent` is true, the end of standard input is also a stop request. If `watchParent` is `'channel'`, the
 * process is supervised: it is one of a server's several processes (`--processes`). Losing the IPC channel to the
 * supervisor is then a stop request.
 */
export function onStopRequest(
  watchParent: boolean | 'channel',
  reload: (() => void) | null,
  onRequest: (why: string) => void,
): void {
  let isStopping = false;
  const request = (why: string): void => {
    if (!isStopping) {
      isStopping = true;
      onRequest(why);
    }
  };
  for (const signal of STOP_SIGNALS) {
    process.on(signal, () => {
      if (signal === RELOAD_SIGNAL && reload !== null) {
        reload();
        return;
      }
      // A supervised process ignores a second signal. A service manager may signal all of a server's processes, after
      // which the supervisor signals them again.
      if (isStopping && watchParent !== 'channel') process.exit(128 + constants.signals[signal]);
      request(signal);
    });
  }
  if (watchParent === 'channel') {
    if (process.connected) process.once('disconnect', () => request('its supervisor exited or disconnected'));
    else process.nextTick(request, 'its supervisor exited or disconnected');
  }
  if (watchParent !== true) return;
  // The parent process holds the other end of standard input and never writes to it, so the input ends when the parent
  // exits.
  process.stdin.on('end', () => request('its parent process exited or closed the pipe'));
  process.stdin.on('close', () => request('its parent process exited or closed the pipe'));
  process.stdin.on('error', () => request('its parent process exited or closed the pipe'));
  process.stdin.resume();
}
