/** Adds up what commands declare (growth.ts) to an upper bound on the memory that they need. */
import { EMPTY_BYTES } from '../../../foundation/base/index.js';
import { lengthOf, type Arguments } from '../../protocol/index.js';
import { chargeOf, type Budget } from '../../store/index.js';
import type { ShardRules } from '../rules/shard-rules.js';
import { firstKeyAt, lastKeyAt, type Command, type Growth } from './command.js';
import { declareGrowth, mayMove } from './growth.js';
import { hasCompressedShape, plainLengthAt } from '../../../foundation/base/compression/index.js';

/** What is known about the value that the key `bytes[start, end)` has in a database. */
export interface ValueLengths {
  /** The shard's rules, whose indexes grow with each new key. */
  readonly rules?: Pick<ShardRules, 'indexes' | 'indexChargeOf'>;
  readonly budget?: Budget;
  /** Its stored length; 0 if it is absent. */
  valueLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number;
  /** Its plain length if it is compressed, or may be once the writes in flight are applied; else 0. */
  decompressedLengthOf?(database: number, bytes: Uint8Array, start: number, end: number): number;
  /** Reports a write in flight to `decompressedLengthOf`. */
  onCompressedWrite?(bytes: Uint8Array, start: number, end: number, plainLength: number): void;
  /** The size of the result that a command has just failed to store under this key for lack of memory, or 0. */
  rejectedResultBytesOf?(bytes: Uint8Array, start: number, end: number): number;
}

/**
 * The part of the budget that is reserved for a result that may be anything from empty to as large as its sources. It
 * is what a shard may evict for unsure growth, so in a full shard such commands wait for each other. Each then finds the
 * whole excess of `chargeLimit` unused.
 */
const UNKNOWN_RESULT_SHARE = 1 / 64;

/** What a command declares for one key. */
export interface KeyWrite {
  readonly database: number;
  readonly key: Uint8Array;
  /** The value grows to at most this length, and then by at most `addedBytes`. */
  readonly valueBytes: number;
  readonly addedBytes: number;
  /** See `CommandDefinition.leastGrowth`. */
  readonly leastIfAbsent: number | null;
  readonly leastIfPresent: number | null;
  /** The command fails if the key has another type. Null if it replaces the value. */
  readonly type: string | null;
}

/** The type that each group of commands works on, unless that is a string. */
const TYPE_OF_GROUP: Readonly<Record<string, string>> = {
  list: 'list',
  hash: 'hash',
  set: 'set',
  'sorted-set': 'zset',
  geo: 'zset',
  stream: 'stream',
};

/** Learns what a request does to each key, in the order in which it happens. */
export interface KeyWriteListener {
  onWrite(write: KeyWrite): void;
  /** The request may now move values away from their keys without freeing their memory, as RENAME does. */
  onMove(): void;
}

/**
 * An upper bound on the bytes and items that commands add to a shard. COPY and BITOP add an amount that depends on
 * existing values, and writes in flight may change those values. So these commands check the memory again when they run
 * (`CommandContext.hasMemoryFor`).
 */
export class GrowthEstimate implements Growth {
  bytes = 0;
  items = 0;
  /** The parts of `bytes` and `items` that are for scripts. */
  scriptBytes = 0;
  scriptItems = 0;
  /** The part of `bytes` that is for the indexes of `ordered` rules. */
  indexBytes = 0;
  /**
   * Set for a request, such as a script, that may need less than the estimate and does its own memory check when it
   * runs. The leader must not reject such a request for lack of memory.
   */
  checksItself = false;
  /** Whether the request is one command that writes one key. The next fields then describe that write. */
  isSingleWrite = false;
  /** The command's database, and the last key whose growth was declared, which is `keyBytes[keyStart, keyEnd)`. */
  database = 0;
  keyBytes: Uint8Array = EMPTY_BYTES;
  keyStart = 0;
  keyEnd = 0;
  /** The length of that key's new value, if it replaces the old one; else -1. */
  replacingBytes = -1;
  listener: KeyWriteListener | null = null;
  private command!: Command;
  private args!: Arguments;
  private values: ValueLengths | null = null;
  /** The command's `leastGrowth`, if there is a listener. */
  private leastIfAbsent: number | null = null;
  private leastIfPresent: number | null = null;

  /** The part of `bytes` that depends on what the keys contain. A script's estimate is taken as it is. */
  get unsureBytes(): number {
    return this.checksItself ? 0 : this.bytes - this.scriptBytes;
  }

  get unsureItems(): number {
    return this.checksItself ? 0 : this.items - this.scriptItems;
  }

  reset(listener: KeyWriteListener | null = null): this {
    this.bytes = this.items = this.scriptBytes = this.scriptItems = this.indexBytes = 0;
    this.checksItself = this.isSingleWrite = false;
    this.listener = listener;
    return this;
  }

  /** Adds a command. Copied values are only counted if `values` is given. */
  add(command: Command, args: Arguments, database: number, values: ValueLengths | null): void {
    this.command = command;
    this.args = args;
    this.database = database;
    this.values = values;
    const { listener } = this;
    if (listener !== null) {
      const least = command.fitsArity(args.count) ? command.definition?.leastGrowth : undefined;
      this.leastIfAbsent = least?.(args, false) ?? null;
      this.leastIfPresent = least?.(args, true) ?? null;
    }
    declareGrowth(this, command, args);
    this.values = null;
    if (listener !== null && mayMove(command)) listener.onMove();
  }

  replace(keyAt: number, valueBytes: number): void {
    this.addWrite(this.database, keyAt, valueBytes, 0, true);
    this.replacingBytes = valueBytes;
    if (this.command.hasCompressedValues) this.reportCompressed(keyAt, valueBytes);
  }

  private reportCompressed(keyAt: number, valueBytes: number): void {
    const { bytes } = this.args;
    const start = this.args.start(keyAt + (this.command.definition?.compressed?.valueOffset ?? 0));
    if (hasCompressedShape(bytes, start, start + valueBytes))
      this.values?.onCompressedWrite?.(bytes, this.keyStart, this.keyEnd, plainLengthAt(bytes, start));
  }

  append(keyAt: number, addedBytes: number): void {
    this.addWrite(this.database, keyAt, 0, addedBytes);
  }

  addElements(keyAt: number, addedBytes: number): void {
    this.append(keyAt, addedBytes);
  }

  extend(keyAt: number, valueBytes: number): void {
    this.addWrite(this.database, keyAt, valueBytes, 0);
  }

  /**
   * A move adds at most the size of the new key name. It also adds one item for a moment, until the old key is deleted.
   */
  copy(sourceAt: number, targetAt: number, isMove: boolean, database = this.database): void {
    this.addWrite(database, targetAt, isMove ? 0 : this.storedLengthOf(sourceAt), 0);
  }

  /** Reserving the sources' size would empty a cache for a few members of a huge set. */
  storeResult(keyAt: number, isUnion: boolean): void {
    const { args, values } = this;
    let [sum, largest] = [0, 0];
    for (const spec of this.command.keys) {
      if (spec.isWritten) continue;
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
        const length = this.storedLengthOf(at);
        sum += length;
        largest = Math.max(largest, length);
      }
    }
    const rejectedBytes =
      values?.rejectedResultBytesOf?.(args.bytes, args.start(keyAt), args.end(keyAt)) ?? 0;
    const expectedBytes = Math.max(rejectedBytes, isUnion ? largest : 0);
    const unknownBytesMax = Math.floor(UNKNOWN_RESULT_SHARE * (values?.budget?.bytesMax ?? 0));
    // At least one byte, so that the command doesn't run in a full shard even if its target exists.
    this.addWrite(
      this.database,
      keyAt,
      expectedBytes,
      Math.max(1, Math.min(sum - expectedBytes, unknownBytesMax)),
    );
  }

  private addWrite(
    database: number,
    keyAt: number,
    valueBytes: number,
    addedBytes: number,
    replaces = false,
  ): void {
    const { args } = this;
    if (this.command.definition?.editsString)
      valueBytes = Math.max(valueBytes, this.decompressedLengthOf(keyAt));
    this.bytes += chargeOf(lengthOf(args, keyAt), valueBytes + addedBytes);
    this.items++;
    this.keyBytes = args.bytes;
    this.keyStart = args.start(keyAt);
    this.keyEnd = args.end(keyAt);
    this.replacingBytes = -1;
    this.listener?.onWrite({
      database,
      key: new Uint8Array(args.bytes.subarray(this.keyStart, this.keyEnd)),
      valueBytes,
      addedBytes,
      leastIfAbsent: this.leastIfAbsent,
      leastIfPresent: this.leastIfPresent,
      type: replaces ? null : (TYPE_OF_GROUP[this.command.definition?.group ?? ''] ?? 'string'),
    });
    const rules = this.values?.rules;
    if (rules === undefined || rules.indexes.length === 0) return;
    const indexBytes = rules.indexChargeOf(args.bytes, this.keyStart, this.keyEnd);
    this.bytes += indexBytes;
    this.indexBytes += indexBytes;
  }

  valueLengthOf(keyAt: number): number {
    return this.decompressedLengthOf(keyAt) || this.storedLengthOf(keyAt);
  }

  private decompressedLengthOf(keyAt: number): number {
    const { args } = this;
    return (
      this.values?.decompressedLengthOf?.(this.database, args.bytes, args.start(keyAt), args.end(keyAt)) ?? 0
    );
  }

  private storedLengthOf(keyAt: number): number {
    const { args } = this;
    return this.values?.valueLengthOf(this.database, args.bytes, args.start(keyAt), args.end(keyAt)) ?? 0;
  }
}
