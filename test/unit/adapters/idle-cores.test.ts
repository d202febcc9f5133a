/** Idle cores are counted only if the process may use them. */
import { expect, it } from 'vitest';
import { idleCoresBetween, readCpuTimes } from '../../../src/adapters/platform/resources.js';
import { USUAL_MOUNTS } from '../../support/cgroup-mounts.js';

/** The files of a machine with eight cores, of which the first two are busy. The cgroup uses 1.5 cores. */
function filesAt(seconds: number): Record<string, string> {
  const cores = Array.from({ length: 8 }, (_, i) => `cpu${i} 9 9 9 ${i < 2 ? 0 : 100 * seconds} 0 0`);
  return {
    '/proc/stat': [`cpu  9 9 9 ${600 * seconds} 0 0`, ...cores].join('\n'),
    ...USUAL_MOUNTS,
    '/proc/self/cgroup': '0::/pod/node\n1:cpu,cpuacct:/',
    '/sys/fs/cgroup/pod/cpu.stat': `usage_usec ${1.5e6 * seconds}`,
    '/sys/fs/cgroup/cpu/cpuacct.usage': `${1.5e9 * seconds}`,
    '/sys/fs/cgroup/cpu/cpu.cfs_period_us': '100000',
  };
}

it.each([
  ['/sys/fs/cgroup/pod/cpu.max', 'max 100000', 6],
  ['/sys/fs/cgroup/pod/cpu.max', '200000 100000', 0.5],
  ['/sys/fs/cgroup/cpu/cpu.cfs_quota_us', '400000', 2.5],
  ['/proc/self/status', 'Cpus_allowed_list:\t0-2,7', 2],
  ['/proc/stat', '', 0],
])('if %s is "%s", %d cores are idle', (name, text, cores) => {
  const timesAt = (seconds: number) =>
    readCpuTimes((file) => (file === name ? text : (filesAt(seconds)[file] ?? '')));
  expect(idleCoresBetween(timesAt(10), timesAt(40), 30)).toBe(cores);
});
