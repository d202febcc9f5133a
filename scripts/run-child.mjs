/** Runs a child process in the foreground, for the programs that only start another one. */
import { spawn } from 'node:child_process';
import os from 'node:os';

/** The exit code of a run that lacks a tool or a permission, as in Automake and Meson. The run first prints what it lacks. */
export const SKIPPED_EXIT_CODE = 77;

/** Resolves to the exit code. This process outlives the child, which may have to clean up after a signal. */
export function runChild(command, args, options) {
  const child = spawn(command, args, { stdio: 'inherit', ...options });
  // The terminal sends Ctrl-C to the child too.
  process.removeAllListeners('SIGINT').on('SIGINT', () => {});
  process.removeAllListeners('SIGTERM').on('SIGTERM', () => child.kill('SIGTERM'));
  return new Promise((resolve, reject) => {
    child
      .on('error', reject)
      .on('exit', (code, signal) => resolve(code ?? 128 + os.constants.signals[signal]));
  });
}
