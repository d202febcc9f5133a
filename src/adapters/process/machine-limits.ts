/** How much memory and how many cores the process can use: those of the machine, or the limits of its control groups. */
import { readFileSync } from 'node:fs';
import { availableParallelism, totalmem } from 'node:os';
import { posix } from 'node:path';

const ROOT = '/sys/fs/cgroup';

/** Returns an empty text for a file that can't be read. */
export type ReadText = (file: string) => string;

export function machineMemoryBytes(read: ReadText = readText): number {
  const limits = groupsOf('memory', read).map((group) =>
    Number(read(`${group}/memory.max`) || read(`${group}/memory.limit_in_bytes`)),
  );
  return lowest([totalmem(), process.constrainedMemory(), ...limits]);
}

/** May be a fraction. Node.js 20 knows which cores the process may run on, but not its quota of time. */
export function machineCores(read: ReadText = readText, cores = availableParallelism()): number {
  const quotas = groupsOf('cpu', read).map((group) => {
    const text =
      read(`${group}/cpu.max`) ||
      `${read(`${group}/cpu.cfs_quota_us`)} ${read(`${group}/cpu.cfs_period_us`)}`;
    const [quota, period] = text.split(' ');
    return Number(quota) / Number(period);
  });
  return lowest([cores, ...quotas]);
}

/** The folders of the process's control group and of all above it, in both versions of cgroups(7). A limit in any of them counts. */
function groupsOf(controller: string, read: ReadText): string[] {
  return read('/proc/self/cgroup')
    .split('\n')
    .flatMap((line) => {
      const [, controllers, path] = /^\d+:([^:]*):(\/.*)$/.exec(line) ?? [];
      if (controllers === undefined || path === undefined) return [];
      if (controllers !== '' && !controllers.split(',').includes(controller)) return [];
      const paths = [path];
      for (let above = path; above !== '/';) paths.push((above = posix.dirname(above)));
      return paths.map((one) => posix.join(ROOT, controllers === '' ? '' : controller, one, '.'));
    });
}

/** Anything but a positive number means that there is no limit. */
function lowest(limits: readonly number[]): number {
  return Math.min(...limits.filter((limit) => limit > 0));
}

function readText(file: string): string {
  try {
    return readFileSync(file, 'utf8').trim();
  } catch {
    return '';
  }
}
