/**
 * Reads the text of the files that users write, such as settings, secrets and certificates. The caller reads the bytes.
 * The functions throw if a file is unusable, and `whyUnusable` words that error or the file system's.
 */
import { decodeExactUtf8 } from '../utf8.js';
import { isError } from '../errors/index.js';

const NOT_UTF8 = 'the file is not UTF-8 text; if it is UTF-16 or Latin-1, save it as UTF-8';

/** Returns the text without a byte order mark, and with `\n` for every kind of line end. */
export function textOfFile(bytes: Uint8Array): string {
  // A lenient decoder would turn all invalid bytes into the same character, and so weaken a secret.
  const text = decodeExactUtf8(bytes);
  // No text has zero bytes. They are valid UTF-8, but would let UTF-16 without a byte order mark pass as other text.
  if (text === null || text.includes('\0')) throw new Error(NOT_UTF8);
  return text.replace(/^\ufeff/, '').replaceAll(/\r\n?/g, '\n');
}

/** An empty file must not count as no file. Without a CA file, for example, the public CAs are trusted. */
function requiredTextOfFile(bytes: Uint8Array): string {
  const text = textOfFile(bytes);
  if (text.trim() === '') throw new Error('the file is empty');
  return text;
}

/** Returns the text of certificates or a key. */
export function pemOfFile(bytes: Uint8Array): string {
  try {
    return tidyPem(requiredTextOfFile(bytes));
  } catch (error) {
    if (whyUnusable(error) !== NOT_UTF8) throw error;
    throw new Error(`${NOT_UTF8}, and if it is DER or PKCS #12, convert it to PEM`, { cause: error });
  }
}

/**
 * OpenSSL skips or rejects a block that is indented, has blank lines, or follows another on the same line, as it does
 * after `cat` if the first file has no final newline.
 */
export function tidyPem(text: string): string {
  const lines = text.replaceAll(/(?<=-----)\s*(?=-----BEGIN )/g, '\n').split(/[\r\n]/);
  return lines.flatMap((line) => (line.trim() === '' ? [] : `${line.trim()}\n`)).join('');
}

/** Returns the certificates' blocks in tidy text. One that is cut off is included, so that parsing it fails. */
export function pemCertificatesIn(text: string): string[] {
  return text.match(/^-----BEGIN CERTIFICATE-----[^-]*(?:-----END CERTIFICATE-----)?/gm) ?? [];
}

function onlyLineOf(bytes: Uint8Array): string {
  const [line = '', ...others] = requiredTextOfFile(bytes)
    .split('\n')
    .filter((each) => each.trim() !== '');
  if (others.length > 0) throw new Error(`the file has ${others.length + 1} lines of text instead of one`);
  return line;
}

/** Blank lines and the white space around the token are ignored. */
export function tokenOfFile(bytes: Uint8Array): string {
  return onlyLineOf(bytes).trim();
}

/** Blank lines are ignored. White space around a password may or may not belong to it, so it is rejected. */
export function passwordOfFile(bytes: Uint8Array): string {
  const line = onlyLineOf(bytes);
  if (line !== line.trim()) throw new Error('the file has white space before or after the password');
  return line;
}

const CAUSES: ReadonlyMap<unknown, string> = new Map([
  ['ENOENT', 'file not found'],
  ['ENOTDIR', 'file not found'],
  ['EACCES', 'permission denied'],
  ['EISDIR', 'it is a directory'],
]);

/** Returns the cause, for a message that has already named the file. It never includes the file's content. */
export function whyUnusable(error: unknown): string {
  if (!isError(error)) return String(error);
  return CAUSES.get('code' in error ? error.code : null) ?? error.message;
}
