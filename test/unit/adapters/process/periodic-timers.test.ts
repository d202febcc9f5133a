/** Periodic timers share their wake-ups. */
import { expect, it } from 'vitest';

import { alignedDelayMs } from '../../../../src/adapters/system.js';

it.each([250, 500, 1000, 5000])(
  'a timer of %i ms joins the shared wake-ups, and keeps its period',
  (periodMs) => {
    for (let nowMs = 0; nowMs < 500; nowMs++) {
      const delayMs = alignedDelayMs(periodMs, nowMs);
      expect(delayMs >= periodMs / 2 && delayMs <= periodMs + 1).toBe(true);
      const nextMs = nowMs + delayMs;
      expect((nextMs + alignedDelayMs(periodMs, nextMs)) % 250).toBe(0);
    }
    for (const lateMs of [-1, 0, 30]) expect(lateMs + alignedDelayMs(periodMs, 1000 + lateMs)).toBe(periodMs);
  },
);
