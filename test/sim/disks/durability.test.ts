/**
 * The durability campaigns (docs/internals/testing.md#durability-campaigns). CI runs a short version.
 * QUORATE_TEST_LENGTH=long runs them in full and prints their counts.
 */
import { expect, test } from 'vitest';
import { IS_LONG, seedsToPlay } from '../../support/runner/run-length.js';
import { Marks } from '../checks/marks.js';
import {
  DISK_WORKS,
  DurabilityWorld,
  PLACES,
  type DiskWork,
  type Place,
} from '../worlds/durability-world.js';

const CUTS = seedsToPlay(20, 400);
const FLIPS_PER_PLACE = seedsToPlay(6, 200);
const ROUNDS_PER_CLUSTER = 25;

type Counts = Record<string, number>;

function count(counts: Counts, what: string, by = 1): void {
  counts[what] = (counts[what] ?? 0) + by;
}

/** Runs rounds on one cluster after another while `isDue` returns true. */
function campaign(
  firstSeed: number,
  isDue: (counts: Counts) => boolean,
  play: (world: DurabilityWorld, round: number, counts: Counts) => void,
): Counts {
  const counts: Counts = {};
  const marks = new Marks();
  for (let seed = firstSeed, round = 0; isDue(counts); seed++) {
    const world = new DurabilityWorld(seed, marks);
    try {
      for (let i = 0; i < ROUNDS_PER_CLUSTER && isDue(counts); i++) play(world, round++, counts);
    } catch (error) {
      const logs = world.cluster.machines.flatMap(({ log }) => log.tail().slice(-25)).join('\n');
      throw new Error(`seed ${seed}, round ${round - 1}: ${String(error)}\n${logs}`, { cause: error });
    } finally {
      world.cluster.endRun();
    }
    count(counts, 'acknowledged writes', world.acknowledged);
  }
  for (const mark of ['journal_bypassed', 'log_bytes_relocated', 'suspect_found'] as const)
    count(counts, mark, marks.counts.get(mark) ?? 0);
  const lines = Object.entries(counts).map(([what, n]) => `${what}: ${n}`);
  if (IS_LONG) console.log(lines.sort().join('\n'));
  return counts;
}

test('power loss on all nodes in the middle of disk writes loses nothing, and leaves no replica suspect', () => {
  const counts = campaign(
    1,
    ({ cuts = 0 }) => cuts < CUTS,
    (world, round, counted) => {
      const isRepeated = round % 3 === 2;
      const hit = world.cutPower(DISK_WORKS[round % DISK_WORKS.length] as DiskWork, isRepeated);
      count(counted, 'cuts');
      for (const work of hit) count(counted, `cuts during a ${work}`);
      if (isRepeated) count(counted, 'further cuts during recovery');
    },
  );
  for (const work of DISK_WORKS)
    expect(counts[`cuts during a ${work}`]).toBeGreaterThanOrEqual(Math.floor(CUTS / DISK_WORKS.length));
  expect(counts['suspect_found']).toBe(0);
});

test('bit flips on one of three nodes lose nothing, cause no wrong reply, and are repaired', () => {
  // A flip may hit data that is no longer needed, so each location is hit until enough flips have been detected.
  const isDue = (counts: Counts, place: Place): boolean =>
    (counts[`${place}: flips`] ?? 0) < FLIPS_PER_PLACE ||
    (counts[`${place}: detected`] ?? 0) < FLIPS_PER_PLACE / 4;
  const counts = campaign(
    1001,
    (counted) => PLACES.some((place) => isDue(counted, place)),
    (world, round, counted) => {
      const due = PLACES.filter((place) => isDue(counted, place));
      expect(round, `flips go undetected in: ${due.join(', ')}`).toBeLessThan(15 * FLIPS_PER_PLACE);
      const place = due[round % due.length] as Place;
      const outcome = world.flipBit(place);
      if (outcome === null) return;
      count(counted, `${place}: flips`);
      count(counted, `${place}: ${outcome}`);
    },
  );
  // Recovery needs every batch that was not drained.
  expect(counts['journal: detected']).toBe(counts['journal: flips']);
});
