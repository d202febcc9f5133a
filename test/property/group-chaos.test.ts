/**
 * Goal: a group's replies are linearizable and follow each connection's order, and a quiesced group wakes when it must.
 * Method: real hosts and replicas under the random schedules of group-chaos.ts. A failure reports its seed.
 */
import { expect, test } from 'vitest';
import { GroupChaos, type GroupProfile } from '../support/loop/group-chaos.js';
import { seedsToPlay } from '../support/runner/run-length.js';

const SEEDS = Number(process.env['GROUP_SEEDS'] ?? seedsToPlay(12));

function play(
  profile: GroupProfile,
): Record<'cuts' | 'transfers' | 'sleeps' | 'gone' | 'acknowledged', number> {
  const total = { cuts: 0, transfers: 0, sleeps: 0, gone: 0, acknowledged: 0 };
  for (let seed = 1; seed <= SEEDS; seed++) {
    const chaos = new GroupChaos(seed, profile);
    try {
      chaos.run();
    } catch (error) {
      throw new Error(`seed ${seed} (${profile}): ${String(error)}`, { cause: error });
    }
    for (const key of ['cuts', 'transfers', 'sleeps', 'gone'] as const) total[key] += chaos.counts[key];
    total.acknowledged += chaos.history.acknowledged;
  }
  return total;
}

test('replies are correct when leaders are partitioned with writes in flight', () => {
  const total = play('conflicts');
  expect(total.cuts).toBeGreaterThan(SEEDS);
  expect(total.acknowledged).toBeGreaterThan(100 * SEEDS);
});

test('a key that expired under one leader stays expired, regardless of the clock of the next leader', () => {
  const total = play('expiry');
  expect(total.transfers).toBeGreaterThan(SEEDS);
  expect(total.gone).toBeGreaterThan(10 * SEEDS);
});

test('a key stays expired when its leader hands over right after a read has seen it expire', () => {
  expect(play('handover').gone).toBeGreaterThan(10 * SEEDS);
});

test('a follower with a slow disk answers a read only once it has applied the writes before it', () => {
  expect(play('lag').acknowledged).toBeGreaterThanOrEqual(2 * SEEDS);
});

test('a quiesced group elects a new leader when its leader dies, and catches up returning replicas', () => {
  expect(play('sleep').sleeps).toBeGreaterThanOrEqual(4 * SEEDS);
});
