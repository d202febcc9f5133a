/** What leases cost and when they return: delays of commits, failovers, transfers and idle groups. */
import { expect, test } from 'vitest';
import {
  HEARTBEAT_MS,
  isType,
  LeaseStage,
  PROMISE_MS,
  TICK_MS,
  WARM_UP_MS,
} from '../../../../support/raft/lease-stage.js';

const IDS = [1, 2, 3];
/** A holder that has delayed a commit for a tick gets no lease for this long. */
const PENALTY_MS = 30 * HEARTBEAT_MS;

function holders(stage: LeaseStage): number[] {
  return stage.cluster.ids().filter((id) => stage.readers.has(id) && stage.holds(id));
}

/** Writes once per tick, and returns the delays that weren't 0. */
function delaysOfWrites(stage: LeaseStage, count: number): number[] {
  const delays = Array.from({ length: count }, () => {
    stage.run(TICK_MS);
    return stage.write();
  });
  return delays.filter((delayMs) => delayMs > 0);
}

test.each([3, 5])('each of %i voters with readers holds a lease without gaps, under writes', (voters) => {
  const stage = new LeaseStage({ voters });
  stage.decides = true;
  stage.run(3 * PROMISE_MS, () => {
    expect(holders(stage)).toHaveLength(voters);
    const index = stage.propose();
    for (const id of stage.cluster.ids()) expect(stage.raft(id).commit).toBe(index);
  });
});

test('a follower without readers and a learner get no lease, and a first read gets one in a round trip', () => {
  const stage = new LeaseStage({ learners: [4], readers: [4] });
  stage.write();
  expect(stage.sent.filter(({ type }) => /^(lease_|commit)/.test(type))).toEqual([]);
  expect(stage.holds(2)).toBe(false);
  stage.settle();
  expect([stage.holds(2), stage.holds(4)]).toEqual([true, false]);
});

test('a dead holder delays commits once, by at most one lease', () => {
  const stage = new LeaseStage();
  stage.cluster.crash(3);
  const delays = delaysOfWrites(stage, 100);
  expect(delays).toHaveLength(1);
  expect(delays[0]).toBeLessThanOrEqual(PROMISE_MS);
});

test('a holder that restarts gets a lease again', () => {
  const stage = new LeaseStage();
  stage.restart(3);
  expect(stage.until(() => stage.holds(3))).toBeLessThanOrEqual(HEARTBEAT_MS);
  expect(stage.write()).toBe(0);
});

test('a holder that becomes distant stops delaying commits, and gets a lease again when it is near', () => {
  const stage = new LeaseStage();
  stage.delay(({ from, to }) => from === 3 || to === 3, 3);
  expect(stage.write()).toBe(6);
  stage.run(7 * HEARTBEAT_MS);
  expect(delaysOfWrites(stage, 200)).toEqual([]);
  expect(holders(stage)).toEqual([1, 2]);
  stage.heal();
  expect(stage.until(() => stage.holds(3))).toBeLessThanOrEqual(11 * HEARTBEAT_MS);
});

test('followers that are equally distant hold leases, and delay nothing', () => {
  const stage = new LeaseStage();
  stage.delay(() => true, 4);
  for (let i = 0; i < 100; i++) expect(stage.write()).toBe(8);
  expect(holders(stage)).toEqual(IDS);
});

test('a holder that gets no entries delays commits once, and gets a lease again when it has caught up', () => {
  const stage = new LeaseStage();
  stage.lose(isType('append', 3));
  const delays = delaysOfWrites(stage, 200);
  expect(delays).toHaveLength(1);
  expect(delays[0]).toBeLessThanOrEqual(2 * TICK_MS);
  stage.heal();
  expect(stage.until(() => stage.holds(3))).toBeLessThanOrEqual(PENALTY_MS);
});

test('a holder whose disk is slow keeps its lease, and delays no commit', () => {
  const stage = new LeaseStage();
  stage.cluster.at(3).slow = true;
  for (let i = 0; i < 10; i++) {
    expect(delaysOfWrites(stage, 10)).toEqual([]);
    expect(holders(stage)).toEqual(IDS);
    stage.cluster.persist(3);
  }
});

test('a holder whose disk stalls delays commits once, when its window is full', () => {
  const stage = new LeaseStage({ raft: { inflightMessagesMax: 4 } });
  stage.cluster.at(3).slow = true;
  const delays = delaysOfWrites(stage, 200);
  expect(delays).toHaveLength(1);
  expect(delays[0]).toBeLessThanOrEqual(TICK_MS);
  stage.cluster.at(3).slow = false;
  stage.cluster.persist(3);
  expect(stage.until(() => stage.holds(3))).toBeLessThanOrEqual(PENALTY_MS);
});

test('a holder keeps its lease while appends arrive later than grants', () => {
  const stage = new LeaseStage();
  stage.delay(isType('append'), 2);
  stage.run(3 * PROMISE_MS, () => {
    stage.propose();
    expect(holders(stage)).toEqual(IDS);
  });
});

test('a group quiesces once nobody has readers, and the next read brings leases back', () => {
  const stage = new LeaseStage({ readers: [3], raft: { quiesceTicks: 20 } });
  stage.decides = true;
  const isQuiesced = (): boolean => IDS.every((id) => stage.raft(id).quiesced);
  stage.run(20 * PROMISE_MS, () => expect([stage.holds(3), stage.raft(1).quiesced]).toEqual([true, false]));
  stage.readers.clear();
  expect(stage.until(isQuiesced)).toBeLessThanOrEqual(13 * PROMISE_MS);
  const count = stage.sent.length;
  stage.run(5 * PROMISE_MS);
  expect(stage.sent).toHaveLength(count);
  expect(stage.until(() => stage.holds(3))).toBeLessThanOrEqual(HEARTBEAT_MS);
  expect(stage.raft(1).term).toBe(1);
});

test('a failover waits only for the last promises', () => {
  const stage = new LeaseStage();
  stage.next(isType('read_round'));
  const startMs = stage.nowMs;
  stage.cluster.crash(1);
  stage.usurp(2, 3);
  expect(stage.nowMs - startMs).toBe(PROMISE_MS);
  expect(stage.until(() => stage.holds(2) && stage.holds(3))).toBeLessThanOrEqual(WARM_UP_MS);
});

test('leases do not delay a failover that waits for an election timeout', () => {
  const failoverMs = (allowsLeases: boolean): number => {
    const stage = new LeaseStage({ allowsLeases, raft: { random: () => 0 } });
    stage.decides = true;
    stage.cluster.crash(1);
    return stage.until(() => stage.raft(2).role !== 'follower' || stage.raft(2).term > 1);
  };
  expect(failoverMs(true)).toBe(failoverMs(false));
});

test('a transfer and a membership change wait for no lease that can be returned', () => {
  const stage = new LeaseStage();
  stage.raft(1).transferLeader(2);
  stage.settle();
  expect(stage.raft(2).leaderReady).toBe(true);
  stage.run(WARM_UP_MS);
  expect(holders(stage)).toEqual(IDS);
  stage.raft(2).proposeChange({ remove: [3], expectedVersion: 1 });
  stage.settle();
  expect(stage.raft(2).configuration.voters).toEqual([1, 2]);
  stage.run(WARM_UP_MS);
  expect(holders(stage)).toEqual([1, 2]);
});

test('a transfer outlasts the lease of a dead holder, and writes continue until it is ordered', () => {
  const stage = new LeaseStage();
  stage.cluster.crash(3);
  stage.raft(1).transferLeader(2);
  stage.settle();
  expect(stage.raft(1).isTransferring).toBe(false);
  expect(stage.until(() => stage.raft(2).leaderReady)).toBeLessThanOrEqual(PROMISE_MS);
});

test('leases return after an abandoned transfer, in the same term if it was never ordered', () => {
  for (const isOrdered of [false, true]) {
    const stage = new LeaseStage();
    stage.decides = true;
    stage.lose(isType(isOrdered ? 'timeout_now' : 'append', 2));
    stage.propose();
    stage.raft(1).transferLeader(2);
    stage.settle();
    expect(stage.holds(3)).toBe(false);
    expect(stage.until(() => stage.holds(1) && stage.holds(3))).toBeLessThanOrEqual(5 * PROMISE_MS);
    expect([stage.raft(1).role, stage.raft(1).term]).toEqual(['leader', isOrdered ? 2 : 1]);
  }
});

test('a node that turns leases off returns them at once, and the others keep theirs', () => {
  const stage = new LeaseStage();
  stage.allowed.delete(3);
  stage.run(1);
  stage.cut(1, 3);
  expect([stage.write(), holders(stage)]).toEqual([0, [1, 2]]);
});

test('a leader gets its lease from voters that have leases off, and revokes its grants when it turns them off', () => {
  const stage = new LeaseStage({ allowsLeases: false });
  stage.allowed.add(1);
  stage.run(WARM_UP_MS);
  expect(holders(stage)).toEqual([1]);
  stage.allowed.add(2);
  stage.until(() => stage.holds(2));
  stage.allowed.delete(1);
  stage.run(1);
  expect(holders(stage)).toEqual([]);
});

test('the promise record exists only while leases are on, so that it delays no election otherwise', () => {
  const stage = new LeaseStage({ allowsLeases: false });
  const records = (): number[] => IDS.map((id) => stage.cluster.at(id).disk.promiseMs);
  expect(records()).toEqual([0, 0, 0]);
  for (const id of IDS) stage.allowed.add(id);
  stage.run(WARM_UP_MS);
  stage.restart(3, { promiseMs: PROMISE_MS / 2 });
  stage.run(PROMISE_MS + TICK_MS);
  expect(records()).toEqual([PROMISE_MS, PROMISE_MS, PROMISE_MS / 2]);
  stage.allowed.clear();
  stage.run(PROMISE_MS + TICK_MS);
  expect(records()).toEqual([0, 0, 0]);
});
