/** One client's wait for a lock or for memory isn't another's. */
import { expect, onTestFinished, test } from 'vitest';
import { A, NEAR_A, TransactionWorld } from './transaction-world.js';
import { fillParticipant, LARGE, PROMPT_MS, WAIT_SCENARIOS as scenarios } from './wait-scenarios.js';

test('E430 other connections pass a write that waits for memory, and its own connection does not', () =>
  scenarios.othersPassMemoryWaiter(1));

test('E433 a transaction does not lock the key of a write that waits for memory', () =>
  scenarios.lockFollowsMemoryWaiter(1));

test('E430 another SDK client passes a write that waits for memory', async () => {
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
