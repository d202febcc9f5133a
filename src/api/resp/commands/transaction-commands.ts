/**
 * MULTI, EXEC, DISCARD, WATCH and UNWATCH. Between MULTI and EXEC, the connection queues all other commands
 * (command-runner.ts). On EXEC, the code in transactions/ runs them.
 */
import { copyBytes, encodeUtf8, type ByteReader, type ByteWriter, type Slot } from '../../../base/index.js';
import type { CommandGateway } from '../../../gateway/port.js';
import {
  beginCall,
  KEY_BYTES_MAX,
  lengthOf,
  Outcome,
  putValue,
  reject,
  Tag,
  writeNullArray,
  writeSimple,
  type Arguments,
  type RespVersion,
  type ResultEncoder,
} from '../../../protocol/index.js';
import { commandNamed, KEY_TOO_LONG } from '../../../kv/index.js';
import { WATCHED_BYTES_MAX } from '../limits.js';
import type { CommandContext, NodeCommand } from '../command-context.js';
import { MultiShardScan } from '../scans/multi-shard-scan.js';
import { WatchedKeys, type MissingKey } from '../transactions/client-transaction.js';

/** How many keys are read in parallel. */
const CURSORS_MAX = 64;
const KEY_VERSION = commandNamed('key-version');
const KEY_MISSING_SINCE = commandNamed('key-missing-since');
/** What precedes the number in an array of one integer, after the array's tag. */
const ARRAY_LENGTH_AND_TAG_BYTES = 5;

/** WATCH reads its keys' versions and stores them in the connection. Later commands wait until it has finished. */
class WatchScan extends MultiShardScan {
  readonly keptBytes = 0;
  private readonly keys: readonly Uint8Array[];
  /**
   * Keys are read in parallel, one per cursor. This is the index of the key that each cursor is reading. After each
   * read, the cursor skips ahead by `cursorCount` keys.
   */
  private readonly keyOfCursor: number[] = [];

  /** The keys start at argument 1. */
  constructor(
    args: Arguments,
    private readonly watched: WatchedKeys,
    private readonly gateway: Pick<CommandGateway, 'placements'>,
  ) {
    super(Math.min(args.count - 1, CURSORS_MAX));
    const keys: Uint8Array[] = [];
    for (let i = 1; i < args.count; i++) keys.push(copyBytes(args.bytes, args.start(i), args.end(i)));
    for (let cursor = 0; cursor < this.cursorCount; cursor++) this.keyOfCursor.push(cursor);
    this.keys = keys;
  }

  encodeQuery(cursor: number, w: ByteWriter): Slot {
    const key = this.keyAt(cursor);
    beginCall(w, KEY_VERSION);
    putValue(w, key);
    return this.gateway.placements.slotOf(this.database, key);
  }

  protected takeReply(cursor: number, reader: ByteReader): boolean {
    const { database, watched } = this;
    const key = this.keyAt(cursor);
    if (reader.u8() === Tag.int) watched.add(database, reader.u64(), key);
    else {
      reader.skip(ARRAY_LENGTH_AND_TAG_BYTES);
      watched.addMissing({ database, key, shardVersion: reader.u64() });
    }
    const next = (this.keyOfCursor[cursor] as number) + this.cursorCount;
    this.keyOfCursor[cursor] = next;
    return next < this.keys.length;
  }

  protected takeRejection(_cursor: number, error: number): boolean {
    return this.rejectAs(error);
  }

  protected writeReply(w: ByteWriter): void {
    writeSimple(w, 'OK');
  }

  protected drop(): void {
    this.watched.break();
  }

  private keyAt(cursor: number): Uint8Array {
    return this.keys[this.keyOfCursor[cursor] as number] as Uint8Array;
  }
}

/**
 * MULTI checks that the keys that were missing at WATCH haven't existed since. EXEC only sees that such a key is missing
 * again, although the client may have read it in between. If the check fails or can't be made, EXEC runs nothing.
 */
class MissingKeysScan extends MultiShardScan {
  readonly keptBytes = 0;
  /** The number of keys that no cursor is going to query yet. */
  private unassigned: number;

  /** Each query takes the last of `keys`. */
  constructor(
    private readonly keys: MissingKey[],
    private readonly watched: WatchedKeys,
    private readonly gateway: Pick<CommandGateway, 'placements'>,
  ) {
    super(Math.min(keys.length, CURSORS_MAX));
    this.unassigned = keys.length - this.cursorCount;
  }

  encodeQuery(_cursor: number, w: ByteWriter): Slot {
    const { database, key, shardVersion } = this.keys.pop() as MissingKey;
    this.database = database;
    beginCall(w, KEY_MISSING_SINCE);
    putValue(w, key);
    putValue(w, encodeUtf8(String(shardVersion)));
    return this.gateway.placements.slotOf(database, key);
  }

  /** The transaction is open in any case, so MULTI never replies with an error. */
  override encode(w: ByteWriter, _version: RespVersion, _name: string, encoder: ResultEncoder): Outcome {
    encoder.values = encoder.nulls = 0;
    this.writeReply(w);
    return Outcome.ok;
  }

  protected takeReply(_cursor: number, reader: ByteReader): boolean {
    if (reader.u8() !== Tag.int || reader.u64() === 0) this.drop();
    return !this.watched.isBroken && this.unassigned-- > 0;
  }

  protected takeRejection(_cursor: number, error: number): boolean {
    return this.rejectAs(error);
  }

  protected writeReply(w: ByteWriter): void {
    writeSimple(w, 'OK');
  }

  protected drop(): void {
    this.watched.break();
  }
}

/** A watched key is stored with its database, version and length, and if it is missing, with its shard's version. */
const WATCHED_KEY_OVERHEAD_BYTES = 19;

function runMulti(c: CommandContext): void {
  const { transaction } = c.client;
  if (transaction.isOpen) return c.replyError('ERR MULTI calls can not be nested');
  transaction.open();
  const { watched } = transaction;
  if (watched === null || watched.isBroken || !watched.hasMissingKeys) return c.replyOk();
  c.startScan(new MissingKeysScan(watched.missingKeys(), watched, c.server.gateway));
}

function runExec(c: CommandContext): void {
  const { transaction } = c.client;
  if (!transaction.isOpen) return c.replyError('ERR EXEC without MULTI');
  const { isFailed, failureText, watched } = transaction;
  if (!isFailed && !watched?.isBroken) {
    transaction.beginRunning();
    return c.runTransaction();
  }
  transaction.end();
  if (isFailed) return c.replyError(failureText);
  // A WATCH failed, or a missing key may have existed since. Reply as if one of the keys had changed.
  writeNullArray(c.beginReply(), c.client.version);
  c.endReply(Outcome.ok);
}

function runDiscard(c: CommandContext): void {
  if (!c.client.transaction.isOpen) return c.replyError('ERR DISCARD without MULTI');
  c.client.transaction.end();
  c.replyOk();
}

function runWatch(c: CommandContext): void {
  const { transaction } = c.client;
  if (transaction.isOpen) return c.replyError('ERR WATCH inside MULTI is not allowed');
  const watched = (transaction.watched ??= new WatchedKeys(c.server.directory.map().routingVersion));
  const { args } = c;
  let bytes = watched.size;
  for (let i = 1; i < args.count; i++) {
    // Many clients pipeline the transaction with the WATCH. If the WATCH fails, the transaction must not run.
    if (lengthOf(args, i) > KEY_BYTES_MAX) {
      watched.break();
      reject(KEY_TOO_LONG);
    }
    bytes += args.end(i) - args.start(i);
  }
  if (bytes <= WATCHED_BYTES_MAX) {
    transaction.keepWatched(bytes + WATCHED_KEY_OVERHEAD_BYTES * args.count, c.server.input);
    return c.startScan(new WatchScan(args, watched, c.server.gateway));
  }
  watched.break();
  c.replyError(`ERR a connection may watch at most ${WATCHED_BYTES_MAX} bytes of keys`);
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
