/**
 * The values that a chaos run writes. The history stores small values verbatim, but only the length and hash of large
 * values. Values of several MiB wouldn't all fit in memory, and the checker only compares values for equality.
 */
import { createHash } from 'node:crypto';

/**
 * The size of the largest value. With its headers, such a value exceeds `COPIED_FRAME_BYTES_MAX`, so it tests the path
 * on which nodes send a frame without copying it. Larger values wouldn't cross a run's slowest links before their
 * deadline.
 */
export const VALUE_BYTES_MAX = 2 * 1024 * 1024;
/** Longer values are recorded by their hash. */
const WHOLE_CHARACTERS_MAX = 256;
const LINE_BYTES = 4096;

/**
 * Returns a value of the given size that is unique to `name`. All of its lines differ, so a misplaced piece changes the
 * hash.
 */
export function largeValue(name: string, bytes: number): string {
  const lines: string[] = [];
  for (let at = 0; at < bytes; at += LINE_BYTES) lines.push(`${name} ${at} `.padEnd(LINE_BYTES, '.'));
  return lines.join('').slice(0, bytes);
}

/** Returns the value in the form that the history stores. */
export function recordedValue(value: string): string {
  if (value.length <= WHOLE_CHARACTERS_MAX) return value;
  const hash = createHash('sha256').update(value).digest('hex').slice(0, 24);
  return `${value.length} bytes ${hash}`;
}
