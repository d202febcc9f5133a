/** The servers that have the source's keys: one, or the primaries of a Redis Cluster. Reads keys from the right one. */
import { QuorateError } from '../../../../base/errors/index.js';
import { SLOT_COUNT, slotOfKey } from '../../../../base/index.js';
import type { SourceEntry } from '../tally.js';
import type { KeyPage } from '../target.js';
import {
  ErrorReply,
  listOf,
  RedisConnection,
  textOf,
  type ConnectionSettings,
  type RedisCommand,
  type Reply,
} from './redis-connection.js';

const SCAN_COUNT = '2000';
const REDIRECT = /^(MOVED|ASK) \d+ (\S+)/;
const REDIRECTS_MAX = 5;

export class RedisServers {
  /** Addresses, in ascending order. */
  primaries: readonly string[];
  private isCluster = false;
  private readonly addressOfSlot = new Array<string>(SLOT_COUNT);
  private readonly connections = new Map<string, Promise<RedisConnection>>();
  /** PEXPIRETIME, which came with Redis 7, doesn't depend on this machine's clock. */
  private hasExpireTime = true;

  private constructor(
    private readonly seed: string,
    private readonly settings: ConnectionSettings,
    private readonly signal: AbortSignal,
  ) {
    this.primaries = [seed];
  }

  /** All connections last until the signal fires. */
  static async find(seed: string, settings: ConnectionSettings, signal: AbortSignal): Promise<RedisServers> {
    const servers = new RedisServers(seed, settings, signal);
    const first = await servers.at(seed);
    if ((await first.info('server')).get('redis_mode') === 'sentinel') {
      throw new QuorateError('INVALID_ARGUMENT', `${seed} is a sentinel`, {
        next: 'name the primary that it watches',
      });
    }
    servers.isCluster = (await first.info('cluster')).get('cluster_enabled') === '1';
    if (servers.isCluster) servers.primaries = await servers.readSlots();
    return servers;
  }

  /** The connection that all calls to this server share. */
  at(address: string): Promise<RedisConnection> {
    const connection = this.connections.get(address) ?? this.connectTo(address);
    this.connections.set(address, connection);
    return connection;
  }

  /** A connection of its own, for a stream. */
  connectTo(address: string): Promise<RedisConnection> {
    return RedisConnection.open(address, this.settings, this.signal);
  }

  /** Rejects if the cluster has other primaries now, whose changes would be missed. */
  async checkPrimaries(): Promise<void> {
    if (this.isCluster && (await this.readSlots()).join() !== this.primaries.join())
      throw new QuorateError('UNAVAILABLE', 'the source has other primaries now');
  }

  /** Each key that exists during the whole scan comes at least once. */
  async *keysAt(address: string, wants: (database: number) => boolean): AsyncGenerator<KeyPage> {
    const connection = await this.at(address);
    const names = [...(await connection.info('keyspace')).keys()].filter((name) => /^db\d+$/.test(name));
    for (const database of names.map((name) => Number(name.slice(2))).filter(wants)) {
      let cursor = '0';
      do {
        const [reply] = await this.inDatabase(connection, database, [['SCAN', cursor, 'COUNT', SCAN_COUNT]]);
        if (reply instanceof ErrorReply) throw connection.refusal('SCAN', reply);
        const [next, keys] = listOf(reply);
        cursor = textOf(next) || '0';
        yield { database, keys: listOf(keys) as readonly Buffer[] };
      } while (cursor !== '0');
    }
  }

  async read(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]> {
    const groups = new Map<string, Uint8Array[]>();
    for (const key of keys) {
      const address = (this.isCluster && this.addressOfSlot[slotOfKey(key)]) || this.seed;
      if (!groups.has(address)) groups.set(address, []);
      groups.get(address)?.push(key);
    }
    return (
      await Promise.all([...groups].map(([address, group]) => this.readAt(address, database, group, 0)))
    ).flat();
  }

  private async readAt(
    address: string,
    database: number,
    keys: readonly Uint8Array[],
    redirects: number,
  ): Promise<SourceEntry[]> {
    const connection = await this.at(address);
    const { hasExpireTime } = this;
    // A key that is being moved is served only after ASKING, which does no harm to others.
    const asking = redirects > 0 ? [['ASKING']] : [];
    const commands = keys.flatMap((key) => [
      ...asking,
      ['GET', key],
      ...asking,
      [hasExpireTime ? 'PEXPIRETIME' : 'PTTL', key],
    ]);
    const replies = (await this.inDatabase(connection, database, commands)).filter(
      (_, i) => redirects === 0 || i % 2 === 1,
    );
    const nowMs = Date.now();
    const entries: SourceEntry[] = [];
    const others: Uint8Array[] = [];
    for (const [i, key] of keys.entries()) {
      const [value, expiry] = [replies[2 * i], replies[2 * i + 1]];
      const error = [value, expiry].find((reply) => reply instanceof ErrorReply);
      const redirect = error && REDIRECT.exec(error.text)?.[2];
      if (error === undefined) {
        const time = expiry as number;
        const expiresAtMs = time < 0 ? 0 : hasExpireTime ? time : nowMs + time;
        entries.push({ database, key, value: time === -2 ? null : (value as Buffer | null), expiresAtMs });
      } else if (error.text.startsWith('WRONGTYPE')) others.push(key);
      else if (redirect !== undefined && redirects < REDIRECTS_MAX)
        entries.push(...(await this.readAt(this.withHost(redirect), database, [key], redirects + 1)));
      else if (error === expiry && hasExpireTime && /^(ERR unknown|NOPERM)/.test(error.text)) {
        this.hasExpireTime = false;
        return this.readAt(address, database, keys, redirects);
      } else throw connection.refusal(error === value ? 'GET' : 'PTTL', error);
    }
    const types =
      others.length === 0
        ? []
        : await this.inDatabase(
            connection,
            database,
            others.map((key) => ['TYPE', key]),
          );
    const otherOf = (key: Uint8Array, type: Reply | undefined): SourceEntry => {
      // A key that has become a string or was deleted meanwhile is named as a change.
      const isOther = typeof type === 'string' && type !== 'string' && type !== 'none';
      return { database, key, value: null, expiresAtMs: 0, ...(isOther && { type }) };
    };
    return [...entries, ...others.map((key, i) => otherOf(key, types[i]))];
  }

  /** Other calls share the connection, so each leaves it in database 0. */
  private async inDatabase(
    connection: RedisConnection,
    database: number,
    commands: readonly RedisCommand[],
  ): Promise<Reply[]> {
    if (database === 0) return connection.pipeline(commands);
    const replies = await connection.pipeline([['SELECT', String(database)], ...commands, ['SELECT', '0']]);
    const [selected] = replies;
    if (!(selected instanceof ErrorReply)) return replies.slice(1, -1);
    if (selected.text.startsWith('NOPERM') || !selected.text.startsWith('ERR'))
      throw connection.refusal('SELECT', selected);
    // The target has keys in a database that the source lacks.
    return commands.map(([name]) => (name === 'GET' ? null : -2));
  }

  private async readSlots(): Promise<string[]> {
    const primaries = new Set<string>();
    for (const range of listOf(await (await this.at(this.seed)).call('CLUSTER', 'SLOTS'))) {
      const [first, last, primary] = listOf(range);
      const [host, port] = listOf(primary);
      const address = this.withHost(`${textOf(host)}:${textOf(port)}`);
      this.addressOfSlot.fill(address, first as number, (last as number) + 1);
      primaries.add(address);
    }
    return [...primaries].sort();
  }

  /** A server leaves out a host that is the one by which it was reached. */
  private withHost(address: string): string {
    return address.startsWith(':') ? this.seed.slice(0, this.seed.lastIndexOf(':')) + address : address;
  }
}
