/** Formats the values of cluster settings with their units. */
import { parseByteSize } from '../../src/foundation/base/units/index.js';
import { count, time, whole, keysText } from './format.js';

const TIME_UNITS = [['d', 86_400_000], ['h', 3_600_000], ['min', 60_000], ['s', 1000]] as const;
const SIZE_UNITS = [['TiB', 2 ** 40], ['GiB', 2 ** 30], ['MiB', 2 ** 20], ['KiB', 2 ** 10]] as const;

/** Uses the largest unit that needs no rounding. */
function exact(value: number, units: readonly (readonly [string, number])[], baseUnit: string): string {
  const [name, size] = units.find(([, unit]) => value >= unit && value % unit === 0) ?? [baseUnit, 1];
  return `${whole(value / size)} ${name}`;
}

/** The first pattern that matches a setting's name determines its unit. */
const FORMATS: readonly (readonly [RegExp, (value: number) => string])[] = [
  [/Ms(Max)?$/, (ms) => exact(ms, TIME_UNITS, 'ms')],
  [/bytesPerSecond/i, (bytes) => `${exact(bytes, SIZE_UNITS, 'B')}/s`],
  [/[bB]ytes(Max)?$|^memory\.max$|^work\.memoryMax$/, (bytes) => exact(bytes, SIZE_UNITS, 'B')],
  [/\.loadMin$|\.splitLoad$/, (rate) => `${whole(rate)} operations/s`],
  [/\.maxItems$/, (keys) => `${keysText(keys)}`],
  [/^work\.steps/, (steps) => `${whole(steps)} steps`],
  [/^replicas$/, (replicas) => count(replicas, 'replica')],
  [/connectionsMax$/i, (connections) => count(connections, 'connection')],
  [/\.copiedUpTo$/, time],
];

/** Values that aren't numbers, such as `off`, are returned unchanged. */
export function withUnit(name: string, value: string): string {
  const format = FORMATS.find(([pattern]) => pattern.test(name))?.[1];
  // `parseByteSize` also parses plain numbers.
  const number = parseByteSize(value);
  return format === undefined || number === null ? value : format(number);
}
