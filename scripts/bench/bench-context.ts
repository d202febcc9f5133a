/** What the benchmark suites share: the context of a run, temporary directories, and option parsing. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import path from 'node:path';

import type { Options } from './options.js';
import type { Children } from './processes/children.js';

export interface BenchContext {
  readonly options: Options;
  readonly children: Children;
  /** This run's temporary directory, which is removed when the run finishes. */
  readonly scratch: string;
  /** The repository's root directory. */
  readonly root: string;
  /** The path of the quorate.js to measure. */
  readonly program: string;
  /** The path of the Go load generator for etcd and for unary gRPC calls to Quorate, or null if it isn't available. */
  readonly etcdload: string | null;
  /** Whether the program has listeners that redirect as Redis Cluster does. */
  readonly hasMoved: boolean;
  /** Arguments for Node.js itself, such as profiler flags. */
  readonly nodeArgs: readonly string[];
  /** A command that the servers of Quorate, Redis and etcd are run under, such as strace. */
  readonly tracer?: readonly string[];
  /** Each row's last rate, if the servers stay up between rounds. A row with a known rate skips its warm-up. */
  readonly lastRates?: Map<string, number>;
}

/** A running system under test. */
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

export function print(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** Parses an option's value as a number. Throws `UsageError` if it is out of range. */
export function numberOption(name: string, text: string, min: number, max: number): number {
  const value = Number(text);
  if (value >= min && value <= max) return value;
  throw new UsageError(`--${name}: expected a number from ${min} to ${max}, got "${text}"`);
}

/** Calls `use` with an empty directory, which is removed afterwards. */
export async function inDirectory<T>(
  context: BenchContext,
  use: (directory: string) => Promise<T>,
): Promise<T> {
  mkdirSync(context.scratch, { recursive: true });
  const directory = mkdtempSync(path.join(context.scratch, 'turn-'));
  try {
    return await use(directory);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

export function loopbackAddresses(ports: readonly number[]): string[] {
  return ports.map((port) => `127.0.0.1:${port}`);
}
