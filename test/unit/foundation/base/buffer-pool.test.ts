import { expect, test } from 'vitest';
import { BufferPool, ByteWriter } from '../../../../src/foundation/base/index.js';

const KIB = 1024;

function checkedPool(): BufferPool {
  const pool = new BufferPool();
  pool.check();
  return pool;
}

test('a buffer is used again for any count of its size class, but only after it was given back', () => {
  const pool = checkedPool();
  const first = pool.take(200 * KIB);
  expect(first.length).toBe(256 * KIB);
  expect(pool.take(200 * KIB).buffer).not.toBe(first.buffer);
  pool.give(first.subarray(5, 9));
  expect(pool.take(192 * KIB).buffer).not.toBe(first.buffer);
  expect(pool.take(192 * KIB + 1).buffer).toBe(first.buffer);
});

test.each([0, 8 * KIB, 2048 * KIB + 1])('a buffer of %i bytes has that size, and is not kept', (count) => {
  const pool = checkedPool();
  const bytes = pool.take(count);
  pool.give(bytes);
  expect([bytes.length, pool.keptBytes, pool.ownedCount]).toEqual([count, 0, 0]);
});

test('the pool keeps at most 8 MiB, and nothing once it is cleared', () => {
  const pool = checkedPool();
  for (const bytes of Array.from({ length: 20 }, () => pool.take(1024 * KIB))) pool.give(bytes);
  expect([pool.keptBytes, pool.ownedCount]).toEqual([8192 * KIB, 0]);
  pool.clear();
  expect(pool.keptBytes).toBe(0);
});

test('a checked pool overwrites what it gets back, and refuses it a second time', () => {
  const pool = checkedPool();
  const bytes = pool.take(16 * KIB).fill(1);
  pool.give(bytes);
  expect(bytes.includes(1)).toBe(false);
  expect(() => pool.give(bytes)).toThrow('twice');
  expect(() => pool.hold(bytes)).toThrow('after it had been given back');
});

test('bytes that are not from the pool are neither overwritten nor kept', () => {
  const pool = checkedPool();
  const bytes = new Uint8Array(16 * KIB).fill(1);
  pool.hold(bytes);
  for (let i = 0; i < 3; i++) pool.give(bytes);
  expect([bytes.at(-1), pool.keptBytes]).toEqual([1, 0]);
});

test('a buffer stays intact until its last holder gives it back', () => {
  const pool = checkedPool();
  const copy = pool.copy(new Uint8Array(20 * KIB).fill(1), 5);
  pool.hold(copy.subarray(3, 4));
  pool.give(copy);
  expect(copy).toEqual(new Uint8Array(20 * KIB - 5).fill(1));
  pool.give(copy);
  expect([copy.includes(1), pool.ownedCount]).toEqual([false, 0]);
});

test('a disowned buffer is never used again, whoever gives it back', () => {
  const pool = checkedPool();
  const bytes = pool.take(16 * KIB).fill(1);
  pool.hold(bytes);
  pool.disown(bytes);
  pool.give(bytes);
  pool.give(bytes);
  expect([bytes.at(-1), pool.keptBytes, pool.ownedCount]).toEqual([1, 0, 0]);
});

test('a full pool drops the sizes that are no longer in use', () => {
  const pool = checkedPool();
  for (const bytes of Array.from({ length: 8 }, () => pool.take(1024 * KIB))) pool.give(bytes);
  const small = pool.take(16 * KIB);
  pool.give(small);
  expect(pool.keptBytes).toBe((7 * 1024 + 16) * KIB);
  expect(pool.take(16 * KIB)).toBe(small);
});

test('a writer that grows keeps its bytes, and owns only its last buffer', () => {
  const pool = checkedPool();
  const w = new ByteWriter(16, pool);
  const source = Uint8Array.from({ length: 300 * KIB }, (_, i) => i % 199);
  for (const end of [10, 10 * KIB, 40 * KIB, source.length]) w.bytes(source, w.length, end);
  expect(w.view()).toEqual(source);
  expect([w.buffer.length, pool.ownedCount]).toEqual([384 * KIB, 1]);
});
