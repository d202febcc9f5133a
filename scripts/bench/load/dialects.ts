/**
 * Encodes reads and writes for Redis and memcached, for a generator with one request in flight per connection. Every
 * key exists and all values are the same, so a reply's length is known in advance. Pure.
 */
import { keyName } from './random.js';
import { fillerOf } from './filler.js';

export interface Request {
  readonly text: string;
  readonly replyBytes: number;
}

export interface Dialect {
  /** Reads `count` consecutive keys, starting at key number `first`. */
  read(first: number, count: number): Request;
  write(key: number): Request;
  /**
   * Inspects the last chunk of a reply that is shorter than expected. Returns the error or miss in it, or null if more
   * data will follow.
   */
  problemIn(chunk: Buffer): string | null;
}

const KEY_BYTES = keyName(0).length;

function keyNames(first: number, count: number): string[] {
  return Array.from({ length: count }, (_, i) => keyName(first + i));
}

export function respDialect(valueBytes: number): Dialect {
  const bulk = (text: string): string => `$${text.length}\r\n${text}\r\n`;
  const value = bulk(fillerOf(valueBytes));
  return {
    read: (first, count) => ({
      text: `*${count + 1}\r\n${bulk(count === 1 ? 'GET' : 'MGET')}${keyNames(first, count).map(bulk).join('')}`,
      replyBytes: count * value.length + (count === 1 ? 0 : `*${count}\r\n`.length),
    }),
    write: (key) => ({
      text: `*3\r\n$3\r\nSET\r\n${bulk(keyName(key))}${value}`,
      replyBytes: '+OK\r\n'.length,
    }),
    // Only errors and nil replies contain a minus sign.
    problemIn: (chunk) =>
      chunk.includes('-') ? chunk.toString('latin1', chunk.indexOf('-')).slice(0, 200) : null,
  };
}

export function memcachedDialect(valueBytes: number): Dialect {
  const value = `${valueBytes}\r\n${fillerOf(valueBytes)}\r\n`;
  const itemBytes = 'VALUE  0 '.length + KEY_BYTES + value.length;
  return {
    read: (first, count) => ({
      text: `get ${keyNames(first, count).join(' ')}\r\n`,
      replyBytes: count * itemBytes + 'END\r\n'.length,
    }),
    write: (key) => ({ text: `set ${keyName(key)} 0 0 ${value}`, replyBytes: 'STORED\r\n'.length }),
    problemIn: (chunk) => /END\r\n|\w*ERROR.*/.exec(chunk.toString('latin1'))?.[0] ?? null,
  };
}
