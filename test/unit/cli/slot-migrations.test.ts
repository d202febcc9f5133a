/** The flags of `quorate shard split`, `merge` and `move-slots`, and a split into several parts that ends early. */
import { expect, it } from 'vitest';

import type { SlotMigrationInfo, PlanInfo } from '../../../src/foundation/ports/index.js';
import { FakeCluster, makePlan } from '../../support/clients/cluster-replies.js';
import { runCommand } from '../../support/clients/command-line.js';

const SLOT_MIGRATION: SlotMigrationInfo = {
  ...{ phase: 'cleaning', source: 1, target: 2, firstSlot: 200, lastSlot: 299, nodes: [1, 2, 3] },
  ...{
    isCommitted: true,
    isForced: false,
    movedSlotCount: 0,
    attempts: 1,
    note: '',
    pausedMs: 12,
    stalledMs: 0,
  },
  ...{ totalKeys: 5, totalBytes: 2048, sentKeys: 5, sentBytes: 2048 },
};
const DONE: PlanInfo = makePlan(7, {
  kind: 'split',
  state: 'done',
  node: 0,
  moves: [],
  slotMigration: SLOT_MIGRATION,
});
const LATER = [{ ...SLOT_MIGRATION, target: 0, firstSlot: 100, lastSlot: 199 }];

function replying(...replies: object[]): FakeCluster {
  return new FakeCluster(({ method }) =>
    method === 'status' ? { clusterId: 'c1' } : (replies.shift() ?? {}),
  );
}

it.each([
  ['split 1', { action: 'split', group: 1, at: 0, parts: 0, nodes: [], force: false }],
  [
    'split 1 --at 9 --nodes 3,1 --force',
    { action: 'split', group: 1, at: 9, parts: 0, nodes: [3, 1], force: true },
  ],
  ['merge 4 2', { action: 'merge', group: 4, source: 2, force: false }],
  ['move-slots 0-9 --to 2', { action: 'moveSlots', firstSlot: 0, lastSlot: 9, to: 2, force: false }],
  ['move-slots 7 --to 2', { action: 'moveSlots', firstSlot: 7, lastSlot: 7, to: 2, force: false }],
])('shard %s', async (words, request) => {
  const cluster = replying({ plan: DONE, problems: [] });
  expect(await runCommand(['shard', ...words.split(' ')], cluster)).toMatchObject({
    code: 0,
    out: 'plan 7 (split): done, moved slots 200-299 from shard 1 to shard 2, with a pause of 12 ms\n',
  });
  expect(cluster.planRequests).toEqual([{ ...request, dryRun: false, forwarded: false }]);
});

it.each([
  'split 1 --at 0',
  'split 1 --at 5 --into 3',
  'split 1 --into 3 --no-wait',
  'move-slots 9-5 --to 2',
  'move-slots 0-16384 --to 2',
  'move-slots x --to 2',
])('shard %s is a usage error', async (words) => {
  const cluster = replying();
  expect([(await runCommand(['shard', ...words.split(' ')], cluster)).code, cluster.planRequests]).toEqual([
    2,
    [],
  ]);
});

it('a dry run shows every part, and fails if the cluster would reject', async () => {
  const plan = { ...DONE, id: 0, slotMigration: { ...SLOT_MIGRATION, target: 0 } };
  const cluster = replying({
    plan,
    problems: [],
    later: LATER,
    rejections: ['node 3 has too little memory'],
  });
  expect(await runCommand(['shard', 'split', '1', '--into', '3', '--dry-run'], cluster)).toMatchObject({
    code: 3,
    out:
      'split: would move slots 200-299 from shard 1 to a new shard on nodes 1, 2, 3: about 5 keys (2.0 KiB)\n' +
      'split: would move slots 100-199 from shard 1 to a new shard on nodes 1, 2, 3: about 5 keys (2.0 KiB)\n' +
      'would be rejected: node 3 has too little memory\n',
  });
});

it('a three-way split stops after an aborted plan, and reports its progress after a rejection', async () => {
  const words = ['shard', 'split', '1', '--into', '3'];
  const aborted = replying({ plan: { ...DONE, state: 'aborted' }, problems: [], later: LATER });
  expect([(await runCommand(words, aborted)).code, aborted.planRequests.length]).toEqual([1, 1]);

  const rejecting = replying({ plan: DONE, problems: [], later: LATER }, { code: 'REJECTED', message: 'no' });
  const { code, err } = await runCommand(words, rejecting);
  expect([code, err]).toEqual([3, expect.stringContaining('no; 1 of 2 splits finished')]);
  expect(rejecting.planRequests[1]).toMatchObject({ at: 100, parts: 0 });
});
