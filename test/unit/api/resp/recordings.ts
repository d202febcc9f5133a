/** Reads test/data/resp: requests, and the bytes of Redis' reply to each. */
import { readdirSync, readFileSync } from 'node:fs';
import { REDIS_VERSION } from '../../../../src/kv/index.js';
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

const DIRECTORY = new URL('../../../data/resp/', import.meta.url);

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
      reply: withOwnVersion(unescapeText(reply.slice(2))),
      closes,
    });
  }
  return recordings;
}

/** HELLO reports the version of the recorded server, and the module that is built into Redis 8. */
function withOwnVersion(reply: string): string {
  return reply
    .replace(
      /(?<=\nredis\r\n\$7\r\nversion\r\n\$)\d+\r\n[\d.]+/,
      `${REDIS_VERSION.length}\r\n${REDIS_VERSION}`,
    )
    .replace(/(?<=\nmodules\r\n)\*1\r\n.*vectorset.*/s, '*0\r\n');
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
