/** Checks the types and sizes of a sample of a Redis server's keys. */
import { isCollectionType, type CollectionType, type Element } from '../../foundation/base/index.js';
import { chargeOf, estimateValueCharge, SHARD_BYTES_MAX } from '../../shard/store/index.js';
import { GROWN_VALUE_BYTES_MAX, KEY_BYTES_MAX, RESULT_BYTES_MAX } from '../../shard/protocol/index.js';
import { REPLY_ELEMENTS_MAX } from '../../shard/kv/index.js';
import { lineOf } from '../bytes-text.js';
import {
  ErrorReply,
  listOf,
  textOf,
  type RedisCommand,
  type RedisConnection,
  type Reply,
} from '../copies/redis/redis-connection.js';
import { databaseSizesOf, inDatabase } from '../copies/redis/redis-servers.js';
import { DATABASES } from '../copies/target.js';
import { DEFAULT_LIMITS, type Concerns } from './concerns.js';
import { StringSample } from './string-sample.js';

/** Small pages keep the delay for the server's other clients short. */
const PAGE_KEYS = 100;
/** A sparse table returns short pages, so a scan gets this many more calls than full pages would need. */
const EXTRA_PAGES = 100;
const NAME_BYTES_SHOWN_MAX = 60;
/** About this much of each collection is read, by its size in Redis. It covers any collection that would be packed. */
const ELEMENT_SAMPLE_BYTES = 16 * 1024;
const ELEMENT_SAMPLE_COUNT_MAX = 512;
/** About this much of each server's strings is read, to see how well they compress. */
const STRING_SAMPLE_BYTES = 16 * 1024 * 1024;
/** What MEMORY USAGE counts for each key, and `used_memory_dataset` doesn't. */
const REDIS_KEY_BYTES = 32;
const LENGTH_COMMANDS: Readonly<Record<CollectionType | 'string', string>> = {
  string: 'STRLEN',
  list: 'LLEN',
  hash: 'HLEN',
  set: 'SCARD',
  zset: 'ZCARD',
  stream: 'XLEN',
};

export interface SampledKey {
  readonly database: number;
  readonly key: Uint8Array;
  readonly type: string;
  /** A string's bytes or a collection's elements. This and `bytes` are NaN if the server doesn't show them. */
  readonly length: number;
  /** What the key would count toward `memory.max`. */
  readonly bytes: number;
}

export interface KeyCensus {
  keys: number;
  sampledKeys: number;
  /** The estimated memory for one replica of all keys. */
  dataBytes: number;
  /** The same if no string were compressed. */
  uncompressedBytes: number;
  /** The number of sampled keys of each type. */
  readonly types: Map<string, number>;
}

/** Adds one server to the census. Its databases share `keysMax` in proportion to their sizes. */
export async function assessKeys(
  connection: RedisConnection,
  keysMax: number,
  census: KeyCensus,
  concerns: Concerns,
): Promise<void> {
  const { address } = connection;
  const { sizes, isComplete } = await databaseSizesOf(connection);
  if (!isComplete) concerns.add('unchecked', 'databases other than 0, because SELECT is rejected', address);
  if ([...sizes.values()].includes(NaN))
    concerns.add('unchecked', 'the number of keys, because DBSIZE is rejected', address);
  const keys = [...sizes.values()].reduce((sum, size) => sum + (size || 0), 0);
  let [sampled, bytes, uncompressedBytes, redisBytes] = [0, 0, 0, 0];
  for (const [database, size] of sizes) {
    if (size > 0 && database >= DATABASES.length)
      concerns.add('blocker', `keys in databases above ${DATABASES.length - 1}`, `database ${database}`, {
        count: size,
      });
    const share = Number.isNaN(size) ? 1 / sizes.size : size / Math.max(1, keys);
    const strings = new StringSample(STRING_SAMPLE_BYTES * share);
    for await (const key of sampleOf(connection, database, Math.ceil(keysMax * share), strings, concerns)) {
      sampled++;
      bytes += key.bytes;
      uncompressedBytes += key.uncompressedBytes;
      redisBytes += key.redisBytes;
      census.types.set(key.type, (census.types.get(key.type) ?? 0) + 1);
      checkKey(key, concerns);
    }
  }
  if (Number.isNaN(bytes))
    concerns.add('unchecked', 'the sizes of keys, because MEMORY USAGE or STRLEN is rejected', address);
  if (sampled < keys || Number.isNaN(bytes)) {
    const dataset = Number((await connection.info('memory')).get('used_memory_dataset'));
    const usedBytes = dataset > 0 && Number.isSafeInteger(dataset) ? dataset + keys * REDIS_KEY_BYTES : NaN;
    // A sample would miss the few large keys that often hold most of the data. So the memory that it doesn't explain
    // counts with its size in Redis.
    const explainedBytes = Math.min(usedBytes, (redisBytes * keys) / sampled);
    const forAllKeys = (sampledBytes: number): number => {
      const estimate = (explainedBytes * sampledBytes) / redisBytes + usedBytes - explainedBytes;
      return estimate || usedBytes || (sampledBytes * keys) / sampled || 0;
    };
    [bytes, uncompressedBytes] = [forAllKeys(bytes), forAllKeys(uncompressedBytes)];
  }
  census.keys += keys;
  census.sampledKeys += sampled;
  census.dataBytes += Math.round(bytes);
  census.uncompressedBytes += Math.round(uncompressedBytes);
}

/** SCAN returns keys in the order of their hashes, so its first pages are a fair sample. */
async function* sampleOf(
  connection: RedisConnection,
  database: number,
  keysMax: number,
  strings: StringSample,
  concerns: Concerns,
): AsyncGenerator<SampledKey & { readonly redisBytes: number; readonly uncompressedBytes: number }> {
  let [cursor, left] = ['0', keysMax];
  for (let pages = keysMax / PAGE_KEYS + EXTRA_PAGES; pages > 0 && left > 0; pages--) {
    const [reply] =
      (await inDatabase(connection, database, [['SCAN', cursor, 'COUNT', `${PAGE_KEYS}`]])) ?? [];
    const [next, page] = listOf(reply);
    const keys = listOf(page)
      .filter((key) => Buffer.isBuffer(key))
      .slice(0, left);
    const types = (
      (await inDatabase(
        connection,
        database,
        keys.map((key) => ['TYPE', key]),
      )) ?? []
    ).map(textOf);
    cursor = textOf(next);
    if (cursor === '' || types.includes(''))
      concerns.add('unchecked', 'keys for which SCAN or TYPE is rejected', connection.address);
    const found = keys
      .map((key, i) => ({ key, type: types[i] || 'none' }))
      .filter(({ type }) => type !== 'none');
    const commands = found.flatMap(({ key, type }) => [
      [isSupported(type) ? LENGTH_COMMANDS[type] : 'TYPE', key],
      ['MEMORY', 'USAGE', key],
    ]);
    // A key that has just been deleted has no memory usage.
    const numbers = ((await inDatabase(connection, database, commands)) ?? []).map((each) =>
      typeof each === 'number' ? each : each === null ? 0 : NaN,
    );
    const sized = found.map(({ key, type }, i) => {
      const [length = NaN, redisBytes = NaN] = numbers.slice(2 * i, 2 * i + 2);
      if (type === 'string')
        return { key, type, length, redisBytes, read: strings.readCommandOf(key, length) };
      const count = Math.min(
        ELEMENT_SAMPLE_COUNT_MAX,
        Math.floor((ELEMENT_SAMPLE_BYTES * (length || 1)) / redisBytes),
      );
      const read = isCollectionType(type) && count > 0 ? readCommandOf(type, key, count) : null;
      return { key, type, length, redisBytes, read };
    });
    const replies =
      (await inDatabase(
        connection,
        database,
        sized.flatMap(({ read }) => (read ? [read] : [])),
      )) ?? [];
    for (const { key, type, length, redisBytes, read } of sized) {
      if (type === 'string') {
        const part = read === null ? null : replies.shift();
        if (part instanceof ErrorReply && !part.text.startsWith('WRONGTYPE'))
          concerns.add(
            'warning',
            'strings that count as uncompressed, because GETRANGE is rejected',
            connection.address,
          );
        const bytes = chargeOf(
          key.length,
          strings.storedLengthOf(length, Buffer.isBuffer(part) ? part : null),
        );
        yield {
          database,
          key,
          type,
          length,
          bytes,
          redisBytes,
          uncompressedBytes: chargeOf(key.length, length),
        };
        continue;
      }
      // Long elements aren't read, because they take about as much memory as in Redis.
      let bytes = redisBytes;
      if (read !== null && isCollectionType(type)) {
        const elements = replies.shift();
        if (elements instanceof ErrorReply && !elements.text.startsWith('WRONGTYPE'))
          concerns.add(
            'unchecked',
            `the elements of keys, because ${String(read[0])} is rejected`,
            connection.address,
          );
        bytes = chargeOf(key.length, estimateValueCharge(type, elementsOf(type, elements), length)) || bytes;
      }
      yield { database, key, type, length, bytes, redisBytes, uncompressedBytes: bytes };
    }
    left = cursor === '0' || cursor === '' ? 0 : left - keys.length;
  }
}

/** The command that reads about `count` elements. A scan returns a small collection whole. */
function readCommandOf(type: CollectionType, key: Uint8Array, count: number): RedisCommand {
  if (type === 'list') return ['LRANGE', key, '0', `${count - 1}`];
  if (type === 'stream') return ['XRANGE', key, '-', '+', 'COUNT', `${count}`];
  return [{ hash: 'HSCAN', set: 'SSCAN', zset: 'ZSCAN' }[type], key, '0', 'COUNT', `${count}`];
}

/** Converts the reply to `readCommandOf`. */
function elementsOf(type: CollectionType, reply: Reply | undefined): Element[] {
  const stringsOf = (list: Reply | undefined): Buffer[] =>
    listOf(list).filter((each) => Buffer.isBuffer(each));
  if (type === 'stream')
    return listOf(reply).map((entry) => [
      Buffer.from('entry'),
      ...stringsOf(entry),
      ...stringsOf(listOf(entry)[1]),
    ]);
  const strings = stringsOf(type === 'list' ? reply : listOf(reply)[1]);
  const width = type === 'hash' || type === 'zset' ? 2 : 1;
  return Array.from({ length: strings.length / width }, (_, i) => strings.slice(width * i, width * (i + 1)));
}

function isSupported(type: string): type is keyof typeof LENGTH_COMMANDS {
  return type === 'string' || isCollectionType(type);
}

export function checkKey({ database, key, type, length, bytes }: SampledKey, concerns: Concerns): void {
  const shown =
    lineOf(key.subarray(0, NAME_BYTES_SHOWN_MAX)) + (key.length > NAME_BYTES_SHOWN_MAX ? '…' : '');
  const name = database === 0 ? shown : `${shown} in database ${database}`;
  const { valueBytesMax } = DEFAULT_LIMITS;
  if (key.length > KEY_BYTES_MAX)
    concerns.add('blocker', 'key names that are too long', name, { limit: 'key_bytes' });
  if (!isSupported(type)) concerns.add('blocker', `keys of the unsupported type ${lineOf(type)}`, name);
  else if (type === 'string') {
    if (length > GROWN_VALUE_BYTES_MAX)
      concerns.add('blocker', 'strings that are too long to store', name, { limit: 'grown_value_bytes' });
    else if (length > valueBytesMax)
      concerns.add('blocker', 'strings that are too long for one write', name, { limit: 'value_bytes' });
  } else if (bytes > SHARD_BYTES_MAX)
    concerns.add('blocker', "collections that don't fit in a shard", name, { limit: 'shard_bytes' });
  else if (length > 0 && bytes / length > valueBytesMax)
    concerns.add('warning', 'collections whose elements may be too long', name, { limit: 'value_bytes' });
  else if (bytes > RESULT_BYTES_MAX || length > REPLY_ELEMENTS_MAX)
    concerns.add('warning', 'collections that may be too large for one pop, or one call in a script', name, {
      limit: 'reply_bytes',
    });
}
