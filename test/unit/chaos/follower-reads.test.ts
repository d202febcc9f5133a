/** A run must show that followers answered reads in its mode. */
import { expect, test } from 'vitest';

import { FollowerReads } from '../../../chaos/follower-reads.js';
import { checkFollowerReads } from '../../../chaos/verdict/check-follower-reads.js';

const page = (byReadIndex: number, byLease: number): string =>
  `quorate_follower_reads_total{kind="lease"} ${byLease}\nquorate_follower_reads_total{kind="read_index"} ${byReadIndex}\n`;

test('the counts survive restarts and nodes that do not respond', async () => {
  let pids = [11, 12];
  let pages: (string | null)[] = [page(1, 10), page(2, 20)];
  const reads = new FollowerReads({
    pids: () => pids,
    pageOf: (place) => Promise.resolve(pages[place - 1] ?? null),
  });
  await reads.sample();
  pages = [page(3, 30), null];
  await reads.sample();
  [pids, pages] = [
    [13, 0],
    [page(4, 40), null],
  ];
  await reads.sample();
  expect(reads.counts).toEqual([
    { byReadIndex: 7, byLease: 70 },
    { byReadIndex: 2, byLease: 20 },
  ]);
});

test.each([
  ['quorum', 60, 0, []],
  ['lease', 0, 60, []],
  ['quorum', 59, 0, [expect.stringContaining('only 59 reads by read index')]],
  ['lease', 5000, 59, [expect.stringContaining('only 59 reads under a lease')]],
  ['quorum', 60, 1, [expect.stringContaining('leases were off')]],
] as const)(
  'a minute in %s mode, with %i reads by index and %i by lease',
  (mode, byReadIndex, byLease, problems) => {
    const check = checkFollowerReads([{ byReadIndex, byLease }], mode, 60_000);
    expect(check.problems).toEqual(problems);
    expect(check.kind).not.toBe('speed');
  },
);
