/** A request that an operator skipped has no effect, even when it is retried. */
import { expect, it } from 'vitest';
import { cmd, KvDriver } from '../kv-driver.js';

it('a skipped request gets an error, its neighbors run, and a retry in its session gets the same error', () => {
  const skipped = [1];
  const d = new KvDriver({ skippedIn: () => skipped.splice(0) });
  const failing = cmd.inSession(cmd.incrby('n', 100n), { sequence: 1 });
  expect(d.apply(cmd.incrby('n', 1n), failing, cmd.incrby('n', 1n))).toEqual([1n, '-skipped', 2n]);
  expect(d.apply(failing, cmd.incrby('n', 1n))).toEqual(['-skipped', 3n]);
});
