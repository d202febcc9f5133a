/** How a node's process ends: reasons and exit codes, signals, and the end of the process that started it. */
import { EXIT_CODES, isError, QuorateError, type Fatal, type FatalReason } from '../../base/index.js';
import type { Logger } from '../../ports/index.js';
import { describeDenied } from '../disk/node-files.js';

/** Error codes which mean that this node can't use the data directory or belong to the cluster. */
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
  'DAMAGED_NODE_RECORD',
  'WRONG_CLUSTER',
  'OLD_DATA_DIRECTORY',
  'NODE_REMOVED',
  'EACCES',
  'EPERM',
  'ENOTDIR',
]);
const DENIED: ReadonlySet<string> = new Set(['EACCES', 'EPERM']);
const DAMAGED: ReadonlySet<string> = new Set(['CORRUPT', 'LOG_UNUSABLE', 'DAMAGED_NODE_RECORD']);
const PORT_PROBLEMS: ReadonlySet<string> = new Set(['EADDRINUSE', 'EADDRNOTAVAIL']);
const DISK_PROBLEMS: ReadonlySet<string> = new Set([
  'ENOSPC',
  'EIO',
  'EROFS',
  'EDQUOT',
  'EMFILE',
  'DISK_FULL',
]);

/** The reason why a node could not start. */
export function fatalReasonOf(error: unknown): FatalReason {
  for (let cause: unknown = error; isError(cause); cause = cause.cause) {
    const code = 'code' in cause && typeof cause.code === 'string' ? cause.code : '';
    // EACCES of `listen` means a port below 1024, and not a file.
    if (PORT_PROBLEMS.has(code) || ('syscall' in cause && cause.syscall === 'listen')) return 'port_in_use';
    if (REFUSALS.has(code)) return 'refused';
    if (DISK_PROBLEMS.has(code)) return 'disk';
  }
  return 'internal';
}

/** The message for an operator when a node could not start. */
export function describeStartFailure(error: Error, dataFolder: string): string {
  if (hasCode(error, new Set(['LOCKED']))) {
    return `the data directory ${dataFolder} is in use by another process`;
  }
  const isDenied = fatalReasonOf(error) === 'refused' && hasCode(error, DENIED);
  return (isDenied ? describeDenied(dataFolder) : null) ?? error.message;
}

function hasCode(error: unknown, codes: ReadonlySet<string>): boolean {
  for (let cause: unknown = error; isError(cause); cause = cause.cause) {
    if ('code' in cause && codes.has(String(cause.code))) return true;
  }
  return false;
}

/** What the operator can do; written to the last line of the log. */
const NEXT: Readonly<Partial<Record<FatalReason, string>>> = {
  port_in_use: 'stop what listens there, or give this node another address',
  disk: 'free disk space, or replace the disk, and start the node again; see docs/operations/troubleshooting.md',
  refused: 'check which node this directory belongs to; a new node needs an empty one: --data DIR',
  internal: 'start the node again: acknowledged writes are safe; report this line',
};

/** For a write that failed because too many files were open: the disk is fine. */
const NEXT_WITHOUT_FILES =
  'raise the limit of open files (`ulimit -n`, LimitNOFILE of systemd, nofile of the container), and start the node again';

function nextOf(reason: FatalReason, cause: unknown): string | undefined {
  if (reason === 'refused' && hasCode(cause, DENIED))
    return 'let this process read and write the files, and start the node again';
  if (reason === 'refused' && hasCode(cause, DAMAGED))
    return 'the data directory is damaged: replace this node; see docs/operations/troubleshooting.md#disk-failure';
  if (hasCode(cause, new Set(['FOLDER_GONE'])))
    return 'put the directory back and start the node again; with an empty one it joins as a new node';
  if (hasCode(cause, new Set(['EMFILE']))) return NEXT_WITHOUT_FILES;
  return NEXT[reason];
}

/** Logs the reason and ends the process at once, with the reason's exit code. */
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

/** Uncaught errors, such as broken invariants, end the process with the reason `internal`. */
export function endOnUncaught(fatal: Fatal): void {
  process.on('uncaughtException', (error) => fatal('internal', 'uncaught error', error));
  process.on('unhandledRejection', (reason) => fatal('internal', 'unhandled rejection', reason));
}

/**
 * Calls `onRequest` when the process is first asked to stop. A second signal ends it at once. With
 * `watchParent`, the end of standard input is such a request, too, or that of the channel to a supervisor. SIGHUP calls `reload` instead, if there is something to
 * load again.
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
  for (const [signal, number] of [
    ['SIGINT', 2],
    ['SIGTERM', 15],
    ['SIGHUP', 1],
  ] as const) {
    process.on(signal, () => {
      if (signal === 'SIGHUP' && reload !== null) {
        reload();
        return;
      }
      // A service manager may signal all processes of a server, and then the supervisor does so again.
      if (isStopping && watchParent !== 'channel') process.exit(128 + number);
      request(signal);
    });
  }
  if (watchParent === 'channel') {
    if (process.connected) process.once('disconnect', () => request('its supervisor has ended'));
    else process.nextTick(request, 'its supervisor has ended');
  }
  if (watchParent !== true) return;
  // The process that started this one holds the other end of standard input, and never writes: the input ends
  // when that process does.
  process.stdin.on('end', () => request('the process that started it has ended'));
  process.stdin.on('close', () => request('the process that started it has ended'));
  process.stdin.on('error', () => request('the process that started it has ended'));
  process.stdin.resume();
}
