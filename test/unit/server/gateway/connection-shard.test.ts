/** How often a resumable connection's command is resent to a shard that has no room for its reply. */
import { expect, test } from 'vitest';

import { ConnectionShard } from '../../../../src/server/gateway/sessions/connection-shard.js';

test('a command that finds no room is resent less and less often, and quickly again in the next wait', () => {
  let nowMs = 0;
  const session = { acknowledged: 0, tagOf: () => expect.unreachable(), onLost() {}, onWaiting() {} };
  const shard = new ConnectionShard(session, { monoMs: () => nowMs });
  const nextPauseMs = (): number => {
    const sinceMs = nowMs;
    shard.onNoRoom();
    while (shard.waitOf(1) !== 'nothing') nowMs++;
    return nowMs - sinceMs;
  };
  const pauses = Array.from({ length: 40 }, nextPauseMs);
  expect([pauses[0], pauses.at(-1)]).toEqual([50, 500]);
  shard.onStored(1, 0);
  expect(nextPauseMs()).toBe(50);
});
