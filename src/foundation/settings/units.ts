/**
 * Parses and formats sizes and durations with units.
 *
 * A size is a whole number of bytes, or a whole number with a unit. As in Redis, `kb`, `mb`, `gb` and `tb` (and `KiB`
 * and so on) are powers of 1024, while `k`, `m`, `g` and `t` are powers of 1000. A duration is a whole number of
 * milliseconds, or a whole number with a unit: `300ms`, `5s`, `5m`, `2h`, `30d`.
 */
const SIZE = /^(\d{1,15})([kmgt]?)(b|ib)?$/i;
const POWERS = ['', 'k', 'm', 'g', 't'];

/** Returns null if the text isn't a size, or is too large for a safe integer. */
export function parseByteSize(text: string): number | null {
  const match = SIZE.exec(text.trim());
  if (match === null) return null;
  const [, digits = '', prefix = '', suffix = ''] = match;
  if (prefix === '' && suffix.length > 1) return null;
  const bytes = Number(digits) * (suffix === '' ? 1000 : 1024) ** POWERS.indexOf(prefix.toLowerCase());
  return Number.isSafeInteger(bytes) ? bytes : null;
}

/** Formats a size in the shortest form that is still exact. */
export function describeByteSize(bytes: number): string {
  for (let power = POWERS.length - 1; power > 0; power--) {
    const unit = 1024 ** power;
    if (bytes >= unit && bytes % unit === 0) return `${bytes / unit}${POWERS[power]}b`;
  }
  return String(bytes);
}

const UNIT_MS: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const DURATION = /^(\d{1,15})(ms|s|m|h|d)?$/;

/** Returns null if the text isn't a duration, or is too large for a safe integer. */
export function parseDurationMs(text: string): number | null {
  const match = DURATION.exec(text.trim());
  if (match === null) return null;
  const [, digits = '', unit = 'ms'] = match;
  const ms = Number(digits) * (UNIT_MS[unit] ?? NaN);
  return Number.isSafeInteger(ms) ? ms : null;
}

/** Formats a duration in the shortest form that is still exact, always with a unit. */
export function describeDurationMs(ms: number): string {
  const units = Object.entries(UNIT_MS).reverse();
  const [unit, unitMs] = units.find(([, size]) => ms % size === 0) ?? ['ms', 1];
  return `${ms / unitMs}${unit}`;
}
