/** The table and the targets of the `zones` suite. */
import { expect, it } from 'vitest';

import type { BenchContext } from '../../../scripts/bench/bench-context.js';
import { checkMeasuredTargets } from '../../../scripts/bench/results/targets.js';
import { zoneFigures, zonesTable } from '../../../scripts/bench/results/zone-figures.js';
import { run } from '../../../scripts/bench/suites/zones.js';

it('derives the round trips from the latency that the delay adds', () => {
  const text = zonesTable({
    'lease.read.follower.near-ms': 0.12,
    'lease.read.follower.far-ms': 0.1,
    'lease.read.follower.bytes': 0.4,
    'quorum.write.follower.near-ms': 15,
    'quorum.write.follower.far-ms': 59,
    'quorum.write.follower.bytes': 3400.2,
  });
  expect(text).toContain('| read | `lease` | follower | 0 | 0 | 0.12 | 0.10 |');
  expect(text).toContain('| write | `quorum` | follower | 2 | 3,400 | 15.00 | 59.00 |');
});

it('checks the median round against the targets', () => {
  const round = (read: number, write: number) => ({
    'lease.lone-read/redis': read,
    'lease.lone-write/quorum': write,
  });
  const verdicts = checkMeasuredTargets(zoneFigures([round(2, 1), round(9, 1.3), round(2.4, 1.4)]));
  expect(verdicts.map(({ measured, state }) => [measured, state])).toEqual([
    [2.4, 'reached'],
    [1.3, 'missed'],
  ]);
});

it('publishes only a full run', async () => {
  await expect(run({} as BenchContext, ['--docs', '--rounds', '1'])).rejects.toThrow('--docs');
});
