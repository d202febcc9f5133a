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
  type Slot,
} from '../../../base/index.js';
import {
  encodeScan,
  failureText,
  KvError,
  kvErrorText,
  Outcome,
  outcomeOf,
  Tag,
  writeError,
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

/**
 * The base of scans that read the keys of shards in the order of their hashes, a page per query: SCAN, KEYS, and
 * CLUSTER COUNTKEYSINSLOT.
 *
 * A cursor stands at a slot, which names the shard that owns it now, and at a hash; it reads the keys from there on.
 * The hash of a key never changes while its shard lives. So a position stays valid when the leader changes, nodes
 * restart or the table grows, and a key that exists during the whole scan is found at least once.
 *
 * When the result of a query is too large, the query is sent again for fewer keys.
 */
export abstract class KeyScan extends MultiShardScan {
  private readonly slots: Slot[] = [];
  private readonly hashes: number[] = [];
  /** How many keys the next query of a cursor reads. */
  private readonly pageKeys: number[] = [];

  /** `pattern` is null for every key. Its bytes must not change. */
  constructor(
    cursorCount: number,
    private readonly pattern: Uint8Array | null,
    private readonly type?: number,
  ) {
    super(cursorCount);
    for (let cursor = 0; cursor < cursorCount; cursor++) this.pageKeys.push(PAGE_KEYS_MAX);
  }

  /** Moves a cursor to a position. */
  protected moveTo(cursor: number, slot: Slot, hash: number): void {
    assert(hash >= 0 && hash < HASH_END, `hash ${hash} of a position among keys`);
    this.slots[cursor] = slot;
    this.hashes[cursor] = hash;
  }

  protected slotAt(cursor: number): Slot {
    return this.slots[cursor] as Slot;
  }

  protected hashAt(cursor: number): number {
    return this.hashes[cursor] as number;
  }

  protected pageKeysAt(cursor: number): number {
    return this.pageKeys[cursor] as number;
  }

  /** Has a cursor read no more than `countMax` keys per query. */
  protected limitPage(cursor: number, countMax: number): void {
    this.pageKeys[cursor] = Math.min(this.pageKeysAt(cursor), countMax);
  }

  encodeQuery(cursor: number, w: ByteWriter): Slot {
    encodeScan(w, this.hashAt(cursor), this.pageKeysAt(cursor), this.pattern, this.type);
    return this.slotAt(cursor);
  }

  /** Takes the key `bytes[start, end)`. Returns false when it ended the scan with an error. */
  protected abstract takeKey(bytes: Uint8Array, start: number, end: number, bytesMax: number): boolean;

  /** The cursor has read a page, and stands behind it. Returns true when it goes on. */
  protected abstract onPage(cursor: number): boolean;

  /** The cursor has read the last key of its shard. Returns true when it was moved to another shard, and goes on. */
  protected abstract onShardEnd(cursor: number): boolean;

  protected takeAnswer(cursor: number, reader: ByteReader, bytesMax: number): boolean {
    if (reader.remaining > bytesMax) return this.takeRefusal(cursor, KvError.tooLarge);
    const tag = reader.u8();
    const parts = reader.u32();
    assert(
      tag === Tag.array && parts === 2 && reader.u8() === Tag.int,
      `a page with tag ${tag}, ${parts} parts`,
    );
    const nextHash = Number(reader.safeI64());
    assert(
      nextHash > this.hashAt(cursor) && nextHash <= HASH_END,
      `a page from ${this.hashAt(cursor)} to ${nextHash}`,
    );
    assert(reader.u8() === Tag.array, 'a page without keys');
    for (let left = reader.u32(); left > 0; left--) {
      assert(reader.u8() === Tag.bytes, 'a key that is no bytes');
      const length = reader.u32();
      const start = reader.position;
      reader.skip(length);
      if (!this.takeKey(reader.buffer, start, start + length, bytesMax)) return false;
    }
    if (nextHash === HASH_END) return this.onShardEnd(cursor);
    this.moveTo(cursor, this.slotAt(cursor), nextHash);
    return this.onPage(cursor);
  }

  protected takeRefusal(cursor: number, error: number): boolean {
    const pageKeys = this.pageKeysAt(cursor);
    if (error !== KvError.tooLarge || pageKeys === 1) return this.refuseAs(error);
    this.limitPage(cursor, Math.ceil(pageKeys / SMALLER_PAGE_DIVISOR));
    return true;
  }
}
