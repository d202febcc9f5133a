/**
 * SCAN: each call returns some keys and a cursor for the next call, until the cursor is 0.
 *
 * The cursor is `slot * 2^32 + hash`: a position among the keys of the shard that owns the slot (key-scan.ts). It means the
 * same at every node, and no node remembers it. One call reads one shard only.
 */
import { ByteWriter, SLOT_COUNT, type Slot } from '../../../base/index.js';
import { Outcome } from '../../front-end-metrics.js';
import type { ShardRange } from '../../../gateway/index.js';
import { checkPattern, isWord, NOT_AN_INTEGER, patternOf, SYNTAX_ERROR } from '../dispatch/arguments.js';
import type { CommandContext } from '../dispatch/command-context.js';
import type { CommandSpec } from '../dispatch/command-spec.js';
import { PAGE_KEYS_MAX, SCAN_BYTES_ENOUGH, SCAN_KEYS_MAX } from '../limits.js';
import { HASH_END, KeyScan } from '../multi-shard/key-scan.js';
import { parseInteger } from '../protocol/integers.js';
import type { Arguments } from '../protocol/parser.js';
import { writeArray, writeBulk, writeBulkText } from '../protocol/reply-writer.js';
import { Shape } from '../protocol/result-encoder.js';

const COUNT_DEFAULT = 10;
/** Digits of the largest cursor. */
const CURSOR_DIGITS_MAX = 16;
const DIGIT_0 = 48;
const DIGIT_9 = 57;

interface ScanOptions {
  count: number;
  pattern: Uint8Array | null;
  /** False when TYPE names a type that no key of this server can have. */
  typeExists: boolean;
}

function runScan(c: CommandContext): void {
  const cursor = readCursor(c.args, 1);
  if (Number.isNaN(cursor)) return c.replyError('ERR invalid cursor');
  const options = readOptions(c);
  if (options === null) return;

  const shards = c.server.gateway.shards();
  if (shards.length === 0) return c.replyFailure('SHARD_LEADER_UNKNOWN');
  const keyspace = c.routing.keyspaceShards();
  const cursorSlot = Math.floor(cursor / HASH_END);
  // A scan finishes the shard that it is in, even when another node leads it by now: otherwise keys would be left out.
  const shard =
    cursor === 0 ? firstShardAfter(keyspace, -1) : shards.find((range) => hasSlot(range, cursorSlot));
  if (shard === undefined || !options.typeExists) return replyNothing(c);
  const next = firstShardAfter(keyspace, shard.lastSlot);
  const slot = cursor === 0 ? shard.firstSlot : cursorSlot;
  c.startScan(new ScanCall(slot, cursor % HASH_END, next?.firstSlot ?? null, options));
}

/** The cursor in argument `index`; NaN when it is not one. Leading zeros are allowed, as in Redis. */
function readCursor(args: Arguments, index: number): number {
  const start = args.start(index);
  const end = args.end(index);
  if (start === end || end - start > CURSOR_DIGITS_MAX) return NaN;
  let cursor = 0;
  for (let i = start; i < end; i++) {
    const c = args.bytes[i] as number;
    if (c < DIGIT_0 || c > DIGIT_9) return NaN;
    cursor = cursor * 10 + (c - DIGIT_0);
  }
  return cursor < SLOT_COUNT * HASH_END ? cursor : NaN;
}

/** Replies with an error and returns null when the options are wrong. Of an option given twice the last one counts. */
function readOptions(c: CommandContext): ScanOptions | null {
  const { args } = c;
  const options: ScanOptions = { count: COUNT_DEFAULT, pattern: null, typeExists: true };
  for (let i = 2; i < args.count; i += 2) {
    if (i + 1 === args.count) return refuse(c, SYNTAX_ERROR);
    if (isWord(args, i, 'count')) {
      const count = parseInteger(args.bytes, args.start(i + 1), args.end(i + 1));
      if (Number.isNaN(count)) return refuse(c, NOT_AN_INTEGER);
      if (count < 1) return refuse(c, SYNTAX_ERROR);
      options.count = Math.min(count, SCAN_KEYS_MAX);
    } else if (isWord(args, i, 'match')) {
      if (!checkPattern(c, i + 1)) return null;
      options.pattern = patternOf(args, i + 1);
    } else if (isWord(args, i, 'type')) {
      options.typeExists = isWord(args, i + 1, 'string');
    } else {
      return refuse(c, SYNTAX_ERROR);
    }
  }
  return options;
}

function refuse(c: CommandContext, text: string): null {
  c.replyError(text);
  return null;
}

function hasSlot(shard: ShardRange, slot: Slot): boolean {
  return shard.firstSlot <= slot && slot <= shard.lastSlot;
}

/** The first shard, in the order of slots, that begins after `slot`. */
function firstShardAfter(shards: readonly ShardRange[], slot: Slot): ShardRange | undefined {
  let first: ShardRange | undefined;
  for (const shard of shards) {
    if (shard.firstSlot > slot && (!first || shard.firstSlot < first.firstSlot)) first = shard;
  }
  return first;
}

function replyNothing(c: CommandContext): void {
  const w = c.beginReply();
  writeArray(w, 2);
  writeBulkText(w, '0');
  writeArray(w, 0);
  c.endReply(Outcome.ok);
}

/** One call of SCAN. */
class ScanCall extends KeyScan {
  private readonly found = new ByteWriter(256);
  private foundCount = 0;
  /** Keys read, whether they match or not: that is what COUNT counts. */
  private readCount = 0;
  /** With this much found no further page is read, so that the reply stays small enough. */
  private bytesEnough = SCAN_BYTES_ENOUGH;
  /** What the reply gives the client for its next call. */
  private nextCursor = 0;

  /** `nextSlot`: the first slot of the next shard; null after the last shard. */
  constructor(
    slot: Slot,
    hash: number,
    private readonly nextSlot: Slot | null,
    private readonly options: ScanOptions,
  ) {
    super(1, options.pattern);
    this.moveTo(0, slot, hash);
    this.limitPage(0, Math.min(options.count, PAGE_KEYS_MAX));
  }

  get keptBytes(): number {
    return this.found.length;
  }

  protected takeKey(bytes: Uint8Array, start: number, end: number, bytesMax: number): boolean {
    this.bytesEnough = Math.min(SCAN_BYTES_ENOUGH, bytesMax / 2);
    writeBulk(this.found, bytes, start, end);
    this.foundCount++;
    return true;
  }

  protected onPage(cursor: number): boolean {
    this.readCount += this.pageKeysAt(cursor);
    this.nextCursor = this.slotAt(cursor) * HASH_END + this.hashAt(cursor);
    const left = this.options.count - this.readCount;
    if (left <= 0 || this.found.length >= this.bytesEnough) return false;
    this.limitPage(cursor, left);
    return true;
  }

  protected onShardEnd(): boolean {
    this.nextCursor = (this.nextSlot ?? 0) * HASH_END;
    return false;
  }

  protected writeReply(w: ByteWriter): void {
    writeArray(w, 2);
    writeBulkText(w, String(this.nextCursor));
    writeArray(w, this.foundCount);
    w.bytes(this.found.buffer, 0, this.found.length);
  }

  protected drop(): void {
    this.found.reset();
  }
}

export const SCAN_COMMAND: CommandSpec = {
  name: 'scan',
  arity: -2,
  flags: ['readonly'],
  keys: [0, 0, 0],
  group: 'generic',
  since: '2.8.0',
  complexity: 'O(1) for each call, O(N) for all N keys',
  summary: 'Get some keys, and a cursor to go on with',
  shape: Shape.plain,
  cache: 'none',
  run: runScan,
};
