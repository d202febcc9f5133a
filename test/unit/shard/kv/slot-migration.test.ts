/** Two shards' state machines in a slot migration, with the test as the coordinator. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import {
  ByteWriter,
  KeyPlacements,
  NO_PLACEMENTS,
  NO_SLOTS,
  Prng,
  slotOfKey,
  type OwnedKeys,
  type SlotRange,
} from '../../../../src/foundation/base/index.js';
import {
  BatchState,
  beginCommand,
  beginCompareCopy,
  beginReceive,
  encodeDropOrphans,
  encodeListCopy,
  encodeReadBatch,
  encodeReadWithheld,
  encodeSeal,
  encodeSetOwnership,
  forEachRecord,
  KeyCounts,
  Op,
  readBatch,
  readMigrationOutcome,
  MigrationOutcome,
  type Batch,
  type Summary,
} from '../../../../src/shard/protocol/index.js';
import {
  encodeChanges,
  encodeEvict,
  encodePromote,
  encodeReap,
  encodeSetBudget,
  encodeSetRules,
  type KvOptions,
  type RuleOptions,
} from '../../../../src/shard/kv/index.js';
import { Item } from '../../../../src/shard/store/table/item.js';
import { KeptVersions } from '../../../../src/shard/store/types/kept-collections.js';
import { checkRuleUsage } from '../../../sim/checks/rule-usage.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import {
  call,
  chunksOf,
  cmd,
  encodeEntry,
  KvDriver,
  loadedFrom,
  stampOf,
  toBytes,
  dueForReap,
  type Shown,
} from './kv-driver.js';
import { liveBlocks } from './types/types-driver.js';

const ALL = { firstSlot: 0, lastSlot: 16_383 };
const LOWER = { firstSlot: 0, lastSlot: 8191 };
const UPPER = { firstSlot: 8192, lastSlot: 16_383 };
const STALE = '!STALE_MAP 0';
/** `{a}` is in the upper half, which moves, and `{b}` in the lower one. */
const moves = (key: string): boolean => slotOfKey(toBytes(key)) >= UPPER.firstSlot;

function encode(write: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter();
  write(w);
  return w.take();
}

const keysOf = (slots: SlotRange, placements = NO_PLACEMENTS): OwnedKeys => ({ ...slots, placements });
const setOwnership = (
  epoch: number,
  slots: SlotRange,
  next: SlotRange | null = null,
  placed = NO_PLACEMENTS,
): Uint8Array =>
  encode((w) =>
    encodeSetOwnership(w, { ...keysOf(slots, placed), epoch, next: next && keysOf(next, placed) }),
  );

/** Hands the upper half to a new shard, or with `isMerge` to the shard that has the lower half. */
class Pair {
  readonly source: KvDriver;
  readonly target: KvDriver;
  epoch = 0;
  sentBytes = 0;
  placements = NO_PLACEMENTS;
  private readonly before: readonly [SlotRange, SlotRange];
  private readonly after: readonly [SlotRange, SlotRange];
  private token = 0;
  private received = 0;

  constructor(isMerge = false, options: Partial<KvOptions> = {}) {
    this.before = isMerge ? [UPPER, LOWER] : [ALL, NO_SLOTS];
    this.after = isMerge ? [NO_SLOTS, ALL] : [LOWER, UPPER];
    this.source = new KvDriver({ valueBytesMax: 2 ** 24, ...this.before[0], ...options });
    this.target = new KvDriver({ valueBytesMax: 2 ** 24, ...this.before[1], ...options });
  }

  get both(): readonly KvDriver[] {
    return [this.source, this.target];
  }

  begin(): this {
    this.token = this.received = 0;
    return this.tell(this.before, this.after);
  }

  abort(): this {
    return this.tell(this.before, null);
  }

  commit(): this {
    return this.tell(this.after, null);
  }

  private tell(slots: readonly SlotRange[], next: readonly SlotRange[] | null): this {
    this.epoch++;
    this.both.forEach((d, i) =>
      d.run(setOwnership(this.epoch, slots[i] as SlotRange, next?.[i], this.placements)),
    );
    return this;
  }

  read(copyBytes: number, token = this.token): Batch | null {
    return readBatch(this.result(copyBytes, token));
  }

  result(copyBytes: number, token: number): Uint8Array {
    const [command, out] = [
      encode((w) => encodeReadBatch(w, this.epoch, token, copyBytes)),
      new ByteWriter(),
    ];
    this.source.kv.read(command, 0, command.length, this.source.nowMs, out);
    return out.view();
  }

  receiveCommand(records: Uint8Array, last: Summary | null = null, number = this.received): Uint8Array {
    return encode((w) => {
      beginReceive(w, this.epoch, number, last);
      w.bytes(records);
    });
  }

  /** Returns the batch's state, or -1 if the attempt has failed. */
  copy(copyBytes = 1024 * 1024): number {
    const batch = this.read(copyBytes);
    if (batch === null) return -1;
    const command = this.receiveCommand(batch.records);
    let status = this.target.run(command);
    for (; status === BigInt(MigrationOutcome.dropping); status = this.target.run(command)) this.clean();
    if (status !== BigInt(MigrationOutcome.done)) return -1;
    this.token = batch.token;
    this.received++;
    this.sentBytes += batch.records.length;
    return batch.state;
  }

  catchUp(): this {
    for (let state = 0; state < BatchState.caughtUp;) expect((state = this.copy())).not.toBe(-1);
    return this;
  }

  seal(): this {
    expect(this.source.run(encode((w) => encodeSeal(w, this.epoch)))).toBe(BigInt(MigrationOutcome.done));
    return this;
  }

  prepare(): this {
    this.catchUp();
    const summary = this.read(0)?.summary as Summary;
    const none = new Uint8Array(0);
    this.source.run(this.receiveCommand(none, summary, 0));
    const entry = encodeEntry(this.target.nowMs, [
      this.receiveCommand(none, { ...summary, keyCounts: new KeyCounts() }),
    ]);
    let orphans: unknown;
    this.target.log.push(entry);
    this.target.kv.apply(this.target.log.length, 1, entry, {
      onResult: (_, bytes, start, end) => void (orphans = readMigrationOutcome(bytes.slice(start, end))),
    });
    expect(orphans).toEqual({ keyCounts: summary.keyCounts, aheadOfWallMs: 0 });
    return this;
  }

  clean(): this {
    for (const d of this.both) while (d.kv.isDroppingOrphans) d.run(encode(encodeDropOrphans));
    return this;
  }

  finish(): this {
    return this.seal().prepare().commit().clean();
  }

  /** A replica that loads a snapshot, and one that replays the log, must have the same state. */
  checkReplicas(): void {
    this.both.forEach((d, i) => {
      const replayed = new KvDriver({ valueBytesMax: 2 ** 24, ...this.before[i], sliceSteps: 500 });
      d.log.forEach((entry, at) => replayed.kv.apply(at + 1, 1, entry, null));
      while (replayed.kv.isApplying) replayed.kv.continueApply();
      for (const kv of [replayed.kv, loadedFrom(chunksOf(d.kv))]) {
        expect(kv.stateHash()).toBe(d.kv.stateHash());
        kv.close();
      }
    });
  }
}

function fill(d: KvDriver, prefix: string, count: number): string[] {
  const keys = Array.from({ length: count }, (_, i) => `${prefix}${i}`);
  d.run(cmd.mset(keys.map((key) => [key, key])));
  return keys;
}

const numbers = (from: number, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `element-${from + i}`);

/** A write to a key whose name begins with the letter of its type. */
function randomWrite(prng: Prng, key: string): Uint8Array {
  const some = (): string[] => numbers(prng.below(3000), prng.pick([1, 1, 3, 200, 1500]));
  const rank = (): number => prng.below(600) - 300;
  const writes: Record<string, (() => Uint8Array)[]> = {
    v: [
      () => call('set', key, 'x'.repeat(prng.pick([1, 100, 20_000]))),
      () => call('append', key, 'y'.repeat(prng.pick([1, 9000]))),
    ],
    l: [
      () => call(prng.pick(['lpush', 'rpush']), key, ...some()),
      () => call(prng.pick(['lpop', 'rpop']), key, prng.pick([1, 50, 700])),
      () => call('lset', key, rank(), 'z'.repeat(prng.pick([1, 300]))),
      () => call('lrem', key, 0, ...numbers(prng.below(3000), 1)),
    ],
    h: [
      () => call('hset', key, ...some().flatMap((field) => [field, prng.u32()])),
      () => call('hdel', key, ...some()),
    ],
    s: [() => call('sadd', key, ...some()), () => call('srem', key, ...some())],
    z: [
      () => call('zadd', key, ...some().flatMap((member) => [prng.below(99), member])),
      () => call('zremrangebyrank', key, rank(), rank()),
    ],
    x: [
      () => call('xadd', key, '*', 'f', 'v'.repeat(prng.below(400))),
      () => call('xtrim', key, 'maxlen', 5),
    ],
  };
  const any = [
    () => call('del', key),
    () => call('pexpire', key, prng.pick([5, 1e9])),
    () => call('persist', key),
  ];
  return prng.pick(prng.below(12) === 0 ? any : (writes[key[0] as string] ?? any))();
}

function contentOf(d: KvDriver, key: string, database: number): Shown[] {
  const reads: Record<string, Uint8Array> = {
    v: call('get', key),
    l: call('lrange', key, 0, -1),
    h: call('hgetall', key),
    s: call('smembers', key),
    z: call('zrange', key, 0, -1, 'withscores'),
    x: call('xrange', key, '-', '+'),
  };
  const commands = [reads[key[0] as string] as Uint8Array, cmd.versioned(call('pexpiretime', key))];
  return commands.map((command) => d.read(cmd.inDatabase(database, command)));
}

test.each([1, 6, 2, 5, 3, 4].slice(0, 2 * seedsToPlay(3)))(
  'keys of every type arrive with their versions while they change (seed %d)',
  (seed) => {
    const prng = new Prng(seed);
    const blocksBefore = liveBlocks();
    const isMerge = seed % 2 === 0;
    const pair = new Pair(isMerge, { limits: { requestStepsMax: 400_000, stepsPerElement: 0 } });
    const { source, target } = pair;
    const keys = [...'vvlhszx'].flatMap((type, i) => numbers(10 * i, 4).map((name) => `${type}${name}`));
    const ownerOf = (key: string): KvDriver => (isMerge && !moves(key) ? target : source);
    const write = (count: number): void => {
      for (let i = 0; i < count; i++) {
        const key = prng.pick(keys);
        const command = cmd.inDatabase(prng.pick([0, 0, 3]), randomWrite(prng, key));
        // The second one exceeds the work budget, and is rolled back.
        const failing = (): Uint8Array =>
          cmd.transaction([command, call('setrange', key.replace(/.*/, '{$&}'), 2 ** 23, 'x'), command]);
        ownerOf(key).run(prng.below(20) === 0 ? failing() : command);
        target.nowMs = source.nowMs += prng.below(3);
        if (prng.below(10) === 0)
          for (const d of pair.both) d.run(encode((w) => encodeReap(w, dueForReap(d.kv, d.nowMs, 9))));
      }
    };
    write(150);
    fill(source, '{a}', 3000);
    pair.begin();
    for (let round = 0; round < 5; round++) pair.copy(2000);
    if (seed > 4) pair.begin();
    while (pair.copy(prng.pick([0, 500, 30_000])) === BatchState.copying) write(prng.below(6));
    write(30);
    const moving = keys.filter(moves).flatMap((key) => [0, 3].map((database) => [key, database] as const));
    for (const d of pair.both) d.run(cmd.mark());
    const expected = moving.map(([key, database]) => contentOf(source, key, database));
    const sizeOf = (d: KvDriver): number => d.kv.figures().items;
    const size = sizeOf(source) + sizeOf(target);

    pair.seal().prepare().commit();
    expect(moving.map(([key, database]) => contentOf(target, key, database))).toEqual(expected);
    expect(sizeOf(source) + sizeOf(target)).toBe(size);
    pair.clean();
    expect(source.kv.itemCount + target.kv.itemCount).toBe(size);
    for (const d of pair.both) d.kv.close();
    expect(liveBlocks()).toBe(blocksBefore);
  },
);

test('the state has the same hash after a replay and after a snapshot, in every phase', () => {
  const pair = new Pair();
  fill(pair.source, 'key', 6000);
  pair.source.run(call('rpush', '{a}', ...numbers(0, 5000)));
  const steps = ['begin', 'copy', 'begin', 'catchUp', 'seal', 'prepare', 'commit', 'clean'] as const;
  for (const step of steps) {
    pair[step]();
    pair.checkReplicas();
  }
  expect(new KvDriver(LOWER).kv.stateHash()).not.toBe(new KvDriver(UPPER).kv.stateHash());
});

test('no shard serves a key between the seal and the commit, and an abort returns it to the source', () => {
  const pair = new Pair();
  const { source, target } = pair;
  const get = (): Shown[] => pair.both.map((d) => d.read(cmd.get('{a}')));
  source.apply(cmd.set('{a}', '1'), cmd.set('{b}', '2'));
  pair.begin().catchUp();
  expect(get()).toEqual(['$1', STALE]);
  const lateSeal = encode((w) => encodeSeal(w, pair.epoch));
  pair.seal().prepare();
  expect(get()).toEqual([STALE, STALE]);
  const whole = [cmd.flush(), cmd.dbsize(), cmd.scan(0, 10), cmd.swapDatabases(0, 1), call('randomkey')];
  expect(source.apply(...whole, cmd.set('{b}', '3'))).toEqual([...whole.map(() => STALE), 'OK']);

  pair.abort();
  expect([source.run(lateSeal), ...get(), target.kv.itemCount]).toEqual([
    BigInt(MigrationOutcome.broken),
    '$1',
    STALE,
    0,
  ]);
  pair.begin().finish();
  source.run(setOwnership(pair.epoch - 1, ALL));
  expect(get()).toEqual([STALE, '$1']);
});

test('a key keeps its version, and later versions are higher than any in its former shard', () => {
  const pair = new Pair(true);
  const { source, target } = pair;
  fill(source, '{a}', 100);
  source.nowMs += 400;
  source.run(call('del', '{a}99'));
  pair.begin().finish();
  expect(target.apply(cmd.versioned(cmd.get('{a}50')), cmd.versioned(cmd.set('{a}99', 'x')))).toEqual([
    ['${a}50', 51n],
    ['OK', 103n],
  ]);
  expect(target.kv.timestampMs()).toBe(source.nowMs);
});

test('orphaned keys are not counted, listed, reaped or evicted, and have no events', () => {
  const pair = new Pair(true);
  const { source, target } = pair;
  source.run(cmd.set('{a}', '1', { px: 5 }));
  target.run(cmd.set('{b}', '2'));
  pair.begin().catchUp();
  target.nowMs += 10;
  const hash = dueForReap(source.kv, target.nowMs, 1)[0]?.hash ?? 0;
  expect(dueForReap(target.kv, target.nowMs, 10)).toEqual([]);
  expect(target.run(encode((w) => encodeEvict(w, [{ hash, version: 1 }])))).toBe(0n);
  fill(source, '{a}', 50);
  pair.catchUp();
  expect(target.apply(cmd.dbsize(), call('keys', '*'), call('randomkey'))).toEqual([1n, ['${b}'], '${b}']);
  expect([target.kv.itemCount, target.kv.figures().items, target.kv.lastVersion]).toEqual([52, 1, 1]);
});

test.each([
  ['source', cmd.flush()],
  ['source', cmd.swapDatabases(1, 0)],
  ['target', cmd.flushAll()],
  ['target', cmd.swapDatabases(0, 1)],
] as const)('a flush or swap of copied keys in the %s ends the attempt', (side, command) => {
  const pair = new Pair(true);
  fill(pair.source, '{a}', 10);
  pair.begin().catchUp();
  for (const d of pair.both) d.run(cmd.inDatabase(7, cmd.flush()));
  expect(pair.copy()).toBe(BatchState.caughtUp);
  pair[side].run(command);
  expect(pair.copy()).toBe(-1);
  const left = pair.source.kv.itemCount;
  expect(pair.begin().finish().target.kv.itemCount).toBe(left);
});

test('a large collection that keeps changing is sent once, and then only its changes', () => {
  const pair = new Pair();
  const { source, target } = pair;
  for (let at = 0; at < 60_000; at += 5000) {
    source.run(call('rpush', '{a}list', ...numbers(at, 5000)));
    source.run(call('zadd', '{a}zset', ...numbers(at, 5000).flatMap((member, i) => [i, member])));
  }
  let round = 0;
  const change = (): unknown =>
    source.apply(
      call('rpush', '{a}list', `pushed-${round++}`),
      call('lpop', '{a}list'),
      call('lset', '{a}list', (round * 7919) % 60_000, 'set'),
      call('zincrby', '{a}zset', 1000, `element-${(round * 7919) % 60_000}`),
    );
  for (pair.begin(); pair.copy(30_000) === BatchState.copying;) change();
  const sentOnce = pair.catchUp().sentBytes;
  for (let i = 0; i < 20; i++) {
    change();
    expect(pair.copy(0)).toBe(BatchState.caughtUp);
  }
  expect(pair.sentBytes - sentOnce).toBeLessThan(20 * 3000);
  const reads = [call('lrange', '{a}list', 0, -1), call('zrange', '{a}zset', 0, -1, 'withscores')];
  const expected = JSON.stringify(reads.map((read) => source.read(read)));
  pair.finish();
  expect(JSON.stringify(reads.map((read) => target.read(read))) === expected).toBe(true);
});

test('a long list is sent in small records, so that the target can pause between them', () => {
  const pair = new Pair();
  pair.source.run(call('rpush', '{a}list', ...numbers(0, 10_000)));
  const { records } = pair.begin().read(2 ** 20) as Batch;
  const lengths: number[] = [];
  forEachRecord(records, (start, end) => void lengths.push(end - start));
  expect(Math.max(...lengths)).toBeLessThan(records.length / 4);
  expect(pair.catchUp().finish().target.run(call('llen', '{a}list'))).toBe(10_000n);
});

test('a batch may be read and received twice, and no other replica continues the copy', () => {
  const pair = new Pair();
  fill(pair.source, 'key', 1000);
  pair.begin().copy(500);
  const batch = pair.read(500) as Batch;
  pair.source.run(cmd.set('{a}', 'later'));
  expect([pair.read(500), pair.read(500, 12_345)]).toEqual([batch, null]);
  const [command, skipping] = [
    pair.receiveCommand(batch.records),
    pair.receiveCommand(batch.records, null, 3),
  ];
  expect(pair.target.apply(command, command, skipping)).toEqual([0n, 0n, BigInt(MigrationOutcome.broken)]);
  pair.source.kv = loadedFrom(chunksOf(pair.source.kv));
  expect(pair.read(500)).toBeNull();
});

test('a target without memory rejects a batch, and accepts it once memory is free', () => {
  const pair = new Pair();
  const setBudget = (version: number, bytesMax: number): Shown =>
    pair.target.run(encode((w) => encodeSetBudget(w, { version, bytesMax, itemsMax: 0 })));
  fill(pair.source, '{a}', 1000);
  setBudget(1, 100);
  pair.begin().copy(500);
  expect(pair.target.run(pair.receiveCommand((pair.read(500) as Batch).records))).toBe(
    BigInt(MigrationOutcome.full),
  );
  setBudget(2, 0);
  expect(pair.finish().target.run(cmd.dbsize())).toBe(1000n);
});

test('a target without memory accepts removals', () => {
  const pair = new Pair();
  fill(pair.source, '{a}', 100);
  pair.source.run(cmd.set('{a}', 'v'));
  pair.begin().catchUp();
  pair.target.run(encode((w) => encodeSetBudget(w, { version: 1, bytesMax: 100, itemsMax: 0 })));
  pair.source.run(call('del', '{a}'));
  expect(pair.finish().target.run(cmd.dbsize())).toBe(100n);
});

test('cold items of two shards that have the same versions keep their values after a merge', () => {
  const pair = new Pair(true);
  const rule = {
    prefix: toBytes('{'),
    bytesMax: 1,
    diskBytesMax: 2 ** 30,
    ttlMs: 0,
    eviction: 'never',
  } as const;
  const values = [...'ab'].flatMap((tag) => numbers(0, 20).map((name) => `{${tag}}${name}`));
  for (const d of pair.both) d.run(encode((w) => encodeSetRules(w, { version: 1, rules: [rule] })));
  for (const key of values) (moves(key) ? pair.source : pair.target).run(cmd.set(key, key.repeat(500)));
  const { target } = pair.begin().finish();
  expect(target.kv.figures().coldItems).toBeGreaterThan(30);
  for (const key of values) expect(target.read(cmd.get(key))).toBe(`$${key.repeat(500)}`);
  expect(target.kv.rules.list[0]?.usage.items).toBe(40);
  pair.checkReplicas();
});

test('two keys with the same hash and version are told apart in the same way by every replica', () => {
  const pair = new Pair(true);
  // These have the same hash with the driver's seed.
  const [stays, moving] = ['{b}47006', '{a}2572'];
  pair.target.run(cmd.set(stays, 'v'));
  pair.source.run(cmd.set(moving, 'v', { px: 100 }));
  const { target } = pair.begin().finish();
  const [first, second] = [target.kv, loadedFrom(chunksOf(target.kv))];
  expect(dueForReap(second, target.nowMs + 100, 9)).toEqual(dueForReap(first, target.nowMs + 100, 9));
  expect(target.run(call('keys', '*'))).toEqual([`$${moving}`, `$${stays}`]);
  target.nowMs += 100;
  expect([target.reap(), target.run(call('keys', '*'))]).toEqual([1n, [`$${stays}`]]);
});

test.each([
  [['rename', '{a}', '{b}'], null],
  [['copy', '{a}', '{b}', 'replace'], '$new'],
] as const)('%j replaces a key from another shard that has the same version', ([name, ...args], left) => {
  const pair = new Pair(true);
  pair.source.run(cmd.set('{a}', 'new'));
  pair.target.run(cmd.set('{b}', 'old'));
  const { target } = pair.begin().finish();
  target.run(call(name, ...args));
  expect(target.apply(cmd.get('{a}'), cmd.get('{b}'))).toEqual([left, '$new']);
});

function setRule(version: number, options: Partial<RuleOptions>): Uint8Array {
  const rule = { prefix: toBytes('{'), bytesMax: 0, diskBytesMax: 0, ttlMs: 0, eviction: 'never' } as const;
  return encode((w) => encodeSetRules(w, { version, rules: [{ ...rule, ...options }] }));
}

/** Merges two shards whose last keys have the same hash and version. The key that moves is in `database`. */
function mergeTwins(stays: Uint8Array, database: number, rule: Uint8Array): { pair: Pair; hash: number } {
  const pair = new Pair(true);
  for (const d of pair.both) d.apply(rule);
  for (const d of pair.both) d.run(cmd.set(d === pair.source ? '{a}' : '{b}', 'v'.repeat(9000)));
  pair.target.run(stays);
  pair.source.run(cmd.inDatabase(database, cmd.set('{a}2572', 'v', { px: 100_000 })));
  const hash = dueForReap(pair.source.kv, pair.source.nowMs + 200_000, 1)[0]?.hash ?? 0;
  return { pair: pair.begin().finish(), hash };
}

const TIERED = { bytesMax: 1, diskBytesMax: 2 ** 30 };

test('a larger batch holds more cold keys', () => {
  const [usual, large] = [32 * 1024, 512 * 1024].map((copyBytes) => {
    const pair = new Pair();
    pair.source.run(setRule(1, { ...TIERED, prefix: toBytes('{a}') }));
    pair.source.apply(...Array.from({ length: 2000 }, (_, i) => cmd.set(`{a}${i}`, 'v')));
    expect(pair.source.kv.figures().coldItems).toBe(2000);
    return pair.begin().read(copyBytes)?.copiedKeys;
  });
  expect(usual).toBeLessThan(100);
  expect(large).toBeGreaterThan(500);
});

test('replicas evict the same one of two cold keys with the same hash and version', () => {
  const { pair, hash } = mergeTwins(cmd.set('{b}47006', 'v'), 0, setRule(1, TIERED));
  const other = new KvDriver(ALL);
  other.kv = loadedFrom(chunksOf(pair.target.kv));
  other.nowMs = pair.target.nowMs += 200_000;
  const reap = encode((w) => encodeReap(w, [{ hash, version: 2 }]));
  expect([pair.target.run(reap), other.run(reap)]).toEqual([1n, 1n]);
  expect(other.kv.stateHash()).toBe(pair.target.kv.stateHash());
});

test('promoting a cold key leaves a collection with the same hash and version in memory', () => {
  const rule = setRule(1, { ...TIERED, prefix: toBytes('{a}') });
  const { pair, hash } = mergeTwins(call('rpush', '{b}47006', ...numbers(0, 5000)), 1, rule);
  const { target } = pair;
  target.apply(
    setRule(2, { bytesMax: 2 ** 30, diskBytesMax: 2 ** 30 }),
    encode((w) => encodePromote(w, [hash])),
  );
  expect(target.run(call('lindex', '{b}47006', 4999))).toBe('$element-4999');
  pair.checkReplicas();
});

test('a new rule shortens the expiry of a key whose hash and version another database has too', () => {
  const { target } = mergeTwins(cmd.set('{b}47006', 'v', { px: 500 }), 1, setRule(1, {})).pair;
  target.run(setRule(2, { ttlMs: 1000 }));
  expect(target.run(cmd.inDatabase(1, call('pttl', '{a}2572')))).toBe(1000n);
});

test('a cold key is reaped although a key in memory has the same hash and version', () => {
  const { target } = mergeTwins(
    cmd.set('{b}47006', 'v'),
    0,
    setRule(1, { ...TIERED, prefix: toBytes('{a}') }),
  ).pair;
  target.nowMs += 200_000;
  expect([target.reap(), target.run(cmd.get('{b}47006'))]).toEqual([1n, '$v']);
});

test('an eviction skips a protected key that has the same hash and version', () => {
  const { pair, hash } = mergeTwins(
    cmd.set('{b}47006', 'v'),
    1,
    setRule(1, { prefix: toBytes('{b}'), bytesMax: 2 ** 20 }),
  );
  const evict = encode((w) => encodeEvict(w, [{ hash, version: 2 }]));
  expect(pair.target.apply(evict, cmd.get('{b}47006'))).toEqual([1n, '$v']);
});

test.each([
  ['overwritten', [cmd.set('{b}', 'new')]],
  ['swapped away', [cmd.swapDatabases(0, 1)]],
])('a watch of a key that was %s gets no value from another database', (_, later) => {
  const placements = new KeyPlacements([{ prefix: '', database: 1, slot: UPPER.firstSlot, isQueue: false }]);
  const pair = new Pair(true);
  pair.placements = placements;
  const { source, target } = pair.abort().clean();
  const from = target.kv.feed.newest;
  source.run(cmd.inDatabase(1, cmd.set('{b}', 'secret')));
  target.run(cmd.set('{b}', 'old'));
  pair.begin().finish();
  target.apply(...later);
  const filter = { prefixes: [], keys: [toBytes('{b}')], withValues: true };
  const [command, out] = [encode((w) => encodeChanges(w, from, filter)), new ByteWriter()];
  target.kv.read(command, 0, command.length, target.nowMs, out);
  expect(Buffer.from(out.view()).includes('{b}')).toBe(true);
  expect(Buffer.from(out.view()).includes('secret')).toBe(false);
});

test('two collections with the same version can be read in pieces at the same time', () => {
  const kept = new KeptVersions();
  const keys = ['a', 'b'].map((key) => toBytes(key));
  for (const key of keys) {
    const item = new Item();
    item.setKey(key, 0, key.length);
    kept.add(0, item, 0);
  }
  expect(keys.map((key) => kept.find(0, key, 0, 0) !== undefined)).toEqual([true, true]);
});

test.each([
  ['in memory', {}],
  ['on disk', TIERED],
])('expired orphaned keys %s do not keep a shard from reaping its own keys', (_, options) => {
  const pair = new Pair(true);
  const { source, target } = pair;
  for (const d of pair.both) d.run(setRule(1, options));
  source.apply(...numbers(0, 2000).map((name) => cmd.set(`{a}${name}`, 'v', { px: 500 })));
  target.apply(...numbers(0, 20).map((name) => cmd.set(`{b}${name}`, 'v', { px: 500 })));
  pair.begin().catchUp();
  target.nowMs += 5000;
  for (let tick = 0; tick < 20; tick++)
    target.run(encode((w) => encodeReap(w, dueForReap(target.kv, target.nowMs, 256))));
  expect(target.run(cmd.dbsize())).toBe(0n);
});

/** Writes 100-byte keys with the prefix `t` until the shard rejects them. Returns how many it took. */
function fillPrefix(d: KvDriver, countMax = 4000): number {
  const first = 1e6 + 10_000 * d.log.length;
  const writes = numbers(first, countMax).map((name) => cmd.set(`t${name}`, 'v'.repeat(83 - name.length)));
  return d.apply(...writes).filter((reply) => reply === 'OK').length;
}

test.each([
  ['split', false],
  ['merge', true],
])('a prefix stays within its limit at each step of a %s, whatever is written', (_, isMerge) => {
  const pair = new Pair(isMerge);
  for (const d of pair.both) d.run(setRule(1, { prefix: toBytes('t'), bytesMax: 300_000 }));
  const fillBoth = (): number => fillPrefix(pair.source) + fillPrefix(pair.target);
  expect(fillBoth()).toBe(3000);
  const steps = [
    () => pair.begin(),
    () => pair.copy(20_000),
    () => pair.abort(),
    () => pair.begin().catchUp(),
    () => pair.seal().prepare().commit(),
    () => pair.source.run(encode(encodeDropOrphans)),
  ];
  let added = 0;
  for (const step of steps) {
    step();
    added += fillBoth();
    pair.checkReplicas();
  }
  pair.clean();
  expect(added + fillBoth()).toBe(0);
  expect(pair.both.map((d) => d.kv.rules.list[0]?.usage.orphanedBytes)).toEqual([0, 0]);
});

test.each(['{a}', '{b}'])('a split adds no room for a prefix whose keys all have the tag %s', (tag) => {
  const pair = new Pair();
  for (const d of pair.both) d.run(setRule(1, { prefix: toBytes('t'), bytesMax: 300_000 }));
  pair.source.apply(...numbers(1000, 2800).map((name) => cmd.set(`t${tag}${name}`, 'v'.repeat(68))));
  let added = 0;
  for (const step of [
    () => pair.begin().catchUp().seal().prepare().commit(),
    () => pair.source.run(encode(encodeDropOrphans)),
    () => pair.clean(),
  ]) {
    step();
    added += fillPrefix(pair.source) + fillPrefix(pair.target);
    pair.checkReplicas();
  }
  expect(added).toBeGreaterThanOrEqual(99);
  expect(added).toBeLessThanOrEqual(200);
});

test.each([
  ['split', false],
  ['merge', true],
])('orphaned keys cause no rejections or evictions under a limit during a %s', (_, isMerge) => {
  const pair = new Pair(isMerge);
  for (const d of pair.both) d.run(setRule(1, { prefix: toBytes('t'), bytesMax: 300_000 }));
  for (const d of pair.both) fillPrefix(d, 2400);
  const roomOf = ({ kv }: KvDriver): number =>
    Math.max(...kv.rules.list.map(({ ceilingBytes, usage }) => ceilingBytes - usage.bytes));
  const room = roomOf(pair.source) + roomOf(pair.target);
  for (const step of [
    () => pair.begin().catchUp(),
    () => pair.seal().prepare().commit(),
    () => pair.clean(),
  ]) {
    step();
    expect(roomOf(pair.source) + roomOf(pair.target)).toBeGreaterThan(0.9 * room);
    for (const d of pair.both) {
      d.run(setRule(d.kv.rules.version + 1, { prefix: toBytes('t'), bytesMax: 300_000, eviction: 'lru' }));
      expect(d.kv.rules.list[0]?.excessBytes).toBe(0);
      d.run(setRule(d.kv.rules.version + 1, { prefix: toBytes('t'), bytesMax: 300_000 }));
    }
  }
});

test('a key under a rule keeps its expiry in a shard whose clock is behind', () => {
  const pair = new Pair();
  for (const d of pair.both) d.run(setRule(1, { ttlMs: 1000 }));
  pair.source.nowMs += 400;
  pair.source.run(cmd.set('{a}', 'v'));
  expect(pair.begin().finish().target.run(call('pttl', '{a}'))).toBe(1000n);
});

test("a copied key without a TTL isn't counted as expiring by a rule that only the target has", () => {
  const pair = new Pair();
  pair.source.run(cmd.set('{a}', 'v'));
  pair.target.run(setRule(1, { ttlMs: 1000 }));
  checkRuleUsage(pair.begin().finish().target.kv);
});

test('a large string that keeps changing is not sent again with every batch', () => {
  const pair = new Pair();
  const { source, target } = pair;
  const bytes = 3 * 2 ** 20;
  source.run(call('setrange', '{a}', bytes, 'x'));
  fill(source, '{a}', 3000);
  pair.begin();
  let round = 0;
  for (; round < 200 && pair.copy(2000) === BatchState.copying; round++)
    source.run(call('setrange', '{a}', round, 'y'));
  expect(round).toBeLessThan(200);
  pair.finish();
  expect(pair.sentBytes).toBeLessThan(4 * bytes);
  expect(target.run(call('getrange', '{a}', 0, round))).toBe(`$${'y'.repeat(round)}\0`);
});

test('a stream of new large values does not keep the other keys from being copied', () => {
  const pair = new Pair();
  const { source, target } = pair;
  // The larger database is copied first, so each upload is a change.
  fill(source, 'key', 2000);
  source.run(cmd.inDatabase(1, cmd.mset(numbers(0, 200).map((name) => [`{a}${name}`, 'v']))));
  for (pair.begin(); target.kv.itemCount <= 1000;) pair.copy(1000);
  let round = 0;
  do source.run(call('setrange', `{a}upload${round++}`, 2 ** 21, 'x'));
  while (round < 20 && pair.copy(4000) === BatchState.copying);
  expect(round).toBeLessThan(20);
  expect(pair.finish().target.run(cmd.inDatabase(1, cmd.dbsize()))).toBe(200n);
});

test('a shard that was recovered with half a copy drops it before it takes the slots', () => {
  const pair = new Pair();
  const { source, target } = pair;
  fill(source, 'key', 6000);
  source.run(call('zadd', '{a}', ...numbers(0, 5000).flatMap((member) => [1, member])));
  for (pair.begin(); target.kv.bytes < 100_000;) pair.copy(1000);
  pair.commit().clean();
  target.run(setOwnership(pair.epoch, UPPER));
  expect([target.run(cmd.dbsize()), target.run(cmd.set('{a}', 'v'))]).toEqual([0n, 'OK']);
  expect(source.run(cmd.dbsize())).toBe(BigInt((source.run(call('keys', '*')) as Shown[]).length));
});

test('no corrupt batch makes the target throw', () => {
  const prng = new Prng(9);
  const pair = new Pair();
  pair.source.apply(
    cmd.set('{a}s', 'v'),
    call('hset', '{a}h', 'f', 'v'),
    call('rpush', '{a}l', ...numbers(0, 130)),
  );
  const { records } = pair.begin().read(2 ** 20) as Batch;
  for (let i = 0; i < 500; i++) {
    const damaged = records.slice(0, i % 2 === 0 ? records.length : prng.below(records.length));
    damaged[prng.below(Math.min(120, damaged.length + 1))] = prng.pick([0, 1, 3, 252, 253, 254, 255]);
    expect([0n, BigInt(MigrationOutcome.broken)]).toContain(
      pair.begin().target.run(pair.receiveCommand(damaged)),
    );
  }
});

test('the target continues after the time that scripts got in the source', () => {
  const pair = new Pair(false, { scripts: scriptRunner });
  const time = evalCommand("local t = redis.call('TIME') return t[1] * 1e6 + t[2]", ['{a}']);
  const before = pair.source.apply(...Array.from({ length: 1500 }, () => time)).at(-1);
  const after = pair.begin().catchUp().finish().target.run(time);
  expect(Number(String(after).slice(2))).toBe(Number(String(before).slice(2)) + 1);
});

test('the commands, a batch and the snapshot chunk have the bytes of the golden file', () => {
  const pair = new Pair();
  const { source, target } = pair;
  const placements = new KeyPlacements([
    { prefix: 'bull:', slot: 7, isQueue: false },
    { database: 1, prefix: '', slot: 4096, isQueue: true },
  ]);
  source.apply(cmd.set('{a}1', 'v'), cmd.set('{a}2', 'v'), call('xadd', '{a}3', '1-1', 'f', 'v'));
  source.apply(call('watch-marker', '{a}4', 0, 7, 9));
  pair.begin().copy();
  const firstBatch = pair.result(2 ** 20, 0).toHex();
  source.apply(call('del', '{a}1'), call('xadd', '{a}3', '2-1', 'f', 'v'));
  pair.seal().prepare();
  source.apply(
    encode((w) => encodeSetOwnership(w, { ...ALL, placements, epoch: 9, next: keysOf(LOWER) })),
    encode(encodeDropOrphans),
  );
  const actual = {
    'kv entries': [...source.log.slice(-3), ...target.log].map((entry) => entry.toHex()),
    readBatch: encode((w) => encodeReadBatch(w, 9, 2 ** 40, 4096)).toHex(),
    compareCopy: encode((w) => beginCompareCopy(w, 1)).toHex(),
    listCopy: encode((w) => encodeListCopy(w, 1, 2 ** 32 + 2)).toHex(),
    batch: firstBatch,
    routeStatus: encode((w) => beginCommand(w, Op.routeStatus)).toHex(),
    readWithheld: encode(encodeReadWithheld).toHex(),
    'snapshot chunk': (chunksOf(target.kv)[1] as Uint8Array).toHex(),
  };
  expect(actual).toEqual(
    JSON.parse(readFileSync(new URL('../../../golden/slot-migration-v1.json', import.meta.url), 'utf8')),
  );
});

test('a hash at the thresholds of Redis keeps its order in its new shard', () => {
  const pair = new Pair();
  const words = numbers(0, 2 * 512).map((word) => word.padEnd(64, '.'));
  pair.source.run(call('hset', '{a}h', ...words));
  pair.begin().catchUp().finish();
  expect(pair.target.run(call('hgetall', '{a}h'))).toEqual(words.map((word) => `$${word}`));
});

test('a target isn’t prepared if the source’s time would expire the target’s own keys early', () => {
  const pair = new Pair();
  pair.source.nowMs += 700_000;
  const summary = pair.begin().catchUp().seal().catchUp().read(0)?.summary as Summary;
  const outcome = pair.target.run(pair.receiveCommand(new Uint8Array(0), summary));
  expect(outcome).toBe(BigInt(MigrationOutcome.behind));
  expect(pair.target.kv.timestampMs()).toBe(pair.target.nowMs);
  pair.checkReplicas();
});

test('X13 watches follow their keys, and an aborted attempt leaves no marker behind', () => {
  const pair = new Pair();
  const { source, target } = pair;
  source.apply(call('swapdb', 0, 1), cmd.set('{a}existing', 'v'));
  const execs = ['{a}existing', '{a}missing', '{a}changed', '{a}removed'].map((key, i) =>
    cmd.transaction([], [[key, stampOf(source.run(call('watch-marker', key, 0, i + 1, 0)))]]),
  );
  pair.begin().catchUp().seal().prepare().abort().clean();
  source.apply(
    call('watch-marker', '{a}removed', 2, 4, 0),
    cmd.set('{a}removed', 'v'),
    call('del', '{a}removed'),
  );
  pair.begin().catchUp();
  source.apply(cmd.set('{a}changed', 'v'), call('del', '{a}changed'));
  pair.finish().checkReplicas();
  expect(target.apply(...execs)).toEqual([[], [], null, '-watchLost']);
});
