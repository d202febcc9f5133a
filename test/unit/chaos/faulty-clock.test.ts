/** The wall clock that a server of the chaos harness sees. */
import { describe, expect, it } from 'vitest';

import { NO_FAULTS, type NodeFaults } from '../../../chaos/cluster/node-faults.js';
import { faultyDate, faultyTime } from '../../../chaos/preload/faulty-clock.js';

describe('a faulty clock', () => {
  it('jumps, and runs fast or slow from a moment on', () => {
    expect(faultyTime(1_000, NO_FAULTS)).toBe(1_000);
    expect(faultyTime(1_000, { ...NO_FAULTS, clockAheadMs: -3_000 })).toBe(-2_000);
    expect(faultyTime(1_500, { ...NO_FAULTS, clockRate: 2, clockSinceMs: 1_000 })).toBe(2_000);
  });

  it('is the same for all callers, and changes no other date', () => {
    let faults: NodeFaults = { ...NO_FAULTS, clockAheadMs: 3_600_000 };
    const OurDate = faultyDate(Date, () => faults);
    const aheadMs = OurDate.now() - Date.now();
    expect(Math.round(aheadMs / 60_000)).toBe(60);
    expect(Math.round((new OurDate().getTime() - Date.now()) / 60_000)).toBe(60);
    expect(new OurDate(5).getTime()).toBe(5);
    expect(new OurDate() instanceof OurDate).toBe(true);
    faults = NO_FAULTS;
    expect(Math.round(Math.abs(OurDate.now() - Date.now()) / 60_000)).toBe(0);
  });
});
