/** The wall clock that a server of the chaos harness sees. */
import { describe, expect, it } from 'vitest';

import { WELL, type Ailments } from '../../../chaos/cluster/ailments.js';
import { ailingDate, ailingTime } from '../../../chaos/preload/ailing-clock.js';

describe('a faulty clock', () => {
  it('jumps, and runs fast or slow from a moment on', () => {
    expect(ailingTime(1_000, WELL)).toBe(1_000);
    expect(ailingTime(1_000, { ...WELL, clockAheadMs: -3_000 })).toBe(-2_000);
    expect(ailingTime(1_500, { ...WELL, clockRate: 2, clockSinceMs: 1_000 })).toBe(2_000);
  });

  it('is the same for all callers, and changes no other date', () => {
    let ailments: Ailments = { ...WELL, clockAheadMs: 3_600_000 };
    const OurDate = ailingDate(Date, () => ailments);
    const aheadMs = OurDate.now() - Date.now();
    expect(Math.round(aheadMs / 60_000)).toBe(60);
    expect(Math.round((new OurDate().getTime() - Date.now()) / 60_000)).toBe(60);
    expect(new OurDate(5).getTime()).toBe(5);
    expect(new OurDate() instanceof OurDate).toBe(true);
    ailments = WELL;
    expect(Math.round((OurDate.now() - Date.now()) / 60_000)).toBe(0);
  });
});
