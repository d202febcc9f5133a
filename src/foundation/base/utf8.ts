/** Converts between strings and UTF-8. A byte order mark is an ordinary character, because keys and values may start with one. */
import { noteAllocation } from './allocations.js';

// Every runtime has these two classes, but the pure modules compile with only the language's own types.
declare const TextDecoder: new (
  encoding: 'utf-8',
  options: { fatal: boolean; ignoreBOM: true },
) => { decode(bytes: Uint8Array): string };
declare const TextEncoder: new () => {
  encode(text: string): Uint8Array;
  encodeInto(text: string, target: Uint8Array): { read: number; written: number };
};

// Despite its name, `ignoreBOM` keeps the mark.
const LOSSY_DECODER = new TextDecoder('utf-8', { fatal: false, ignoreBOM: true });
const EXACT_DECODER = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const ENCODER = new TextEncoder();

/**
 * Malformed sequences, which include overlong forms and surrogates, become U+FFFD. Use `decodeExactUtf8` unless the
 * text is only displayed, is known to be valid, or may be mistaken for another without harm.
 */
export function decodeUtf8(bytes: Uint8Array, start = 0, end = bytes.length): string {
  return LOSSY_DECODER.decode(rangeOf(bytes, start, end));
}

/** Returns null if the bytes aren't valid UTF-8, so different bytes never become the same string. */
export function decodeExactUtf8(bytes: Uint8Array, start = 0, end = bytes.length): string | null {
  try {
    return EXACT_DECODER.decode(rangeOf(bytes, start, end));
  } catch {
    return null;
  }
}

function rangeOf(bytes: Uint8Array, start: number, end: number): Uint8Array {
  return start === 0 && end === bytes.length ? bytes : bytes.subarray(start, end);
}

/** A lone surrogate becomes U+FFFD, so two strings could get the same bytes. Check users' text with `isWellFormed` first. */
export function encodeUtf8(text: string): Uint8Array {
  const bytes = ENCODER.encode(text);
  noteAllocation(bytes.length);
  return bytes;
}

/** Like `encodeUtf8`, but writes to `target`, which needs room for `3 * text.length` bytes. Returns the count written. */
export function encodeUtf8Into(text: string, target: Uint8Array, at: number): number {
  return ENCODER.encodeInto(text, target.subarray(at)).written;
}

/** Writes as much of the text as fits, and returns whether that was all. In `text.length` bytes, only ASCII fits. */
export function fitsAsUtf8(text: string, target: Uint8Array): boolean {
  return ENCODER.encodeInto(text, target).read === text.length;
}
