/** WATCH: reads the versions of its keys, and has the connection remember them. Commands behind it wait for that. */
import { copyBytes, slotOfKey, type ByteReader, type ByteWriter, type Slot } from '../../../base/index.js';
import { beginCall, commandNamed, putValue, Tag, writeSimple, type Arguments } from '../../../kv/index.js';
import { MultiShardScan } from '../multi-shard/multi-shard-scan.js';
import type { WatchedKeys } from './watched-keys.js';

/** Keys that are read at the same time. */
const CURSORS_MAX = 64;
const KEY_VERSION = commandNamed('key-version');

export class WatchScan extends MultiShardScan {
  readonly keptBytes = 0;
  private readonly keys: readonly Uint8Array[];
  /** The key that each cursor reads; it goes on with the one `cursorCount` keys later. */
  private readonly keyOfCursor: number[] = [];

  /** The keys are the arguments from 1 on. */
  constructor(
    args: Arguments,
    private readonly watched: WatchedKeys,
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
    return slotOfKey(key);
  }

  protected takeAnswer(cursor: number, reader: ByteReader): boolean {
    const version = reader.u8() === Tag.nil ? 0 : reader.u64();
    const key = this.keyAt(cursor);
    this.watched.add(slotOfKey(key), this.database, version, key);
    const next = (this.keyOfCursor[cursor] as number) + this.cursorCount;
    this.keyOfCursor[cursor] = next;
    return next < this.keys.length;
  }

  protected takeRefusal(_cursor: number, error: number): boolean {
    return this.refuseAs(error);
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
