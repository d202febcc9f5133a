/** Selects the keys of a backup that a restore or an export wants, and determines their names and TTLs. */
import { QuorateError } from '../../foundation/base/errors/index.js';
import {
  ByteWriter,
  encodeUtf8,
  equalBytes,
  MARKER_PREFIX,
  shiftPiece,
  expiryToWall,
  type PiecePosition,
} from '../../foundation/base/index.js';
import {
  KeyRecordKind,
  plainBytesOfValue,
  plainLengthOfValue,
  viewOfValue,
  type KeyView,
  type ValueView,
} from '../../replication/codec/index.js';
import { KEY_BYTES_MAX } from '../../shard/protocol/index.js';
import { COMPRESSED_STRING_TYPE, endMsOf, isStringType, Item, readPiece } from '../../shard/store/index.js';
import { CopiedTags, isMarker } from '../copied-tags.js';

export interface SelectionOptions {
  readonly prefix?: string;
  /** If set, the keys go to a cluster that is serving clients. */
  readonly into?: string;
  readonly database?: number;
  readonly ttl: 'keep' | 'rebase';
}

/** Receives each key to write, whose value may be compressed. The views are valid only during the call. */
export type RecordSink = (
  kind: KeyRecordKind,
  database: number,
  ms: number,
  key: KeyView,
  value: ValueView,
  /** What to add to the expiries of a hash's fields. */
  shiftMs?: number,
) => void;

export class KeySelection {
  /** The number of selected keys, how many of them have no TTL, and the total plain size of their keys and values. */
  keys = 0;
  persistentKeys = 0;
  bytes = 0;
  expiredKeys = 0;
  /** Element N counts the selected keys whose remaining TTL is at least 2^N ms and less than 2^(N+1) ms. */
  private readonly lifetimes = new Float64Array(64);
  private readonly prefix: Uint8Array;
  /** Null if keys keep their names. */
  private readonly into: Uint8Array | null;
  private readonly isRebased: boolean;
  private readonly database: number | undefined;
  /** An old marker would undo the invalidations since the backup, so a serving cluster gets one only on request. */
  private readonly withholdsMarkers: boolean;
  private readonly tracksTags: boolean;
  private readonly name = new ByteWriter();
  private readonly renamed = { keyBytes: this.name.buffer, keyStart: 0, keyEnd: 0 };

  /** `nowMs` is the cluster's time. `tags` receives the markers that aren't selected, and the tags of the values that are. */
  constructor(
    { prefix = '', into, database, ttl }: SelectionOptions,
    private readonly nowMs: number,
    private readonly sink: RecordSink,
    readonly tags = new CopiedTags(),
  ) {
    this.prefix = encodeUtf8(prefix);
    this.into = into === undefined || into === prefix ? null : encodeUtf8(into);
    this.database = database;
    this.withholdsMarkers = into !== undefined && !prefix.startsWith(MARKER_PREFIX);
    this.tracksTags = into !== undefined || prefix !== '';
    this.isRebased = ttl === 'rebase';
  }

  /**
   * Considers one key of the backup for the restore. `cutMs` is the point in time that is being restored. For the
   * other parameters, see `KeyVisitor.onKey`.
   */
  offer(
    cutMs: number,
    database: number,
    expiryMs: number,
    item: KeyView & ValueView,
    aheadOfWallMs = 0,
  ): void {
    if (database !== (this.database ?? database)) return;
    const { prefix } = this;
    const { keyBytes, keyStart, keyEnd } = item;
    const prefixEnd = keyStart + prefix.length;
    const hasPrefix = prefixEnd <= keyEnd && equalBytes(keyBytes, prefix, keyStart, prefixEnd);
    if (hasPrefix && !this.withholdsMarkers)
      return this.select(cutMs, database, expiryMs, item, aheadOfWallMs);
    if (!isMarker(database, keyBytes, keyStart, keyEnd) || isCollection(item)) {
      if (hasPrefix) this.select(cutMs, database, expiryMs, item, aheadOfWallMs);
    } else if (expiryMs === 0 || expiryMs > cutMs) {
      const value = plainBytesOfValue(valueOf(item));
      this.tags.addMarker({ key: keyBytes.subarray(keyStart, keyEnd), value, expiresAtMs: expiryMs });
    }
  }

  /** Selects the markers that the values need in an empty cluster. Call it after all keys were offered. */
  selectMarkers(cutMs: number): void {
    for (const { key, value, expiresAtMs } of this.tags.neededMarkers())
      this.select(cutMs, 0, expiresAtMs, viewOfString(key, value), 0);
  }

  private select(
    cutMs: number,
    database: number,
    expiryMs: number,
    item: KeyView & ValueView,
    aheadOfWallMs: number,
  ): void {
    const { isRebased } = this;
    const endMs = isCollection(item) ? expiryToWall(endMsOf(item), aheadOfWallMs) : expiryMs;
    if (endMs !== 0 && endMs <= (isRebased ? cutMs : Math.max(cutMs, this.nowMs))) {
      this.expiredKeys++;
      return;
    }
    const key = this.nameOf(item, item.keyStart + this.prefix.length);
    const value = valueOf(item);
    if (this.tracksTags && !isCollection(value)) this.tags.addValue(database, plainBytesOfValue(value));
    this.keys++;
    this.bytes += key.keyEnd - key.keyStart + plainLengthOfValue(value);
    if (endMs === 0) this.persistentKeys++;
    else (this.lifetimes[Math.floor(Math.log2(endMs - (isRebased ? cutMs : this.nowMs)))] as number)++;
    // One shift both rebases a hash's fields and converts them to wall-clock time.
    const shiftMs = (isRebased ? this.nowMs - cutMs : 0) - aheadOfWallMs;
    if (expiryMs !== 0 && isRebased)
      this.sink(KeyRecordKind.putWithTtl, database, expiryMs - cutMs, key, value, shiftMs);
    else this.sink(KeyRecordKind.put, database, expiryMs, key, value, shiftMs);
  }

  /** A lower bound on how many of the keys with a TTL are still alive `elapsedMs` after `nowMs`. */
  keysOutliving(elapsedMs: number): number {
    return this.lifetimes.reduce((sum, keys, power) => (2 ** power > elapsedMs ? sum + keys : sum), 0);
  }

  private nameOf(key: KeyView, prefixEnd: number): KeyView {
    const { into, name, renamed } = this;
    if (into === null) return key;
    name.reset();
    name.bytes(into);
    name.bytes(key.keyBytes, prefixEnd, key.keyEnd);
    if (name.length > KEY_BYTES_MAX) {
      const what = `with the --into prefix, a key would be ${name.length} bytes long, but the maximum is ${KEY_BYTES_MAX}`;
      throw new QuorateError('INVALID_ARGUMENT', what, { next: 'choose a shorter prefix' });
    }
    renamed.keyBytes = name.buffer;
    renamed.keyEnd = name.length;
    return renamed;
  }
}

export function isCollection(value: ValueView): value is Item {
  return value instanceof Item && !isStringType(value.type);
}

/** An item says by its type that it is compressed, and a `ValueView` by a flag. */
function valueOf(item: ValueView): ValueView {
  if (!(item instanceof Item) || item.type !== COMPRESSED_STRING_TYPE) return item;
  return viewOfValue(item.valueBytes.subarray(item.valueStart, item.valueEnd), true);
}

/** `shiftMs` is added to the expiries of a hash's fields. */
export function* piecesOf(
  item: Item,
  shiftMs: number,
): Generator<{ value: Uint8Array; piece: PiecePosition }> {
  let index = 0;
  do {
    const { bytes, nextIndex } = readPiece(item, index);
    yield { value: shiftPiece(bytes, shiftMs), piece: { isFirst: index === 0, isLast: nextIndex === 0 } };
    index = nextIndex;
  } while (index !== 0);
}

export function viewOfString(key: Uint8Array, value: Uint8Array): KeyView & ValueView {
  return { keyBytes: key, keyStart: 0, keyEnd: key.length, ...viewOfValue(value) };
}
