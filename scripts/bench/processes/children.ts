/**
 * Tracks the benchmark's child processes by pid, so that `stopAll` leaves none behind however the run exits. If
 * `setpriv` is installed, the kernel also kills them when this process is killed.
 */
import { spawn, spawnSync } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { parseProcStat } from './parse-output.js';

const STOP_MS_MAX = 10_000;
const OUTPUT_CHARS_MAX = 1_000_000;

export interface RunResult {
  readonly out: string;
  /** The process's total user and system CPU time. */
  readonly cpuSeconds: number;
}

export class Child {
  hasExited = false;
  code: number | null = null;
  readonly ended: Promise<void>;

  constructor(
    readonly name: string,
    readonly process: ChildProcess,
  ) {
    this.ended = new Promise((resolve) => {
      const finish = (code: number | null): void => {
        this.hasExited = true;
        this.code = code;
        resolve();
      };
      process.once('exit', finish);
      process.once('error', () => finish(null));
    });
  }

  get pid(): number {
    return this.process.pid ?? 0;
  }

  /** Sends SIGTERM, followed by SIGKILL if the process doesn't exit in time. */
  async stop(): Promise<void> {
    if (this.hasExited) return;
    this.process.kill('SIGTERM');
    const timer = setTimeout(() => this.process.kill('SIGKILL'), STOP_MS_MAX);
    await this.ended;
    clearTimeout(timer);
  }
}

export class Children {
  private readonly alive = new Set<Child>();
  private closed = false;

  /** Starts a server, which runs until it is stopped. Its output goes to a file. */
  start(name: string, command: readonly string[], logFile: string, cwd: string): Child {
    const log = openSync(logFile, 'a');
    // A separate process group keeps Ctrl-C from reaching the child, so that we can shut it down gracefully.
    const child = this.spawn(name, command, { stdio: ['pipe', log, log], detached: true, cwd });
    closeSync(log);
    child.process.stdin?.on('error', () => undefined); // the process may have exited already
    return child;
  }

  /** Runs a load generator or tool to completion. Throws if it fails or takes longer than `timeoutMs`. */
  async run(
    name: string,
    command: readonly string[],
    timeoutMs: number,
    cwd: string,
    env = process.env,
  ): Promise<RunResult> {
    const cpuBefore = cpuOfEndedChildren();
    const child = this.spawn(name, command, { stdio: ['ignore', 'pipe', 'pipe'], detached: true, cwd, env });
    let out = '';
    let err = '';
    child.process.stdout?.on(
      'data',
      (bytes: Buffer) => (out = (out + bytes.toString()).slice(-OUTPUT_CHARS_MAX)),
    );
    child.process.stderr?.on(
      'data',
      (bytes: Buffer) => (err = (err + bytes.toString()).slice(-OUTPUT_CHARS_MAX)),
    );
    const closed = new Promise<void>((resolve) => {
      child.process.once('close', () => resolve());
      child.process.once('error', (error) => {
        err += error.message;
        resolve();
      });
    });
    let isLate = false;
    const timer = setTimeout(() => {
      isLate = true;
      child.process.kill('SIGKILL');
    }, timeoutMs);
    await closed;
    clearTimeout(timer);
    const output = (err.trim() || out.trim()).slice(-400);
    if (isLate) throw new Error(`${name} did not finish within ${Math.round(timeoutMs / 1000)} s: ${output}`);
    if (child.code !== 0) throw new Error(`${name} failed: ${output}`);
    return { out, cpuSeconds: cpuOfEndedChildren() - cpuBefore };
  }

  /** Stops all remaining processes. No process can be started afterward. */
  async stopAll(): Promise<void> {
    this.closed = true;
    await Promise.all([...this.alive].map((child) => child.stop()));
  }

  /** True once the run has finished or was interrupted. No more processes can be started. */
  get isClosed(): boolean {
    return this.closed;
  }

  /** Like `stopAll`, but kills the processes immediately. */
  killAll(): void {
    this.closed = true;
    for (const child of this.alive) child.process.kill('SIGKILL');
  }

  /** Starts a process whose output the caller handles. */
  spawn(name: string, command: readonly string[], options: Parameters<typeof spawn>[2]): Child {
    if (this.closed) throw new Error('the benchmark is shutting down');
    const [program = '', ...args] = [...DIE_WITH_PARENT, ...command];
    const child = new Child(name, spawn(program, args, options));
    this.alive.add(child);
    void child.ended.then(() => this.alive.delete(child));
    return child;
  }
}

export function hasTool(name: string, arg = '--version'): boolean {
  return spawnSync(name, [arg], { stdio: 'ignore', timeout: 5000 }).error === undefined;
}

/**
 * The Redis server and `redis-check-rdb` are the same binary, which acts according to its name. So Debian's
 * `redis-tools` is enough.
 */
export const REDIS_PROGRAM = 'redis-check-rdb';
export const REDIS_SERVER = ['bash', '-c', `exec -a redis-server ${REDIS_PROGRAM} "$@"`, 'bash'] as const;
export const VALKEY_PROGRAM = 'valkey-server';

const DIE_WITH_PARENT = hasTool('setpriv') ? ['setpriv', '--pdeathsig', 'KILL'] : [];

/**
 * The total CPU seconds of these processes, across all threads. Throws if a process has exited, because its time would
 * be missing.
 */
export function cpuSecondsOf(pids: readonly number[]): number {
  return pids.reduce((sum, pid) => sum + parseProcStat(readFileSync(`/proc/${pid}/stat`, 'utf8')).own, 0);
}

function cpuOfEndedChildren(): number {
  return parseProcStat(readFileSync('/proc/self/stat', 'utf8')).endedChildren;
}

/** Waits for an external condition, and names it in the error on timeout. */
export async function until(
  condition: () => boolean | Promise<boolean>,
  what: string,
  timeoutMs: number,
): Promise<void> {
  const endMs = performance.now() + timeoutMs;
  while (!(await condition())) {
    if (performance.now() > endMs)
      throw new Error(`timed out after ${timeoutMs / 1000} s waiting until ${what}`);
    await sleep(50);
  }
}
