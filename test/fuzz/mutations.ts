/**
 * Small random mutations of bytes, strings and lists. No function modifies its argument. Strings have one character per
 * byte.
 */
import type { Prng } from '../../src/foundation/base/index.js';

const EDGE_BYTES = [
  '00',
  '01',
  '7f',
  '80',
  'ff',
  '0d0a',
  'ffff',
  '00000000',
  '7fffffff',
  'ffffffff',
  '001fffffffffffff',
].map((hex) => Buffer.from(hex, 'hex'));

export const EDGE_INTEGERS = [0n, 4n, 8n, 16n, 21n, 31n, 32n, 52n, 53n, 63n, 64n].flatMap((bits) => [
  2n ** bits - 1n,
  2n ** bits,
  -(2n ** bits),
]);
const EDGE_NUMBERS = [...EDGE_INTEGERS.map(String), '-0', '0.5', '1e308', '1e-400', 'inf', 'nan'];
const EDGE_TEXTS = [
  '',
  '*',
  '[',
  '\\',
  '{}',
  '%',
  '\r\n',
  '\0',
  '\xff\xfe',
  '__proto__',
  'constructor',
  `${'*a'.repeat(200)}b`,
  'x'.repeat(65_536),
];

export function bytesOf(text: string): Buffer {
  return Buffer.from(text, 'latin1');
}

export function mutateBytes(prng: Prng, bytes: Buffer): Buffer {
  const at = prng.below(Math.max(1, bytes.length));
  const count = prng.between(1, 16);
  const edge = prng.pick(EDGE_BYTES);
  const replace = (length: number, ...by: Uint8Array[]): Buffer =>
    Buffer.concat([bytes.subarray(0, at), ...by, bytes.subarray(at + length)]);
  const changed = prng.pick([
    () => replace(1, Uint8Array.of((bytes[at] ?? 0) ^ (1 << prng.below(8)))),
    () => replace(1, Uint8Array.of(prng.below(256))),
    () => replace(edge.length, edge),
    () => replace(0, edge),
    () => replace(count),
    () => replace(0, ...new Array<Buffer>(prng.pick([1, 2, 300])).fill(bytes.subarray(at, at + count))),
    () => bytes.subarray(0, at),
  ])();
  return prng.chance(0.25) ? mutateBytes(prng, changed) : changed;
}

export function mutateText(prng: Prng, text: string): string {
  const numbers = [...text.matchAll(/-?\d+/g)];
  if (numbers.length > 0 && prng.chance(0.6)) {
    const { 0: number, index } = prng.pick(numbers);
    return text.slice(0, index) + prng.pick(EDGE_NUMBERS) + text.slice(index + number.length);
  }
  return prng.chance(0.3) ? prng.pick(EDGE_TEXTS) : mutateBytes(prng, bytesOf(text)).toString('latin1');
}

/** Mutates one item with `mutate`, drops an item, or inserts one of `others`. */
export function mutateList<T>(
  prng: Prng,
  list: readonly T[],
  others: readonly T[],
  mutate: (prng: Prng, item: T) => T,
): T[] {
  const at = prng.below(Math.max(1, list.length));
  const item = list[at];
  if (item !== undefined && prng.chance(0.6)) return list.with(at, mutate(prng, item));
  if (others.length === 0 || prng.chance(0.25)) return list.toSpliced(at, 1);
  return list.toSpliced(at + prng.below(2), prng.below(2), prng.pick(others));
}
