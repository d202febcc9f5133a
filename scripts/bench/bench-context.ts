/** What the benchmark suites share: the context of a run, temporary folders, and option parsing. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import path from 'node:path';

import type { Options } from './options.js';
import type { Children } from './processes/children.js';

export interface BenchContext {
  readonly options: Options;
  readonly children: Children;
  /** Temporary folder of this run, removed at its end. */
  readonly scratch: string;
  /** The checkout. */
  readonly root: string;
  /** quorate.js that is measured. */
  readonly program: string;
  /** etcd's load generator, which also makes unary gRPC calls to Quorate; null: these can't be measured. */
  readonly etcdload: string | null;
  /** Whether the program has listeners that redirect as Redis Cluster does. */
  readonly hasMoved: boolean;
  /** Arguments of node before the program; for profiles. */
  readonly nodeWords: readonly string[];
  /** A command that Quorate's nodes are run under, such as strace. */
  readonly tracer?: readonly string[];
  /** With servers that stay up between rounds: the last rate of each row, which saves its warm-up. */
  readonly lastRates?: Map<string, number>;
}

/** A system that runs: its processes, and the figures that prove what it did. */
export interface RunningSystem {
  readonly pids: readonly number[];
  stop(): Promise<void>;
}

/** A module in `suites/`. */
export interface Suite {
  readonly HELP: string;
  /** Returns the exit code. Throws `UsageError`, or an error of `parseArgs`, if the command line is wrong. */
  run(context: BenchContext, args: string[]): Promise<number>;
}

/** The command line is wrong. The message names the option. */
export class UsageError extends Error {}

export function say(line: string): void {
  process.stdout.write(`${line}\n`);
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
