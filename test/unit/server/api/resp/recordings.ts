/** Reads test/data/resp: requests, and the bytes of Redis' reply to each. */
import { readdirSync, readFileSync } from 'node:fs';
import { REDIS_VERSION } from '../../../../../src/shard/kv/index.js';
import { Crc64 } from '../../../../../src/shard/rdb/index.js';
import { withoutEmptyNackedCount } from '../../../../support/clients/stream-replies.js';
import { multibulk } from './resp-harness.js';

export interface Exchange {
  /** The line from the file, for failure messages. */
  readonly line: string;
  readonly request: string;
  /** The request's arguments, with one character per byte. Empty if the request is given as raw bytes. */
  readonly words: readonly string[];
  readonly reply: string;
  /** Whether the connection closed after the reply. */
  readonly closes: boolean;
}

export interface Recording {
  readonly name: string;
  readonly exchanges: readonly Exchange[];
}

const OLDEST_RDB_VERSION = 10;
const DIRECTORY = new URL('../../../../data/resp/', import.meta.url);

export function loadRecordings(): Recording[] {
  return readdirSync(DIRECTORY)
    .filter((file) => file.endsWith('.txt'))
    .sort()
    .flatMap((file) => parse(readFileSync(new URL(file, DIRECTORY), 'latin1')));
}

function parse(text: string): Recording[] {
  const recordings: { name: string; exchanges: Exchange[] }[] = [];
  const lines = text.split('\n');
  for (let i = 0; i < lines.length; i++) {
    const line = lines[i] as string;
    if (line.startsWith('== ')) recordings.push({ name: line.slice(3), exchanges: [] });
    if (!line.startsWith('>')) continue;
    const reply = lines[++i] as string;
    const closes = lines[i + 1] === 'closed';
    const isRaw = line.startsWith('>> ');
    const args = isRaw ? [] : words(line.slice(2));
    const request = isRaw ? unescapeText(line.slice(3)) : multibulk(...args);
    recordings.at(-1)?.exchanges.push({
      line,
      request,
      words: args,
      reply: withOwnVersion(unescapeText(reply.slice(2)), args),
      closes,
    });
  }
  return recordings;
}

/**
 * Removes what only the recorded server has: its version in HELLO and in a payload of DUMP, the module that is built
 * into Redis 8, and the one field that Redis 8.8 added to XINFO.
 */
function withOwnVersion(reply: string, args: readonly string[]): string {
  if (args.slice(0, 2).includes('DUMP') && /^\$\d/.test(reply)) return withOldestFormat(reply);
  return withoutEmptyNackedCount(reply)
    .replace(
      /(?<=\nredis\r\n\$7\r\nversion\r\n\$)\d+\r\n[\d.]+/,
      `${REDIS_VERSION.length}\r\n${REDIS_VERSION}`,
    )
    .replace(/(?<=^|\nmodules\r\n)\*1\r\n[*%]\d\r\n\$4\r\nname\r\n\$9\r\nvectorset.*/s, '*0\r\n');
}

/** A payload ends with a u16 version and a checksum of eight bytes. */
function withOldestFormat(reply: string): string {
  const start = reply.indexOf('\n') + 1;
  const payload = Buffer.from(reply.slice(start, -2), 'latin1');
  payload.writeUInt16LE(OLDEST_RDB_VERSION, payload.length - 10);
  new Crc64().add(payload, 0, payload.length - 8).writeTo(payload, payload.length - 8);
  return `${reply.slice(0, start)}${payload.toString('latin1')}\r\n`;
}

/** Splits at spaces. Quoted words may contain spaces and escapes. */
export function words(text: string): string[] {
  const found = text.match(/"(?:[^"\\]|\\.)*"|[^ ]+/g) ?? [];
  return found.map((word) => (word.startsWith('"') ? unescapeText(word.slice(1, -1)) : word));
}

export function unescapeText(text: string): string {
  return text.replace(/\\(x[0-9a-f]{2}|.)/g, (_whole, code: string) => {
    if (code.length === 3) return String.fromCharCode(parseInt(code.slice(1), 16));
    return { n: '\n', r: '\r', t: '\t' }[code] ?? code;
  });
}
