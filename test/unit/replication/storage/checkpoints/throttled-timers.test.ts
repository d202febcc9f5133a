import { expect, test } from 'vitest';
import { throttledTimers } from '../../../../../src/replication/storage/checkpoints/checkpoint-receiver.js';

test('throttled timers leave the event loop to others for three times as long as a slice took', () => {
  let nowMs = 100;
  const pauses: number[] = [];
  const timers = throttledTimers(
    { monoMs: () => nowMs, wallMs: () => 0 },
    {
      soon: () => expect.unreachable('without a pause'),
      after: (delayMs, run) => {
        pauses.push(delayMs);
        nowMs += delayMs;
        run();
        return () => undefined;
      },
    },
  );
  const slice = (left: number): void => {
    nowMs += left;
    if (left > 0) timers.soon(() => slice(left - 1));
  };
  slice(3);
  expect(pauses).toEqual([9, 6, 3]);
});
