/** The key placement table, counting a placement's keys, and the placement hint in errors. */
import { expect, test } from 'vitest';

import {
  ByteReader,
  ByteWriter,
  KeyPlacements,
  PlacementHint,
  slotOfKey,
  UNPLACED,
} from '../../../../src/foundation/base/index.js';
import { encodeCountKeys, KEY_COUNT_END, readKeyCount } from '../../../../src/shard/kv/index.js';
import { cmd, KvDriver, toBytes } from './kv-driver.js';

const BULL = { prefix: 'bull:', slot: 7, isQueue: false };
const DATABASE = { database: 1, prefix: '', slot: 4096, isQueue: true };
const UPPER_HALF = { firstSlot: 8192, lastSlot: 16_383 };

test('the widest placement wins, also over a hash tag', () => {
  const table = new KeyPlacements([{ ...BULL, prefix: 'bull:mail:', slot: 9 }, BULL, DATABASE]);
  const slots = (key: string): number[] =>
    [0, 1, UNPLACED].map((database) => table.slotOf(database, toBytes(key)));
  for (const key of ['bull:', 'bull:mail:1', 'bull:{tag}'])
    expect(slots(key)).toEqual([7, 4096, slotOfKey(toBytes(key))]);
  for (const key of ['', 'bull', 'x:bull:'])
    expect(slots(key)).toEqual([slotOfKey(toBytes(key)), 4096, slotOfKey(toBytes(key))]);
});

test('the keys of a placement are counted once over many pages', () => {
  const d = new KvDriver(UPPER_HALF);
  const keys = Array.from({ length: 40_000 }, (_, i) => `${i % 2 === 0 ? 'bull' : 'other'}:${i}`).filter(
    (key) => slotOfKey(toBytes(key)) >= 8192,
  );
  d.run(cmd.mset(keys.map((key) => [key, ''])));
  let [count, pages] = [0, 0];
  for (let cursor = 0; cursor < KEY_COUNT_END; pages++) {
    const [w, out] = [new ByteWriter(), new ByteWriter()];
    encodeCountKeys(w, cursor, new KeyPlacements([BULL]));
    d.kv.read(w.buffer, 0, w.length, 0, out);
    const page = readKeyCount(new ByteReader(out.view()));
    count += page?.slots.reduce((sum, { keys }) => sum + keys, 0) ?? NaN;
    cursor = page?.nextCursor ?? NaN;
  }
  expect([count, pages > 1]).toEqual([keys.filter((key) => key.startsWith('bull:')).length, true]);
});

test.each([
  [['bull:a:1', 'bull:b'], 'bullmq'],
  [['bull:a', ''], 'database 3'],
  [['bull:a', 'bull'], 'database 3'],
  [['rq:job:1', 'rq:queues'], 'rq'],
  [['app:a', 'app:b'], 'prefix app:'],
  [['queue:default', 'queues'], 'database 3'],
  [['$(x):a', '$(x):b'], 'database 3'],
  [['quorate:a', 'quorate:b'], 'database 3'],
])('the hint for %j is `quorate place %s`', (keys, words) => {
  const hint = new PlacementHint();
  for (const key of keys) hint.add(3, toBytes(key));
  expect(hint.text().split('quorate place ')[1]).toBe(words);
});
