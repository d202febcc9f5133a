/**
 * MULTI, EXEC, DISCARD, WATCH and UNWATCH. Between MULTI and EXEC, the connection queues all other commands
 * (command-runner.ts). On EXEC, the code in transactions/ runs them.
 */
import {
  ByteReader,
  ByteWriter,
  copyBytes,
  encodeUtf8,
  ERROR_REASONS,
  hashBytes,
  ShortBytesError,
  type Slot,
} from '../../../../foundation/base/index.js';
import {
  beginCall,
  EncodedArguments,
  encodeMarkerCall,
  KEY_BYTES_MAX,
  lengthOf,
  MarkerAction,
  markerIdOf,
  putFailed,
  putValue,
  reject,
  STAMP_BYTES,
  Tag,
  watchLostText,
  writeBulk,
  writeSimple,
  type MarkerName,
  type StampedKey,
} from '../../../../shard/protocol/index.js';
import { commandNamed, KEY_TOO_LONG } from '../../../../shard/kv/index.js';
import { WATCHED_BYTES_MAX } from '../limits.js';
import type { CommandContext, CommandServer, NodeCommand } from '../command-context.js';
import { MultiShardScan } from '../scans/multi-shard-scan.js';
import { stampedKeysIn, WATCH_FAILED, WatchedKeys } from '../transactions/watched-keys.js';

/** How many keys are read in parallel. */
const CURSORS_MAX = 64;
const WATCH = commandNamed('watch');
const WATCH_STAMP = commandNamed('watch-stamp');
/** A watched key is stored with its database, stamp and length. */
const WATCHED_KEY_OVERHEAD_BYTES = 3 + STAMP_BYTES;
const NOT_RESTORED = 'the watch could not be restored on another node';

/**
 * WATCH takes its keys' stamps and stores them in the connection. A key that needs a marker takes a second query. Later
 * commands wait until it has finished.
 */
class WatchScan extends MultiShardScan {
  readonly keptBytes = 0;
  private readonly server: CommandServer;
  private readonly userName: string;
  /** Where this command's keys begin in `watched`, if the reply has to contain them. Otherwise -1. */
  private readonly repliesFrom: number;
  private readonly keys: Uint8Array[] = [];
  /**
   * Keys are read in parallel, one per cursor. This is the index of the key that each cursor is reading. After each
   * key, the cursor skips ahead by `cursorCount` keys.
   */
  private readonly keyOfCursor: number[] = [];
  /** The markers that may have been created, but aren't in `watched`, by cursor. */
  private readonly creating = new Map<number, MarkerName>();

  constructor(
    { args, server, client }: CommandContext,
    private readonly watched: WatchedKeys,
  ) {
    super(Math.min(args.count - 1, CURSORS_MAX));
    this.server = server;
    this.userName = client.userName;
    this.repliesFrom = client.resumable === null ? -1 : watched.size;
    for (let i = 1; i < args.count; i++) this.keys.push(copyBytes(args.bytes, args.start(i), args.end(i)));
    for (let cursor = 0; cursor < this.cursorCount; cursor++) this.keyOfCursor.push(cursor);
  }

  encodeQuery(cursor: number, w: ByteWriter): Slot {
    const key = this.keyAt(cursor);
    const marker = this.creating.get(cursor);
    if (marker === undefined) {
      beginCall(w, WATCH_STAMP);
      putValue(w, key);
    } else encodeMarkerCall(w, MarkerAction.create, marker, hashOfText(this.userName));
    return this.server.gateway.placements.slotOf(this.database, key);
  }

  /** It doesn't matter to the client whether a marker was created, so WATCH never has an unknown outcome. */
  override takeResult(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    const { buffer, position } = reader;
    if (buffer[position] !== Tag.failed || buffer[position + 1] !== ERROR_REASONS.OUTCOME_UNKNOWN.number)
      return super.takeResult(cursor, reader, bytesMax);
    const w = new ByteWriter(64);
    putFailed(w, 'UNAVAILABLE', "the key's shard did not respond", 0);
    return super.takeResult(cursor, new ByteReader(w.view()), bytesMax);
  }

  protected takeReply(cursor: number, reader: ByteReader): boolean {
    const { database } = this;
    const key = this.keyAt(cursor);
    if (reader.u8() === Tag.nil) {
      const { entropy } = this.server;
      // The ID is random, so that a client can't forge a stamp with another client's marker.
      this.creating.set(cursor, { database, key, id: 1 + (entropy.u32() >>> 12) * 2 ** 32 + entropy.u32() });
      this.server.markers.creatingCount++;
      return true;
    }
    this.endCreating(cursor);
    this.watched.add({ database, key, stamp: reader.view(reader.u32()) });
    const next = (this.keyOfCursor[cursor] as number) + this.cursorCount;
    this.keyOfCursor[cursor] = next;
    return next < this.keys.length;
  }

  protected takeRejection(cursor: number, error: number): boolean {
    this.endCreating(cursor);
    return this.rejectAs(error);
  }

  protected writeReply(w: ByteWriter): void {
    if (this.repliesFrom < 0) return writeSimple(w, 'OK');
    // If the watch is lost, there are no keys, and the next node rejects the reply.
    const keys = this.watched.bytes.subarray(this.repliesFrom);
    const reply = new ByteWriter(4 + keys.length);
    reply.u32(hashOfText(this.server.directory.clusterId()));
    reply.bytes(keys);
    writeBulk(w, reply.buffer, 0, reply.length);
  }

  protected drop(): void {
    this.watched.lose(WATCH_FAILED);
  }

  close(): void {
    const { markers } = this.server;
    for (const marker of this.creating.values()) markers.remove(marker);
    markers.creatingCount -= this.creating.size;
    this.creating.clear();
    markers.keepRenewing();
  }

  private endCreating(cursor: number): void {
    if (this.creating.delete(cursor)) this.server.markers.creatingCount--;
  }

  private keyAt(cursor: number): Uint8Array {
    return this.keys[this.keyOfCursor[cursor] as number] as Uint8Array;
  }
}

function hashOfText(text: string): number {
  return hashBytes(encodeUtf8(text)) >>> 0;
}

function runMulti(c: CommandContext): void {
  const { transaction } = c.client;
  if (transaction.isOpen) return c.replyError('ERR MULTI calls can not be nested');
  transaction.open();
  c.replyOk();
}

function runExec(c: CommandContext): void {
  const { transaction } = c.client;
  if (!transaction.isOpen) return c.replyError('ERR EXEC without MULTI');
  const { isFailed, failureText, watched } = transaction;
  if (!isFailed && !watched?.lostBecause) {
    transaction.beginRunning();
    return c.runTransaction();
  }
  transaction.end();
  c.replyError(isFailed ? failureText : watchLostText(watched?.lostBecause ?? ''));
}

function runDiscard(c: CommandContext): void {
  if (!c.client.transaction.isOpen) return c.replyError('ERR DISCARD without MULTI');
  c.client.transaction.end();
  c.replyOk();
}

function runWatch(c: CommandContext): void {
  const { transaction } = c.client;
  if (transaction.isOpen) return c.replyError('ERR WATCH inside MULTI is not allowed');
  const watched = (transaction.watched ??= new WatchedKeys(c));
  const { args } = c;
  let bytes = watched.size;
  for (let i = 1; i < args.count; i++) {
    if (lengthOf(args, i) > KEY_BYTES_MAX) {
      watched.lose(WATCH_FAILED);
      reject(KEY_TOO_LONG);
    }
    bytes += args.end(i) - args.start(i);
  }
  if (bytes <= WATCHED_BYTES_MAX) {
    transaction.keepWatched(bytes + WATCHED_KEY_OVERHEAD_BYTES * args.count, c.server.input);
    return c.startScan(new WatchScan(c, watched));
  }
  watched.lose(WATCH_FAILED);
  c.replyError(`ERR a connection may watch at most ${WATCHED_BYTES_MAX} bytes of keys`);
}

/** SESSION WATCH: takes back what another node replied to WATCH. It needs the same permissions as that command. */
export function restoreWatch(c: CommandContext): void {
  const { args, server } = c;
  const { transaction } = c.client;
  const keys = parseStamps(new ByteReader(args.bytes, args.start(2), args.end(2)), server);
  const names = new ByteWriter();
  for (const { key } of keys) putValue(names, key);
  const denial = c.denialOf?.(WATCH, new EncodedArguments().read(names.buffer, 0, names.length)) ?? null;
  if (denial !== null) reject(denial);
  const watched = (transaction.watched ??= new WatchedKeys(c));
  if (keys.reduce((bytes, { key }) => bytes + key.length, watched.size) > WATCHED_BYTES_MAX)
    reject(`ERR a connection may watch at most ${WATCHED_BYTES_MAX} bytes of keys`);
  for (const key of keys) watched.add(key);
  watched.restoredCount++;
  transaction.keepWatched(watched.size, server.input);
  c.replyOk();
}

/** The client may have reached another cluster at the same address, where versions mean something else. */
function parseStamps(reply: ByteReader, { directory }: CommandServer): StampedKey[] {
  try {
    const isOfCluster = reply.u32() === hashOfText(directory.clusterId());
    const keys = isOfCluster ? [...stampedKeysIn(reply.view(reply.remaining))] : [];
    for (const { stamp } of keys) markerIdOf(stamp);
    if (keys.length > 0) return keys;
  } catch (error) {
    if (!(error instanceof ShortBytesError)) throw error;
  }
  return reject('ERR the stamps are not those of a reply to WATCH in this cluster');
}

/** SESSION BEGIN: `count` WATCH commands were in effect on the client's earlier connection. */
export function resumeWatch(c: CommandContext, count: number): void {
  if (count === 0) return;
  const watched = (c.client.transaction.watched ??= new WatchedKeys(c));
  if (watched.restoredCount !== count) watched.lose(NOT_RESTORED);
  // The markers may be about to expire.
  else c.server.markers.renew([watched]);
}

/** Inside a transaction, UNWATCH is queued and has no effect, because EXEC ends the watch anyway. */
function runUnwatch(c: CommandContext): void {
  c.client.transaction.unwatch();
  c.replyOk();
}

const QUEUED = {
  group: 'transactions',
  since: '1.2.0',
} as const;

const TRANSACTION = { ...QUEUED, runsInTransaction: true } as const;

export const TRANSACTION_COMMANDS: readonly NodeCommand[] = [
  { ...TRANSACTION, name: 'multi', summary: 'Begin a transaction', run: runMulti },
  {
    ...TRANSACTION,
    name: 'exec',
    runsCommands: true,
    returnsValues: true,
    complexity: 'Depends on the queued commands',
    summary: 'Run the queued commands atomically',
    run: runExec,
  },
  {
    ...TRANSACTION,
    name: 'discard',
    since: '2.0.0',
    summary: 'Discard a transaction without running it',
    run: runDiscard,
  },
  {
    ...TRANSACTION,
    name: 'watch',
    since: '2.2.0',
    complexity: 'O(N) for N keys',
    summary: 'Make the next EXEC abort if any of these keys changes first',
    run: runWatch,
  },
  {
    ...QUEUED,
    name: 'unwatch',
    since: '2.2.0',
    summary: 'Stop watching all keys',
    run: runUnwatch,
  },
];
