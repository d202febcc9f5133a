/** Compares key prefix rules with a model that keeps no counters, and instead adds up all keys on each write. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { checkRuleUsage } from '../../../sim/checks/rule-usage.js';
import { call, chunksOf, cmd, loadedFrom } from '../../../unit/shard/kv/kv-driver.js';
import { RuleDriver, SCAN_FOR_RULES, type Rules } from '../../../unit/shard/kv/rules/rule-driver.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';

const KEYS = ['a', 'a1', 'ab', 'ab1', 'abc', 'ac', 'b', 'b1', 'c'];
const KINDS = [
  'set',
  'set',
  'set',
  'append',
  'del',
  'copy',
  'rename',
  'move',
  'expire',
  'persist',
  'flush',
  'swap',
  'rules',
  'undone',
  'time',
] as const;

const rulesArbitrary: fc.Arbitrary<Rules> = fc.dictionary(
  fc.constantFrom('', 'a', 'ab', 'abc', 'b'),
  fc.record({ bytesMax: fc.constantFrom(0, 40, 90, 200), ttlMs: fc.constantFrom(0, 0, 50, 500) }),
);
const stepArbitrary = fc.record({
  kind: fc.constantFrom(...KINDS),
  database: fc.constantFrom(0, 0, 1),
  key: fc.constantFrom(...KEYS),
  target: fc.constantFrom(...KEYS),
  length: fc.nat(40),
  ttlMs: fc.constantFrom(Infinity, 20, 5000),
  rules: rulesArbitrary,
});
type Step = typeof stepArbitrary extends fc.Arbitrary<infer T> ? T : never;
const stepsArbitrary = fc.array(stepArbitrary, { minLength: 20, maxLength: 60 });

interface ModelItem {
  readonly database: number;
  readonly key: string;
  readonly length: number;
  readonly ttlMs: number;
}

const usedBytes = (items: readonly ModelItem[], prefix: string): number =>
  items.reduce((sum, { key, length }) => sum + (key.startsWith(prefix) ? key.length + length + 16 : 0), 0);

class Model {
  items: readonly ModelItem[] = [];

  constructor(public rules: Rules) {}

  /** Returns whether the step is rejected. */
  run(step: Step): boolean {
    if (step.kind === 'rules') this.rules = step.rules;
    const items = this.withoutRules(step);
    const isRejected = Object.entries(this.rules).some(
      ([prefix, { bytesMax }]) =>
        usedBytes(items, prefix) > Math.max(bytesMax || Infinity, usedBytes(this.items, prefix)),
    );
    if (!isRejected)
      this.items = items.map((item) => ({ ...item, ttlMs: Math.min(item.ttlMs, this.ttlMsMax(item.key)) }));
    return isRejected;
  }

  private ttlMsMax(key: string): number {
    return Math.min(
      ...Object.entries(this.rules).map(
        ([prefix, { ttlMs }]) => (key.startsWith(prefix) && ttlMs) || Infinity,
      ),
    );
  }

  private withoutRules({ kind, database, key, target, length, ttlMs }: Step): readonly ModelItem[] {
    const { items } = this;
    const old = items.find((item) => item.database === database && item.key === key);
    const others = items.filter((item) => item !== old);
    if (kind === 'set') return [...others, { database, key, length, ttlMs }];
    if (kind === 'append')
      return [
        ...others,
        { database, key, length: length + (old?.length ?? 0), ttlMs: old?.ttlMs ?? Infinity },
      ];
    if (kind === 'del') return others;
    if (kind === 'flush') return items.filter((item) => item.database !== database);
    if (kind === 'swap') return items.map((item) => ({ ...item, database: 1 - item.database }));
    if (kind === 'time')
      return items.map((item) => ({ ...item, ttlMs: item.ttlMs - length })).filter((item) => item.ttlMs > 0);
    if (old === undefined) return items;
    if (kind === 'expire') return [...others, { ...old, ttlMs: 100 }];
    if (kind === 'persist' && this.ttlMsMax(key) === Infinity)
      return [...others, { ...old, ttlMs: Infinity }];
    const isAt = (item: ModelItem, inDatabase: number, name: string): boolean =>
      item.database === inDatabase && item.key === name;
    if (kind === 'copy')
      return [...items.filter((item) => !isAt(item, 0, target)), { ...old, database: 0, key: target }];
    if (kind === 'rename')
      return [...others.filter((item) => !isAt(item, database, target)), { ...old, key: target }];
    if (kind === 'move' && !items.some((item) => isAt(item, 1 - database, key)))
      return [...others, { ...old, database: 1 - database }];
    return items;
  }
}

/** Returns whether the step is rejected. */
function play(shard: RuleDriver, { kind, database, key, target, length, ttlMs, rules }: Step): boolean {
  const value = 'v'.repeat(length);
  if (kind === 'rules') shard.setRules(rules);
  else if (kind === 'undone')
    shard.script(`redis.call('DEL', '${key}') redis.call('SET', '${target}', '${value}') error('undo')`);
  else if (kind === 'time') {
    shard.nowMs += length;
    shard.run(SCAN_FOR_RULES);
    shard.reap();
  } else {
    const command = {
      set: cmd.set(key, value, ttlMs === Infinity ? {} : { px: ttlMs }),
      append: cmd.append(key, value),
      del: cmd.many('del', [key]),
      copy: call('copy', key, target, 'replace', 'db', 0),
      move: call('move', key, 1 - database),
      rename: call('rename', key, target),
      expire: cmd.expire(key, { px: 100 }),
      persist: cmd.persist(key),
      flush: cmd.flush(),
      swap: cmd.swapDatabases(0, 1),
    }[kind];
    return shard.run(cmd.inDatabase(database, command)) === '-prefixFull';
  }
  return false;
}

it('rejections, usage and expiries match the model', async () => {
  const property = fc.property(rulesArbitrary, stepsArbitrary, (rules, steps) => {
    const [shard, model] = [new RuleDriver(rules), new Model(rules)];
    for (const step of steps) {
      expect(play(shard, step)).toBe(model.run(step));
      const { items } = model;
      for (const prefix of Object.keys(model.rules))
        expect(shard.usedBytes(prefix)).toBe(usedBytes(items, prefix));
      const ttls = items.map(({ database, key }) =>
        Number(shard.read(cmd.inDatabase(database, cmd.ttl(key)))),
      );
      expect([shard.kv.itemCount, ttls]).toEqual([
        items.length,
        items.map(({ ttlMs }) => (ttlMs === Infinity ? -1 : ttlMs)),
      ]);
    }
    shard.kv.close();
  });
  await fc.assert(property, { numRuns: seedsToPlay(100) });
});

it('writes during a scan are counted once, also by a replica that starts from a snapshot meanwhile', async () => {
  const existing = Array.from({ length: 3000 }, (_, i) =>
    cmd.inDatabase(i % 2, cmd.set(`${KEYS[i % KEYS.length]}${i < 18 ? '' : i}`, 'value')),
  );
  const property = fc.property(rulesArbitrary, stepsArbitrary, fc.nat(10), (rules, steps, snapshotAt) => {
    const shard = new RuleDriver();
    shard.apply(...existing);
    shard.setRules(rules);
    for (const step of steps.slice(0, snapshotAt)) play(shard, step);
    // This replica has no script engine, so it runs no scripts. The other replica's scripts must leave no trace.
    const follower = loadedFrom(chunksOf(shard.kv), { valueBytesMax: 1 << 20 });
    const snapshotIndex = shard.log.length;
    for (const step of steps.slice(snapshotAt)) {
      play(shard, step);
      checkRuleUsage(shard.kv);
    }
    shard.settle();
    checkRuleUsage(shard.kv);
    shard.log.slice(snapshotIndex).forEach((entry, i) => follower.apply(i + 1, 1, entry, null));
    expect(follower.stateHash()).toBe(shard.kv.stateHash());
    for (const kv of [shard.kv, follower]) kv.close();
  });
  await fc.assert(property, { numRuns: seedsToPlay(8) });
});
