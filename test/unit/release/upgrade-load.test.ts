/** The upgrade run's counters notice each kind of wrong result. */
import { expect, it } from 'vitest';

import { slotOfKey, SLOT_COUNT } from '../../../src/foundation/base/index.js';
import { Counter, Interrupted, keysAcrossShards } from '../../releases/upgrade/load.js';

async function play(...outcomes: (number[] | 'unknown' | 'rejected')[]): Promise<void> {
  const counter = new Counter(['a', 'b']);
  for (const outcome of outcomes) {
    if (Array.isArray(outcome)) await counter.advance(() => Promise.resolve(outcome));
    else {
      const error = new Interrupted(outcome, outcome === 'unknown');
      await expect(counter.advance(() => Promise.reject(error))).rejects.toBe(error);
    }
  }
}

it('a write with an unknown outcome may run at once, late or never', async () => {
  await expect(
    play('unknown', [2, 2], 'unknown', [3, 3], [5, 5], 'unknown', [6, 6]),
  ).resolves.toBeUndefined();
});

it('a lost, repeated or partial write fails, and so does a rejected write that ran', async () => {
  await expect(play([1, 1], [1, 1])).rejects.toThrow('a write was lost');
  await expect(play([1, 1], [3, 3])).rejects.toThrow('a write ran twice');
  await expect(play('unknown', [2, 1])).rejects.toThrow('a write was not atomic');
  await expect(play('rejected', [2, 2])).rejects.toThrow('a write ran twice');
});

it("a workload's keys are in four different shards", () => {
  const quarterOf = (key: string): number => Math.floor((4 * slotOfKey(Buffer.from(key))) / SLOT_COUNT);
  expect(keysAcrossShards('name').map(quarterOf)).toEqual([0, 1, 2, 3]);
});
