/** The clock that dates sessions never goes backward, and clients can't run it out (docs/design/sessions.md#expiry). */
import { expect, test } from 'vitest';

import { SessionClock } from '../../../../src/replication/host/session-clock.js';
import { GRANT_AHEAD_MS_MAX } from '../../../../src/shard/protocol/index.js';

const WALL_MS = 1_700_000_000_000;
const HOUR_MS = 3_600_000;

function create() {
  const time = { wallMs: WALL_MS, monoMs: 5, shardsMs: 0 };
  const clock = new SessionClock(
    { wallMs: () => time.wallMs, monoMs: () => time.monoMs },
    () => time.shardsMs,
  );
  return { time, clock };
}

test('it follows a step forward, and keeps running after a step back', () => {
  const { time, clock } = create();
  expect([clock.nowMs(), clock.aheadMs()]).toEqual([WALL_MS, 0]);
  time.wallMs += HOUR_MS;
  expect(clock.nowMs()).toBe(WALL_MS + HOUR_MS);
  time.wallMs = WALL_MS + 10;
  time.monoMs += 10;
  expect([clock.nowMs(), clock.aheadMs()]).toEqual([WALL_MS + HOUR_MS + 10, HOUR_MS]);
});

test('it ignores a time that a session has no room for', () => {
  expect(create().clock.observe(2 ** 50)).toBeLessThan(WALL_MS);
});

test("forged grant times don't add up", () => {
  const { time, clock } = create();
  const forge = (): number => {
    let grantedMs = 0;
    for (let bit = 2 ** 52; bit >= 1; bit /= 2) if (clock.allows(grantedMs + bit)) grantedMs += bit;
    time.shardsMs = grantedMs - GRANT_AHEAD_MS_MAX;
    return grantedMs;
  };
  const first = forge();
  expect([forge(), forge(), first < 2 ** 43, clock.allows(clock.nowMs())]).toEqual([
    first,
    first,
    true,
    true,
  ]);
});
