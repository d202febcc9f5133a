/** One client's wait for a lock or for memory isn't another's. */
import { expect, onTestFinished, test } from 'vitest';
import { A, C, NEAR_A, TransactionWorld } from './transaction-world.js';
import {
  fillParticipant,
  LARGE,
  lockForGood,
  PROMPT_MS,
  WAIT_SCENARIOS as scenarios,
} from './wait-scenarios.js';

test('other connections pass a write that waits for memory, and its own connection does not', () =>
  scenarios.othersPassMemoryWaiter(1));

test('a transaction does not lock the key of a write that waits for memory', () =>
  scenarios.lockFollowsMemoryWaiter(1));

test('the wait for a lock follows the request’s timeout, and ends with a definite error', () =>
  scenarios.lockWaitFollowsTimeout(1));

test('each transaction in a batch waits for a lock about as long as its own timeout allows', () =>
  scenarios.batchMembersWaitForTheirOwnTimeouts(1));

test('other connections pass a command that waits for a lock at a leader that their node has not heard from', () =>
  scenarios.othersPassLockWaiterAtUnknownLeader(1));

test('an SDK call that waits for a lock ends with a definite error, and holds up no other client', async () => {
  const world = new TransactionWorld(1, 5, 10_000);
  const endpoints = lockForGood(world).map(({ settings }) => settings.grpc);
  await world.play(async () => {
    const [waiter, other] = [await world.connect({ endpoints }), await world.connect({ endpoints })];
    await Promise.all([waiter.get(NEAR_A), other.set(NEAR_A, 'x')]);
    for (const deadline of [50, 300, 1_000, 8_000]) {
      const sentMs = world.loop.now();
      const failure = waiter.set(A, 'x', { deadline }).catch((error: unknown) => error);
      for (let i = 0; i < 8; i++) {
        const calls = Promise.all([other.set(NEAR_A, 'x'), other.get(NEAR_A)]);
        expect(await world.timeOf(calls)).toBeLessThan(PROMPT_MS);
        await calls;
        await world.sleep(50);
      }
      expect(await failure).toMatchObject({
        code: 'DEADLINE_EXCEEDED',
        details: { lastReason: 'OVERLOADED' },
      });
      expect(world.loop.now() - sentMs).toBeGreaterThan(0.7 * deadline);
    }
  });
});

test('a call whose deadline is shorter than a tick waits for a lock that is released in time', async () => {
  const world = new TransactionWorld(1);
  await world.play(async () => {
    const [locker, other] = [await world.connect(), await world.connect()];
    await Promise.all([locker.call('MSET', A, 0, C, 0), other.set(NEAR_A, 0)]);
    for (let round = 1; round <= 10; round++) {
      await world.sleep(20);
      const locking = locker.call('MSET', A, round, C, round);
      while (!world.isLocked) await world.sleep(0.05);
      const call = round % 2 === 0 ? other.get(A, { deadline: 50 }) : other.increment(A, 0, { deadline: 50 });
      expect(await call).toBe(round);
      await locking;
    }
  });
});

test('another SDK client passes a write that waits for memory', async () => {
  const world = new TransactionWorld(1, 3, 5_000);
  const letGrow = fillParticipant(world);
  onTestFinished(letGrow);
  await world.play(async () => {
    const [waiter, other] = [await world.connect(), await world.connect()];
    await other.set(NEAR_A, 'lease');
    const waiting = Promise.all([waiter.set(A, LARGE), waiter.get(A, { as: 'string' })]);
    await world.sleep(200);
    const calls = [other.set(NEAR_A, 'lease'), other.delete(NEAR_A), other.get(NEAR_A), other.get(A)];
    expect(await world.timeOf(Promise.all(calls))).toBeLessThan(PROMPT_MS);
    expect(await other.get(A)).toBeUndefined();
    letGrow();
    expect((await waiting)[1]?.length).toBe(LARGE.length);
  });
});

test('a `prepare` whose batch has timed out during a long request does not take the lock', () =>
  scenarios.waiterOutlastsItsBatch(1));

test('a `prepare` whose batch has timed out while it waited for memory holds up no key', () =>
  scenarios.pipelineOutlastsItsBatch(1));
