/** The sets of keys that the `sizes` suite reads and writes, and the length of each key's value. Pure. */
import { keyName } from './random.js';

interface ValueSize {
  readonly bytesMin: number;
  readonly bytesMax: number;
  readonly keys: number;
  /** The number of operations in flight. */
  readonly callers: number;
}

/** Each set holds 10 to 25 MB, so that no server has to evict. */
export const VALUE_SIZES = {
  '10kb': { bytesMin: 10_000, bytesMax: 10_000, keys: 1000, callers: 32 },
  '200kb': { bytesMin: 200_000, bytesMax: 200_000, keys: 50, callers: 8 },
  '2mb': { bytesMin: 2_000_000, bytesMax: 2_000_000, keys: 8, callers: 2 },
  mixed: { bytesMin: 2000, bytesMax: 500_000, keys: 256, callers: 16 },
} as const satisfies Record<string, ValueSize>;
export type SizeName = keyof typeof VALUE_SIZES;
export const SIZE_NAMES = Object.keys(VALUE_SIZES) as SizeName[];

/** The sets share no key, so one server can hold them all. */
export function sizedKeyName(size: SizeName, key: number): string {
  return `${size}:${keyName(key)}`;
}

/** The lengths are evenly spaced on a logarithmic scale, because small pages are more common than large ones. */
export function valueBytesOf(size: SizeName, key: number): number {
  const { bytesMin, bytesMax, keys } = VALUE_SIZES[size];
  return Math.round(bytesMin * (bytesMax / bytesMin) ** (key / (keys - 1)));
}
