/** For the runs that mount file systems or create networks, and that are skipped where they can't. They need Linux and root. */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, openSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { SKIPPED_EXIT_CODE } from '../../../scripts/run-child.mjs';

const DIRECTORY_VARIABLE = 'QUORATE_TEST_NAMESPACES';
const UNSHARE = ['unshare', '--mount', '--net', '--pid', '--fork', '--kill-child', '--mount-proc'];
/** Unlike Node.js, a shell that is process 1 reaps orphans. */
const INIT = ['sh', '-ec', 'ip link set dev lo up; "$@"; exit', 'sh'];
/** Runs a command in the machine's network, for downloads. Process 1 keeps that namespace open. */
export const IN_OUTER_NETWORK = ['nsenter', '--net=/proc/1/fd/3'];

/** Says why the run is skipped, and returns its exit code. */
export function skip(needs: string): number {
  console.log(`SKIPPED: this run needs ${needs}`);
  return SKIPPED_EXIT_CODE;
}

export function missingPrograms(programs: readonly string[]): string[] {
  return programs.filter((program) => spawnSync('sh', ['-c', 'command -v "$0"', program]).status !== 0);
}

/** Runs a short command. If it fails, the error includes what it printed. */
export function execute(program: string, ...words: string[]): string {
  return execFileSync(program, words, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] }).trim();
}

/**
 * Starts this program again in its own mount, network and process namespaces, where it calls `run` with a temporary directory.
 * However the run ends, the kernel then kills its processes, and releases its mounts, loop devices and firewall rules.
 */
export async function inNamespaces(run: (directory: string) => Promise<number>): Promise<number> {
  const inherited = process.env[DIRECTORY_VARIABLE];
  if (inherited !== undefined && process.ppid === 1) return run(inherited);

  const missing = missingPrograms(['setpriv', 'unshare', 'nsenter', 'mount', 'ip']);
  if (missing.length > 0) return skip(`Linux, with ${missing.join(', ')}`);
  const words = ['--pdeathsig', 'KILL', ...UNSHARE, ...INIT];
  const { status, stderr } = spawnSync('setpriv', [...words, 'true'], { encoding: 'utf8' });
  if (status !== 0) return skip(`root, and permission to create namespaces (${stderr.trim()})`);

  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-namespaces-'));
  const program = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  const child = spawn('setpriv', [...words, ...program], {
    env: { ...process.env, [DIRECTORY_VARIABLE]: directory },
    stdio: ['ignore', 'inherit', 'inherit', openSync('/proc/self/ns/net', 'r')],
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => child.kill('SIGKILL'));
  const [code] = (await once(child, 'exit')) as [number | null];
  rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  return code ?? 130;
}
