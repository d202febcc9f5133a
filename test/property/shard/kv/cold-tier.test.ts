/**
 * A shard with a cold tier returns the same replies as a shard without one, whichever keys are on disk. A follower
 * reaches the same state from the log, or from a snapshot that is read while the state changes.
 */
import { expect, test } from 'vitest';
import { ByteWriter, copyBytes, must, Prng } from '../../../../src/foundation/base/index.js';
import {
  decodeChanges,
  encodeChanges,
  encodePromote,
  type FeedPosition,
} from '../../../../src/shard/kv/index.js';
import { KeyHasher } from '../../../../src/shard/store/table/hashing.js';
import { checkRuleUsage } from '../../../sim/checks/rule-usage.js';
import { CountingStore } from '../../../unit/shard/kv/cold/counting-store.js';
import { call, cmd, DEFAULTS, latin1, loadedFrom } from '../../../unit/shard/kv/kv-driver.js';
import { encoded, RuleDriver } from '../../../unit/shard/kv/rules/rule-driver.js';
import { scriptRunner } from '../../../support/script-engine.js';

const STEPS = 1000;

/** Two pairs of keys with equal hashes, which share a record. */
function collidingKeys(): string[] {
  const hasher = new KeyHasher(DEFAULTS.hashSeed);
  const seen = new Map<number, string>();
  const keys: string[] = [];
  for (let i = 0; keys.length < 4; i++) {
    const key = `c${i}`;
    const hash = hasher.hash(Buffer.from(key), 0, key.length);
    const other = seen.get(hash);
    if (other !== undefined) keys.push(key, other);
    seen.set(hash, key);
  }
  return keys;
}

const KEYS = [...collidingKeys(), ...Array.from({ length: 20 }, (_, i) => `k${i}`)];

function drawCommand(prng: Prng, versionOf: (key: string) => number): Uint8Array {
  const [key, other] = [prng.pick(KEYS), prng.pick(KEYS)];
  const value = prng.pick([
    '',
    String(prng.below(100)),
    'v'.repeat(prng.below(200)),
    'w'.repeat(2040 + prng.below(20)),
  ]);
  const px = 1 + prng.below(4000);
  if (prng.chance(0.01))
    return prng.pick([cmd.flush(), cmd.flushAll(), cmd.swapDatabases(0, 3), cmd.swapDatabases(3, 0)]);
  const command = prng.pick<() => Uint8Array>([
    () => cmd.set(key, value),
    () => cmd.set(key, value, { px }),
    () => cmd.set(key, value, { flags: prng.pick(['nx', 'get', 'keepttl']) }),
    () =>
      cmd.mset([
        [key, value],
        [other, value],
      ]),
    () => call('msetnx', key, value),
    () => cmd.versioned(cmd.incrby(key, 3n)),
    () => cmd.incrByFloat(key, '0.5'),
    () => cmd.cas(key, versionOf(key), value),
    () => cmd.cad(key, versionOf(key)),
    () => cmd.append(key, value.slice(0, 30)),
    () => cmd.setRange(key, prng.below(2100), 'range'),
    () => call('setbit', key, prng.below(900), 1),
    () => call('bitop', 'or', key, other, prng.pick(KEYS)),
    () =>
      prng.pick([call('copy', key, other), call('copy', key, other, 'replace'), call('rename', key, other)]),
    () => call('lcs', key, 'k0'),
    () => call('digest', key),
    () => cmd.expire(key, { px }),
    () => cmd.persist(key),
    () => cmd.getEx(key, { px }),
    () => cmd.getDel(key),
    () => cmd.many(prng.pick(['del', 'exists', 'mget']), [key, other]),
    () => cmd.getMeta(key),
    () => cmd.scan(prng.u32(), 1 + prng.below(12)),
    () => cmd.randomKey(prng.u32()),
    () => cmd.dbsize(),
    () => cmd.transaction([cmd.incrby(key, 1n), cmd.get(other)], [[other, versionOf(other)]]),
  ])();
  return prng.chance(0.2) ? cmd.inDatabase(3, command) : command;
}

function drawScript(prng: Prng): string {
  const [key, other] = [prng.pick(KEYS), prng.pick(KEYS)];
  const end = prng.chance(0.5) ? "error('no')" : 'return old';
  return `local old = redis.call('GET', '${key}') redis.call('APPEND', '${key}', 'x') redis.call('DEL', '${other}') ${end}`;
}

/** The events of the feed with their values, without the log positions, which differ. */
function changesOf(shard: RuleDriver, from: FeedPosition): string[] {
  const out = new ByteWriter();
  const filter = { prefixes: [new Uint8Array(0)], keys: [], withValues: true, allDatabases: true };
  const command = encoded((w) => encodeChanges(w, from, filter));
  shard.kv.readAt(command, 0, command.length, 0, out);
  return decodeChanges(out.buffer, 0, out.length, true).changes.map(
    ({ kind, database, position, key, value }) =>
      `${kind} ${database} ${position.version} ${latin1(key)} ${value && latin1(value)}`,
  );
}

test.each([1, 2])('seed %i', (seed) => {
  const prng = new Prng(seed);
  const store = new CountingStore();
  const tiered = new RuleDriver({ '': { bytesMax: 600, diskBytesMax: 1 << 30 } }, { cold: { store } });
  const plain = new RuleDriver();
  const versionOf = (key: string): number => Number(plain.read(cmd.getMeta(key))?.[1 as never] ?? 0) || 0;
  let coldSteps = 0;
  const step = (): void => {
    plain.nowMs = tiered.nowMs += prng.below(20);
    const [tieredFrom, plainFrom] = [tiered.kv.feed.newest, plain.kv.feed.newest];
    if (prng.chance(0.05)) {
      const script = drawScript(prng);
      expect(tiered.script(script)).toBe(plain.script(script));
    } else {
      const command = drawCommand(prng, versionOf);
      expect(tiered.run(command)).toEqual(plain.run(command));
    }
    const get = cmd.getMeta(prng.pick(KEYS));
    expect(tiered.read(get)).toEqual(plain.read(get));
    if (prng.chance(0.2))
      tiered.run(encoded((w) => encodePromote(w, must(tiered.kv.coldTier, 'tier').takeWanted())));
    if (prng.chance(0.3)) tiered.settle();
    expect(changesOf(tiered, tieredFrom)).toEqual(changesOf(plain, plainFrom));
    if (prng.chance(0.02)) {
      // At a whole second, the same keys are due in both shards. The shards assign versions to them in a different
      // order.
      plain.nowMs = tiered.nowMs = Math.ceil(tiered.nowMs / 1000) * 1000;
      expect(tiered.reap()).toBe(plain.reap());
    }
    if (tiered.kv.figures().coldItems > tiered.kv.itemCount) coldSteps++;
  };

  for (let steps = 0; steps < STEPS;) {
    const [hash, applied] = [tiered.kv.stateHash(), tiered.log.length];
    const [source, rehash] = [tiered.kv.snapshot(), tiered.kv.rehash()];
    const chunks: Uint8Array[] = [];
    for (let chunk = source.next(1); chunk !== null; chunk = source.next(1)) {
      chunks.push(copyBytes(chunk));
      for (let left = prng.below(6); left > 0; left--, steps++) step();
    }
    source.release();
    while (rehash.step());
    expect(rehash.isCorrupt).toBe(false);
    const follower = loadedFrom(chunks, { valueBytesMax: 1 << 20, scripts: scriptRunner });
    expect(follower.stateHash()).toBe(hash);
    tiered.log.slice(applied).forEach((entry, i) => follower.apply(applied + 1 + i, 1, entry, null));
    expect(follower.stateHash()).toBe(tiered.kv.stateHash());
    checkRuleUsage(tiered.kv);
  }
  expect(coldSteps).toBeGreaterThan(STEPS / 4);
  tiered.run(cmd.many('del', KEYS));
  tiered.run(cmd.inDatabase(3, cmd.flush()));
  tiered.nowMs += 10_000;
  tiered.reap();
  expect(store.recordCount).toBe(0);
});
