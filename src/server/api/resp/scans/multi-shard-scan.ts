/**
 * The base class of commands that send a series of queries until their reply is complete, such as SCAN, KEYS and
 * RANDOMKEY.
 *
 * A scan has one or more cursors, which read different shards in parallel. Each cursor has one query in flight, and
 * sends its next query in the following event loop turn, so that other clients' commands can run in between. All
 * queries are reads. If a query fails, the whole scan fails, and the other results are dropped.
 */
import {
  assert,
  reasonFromNumber,
  type ByteReader,
  type ByteWriter,
  type ErrorReason,
  type ScanRange,
  type Slot,
  type SlotRange,
} from '../../../../foundation/base/index.js';
import { encodeScan, readPageHead, type PageHead } from '../../../../shard/kv/index.js';
import {
  failureText,
  KvError,
  kvErrorText,
  Outcome,
  outcomeOf,
  Tag,
  writeError,
  type RespVersion,
  type ResultEncoder,
} from '../../../../shard/protocol/index.js';
import { PAGE_KEYS_MAX } from '../limits.js';
import type { MultiShardCommand } from './multi-shard-command.js';

export abstract class MultiShardScan implements MultiShardCommand {
  // These are set when the scan starts.
  sequence = -1;
  database = 0;
  /** The number of cursors that haven't finished. */
  private activeCursors: number;
  private failure: ErrorReason | null = null;
  private detail = '';
  /** The text of the error that ended the command, or ''. */
  private rejection = '';

  constructor(readonly cursorCount: number) {
    assert(cursorCount > 0, 'a scan without a cursor');
    this.activeCursors = cursorCount;
  }

  get isComplete(): boolean {
    return this.activeCursors === 0;
  }

  abstract get keptBytes(): number;

  protected get hasFailed(): boolean {
    return this.failure !== null || this.rejection !== '';
  }

  /**
   * Returns the version of this scan to run in a transaction. There, each cursor can send only one query, so a scan of
   * all shards must override this method to use one cursor per shard.
   */
  inOneStep(): MultiShardScan {
    return this;
  }

  /** Encodes a cursor's next query (shard/protocol/command-encoding.ts), and returns a slot of the target shard. */
  abstract encodeQuery(cursor: number, w: ByteWriter): Slot;

  /** Handles a query's result. Returns true if the cursor has another query to send. */
  protected abstract takeReply(cursor: number, reader: ByteReader, bytesMax: number): boolean;

  /** Handles an error from the state machine. Returns true if the cursor has another query to send. */
  protected abstract takeRejection(cursor: number, error: number): boolean;

  /** Appends the reply of a scan that did not fail. */
  protected abstract writeReply(w: ByteWriter, version: RespVersion): void;

  /** Drops what was found, because the reply will be an error. */
  protected abstract drop(): void;

  takeResult(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    assert(this.activeCursors > 0, `a result for cursor ${cursor} of a complete scan`);
    const hasMore = this.takeAny(cursor, reader, bytesMax);
    if (!hasMore) this.activeCursors--;
    return hasMore;
  }

  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome {
    assert(this.isComplete, `${this.activeCursors} cursors of ${name} have not finished`);
    encoder.values = encoder.nulls = 0;
    if (this.failure !== null) {
      encoder.reason = this.failure;
      writeError(w, failureText(this.failure, this.detail));
      return outcomeOf(this.failure);
    }
    if (this.rejection !== '') {
      writeError(w, this.rejection);
      return Outcome.error;
    }
    this.writeReply(w, version);
    return Outcome.ok;
  }

  /** Ends the scan with this error. */
  protected reject(text: string): false {
    if (this.rejection === '') this.rejection = text;
    this.drop();
    return false;
  }

  /** Ends the scan with an error from the state machine. */
  protected rejectAs(error: number): false {
    return this.reject(kvErrorText(error, ''));
  }

  private takeAny(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    const tag = reader.u8();
    if (tag === Tag.failed) return this.fail(reader);
    if (this.hasFailed) return false;
    if (tag === Tag.error) return this.takeRejection(cursor, reader.u8());
    reader.position--;
    return this.takeReply(cursor, reader, bytesMax);
  }

  private fail(reader: ByteReader): false {
    if (this.failure !== null) return false;
    this.failure = reasonFromNumber(reader.u8());
    this.detail = reader.string16();
    this.drop();
    return false;
  }
}

/** The position after a shard's last key. */
export const HASH_END = 2 ** 32;
/** If a page is too large, its key count is divided by this number, and it is read again. */
const SMALLER_PAGE_DIVISOR = 8;

/** A command fails if it has to restart more often than this. */
const RESTARTS_MAX = 100;

/**
 * The base class of scans that read keys in hash order, one page per query: SCAN, KEYS and CLUSTER COUNTKEYSINSLOT.
 *
 * A cursor consists of a slot range and a hash, and reads from the shard that owns the range's first slot. A key has
 * the same hash in every shard, so a position stays valid when the leader changes, nodes restart, the table grows or
 * slots move. Each page reports how much of the range its shard owns, and which placements were in effect. A placement
 * is a rule that keeps all keys of a prefix or database in one shard.
 *
 * If a query's result is too large, the query is resent for fewer keys.
 */
export abstract class KeyScan extends MultiShardScan {
  private readonly ranges: ScanRange[] = [];
  /** How many keys each cursor's next query reads. */
  private readonly pageKeys: number[] = [];

  /**
   * A null `pattern` matches every key. The pattern's bytes must not change. Each page ends at a hash that is a
   * multiple of `hashStep`.
   */
  constructor(
    cursorCount: number,
    private readonly pattern: Uint8Array | null,
    private readonly type?: number,
    private readonly hashStep = 1,
  ) {
    super(cursorCount);
    for (let cursor = 0; cursor < cursorCount; cursor++) this.pageKeys.push(PAGE_KEYS_MAX);
  }

  protected moveTo(cursor: number, range: ScanRange): void {
    assert(range.hash >= 0 && range.hash < HASH_END, `scan position has the invalid hash ${range.hash}`);
    this.ranges[cursor] = range;
  }

  protected rangeAt(cursor: number): ScanRange {
    return this.ranges[cursor] as ScanRange;
  }

  protected pageKeysAt(cursor: number): number {
    return this.pageKeys[cursor] as number;
  }

  /** Limits a cursor to `countMax` keys per query. */
  protected limitPage(cursor: number, countMax: number): void {
    this.pageKeys[cursor] = Math.min(this.pageKeysAt(cursor), countMax);
  }

  encodeQuery(cursor: number, w: ByteWriter): Slot {
    const { firstSlot, lastSlot, hash } = this.rangeAt(cursor);
    const bounds = { firstSlot, lastSlot, endHash: HASH_END, hashStep: this.hashStep };
    encodeScan(w, hash, this.pageKeysAt(cursor), this.pattern, this.type, bounds);
    return firstSlot;
  }

  /**
   * Called when a page arrives, before the cursor advances. Returns false to ignore the page, in which case
   * `onRangeEnd` is called.
   */
  protected abstract acceptPage(cursor: number, head: PageHead): boolean;

  /** Handles the key `bytes[start, end)`. Returns false if it ended the scan with an error. */
  protected abstract takeKey(bytes: Uint8Array, start: number, end: number, bytesMax: number): boolean;

  /** Called after each page, unless it was the shard's last page in the cursor's range. Returns true to continue. */
  protected abstract onPage(cursor: number): boolean;

  /**
   * Called once the shard has no more keys in the cursor's range. Returns true if the cursor was moved to other slots
   * and should continue.
   */
  protected abstract onRangeEnd(cursor: number): boolean;

  protected takeReply(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    if (reader.remaining > bytesMax) return this.takeRejection(cursor, KvError.tooLarge);
    const head = readPageHead(reader);
    const { nextHash, lastSlot } = head;
    const { firstSlot, hash } = this.rangeAt(cursor);
    assert(nextHash > hash && nextHash <= HASH_END, `a page from ${hash} to ${nextHash}`);
    if (!this.acceptPage(cursor, head)) return this.onRangeEnd(cursor);
    for (let left = head.keyCount; left > 0; left--) {
      assert(reader.u8() === Tag.bytes, 'a key in a scan page is not a byte string');
      const length = reader.u32();
      const start = reader.position;
      reader.skip(length);
      if (!this.takeKey(reader.buffer, start, start + length, bytesMax)) return false;
    }
    const isLast = nextHash === HASH_END;
    this.moveTo(cursor, { firstSlot, lastSlot, hash: isLast ? 0 : nextHash });
    return isLast ? this.onRangeEnd(cursor) : this.onPage(cursor);
  }

  protected takeRejection(cursor: number, error: number): boolean {
    const pageKeys = this.pageKeysAt(cursor);
    if (error !== KvError.tooLarge || pageKeys === 1) return this.rejectAs(error);
    this.limitPage(cursor, Math.ceil(pageKeys / SMALLER_PAGE_DIVISOR));
    return true;
  }
}

/** Reads each key in a set of slots exactly once, within one command. It restarts if the placements change. */
export abstract class SlotsScan extends KeyScan {
  /** The ranges that no cursor has started yet. The next range is last. */
  private open: ScanRange[];
  /** The digest of the placements that the pages were read under, or null before the first page. */
  private placementsDigest: number | null = null;
  private restarts = 0;
  /** For each cursor, the value of `restarts` when it got its range. */
  private readonly restartsAt: number[] = [];

  constructor(
    protected readonly slots: readonly SlotRange[],
    cursorsMax: number,
    pattern: Uint8Array | null,
    hashStep = 1,
  ) {
    super(Math.min(slots.length, cursorsMax), pattern, undefined, hashStep);
    this.open = this.allRanges();
    for (let cursor = 0; cursor < this.cursorCount; cursor++) this.onRangeEnd(cursor);
  }

  private allRanges(): ScanRange[] {
    return this.slots.map(({ firstSlot, lastSlot }) => ({ firstSlot, lastSlot, hash: 0 })).reverse();
  }

  protected acceptPage(cursor: number, { lastSlot, placementsDigest }: PageHead): boolean {
    if (this.restartsAt[cursor] !== this.restarts) return false;
    if (placementsDigest !== (this.placementsDigest ??= placementsDigest)) {
      this.placementsDigest = null;
      this.drop();
      if (++this.restarts > RESTARTS_MAX) this.reject('TRYAGAIN the key placements are changing');
      this.open = this.restarts > RESTARTS_MAX ? [] : this.allRanges();
      return false;
    }
    const range = this.rangeAt(cursor);
    if (lastSlot < range.lastSlot) this.open.push({ ...range, firstSlot: lastSlot + 1 });
    return true;
  }

  protected onPage(): boolean {
    return true;
  }

  protected onRangeEnd(cursor: number): boolean {
    const range = this.open.pop();
    if (range === undefined) return false;
    this.moveTo(cursor, range);
    this.restartsAt[cursor] = this.restarts;
    return true;
  }
}
