/**
 * Goal: sixteen databases behave like sixteen maps, including under commands on whole databases, however a replica got
 * its state. Method: random commands, some in transactions, are compared with `Map`s. Between commands, the replica is
 * idle or is loaded from a snapshot.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { DATABASE_COUNT } from '../../../../src/shard/protocol/index.js';
import { expectEqual } from '../../../support/expect-equal.js';
import { call, chunksOf, cmd, KvDriver, loadedFrom, type Shown } from '../../../unit/shard/kv/kv-driver.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';

const KEYS = ['a', 'b', 'c', 'd'];

/** A command, and a function that applies it to the maps and returns the expected reply. */
interface Step {
  readonly command: Uint8Array;
  readonly expected: Shown;
}

class Model {
  databases = Array.from({ length: DATABASE_COUNT }, () => new Map<string, string>());

  at(database: number): Map<string, string> {
    return this.databases[database] as Map<string, string>;
  }

  get itemCount(): number {
    return this.databases.reduce((sum, { size }) => sum + size, 0);
  }
}

function stepOf(prng: Prng, model: Model, count: number): Step {
  const database = prng.pick([0, 0, 1, 2, 15]);
  const map = model.at(database);
  const [key, other] = [prng.pick(KEYS), prng.pick(KEYS)];
  const here = (command: Uint8Array, expected: Shown): Step => ({
    command: cmd.inDatabase(database, command),
    expected,
  });
  switch (prng.below(16)) {
    case 0:
      map.clear();
      return here(cmd.flush(), 'OK');
    case 1: {
      if (prng.chance(0.7)) return here(cmd.dbsize(), BigInt(map.size));
      for (const each of model.databases) each.clear();
      return here(cmd.flushAll(), 'OK');
    }
    case 2: {
      const target = prng.pick([0, 1, 2, 7]);
      [model.databases[database], model.databases[target]] = [model.at(target), map];
      return here(cmd.swapDatabases(database, target), 'OK');
    }
    case 3:
    case 4: {
      const target = prng.pick([0, 1, 2, 15].filter((each) => each !== database));
      const value = map.get(key);
      const isMove = key === other;
      const command = isMove ? call('move', key, target) : call('copy', key, other, 'db', target);
      if (value === undefined || model.at(target).has(other)) return here(command, 0n);
      model.at(target).set(other, value);
      if (isMove) map.delete(key);
      return here(command, 1n);
    }
    case 5:
    case 6:
      return here(cmd.many('del', [key]), map.delete(key) ? 1n : 0n);
    case 7:
    case 8:
    case 9:
    case 10: {
      const value = map.get(key);
      return here(cmd.get(key), value === undefined ? null : `$${value}`);
    }
    default:
      map.set(key, `value ${count}`);
      return here(cmd.set(key, `value ${count}`), 'OK');
  }
}

test('databases behave like maps', () => {
  for (let seed = 1; seed <= seedsToPlay(20); seed++) {
    const prng = new Prng(seed);
    const model = new Model();
    const d = new KvDriver();
    for (let turn = 0; turn < 300; turn++) {
      const steps = Array.from({ length: prng.between(1, 4) }, (_, i) => stepOf(prng, model, 10 * turn + i));
      const commands = steps.map(({ command }) => command);
      const expected = steps.map((step) => step.expected);
      if (prng.chance(0.5)) expectEqual([seed, turn, d.apply(...commands)], [seed, turn, expected]);
      else expectEqual([seed, turn, d.run(cmd.transaction(commands))], [seed, turn, expected]);
      expectEqual(d.kv.itemCount, model.itemCount);
      if (prng.chance(0.1)) while (d.kv.maintain(10));
      if (!prng.chance(0.05)) continue;
      const loaded = loadedFrom(chunksOf(d.kv, prng.pick([1, 100, 4096])));
      expect(loaded.stateHash()).toBe(d.kv.stateHash());
      d.kv.close();
      d.kv = loaded;
      d.kv.feed.restartAt(d.log.length, 1);
    }
    const sizes = d.kv.databaseStats().map(({ database, items }) => [database, items]);
    expect(sizes).toEqual(
      [...model.databases.entries()].filter(([, { size }]) => size > 0).map(([n, { size }]) => [n, size]),
    );
  }
});
