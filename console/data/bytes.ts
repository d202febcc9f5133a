/** Converts keys and values, which can contain any bytes, to and from text. */
import { size } from './format.js';

const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export function bytesOfText(text: string): Uint8Array<ArrayBuffer> {
  return new TextEncoder().encode(text);
}

/** Also accepts Base64url. Returns no bytes if the text isn't valid Base64. */
export function bytesOfBase64(text: string): Uint8Array {
  try {
    return Uint8Array.from(atob(text.replaceAll('-', '+').replaceAll('_', '/')), (character) => character.charCodeAt(0));
  } catch {
    return new Uint8Array(0);
  }
}

export function base64Of(bytes: Uint8Array): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
}

export function base64UrlOf(bytes: Uint8Array): string {
  return base64Of(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}

/** Returns null if the bytes aren't valid UTF-8. */
export function textOf(bytes: Uint8Array): string | null {
  try {
    return UTF8.decode(bytes);
  } catch {
    return null;
  }
}

/** Returns the first position of `wanted`, which must not be empty, at or after `from`, or -1. */
export function indexOfBytes(bytes: Uint8Array, wanted: Uint8Array, from: number): number {
  for (let at = bytes.indexOf(wanted[0] as number, from); at >= 0; at = bytes.indexOf(wanted[0] as number, at + 1))
    if (wanted.every((byte, i) => bytes[at + i] === byte)) return at;
  return -1;
}

/** Formats bytes as one line of text. Binary data, invisible characters and text direction controls become `\xNN`. */
export function printable(bytes: Uint8Array): string {
  const escaped = (byte: number): string => `\\x${hex(byte, 2)}`;
  return (
    textOf(bytes)?.replaceAll(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => Array.from(bytesOfText(character), escaped).join('')) ??
    Array.from(bytes, (byte) => (isAscii(byte) ? String.fromCharCode(byte) : escaped(byte))).join('')
  );
}

/** Like `printable`, but long data is cut off, and followed by its size. */
export function printableStart(bytes: Uint8Array, bytesMax: number): string {
  if (bytes.length <= bytesMax) return printable(bytes);
  // Text that is cut inside a character would be displayed as binary data.
  let end = bytesMax;
  while (end > bytesMax - 3 && ((bytes[end] as number) & 0xc0) === 0x80) end--;
  return `${printable(bytes.subarray(0, end))}… (${size(bytes.length)})`;
}

/** `offset` is the address of the first byte. Every row ends with a line break. */
export function hexDump(bytes: Uint8Array, offset: number): string {
  return Array.from({ length: Math.ceil(bytes.length / 16) }, (_, row) => {
    const line = [...bytes.subarray(row * 16, row * 16 + 16)];
    const digits = line.map((byte) => hex(byte, 2)).join(' ');
    const characters = line.map((byte) => (isAscii(byte) ? String.fromCharCode(byte) : '.')).join('');
    return `${hex(offset + row * 16, 4)}  ${digits.padEnd(47)}  ${characters}\n`;
  }).join('');
}

function hex(number: number, digits: number): string {
  return number.toString(16).padStart(digits, '0');
}

function isAscii(byte: number): boolean {
  return byte >= 0x20 && byte < 0x7f;
}
