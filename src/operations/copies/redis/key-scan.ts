/** Lists the keys of one Redis server with SCAN, and compares their number with DBSIZE. */
import type { KeyPage, Target } from '../target.js';
import {
  ErrorReply,
  listOf,
  textOf,
  TRANSIENT,
  type RedisCommand,
  type RedisConnection,
  type Reply,
} from './redis-connection.js';

const SCAN_COUNT = '2000';
/** Databases with higher numbers are found only through INFO. */
const PROBED_DATABASES_MAX = 1024;
const NO_SUCH_DATABASE = /^ERR .*(out of range|invalid DB index|not allowed in cluster mode)/i;

/** Runs commands in a database; null if the server has no such database. Calls share the connection, so each leaves it in database 0. */
export async function inDatabase(
  connection: RedisConnection,
  database: number,
  commands: readonly RedisCommand[],
): Promise<Reply[] | null> {
  if (database === 0) return connection.pipeline(commands);
  const replies = await connection.pipeline([['SELECT', String(database)], ...commands, ['SELECT', '0']]);
  const [selected] = replies;
  if (!(selected instanceof ErrorReply)) return replies.slice(1, -1);
  if (NO_SUCH_DATABASE.test(selected.text)) return null;
  throw connection.refusal('SELECT', selected);
}

/** Each key that exists during the whole scan comes at least once. What can't be verified becomes a doubt of the target's tally. */
export async function* scanKeys(connection: RedisConnection, target: Target): AsyncGenerator<KeyPage> {
  for (const database of await databasesOf(connection, target)) {
    const before = await censusOf(connection, database);
    let [cursor, seen] = ['0', 0];
    do {
      const [reply] = (await inDatabase(connection, database, [['SCAN', cursor, 'COUNT', SCAN_COUNT]])) ?? [
        ['0', []],
      ];
      if (reply instanceof ErrorReply) throw connection.refusal('SCAN', reply);
      const [next, page] = listOf(reply);
      const keys = listOf(page);
      cursor = textOf(next);
      if (cursor === '' || !keys.every((key) => Buffer.isBuffer(key)))
        throw connection.refusal('SCAN', new ErrorReply('the reply is not a page of keys'));
      seen += keys.length;
      yield { database, keys };
    } while (cursor !== '0');
    const doubt = doubtOf(seen, before, await censusOf(connection, database));
    const place = `database ${database} of ${connection.address}`;
    target.tally.setDoubt(place, doubt && `keys may be missing from ${place}: ${doubt}`);
  }
}

/** The wanted databases that may have keys. Some services leave INFO keyspace empty, so each database is also asked. */
async function databasesOf(connection: RedisConnection, target: Target): Promise<number[]> {
  const listed = [...(await connection.info('keyspace')).keys()].filter((name) => /^db\d+$/.test(name));
  const databases = new Set([0, ...listed.map((name) => Number(name.slice(2)))]);
  let doubt: string | null = null;
  for (let database = 1; database < PROBED_DATABASES_MAX; database++) {
    const [selected, size] = await connection.pipeline([
      ['SELECT', String(database)],
      ['DBSIZE'],
      ['SELECT', '0'],
    ]);
    if (selected instanceof ErrorReply) {
      if (TRANSIENT.test(selected.text)) throw connection.refusal('SELECT', selected);
      if (!NO_SUCH_DATABASE.test(selected.text) && listed.length === 0 && target.wants(database))
        doubt = `${connection.address} refuses SELECT and lists no databases, so only database 0 was read`;
      break;
    }
    if (size !== 0) databases.add(database);
  }
  target.tally.setDoubt(`databases of ${connection.address}`, doubt);
  return [...databases].filter((database) => target.wants(database));
}

interface Census {
  /** NaN if the server doesn't say. */
  readonly keys: number;
  /** Keys that DBSIZE may count although SCAN hides them: a replica keeps expired keys until its primary deletes them. */
  readonly hidden: number;
  /** Counters that grow when keys come or go. */
  readonly changes: readonly number[];
}

async function censusOf(connection: RedisConnection, database: number): Promise<Census> {
  const [size] = (await inDatabase(connection, database, [['DBSIZE']])) ?? [0];
  const sections = await Promise.all(
    ['keyspace', 'persistence', 'stats', 'replication'].map((name) => connection.info(name)),
  );
  const info = new Map(sections.flatMap((section) => [...section]));
  const [, keys, expiring = 0] = /^keys=(\d+),expires=(\d+)/.exec(info.get(`db${database}`) ?? '') ?? [];
  const isListedAsEmpty = keys === undefined && sections[0]?.size !== 0;
  return {
    keys: typeof size === 'number' ? size : isListedAsEmpty ? 0 : Number(keys),
    hidden: info.get('role') === 'slave' ? Number(expiring) : 0,
    changes: ['rdb_changes_since_last_save', 'expired_keys', 'evicted_keys'].map(
      (name) => Number(info.get(name)) || 0,
    ),
  };
}

function doubtOf(seen: number, before: Census, after: Census): string | null {
  const counted = Math.min(before.keys, after.keys);
  if (Number.isNaN(counted)) return 'the server refuses DBSIZE, so the scan could not be verified';
  // Each change during the scan can explain one key. A counter that was reset explains any number.
  const growth = after.changes.map((now, i) => now - (before.changes[i] ?? 0));
  const explained = growth.reduce((sum, grown) => sum + (grown < 0 ? Infinity : grown), before.hidden);
  return seen + explained >= counted ? null : `SCAN returned ${seen} keys, and DBSIZE counts ${counted}`;
}
