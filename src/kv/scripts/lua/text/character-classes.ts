/** The items of a pattern that match one byte: a literal, `.`, a class such as `%d`, and a set such as `[^a-f%s]`. */

export const PERCENT = 0x25;
export const OPEN_BRACKET = 0x5b;
export const CARET = 0x5e;
export const DOT = 0x2e;
export const DASH = 0x2d;
const CLOSE_BRACKET = 0x5d;

/** Pairs of first and last bytes, as in the "C" locale. */
const CLASS_RANGES = {
  a: 'AZaz',
  c: '\x00\x1f\x7f\x7f',
  d: '09',
  l: 'az',
  p: '!/:@[`{~',
  s: '\t\r  ',
  u: 'AZ',
  w: '09AZaz',
  x: '09AFaf',
  z: '\x00\x00',
};

/** At `256 * x + byte`: 1 if `%x` matches the byte. An uppercase class is the complement, and any other `x` is a literal. */
const ESCAPES = new Uint8Array(256 * 256);
for (let code = 0; code < 256; code++) ESCAPES[256 * code + code] = 1;
for (const [letter, ranges] of Object.entries(CLASS_RANGES)) {
  const row = 256 * letter.charCodeAt(0);
  const complement = row - 256 * 0x20;
  ESCAPES.fill(0, row, row + 256).fill(1, complement, complement + 256);
  for (let at = 0; at < ranges.length; at += 2) {
    const first = ranges.charCodeAt(at);
    const end = ranges.charCodeAt(at + 1) + 1;
    ESCAPES.fill(1, row + first, row + end).fill(0, complement + first, complement + end);
  }
}

/** The end of the item that begins at `start`, or -1 if the pattern ends in the middle of it. */
export function itemEnd(pattern: string, start: number): number {
  const first = pattern.charCodeAt(start);
  if (first === PERCENT) return start + 1 < pattern.length ? start + 2 : -1;
  if (first !== OPEN_BRACKET) return start + 1;
  // A `]` in the first place is a member of the set.
  const members = pattern[start + 1] === '^' ? start + 2 : start + 1;
  for (let at = members; at < pattern.length; at++) {
    const code = pattern.charCodeAt(at);
    if (code === CLOSE_BRACKET && at > members) return at + 1;
    if (code === PERCENT) at++;
  }
  return -1;
}

/** Whether the item `[start, end)` matches the byte. Takes time in proportion to the item's length. */
export function itemMatches(pattern: string, start: number, end: number, byte: number): boolean {
  const first = pattern.charCodeAt(start);
  if (first === PERCENT) return ESCAPES[256 * pattern.charCodeAt(start + 1) + byte] === 1;
  if (first !== OPEN_BRACKET) return first === byte || first === DOT;
  const isComplement = pattern.charCodeAt(start + 1) === CARET;
  for (let at = start + (isComplement ? 2 : 1); at < end - 1; at++) {
    const code = pattern.charCodeAt(at);
    let isMember = code === byte;
    if (code === PERCENT) {
      isMember = ESCAPES[256 * pattern.charCodeAt(++at) + byte] === 1;
    } else if (at + 3 < end && pattern.charCodeAt(at + 1) === DASH) {
      at += 2;
      isMember = code <= byte && byte <= pattern.charCodeAt(at);
    }
    if (isMember) return !isComplement;
  }
  return isComplement;
}
