import { expect, test } from 'vitest';
import { NO_WALL_OFFSET, Prng, TimeSource, type WallOffset } from '../../../../src/foundation/base/index.js';
import { LogClock } from '../../../../src/replication/group/log-clock.js';

const HOUR_MS = 3_600_000;

/** A log clock whose inputs are set by hand. */
class Leader {
  source: TimeSource = TimeSource.majority;
  readonly machine = {
    stampMs: 0,
    wallOffset: NO_WALL_OFFSET,
    aheadOfWallMs: 0,
    timestampMs: () => this.machine.stampMs as number,
  };
  readonly log: LogClock;
  private monoMs = 0;
  private clusterMs = 0;

  constructor() {
    const clock = { monoMs: () => this.monoMs, wallMs: () => Number.NaN };
    const clusterClock = {
      source: this.source,
      aheadOfWallMs: 0,
      isInDoubt: false,
      nowMs: (): number => ((clusterClock.source = this.source), this.clusterMs),
    };
    this.log = new LogClock({ clock, clusterClock }, this.machine, { isMigrating: false });
  }

  restart(lastStampMs: number, clusterMs: number, monoMs: number): void {
    this.log.restart();
    this.now(monoMs, clusterMs, lastStampMs);
  }

  now(monoMs: number, clusterMs: number, appliedMs = this.machine.stampMs): number {
    [this.monoMs, this.clusterMs, this.machine.stampMs] = [monoMs, clusterMs, appliedMs];
    return this.log.leaderMs();
  }

  write(monoMs: number, clusterMs: number): number {
    this.log.hasNewWrite = true;
    return this.now(monoMs, clusterMs);
  }
}

/** A leader that was elected at monotonic time 1000, with the given last timestamp and cluster time. */
function started(
  lastStampMs: number,
  clusterMs: number,
  source: TimeSource = TimeSource.majority,
  offset: Partial<WallOffset> = {},
): Leader {
  const leader = new Leader();
  leader.source = source;
  leader.machine.wallOffset = { ...NO_WALL_OFFSET, ...offset };
  leader.restart(lastStampMs, clusterMs, 1000);
  return leader;
}

test('starts at the later of the last stamp and the wall clock', () => {
  expect(started(5_000_000, 4_000_000).now(1000, 4_000_000)).toBe(5_000_000);
  expect(started(4_000_000, 5_000_000).now(1000, 5_000_000)).toBe(5_000_000);
});

test('timestamps that are applied after the election count as the log’s last timestamp', () => {
  const clock = started(1_000_000, 1_000_000);
  // Entries of the former leader, 5 s ahead, are applied only now.
  expect(clock.now(1010, 1_000_010, 1_005_000)).toBe(1_005_009);
  expect(clock.now(2010, 1_001_010, 1_005_000)).toBe(1_005_909);
});

test('follows the monotonic clock while it agrees with the wall clock', () => {
  const clock = started(0, 1_000_000);
  expect(clock.now(1010, 1_000_010)).toBe(1_000_010);
  expect(clock.now(1500, 1_000_500)).toBe(1_000_500);
});

test('when the wall clock jumps back, the log clock continues at 90% speed', () => {
  const clock = started(0, 1_000_000);
  expect(clock.now(1100, 1_000_100)).toBe(1_000_100);
  expect(clock.now(1200, 900_200)).toBe(1_000_190);
  expect(clock.now(2200, 901_200)).toBe(1_001_090);
});

test('while it is ahead of the wall clock, it runs 10% slower until they meet', () => {
  const clock = started(1_010_000, 1_000_000);
  let wallMs = 1_000_000;
  let last = clock.now(1000, wallMs);
  for (let monoMs = 1100; monoMs <= 200_000; monoMs += 100) {
    wallMs += 100;
    const nowMs = clock.now(monoMs, wallMs);
    expect(nowMs).toBeGreaterThanOrEqual(last);
    last = nowMs;
  }
  expect(Math.abs(last - wallMs)).toBeLessThanOrEqual(50);
});

test('slewing after a long pause stops where the clocks meet, and does not fall behind', () => {
  const clock = started(1_000_060, 1_000_000);
  // The clock was 60 ms ahead and wasn't read for an hour. 600 ms of slewing would have been enough.
  expect(clock.now(1000 + 3_600_000, 1_000_000 + 3_600_000)).toBeGreaterThanOrEqual(4_600_000 - 1);
});

test('a step forward of the cluster’s time is followed', () => {
  const clock = started(0, 1_000_000);
  expect(clock.now(1010, 1_060_010)).toBe(1_060_010);
});

test('without a majority, a clock that is ahead keeps its full speed', () => {
  const leader = started(1_010_000, 1_000_000, TimeSource.holdover);
  expect(leader.now(11_000, 1_010_000)).toBe(1_020_000);
});

test.each([TimeSource.log, TimeSource.holdover])(
  'a shard that took a write with time source %i stays behind when a majority agrees on a later time',
  (source) => {
    const leader = started(1_000_000, 1_000_000, source);
    expect(leader.write(2000, 1_001_000)).toBe(1_001_000);
    leader.source = TimeSource.majority;
    expect(leader.now(3000, 1_002_000 + HOUR_MS)).toBe(1_002_000);
    expect(leader.log).toMatchObject({ lagMs: HOUR_MS, isEstimated: false, isUnrecorded: true });
    expect(leader.machine.aheadOfWallMs).toBe(-HOUR_MS);
    // From now on, it follows the majority again.
    expect(leader.now(4000, 1_063_000 + HOUR_MS)).toBe(1_063_000);
  },
);

test('a shard that took no write catches up when a majority agrees', () => {
  const leader = started(1_000_000, 1_000_000, TimeSource.log);
  leader.source = TimeSource.majority;
  expect(leader.now(3000, 1_002_000 + HOUR_MS)).toBe(1_002_000 + HOUR_MS);
  expect(leader.log).toMatchObject({ lagMs: 0, isUnrecorded: false });
});

test('a new leader keeps the lag, and counts the time without a leader unless the lag was only estimated', () => {
  const clusterMs = 1_005_000 + HOUR_MS;
  const known = started(1_000_000, clusterMs, TimeSource.majority, { lagMs: HOUR_MS });
  expect(known.now(1000, clusterMs)).toBe(1_005_000);
  const estimated = started(1_000_000, clusterMs, TimeSource.majority, { isEstimated: true });
  expect(estimated.now(1000, clusterMs)).toBe(1_000_000);
  expect(estimated.log).toMatchObject({ lagMs: HOUR_MS + 5000, isEstimated: false });
});

test('small differences are noise: no step, no slewing', () => {
  const clock = started(0, 1_000_000);
  expect(clock.now(1100, 1_000_130)).toBe(1_000_100);
  expect(clock.now(1200, 1_000_170)).toBe(1_000_200);
});

test('never falls behind the log after a re-election', () => {
  const clock = started(2_000_000, 1_000_000);
  const before = clock.now(1500, 1_000_500);
  clock.restart(before, 1_000_600, 1600);
  expect(clock.now(1600, 1_000_600)).toBeGreaterThanOrEqual(before);
});

test('never goes back and stamps whole milliseconds, whatever the wall clock does', () => {
  const prng = new Prng(3);
  for (let round = 0; round < 50; round++) {
    const clock = new Leader();
    let monoMs = 1000;
    let wallMs = 1_000_000_000;
    clock.restart(wallMs - prng.below(10_000) + 5000, wallMs, monoMs);
    let last = 0;
    for (let i = 0; i < 200; i++) {
      const passed = prng.unit() * 500;
      monoMs += passed;
      wallMs += prng.chance(0.1) ? prng.between(-100_000, 100_000) : passed;
      const nowMs = clock.now(monoMs, wallMs);
      expect(nowMs).toBeGreaterThanOrEqual(last);
      expect(Number.isSafeInteger(nowMs)).toBe(true);
      last = nowMs;
    }
  }
});
