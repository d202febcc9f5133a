import { expect, test } from 'vitest';
import { LeaderHintCache } from '../../../../src/cluster/membership/gossip.js';
import { LeaderHints } from '../../../../src/foundation/topology/index.js';

test('a start uses the stored leaders, and does not pass them on as fresh ones', () => {
  const written: Uint8Array[] = [];
  const before = new LeaderHints();
  const keeper = new LeaderHintCache(before, (bytes) => void written.push(bytes));
  keeper.load(null, 0);
  before.update(1, 7, 1, 2);
  keeper.poll(4999);
  expect(written).toEqual([]);
  keeper.poll(5000);
  keeper.poll(90_000); // nothing has changed
  expect(written).toHaveLength(1);

  const hints = new LeaderHints();
  new LeaderHintCache(hints, () => undefined).load(written[0] ?? null, 0);
  expect([hints.nodeOf(1), hints.isFresh(1)]).toEqual([2, false]);
  expect(hints.update(1, 7, 1, 2)).toBe(true);
  expect(hints.isFresh(1)).toBe(true);
  expect(hints.update(1, 6, 1, 3)).toBe(false);
});

test('hints are written once a minute at most', () => {
  let writes = 0;
  const hints = new LeaderHints();
  const keeper = new LeaderHintCache(hints, () => void writes++);
  keeper.load(null, 0);
  for (let ms = 0; ms < 180_000; ms += 250) {
    hints.update(1, ms + 1, 1, 1 + (ms % 3));
    keeper.poll(ms);
  }
  expect(writes).toBe(3);
});
