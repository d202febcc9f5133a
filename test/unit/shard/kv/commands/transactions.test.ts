/** Transactions in a shard: several commands run at one log position, if the watched keys have not changed. */
import { describe, expect, it } from 'vitest';
import { growthOf } from '../../../../support/growth.js';
import { ITEM_CHARGE_BYTES } from '../../../../../src/shard/store/index.js';
import { cmd, KvDriver } from '../kv-driver.js';

/** A key's current version, or 0 if the key is absent. */
function versionOf(driver: KvDriver, key: string): number {
  return Number((driver.run(cmd.versioned(cmd.get(key))) as [unknown, bigint])[1]);
}

describe('transaction', () => {
  it('runs its commands in order, each seeing those before it, and returns their results', () => {
    const driver = new KvDriver();
    const commands = [cmd.set('a', '1'), cmd.incrby('a', 4n), cmd.get('a'), cmd.many('del', ['a', 'b'])];
    expect(driver.run(cmd.transaction(commands))).toEqual(['OK', 5n, '$5', 1n]);
    expect(driver.run(cmd.get('a'))).toBeNull();
  });

  it('continues after a failed command', () => {
    const driver = new KvDriver();
    const commands = [cmd.set('a', 'text'), cmd.incrby('a', 1n), cmd.set('b', 'there')];
    expect(driver.run(cmd.transaction(commands))).toEqual(['OK', '-notInteger', 'OK']);
    expect(driver.run(cmd.get('b'))).toBe('$there');
  });

  it('runs nothing when a watched key was written, deleted, or created again since', () => {
    const driver = new KvDriver();
    driver.run(cmd.set('a', '1'));
    const version = versionOf(driver, 'a');
    const increment = cmd.transaction([cmd.incrby('n', 1n)], [['a', version]]);
    expect(driver.run(increment)).toEqual([1n]);
    driver.run(cmd.set('a', '1'));
    expect(driver.run(increment)).toBeNull();
    driver.run(cmd.many('del', ['a']));
    expect(driver.run(increment)).toBeNull();
    driver.run(cmd.set('a', '1'));
    expect(driver.run(increment)).toBeNull();
    expect(driver.run(cmd.get('n'))).toBe('$1');
  });

  it('counts a watched key that expired as changed, and one that is still absent as unchanged', () => {
    const driver = new KvDriver();
    driver.run(cmd.set('a', '1', { px: 100 }));
    const version = versionOf(driver, 'a');
    driver.nowMs += 100;
    expect(driver.run(cmd.transaction([cmd.set('b', '1')], [['a', version]]))).toBeNull();
    expect(driver.run(cmd.transaction([cmd.set('b', '1')], [['a', 0]]))).toEqual(['OK']);
  });

  it('has commands and watched keys of any database', () => {
    const driver = new KvDriver();
    const commands = [cmd.incrby('n', 1n), cmd.inDatabase(3, cmd.incrby('n', 10n)), cmd.get('n')];
    expect(driver.run(cmd.transaction(commands))).toEqual([1n, 10n, '$1']);
    expect(driver.run(cmd.transaction(commands, [['n', 2, 3]]))).toEqual([2n, 20n, '$2']);
    expect(driver.run(cmd.transaction(commands, [['n', 2, 3]]))).toBeNull();
    expect(driver.run(cmd.transaction(commands, [['n', 0, 16]]))).toBe('-malformed');
  });

  it('is rejected as a whole when one key belongs to another shard', () => {
    // `foo` is in slot 12182, and `bar` is in slot 5061.
    const driver = new KvDriver({ firstSlot: 12000, lastSlot: 16383 });
    const others = [cmd.get('bar'), cmd.many('exists', ['foo', 'bar']), cmd.mset([['bar', '1']])];
    for (const other of [...others, cmd.incrby('bar', 1n), cmd.expire('bar', { px: 1 })]) {
      expect(driver.run(cmd.transaction([cmd.set('foo', '1'), other]))).toBe('!STALE_MAP 0');
    }
    expect(driver.run(cmd.transaction([cmd.set('foo', '1')], [['bar', 0]]))).toBe('!STALE_MAP 0');
    expect(driver.run(cmd.get('foo'))).toBeNull();
  });

  it('changes nothing when its bytes are truncated or too long', () => {
    const driver = new KvDriver();
    const whole = cmd.transaction([cmd.set('a', '1'), cmd.set('b', '2')], [['c', 0]]);
    const before = driver.kv.lastVersion;
    for (let length = 4; length < whole.length; length++) {
      expect(driver.run(whole.slice(0, length))).toBe('-malformed');
    }
    expect(driver.run(Uint8Array.from([...whole, 0]))).toBe('-malformed');
    expect(driver.kv.lastVersion).toBe(before);
  });

  it('rejects a nested version flag, session, transaction or internal command', () => {
    const driver = new KvDriver();
    const set = cmd.set('a', '1');
    const nested = [cmd.versioned(set), cmd.inSession(set, { sequence: 1 })];
    for (const command of nested) expect(driver.run(cmd.transaction([command]))).toEqual(['-malformed']);
    for (const request of [cmd.transaction([set]), cmd.mark()])
      expect(driver.run(cmd.transaction([set, request]))).toBe('-malformed');
    expect(driver.run(cmd.get('a'))).toBeNull();
  });

  it('is applied once when it is retried in its session', () => {
    const driver = new KvDriver();
    const write = cmd.inSession(cmd.transaction([cmd.incrby('n', 1n), cmd.incrby('n', 1n)]), { sequence: 1 });
    expect(driver.apply(write, write)).toEqual([
      [1n, 2n],
      [1n, 2n],
    ]);
    expect(driver.run(cmd.get('n'))).toBe('$2');
  });

  it('applies nothing if its results exceed the size limit', () => {
    const driver = new KvDriver({ valueBytesMax: 40 * 1024 * 1024 });
    driver.run(cmd.set('large', new Uint8Array(35 * 1024 * 1024)));
    const get = cmd.get('large');
    const increment = cmd.incrby('n', 1n);
    expect(driver.run(cmd.transaction([increment, get, get, increment]))).toBe('-transactionTooLarge');
    expect(driver.kv.itemCount).toBe(1);
  });
});

describe('readTransaction', () => {
  const commands = [cmd.get('a'), cmd.strlen('a'), cmd.many('exists', ['a', 'b'])];

  it('is a read, which needs no log entry', () => {
    const driver = new KvDriver();
    driver.run(cmd.set('a', 'value'));
    const version = versionOf(driver, 'a');
    expect(driver.read(cmd.transaction(commands, [['a', version]], true))).toEqual(['$value', 5n, 1n]);
    expect(driver.read(cmd.transaction(commands, [['a', 0]], true))).toBeNull();
  });

  it("waits for the log's time when one of its keys has expired by the leader's clock", () => {
    const driver = new KvDriver();
    driver.run(cmd.set('a', 'value', { px: 100 }));
    const read = cmd.transaction([cmd.get('b'), cmd.get('a')], [], true);
    expect(driver.read(read, driver.nowMs + 99)).toEqual([null, '$value']);
    expect(driver.read(read, driver.nowMs + 100)).toBe('needs_time');
  });

  it('changes nothing with a write inside', () => {
    const driver = new KvDriver();
    expect(driver.read(cmd.transaction([cmd.set('a', '1')], [], true))).toEqual(['-malformed']);
    expect(driver.read(cmd.transaction([cmd.set('a', '1')]))).toBe('-malformed');
    expect(driver.run(cmd.get('a'))).toBeNull();
  });
});

describe('before it is proposed', () => {
  it('a transaction needs memory for the sum of what its commands may add', () => {
    const commands = [cmd.set('a', '12345'), cmd.get('a'), cmd.mset([['b', '1']]), cmd.many('del', ['a'])];
    const transaction = cmd.transaction(commands, [['watched', 7]]);
    expect(growthOf(transaction)).toMatchObject({
      bytes: 6 + 2 + 2 * ITEM_CHARGE_BYTES,
      items: 2,
      checksItself: false,
    });
    const removal = cmd.transaction([cmd.get('a'), cmd.many('del', ['a'])]);
    expect(growthOf(removal).items).toBe(0);
  });
});
