/** Limits are found wherever the cgroups are mounted, and whichever part of them a container sees. */
import { expect, it } from 'vitest';

import { cgroupsOf } from '../../../src/adapters/platform/cgroups.js';
import {
  idleCoresBetween,
  limitingMemoryGroup,
  machineMemoryBytes,
  readCpuTimes,
} from '../../../src/adapters/platform/resources.js';
import { cgroupMount } from '../../support/cgroup-mounts.js';

const reader =
  (own: string, mounts: string, files: Record<string, string> = {}) =>
  (file: string): string =>
    ({ '/proc/self/cgroup': own, '/proc/self/mountinfo': mounts, ...files })[file] ?? '';

it.each([
  [
    'another directory',
    '0::/a:b/c',
    cgroupMount('/my\\040groups'),
    ['/my groups/a:b/c', '/my groups/a:b', '/my groups'],
  ],
  ['joined controllers', '3:cpu,cpuacct:/a\n2:cpuset:/b', cgroupMount('/g', 'cpuacct,cpu'), ['/g/a', '/g']],
  ['a service in a container', '3:cpu:/docker/1/q', cgroupMount('/g', 'cpu', '/docker/1'), ['/g/q', '/g']],
  ['a name with a backslash', '0::/a\\x2db/q', cgroupMount('/g', undefined, '/a\\134x2db'), ['/g/q', '/g']],
  ["another container's mount", '0::/docker/12', cgroupMount('/g', undefined, '/docker/1'), []],
  ['a cgroup outside the namespace', '0::/../other', cgroupMount('/g'), []],
  ['a mount from outside the namespace', '0::/q', cgroupMount('/g', undefined, '/../..'), ['/g']],
  ['a hidden mount', '0::/a/b', cgroupMount('/g') + cgroupMount('/g', undefined, '/a/b'), ['/g']],
  ['two mounts', '0::/a', cgroupMount('/own', undefined, '/a') + cgroupMount('/all'), ['/all/a', '/all']],
  ['no mount', '0::/a', '', []],
])('with %s, the right directories are read', (_, own, mounts, directories) => {
  expect(cgroupsOf('cpu', reader(own, mounts)).map(({ directory }) => directory)).toEqual(directories);
});

it("in cgroups v1, the limit of an ancestor that a container can't see applies", () => {
  const stat = 'hierarchical_memory_limit 2097152\nhierarchical_memsw_limit 4096';
  const read = reader('4:memory:/task/container/q', cgroupMount('/g', 'memory', '/task/container'), {
    '/g/memory.limit_in_bytes': '9223372036854771712',
    '/g/memory.stat': stat,
    '/g/q/memory.stat': stat,
  });
  expect([machineMemoryBytes(read), limitingMemoryGroup(read)]).toEqual([2_097_152, '/g']);
});

it.each([
  ['/a', 0.5],
  ['/', 0],
])(
  "if cpuacct is mounted separately and has the process in %s, %d of a quota's cores are idle",
  (path, cores) => {
    const timesAt = (seconds: number) =>
      readCpuTimes(
        reader(`2:cpuacct:${path}\n1:cpu:/a`, cgroupMount('/cpu', 'cpu') + cgroupMount('/acct', 'cpuacct'), {
          '/proc/stat': `cpu0 9 9 9 ${800 * seconds} 0`,
          '/cpu/a/cpu.cfs_quota_us': '200000',
          '/cpu/a/cpu.cfs_period_us': '100000',
          '/acct/a/cpuacct.usage': String(1.5e9 * seconds),
        }),
      );
    expect(idleCoresBetween(timesAt(10), timesAt(40), 30)).toBe(cores);
  },
);

it("a cgroup's usage is compared with its own, also after another has lost its quota", () => {
  const quota = (group: string, usedSeconds: number) => ({ group, cores: 2, usedSeconds });
  const before = { idleSeconds: 0, quotas: [quota('/pod/node', 10), quota('/pod', 100)] };
  expect(idleCoresBetween(before, { idleSeconds: 80, quotas: [quota('/pod', 115)] }, 10)).toBe(0.5);
});
