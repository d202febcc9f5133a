/** How the operating systems differ in starting, finding and stopping processes. */
import type { ChildProcess, SpawnOptions } from 'node:child_process';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { IS_LINUX, IS_WINDOWS } from './operating-system.js';

/** The signals that ask a process to stop. Windows reports Ctrl-Break as SIGBREAK. */
export const STOP_SIGNALS: readonly NodeJS.Signals[] = [
  'SIGINT',
  IS_WINDOWS ? 'SIGBREAK' : 'SIGTERM',
  'SIGHUP',
];

/**
 * The signal that asks a server to reload. Windows has none: there, SIGHUP means that the console was closed and the
 * process is about to be terminated.
 */
export const RELOAD_SIGNAL: NodeJS.Signals | null = IS_WINDOWS ? null : 'SIGHUP';

type ChildOptions = Pick<SpawnOptions, 'detached' | 'windowsHide'>;

/** The options for a child that doesn't get Ctrl-C, and that has time to shut down if its parent is killed. */
export const DETACHED: ChildOptions = { detached: true, windowsHide: true };

/**
 * Like `DETACHED`, but for a child that writes to its parent's standard output. On Windows, a detached process can't
 * write to the parent's console, so the child isn't detached there. It then gets Ctrl-C, and is terminated with its
 * parent.
 */
export const SHARING_OUTPUT: ChildOptions = { ...DETACHED, detached: !IS_WINDOWS };

/**
 * Asks a server to shut down gracefully. On Windows, any signal would terminate the server immediately, so this
 * function closes the server's IPC channel or standard input instead. The server treats that as a request to stop.
 */
export function requestStop(server: ChildProcess): void {
  if (!IS_WINDOWS) server.kill('SIGTERM');
  else if (server.connected) server.disconnect();
  else server.stdin?.end();
}

/** The exit codes of `abort()`, an access violation, a failed memory-mapped read, and a failed runtime check. */
const WINDOWS_CRASH_CODES: readonly (number | null)[] = [3, 0xc0000005, 0xc0000006, 0xc0000409];

/** Whether a process that exited in this way crashed in native code. */
export function hasCrashed(code: number | null, signal: NodeJS.Signals | null): boolean {
  if (IS_WINDOWS) return WINDOWS_CRASH_CODES.includes(code);
  return signal === 'SIGABRT' || signal === 'SIGSEGV' || signal === 'SIGBUS';
}

/** Other systems would need `ps` or PowerShell, which are slow and don't reveal a process's working directory. */
export const CAN_LIST_PROCESSES = IS_LINUX;

export interface ListedProcess {
  readonly pid: number;
  readonly parentPid: number;
  readonly words: readonly string[];
  readonly workingDirectory: string;
}

/**
 * Lists this user's processes that have `word` on their command line. Zombies have no command line. The list is
 * always empty without `CAN_LIST_PROCESSES`.
 */
export function listProcesses(word: string): ListedProcess[] {
  const pids = CAN_LIST_PROCESSES ? readdirSync('/proc').filter((name) => /^\d+$/.test(name)) : [];
  return pids.map(Number).flatMap((pid) => {
    try {
      const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0');
      if (!words.includes(word)) return [];
      const parent = /^PPid:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1];
      return { pid, parentPid: Number(parent), words, workingDirectory: readlinkSync(`/proc/${pid}/cwd`) };
    } catch {
      return []; // it has exited, or belongs to another user
    }
  });
}

/** Quotes a path, an address or a flag for a command that the user is going to paste into a shell. */
export function quoteArgument(word: string): string {
  // Forward slashes and double quotes work in cmd.exe, PowerShell and Git Bash.
  const text = IS_WINDOWS ? word.replaceAll('\\', '/') : word;
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  return IS_WINDOWS ? `"${text}"` : `'${text.replaceAll("'", `'\\''`)}'`;
}

/** The name under which a process loads glibc, or null if this operating system never has it. */
export const GLIBC_FILE = IS_LINUX ? 'libc.so.6' : null;
