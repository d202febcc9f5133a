/** Compares range scans over real shards with a sorted list, and counts their work. */
import { afterEach, expect, it, vi } from 'vitest';
import {
  ALL_SLOTS,
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  KeyPlacements,
  must,
  Prng,
} from '../../../../src/foundation/base/index.js';
import {
  RangeScan,
  SCAN_OPERATION,
  SCAN_PAGE,
  type RangeQuery,
} from '../../../../src/foundation/cache-codec/index.js';
import {
  encodeCountKeys,
  encodeScan,
  encodeSetBudget,
  readKeyCount,
  readPageHead,
  withinPrefix,
  type Kv,
} from '../../../../src/shard/kv/index.js';
import { growthOf } from '../../../support/growth.js';
import { blockCounts } from '../../../../src/shard/store/table/blocks.js';
import { reclaimPages } from '../../../../src/shard/store/table/pages.js';
import { checkRuleUsage } from '../../../sim/checks/rule-usage.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';
import { call, chunksOf, cmd, encodeEntry, latin1, loadedFrom } from '../../../unit/shard/kv/kv-driver.js';
import { encoded, RuleDriver, SCAN_FOR_RULES, type Rules } from '../../../unit/shard/kv/rules/rule-driver.js';
import { OrderedIndex } from '../../../../src/shard/kv/rules/ordered-index.js';

const ordered = true;
const bytesOf = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, 'latin1'));
const EVERYTHING: RangeQuery = {
  prefix: EMPTY_BYTES,
  start: undefined,
  end: undefined,
  isDescending: false,
  count: Infinity,
  passBytes: Infinity,
  shards: [ALL_SLOTS],
};
const fill = (shard: RuleDriver, count: number): unknown =>
  shard.apply(...Array.from({ length: count }, (_, i) => cmd.set(`a${i}`, 'value')));

afterEach(() => void vi.restoreAllMocks());

/** Takes up to `query.count` keys. The shard seems to split at random slots, and to gain and lose its indexes. */
function scan(kv: Kv, database: number, query: RangeQuery, prng: Prng): { keys: string[]; range: RangeScan } {
  const range = new RangeScan(query);
  const keys: string[] = [];
  while (!range.isDone && keys.length < query.count) {
    const key = range.take();
    if (key !== null) {
      keys.push(latin1(key));
      continue;
    }
    const pages = range.requests(2).map((request) => {
      const op = SCAN_OPERATION.decode(SCAN_OPERATION.encode(request));
      const { firstSlot, isDescending } = op;
      const endSlot = op.endSlot - (prng.chance(0.05) ? prng.below(op.endSlot - firstSlot) : 0);
      const sortedCount = prng.chance(0.1) ? 0 : 1 + prng.below(op.sortedCount);
      const bounds = {
        firstSlot,
        lastSlot: endSlot - 1,
        endHash: 2 ** 32,
        hashStep: 1,
        range: { ...withinPrefix(op, op.prefix), sortedCount, isDescending },
      };
      const command = cmd.inDatabase(
        database,
        encoded((w) => encodeScan(w, op.cursor, 700, null, undefined, bounds)),
      );
      const out = new ByteWriter();
      kv.read(command, 0, command.length, kv.timestampMs(), out);
      const reader = new ByteReader(out.view());
      const { nextHash, keyCount } = readPageHead(reader);
      const next = (): Uint8Array => (reader.skip(1), reader.view(reader.u32()));
      const page = {
        keys: Array.from({ length: keyCount }, next),
        endSlot,
        cursor: nextHash,
        isLast: nextHash === 2 ** 32,
      };
      return {
        ...SCAN_PAGE.decode(EMPTY_BYTES),
        ...page,
        ...(reader.remaining > 0 && { isSorted: true, nextBound: next() }),
      };
    });
    range.onPages(pages);
  }
  return { keys, range };
}

function liveBlocks(): number {
  while (reclaimPages(1000));
  return blockCounts.live;
}

const OPTIONS = { limits: { replyBytesMax: 100_000 } };
/** Its reply exceeds the limit. */
const ROLLED_BACK = cmd.transaction([
  call('del', 'a7'),
  cmd.set('aX', ''),
  cmd.swapDatabases(0, 1),
  cmd.flushAll(),
  cmd.set('aY', 'v'.repeat(1000)),
  ...Array.from({ length: 101 }, () => cmd.get('aY')),
]);

const RULES: Rules[] = [
  { a: {} },
  { a: { ordered } },
  { '': { ordered }, ab: { ordered } },
  { a: { ordered, bytesMax: 2000, diskBytesMax: 10_000_000 }, b: { ordered } },
];

it.each(Array.from({ length: seedsToPlay(6) }, (_, i) => i + 1))(
  'scans match a sorted list, replicas agree, and no page is leaked (seed %i)',
  (seed) => {
    const prng = new Prng(seed);
    const blocksBefore = liveBlocks();
    const shard = new RuleDriver({}, OPTIONS);
    /** The expiry of each key, by database. */
    const model = [
      new Map(Array.from({ length: 1300 }, (_, i) => [`a${i}`, Infinity])),
      new Map<string, number>(),
    ];
    const drawKey = (lengthMax = 3): string =>
      Array.from({ length: prng.below(lengthMax + 1) }, () =>
        prng.pick(['a', 'a', 'b', '1', '\0', '\xff', 'a'.repeat(300)]),
      ).join('');
    fill(shard, 1300);
    shard.setRules(prng.pick(RULES));
    let follower = loadedFrom(chunksOf(shard.kv), OPTIONS);

    for (let step = 0; step < 80; step++) {
      const database = prng.below(2);
      const items = must(model[database], 'database');
      const applied = shard.log.length;
      const run = (command: Uint8Array): unknown => shard.run(cmd.inDatabase(database, command));
      const flush = cmd.inDatabase(database, cmd.flush());
      const isLive = (key: string): boolean => (items.get(key) ?? 0) > shard.nowMs;
      shard.nowMs++;
      for (const key of [drawKey(), drawKey(), drawKey()]) {
        const ttlMs = prng.pick([Infinity, 5]);
        if (run(cmd.set(bytesOf(key), 'v', ttlMs === Infinity ? {} : { px: ttlMs })) === 'OK')
          items.set(key, shard.nowMs + ttlMs);
      }
      const [key, target] = [prng.pick([...items.keys()]), drawKey()];
      prng.pick<() => unknown>([
        () => (run(call('del', bytesOf(key))), items.delete(key)),
        () => {
          if (run(call('rename', bytesOf(key), bytesOf(target))) !== 'OK' || key === target) return;
          items.set(target, items.get(key) ?? 0).delete(key);
        },
        () => (run(cmd.swapDatabases(0, 1)), model.reverse()),
        () => step > 50 && (shard.run(prng.pick([flush, cmd.transaction([flush, flush])])), items.clear()),
        () => expect(shard.run(ROLLED_BACK)).toBe('-transactionTooLarge'),
        () => shard.setRules(prng.pick(RULES)),
        () => shard.run(SCAN_FOR_RULES),
        () => shard.settle(),
        () => shard.reap(),
      ])();
      checkRuleUsage(shard.kv);
      shard.log.slice(applied).forEach((entry, i) => follower.apply(applied + i + 1, 1, entry, null));
      expect([follower.stateHash(), follower.charge]).toEqual([shard.kv.stateHash(), shard.kv.charge]);
      if (prng.chance(0.1)) {
        follower.close();
        follower = loadedFrom(chunksOf(shard.kv), OPTIONS);
      }

      const [prefix, start, end] = [drawKey(1), drawKey(2), prng.chance(0.5) ? drawKey() : undefined];
      const isDescending = prng.chance(0.5);
      const expected = [...items.keys()]
        .filter(
          (each) =>
            isLive(each) && each.startsWith(prefix) && each >= start && (end === undefined || each < end),
        )
        .sort();
      if (isDescending) expected.reverse();
      const query = {
        ...EVERYTHING,
        prefix: bytesOf(prefix),
        start: bytesOf(start),
        end: end === undefined ? end : bytesOf(end),
        isDescending,
        passBytes: prng.pick([1500, Infinity]),
      };
      const first = scan(shard.kv, model.indexOf(items), { ...query, count: 1 + prng.below(9) }, prng);
      const last = first.keys.at(-1);
      const resumed = prng.chance(0.5) ? { cursor: first.range.cursor } : { after: bytesOf(last ?? '') };
      const rest = first.range.isDone
        ? []
        : scan(follower, model.indexOf(items), { ...query, ...resumed }, prng).keys;
      expect([...first.keys, ...rest].join()).toBe(expected.join());
    }
    for (const kv of [shard.kv, follower]) kv.close();
    expect(liveBlocks()).toBe(blocksBefore);
  },
);

it('a scan reads all slots again if the placements change between its pages', () => {
  const range = new RangeScan(EVERYTHING);
  const read = (keys: string[], endSlot: number, placementsDigest: number): unknown[] => [
    range.requests(1)[0]?.firstSlot,
    range.onPages([
      { ...SCAN_PAGE.decode(EMPTY_BYTES), keys: keys.map(bytesOf), endSlot, placementsDigest, isLast: true },
    ]),
  ];
  expect([read(['b'], 100, 1), read([], 16_384, 2), read(['b', 'a'], 16_384, 2)]).toEqual([
    [0, 'unchanged'],
    [100, 'restarted'],
    [0, 'advanced'],
  ]);
  expect([range.take(), range.take(), range.isDone]).toEqual([bytesOf('a'), bytesOf('b'), true]);
});

it('an index is built in bounded steps, and only while the shard has memory for it', () => {
  const shard = new RuleDriver({ a: {} });
  const setBudget = (version: number, bytesMax: number): unknown =>
    shard.run(encoded((w) => encodeSetBudget(w, { version, bytesMax, itemsMax: 0 })));
  fill(shard, 4000);
  const { charge } = shard.kv;
  setBudget(1, charge);
  const insert = vi.spyOn(OrderedIndex.prototype, 'insert');
  shard.setRules({ a: { ordered } });
  shard.run(SCAN_FOR_RULES);
  expect(insert).toHaveBeenCalledTimes(1024);
  expect(encoded((w) => shard.kv.encodeRuleCommand(must(shard.kv.rules.list[0], 'rule'), w))).toHaveLength(0);
  expect(scan(shard.kv, 0, { ...EVERYTHING, prefix: bytesOf('a') }, new Prng(1)).keys).toHaveLength(4000);
  setBudget(2, 2 * charge);
  expect([shard.settle(), insert.mock.calls.length]).toEqual([3, 4000]);
  shard.setRules({ a: {} });
  expect(shard.kv.charge).toBe(charge);
});

it('the leader reserves what a key adds to the index, which is nothing for other keys', () => {
  const shard = new RuleDriver({ a: { ordered } });
  const added = ['a1234', 'b1234'].map((key) => {
    const [command, { charge }] = [cmd.set(key, ''), shard.kv];
    const growth = growthOf(command, shard.kv);
    shard.run(command);
    return [growth.bytes, shard.kv.charge - charge];
  });
  expect(added).toEqual([
    [32, 32],
    [21, 21],
  ]);
});

it('evicted keys leave the index, also while it is being built', () => {
  const shard = new RuleDriver();
  fill(shard, 3000);
  shard.setRules({ a: { ordered, bytesMax: 10_000, eviction: 'lru' } });
  shard.settle();
  checkRuleUsage(shard.kv);
  expect(shard.kv.itemCount).toBeLessThan(500);
  expect(scan(shard.kv, 0, { ...EVERYTHING, prefix: bytesOf('a') }, new Prng(1)).keys).toHaveLength(
    shard.kv.itemCount,
  );
});

it('index edits make an entry pause sooner', () => {
  const keys = Array.from({ length: 10 }, (_, i) => 'a'.repeat(5000) + i);
  const pauses = (rules: Rules): boolean[] => {
    const { kv, nowMs, log } = new RuleDriver(rules, { sliceSteps: 100_000 });
    return [keys.map((key) => cmd.set(key, '')), keys.map((key) => call('del', key))].map((commands, i) => {
      kv.apply(log.length + 1 + i, 1, encodeEntry(nowMs, commands), null);
      const { isPaused } = kv;
      while (kv.isPaused) kv.continueApply();
      return isPaused;
    });
  };
  expect(pauses({ a: {} })).toEqual([false, false]);
  expect(pauses({ a: { ordered } })).toEqual([true, true]);
});

it('moving keys to disk leaves the index alone', () => {
  const shard = new RuleDriver({ a: { ordered } });
  fill(shard, 100);
  const onChange = vi.spyOn(OrderedIndex.prototype, 'onChange');
  shard.setRules({ a: { ordered, bytesMax: 500, diskBytesMax: 100_000 } });
  shard.settle();
  checkRuleUsage(shard.kv);
  expect(shard.kv.figures().coldItems).toBeGreaterThan(50);
  expect(onChange.mock.calls.length).toBe(0);
});

it('the size of the keys that a placement would move includes their index', () => {
  const shard = new RuleDriver({ a: { ordered } }, { firstSlot: 1 });
  fill(shard, 10);
  const table = new KeyPlacements([{ prefix: 'a', slot: 0, isQueue: false }]);
  const [command, out] = [encoded((w) => encodeCountKeys(w, 0, table)), new ByteWriter()];
  shard.kv.read(command, 0, command.length, 0, out);
  expect(readKeyCount(new ByteReader(out.view()))?.slots).toEqual([
    { slot: 0, keys: 10, bytes: shard.kv.charge },
  ]);
});
