/** Which keys a restore writes, under which names, and with which times to live. */
import { QuorateError } from '../../base/errors/index.js';
import { ByteWriter, encodeUtf8, equalBytes } from '../../base/index.js';
import { KeyRecordKind, type KeyView, type ValueView } from '../../codec/index.js';
import { KEY_BYTES_MAX } from '../../kv/index.js';

export interface SelectionOptions {
  readonly prefix?: string;
  readonly into?: string;
  readonly ttl: 'keep' | 'rebase';
}

/** Gets each key that is to be written. The views are valid during the call. */
export type RecordSink = (
  kind: KeyRecordKind,
  database: number,
  ms: number,
  key: KeyView,
  value: ValueView,
) => void;

export class KeySelection {
  /** Keys that were passed on, those of them without an expiry, and the bytes of their keys and values. */
  keys = 0;
  lastingKeys = 0;
  bytes = 0;
  expiredKeys = 0;
  /** Element N counts the keys that were passed on with at least 2^N ms to live, and less than twice that. */
  private readonly lifetimes = new Float64Array(64);
  private readonly prefix: Uint8Array;
  /** Null: keys keep their names. */
  private readonly into: Uint8Array | null;
  private readonly isRebased: boolean;
  private readonly name = new ByteWriter();
  private readonly renamed = { keyBytes: this.name.buffer, keyStart: 0, keyEnd: 0 };

  /** `nowMs` is the cluster's time. */
  constructor(
    { prefix = '', into = prefix, ttl }: SelectionOptions,
    private readonly nowMs: number,
    private readonly sink: RecordSink,
  ) {
    this.prefix = encodeUtf8(prefix);
    this.into = into === prefix ? null : encodeUtf8(into);
    this.isRebased = ttl === 'rebase';
  }

  /** `cutMs` is the time at which the key's shard was copied. */
  offer(cutMs: number, database: number, expiryMs: number, item: KeyView & ValueView): void {
    const { prefix, isRebased } = this;
    const prefixEnd = item.keyStart + prefix.length;
    if (prefixEnd > item.keyEnd || !equalBytes(item.keyBytes, prefix, item.keyStart, prefixEnd)) return;
    if (expiryMs !== 0 && expiryMs <= (isRebased ? cutMs : Math.max(cutMs, this.nowMs))) {
      this.expiredKeys++;
      return;
    }
    const key = this.nameOf(item, prefixEnd);
    this.keys++;
    this.bytes += key.keyEnd - key.keyStart + item.valueEnd - item.valueStart;
    if (expiryMs === 0) this.lastingKeys++;
    else (this.lifetimes[Math.floor(Math.log2(expiryMs - (isRebased ? cutMs : this.nowMs)))] as number)++;
    if (expiryMs !== 0 && isRebased)
      this.sink(KeyRecordKind.putWithTtl, database, expiryMs - cutMs, key, item);
    else this.sink(KeyRecordKind.put, database, expiryMs, key, item);
  }

  /** At least this many of the keys with an expiry are still alive so long after `nowMs`. */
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
      const what = `with the prefix of --into a key would have ${name.length} bytes, and ${KEY_BYTES_MAX} are the most`;
      throw new QuorateError('INVALID_ARGUMENT', what, { next: 'choose a shorter prefix' });
    }
    renamed.keyBytes = name.buffer;
    renamed.keyEnd = name.length;
    return renamed;
  }
}
