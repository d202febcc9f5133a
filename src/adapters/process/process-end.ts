/** How a node's process exits: reasons and exit codes, signals, and detecting that its parent has exited. */
import { constants } from 'node:os';
import {
  EXIT_CODES,
  isError,
  QuorateError,
  type Fatal,
  type FatalReason,
} from '../../foundation/base/index.js';
import type { Logger } from '../../foundation/ports/index.js';
import { describeDenied } from '../disk/node-files.js';
import { RELOAD_SIGNAL, STOP_SIGNALS } from '../platform/index.js';

/** Error codes that mean this node can't use the data directory or be a member of the cluster. */
const REJECTIONS: ReadonlySet<string> = new Set([
  'LOCKED',
  'REJECTED',
  'NEWER_FORMAT',
  'OLD_FORMAT',
  'UNKNOWN_FORMAT',
  'WRONG_KEY',
  'INVALID_KEY',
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
const DNS_PROBLEMS: ReadonlySet<string> = new Set(['ENOTFOUND', 'EAI_AGAIN']);
const CHECK_DNS = 'check the host name and DNS, or listen on an IP address';
const PORT_PROBLEMS: ReadonlySet<string> = new Set(['EADDRINUSE', 'EADDRNOTAVAIL', ...DNS_PROBLEMS]);

const FREE_SPACE =
  'free up disk space, then restart the node; see docs/operations/troubleshooting.md#disk-full';
/** The problems of the disk or the machine that leave the data intact, with what the operator can do about each. */
const DISK_PROBLEMS: ReadonlyMap<string, string> = new Map([
  ['ENOSPC', FREE_SPACE],
  ['EDQUOT', FREE_SPACE],
  ['DISK_FULL', FREE_SPACE],
  [
    'KEY_UNAVAILABLE',
    'make the master key available, then restart the node; see docs/operations/encryption.md',
  ],
  [
    'EMFILE',
    'raise the open file limit (`ulimit -n`, LimitNOFILE in systemd, or nofile for a container), then restart the node',
  ],
  ['ENFILE', "raise the system's open file limit (`sysctl fs.file-max`), then restart the node"],
  ['EFBIG', 'raise the file size limit (`ulimit -f`, or LimitFSIZE in systemd), then restart the node'],
  ['ENOMEM', 'give the process more memory or address space (`ulimit -v`), then restart the node'],
  ['ENOLCK', 'move the data directory to a file system that supports locks, then restart the node'],
  [
    'EROFS',
    'mount the file system for writing, then restart the node; if it became read-only by itself, check the disk first',
  ],
]);

const GRANT_ACCESS = 'give this process read and write access to the files, then restart the node';
const REPLACE_NODE =
  'the data directory is corrupt; move it away, and start the server with --join to replace this node ' +
  '(docs/operations/troubleshooting.md#disk-failure)';
/** Advice for an error code. It takes precedence over the advice for the exit reason. */
const NEXT_BY_CODE: ReadonlyMap<string, string> = new Map([
  ...DISK_PROBLEMS,
  ['EACCES', GRANT_ACCESS],
  ['EPERM', GRANT_ACCESS],
  [
    'WRONG_KEY',
    'supply that key with encryption.keyFile or encryption.keyCommand; to rotate it, list the new key first and the old key second',
  ],
  [
    'INVALID_KEY',
    'keep one key per line, outside the data directory; `openssl rand -hex 32` generates a key',
  ],
  ['LOCKED', 'stop the other process or wait for it to exit, or use a different directory (--data DIR)'],
  [
    'DIRECTORY_GONE',
    'restore the data directory and restart the node; with an empty directory, it joins as a new node',
  ],
]);
const DAMAGED: ReadonlySet<string> = new Set([
  'CORRUPT',
  'LOG_UNUSABLE',
  'LOG_MISSING',
  'CORRUPT_NODE_RECORD',
  'CORRUPT_COLD_RECORD',
]);

/** Classifies the error that prevented a node from starting. */
export function fatalReasonOf(error: unknown): FatalReason {
  for (let cause: unknown = error; isError(cause); cause = cause.cause) {
    const code = 'code' in cause && typeof cause.code === 'string' ? cause.code : '';
    // EACCES from `listen` means a privileged port (below 1024), not a file permission problem.
    if (PORT_PROBLEMS.has(code) || ('syscall' in cause && cause.syscall === 'listen')) return 'port_in_use';
    if (REJECTIONS.has(code)) return 'rejected';
    if (code === 'EIO' || DISK_PROBLEMS.has(code) || ('syscall' in cause && 'path' in cause)) return 'disk';
  }
  return 'internal';
}

/** The message for the operator when a node fails to start. */
export function describeStartFailure(error: Error, dataDirectory: string): string {
  if (hasCode(error, new Set(['LOCKED']))) {
    return `the data directory ${dataDirectory} is in use by another process`;
  }
  const isDenied = fatalReasonOf(error) === 'rejected' && hasCode(error, DENIED);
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
  rejected:
    'check which node this data directory belongs to; a new node needs an empty directory (--data DIR)',
  internal: 'restart the node (acknowledged writes are safe), and report this log line as a bug',
};

function nextOf(reason: FatalReason, cause: unknown): string | undefined {
  if (reason === 'port_in_use') return hasCode(cause, DNS_PROBLEMS) ? CHECK_DNS : NEXT[reason];
  for (const [code, next] of NEXT_BY_CODE) if (hasCode(cause, new Set([code]))) return next;
  if (!hasCode(cause, DAMAGED)) return NEXT[reason];
  return reason === 'rejected'
    ? REPLACE_NODE
    : 'restart the node, which then rebuilds the corrupt data; check the disk if this happens again';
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
