/** Throttling is read from whichever of the process's cgroups has a CPU quota. */
import { expect, it } from 'vitest';
import { readCpuThrottling, throttlingBetween } from '../../../src/adapters/platform/resources.js';
import { USUAL_MOUNTS } from '../../support/cgroup-mounts.js';

function readAt(seconds: number, quotas: Record<string, string>): ReturnType<typeof readCpuThrottling> {
  const stat = (throttled: number): string =>
    `nr_periods ${10 * seconds}\nnr_throttled ${throttled * seconds}`;
  const files: Record<string, string> = {
    ...USUAL_MOUNTS,
    '/proc/self/cgroup': '0::/pod/node\n1:cpu,cpuacct:/',
    '/sys/fs/cgroup/pod/node/cpu.stat': stat(1),
    '/sys/fs/cgroup/pod/cpu.stat': stat(4),
    '/sys/fs/cgroup/cpu/cpu.stat': stat(2),
    '/sys/fs/cgroup/cpu/cpu.cfs_period_us': '100000',
    ...quotas,
  };
  return readCpuThrottling((file) => files[file] ?? '');
}

const [OWN, POD] = ['/sys/fs/cgroup/pod/node/cpu.max', '/sys/fs/cgroup/pod/cpu.max'];

it.each([
  [{ [OWN]: 'max 100000' }, 0, 0],
  [{ [OWN]: '50000 100000' }, 100, 10],
  [{ [OWN]: '50000 100000', [POD]: '50000 100000' }, 100, 40],
  [{ '/sys/fs/cgroup/cpu/cpu.cfs_quota_us': '25000' }, 100, 20],
])(
  'with the quotas %j, there are %d periods, of which %d are throttled',
  (quotas, periods, throttledPeriods) => {
    expect(throttlingBetween(readAt(10, quotas), readAt(20, quotas))).toEqual({ periods, throttledPeriods });
  },
);

it('periods from before a quota was set are not counted', () => {
  const after = readAt(20, { [OWN]: '50000 100000' });
  expect(throttlingBetween(readAt(10, {}), after)).toEqual({ periods: 0, throttledPeriods: 0 });
});
