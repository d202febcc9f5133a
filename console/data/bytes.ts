/** Converts keys and values, which can contain any bytes, to and from text. */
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

/** Returns null if the bytes aren't valid UTF-8. With `isCut`, an incomplete character at the end is dropped. */
export function textOf(bytes: Uint8Array, isCut = false): string | null {
  for (let dropped = 0; dropped <= (isCut ? 3 : 0); dropped++) {
    try {
      return UTF8.decode(bytes.subarray(0, bytes.length - dropped));
    } catch {
      continue;
    }
  }
  return null;
}

/** Formats bytes as one line of text. Binary data, invisible characters and text direction controls become `\xNN`. */
export function printable(bytes: Uint8Array): string {
  const escaped = (byte: number): string => `\\x${hex(byte, 2)}`;
  return (
    textOf(bytes)?.replaceAll(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => Array.from(bytesOfText(character), escaped).join('')) ??
    Array.from(bytes, (byte) => (isAscii(byte) ? String.fromCharCode(byte) : escaped(byte))).join('')
  );
}

export function hexDump(bytes: Uint8Array): string {
  return Array.from({ length: Math.ceil(bytes.length / 16) }, (_, row) => {
    const line = [...bytes.subarray(row * 16, row * 16 + 16)];
    const digits = line.map((byte) => hex(byte, 2)).join(' ');
    const characters = line.map((byte) => (isAscii(byte) ? String.fromCharCode(byte) : '.')).join('');
    return `${hex(row * 16, 4)}  ${digits.padEnd(47)}  ${characters}`;
  }).join('\n');
}

function hex(number: number, digits: number): string {
  return number.toString(16).padStart(digits, '0');
}

function isAscii(byte: number): boolean {
  return byte >= 0x20 && byte < 0x7f;
}
