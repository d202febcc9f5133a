/**
 * Writes an RDB file (rdb-reader.ts) for Redis or Valkey with small buffers. The file's version depends on its values,
 * so the caller stores the body first, and then adds the header and the checksum. Only one stream's consumer
 * groups are buffered whole, at about 60 bytes for each pending entry.
 */
import {
  ByteWriter,
  encodeUtf8,
  fieldExpiryOf,
  wordOf,
  type CollectionType,
  type Element,
} from '../../foundation/base/index.js';
import { putLibraries } from './rdb-libraries.js';
import { Opcode, type RdbKey } from './rdb-reader.js';
import { putLength, putLittleEndian, putString } from './rdb-strings.js';
import {
  putCollection,
  REDIS_FIELD_EXPIRY_MS_MAX,
  STRING_TYPE,
  VALKEY_VERSION_MIN,
  type Dialect,
} from './rdb-values.js';

const BUFFER_BYTES = 256 * 1024;
/** A collection's type and count are within this many bytes of its start. `putCollection` fills them in last. */
const HEAD_BYTES = 16;

type Release = readonly [rdbVersion: number, name: string];

/** The first release of each server that is known to load each feature. Both columns are in ascending order. */
const FEATURES = {
  // Older versions lack functions and some of a stream's counters.
  'basic types': { redis: [10, 'Redis 7.0'], valkey: [10, 'Valkey 7.2'] },
  'field expiry': { redis: [12, 'Redis 7.4'], valkey: [80, 'Valkey 9.0'] },
  'idempotent producers (XADD IDMP)': { redis: [13, 'Redis 8.6'], valkey: null },
  'released entries (XNACK)': { redis: [14, 'Redis 8.8'], valkey: null },
  'newer listpacks': { redis: [14, 'Redis 8.8'], valkey: [80, 'Valkey 9.1'] },
} as const satisfies Record<string, Record<Dialect, Release | null>>;
type Feature = keyof typeof FEATURES;
const FEATURE_NAMES = Object.keys(FEATURES);

export class UnrepresentableValue extends Error {
  override readonly name = 'UnrepresentableValue';
}

export class RdbWriter {
  keys = 0;
  /** The number of bytes of the body that have been stored. */
  bodyBytes = 0;
  private newest: Feature = 'basic types';
  private database = -1;
  private readonly body = new ByteWriter();
  /** The current collection's head, followed by the part of it that isn't in the body yet. */
  private readonly value = new ByteWriter();

  /** `store` writes bytes at a position of the body, and may not keep them. It is also used to overwrite bytes. */
  constructor(
    private readonly dialect: Dialect,
    private readonly store: (bytes: Uint8Array, position: number) => void,
  ) {}

  addLibraries(codes: readonly Uint8Array[]): void {
    putLibraries(this.body, codes);
  }

  addString(key: RdbKey, value: Uint8Array): void {
    this.putKey(key, STRING_TYPE);
    putLength(this.body, value.length);
    this.append(value);
  }

  /**
   * Leaves out the hash fields that have expired by `nowMs`, and the key if it has no others.
   * @throws UnrepresentableValue
   */
  addCollection(key: RdbKey, type: CollectionType, elements: Iterable<Element>, nowMs: number): void {
    const { value } = this;
    let typeAt = -1;
    let headAt = -1;
    const drain = (): void => {
      const isFirst = typeAt < 0;
      if (isFirst) [typeAt, headAt] = [this.putKey(key, value.buffer[0] as number), this.position];
      this.append(value.view().subarray(isFirst ? 1 : HEAD_BYTES));
      value.length = HEAD_BYTES;
    };
    value.reset();
    const checked = this.checked(type, elements, nowMs, drain);
    const steps = putCollection(value, type, checked, this.dialect, () => this.require('newer listpacks'));
    while (steps.next().done !== true);
    if (value.length === 0) return;
    const isHeadStale = typeAt >= 0;
    drain();
    if (!isHeadStale) return;
    this.flush();
    this.store(value.buffer.subarray(0, 1), typeAt);
    this.store(value.buffer.subarray(1, HEAD_BYTES), headAt);
  }

  /** Ends the body. `oldestServer` is the first release that can load the file. */
  finish(): { header: Uint8Array; rdbVersion: number; oldestServer: string } {
    this.body.u8(Opcode.end);
    this.flush();
    const [rdbVersion, oldestServer] = FEATURES[this.newest][this.dialect] as Release;
    const header = encodeUtf8(`${rdbVersion >= VALKEY_VERSION_MIN ? 'VALKEY0' : 'REDIS00'}${rdbVersion}`);
    return { header, rdbVersion, oldestServer };
  }

  private *checked(
    type: CollectionType,
    elements: Iterable<Element>,
    nowMs: number,
    drain: () => void,
  ): Generator<Element, void> {
    for (const element of elements) {
      const expiryMs = type === 'hash' ? fieldExpiryOf(element) : 0;
      if (expiryMs !== 0) {
        if (expiryMs <= nowMs) continue;
        if (this.dialect === 'redis' && expiryMs > REDIS_FIELD_EXPIRY_MS_MAX)
          throw new UnrepresentableValue('a field expires later than Redis allows');
        this.require('field expiry');
      }
      const kind = type === 'stream' ? wordOf(element[0]) : 'entry';
      if (kind === 'nacked') this.require('released entries (XNACK)');
      else if (kind.startsWith('idmp')) this.require('idempotent producers (XADD IDMP)');
      // What follows a stream's entries stays in the buffer, because `putStream` goes back to change it.
      else if (kind === 'entry' && this.value.length >= BUFFER_BYTES) drain();
      yield element;
    }
  }

  private require(feature: Feature): void {
    if (FEATURES[feature][this.dialect] === null) throw new UnrepresentableValue(`Valkey has no ${feature}`);
    if (FEATURE_NAMES.indexOf(feature) > FEATURE_NAMES.indexOf(this.newest)) this.newest = feature;
  }

  private get position(): number {
    return this.bodyBytes + this.body.length;
  }

  /** Returns the position of the type. */
  private putKey({ database, key, expiresAtMs }: RdbKey, type: number): number {
    const { body } = this;
    if (database !== this.database) {
      body.u8(Opcode.select);
      putLength(body, database);
      this.database = database;
    }
    if (expiresAtMs !== 0) {
      body.u8(Opcode.expiryMs);
      putLittleEndian(body, expiresAtMs, 8);
    }
    const typeAt = this.position;
    body.u8(type);
    putString(body, key);
    this.keys++;
    return typeAt;
  }

  private append(bytes: Uint8Array): void {
    this.body.bytes(bytes);
    if (this.body.length >= BUFFER_BYTES) this.flush();
  }

  private flush(): void {
    this.store(this.body.view(), this.bodyBytes);
    this.bodyBytes += this.body.length;
    this.body.reset();
  }
}
