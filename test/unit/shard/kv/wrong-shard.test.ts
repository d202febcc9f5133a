/** Commands that reach the wrong shard because of a stale or incorrect map. */
import { expect, test } from 'vitest';

import { slotOfKey } from '../../../../src/foundation/base/index.js';
import { cmd, KvDriver, toBytes } from './kv-driver.js';

const LAST_SLOT = 8191;
const REJECTED = '!STALE_MAP 0';

function keysWhere(isOwn: boolean): string[] {
  const names = Array.from({ length: 40 }, (_, i) => `key-${i}`);
  return names.filter((name) => slotOfKey(toBytes(name)) <= LAST_SLOT === isOwn);
}

const [own = '', ownToo = ''] = keysWhere(true);
const [strange = ''] = keysWhere(false);

test("a shard rejects a write to another shard's key at apply time, and nothing changes", () => {
  const d = new KvDriver({ firstSlot: 0, lastSlot: LAST_SLOT });
  d.run(cmd.set(own, 'kept'));
  const before = d.kv.lastVersion;
  const commands = [
    cmd.set(strange, 'lost'),
    cmd.incrby(strange, 1n),
    cmd.getDel(strange),
    cmd.versioned(cmd.set(strange, 'lost')),
    cmd.many('del', [own, strange]),
    cmd.mset([
      [ownToo, 'half'],
      [strange, 'lost'],
    ]),
  ];
  expect(d.apply(...commands)).toEqual(commands.map(() => REJECTED));
  expect([d.kv.lastVersion, d.kv.itemCount]).toEqual([before, 1]);
  expect(d.run(cmd.many('mget', [own, ownToo]))).toEqual(['$kept', null]);
});

test('a shard also rejects a read of such a key, because its absence here means nothing', () => {
  const d = new KvDriver({ firstSlot: 0, lastSlot: LAST_SLOT });
  expect(d.read(cmd.get(own))).toBe(null);
  for (const command of [cmd.get(strange), cmd.many('mget', [own, strange]), cmd.many('exists', [strange])])
    expect(d.read(command)).toBe(REJECTED);
});
