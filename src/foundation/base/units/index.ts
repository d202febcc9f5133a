/**
 * A separate entry point of `base`, which parses and formats sizes, durations, counts and ratios. The parsers accept
 * whatever the CLI and the console display, such as `1.5 GiB`, `90,500 ms` and `2 h 5 min`. They return null for other
 * text, and for numbers that aren't safe integers.
 *
 * A size is a whole number of bytes, or a number with a unit. As in Redis, `kb`, `mb`, `gb` and `tb` (and `KiB`
 * and so on) are powers of 1024, while `k`, `m`, `g` and `t` are powers of 1000. A duration is a whole number of
 * milliseconds, or numbers with units: `300ms`, `5s`, `5m`, `2h`, `30d`.
 */

/** A comma only separates thousands, so that a decimal comma, as in `1,5` or `0,125`, is rejected. */
const WHOLE = String.raw`(?:\d{1,15}|[1-9]\d{0,2}(?:,\d{3}){1,4})`;
const NUMBER = String.raw`${WHOLE}(?:\.\d{1,15})?`;

/** Returns the number in the smallest unit. A fraction is rounded, unless it is a fraction of that smallest unit. */
function scaled(number: string, unit: number): number | null {
  const exact = Number(number.replaceAll(',', '')) * unit;
  const value = unit > 1 && exact >= 1 ? Math.round(exact) : exact;
  return Number.isSafeInteger(value) ? value : null;
}

const SIZE = new RegExp(String.raw`^(${NUMBER})\s*([kmgt]?)(b|ib)?$`, 'i');
const POWERS = ['', 'k', 'm', 'g', 't'];

export function parseByteSize(text: string): number | null {
  const match = SIZE.exec(text.trim());
  if (match === null) return null;
  const [, number = '', prefix = '', suffix = ''] = match;
  if (prefix === '' && suffix.length > 1) return null;
  return scaled(number, (suffix === '' ? 1000 : 1024) ** POWERS.indexOf(prefix.toLowerCase()));
}

/** A size, optionally followed by `/s`. */
export function parseBytesPerSecond(text: string): number | null {
  return parseByteSize(text.trim().replace(/\/s$/, ''));
}

/** Formats a size in the shortest form that is still exact. */
export function describeByteSize(bytes: number): string {
  for (let power = POWERS.length - 1; power > 0; power--) {
    const unit = 1024 ** power;
    if (bytes >= unit && bytes % unit === 0) return `${bytes / unit}${POWERS[power]}b`;
  }
  return String(bytes);
}

const UNITS = [
  { name: 'd', ms: 86_400_000 },
  { name: 'h', ms: 3_600_000 },
  { name: 'm', ms: 60_000 },
  { name: 's', ms: 1000 },
  { name: 'ms', ms: 1 },
];
const BARE_NUMBER = new RegExp(`^${WHOLE}$`);
const partIn = (unit: string): string => String.raw`(?:(${NUMBER})\s*(?:${unit})\s*)?`;
/** Has one group for each unit, in the order of `UNITS`. */
const DURATION = new RegExp(`^${UNITS.map(({ name }) => partIn(name === 'm' ? 'min|m' : name)).join('')}$`);

/** `bareUnitMs` is the unit of a number that has none. Several parts must go from larger to smaller units. */
export function parseDurationMs(given: string, bareUnitMs = 1): number | null {
  const text = given.trim();
  if (BARE_NUMBER.test(text)) return scaled(text, bareUnitMs);
  const numbers = text === '' ? null : DURATION.exec(text);
  if (numbers === null) return null;
  let ms = 0;
  let group = 1;
  for (const unit of UNITS) {
    const number = numbers[group++];
    if (number !== undefined) ms += scaled(number, unit.ms) ?? NaN;
  }
  return Number.isSafeInteger(ms) ? ms : null;
}

/** Formats a duration in the shortest form that is still exact, always with a unit. */
export function describeDurationMs(ms: number): string {
  const unit = UNITS.find((each) => ms % each.ms === 0);
  return unit === undefined ? `${ms}ms` : `${ms / unit.ms}${unit.name}`;
}

const COUNT = new RegExp(String.raw`^(${WHOLE})(?:\s*([a-z/]+))?$`);

/** A whole number, optionally followed by what it counts. `noun` is the plural, such as `keys` or `operations/s`. */
export function parseCount(text: string, noun = ''): number | null {
  const [, number, word = noun] = COUNT.exec(text.trim()) ?? [];
  return number !== undefined && (word === noun || `${word}s` === noun) ? scaled(number, 1) : null;
}

/** A number such as `0.05`, or a percentage such as `5%`. */
export function parseRatio(text: string): number | null {
  const [, number, percent] = /^(\d+(?:\.\d+)?)\s*(%)?$/.exec(text.trim()) ?? [];
  // Dividing by 100 would give 0.006999999999999999 for 0.7%.
  return number === undefined ? null : Number(percent === undefined ? number : `${number}e-2`);
}
