/** Transactions that start together send `finish` together. */
import { expect, test, vi } from 'vitest';

import { Wave } from '../../../../src/server/gateway/transactions/wave.js';

test.each(['decided', 'stuck'])('a commit waits for the other transaction until that is %s', (other) => {
  const after = vi.fn((_ms: number, _run: () => void) => () => undefined);
  const wave = new Wave({ after, soon: () => undefined }, 0);
  const finish = vi.fn();
  wave.onStart();
  wave.onStart();
  wave.afterOutcomes(7, finish);
  wave.onOutcome();
  expect(finish).not.toHaveBeenCalled();
  expect(after.mock.calls[0]?.[0]).toBe(7);
  if (other === 'stuck') after.mock.calls[0]?.[1]();
  wave.afterOutcomes(20, finish);
  expect(finish).toHaveBeenCalledTimes(other === 'stuck' ? 2 : 0);
  wave.onOutcome();
  expect(finish).toHaveBeenCalledTimes(2);
});
