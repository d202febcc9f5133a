/** The samples of a CPU profile, divided among the stages of a command. */
import { expect, it } from 'vitest';

import type { CpuProfile } from '../../../scripts/bench/profile/cpu-profile.js';
import { describeCosts, sharesOfStages } from '../../../scripts/bench/profile/stages.js';

const frame = (
  id: number,
  name: string,
  file: string,
  ...children: number[]
): CpuProfile['nodes'][number] => ({
  id,
  callFrame: { functionName: name, url: file === '' ? '' : `file:///x/dist/src/${file}.js`, lineNumber: 0 },
  children,
});

const PROFILE: CpuProfile = {
  nodes: [
    frame(1, '(root)', '', 2, 3, 7),
    frame(2, '(idle)', ''),
    frame(3, 'append', 'replication/storage/log/log-store', 4, 5),
    frame(4, 'bytes', 'foundation/base/bytes'),
    frame(5, 'apply', 'shard/kv/kv', 6),
    frame(6, 'bytes', 'foundation/base/bytes'),
    frame(7, 'write', 'replication/storage/checkpoints/checkpoint-writer', 8),
    frame(8, 'next', 'shard/store/table/frozen-table'),
  ],
  startTime: 0,
  samples: [2, 4, 6, 6, 8, 2],
  timeDeltas: [0, 100, 100, 100, 100, 100],
};

it("a helper counts toward its caller's stage, checkpoint work toward the checkpoint, and idle time toward none", () => {
  expect(sharesOfStages([PROFILE], 0, Infinity)).toMatchObject({
    log: 0.25,
    apply: 0.5,
    checkpoint: 0.25,
    other: 0,
  });
  expect(sharesOfStages([PROFILE], 200, 400)).toMatchObject({ log: 0, apply: 1 });
});

it('the table has microseconds for one command', () => {
  const shares = sharesOfStages([PROFILE], 0, Infinity);
  const table = describeCosts([
    { name: 'SET', commands: 1e5, mainThreadSeconds: 4, otherThreadSeconds: 1, shares },
  ]);
  expect(table).toMatch(/apply +\| 20\.0/);
  expect(table).toMatch(/all +\| 50\.0/);
});
