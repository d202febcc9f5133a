/** The ways in which editors and shells save a text file. */

type Save = (text: string) => Buffer;
const utf8 = (text: string): Buffer => Buffer.from(text);

/** Each must be read like the original. */
export const READABLE_FORMS: readonly (readonly [string, Save])[] = [
  ['a byte order mark and CRLF', (text) => utf8(`\ufeff${text.replaceAll('\n', '\r\n')}`)],
  ['CR', (text) => utf8(text.replaceAll('\n', '\r'))],
  ['blank lines', (text) => utf8(`\n${text.replaceAll('\n', '\n\n')} \n`)],
  ['no final newline', (text) => utf8(text.trimEnd())],
];

/** Each must be rejected because it isn't UTF-8. */
export const UNREADABLE_FORMS: readonly (readonly [string, Save])[] = [
  ['UTF-16', (text) => Buffer.from(`\ufeff${text}`, 'utf16le')],
  ['UTF-16 without a byte order mark', (text) => Buffer.from(text, 'utf16le')],
  ['Latin-1', (text) => Buffer.from(`${text}# café\n`, 'latin1')],
];
