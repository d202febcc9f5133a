/** Which replies a load generator counts. */
import { expect, it } from 'vitest';

import { Meter } from '../../../scripts/bench/load/meter.js';

it.each([false, true])('counts a stall at the end of the window only in an open loop: %s', (isOpenLoop) => {
  const meter = new Meter({ warmSeconds: 0, seconds: 0, pids: [] });
  meter.countsLateReplies = isOpenLoop;
  meter.onReply(9000, null, false);
  meter.open();
  meter.onReply(1, null, false);
  meter.close();
  meter.onReply(500, null, false);
  const { operations, p99Ms } = meter.finish();
  expect(operations).toBe(1);
  expect(p99Ms / (isOpenLoop ? 500 : 1)).toBeCloseTo(1, 1);
});
