/** What storing a key does for each origin. The tests of each encoding cover its decoding. */
import { describe, expect, it } from 'vitest';
import { ALL_SLOTS, encodeUtf8 } from '../../../../../src/foundation/base/index.js';
import { Origin } from '../../../../../src/shard/kv/state/moved-key.js';
import { ShardState } from '../../../../../src/shard/kv/state/shard-state.js';
import { PREFIX_FULL } from '../../../../../src/shard/protocol/index.js';
import type { StoredItem } from '../../../../../src/shard/store/index.js';

const NOW_MS = 1_000_000;
const TTL_MS = 5000;
const LAST_VERSION = 50;
const OWN_VERSION = 7;
const KEY = encodeUtf8('p:key');

function shardWithRule(bytesMax = 0): ShardState {
  const state = new ShardState({ hashSeed: 1, ...ALL_SLOTS });
  const rule = { prefix: encodeUtf8('p:'), bytesMax, ttlMs: TTL_MS, eviction: 'never' } as const;
  state.replaceRules({ version: 1, rules: [rule] });
  state.timestampMs = NOW_MS;
  state.lastVersion = LAST_VERSION;
  state.feed.restartAt(0, 0, LAST_VERSION);
  return state;
}

/** Returns the item that the table has afterward. */
function store(state: ShardState, origin: Origin, expiryMs: number, check?: () => void): StoredItem | null {
  const { arriving, table } = state;
  const { item } = arriving;
  arriving.replaced = state.find(KEY, 0, KEY.length, NOW_MS) ? state.found : null;
  item.setKey(KEY, 0, KEY.length);
  item.setValue(new Uint8Array(1000), 0, 1000);
  item.hash = state.lookupHash;
  item.version = OWN_VERSION;
  item.expiryMs = expiryMs;
  if (origin === Origin.snapshot) table.beginLoad(1);
  try {
    state.storeArriving(origin, check);
  } finally {
    arriving.release();
  }
  if (origin === Origin.snapshot) table.endLoad();
  return state.findStored(0, state.lookupHash, KEY, 0, KEY.length) ? state.found : null;
}

describe.each([
  { name: 'snapshot', version: OWN_VERSION, lasting: 0, expired: NOW_MS, isLimited: false },
  { name: 'migration', version: OWN_VERSION, lasting: 0, expired: NOW_MS, isLimited: false },
  {
    name: 'image',
    version: LAST_VERSION + 1,
    lasting: NOW_MS + TTL_MS,
    expired: NOW_MS + 1,
    isLimited: true,
  },
  { name: 'scratch', version: LAST_VERSION + 1, lasting: NOW_MS + TTL_MS, expired: NOW_MS, isLimited: true },
  { name: 'copy', version: LAST_VERSION + 1, lasting: NOW_MS + TTL_MS, expired: null, isLimited: true },
] as const)('a key from the origin $name', ({ name, version, lasting, expired, isLimited }) => {
  const origin = Origin[name];

  it('gets a new version and the TTL of its rule only as a write', () => {
    const state = shardWithRule();
    const item = store(state, origin, 0);
    expect([item?.version, item?.expiryMs]).toEqual([version, lasting]);
    expect(state.lastVersion).toBe(Math.max(LAST_VERSION, version));
    expect(state.slotMigration.orphans.keyCount).toBe(name === 'migration' ? 1 : 0);
  });

  it('is stored, extended or dropped if it has expired', () => {
    expect(store(shardWithRule(), origin, NOW_MS)?.expiryMs ?? null).toBe(expired);
  });

  it('is rejected by a full prefix only as a write, which then changes nothing', () => {
    const state = shardWithRule(1);
    let error: unknown = null;
    try {
      store(state, origin, 0);
    } catch (thrown) {
      error = thrown;
    }
    expect(error).toBe(isLimited ? PREFIX_FULL : null);
    expect([state.databases.itemCount, state.lastVersion]).toEqual([isLimited ? 0 : 1, LAST_VERSION]);
  });
});

it('an expired copy deletes the key that it would have replaced, without a check of the limits', () => {
  const state = shardWithRule();
  store(state, Origin.copy, 0);
  expect(store(state, Origin.copy, NOW_MS, () => expect.unreachable())).toBeNull();
  expect([state.lastVersion, state.rules.list[0]?.usage.bytes]).toEqual([LAST_VERSION + 2, 0]);
});
