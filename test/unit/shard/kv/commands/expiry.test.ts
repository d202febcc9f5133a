import { describe, expect, test } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { encodeReap, EXPIRY_MS_MAX } from '../../../../../src/shard/kv/index.js';
import { applyTo, chunksOf, cmd, KvDriver, loadedFrom, dueForReap, encodeDue } from '../kv-driver.js';

describe('setting an expiry', () => {
  test('a plain set clears it, KEEPTTL keeps it, mset clears it', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v', { px: 100 }));
    expect(d.read(cmd.ttl('k'))).toBe(100n);
    d.run(cmd.set('k', 'w', { flags: 'keepttl' }));
    expect(d.read(cmd.ttl('k'))).toBe(100n);
    d.run(cmd.set('k', 'x'));
    expect(d.read(cmd.ttl('k'))).toBe(-1n);
    d.apply(cmd.set('k', 'v', { px: 100 }), cmd.mset([['k', 'y']]));
    expect(d.read(cmd.ttl('k'))).toBe(-1n);
    expect(d.read(cmd.ttl('x'))).toBe(-2n);
  });

  test('an absolute expiry in the past deletes', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    expect(d.run(cmd.set('k', 'w', { pxAt: d.nowMs, flags: 'get' }))).toBe('$v');
    expect(d.read(cmd.get('k'))).toBeNull();
    expect(d.run(cmd.set('n', 'w', { pxAt: 1 }))).toBe('OK');
    expect(d.kv.itemCount).toBe(0);
  });

  test('a time of 0 in SET, and any time above 2^52, is invalid', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    const before = d.kv.stateHash();
    const invalid = (name: string): string => `-ERR invalid expire time in '${name}' command`;
    for (const options of [{ px: 0 }, { pxAt: 0 }, { px: EXPIRY_MS_MAX + 1 }])
      expect(d.run(cmd.set('k', 'w', options))).toBe(invalid('set'));
    for (const key of ['k', 'absent']) {
      expect(d.run(cmd.expire(key, { px: EXPIRY_MS_MAX + 1 }))).toBe(invalid('pexpire'));
      expect(d.run(cmd.expire(key, { pxAt: 2 ** 53 }))).toBe(invalid('pexpireat'));
    }
    expect(d.kv.stateHash()).toBe(before);
    expect(d.run(cmd.expire('k', { px: EXPIRY_MS_MAX }))).toBe(1n);
    expect(d.read(cmd.ttl('k'))).toBe(BigInt(EXPIRY_MS_MAX));
  });

  test('EXPIRE with a time in the past deletes the key and returns 1', () => {
    const d = new KvDriver();
    for (const options of [{ px: 0 }, { pxAt: 0 }, { pxAt: d.nowMs }]) {
      d.run(cmd.set('k', 'v'));
      expect(d.run(cmd.expire('k', options))).toBe(1n);
      expect(d.kv.itemCount).toBe(0);
    }
    expect(d.run(cmd.expire('k', { px: 5 }))).toBe(0n);
  });

  test('NX, XX, GT and LT; no expiry counts as infinite', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    const expire = (flags: string, px: number): unknown => d.run(cmd.expire('k', { flags, px }));
    expect(expire('xx', 100)).toBe(0n);
    expect(expire('gt', 100)).toBe(0n);
    expect(expire('xx lt', 100)).toBe(0n);
    expect(expire('lt', 100)).toBe(1n);
    expect(expire('nx', 50)).toBe(0n);
    expect(expire('gt', 100)).toBe(0n);
    expect(expire('lt', 100)).toBe(0n);
    expect(expire('gt', 101)).toBe(1n);
    expect(expire('xx gt', 200)).toBe(1n);
    expect(expire('lt', 0)).toBe(1n);
    expect(d.read(cmd.get('k'))).toBeNull();
    d.run(cmd.set('k', 'v'));
    expect(expire('nx', 50)).toBe(1n);
  });

  test('persist removes an expiry once', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v', { px: 100 }));
    expect(d.apply(cmd.persist('k'), cmd.persist('k'), cmd.persist('x'))).toEqual([1n, 0n, 0n]);
    expect(d.read(cmd.ttl('k'))).toBe(-1n);
  });
});

describe('expired items', () => {
  test('at the moment of expiry all reads agree, and need the applied time to have reached it', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v', { px: 100 }));
    const reads = [
      cmd.get('k'),
      cmd.ttl('k'),
      cmd.type('k'),
      cmd.many('exists', ['k']),
      cmd.many('mget', ['a', 'k']),
    ];
    const at = d.nowMs + 100;
    expect(reads.map((read) => d.read(read, at - 1))).toEqual(['$v', 1n, '+string', 1n, [null, '$v']]);
    expect(reads.map((read) => d.read(read, at))).toEqual(reads.map(() => 'needs_time'));
    expect(d.read(cmd.get('other'), at)).toBeNull();
    d.nowMs = at;
    d.apply();
    const gone = [null, -2n, '+none', 0n, [null, null]];
    expect(reads.map((read) => d.read(read))).toEqual(gone);
    // A key that was seen as expired stays expired for a leader with a slower clock.
    expect(reads.map((read) => d.read(read, at - 50))).toEqual(gone);
    expect(d.read(cmd.dbsize())).toBe(1n);
    expect(d.reap()).toBe(1n);
    expect(d.read(cmd.dbsize())).toBe(0n);
    expect(reads.map((read) => d.read(read))).toEqual(gone);
  });

  test('the remaining time decreases while no entry is applied', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v', { px: 100 }));
    expect([0, 30, 99].map((ms) => d.read(cmd.ttl('k'), d.nowMs + ms))).toEqual([100n, 70n, 1n]);
  });

  test('are absent for writes', () => {
    const d = new KvDriver();
    for (const key of ['a', 'b', 'c', 'd', 'e', 'f']) d.run(cmd.set(key, '5', { px: 10 }));
    d.nowMs += 10;
    expect(d.run(cmd.set('a', 'w', { flags: 'xx' }))).toBeNull();
    expect(d.run(cmd.set('a', 'w', { flags: 'nx keepttl' }))).toBe('OK');
    expect(d.read(cmd.ttl('a'))).toBe(-1n);
    expect(d.run(cmd.incrby('b', 1n))).toBe(1n);
    expect(d.read(cmd.ttl('b'))).toBe(-1n);
    expect(d.run(cmd.many('del', ['c']))).toBe(0n);
    expect(d.run(cmd.expire('d', { px: 100 }))).toBe(0n);
    expect(d.run(cmd.persist('e'))).toBe(0n);
    expect(d.run(cmd.set('f', 'w', { flags: 'get' }))).toBeNull();
    expect(d.kv.itemCount).toBe(6);
    expect(d.reap()).toBe(3n);
  });

  test('an entry with an earlier timestamp does not turn time back', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v', { px: 10 }));
    d.nowMs += 10;
    d.apply();
    d.nowMs -= 10;
    expect(d.run(cmd.get('k'))).toBeNull();
    expect(d.kv.timestampMs()).toBe(d.nowMs + 10);
    d.run(cmd.set('n', 'v', { px: 5 }));
    expect(d.read(cmd.ttl('n'))).toBe(5n);
  });
});

describe('reaping', () => {
  test('an item that was overwritten, persisted or extended after it was found is kept', () => {
    const d = new KvDriver();
    for (const key of ['again', 'persisted', 'prolonged', 'dead']) d.run(cmd.set(key, 'v', { px: 10 }));
    const chosen = dueForReap(d.kv, d.nowMs + 10, 100);
    expect(chosen).toHaveLength(4);
    d.apply(cmd.set('again', 'w', { px: 10 }), cmd.persist('persisted'), cmd.expire('prolonged', { px: 50 }));
    d.nowMs += 10;
    const w = new ByteWriter();
    encodeReap(w, chosen);
    expect(d.run(w.take())).toBe(1n);
    expect(d.kv.itemCount).toBe(3);
    expect(d.read(cmd.get('persisted'))).toBe('$v');
    expect(d.read(cmd.get('prolonged'))).toBe('$v');
  });

  test('an item that is not expired at the time of the entry is skipped, and found again later', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v', { px: 10 }));
    const w = new ByteWriter();
    expect(encodeDue(d.kv, d.nowMs + 10, 10, w)).toBe(1);
    expect(d.run(w.take())).toBe(0n);
    d.nowMs += 10;
    expect(d.reap()).toBe(1n);
    expect(d.reap()).toBe(0n);
  });

  test('expired items are found in batches until none is left', () => {
    const d = new KvDriver();
    for (let i = 0; i < 5000; i++) d.run(cmd.set(`k${i}`, 'v', i % 2 ? { px: 1 + (i % 100) } : {}));
    expect(d.kv.nextDueMs()).toBe(d.nowMs + 2);
    expect(dueForReap(d.kv, d.nowMs + 1, 100)).toEqual([]);
    d.nowMs += 50;
    let dropped = 0n;
    for (let portion = d.reap(300); portion > 0n; portion = d.reap(300)) {
      expect(portion).toBeLessThanOrEqual(300n);
      dropped += portion;
    }
    expect(dropped).toBe(1250n);
    expect(d.kv.itemCount).toBe(3750);
    expect(d.kv.nextDueMs()).toBe(d.nowMs + 2);
    d.nowMs += 1000;
    while (d.reap(10_000) > 0n);
    expect(d.kv.itemCount).toBe(2500);
    expect(d.kv.nextDueMs()).toBe(Infinity);
  });

  test('nothing is found after the only item with an expiry was overwritten', () => {
    const d = new KvDriver();
    for (let i = 0; i < 1000; i++) d.run(cmd.set('k', 'v', { px: 10 + i }));
    d.run(cmd.set('k', 'v'));
    expect(dueForReap(d.kv, d.nowMs + 10_000, 100)).toEqual([]);
    expect(d.kv.nextDueMs()).toBe(Infinity);
  });
});

test('replay after a checkpoint revives no key, loses none early, and changes no expiry', () => {
  const d = new KvDriver();
  const keys = ['kept', 'moved', 'cut', 'persisted', 'ending', 'again'];
  const checkpoints: { readonly chunks: Uint8Array[]; readonly length: number }[] = [];
  const step = (ms: number, ...commands: Uint8Array[]): void => {
    d.nowMs += ms;
    d.apply(...commands);
    checkpoints.push({ chunks: chunksOf(d.kv), length: d.log.length });
  };
  step(0, ...keys.map((key) => cmd.set(key, 'v', { px: 100 })));
  step(40, cmd.expire('moved', { px: 1000 }), cmd.persist('persisted'));
  step(30, cmd.expire('cut', { px: 10 }), cmd.set('again', 'w', { px: 500 }));
  step(29, cmd.get('ending'));
  step(1);
  step(0, cmd.set('ending', 'anew', { flags: 'nx', px: 300 }));
  d.reap();
  step(200);
  for (const { chunks, length } of checkpoints) {
    const kv = loadedFrom(chunks);
    for (let i = length; i < d.log.length; i++) {
      applyTo(kv, d.log[i] as Uint8Array, i + 1);
      expect(kv.hashAt(i + 1)).toBe(d.kv.hashAt(i + 1));
    }
    // The restart time is irrelevant, because expiry is evaluated against the log's time.
    const restarted = new KvDriver();
    restarted.kv = kv;
    for (const nowMs of [d.nowMs - 150, d.nowMs, d.nowMs + 60, d.nowMs + 3_600_000]) {
      for (const key of keys) {
        for (const command of [cmd.get(key), cmd.ttl(key), cmd.expireTime(key)]) {
          expect(restarted.read(command, nowMs)).toEqual(d.read(command, nowMs));
        }
      }
    }
  }
  expect(['kept', 'cut'].map((key) => d.read(cmd.get(key)))).toEqual([null, null]);
  expect([d.read(cmd.ttl('ending')), d.read(cmd.ttl('persisted'))]).toEqual([100n, -1n]);
});

test('a reap with an older version or another hash removes nothing', () => {
  const d = new KvDriver();
  d.run(cmd.set('k', 'v', { px: 10 }));
  const [chosen] = dueForReap(d.kv, d.nowMs + 10, 1);
  expect(chosen).toBeDefined();
  d.nowMs += 10;
  const { hash, version } = chosen as { hash: number; version: number };
  for (const wrong of [
    { hash, version: version + 1 },
    { hash: hash ^ 1, version },
  ]) {
    const w = new ByteWriter();
    encodeReap(w, [{ ...wrong, hash: wrong.hash >>> 0 }]);
    expect(d.run(w.take())).toBe(0n);
  }
  // The key is overwritten after it expired and has a new TTL, so it is a different item.
  d.run(cmd.set('k', 'w', { px: 10 }));
  d.nowMs += 10;
  const w = new ByteWriter();
  encodeReap(w, [{ hash, version }]);
  expect(d.run(w.take())).toBe(0n);
  expect(d.reap()).toBe(1n);
});
