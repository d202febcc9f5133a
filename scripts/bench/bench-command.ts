/** What the commands beside `npm run bench` share: a temporary folder, processes that all end, and exit codes. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

import type { BenchContext } from './bench-context.js';
import { parseOptions } from './options.js';
import { Children } from './processes/children.js';

const ENDED_BY_SIGNAL = 130;

/** The command line is wrong. The message names the option. */
export class UsageError extends Error {}

export function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

/**
 * Runs `measure` with this checkout's build and the default options of the benchmark, and sets the exit code: the
 * result of `measure`, 1 if it throws, and 2 if the command line is wrong.
 */
export async function runBenchCommand(
  name: string,
  measure: (context: BenchContext) => Promise<number>,
): Promise<void> {
  const root = fileURLToPath(new URL('../..', import.meta.url));
  const defaults = parseOptions([]);
  if (!defaults.ok) throw new Error(defaults.problem);
  const children = new Children();
  const scratch = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-'));
  const cleanUp = async (): Promise<void> => {
    await children.endAll();
    rmSync(scratch, { recursive: true, force: true });
  };
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => void cleanUp().then(() => process.exit(ENDED_BY_SIGNAL)));
  try {
    process.exitCode = await measure({
      options: defaults.options,
      children,
      scratch,
      root,
      program: path.join(root, 'dist', 'src', 'quorate.js'),
      etcdload: null,
      hasMoved: true,
      nodeWords: [],
    });
  } catch (error) {
    const { message, code } = error as NodeJS.ErrnoException;
    const isUsage = error instanceof UsageError || code?.startsWith('ERR_PARSE_ARGS') === true;
    process.stderr.write(`${name}: ${message}${isUsage ? '; --help shows all options' : ''}\n`);
    process.exitCode = isUsage ? 2 : 1;
  } finally {
    await cleanUp();
  }
}

/** The value of an option as a number. Throws `UsageError`. */
export function numberOption(name: string, text: string, min: number, max: number): number {
  const value = Number(text);
  if (value >= min && value <= max) return value;
  throw new UsageError(`--${name}: expected a number from ${min} to ${max}, got "${text}"`);
}

/** Calls `use` with an empty folder, which is removed afterwards. */
export async function inFolder<T>(context: BenchContext, use: (folder: string) => Promise<T>): Promise<T> {
  mkdirSync(context.scratch, { recursive: true });
  const folder = mkdtempSync(path.join(context.scratch, 'turn-'));
  try {
    return await use(folder);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

export function loopbackAddresses(ports: readonly number[]): string[] {
  return ports.map((port) => `127.0.0.1:${port}`);
}
