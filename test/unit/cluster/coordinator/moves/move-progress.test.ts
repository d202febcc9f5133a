import { expect, test } from 'vitest';

import { MoveProgress } from '../../../../../src/cluster/coordinator/moves/plan-driver.js';
import type { Move } from '../../../../../src/cluster/meta/index.js';
import type { CatchUp } from '../../../../../src/foundation/ports/index.js';

const MOVE = { add: [{ node: 4, replica: 9 }] } as unknown as Move;

function learner(sentBytes: number, totalBytes: number, entriesBehind: number): CatchUp {
  return { replica: 9, sentBytes, totalBytes, entriesBehind } as CatchUp;
}

test('the remaining time is estimated from the snapshot first, and then from the log', () => {
  const progress = new MoveProgress();
  progress.note([learner(0, 1000, 500)], MOVE, 1_000);
  expect(progress.leftMs).toBe(0);
  progress.note([learner(500, 1000, 500)], MOVE, 2_000);
  expect(progress.bytesPerSecond).toBeCloseTo(150);
  expect(progress.leftMs).toBe(3333);
  progress.note([learner(0, 0, 400)], MOVE, 3_000);
  progress.note([learner(0, 0, 300)], MOVE, 4_000);
  expect(progress.sentBytes).toBe(1000);
  // 0, 100 and 100 entries a second, smoothed.
  expect(progress.leftMs).toBe(5882);
});

test('a replica that falls further behind has no remaining time', () => {
  const progress = new MoveProgress();
  progress.note([learner(0, 0, 100)], MOVE, 1_000);
  progress.note([learner(0, 0, 200)], MOVE, 2_000);
  expect(progress.leftMs).toBe(0);
});

test('a learner that became a voter is not behind any more', () => {
  const progress = new MoveProgress();
  progress.note([learner(0, 0, 7)], MOVE, 1_000);
  expect(progress.entriesBehind).toBe(7);
  progress.note([], MOVE, 2_000);
  expect(progress.entriesBehind).toBe(0);
});

test('learners of other moves do not count', () => {
  const progress = new MoveProgress();
  progress.note([{ ...learner(5, 10, 7), replica: 8 }], MOVE, 1_000);
  expect(progress.entriesBehind).toBe(0);
});
