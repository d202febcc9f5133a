/**
 * Formats keys and values as text. Any client could have written them, so their bytes must never be able to control a
 * terminal.
 */
import { isUtf8 } from 'node:buffer';

/** Control characters, line separators and bidirectional text controls. */
const UNSAFE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;
const SHORT_ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

const asBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
const hexEscape = (byte: number): string => `\\x${byte.toString(16).padStart(2, '0')}`;
const escapeOf = (character: string): string =>
  SHORT_ESCAPES[character] ?? [...Buffer.from(character)].map(hexEscape).join('');

/**
 * Formats the input as one line. Plain text is unchanged. Anything else is put in double quotes, with escapes such as
 * `\n` and `\xff`.
 */
export function lineOf(given: Uint8Array | string): string {
  const bytes = typeof given === 'string' ? Buffer.from(given) : asBuffer(given);
  const isText = isUtf8(bytes);
  const text = bytes.toString(isText ? 'utf8' : 'latin1');
  if (isText && text.search(UNSAFE) < 0 && /^[^"]/.test(text)) return text;
  const quoted = text.replace(/["\\]/g, '\\$&');
  const ascii = isText ? quoted : quoted.replace(/[\x80-\xff]/g, (byte) => hexEscape(byte.charCodeAt(0)));
  return `"${ascii.replace(UNSAFE, escapeOf)}"`;
}

/** Formats a value for a terminal, with a trailing newline. Text keeps its newlines and tabs. */
export function terminalTextOf(bytes: Uint8Array): string {
  const text = asBuffer(bytes).toString();
  if (!isUtf8(bytes) || text.replace(/[\n\t]/g, '').search(UNSAFE) >= 0) return `${lineOf(bytes)}\n`;
  return text.endsWith('\n') ? text : `${text}\n`;
}

/** A JSON field: `name` for text, or `nameBase64` for bytes that aren't valid UTF-8. */
export function fieldOf(name: string, bytes: Uint8Array): Record<string, string> {
  const buffer = asBuffer(bytes);
  return isUtf8(bytes) ? { [name]: buffer.toString() } : { [`${name}Base64`]: buffer.toString('base64') };
}

/** One line of JSON with a trailing newline. Also escapes the control characters that JSON would allow unescaped. */
export function jsonLineOf(data: unknown): string {
  const escape = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return `${JSON.stringify(data).replace(UNSAFE, escape)}\n`;
}
