/** GETEX and EXPIRETIME. The replies were compared with Redis. */
import { describe, expect, test } from 'vitest';
import { cmd, KvDriver } from '../kv-driver.js';

describe('getEx', () => {
  test('returns the value and changes the expiry, removes it, or keeps it', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    expect(d.run(cmd.getEx('k', { px: 100 }))).toBe('$v');
    expect(d.read(cmd.ttl('k'))).toBe(100n);
    expect(d.run(cmd.getEx('k', { pxAt: d.nowMs + 70 }))).toBe('$v');
    expect(d.read(cmd.ttl('k'))).toBe(70n);
    const before = d.kv.stateHash();
    expect(d.run(cmd.getEx('k'))).toBe('$v');
    expect(d.kv.stateHash()).toBe(before);
    expect(d.run(cmd.getEx('k', { flags: 'persist' }))).toBe('$v');
    expect(d.read(cmd.ttl('k'))).toBe(-1n);
  });

  test('PERSIST without an expiry changes nothing', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    const before = d.kv.stateHash();
    expect(d.run(cmd.getEx('k', { flags: 'persist' }))).toBe('$v');
    expect(d.kv.stateHash()).toBe(before);
  });

  test('an expiry in the past deletes the key and returns its value', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    expect(d.run(cmd.getEx('k', { pxAt: d.nowMs }))).toBe('$v');
    expect(d.kv.itemCount).toBe(0);
  });

  test('an absent key gives nil with any expiry, and nothing changes', () => {
    const d = new KvDriver();
    d.run(cmd.set('dead', 'v', { px: 1 }));
    d.nowMs += 1;
    d.apply();
    const before = d.kv.stateHash();
    for (const key of ['absent', 'dead']) {
      expect(d.apply(cmd.getEx(key, { px: 5 }), cmd.getEx(key, { pxAt: 1 }))).toEqual([null, null]);
      expect(d.apply(cmd.getEx(key), cmd.getEx(key, { flags: 'persist' }))).toEqual([null, null]);
    }
    expect(d.kv.stateHash()).toBe(before);
  });

  test('an invalid time is rejected, and PERSIST together with a time is a syntax error', () => {
    const d = new KvDriver();
    d.run(cmd.set('k', 'v'));
    const before = d.kv.stateHash();
    expect(d.run(cmd.getEx('k', { px: 0 }))).toBe("-ERR invalid expire time in 'getex' command");
    expect(d.run(cmd.getEx('k', { px: Number.MAX_SAFE_INTEGER }))).toBe(
      "-ERR invalid expire time in 'getex' command",
    );
    expect(d.run(cmd.getEx('k', { px: 5, flags: 'persist' }))).toBe('-ERR syntax error');
    expect(d.kv.stateHash()).toBe(before);
  });
});

test('expireTime agrees with ttl: -2 if absent or expired, -1 without an expiry, else the time of expiry', () => {
  const d = new KvDriver();
  d.apply(cmd.set('k', 'v', { px: 100 }), cmd.set('n', 'v'));
  expect(d.read(cmd.expireTime('k'))).toBe(BigInt(d.nowMs + 100));
  expect(d.read(cmd.expireTime('k'), d.nowMs + 99)).toBe(BigInt(d.nowMs + 100));
  expect(d.read(cmd.expireTime('k'), d.nowMs + 100)).toBe('needs_time');
  expect(d.read(cmd.expireTime('n'))).toBe(-1n);
  d.nowMs += 100;
  d.apply();
  expect([d.read(cmd.expireTime('k')), d.read(cmd.expireTime('x'))]).toEqual([-2n, -2n]);
});
