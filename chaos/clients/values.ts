/**
 * Values of a chaos run, small and large. A history has a small value as it is, and of a large one its length and hash: whole
 * values of several MiB would not fit into memory, and the check compares no more than whether two are the same.
 */
import { createHash } from 'node:crypto';

/**
 * With its headers such a value is a frame that is not copied (`COPIED_FRAME_BYTES_MAX`). Larger ones would not cross the
 * slowest links of a run before their deadline.
 */
export const VALUE_BYTES_MAX = 2 * 1024 * 1024;
/** Longer ones are told by their hash. */
const WHOLE_CHARACTERS_MAX = 256;
const LINE_BYTES = 4096;

/**
 * A value of so many bytes, different from all others as its name is. No two of its lines are the same, so that a piece in the
 * wrong place shows in the hash.
 */
export function largeValue(name: string, bytes: number): string {
  const lines: string[] = [];
  for (let at = 0; at < bytes; at += LINE_BYTES) lines.push(`${name} ${at} `.padEnd(LINE_BYTES, '.'));
  return lines.join('').slice(0, bytes);
}

/** The value as a history has it. */
export function toldValue(value: string): string {
  if (value.length <= WHOLE_CHARACTERS_MAX) return value;
  const hash = createHash('sha256').update(value).digest('hex').slice(0, 24);
  return `${value.length} bytes ${hash}`;
}
