/**
 * Reads everything that a node stores. A release archive has the commands that did so together with their replies, so a
 * later build is asked exactly what the release was asked.
 */
import { createHash } from 'node:crypto';
import { Redis } from 'ioredis';

import type { ServerNode } from '../../chaos/processes/process-cluster.js';
import type { CacheClient } from '../../src/roots/sdk.js';

/** In commands and replies, each character is one byte. */
export type Value = string | number | null | Value[];
export type Exchange = [command: string[], reply: Value];

const DATABASES = 16;
/** Longer strings are recorded as their digest. */
const STRING_BYTES_MAX = 200;

/** A Redis connection that keeps binary data intact, and returns replies in a form that can be compared. */
export class ByteClient {
  private readonly redis: Redis;

  constructor(node: ServerNode) {
    this.redis = new Redis(node.ports.resp, '127.0.0.1', { protocol: 2, retryStrategy: () => null });
  }

  async call(command: readonly string[]): Promise<Value> {
    const [name = '', ...args] = command;
    const reply = await this.redis.callBuffer(name, ...args.map((word) => Buffer.from(word, 'latin1')));
    return comparable(name, decode(reply));
  }

  ask(commands: readonly string[][]): Promise<Exchange[]> {
    return Promise.all(
      commands.map(async (command): Promise<Exchange> => [command, await this.call(command)]),
    );
  }

  close(): void {
    this.redis.disconnect();
  }
}

function decode(reply: unknown): Value {
  if (reply instanceof Error) throw reply;
  if (Array.isArray(reply)) return reply.map(decode);
  if (!Buffer.isBuffer(reply)) return reply as number | null;
  if (reply.length <= STRING_BYTES_MAX) return reply.toString('latin1');
  return `${reply.length} bytes, SHA-256 ${createHash('sha256').update(reply).digest('hex')}`;
}

function pairsOf(list: Value[]): [string, Value][] {
  return list.flatMap((name, i) => (i % 2 === 0 ? [[name as string, list[i + 1] ?? null]] : []));
}

/** Removes what a copy of the same data may answer differently. */
function comparable(name: string, reply: Value): Value {
  if (!Array.isArray(reply)) return reply;
  switch (name) {
    case 'KEYS':
    case 'SMEMBERS':
      return (reply as string[]).sort();
    case 'HGETALL':
      return pairsOf(reply).sort(([a], [b]) => (a < b ? -1 : 1));
    case 'XINFO':
      return pairsOf(reply).filter(([field]) => !field.startsWith('radix-tree-'));
    default:
      return reply;
  }
}

async function readsOf(client: ByteClient, key: string): Promise<string[][]> {
  const type = await client.call(['TYPE', key]);
  switch (type) {
    case 'string':
      return [['GET', key]];
    case 'list':
      return [['LRANGE', key, '0', '-1']];
    case 'set':
      return [['SMEMBERS', key]];
    case 'zset':
      return [['ZRANGE', key, '0', '-1', 'WITHSCORES']];
    case 'stream':
      return [['XINFO', 'STREAM', key, 'FULL', 'COUNT', '0']];
    case 'hash': {
      const fields = (await client.call(['HKEYS', key])) as string[];
      return [
        ['HGETALL', key],
        ['HPEXPIRETIME', key, 'FIELDS', String(fields.length), ...fields],
      ];
    }
    case 'none':
      return [];
    default:
      throw new Error(`${key} has the unknown type ${String(type)}`);
  }
}

/** Reads the value and the expiry of every key in every database, and the function libraries. */
export async function readKeys(client: ByteClient): Promise<Exchange[]> {
  const exchanges: Exchange[] = [];
  for (let database = DATABASES - 1; database >= 0; database--) {
    exchanges.push(...(await client.ask([['SELECT', String(database)], ['DBSIZE'], ['KEYS', '*']])));
    const keys = exchanges.at(-1)?.[1] as string[];
    const reads = await Promise.all(keys.map((key) => readsOf(client, key)));
    exchanges.push(...(await client.ask([...reads.flat(), ...keys.map((key) => ['PEXPIRETIME', key])])));
  }
  const functions = [
    ['FUNCTION', 'LIST', 'WITHCODE'],
    ['FCALL', 'seven', '0'],
  ];
  return [...exchanges, ...(await client.ask(functions))];
}

/** Reads the versions of string keys. The version of a held lock is its fencing token. */
export async function readVersions(
  cache: CacheClient,
  keys: readonly string[],
): Promise<Record<string, number | null>> {
  const versionOf = async (key: string): Promise<[string, number | null]> => [
    key,
    (await cache.getEntry(Buffer.from(key, 'latin1'), { as: 'raw' }))?.version ?? null,
  ];
  return Object.fromEntries(await Promise.all(keys.map(versionOf)));
}
