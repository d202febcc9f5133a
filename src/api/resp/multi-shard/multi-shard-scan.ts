/**
 * The base of commands that send one query after the other until their reply is complete: SCAN, KEYS, RANDOMKEY.
 *
 * A scan has one or more cursors, which read different shards at the same time. A cursor has one query under way; the
 * next one is sent in the next turn of the event loop, so that the commands of other clients come in between. All
 * queries are reads. When one fails, the scan has failed, and the results of the others are dropped.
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
} from '../../../base/index.js';
import {
  encodeScan,
  failureText,
  KvError,
  kvErrorText,
  Outcome,
  outcomeOf,
  readPageHead,
  Tag,
  writeError,
  type PageHead,
  type RespVersion,
  type ResultEncoder,
} from '../../../kv/index.js';
import { PAGE_KEYS_MAX } from '../limits.js';
import type { MultiShardCommand } from './multi-shard-command.js';

export abstract class MultiShardScan implements MultiShardCommand {
  // These are set when the scan begins.
  sequence = -1;
  database = 0;
  /** Cursors that are not at their end. */
  private activeCursors: number;
  private failure: ErrorReason | null = null;
  private detail = '';
  /** Text of the error that ended the command; '' for none. */
  private refusal = '';

  constructor(readonly cursorCount: number) {
    assert(cursorCount > 0, 'a scan without a cursor');
    this.activeCursors = cursorCount;
  }

  get isComplete(): boolean {
    return this.activeCursors === 0;
  }

  abstract get keptBytes(): number;

  /** This scan for a transaction, where each cursor has only one query: with a cursor for every shard, if it reads them all. */
  inOneStep(): MultiShardScan {
    return this;
  }

  /** Writes the next query of a cursor (kv/encoding/command-encoding.ts). Returns a slot of the shard that it is for. */
  abstract encodeQuery(cursor: number, w: ByteWriter): Slot;

  /** Takes the result of the query. Returns true when the cursor sends another one. */
  protected abstract takeAnswer(cursor: number, reader: ByteReader, bytesMax: number): boolean;

  /** The state machine refused the query. Returns true when the cursor sends another one. */
  protected abstract takeRefusal(cursor: number, error: number): boolean;

  /** Appends the reply of a scan that did not fail. */
  protected abstract writeReply(w: ByteWriter, version: RespVersion): void;

  /** Drops what was found, since the reply will be an error. */
  protected abstract drop(): void;

  takeResult(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    assert(this.activeCursors > 0, `a result for cursor ${cursor} of a complete scan`);
    const goesOn = this.takeAny(cursor, reader, bytesMax);
    if (!goesOn) this.activeCursors--;
    return goesOn;
  }

  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome {
    assert(this.isComplete, `${this.activeCursors} cursors of ${name} are not at their end`);
    encoder.values = encoder.nulls = 0;
    if (this.failure !== null) {
      encoder.reason = this.failure;
      writeError(w, failureText(this.failure, this.detail));
      return outcomeOf(this.failure);
    }
    if (this.refusal !== '') {
      writeError(w, this.refusal);
      return Outcome.error;
    }
    this.writeReply(w, version);
    return Outcome.ok;
  }

  /** Ends the scan with this error. */
  protected refuse(text: string): false {
    if (this.refusal === '') this.refusal = text;
    this.drop();
    return false;
  }

  /** Ends the scan with an error of the state machine. */
  protected refuseAs(error: number): false {
    return this.refuse(kvErrorText(error, ''));
  }

  private takeAny(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    const tag = reader.u8();
    if (tag === Tag.failed) return this.fail(reader);
    if (this.failure !== null || this.refusal !== '') return false;
    if (tag === Tag.error) return this.takeRefusal(cursor, reader.u8());
    reader.position--;
    return this.takeAnswer(cursor, reader, bytesMax);
  }

  private fail(reader: ByteReader): false {
    if (this.failure !== null) return false;
    this.failure = reasonFromNumber(reader.u8());
    this.detail = reader.string16();
    this.drop();
    return false;
  }
}

/** The position behind the last key of a shard. */
export const HASH_END = 2 ** 32;
/** A page that is too large is read again with this fraction of its keys. */
const SMALLER_PAGE_DIVISOR = 8;

/** A command fails if it has to begin again more often than this. */
const RESTARTS_MAX = 100;

/**
 * The base of scans that read keys in the order of their hashes, a page per query: SCAN, KEYS, and CLUSTER COUNTKEYSINSLOT.
 *
 * A cursor has a range of slots and a hash, and reads from the shard that owns the first slot. All shards give a key the same
 * hash. So a position stays valid when the leader changes, nodes restart, the table grows or the slots move. Each page says how
 * much of the range its shard owns, and by which placements.
 *
 * When the result of a query is too large, the query is sent again for fewer keys.
 */
export abstract class KeyScan extends MultiShardScan {
  private readonly ranges: ScanRange[] = [];
  /** How many keys the next query of a cursor reads. */
  private readonly pageKeys: number[] = [];

  /** `pattern` is null for every key. Its bytes must not change. Pages end at multiples of `hashStep`. */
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
    assert(range.hash >= 0 && range.hash < HASH_END, `hash ${range.hash} of a position among keys`);
    this.ranges[cursor] = range;
  }

  protected rangeAt(cursor: number): ScanRange {
    return this.ranges[cursor] as ScanRange;
  }

  protected pageKeysAt(cursor: number): number {
    return this.pageKeys[cursor] as number;
  }

  /** Has a cursor read no more than `countMax` keys per query. */
  protected limitPage(cursor: number, countMax: number): void {
    this.pageKeys[cursor] = Math.min(this.pageKeysAt(cursor), countMax);
  }

  encodeQuery(cursor: number, w: ByteWriter): Slot {
    const { firstSlot, lastSlot, hash } = this.rangeAt(cursor);
    const bounds = { firstSlot, lastSlot, endHash: HASH_END, hashStep: this.hashStep };
    encodeScan(w, hash, this.pageKeysAt(cursor), this.pattern, this.type, bounds);
    return firstSlot;
  }

  /** A page has come, and the cursor is still where it was. Returns false if the page is to be ignored; `onRangeEnd` follows then. */
  protected abstract acceptPage(cursor: number, head: PageHead): boolean;

  /** Takes the key `bytes[start, end)`. Returns false when it ended the scan with an error. */
  protected abstract takeKey(bytes: Uint8Array, start: number, end: number, bytesMax: number): boolean;

  /** The cursor has read a page, and is after it, in the slots that the shard owns. Returns true when it goes on. */
  protected abstract onPage(cursor: number): boolean;

  /** The cursor has read the last key of those slots. Returns true when it was moved to others, and goes on. */
  protected abstract onRangeEnd(cursor: number): boolean;

  protected takeAnswer(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    if (reader.remaining > bytesMax) return this.takeRefusal(cursor, KvError.tooLarge);
    const head = readPageHead(reader);
    const { nextHash, lastSlot } = head;
    const { firstSlot, hash } = this.rangeAt(cursor);
    assert(nextHash > hash && nextHash <= HASH_END, `a page from ${hash} to ${nextHash}`);
    if (!this.acceptPage(cursor, head)) return this.onRangeEnd(cursor);
    for (let left = head.keyCount; left > 0; left--) {
      assert(reader.u8() === Tag.bytes, 'a key that is no bytes');
      const length = reader.u32();
      const start = reader.position;
      reader.skip(length);
      if (!this.takeKey(reader.buffer, start, start + length, bytesMax)) return false;
    }
    const isLast = nextHash === HASH_END;
    this.moveTo(cursor, { firstSlot, lastSlot, hash: isLast ? 0 : nextHash });
    return isLast ? this.onRangeEnd(cursor) : this.onPage(cursor);
  }

  protected takeRefusal(cursor: number, error: number): boolean {
    const pageKeys = this.pageKeysAt(cursor);
    if (error !== KvError.tooLarge || pageKeys === 1) return this.refuseAs(error);
    this.limitPage(cursor, Math.ceil(pageKeys / SMALLER_PAGE_DIVISOR));
    return true;
  }
}

/** Reads each key of some slots once, within one command. If the placements change meanwhile, it begins again. */
export abstract class SlotsScan extends KeyScan {
  /** What no cursor has begun yet, the next range last. */
  private open: ScanRange[];
  /** Null before the first page. */
  private placementsDigest: number | null = null;
  private restarts = 0;
  /** For each cursor, `restarts` when it got its range. */
  private readonly restartsAt: number[] = [];

  constructor(
    protected readonly slots: readonly SlotRange[],
    cursorsMax: number,
    pattern: Uint8Array | null,
  ) {
    super(Math.min(slots.length, cursorsMax), pattern);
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
      if (++this.restarts > RESTARTS_MAX) this.refuse('TRYAGAIN the key placements are changing');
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
