/**
 * The Redis servers that keys are copied from (the source): a single server, or the primaries of a Redis Cluster. Lists
 * their keys, and reads each key from the server that owns it.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';

import { count } from '../../text.js';
import { QuorateError } from '../../../foundation/base/errors/index.js';
import { SLOT_COUNT, slotOfKey } from '../../../foundation/base/index.js';
import { MalformedRdb, RdbReader } from '../../../shard/rdb/index.js';
import { clockOffsetOf, COPIED_VALUE_BYTES_MAX } from '../../../client/index.js';
import { ALL_KEYS, type KeyPrefixes } from '../key-prefixes.js';
import type { SourceEntry } from '../copy-counts.js';
import { onTargetClock, type KeyPage, type Target } from '../target.js';
import {
  ErrorReply,
  listOf,
  RedisConnection,
  textOf,
  TRANSIENT,
  type ConnectionSettings,
  type RedisCommand,
  type Reply,
} from './redis-connection.js';
import { serverStateOf, type ServerState } from './redis-history.js';
import type { SourceLibraries } from '../libraries.js';

const REDIRECT = /^(MOVED|ASK) \d+ (\S+)/;
const REDIRECTS_MAX = 5;
const NO_VALUE = Buffer.alloc(0);
const NOT_ALLOWED = /^(ERR unknown|NOPERM)/;
const NO_DUMP = 'it is not a string, and the source rejects DUMP';
/** Matches a slot in CLUSTER NODES that is moving from this node to the node with the captured id. */
const MIGRATING = /\[\d+->-(\w+)\]/g;

export class RedisServers {
  /** Addresses, in ascending order. */
  primaries: readonly string[];
  /** The primary that the source replicates, as of the last `check`. Null if the source isn't a replica. */
  upstream: string | null = null;
  /**
   * Set this if the copy only scans and doesn't follow the source's changes. A scan alone misses keys that move between
   * servers.
   */
  needsStableSlots = false;
  private isCluster = false;
  private readonly id = randomUUID();
  /** How far each server's clock is ahead of the target's; null if the server doesn't show its clock. */
  private readonly clocks = new Map<string, number | null>();
  /** The servers that have neither FUNCTION nor its fields in INFO, as before Redis 7. */
  private readonly withoutFunctions = new Set<string>();
  private readonly addressOfSlot = new Array<string>(SLOT_COUNT);
  private readonly connections = new Map<string, Promise<RedisConnection>>();
  /**
   * Whether the server has PEXPIRETIME (Redis 7). Unlike a relative TTL, its result doesn't depend on the reply's
   * delay.
   */
  private hasExpireTime = true;

  private constructor(
    private readonly seed: string,
    private readonly settings: ConnectionSettings,
    private readonly signal: AbortSignal,
    private readonly nowMs: () => number,
    private readonly onStates: (states: readonly ServerState[]) => void,
  ) {
    this.primaries = [seed];
  }

  /**
   * All connections stay open until the signal fires. `nowMs` is the target's clock. `onStates` gets the primaries'
   * states at each check and after each read, and may throw to reject them.
   */
  static async find(
    seed: string,
    settings: ConnectionSettings,
    signal: AbortSignal,
    nowMs: () => number,
    onStates: (states: readonly ServerState[]) => void = () => undefined,
  ): Promise<RedisServers> {
    const servers = new RedisServers(seed, settings, signal, nowMs, onStates);
    const first = await servers.at(seed);
    // INFO is required. Without it, we can't tell whether the server is a replica or a cluster node, which may not have
    // all the data.
    await first.call('INFO', 'server');
    const info = await first.info('server');
    const mode = info.get('redis_mode') ?? info.get('server_mode');
    if (mode === 'sentinel') {
      throw new QuorateError('INVALID_ARGUMENT', `${seed} is a sentinel`, {
        next: 'specify the primary that it monitors',
      });
    }
    const enabled = (await first.info('cluster')).get('cluster_enabled');
    servers.isCluster =
      enabled === undefined
        ? mode === 'cluster' || listOf(await first.callIfAllowed('CLUSTER', 'SLOTS')).length > 0
        : enabled === '1';
    if (servers.isCluster) servers.primaries = await servers.readSlots();
    await servers.check();
    return servers;
  }

  /** The connection that all calls to this server share. */
  at(address: string): Promise<RedisConnection> {
    const connection = this.connections.get(address) ?? this.connectTo(address);
    this.connections.set(address, connection);
    return connection;
  }

  /** Opens a dedicated connection, for streaming. */
  connectTo(address: string): Promise<RedisConnection> {
    return RedisConnection.open(address, this.settings, this.signal);
  }

  /**
   * Rejects with UNAVAILABLE if the known servers don't have all current data. Also measures their clock offsets again.
   */
  async check(): Promise<void> {
    const slots = this.needsStableSlots ? this.addressOfSlot.join() : null;
    if (this.isCluster && (await this.readSlots()).join() !== this.primaries.join())
      throw unavailable("the source's primaries have changed");
    if (slots !== null && slots !== this.addressOfSlot.join())
      throw unavailable('the source has moved slots');
    await Promise.all(this.primaries.map((address) => this.checkServer(address)));
    await this.checkStates();
  }

  /** This follows each read, because a replica or a proxy can switch to other data without closing its connections. */
  private async checkStates(): Promise<void> {
    this.onStates(await Promise.all(this.primaries.map((address) => this.stateOf(address))));
  }

  private async stateOf(address: string): Promise<ServerState> {
    const connection = await this.at(address);
    const sections = await Promise.all([connection.info('server'), connection.info('replication')]);
    const info = new Map(sections.flatMap((section) => [...section]));
    const isReplica = info.get('role') === 'slave';
    if (isReplica && info.get('master_link_status') !== 'up')
      throw unavailable(
        `${address} is a replica that is not in sync with its primary`,
        'specify the primary instead',
      );
    if (!this.isCluster)
      this.upstream = isReplica ? `${info.get('master_host')}:${info.get('master_port')}` : null;
    return serverStateOf(info, `${this.id} ${address}`);
  }

  /**
   * The number of keys, and the memory that the servers use for them. Each is 0 if they don't show it. One database's
   * memory is estimated from its number of keys, and the share of some prefixes from a page of keys.
   */
  async size(database?: number, prefixes = ALL_KEYS): Promise<{ keys: number; bytes: number }> {
    const size = { keys: 0, bytes: 0 };
    for (const address of this.primaries) {
      const connection = await this.at(address);
      let [all, wanted] = [0, 0];
      for (const [name, figures] of await connection.info('keyspace')) {
        const keys = Number(/^keys=(\d+)/.exec(figures)?.[1] ?? 0);
        all += keys;
        if (database === undefined || name === `db${database}`)
          wanted += Math.round(keys * (await shareOf(prefixes, connection, Number(name.slice(2)))));
      }
      const used = Number((await connection.info('memory')).get('used_memory_dataset'));
      if (wanted > 0 && Number.isSafeInteger(used)) size.bytes += Math.round((used * wanted) / all);
      size.keys += wanted;
    }
    return size;
  }

  /** How far the server's clock is ahead of the target's; null if that isn't known. */
  aheadMsOf(address: string): number | null {
    return this.clocks.get(address) ?? null;
  }

  /** The function libraries of all primaries, without duplicates. */
  async libraries(): Promise<SourceLibraries> {
    const codes = new Set<string>();
    for (const address of this.primaries) {
      const connection = await this.at(address);
      const info = await connection.info('memory');
      const count = info.get('number_of_libraries');
      if (count === '0' || this.withoutFunctions.has(address)) continue;
      const list = await connection.callIfAllowed('FUNCTION', 'LIST', 'WITHCODE');
      if (list === undefined && count !== undefined) return `${address} rejects FUNCTION LIST`;
      if (list === undefined) this.withoutFunctions.add(address);
      for (const fields of listOf(list).map(listOf)) {
        const code = fields.find((_, i) => i % 2 === 1 && textOf(fields[i - 1]) === 'library_code');
        if (Buffer.isBuffer(code)) codes.add(code.toString('latin1'));
      }
    }
    await this.checkStates();
    return [...codes].sort().map((code) => Buffer.from(code, 'latin1'));
  }

  private async checkServer(address: string): Promise<void> {
    const connection = await this.at(address);
    await this.compareClocks(connection);
    if (!this.isCluster) return;
    // A node that is getting its first slot already has keys, but CLUSTER SLOTS doesn't list it.
    const nodes = textOf(await connection.callIfAllowed('CLUSTER', 'NODES'));
    for (const [, id = ''] of nodes.matchAll(MIGRATING)) {
      const hasSlots = new RegExp(`^${id} .*connected \\d`, 'm').test(nodes);
      if (this.needsStableSlots || !hasSlots)
        throw unavailable(`${address} is migrating a slot`, 'wait until the resharding has finished');
    }
  }

  private async compareClocks(connection: RedisConnection): Promise<void> {
    const beforeMs = this.nowMs();
    const [seconds, micros] = listOf(await connection.callIfAllowed('TIME'));
    const remoteMs =
      micros === undefined
        ? Number((await connection.info('server')).get('server_time_usec')) / 1000
        : 1000 * Number(textOf(seconds)) + Number(textOf(micros)) / 1000;
    const assumedMs = this.aheadMsOf(connection.address) ?? 0;
    const aheadMs = remoteMs > 0 ? clockOffsetOf(remoteMs, beforeMs, this.nowMs(), assumedMs) : null;
    this.clocks.set(connection.address, aheadMs);
  }

  /** Whether two reads of a key give the same expiry. */
  get hasExactExpiries(): boolean {
    return this.hasExpireTime && this.primaries.every((address) => this.aheadMsOf(address) === 0);
  }

  /** With `PTTL`, a key that exists has an empty value. */
  async read(
    database: number,
    keys: readonly Uint8Array[],
    command: 'GET' | 'PTTL' = 'GET',
  ): Promise<SourceEntry[]> {
    const groups = new Map<string, Uint8Array[]>();
    for (const key of keys) {
      const address = (this.isCluster && this.addressOfSlot[slotOfKey(key)]) || this.seed;
      if (!groups.has(address)) groups.set(address, []);
      groups.get(address)?.push(key);
    }
    const entries = await Promise.all(
      [...groups].map(([address, group]) => this.readAt(address, database, group, 0, command)),
    );
    await this.checkStates();
    return entries.flat();
  }

  /** Reads keys from one server with GET. Keys that turn out not to be strings are read again with DUMP. */
  private async readAt(
    address: string,
    database: number,
    keys: readonly Uint8Array[],
    redirects: number,
    command: 'GET' | 'DUMP' | 'PTTL',
  ): Promise<SourceEntry[]> {
    const connection = await this.at(address);
    const aheadMs = this.aheadMsOf(address);
    const hasExpireTime = this.hasExpireTime && aheadMs !== null;
    // A key that is being migrated is served only after ASKING, which is harmless for other keys.
    const asking = redirects > 0 ? [['ASKING']] : [];
    const commands = keys.flatMap((key) => [
      ...asking,
      [command, key],
      ...asking,
      [hasExpireTime ? 'PEXPIRETIME' : 'PTTL', key],
    ]);
    const all = await inDatabase(connection, database, commands);
    // The source has no such database. This happens when the caller checks whether the target's keys still exist in the
    // source. Report the keys as missing.
    if (all === null) return keys.map((key) => ({ database, key, value: null, expiresAtMs: 0 }));
    const replies = all.filter((_, i) => redirects === 0 || i % 2 === 1);
    const nowMs = Math.floor(this.nowMs());
    const entries: SourceEntry[][] = [];
    const others: Uint8Array[] = [];
    for (const [i, key] of keys.entries()) {
      const [first, expiry] = [replies[2 * i], replies[2 * i + 1]];
      const value = command === 'PTTL' && typeof first === 'number' ? NO_VALUE : first;
      const error = [value, expiry].find((reply) => reply instanceof ErrorReply);
      const redirect = error && REDIRECT.exec(error.text)?.[2];
      if (error === undefined) {
        if (typeof expiry !== 'number' || (value !== null && !Buffer.isBuffer(value)))
          throw connection.rejection(command, new ErrorReply('the reply is not a value with its expiry'));
        const expiresAtMs = expiry < 0 ? 0 : hasExpireTime ? expiry : nowMs + expiry;
        const entry = { database, key, value: expiry === -2 ? null : value, expiresAtMs };
        entries.push(
          onTargetClock(command === 'DUMP' ? entriesOfDump(entry) : [entry], hasExpireTime ? aheadMs : 0),
        );
      } else if (command === 'GET' && error.text.startsWith('WRONGTYPE')) others.push(key);
      else if (redirect !== undefined && redirects < REDIRECTS_MAX)
        entries.push(await this.readAt(this.withHost(redirect), database, [key], redirects + 1, command));
      else if (error === expiry && hasExpireTime && NOT_ALLOWED.test(error.text)) {
        this.hasExpireTime = false;
        return this.readAt(address, database, keys, redirects, command);
      } else if (error === value && command === 'DUMP' && NOT_ALLOWED.test(error.text))
        entries.push([{ database, key, value: null, expiresAtMs: 0, type: 'unknown', problem: NO_DUMP }]);
      else throw connection.rejection(error === value ? command : 'PTTL', error);
    }
    if (others.length > 0) entries.push(await this.readAt(address, database, others, redirects, 'DUMP'));
    return entries.flat();
  }

  private async readSlots(): Promise<string[]> {
    const primaries = new Set<string>();
    let served = 0;
    for (const range of listOf(await (await this.at(this.seed)).call('CLUSTER', 'SLOTS'))) {
      const [first, last, primary] = listOf(range);
      const [host, port] = listOf(primary);
      const address = this.withHost(`${textOf(host)}:${textOf(port)}`);
      this.addressOfSlot.fill(address, first as number, (last as number) + 1);
      primaries.add(address);
      served += (last as number) - (first as number) + 1;
    }
    if (!(served >= SLOT_COUNT))
      throw unavailable(`the cluster at ${this.seed} serves only ${served} of ${SLOT_COUNT} slots`);
    return [...primaries].sort();
  }

  /** A server omits the host if it is the same one that the client connected to. */
  private withHost(address: string): string {
    return address.startsWith(':') ? this.seed.slice(0, this.seed.lastIndexOf(':')) + address : address;
  }
}

/** Decodes an entry whose value is a DUMP payload. */
function entriesOfDump(entry: SourceEntry): SourceEntry[] {
  try {
    const entries =
      entry.value === null ? [] : RdbReader.entriesOfPayload(entry.value, entry, COPIED_VALUE_BYTES_MAX);
    return entries.length > 0 ? entries : [{ ...entry, value: null }];
  } catch (error) {
    if (!(error instanceof MalformedRdb)) throw error;
    return [
      {
        ...entry,
        value: null,
        type: 'unknown',
        problem: 'its DUMP payload has an unknown type or is corrupt',
      },
    ];
  }
}

function unavailable(message: string, next = 'check the source'): QuorateError {
  return new QuorateError('UNAVAILABLE', message, { next });
}

const SCAN_COUNT = '2000';
/** A server whose counters don't change for this long may have its writes paused. */
const STILL_MS = 250;
/** Databases with higher numbers are found only through INFO. */
const PROBED_DATABASES_MAX = 1024;
const NO_SUCH_DATABASE = /^ERR .*(out of range|invalid DB index|not allowed in cluster mode)/i;

/**
 * Runs commands in a database, or returns null if the server has no such database. The connection is shared, so each
 * call switches back to database 0.
 */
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
  throw connection.rejection('SELECT', selected);
}

/**
 * Scans a server's keys. A key that exists throughout the scan is yielded at least once. If the scan can't be verified
 * as complete, a warning is added to the copy's results (`target.counts`).
 */
export async function* scanKeys(
  connection: RedisConnection,
  target: Target,
  type?: string,
): AsyncGenerator<KeyPage> {
  for (const database of await databasesOf(connection, target)) {
    const before = await censusOf(connection, database);
    let [cursor, seen] = ['0', 0];
    do {
      const page = await scanPage(connection, database, cursor, type);
      cursor = page.cursor;
      seen += page.keys.length;
      yield { database, keys: page.keys };
    } while (cursor !== '0');
    if (type !== undefined) continue;
    const after = await censusOf(connection, database);
    let doubt = doubtOf(seen, before, after, before.isReplica);
    if (doubt !== null && before.expiring > 0) {
      await sleep(STILL_MS);
      const isStill = (await censusOf(connection, database)).changes.join() === after.changes.join();
      doubt = doubtOf(seen, before, after, before.isReplica || isStill);
    }
    const place = `database ${database} of ${connection.address}`;
    target.counts.setWarning(place, doubt && `keys may be missing from ${place}: ${doubt}`);
  }
}

/** A server that can't select by type, as before Redis 6, returns keys of all types. */
async function scanPage(
  connection: RedisConnection,
  database: number,
  from: string,
  type?: string,
): Promise<{ cursor: string; keys: readonly Buffer[] }> {
  const command = ['SCAN', from, 'COUNT', SCAN_COUNT, ...(type === undefined ? [] : ['TYPE', type])];
  const [reply] = (await inDatabase(connection, database, [command])) ?? [['0', []]];
  if (reply instanceof ErrorReply) {
    if (type === undefined) throw connection.rejection('SCAN', reply);
    return scanPage(connection, database, from);
  }
  const [next, page] = listOf(reply);
  const [cursor, keys] = [textOf(next), listOf(page)];
  if (cursor === '' || !keys.every((key) => Buffer.isBuffer(key)))
    throw connection.rejection('SCAN', new ErrorReply('the reply is not a page of keys'));
  return { cursor, keys };
}

/** Estimates which part of a database's keys have these prefixes. */
async function shareOf(
  prefixes: KeyPrefixes,
  connection: RedisConnection,
  database: number,
): Promise<number> {
  if (prefixes.includesAll) return 1;
  const { keys } = await scanPage(connection, database, '0');
  return keys.filter((key) => prefixes.includes(key)).length / Math.max(1, keys.length);
}

/** The databases that are to be copied and may have keys. */
async function databasesOf(connection: RedisConnection, target: Target): Promise<number[]> {
  const { sizes, isComplete } = await databaseSizesOf(connection);
  const doubt = `${connection.address} rejects SELECT and lists no databases, so only database 0 was read`;
  target.counts.setWarning(
    `databases of ${connection.address}`,
    !isComplete && target.wants(1) ? doubt : null,
  );
  return [...sizes.keys()].filter((database) => target.wants(database));
}

/**
 * The number of keys in database 0 and in each other database that may have keys, or NaN if the server hides it. Some
 * services leave INFO keyspace empty, so each database is also probed with DBSIZE.
 */
export async function databaseSizesOf(
  connection: RedisConnection,
): Promise<{ sizes: Map<number, number>; isComplete: boolean }> {
  const listed = [...(await connection.info('keyspace'))].filter(([name]) => /^db\d+$/.test(name));
  const sizes = new Map([[0, listed.length > 0 ? 0 : Number(await connection.callIfAllowed('DBSIZE'))]]);
  for (const [name, figures] of listed)
    sizes.set(Number(name.slice(2)), Number(/^keys=(\d+)/.exec(figures)?.[1]));
  for (let database = 1; database < PROBED_DATABASES_MAX; database++) {
    const [selected, size] = await connection.pipeline([
      ['SELECT', String(database)],
      ['DBSIZE'],
      ['SELECT', '0'],
    ]);
    if (selected instanceof ErrorReply) {
      if (TRANSIENT.test(selected.text)) throw connection.rejection('SELECT', selected);
      return { sizes, isComplete: NO_SUCH_DATABASE.test(selected.text) || listed.length > 0 };
    }
    if (size !== 0 && !sizes.has(database)) sizes.set(database, typeof size === 'number' ? size : NaN);
  }
  return { sizes, isComplete: true };
}

interface Census {
  /** The number of keys in the database. NaN if the server doesn't report it. */
  readonly keys: number;
  readonly expiring: number;
  readonly isReplica: boolean;
  /** Counters that increase when keys are added or removed. */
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
    expiring: Number(expiring),
    isReplica: info.get('role') === 'slave',
    changes: ['rdb_changes_since_last_save', 'expired_keys', 'evicted_keys'].map(
      (name) => Number(info.get(name)) || 0,
    ),
  };
}

/** A replica or a paused server `keepsExpired` keys, which DBSIZE counts and SCAN hides. */
function doubtOf(seen: number, before: Census, after: Census, keepsExpired: boolean): string | null {
  const counted = Math.min(before.keys, after.keys);
  if (Number.isNaN(counted)) return 'the server rejects DBSIZE, so the scan could not be verified';
  // Each change during the scan can account for one missing key. A counter that was reset can account for any number.
  const growth = after.changes.map((now, i) => now - (before.changes[i] ?? 0));
  const explained = growth.reduce(
    (sum, grown) => sum + (grown < 0 ? Infinity : grown),
    keepsExpired ? before.expiring : 0,
  );
  return seen + explained >= counted
    ? null
    : `SCAN returned ${count(seen, 'key')}, but DBSIZE reports ${counted}`;
}
