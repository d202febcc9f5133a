import { describe, expect, test } from 'vitest';
import { CLOCK_OFFSET_MAX_MS, ClockOffsets } from '../../../src/host/clocks.js';

const WALL = 1_000_000;

/** Peers 2, 3, … whose wall clocks are ahead by the given offsets, sampled at monotonic time 0. */
function heard(...offsets: number[]): ClockOffsets {
  const clocks = new ClockOffsets();
  for (const [i, offset] of offsets.entries()) clocks.note(i + 2, WALL + offset, 0);
  return clocks;
}

test('fewer than three clocks decide nothing', () => {
  expect(heard().medianMs(WALL, 0)).toBeNull();
  const two = heard(-9999);
  expect(two.medianMs(WALL, 0)).toBeNull();
  expect(two.trustedWallMs(WALL, 0)).toBe(WALL);
  expect(two.isWrong(WALL, 0)).toBe(false);
});

test('the local clock counts in the median', () => {
  expect(heard(100, 300).medianMs(WALL, 0)).toBe(100);
  expect(heard(-100, 300).medianMs(WALL, 0)).toBe(0);
});

test('with an even number of clocks, the median is the middle clock that is closer to the local one', () => {
  expect(heard(100, 200, 300).medianMs(WALL, 0)).toBe(100);
  expect(heard(-100, -200, -300).medianMs(WALL, 0)).toBe(-100);
  expect(heard(-100, 0, 3_600_000).medianMs(WALL, 0)).toBe(0);
  expect(heard(3, 3_600_000, 3_600_000).clusterWallMs(WALL, 0)).toBe(WALL);
});

test('only a peer’s latest sample counts', () => {
  const clocks = heard(1000, 1000);
  clocks.note(2, WALL + 10, 10);
  clocks.note(3, WALL + 10, 10);
  expect(clocks.medianMs(WALL + 10, 10)).toBe(0);
  expect(clocks.rows(WALL + 10, 10)).toEqual([
    { node: 2, offsetMs: 0 },
    { node: 3, offsetMs: 0 },
  ]);
});

test('E106 a clock far ahead of the median is held back to it', () => {
  const tenYearsMs = 315_000_000_000;
  const clocks = heard(-tenYearsMs, -tenYearsMs);
  expect(clocks.trustedWallMs(WALL, 0)).toBe(WALL - tenYearsMs);
  expect(clocks.isWrong(WALL, 0)).toBe(true);
});

test('E106 a jump of the local clock is detected immediately, before any new peer sample', () => {
  const clocks = heard(3, -3);
  expect(clocks.isWrong(WALL + 20, 20)).toBe(false);
  expect(clocks.trustedWallMs(WALL + 3_600_020, 20)).toBe(WALL + 23);
  expect(clocks.isWrong(WALL + 3_600_020, 20)).toBe(true);
});

test('the local clock is trusted at the limit, but not beyond it', () => {
  expect(heard(-CLOCK_OFFSET_MAX_MS, -CLOCK_OFFSET_MAX_MS).isWrong(WALL, 0)).toBe(false);
  expect(heard(-CLOCK_OFFSET_MAX_MS, -CLOCK_OFFSET_MAX_MS).trustedWallMs(WALL, 0)).toBe(WALL);
  const beyond = heard(-CLOCK_OFFSET_MAX_MS - 1, -CLOCK_OFFSET_MAX_MS - 1);
  expect(beyond.isWrong(WALL, 0)).toBe(true);
  expect(beyond.trustedWallMs(WALL, 0)).toBe(WALL - CLOCK_OFFSET_MAX_MS - 1);
});

test('a clock far behind keeps its own time, and does not campaign', () => {
  const behind = heard(9000, 9000);
  expect(behind.trustedWallMs(WALL, 0)).toBe(WALL);
  expect(behind.isWrong(WALL, 0)).toBe(true);
});

test('one wildly wrong clock among three changes nothing', () => {
  const clocks = heard(315_000_000_000, 3);
  expect(clocks.isWrong(WALL, 0)).toBe(false);
  expect(clocks.trustedWallMs(WALL, 0)).toBe(WALL);
});

test('a peer that has been silent for ten seconds has no influence on who leads', () => {
  const clocks = heard(5000, 5000);
  expect(clocks.isWrong(WALL + 9999, 9999)).toBe(true);
  expect(clocks.isWrong(WALL + 10_000, 10_000)).toBe(false);
  expect(clocks.medianMs(WALL + 10_000, 10_000)).toBeNull();
});

describe('long after a peer fell silent', () => {
  const DAY = 86_400_000;
  const HOUR = 3_600_000;

  test('E106 its clock still breaks the tie between two reachable clocks', () => {
    const clocks = heard(0, 0);
    clocks.note(3, WALL + DAY, DAY);
    expect(clocks.trustedWallMs(WALL + DAY + HOUR, DAY)).toBe(WALL + DAY);
    expect(clocks.clusterWallMs(WALL + DAY - HOUR, DAY)).toBe(WALL + DAY);
    // Both clocks jumped.
    clocks.note(3, WALL + DAY + HOUR, DAY);
    expect(clocks.trustedWallMs(WALL + DAY + HOUR, DAY)).toBe(WALL + DAY + HOUR);
  });

  test('its clock keeps no node from leading, since the clocks on both sides of it would count as wrong', () => {
    const clocks = heard(600, 1200);
    clocks.note(3, WALL + DAY + 1200, DAY);
    expect(clocks.isWrong(WALL + DAY, DAY)).toBe(false);
    expect(clocks.isPeerClockWrong(3, WALL + DAY, DAY)).toBe(false);
  });

  test('only the most recently silent peer counts, and none does if no other clock is reachable', () => {
    const clocks = heard(-HOUR, 0, 0);
    clocks.note(3, WALL + 1000, 1000);
    clocks.note(4, WALL + DAY - HOUR, DAY);
    expect(clocks.trustedWallMs(WALL + DAY, DAY)).toBe(WALL + DAY);
    expect(clocks.trustedWallMs(WALL + 2 * DAY + HOUR, 2 * DAY)).toBe(WALL + 2 * DAY + HOUR);
  });

  test('it counts with its new clock once it is back', () => {
    const clocks = heard(0, 0);
    clocks.note(3, WALL + DAY - HOUR, DAY);
    expect(clocks.trustedWallMs(WALL + DAY, DAY)).toBe(WALL + DAY);
    clocks.note(2, WALL + DAY - HOUR, DAY);
    expect(clocks.trustedWallMs(WALL + DAY, DAY)).toBe(WALL + DAY - HOUR);
  });
});

describe('after a jump of all clocks', () => {
  const HOUR = 3_600_000;

  test('E106 clocks last sampled before the jump do not count if the others agree', () => {
    const clocks = heard(HOUR, HOUR, HOUR, HOUR);
    expect(clocks.clusterWallMs(WALL, 10)).toBe(WALL + HOUR + 10);
    clocks.onJump(10);
    clocks.note(2, WALL + 20, 20);
    expect(clocks.clusterWallMs(WALL + 20, 20)).toBe(WALL + 20);
    expect(clocks.isWrong(WALL + 20, 20)).toBe(false);
  });

  test('they count while no other clock was sampled or another one disagrees, since only the local clock may have jumped', () => {
    const clocks = heard(0, 0, 0, 0);
    clocks.onJump(10);
    expect(clocks.trustedWallMs(WALL + HOUR, 20)).toBe(WALL + 20);
    clocks.note(2, WALL + 30, 30);
    expect(clocks.trustedWallMs(WALL + HOUR, 30)).toBe(WALL + 30);
  });
});
