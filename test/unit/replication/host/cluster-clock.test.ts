/** Which time a node derives from the clocks that it hears. */
import { expect, test } from 'vitest';
import { CLOCK_AGREEMENT_MS, TimeSource } from '../../../../src/foundation/base/index.js';
import {
  AGREEMENT_LASTS_MS,
  ClusterClock,
  type ClockHeader,
} from '../../../../src/replication/host/cluster-clock.js';

const EPOCH_MS = 1_700_000_000_000;
const HOUR_MS = 3_600_000;

/** Node 1 of a cluster in which node N runs on `machines[N - 1]`. All offsets are from the true time. */
class Node {
  ownOffsetMs = 0;
  loggedMs = 0;
  readonly cluster: ClusterClock;
  private monoMs = 5;

  constructor(machines: string) {
    this.cluster = new ClusterClock({
      nodeId: 1,
      clock: { monoMs: () => this.monoMs, wallMs: () => this.trueMs + this.ownOffsetMs },
      mapVersion: () => 7,
      machines: () => new Map(machines.split('').map((machine, i) => [i + 1, machine])),
      loggedMs: () => this.loggedMs,
    });
  }

  get trueMs(): number {
    return EPOCH_MS + this.monoMs;
  }

  get errorMs(): number {
    return this.cluster.nowMs() - this.trueMs;
  }

  hear(node: number, offsetMs: number, more: Partial<ClockHeader> = {}): this {
    return this.hearBetweenTicks(node, offsetMs, more).pass(0);
  }

  hearBetweenTicks(node: number, offsetMs: number, more: Partial<ClockHeader> = {}): this {
    const header = {
      wallMs: this.trueMs + offsetMs,
      timeSource: TimeSource.none,
      timeAheadMs: 0,
      mapVersion: 7,
    };
    this.cluster.note(node, { ...header, ...more }, this.monoMs);
    return this;
  }

  pass(ms: number): this {
    this.monoMs += ms;
    this.cluster.tick();
    return this;
  }
}

test('a node uses its own clock while a majority agrees with it, and the majority’s otherwise', () => {
  const node = new Node('abc').hear(2, 0).hear(3, 0);
  node.ownOffsetMs = CLOCK_AGREEMENT_MS;
  expect(node.errorMs).toBe(CLOCK_AGREEMENT_MS);
  for (const offsetMs of [CLOCK_AGREEMENT_MS + 30, -CLOCK_AGREEMENT_MS - 30]) {
    node.ownOffsetMs = offsetMs;
    expect([node.errorMs, node.cluster.isOwnClockWrong]).toEqual([0, false]);
  }
});

test.each([HOUR_MS, -HOUR_MS])(
  'a jump of its own clock by %i ms is ignored before the next frame',
  (jumpMs) => {
    const node = new Node('abc').hear(2, 0).hear(3, 0);
    node.ownOffsetMs = jumpMs;
    expect([node.errorMs, node.cluster.isOwnClockWrong, node.cluster.isPeerClockWrong(2)]).toEqual([
      0,
      true,
      false,
    ]);
  },
);

test('a machine has one vote, however many processes it runs', () => {
  const node = new Node('aaaaabc');
  node.ownOffsetMs = HOUR_MS;
  for (const peer of [2, 3, 4, 5]) node.hear(peer, HOUR_MS);
  expect(node.cluster.source).toBe(TimeSource.none);
  expect(node.hear(6, 0).hear(7, 0).errorMs).toBe(0);
  const other = new Node('abbbbbc').hear(7, 0);
  for (const peer of [2, 3, 4, 5, 6]) other.hear(peer, HOUR_MS);
  expect(other.errorMs).toBe(0);
});

test('machines that are down count toward the majority, so two wrong clocks of five are ignored', () => {
  const node = new Node('abcde').hear(2, 0).hear(3, 0).pass(3000);
  node.ownOffsetMs = HOUR_MS;
  expect(node.hear(2, HOUR_MS).hear(3, 0).errorMs).toBe(0);
});

test('two machines that are wrong one after the other are no majority', () => {
  const node = new Node('abc').hear(2, 0).hear(3, HOUR_MS).pass(3000);
  expect(node.hear(2, HOUR_MS).errorMs).toBe(0);
});

test('without a majority, the time continues by the monotonic clock', () => {
  const node = new Node('abc').hear(2, 0).pass(AGREEMENT_LASTS_MS - 1);
  node.ownOffsetMs = HOUR_MS;
  expect([node.errorMs, node.cluster.source]).toEqual([0, TimeSource.majority]);
  expect([node.pass(HOUR_MS).errorMs, node.cluster.source]).toEqual([0, TimeSource.holdover]);
});

test.each([HOUR_MS, -HOUR_MS])(
  'a correction of clocks that were off by %i ms counts before the next tick',
  (offMs) => {
    const node = new Node('abc');
    node.ownOffsetMs = offMs;
    node.hear(2, offMs).hear(3, offMs);
    node.ownOffsetMs = 0;
    expect(node.errorMs).toBe(offMs);
    expect(node.hearBetweenTicks(2, 0).errorMs).toBe(0);

    // In a large cluster, a node may only hear the result from a peer, whose own clock needn't have jumped.
    const distant = new Node('abcde').hear(2, 0, { timeSource: TimeSource.majority, timeAheadMs: offMs });
    expect(distant.errorMs).toBe(offMs);
    expect(distant.hearBetweenTicks(2, 0, { timeSource: TimeSource.majority }).errorMs).toBe(0);
  },
);

test.each([HOUR_MS, -HOUR_MS])(
  'after a jump by %i ms, the time is in doubt until a peer tells more',
  (jumpMs) => {
    const afterJump = (): Node => {
      const node = new Node('abc').hear(2, 0).hear(3, 0);
      node.ownOffsetMs = jumpMs;
      return node.pass(0);
    };
    const isInDoubt = (node: Node): boolean => node.cluster.isInDoubt;
    expect(isInDoubt(afterJump())).toBe(true);
    expect(isInDoubt(afterJump().hear(2, jumpMs)), 'a majority has jumped').toBe(false);
    expect(isInDoubt(afterJump().pass(250).hear(2, 0)), 'a peer has not jumped').toBe(false);
    expect(isInDoubt(afterJump().pass(2000)), 'nobody is heard').toBe(false);
    // These frames may have been sent before the jump.
    expect(isInDoubt(afterJump().pass(50).hear(2, 0).hear(3, 0))).toBe(true);
    expect(isInDoubt(afterJump().pass(250).hear(2, -300))).toBe(true);
  },
);

test('the time is never in doubt on the only machine, or when a wrong clock is corrected', () => {
  const alone = new Node('a').pass(0);
  alone.ownOffsetMs = HOUR_MS;
  const corrected = new Node('abc');
  corrected.ownOffsetMs = HOUR_MS;
  corrected.hear(2, 0).hear(3, 0).ownOffsetMs = 0;
  expect([alone, corrected].map((node) => node.pass(0).cluster.isInDoubt)).toEqual([false, false]);
});

test('a jump of all clocks is followed once one peer reports it', () => {
  const node = new Node('abc').hear(2, 0).hear(3, 0);
  node.ownOffsetMs = HOUR_MS;
  expect(node.hear(2, HOUR_MS).errorMs).toBe(HOUR_MS);
});

test('a restarted node without a majority takes the time from the log, and then from a peer that kept it', () => {
  const node = new Node('abc');
  node.ownOffsetMs = HOUR_MS;
  node.loggedMs = node.trueMs - 60_000;
  expect([node.errorMs, node.cluster.source]).toEqual([-60_000, TimeSource.log]);
  expect(node.hear(2, 0, { timeSource: TimeSource.log, timeAheadMs: -90_000 }).errorMs).toBe(-60_000);
  expect(node.hear(2, 0, { timeSource: TimeSource.log, timeAheadMs: -30_000 }).errorMs).toBe(-30_000);
  expect(node.hear(2, 0, { timeSource: TimeSource.holdover }).errorMs).toBe(0);
});

test('a node that hears too few machines takes the majority’s time from a peer, but doesn’t pass it on', () => {
  const node = new Node('abcdefg');
  node.ownOffsetMs = HOUR_MS;
  node.hear(2, HOUR_MS, { timeSource: TimeSource.majority, mapVersion: 6 });
  expect(node.cluster.source).toBe(TimeSource.none);
  node.hear(3, -HOUR_MS, { timeSource: TimeSource.majority, timeAheadMs: HOUR_MS });
  expect([node.errorMs, node.cluster.source, node.cluster.sourceForPeers]).toEqual([
    0,
    TimeSource.majority,
    TimeSource.holdover,
  ]);
});

test('without a majority, absolute times follow the reachable clocks only if all of them are earlier', () => {
  const node = new Node('abcde').hear(2, 0).hear(3, 0).pass(3000);
  node.ownOffsetMs = -HOUR_MS;
  expect(node.pass(0).cluster.wallMs()).toBe(node.trueMs);
  expect(node.hear(2, 0).cluster.wallMs()).toBe(node.trueMs);
  expect([node.hear(2, -HOUR_MS).cluster.wallMs(), node.errorMs]).toEqual([node.trueMs - HOUR_MS, 0]);
});
