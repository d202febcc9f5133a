/** The ways to write bytes in a text area. Each one reads back exactly the bytes that it wrote. */
import { bytesOfText, printable, textOf } from './bytes.js';

export interface Notation {
  readonly hint: string;
  readonly write: (bytes: Uint8Array) => string;
  /** Throws if the text isn't valid. */
  readonly read: (text: string) => Uint8Array;
}

const PLAIN: Notation = { hint: '', write: (bytes) => textOf(bytes) ?? '', read: bytesOfText };

const CRLF: Notation = {
  hint: 'Lines are saved with CRLF, as they are stored.',
  write: (bytes) => PLAIN.write(bytes).replaceAll('\r\n', '\n'),
  read: (text) => bytesOfText(text.replaceAll('\n', '\r\n')),
};

export const ESCAPED: Notation = {
  hint: String.raw`\xNN is a byte, such as \x0d for a carriage return, and \\ is a backslash.`,
  write: (bytes) =>
    printable(doubleBackslashes(bytes)).replaceAll(/\\\\|\\x0a/g, (escape) =>
      escape === '\\\\' ? escape : '\n',
    ),
  read(text) {
    const bytes: number[] = [];
    for (const [piece, digits] of text.matchAll(/\\x([\da-fA-F]{2})|\\\\?|[^\\]+/g)) {
      if (piece === '\\') throw new Error(String.raw`a backslash must start \xNN or \\`);
      if (digits !== undefined) bytes.push(parseInt(digits, 16));
      else for (const byte of bytesOfText(piece === '\\\\' ? '\\' : piece)) bytes.push(byte);
    }
    return Uint8Array.from(bytes);
  },
};

export const HEX: Notation = {
  hint: 'Each byte is two hexadecimal digits. White space is ignored.',
  write: (bytes) =>
    Array.from(
      bytes,
      (byte, i) => (i === 0 ? '' : i % 16 === 0 ? '\n' : ' ') + byte.toString(16).padStart(2, '0'),
    ).join(''),
  read(text) {
    const pairs = text.match(/\S\S?/g) ?? [];
    const wrong = pairs.find((pair) => !/^[\da-f]{2}$/i.test(pair));
    if (wrong !== undefined) throw new Error(`"${wrong}" is not a pair of hexadecimal digits`);
    return Uint8Array.from(pairs, (pair) => parseInt(pair, 16));
  },
};

/** The plainest notation that keeps these bytes. A text area turns every carriage return into a line feed. */
export function notationFor(bytes: Uint8Array): Notation {
  const text = textOf(bytes);
  if (text === null) return ESCAPED;
  if (!text.includes('\r')) return PLAIN;
  return /\r(?!\n)|(?<!\r)\n/.test(text) ? ESCAPED : CRLF;
}

function doubleBackslashes(bytes: Uint8Array): Uint8Array {
  return Uint8Array.from([...bytes].flatMap((byte) => (byte === 0x5c ? [byte, byte] : byte)));
}
