/** What a follower relies on before it stores its stop. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it } from 'vitest';
import type { BulkClient } from '../../../../src/client/index.js';
import type { AdminClient } from '../../../../src/operations/cluster.js';
import { Claim } from '../../../../src/operations/copies/claim.js';
import { ALL_KEYS } from '../../../../src/operations/copies/key-prefixes.js';
import { readOnlyText } from '../../../../src/foundation/settings/index.js';

const reason = 'it follows a source';

function claimWith(call: () => Promise<unknown>): Claim {
  const admin = { call } as unknown as AdminClient;
  return new Claim(admin, {} as BulkClient, {
    reason,
    choice: null,
    prefixes: ALL_KEYS,
    mode: 'reject',
    advice: '',
  });
}

it('I7 ending the reports waits for those in flight, and drops later ones', async () => {
  const calls: ((error: Error) => void)[] = [];
  const claim = claimWith(() => new Promise((_, reject) => calls.push(reject)));
  const first = claim.report('history', 'a');
  const ended = claim.endReports();
  await claim.report('problems', null);
  expect(calls).toHaveLength(1);
  expect(await Promise.race([ended, nextTurn('waiting')])).toBe('waiting');
  calls[0]?.(new Error('unavailable'));
  await expect(first).rejects.toThrow('unavailable');
  await ended;
});

it.each([
  [readOnlyText({ reason, writer: 7 }), true],
  [readOnlyText({ reason, writer: 8 }), false],
  ['off', false],
])('I7 a resumed claim is held while readOnly is "%s": %s', async (value, isHeld) => {
  const claim = claimWith(() => Promise.resolve({ settings: [{ value }] }));
  claim.former = { reason, writer: 7 };
  expect(await claim.isHeld()).toBe(isHeld);
});
