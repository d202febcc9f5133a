/**
 * Receives a Redis server's changes by acting as its replica: PSYNC delivers a snapshot and then every write. After a
 * disconnect, the server resumes from the replica's offset, as long as that offset is still in its backlog.
 *
 * A change that the server doesn't send to its replicas is missed. In Redis 7.0, those are a consumer's idle time, the
 * delivery count of a pending entry that its consumer reads again, and the zeros that a failed BITFIELD appends.
 */
import { QuorateError } from '../../../foundation/base/errors/index.js';
import { MalformedRdb, RdbReader } from '../../../shard/rdb/index.js';
import { COPIED_VALUE_BYTES_MAX } from '../../../client/index.js';
import { reportSnapshot, reportTo } from '../file-entries.js';
import type { FinalCheck } from '../mirror.js';
import { onTargetClock } from '../target.js';
import { ErrorReply, listOf, TRANSIENT, type RedisConnection } from './redis-connection.js';
import type { RedisServers } from './redis-servers.js';
import { hasWrites, ServerActivity } from './server-activity.js';
import type { ServerFeed, ServerFeedDeps } from './server-feed.js';

const SLICE_BYTES = 256 * 1024;
/** A snapshot of unknown length ends with a marker of this length. */
const END_MARK_BYTES = 40;
const PROBES_MAX = 64;

export interface ReplicationPosition {
  readonly id: string;
  /** The number of stream bytes read so far. */
  readonly offset: number;
  /**
   * The currently selected database. It must be saved, because the stream sends SELECT only when the database changes.
   */
  readonly database: number;
}

export class ReplicationFeed implements ServerFeed {
  completeAtMs = 0;
  private id: string;
  private offset: number;
  private database: number;
  private isStreaming = false;
  /** Samples of the server's replication offset, each with the time at which it was taken, oldest first. */
  private probes: { readonly offset: number; readonly atMs: number }[] = [];
  /** During a final check: the server's activity since it began, and whether a client may have written. */
  private watched: {
    check: FinalCheck;
    activity: ServerActivity;
    hasWrites: boolean;
    hasDeletions: boolean;
  } | null = null;

  private constructor(
    private readonly deps: ServerFeedDeps,
    private readonly connection: RedisConnection,
    private readonly reply: readonly string[],
    private readonly from: ReplicationPosition | null,
  ) {
    ({
      id: this.id,
      offset: this.offset,
      database: this.database,
    } = from ?? { id: '?', offset: 0, database: 0 });
  }

  /** Returns an error if the server hides information that is needed to use PSYNC. */
  static async obstacleAt(servers: RedisServers, address: string): Promise<ErrorReply | null> {
    if (servers.aheadMsOf(address) === null) return new ErrorReply("it doesn't report its time");
    const hasOffset = (await (await servers.at(address)).info('replication')).has('master_repl_offset');
    return hasOffset ? null : new ErrorReply("it doesn't report its replication offset");
  }

  /** Returns an error if the server doesn't allow PSYNC, or hides information that is needed to use it. */
  static async open(
    deps: ServerFeedDeps,
    from: ReplicationPosition | null,
  ): Promise<ReplicationFeed | ErrorReply> {
    const obstacle = await ReplicationFeed.obstacleAt(deps.servers, deps.address);
    if (obstacle !== null) return obstacle;
    const connection = await deps.servers.connectTo(deps.address);
    // Without these capabilities, the server writes the snapshot to disk, and sends a new one after each failover.
    await connection.pipeline([['REPLCONF', 'capa', 'eof', 'capa', 'psync2']]);
    // Valkey 9 sends its snapshot only to a replica that supports its format.
    await connection.pipeline([['REPLCONF', 'version', '9.1.0']]);
    connection.send([['PSYNC', from?.id ?? '?', String(from === null ? -1 : from.offset + 1)]]);
    const reply = await connection.line();
    if (TRANSIENT.test(reply.slice(1))) throw connection.rejection('PSYNC', new ErrorReply(reply.slice(1)));
    if (!/^\+(FULLRESYNC|CONTINUE)/.test(reply)) return new ErrorReply(reply.slice(1));
    return new ReplicationFeed(deps, connection, reply.split(' '), from);
  }

  get position(): ReplicationPosition {
    return { id: this.id, offset: this.offset, database: this.database };
  }

  async run(): Promise<never> {
    const { connection, deps } = this;
    const [kind, id = this.id, offset] = this.reply;
    this.id = id;
    if (kind === '+FULLRESYNC') {
      // The snapshot must come from the server whose history is checked, which has another connection.
      const info = await (await deps.servers.at(deps.address)).info('replication');
      await deps.servers.check();
      if ((info.get('master_replid') ?? id) !== id)
        throw new QuorateError('UNAVAILABLE', `${deps.address} leads to more than one server`, {
          next: "specify one server's own address",
        });
      if (this.from !== null)
        deps.note(
          `${deps.address} no longer has all the changes that this cluster needs, so it is being copied again`,
        );
      deps.prune();
      await this.loadSnapshot();
      this.offset = Number(offset);
    }
    this.isStreaming = true;
    const base = this.offset - connection.replyBytes;
    for (;;) {
      for (let reply = connection.nextReply(); reply !== undefined; reply = connection.nextReply()) {
        const [name, ...args] = listOf(reply) as readonly Buffer[];
        if (name !== undefined) this.onCommand(name.toString().toUpperCase(), args);
        this.offset = base + connection.replyBytes;
      }
      this.settleProbes();
      await deps.mirror.untilNotFull(deps.signal);
      await connection.receive();
    }
  }

  async poll(): Promise<void> {
    const atMs = Date.now();
    const control = await this.deps.servers.at(this.deps.address);
    await this.watchDeletions(control, atMs);
    const info = await control.info('replication');
    if (!this.isStreaming) return;
    // The server disconnects a silent replica, and starts streaming only after the first ACK.
    this.connection.send([['REPLCONF', 'ACK', String(this.offset)]]);
    // If the server is a replica that has lost its primary, it may be missing writes. Reaching its offset then doesn't
    // show that the copy is up to date.
    if (info.get('master_link_status') === 'down') return;
    if (this.probes.length < PROBES_MAX)
      this.probes.push({ offset: Number(info.get('master_repl_offset')), atMs });
    this.settleProbes();
  }

  /** In the stream, an expiry looks like a client's deletion. The server's counters tell them apart. */
  private async watchDeletions(control: RedisConnection, atMs: number): Promise<void> {
    const { mirror } = this.deps;
    const { check } = mirror;
    if (check === null || !mirror.isCheckingAt(atMs)) return void (this.watched = null);
    if (this.watched?.check === check) {
      this.watched.hasWrites ||= hasWrites(await this.watched.activity.poll());
      if (this.watched.hasWrites && this.watched.hasDeletions) mirror.onWritten(this.completeAtMs);
    } else {
      const activity = new ServerActivity(control);
      await activity.poll();
      this.watched = { check, activity, hasWrites: false, hasDeletions: false };
    }
  }

  private settleProbes(): void {
    while ((this.probes[0]?.offset ?? Infinity) <= this.offset)
      this.completeAtMs = this.probes.shift()?.atMs ?? 0;
  }

  private onCommand(name: string, args: readonly Buffer[]): void {
    const { deps } = this;
    const { mirror } = deps;
    const change = changeOf(name, args);
    if (change.kind === 'select') this.database = change.database;
    else if (change.kind === 'keys') {
      let isWanted = name === 'FUNCTION';
      for (const key of change.keys)
        for (const database of [this.database, change.otherDatabase])
          if (database !== undefined && mirror.onChanged(database, key)) isWanted = true;
      if (isWanted && !DELETIONS.has(name)) mirror.onWritten(this.completeAtMs);
      else if (isWanted && this.watched !== null && mirror.isCheckingAt(this.completeAtMs)) {
        this.watched.hasDeletions = true;
        if (this.watched.hasWrites) mirror.onWritten(this.completeAtMs);
      }
    } else {
      mirror.onWritten(this.completeAtMs);
      deps.prune();
      if (change.kind === 'swap') deps.copyAll();
    }
  }

  private async loadSnapshot(): Promise<void> {
    const { connection, deps } = this;
    const head = await connection.line();
    if (!head.startsWith('$')) throw connection.rejection('PSYNC', new ErrorReply(head.slice(1)));
    const reader = new RdbReader(COPIED_VALUE_BYTES_MAX);
    try {
      // Read the next entries while the previous ones are being written.
      let writing = Promise.resolve();
      while (!reader.isDone) {
        for (const entries of reader.push(await connection.bytes(SLICE_BYTES))) {
          await writing;
          writing = deps.mirror.load(onTargetClock(entries, deps.servers.aheadMsOf(deps.address) ?? 0));
          writing.catch(() => undefined);
        }
      }
      await writing;
    } catch (error) {
      if (!(error instanceof MalformedRdb)) throw error;
      throw new QuorateError(
        'INVALID_ARGUMENT',
        `the snapshot from ${deps.address} cannot be read: ${error.message}`,
        {
          next: 'use --method scan, which needs no snapshot',
        },
      );
    }
    connection.unread(reader.finish().length);
    for (let left = head.startsWith('$EOF:') ? END_MARK_BYTES : 0; left > 0;)
      left -= (await connection.bytes(left)).length;
    // If the server is itself a replica, it forwards its primary's stream, which doesn't start with SELECT. So take the
    // selected database from the snapshot.
    this.database = reader.streamDatabase;
    reportSnapshot(
      reader,
      reportTo((line) => deps.note(line), deps.mirror.target.counts),
    );
  }
}

/**
 * The keys that a command in Redis' replication stream may have changed. Listing too many is harmless, because they are
 * just read again. A command that `changeOf` doesn't know, such as one from a module or a later version, is therefore
 * assumed to change its first argument.
 */
export type Change =
  | { readonly kind: 'keys'; readonly keys: readonly Buffer[]; readonly otherDatabase?: number }
  | { readonly kind: 'select'; readonly database: number }
  /** Keys were deleted, but the stream doesn't say which. */
  | { readonly kind: 'flush' }
  | { readonly kind: 'swap' };

const WITHOUT_KEYS = new Set([
  'PING',
  'MULTI',
  'EXEC',
  'REPLCONF',
  'PUBLISH',
  'SPUBLISH',
  'SCRIPT',
  'FUNCTION',
  'CLUSTER',
]);
/** The commands that a server also sends when a key or a field has expired, or was evicted. */
const DELETIONS = new Set(['DEL', 'UNLINK', 'HDEL']);
const FLUSHES = new Set(['FLUSHALL', 'FLUSHDB', 'SFLUSH', 'TRIMSLOTS']);
/** Commands whose first two arguments are keys. */
const MOVES = new Set(['RENAME', 'RENAMENX', 'RPOPLPUSH', 'LMOVE', 'SMOVE']);

/** `name` is in uppercase. */
function changeOf(name: string, args: readonly Buffer[]): Change {
  const keys = (...list: readonly (Buffer | undefined)[]): Change & { kind: 'keys' } => ({
    kind: 'keys',
    keys: list.filter((key) => key !== undefined),
  });
  const behind = (...words: readonly string[]): Buffer[] =>
    args.filter((_, i) => i > 1 && words.includes(String(args[i - 1]).toUpperCase()));
  if (name === 'SET') return keys(args[0]);
  if (name === 'CLUSTER' && String(args[0]).toUpperCase() === 'FLUSHSLOT') return { kind: 'flush' };
  if (WITHOUT_KEYS.has(name)) return keys();
  if (FLUSHES.has(name)) return { kind: 'flush' };
  if (MOVES.has(name)) return keys(args[0], args[1]);
  switch (name) {
    case 'SELECT':
      return { kind: 'select', database: Number(args[0]) };
    case 'SWAPDB':
      return { kind: 'swap' };
    case 'DEL':
    case 'UNLINK':
      return { kind: 'keys', keys: args };
    case 'MSET':
    case 'MSETNX':
      return { kind: 'keys', keys: args.filter((_, i) => i % 2 === 0) };
    case 'MSETEX':
      return { kind: 'keys', keys: args.filter((_, i) => i % 2 === 1 && i < 2 * Number(args[0])) };
    case 'XREADGROUP':
      return { kind: 'keys', keys: args };
    case 'BITOP':
    case 'XGROUP':
    case 'PFDEBUG':
      return keys(args[1]);
    case 'MOVE':
      return { ...keys(args[0]), otherDatabase: Number(args[1]) };
    case 'COPY': {
      const database = behind('DB').at(-1);
      return { ...keys(args[1]), ...(database !== undefined && { otherDatabase: Number(database) }) };
    }
    case 'SORT':
    case 'GEORADIUS':
    case 'GEORADIUSBYMEMBER':
      return keys(...behind('STORE', 'STOREDIST'));
    // These are rare: since Redis 5, the stream normally contains a script's commands rather than the script.
    case 'EVAL':
    case 'EVALSHA':
      return { kind: 'keys', keys: args.slice(2, 2 + Number(args[1])) };
    default:
      return keys(args[0]);
  }
}
