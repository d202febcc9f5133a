/** Finds and stops nodes of a local cluster that the user restarted by hand, which are not children of `quorate dev`. */
import { readdirSync, readFileSync, readlinkSync, realpathSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { STOP_MS_MAX } from './children.js';

const POLL_MS = 50;

/** The pids of this user's servers with one of these data directories, without their child processes. */
export function findServers(folders: readonly string[]): number[] {
  if (folders.length === 0) return [];
  const wanted = new Set(folders.map(realPath));
  const pids = readdirSync('/proc').filter((name) => /^\d+$/.test(name));
  const servers = pids.map(Number).flatMap((pid) => {
    const server = readServer(pid);
    return server !== null && wanted.has(server.folder) ? [{ pid, ...server }] : [];
  });
  return servers.filter(({ parent }) => !servers.some(({ pid }) => pid === parent)).map(({ pid }) => pid);
}

/** Shuts them down gracefully, and kills those that take too long. */
export async function stopServers(folders: readonly string[]): Promise<void> {
  const endMs = performance.now() + STOP_MS_MAX;
  signalServers(folders, 'SIGTERM');
  while (findServers(folders).length > 0) {
    if (performance.now() > endMs) return signalServers(folders, 'SIGKILL');
    await sleep(POLL_MS);
  }
}

export function signalServers(folders: readonly string[], signal: NodeJS.Signals): void {
  for (const pid of findServers(folders)) {
    try {
      process.kill(pid, signal);
    } catch {
      // It has just exited.
    }
  }
}

function readServer(pid: number): { readonly folder: string; readonly parent: number } | null {
  try {
    const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').replace('\0--data=', '\0--data\0').split('\0');
    const at = words.indexOf('--data');
    if (at < 0 || !words.slice(0, at).includes('server')) return null;
    const folder = realPath(path.resolve(readlinkSync(`/proc/${pid}/cwd`), words[at + 1] ?? ''));
    const parent = /^PPid:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1];
    return { folder, parent: Number(parent) };
  } catch {
    return null; // it has exited, or belongs to another user
  }
}

function realPath(folder: string): string {
  try {
    return realpathSync(folder);
  } catch {
    return path.resolve(folder); // a node in memory creates no directory
  }
}
