/** Parses command lines and formats replies the way redis-cli does. */
import { count } from './format.js';
import { bytesOfBase64, bytesOfText, printable } from './bytes.js';

/** A reply of `/v1/call`. */
export interface Reply {
  readonly type: string;
  readonly value?: string;
  readonly valueBase64?: string;
  readonly items?: readonly Reply[];
}

/** Commands that delete data, make it expire, or replace a whole key. */
const DESTRUCTIVE = new Set(
  `del delex delifeq getdel unlink expire expireat pexpire pexpireat getex rename renamenx move copy restore
   set setex psetex getset mset msetex bitop sunionstore sinterstore sdiffstore zunionstore zinterstore zdiffstore zrangestore
   lpop rpop lmpop lmove rpoplpush blpop brpop blmpop blmove brpoplpush lrem ltrim hdel srem spop smove
   zrem zremrangebyrank zremrangebyscore zremrangebylex zpopmin zpopmax zmpop bzpopmin bzpopmax bzmpop
   hexpire hpexpire hexpireat hpexpireat hgetex hsetex hgetdel increx geosearchstore
   xdel xdelex xackdel xtrim xack xgroup flushall flushdb swapdb`.split(/\s+/),
);

/** Options that make an otherwise harmless command destructive. */
const DESTRUCTIVE_OPTIONS = new Map([
  ['xadd', ['maxlen', 'minid']],
  ['sort', ['store']],
  ['georadius', ['store', 'storedist']],
  ['georadiusbymember', ['store', 'storedist']],
]);

/** `words` starts with the command's name. */
export function isDestructive(words: readonly Uint8Array[]): boolean {
  const [name = '', ...args] = words.map((word) => printable(word).toLowerCase());
  return DESTRUCTIVE.has(name) || (DESTRUCTIVE_OPTIONS.get(name) ?? []).some((option) => args.includes(option));
}

/** One word: unquoted text, optionally followed by a double-quoted or single-quoted part. */
const WORD = /\s*(?=\S)([^\s"']*)(?:"((?:\\.|[^\\"])*)"|'((?:\\'|\\(?!')|[^\\'])*)')?(?=\s|$)/sy;
const ESCAPES: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' };

/** Double quotes support escapes such as `\n` and `\xff`, and single quotes only support `\'`. Throws on unbalanced quotes. */
export function parseCommand(line: string): Uint8Array[] {
  const text = line.trim();
  const words: Uint8Array[] = [];
  for (WORD.lastIndex = 0; WORD.lastIndex < text.length; ) {
    const match = WORD.exec(text);
    if (match === null) throw new Error('unbalanced quotes, or no space after a closing quote');
    const [, bare = '', doubleQuoted = '', singleQuoted = ''] = match;
    const literal = bytesOfText(bare + singleQuoted.replaceAll("\\'", "'"));
    words.push(Uint8Array.from([...literal, ...unescapeBytes(doubleQuoted)]));
  }
  return words;
}

function unescapeBytes(text: string): number[] {
  return [...text.matchAll(/\\x([\da-fA-F]{2})|\\(.)|[^\\]+/gsu)].flatMap(([plain, hex, escaped]) => {
    if (hex !== undefined) return parseInt(hex, 16);
    return [...bytesOfText(escaped === undefined ? plain : (ESCAPES[escaped] ?? escaped))];
  });
}

/** Limits that keep the page responsive. */
const ITEMS_SHOWN_MAX = 1000;
const STRING_BYTES_SHOWN_MAX = 16 * 1024;
const REPLY_CHARACTERS_SHOWN_MAX = 256 * 1024;
/** How many characters are counted toward `REPLY_CHARACTERS_SHOWN_MAX` for each item's label and line break. */
const ITEM_CHARACTERS = 16;

/** How many more characters of a reply may be shown. The reply's nested collections all share this count. */
interface Budget {
  characters: number;
}

export function formatReply(reply: Reply): string {
  return formatWithin({ characters: REPLY_CHARACTERS_SHOWN_MAX }, reply);
}

function formatWithin(budget: Budget, reply: Reply): string {
  const { type, value = '', items } = reply;
  budget.characters -= ITEM_CHARACTERS;
  if (items !== undefined) return formatItems(budget, type, items);
  const text = type === 'string' ? formatString(reply) : type === 'status' ? value : `(${type}) ${value}`.trimEnd();
  budget.characters -= text.length;
  return text;
}

function formatString({ value, valueBase64 = '' }: Reply): string {
  const bytes = value === undefined ? bytesOfBase64(valueBase64) : bytesOfText(value);
  let end = STRING_BYTES_SHOWN_MAX;
  // Text that is cut inside a character would be displayed as binary data.
  while (value !== undefined && ((bytes[end] ?? 0) & 0xc0) === 0x80) end--;
  const shown = [...bytes.subarray(0, end)].flatMap((byte) => {
    const letter = Object.keys(ESCAPES).find((key) => ESCAPES[key]?.charCodeAt(0) === byte);
    if (letter !== undefined) return [...bytesOfText(`\\${letter}`)];
    return '"\\'.includes(String.fromCharCode(byte)) ? [0x5c, byte] : byte;
  });
  const rest = bytes.length - end;
  return `"${printable(Uint8Array.from(shown))}"${rest > 0 ? ` … (${rest} more bytes)` : ''}`;
}

function formatItems(budget: Budget, type: string, items: readonly Reply[]): string {
  if (items.length === 0) return `(empty ${type === 'map' ? 'hash' : type})`;
  const texts: string[] = [];
  for (const item of items.slice(0, ITEMS_SHOWN_MAX)) {
    const isValueOfField = type === 'map' && texts.length % 2 === 1;
    if (budget.characters <= 0 && !isValueOfField) break;
    texts.push(formatWithin(budget, item));
  }
  const rows = type === 'map' ? texts.flatMap((text, i) => (i % 2 === 0 ? `${text} => ${texts[i + 1]}` : [])) : texts;
  const mark = type === 'map' ? '#' : type === 'set' ? '~' : ')';
  const lines = rows.map((row, i) => {
    const label = `${String(i + 1).padStart(String(rows.length).length)}${mark} `;
    return label + row.replaceAll('\n', `\n${' '.repeat(label.length)}`);
  });
  if (items.length > texts.length) lines.push(`… (${count(items.length - texts.length, 'more item')})`);
  return lines.join('\n');
}
